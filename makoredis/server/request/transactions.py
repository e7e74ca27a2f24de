"""The EXEC of a block that was queued command by command, and a WATCH of keys in several shards.

The block's commands on keys, messages and definitions are one request. Its *own* commands, those on the connection and
the server, run on the client's node in their place among the others: the loop calls back before each command. So a
block with such a command before its last one on keys, or with a subscription, runs on this node: at the leader if that
is here, else in a workspace. An own command cannot be rolled back, so it runs once, however often the request does.
Reads of definitions are own commands only in a block that looks at no key, because both have to see one moment.

A block with MAKO ONCE is never just refused for lack of room, or failed by a watched key: its client would conclude
that it has had no effect, although an earlier copy may have committed. It is sent with conditions that cannot hold, so
that only its record can answer it.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.batch_messages import Stop
from makoredis.commands.guards import NO_ROOM, aborted, not_allowed, once_key
from makoredis.server.acl.control import AccessControl
from makoredis.server.execute.handlers import Handlers
from makoredis.server.lookup.keys import divide, is_routed
from makoredis.server.lookup.reach import GUARD, MESSAGE, SCRIPT, Reach
from makoredis.server.lookup.routes import CONDITIONAL_EXEC, FLUSHES, NO_REPLY, Route
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.accounts import NULLS
from makoredis.server.request.cutter import watches_of
from makoredis.server.request.router import Router
from makoredis.server.request.waiting import Waiting
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.modes import Queued
from makoredis.server.sessions.request import ALONE, BATCH, NO_NANOS, NO_STOP
from makoredis.server.sessions.session import Session
from makoredis.server.settings.replication import SharedSettings
from makoredis.server.state.outage import SUBSCRIBES
from resp.encode import encode
from resp.replies import OK, Error

_CHANGES_SESSION: Final = frozenset(("SELECT", "HELLO", "AUTH"))
"""They decide where the commands behind them run, how those are answered, and who may run them."""
_NEEDS_NO_PLACE: Final = frozenset(("SELECT", "PING", "ECHO", "UNWATCH", "TIME"))
"""Own commands whose order among the commands on keys nobody can tell."""
_SUBSCRIBES: Final = frozenset(("SUBSCRIBE", "PSUBSCRIBE"))
_HALF_DONE: Final = Error(
    b"UNKNOWN no leader answered in time; the commands on keys were not executed, but others of the transaction were"
)
_DROPS_INDEX: Final = frozenset(("FT.DROPINDEX", "FT.DROP", "FT._DROPINDEXIFX"))
"""They are on keys, but change a definition too, which is a second commit."""


def _check_subscriptions(session: Session, queued: Queued, *, notifies: bool) -> None:
    """Raises: ClientError for a block that could publish to its own client, and then ends a subscription.

    Messages leave when the block is final, so that client would no longer get them. With keyspace
    notifications, any command on keys may publish.
    """
    listens, has_published = session.subscription_count() > 0, False
    for route, _ in queued:
        listens = listens or route.name in SUBSCRIBES
        may_publish = route.kind in (MESSAGE, SCRIPT) or (notifies and route.reach is not Reach.ELSEWHERE)
        has_published = has_published or (listens and may_publish)
        if has_published and route.name.endswith("UNSUBSCRIBE"):
            raise aborted(f"'{route.name.lower()}' could lose a message of this transaction; send it after EXEC")


def _behind(client: Client, route: Route, argv: list[bytes]) -> Client:
    """What a client will be like behind one of `_CHANGES_SESSION`: a copy with its user, database and protocol."""
    copy = client.copy()
    try:
        route.handler(copy, *argv[route.skip :])
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
    return copy


def _record_key(queued: Queued) -> bytes | None:
    """The key of a block's MAKO ONCE, if it has one."""
    for route, argv in queued:
        key = once_key(route.row, argv) if route.kind == GUARD else None
        if key is not None:
            return key
    return None


def _never(key: bytes) -> list[bytes]:
    """Conditions of EXEC that cannot hold."""
    return [b"NX", key, b"XX", key]


def _replayable_key(router: Router, queued: Queued, refusal: ClientError) -> bytes | None:
    may_ask = refusal.text.startswith(NO_ROOM) and not router.conditions.is_busy
    return _record_key(queued) if may_ask else None


def look_for_record(
    router: Router, session: Session, queued: Queued, refusal: ClientError, then: Callable[[bool], None]
) -> bool:
    """Finds out whether an open block that meets a refusal may be a repeat. False: it cannot be one.

    Args:
        then: is told whether the record may exist, and has to reply.
    """
    key = _replayable_key(router, queued, refusal)
    if key is None:
        return False
    routes = router.leader.handlers.routes
    session.request.clear()
    commands = [[b"MULTI"], [CONDITIONAL_EXEC, b"NX", key]]
    session.request.set_commands([routes.by_name["MULTI"], routes.conditional_exec], commands)
    session.request.require_leader()  # a snapshot may lack the record
    session.request.continue_with(lambda: then(not session.request.replies.endswith(b"*0\r\n")))
    router.start(session)
    return True


class Transactions:
    """Those of this node's clients."""

    def __init__(self, acl: AccessControl, handlers: Handlers, settings: SharedSettings, waiting: Waiting) -> None:
        self.acl = acl
        self.handlers = handlers
        self.settings = settings
        self.waiting = waiting
        self.router = router = waiting.router
        self.node = router.node
        self.shards = router.shards
        self.recalls: dict[int, list[tuple[list[Session], Callable[[], None]]]] = {}
        """By session, for each command of its block that ends others' commands: their sessions, and what follows."""

    def watch(self, session: Session, keys: list[bytes]) -> None:
        """Remembers when the keys were last written, as far as their leaders know. One shard is asked at a time."""
        names = [(session.database, key) for key in keys if (session.database, key) not in session.watch_marks]
        if not names:
            self.router.clients.reply(session, OK.encoded)
            return
        own = next(iter(divide(self.shards.slots, names).values()))

        def answered() -> None:
            if session.request.stop == Stop.FAILED:
                self.router.clients.reply(session, session.request.replies)
                return
            for name in own if session.request.count else []:  # else the keys have moved apart
                session.watch(name, session.request.result_ts)
            self.watch(session, keys)

        session.request.clear()
        session.request.set_commands([self.handlers.routes.by_name["WATCH"]], [[b"WATCH", *[key for _, key in own]]])
        session.request.continue_with(answered)
        self.router.start(session)

    def has_dirty_watch(self, session: Session) -> bool:
        """Whether a watched key is known to have been written, in a shard that is led here."""
        for watch in watches_of(session):
            replica = self.shards.replicas.get(self.shards.slots.shard_of(watch.key))
            participant = None if replica is None else replica.participant
            if participant is not None and not participant.watches_hold([watch]):
                return True
        return False

    def execute(self, session: Session, queued: Queued, conditions: list[bytes]) -> None:
        """EXEC; the reply follows. Raises: ClientError."""
        watches = watches_of(session)
        session.leave_transaction()
        self._check_guards(session, queued)
        _check_subscriptions(session, queued, notifies=self.handlers.conditions.config.notify_events != 0)
        if self.handlers.conditions.monitors.sessions:
            self._show(session, [*queued, (self.handlers.routes.by_name["EXEC"], session.last_command)])
        block = _Block(self, session, queued, conditions, is_watched=len(watches) > 0)
        if session.tracking is not None:
            self.router.tracking.asks(session, [each for each in queued if each[0].is_on_keys()])
        if not block.places and not watches and not conditions:
            session.request.set_result(b"+OK\r\n*0\r\n", 2, NO_NANOS, NO_STOP)
            block.finish()
            return
        key = _record_key(queued) if watches else None
        session.request.set_watches(watches)
        session.request.continue_with(block.finish if key is None else partial(self._finish_watched, block, key))
        self.router.start(session, block.least())

    def _show(self, session: Session, block: Queued) -> None:
        """Shows MONITOR a block, each command with the database that it will run on."""
        seen: Client = session
        for route, argv in block:
            if route.name == "SELECT":
                seen = _behind(seen, route, argv)
            self.handlers.conditions.monitors.feed(session, route.row, argv, seen.database)

    def _finish_watched(self, block: "_Block", key: bytes) -> None:
        if block.outcome() in NULLS:
            self._replay(block.session, block.queued, key, None)
        else:
            block.finish()

    def refuse(self, session: Session, queued: Queued, refusal: ClientError) -> None:
        """EXEC of a block whose writes are refused; the reply follows. Raises: ClientError."""
        session.leave_transaction()
        error = ClientError(f"EXECABORT Transaction discarded because of: {refusal.text}")
        key = _replayable_key(self.router, queued, refusal)
        if key is None:
            raise error
        self._check_guards(session, queued)
        self._replay(session, queued, key, error)

    def _replay(self, session: Session, queued: Queued, key: bytes, error: ClientError | None) -> None:
        """Answers a block from its record. Without one, the reply is the error, or else null."""
        session.request.clear()
        block = _Block(self, session, queued, _never(key), is_watched=False)

        def answered() -> None:
            if error is not None and block.outcome() in NULLS:
                block.count()
                self.router.clients.reply(session, encode(self.handlers.stats.error_reply(error), session.protocol))
            else:
                block.finish()

        session.request.continue_with(answered)
        self.router.start(session, block.least())

    def _check_guards(self, session: Session, queued: Queued) -> None:
        """Raises: ClientError for what a guard could not roll back."""
        has_guards = any(route.kind == GUARD for route, _ in queued)
        for route, argv in queued if has_guards else []:
            is_own = route.reach in (Reach.ELSEWHERE, Reach.DEFINITIONS) and route.kind != GUARD
            if is_own or route.name in _DROPS_INDEX:
                raise not_allowed(route.row)
            refusal = self.acl.queued_refusal(session, route.row, argv)
            if refusal is not None:
                raise aborted(refusal.text)


class _Block:
    """One EXEC, from its request to the array of its replies."""

    def __init__(
        self, owner: Transactions, session: Session, queued: Queued, conditions: list[bytes], *, is_watched: bool
    ) -> None:
        self.owner = owner
        self.session = session
        self.queued = queued
        self.places: list[int] = []
        """For each of the request's commands on keys, its position in the block."""
        self._own: dict[int, Error | None] = {}
        """By position, the other commands: the reply of one that must not run, or None."""
        self._replies: dict[int, bytes] = {}
        self._own_bytes = 0
        self._is_over = False
        self._nanos = 0
        """This is the time of the commands that have been counted."""
        self._done = 0
        """The own commands before this position have run."""
        self._caching = LateCaching(owner.router.tracking, session)
        self._make_request(conditions, is_watched)

    def _make_request(self, conditions: list[bytes], is_watched: bool) -> None:
        owner, session, by_name = self.owner, self.session, self.owner.handlers.routes.by_name
        has_definitions = any(each.reach is Reach.DEFINITIONS for each, _ in self.queued)
        has_definitions = has_definitions and (is_watched or len(conditions) > 0 or self._has_request())
        routes, commands = [by_name["MULTI"]], [[b"MULTI"]]
        seen: Client = session
        switches = {0: (session.database, session.protocol)}
        logins = {0: session.caller}
        has_own = needs_place = subscribes = False
        for at, (route, argv) in enumerate(self.queued):
            refusal = owner.acl.queued_refusal(seen, route.row, argv)
            if refusal is not None:
                self._own[at] = owner.handlers.stats.error_reply(refusal)
            elif self._is_in_request(route, has_definitions):
                routes.append(route)
                commands.append(argv)
                self.places.append(at)
                needs_place = has_own
            else:
                self._own[at] = None
                has_own = has_own or route.name not in _NEEDS_NO_PLACE
                subscribes = subscribes or route.name in _SUBSCRIBES
                if route.name in _CHANGES_SESSION:
                    seen = _behind(seen, route, argv)
                    switches[len(routes)] = (seen.database, seen.protocol)
                    if route.name != "SELECT":
                        logins[len(routes)] = seen.caller
        last, words = by_name["EXEC"], [b"EXEC"]
        if conditions:  # their keys are in the database in which the block begins
            last, words = owner.handlers.routes.conditional_exec, [CONDITIONAL_EXEC, *conditions]
            switches[len(routes)] = (session.database, seen.protocol)
        session.request.set_commands([*routes, last], [*commands, words])
        if has_definitions and not any(map(self._may_change, session.request.routes)):
            session.request.note_no_write()
        if self._own:
            session.request.set_switches(switches, logins)
        if has_own:
            session.request.interleave(self._before, needs_place or subscribes)

    def least(self) -> int:
        """Returns the least path of its request: one with commands of its own shares no batch."""
        return ALONE if self._own else BATCH

    def _has_request(self) -> bool:
        return any(self._is_in_request(route, False) for route, _ in self.queued)

    def _may_change(self, route: Route) -> bool:
        return route.may_change and (route.reach is not Reach.DEFINITIONS or is_routed(route, self.owner.node))

    def _is_in_request(self, route: Route, has_definitions: bool) -> bool:
        if route.kind == GUARD or (has_definitions and route.reach is Reach.DEFINITIONS):
            return True
        return is_routed(route, self.owner.node)

    def _before(self, at: int, ts: int) -> None:
        """See `Request.before`."""
        session = self.session
        if self._is_over or session.closed_reason is not None:
            return  # the client has given up
        session.hold_pushes()
        listens = session.subscription_count() > 0
        self._run_own(self.places[at - 1] if at <= len(self.places) else len(self.queued))
        if not listens and session.subscription_count():
            session.subscriptions.hear_after(ts)

    def _run_own(self, end: int) -> None:
        """Runs the own commands before a position that have not run yet."""
        session, owner = self.session, self.owner
        session.set_in_exec(len(self.queued))
        for at in range(self._done, end):
            route, argv = self.queued[at]
            if at in self._own:
                started, refusal = monotonic(), self._own[at]
                reply = owner.handlers.call_own(session, route, argv, self._own_bytes) if refusal is None else refusal
                self._replies[at] = b"" if reply is NO_REPLY else encode(reply, session.protocol)
                self._own_bytes += len(self._replies[at])
                self._nanos += (took := int((monotonic() - started) * 1e9))
                owner.router.accounts.count(session, route, argv, took)
            self._caching.follow(route, argv)
        self._done = max(self._done, end)
        session.set_in_exec(0)

    def count(self) -> None:
        """Counts the EXEC, with the time of its commands."""
        route = self.owner.handlers.routes.by_name["EXEC"]
        self.owner.router.accounts.count(self.session, route, [b"EXEC"], self._nanos)

    def outcome(self) -> bytes:
        """EXEC's reply in the request's result."""
        return self.session.request.replies[len(self.session.request.replies_of_step(0, b"")) :]

    def finish(self) -> None:
        """The request has its result: puts the replies together, in order."""
        session, router, self._is_over = self.session, self.owner.router, True
        data = self.outcome()
        has_run = data.startswith(b"*%d\r\n" % len(self.places))  # else it is an error, or the null of a WATCH
        if has_run:
            self._nanos += router.accounts.count_request(session, 1, len(self.places) + 1)
        else:
            router.accounts.count_errors(session)
            if data.startswith((b"-CLUSTERDOWN", b"-TRYAGAIN")) and self._has_lasting_effect():
                data = encode(_HALF_DONE, session.protocol)
        if has_run and self._own:
            self._run_own(len(self.queued))
            sizes, end = session.request.sizes or [], len(data)
            for at, size in zip(reversed(self.places), reversed(sizes)):
                self._replies[at], end = data[end - size : end], end - size
            replies = [reply for _, reply in sorted(self._replies.items()) if reply]
            data = b"*%d\r\n%b" % (len(replies), b"".join(replies))
        self.count()
        if session.subscriptions.hears_after_ts and not self.owner.shards.slots.sole_shard():
            router.clients.defer(partial(session.subscriptions.hear_after, 0))  # other shards have other clocks
        recalls = self.owner.recalls.pop(session.id, [])
        reply = partial(self._reply, data, has_run, [then for _, then in recalls])
        if self.owner.waiting.after_end([each for targets, _ in recalls for each in targets], reply):
            router.clients.waits.hold(session)
        else:
            reply()

    def _has_lasting_effect(self) -> bool:
        """Returns whether a command on the connection or the server has run, which no rollback undoes."""
        return any(self._own[at] is None and self.queued[at][0].name not in _NEEDS_NO_PLACE for at in self._replies)

    def _reply(self, data: bytes, has_run: bool, follow_ups: list[Callable[[], None]]) -> None:
        """Sends EXEC's reply, once no leader can serve the blocking commands that the block has ended."""
        session, router = self.session, self.owner.router
        for follow_up in follow_ups:
            follow_up()
        if session.id in self.owner.settings.in_exec:
            self.owner.settings.reply_to_exec(session, data)
        else:
            router.clients.reply(session, data)
        self._caching.end()
        if has_run and any(route.name in FLUSHES for route, _ in self.queued):
            router.tracking.emptied(session.seen_ts)


class LateCaching:
    """CLIENT TRACKING and CACHING within a transaction of which others have read the keys before.

    What has changed since then is not known, so the client is told at once to forget what it has read behind them.
    """

    def __init__(self, tracking: TrackingTable, session: Session) -> None:
        self.tracking = tracking
        self.session = session
        self._has_begun = False
        self._keys: dict[bytes, None] = {}

    def follow(self, route: Route, argv: list[bytes]) -> None:
        """Takes note of the transaction's next command, when it has run."""
        if route.name in ("CLIENT|TRACKING", "CLIENT|CACHING"):
            self._has_begun = True
        if not self._has_begun or self.session.tracking is None or not self.session.tracking.caches():
            return
        if route.row.group == "scripting" or "readonly" in route.row.flags:
            self._keys.update(dict.fromkeys(route.row.keys(argv)))

    def end(self) -> None:
        """The transaction is over, and with it what CLIENT CACHING was about."""
        if self._has_begun and self.session.tracking is not None:
            self.session.tracking.end_caching()
            self.tracking.tell(self.session, self._keys)
