"""WATCH and EXEC: what the queued commands need, and the array of their replies.

The commands on keys, messages and definitions are one job. Those on the connection and the server run on the client's
node when that job has committed, so a transaction that was refused has left the connection as it was.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.cluster.full_disk import DISK_FULL_TEXT
from makoredis.cluster.node import Node
from makoredis.commands.search.questions import QUESTIONS
from makoredis.server.acl.control import AccessControl
from makoredis.server.conditions import NO_REPLICAS
from makoredis.server.config.config import Config
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.operations import Nothing, Ran, Run
from makoredis.server.jobs.ranges import Wanted, ranges_of
from makoredis.server.net.session import Session
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.keys import Name, divide, is_routed, locks_on, names_of, wants_names
from makoredis.server.request.reach import Reach
from makoredis.server.routes import FLUSHES, NO_REPLY, Route
from makoredis.txn.commit.messages import Part, WatchedKey
from resp.encode import encode
from resp.replies import NULL_ARRAY, OK, Error

_REFUSALS = (encode(Error(DISK_FULL_TEXT), 2), encode(Error(NO_REPLICAS.text.encode()), 2))
"""The replies of a command that a leader does not let write."""
_CHANGES_SESSION = frozenset(("SELECT", "HELLO", "AUTH"))
"""They decide where the commands behind them run, how those are answered, and who may run them."""


def refusal_of_all(replies: list[bytes]) -> bytes:
    """What EXEC answers in place of these replies if a leader has refused writes; else nothing. All that writes was
    refused then, so nothing was done without the rest."""
    for refusal in _REFUSALS:
        if refusal in replies:
            return b"-EXECABORT Transaction discarded because of: " + refusal[1:]
    return b""


def _copy(session: Session) -> Session:
    copy = Session(session.id, None, session.address, session.laddress, session.connected_at)
    copy.user, copy.authenticated = session.user, session.authenticated
    copy.database, copy.protocol = session.database, session.protocol
    copy.name, copy.last_command = session.name, session.last_command
    return copy


class Transactions:
    """Those of this node's clients."""

    def __init__(
        self,
        node: Node,
        config: Config,
        acl: AccessControl,
        handlers: Handlers,
        tracking: TrackingTable,
        requests: Requests,
        jobs: Jobs,
    ) -> None:
        self.node = node
        self.config = config
        self.acl = acl
        self.handlers = handlers
        self.tracking = tracking
        self.requests = requests
        self.jobs = jobs
        self.shards = node.shards
        self.reply: Callable[[Session, bytes], None] = requests.reply
        """Sends the reply of an EXEC that has run. It waits if that has changed users or parameters."""

    def watch(self, session: Session, keys: list[bytes]) -> None:
        """Remembers when the keys were last written, as far as their leaders know."""
        names = [(session.database, key) for key in keys if (session.database, key) not in session.watch_marks]
        self._watch(session, list(divide(self.shards.slots, names).items()))

    def has_dirty_watch(self, session: Session) -> bool:
        """Whether a watched key is known to have been written, in a shard that is led here."""
        for (number, key), ts in session.watch_marks.items():
            replica = self.shards.replicas.get(self.shards.slots.shard_of(key))
            participant = None if replica is None else replica.participant
            if participant is not None and not participant.watches_hold([WatchedKey(number, key, ts)]):
                return True
        return False

    def _watch(self, session: Session, left: list[tuple[int, list[Name]]]) -> None:
        if not left:
            self.requests.reply(session, OK.encoded)
            return
        (shard, names), *others = left

        def answered(results: bytes, ts: int) -> None:
            session.watch_marks.update(dict.fromkeys(names, ts))
            self._watch(session, others)

        def again() -> None:
            left_names = [name for _, each in left for name in each]
            self._watch(session, list(divide(self.shards.slots, left_names).items()))

        part = Part(wire_encode(Nothing()), locks_on(names, is_exclusive=False))
        self.requests.ask(session, shard, part, answered, again)

    def execute(self, session: Session, queued: list[tuple[Route, list[bytes]]]) -> None:
        """EXEC; the reply follows."""
        watches = dict(session.watch_marks)
        session.leave_transaction()
        transaction = QueuedCommands(self, session, queued)
        for route, argv in queued:
            if self.handlers.conditions.monitors.sessions:
                self.handlers.conditions.monitors.feed(session, route.row, argv)
        if session.tracking is not None:
            self.tracking.asks(session, [each for each in queued if each[0].is_on_keys()])
        commands = transaction.commands
        run = Run(session.protocol, commands, transaction.is_read_only, no_touch=session.no_touch)
        run.protocols.update(transaction.protocols)
        job = Job(session, run, transaction.names, transaction.finish, transaction.is_open, watches)
        if transaction.walks is not None:
            job.walks, job.seed = transaction.walks, self.node.rng.getrandbits(32)
            job.ranges = dict.fromkeys(transaction.ranges)
        if watches or not transaction.is_on_definitions:
            self.jobs.begin(job)
        elif commands:
            self.jobs.run_on_definitions(job)
        else:
            transaction.finish(Ran([]))

    def foreseen(
        self, session: Session, queued: list[tuple[Route, list[bytes]]]
    ) -> Iterator[tuple[Error | None, Session]]:
        """Says of each command of a transaction, before any of them runs, why it will not be permitted, if so, and what
        the connection will be like behind it: a session with its user, database and protocol."""
        seen = session
        for route, argv in queued:
            refusal = self.acl.queued_refusal(seen, route.row, argv)
            if refusal is None and route.name in _CHANGES_SESSION:
                seen = _copy(seen)
                with suppress(ClientError):
                    route.handler(seen, *argv[route.skip :])
            yield None if refusal is None else self.handlers.stats.error_reply(refusal), seen


class QueuedCommands:
    """The commands of MULTI … EXEC: those on keys, and what else is answered between them."""

    def __init__(self, owner: "Transactions", session: Session, queued: list[tuple[Route, list[bytes]]]) -> None:
        self.owner = owner
        self.session = session
        self.commands: list[tuple[int, list[bytes]]] = []
        self.protocols: dict[int, int] = {}
        """See `Run`."""
        self.names: list[Name] = []
        self.walks: set[int] | None = None
        self.ranges: list[Wanted] = []
        self.is_open = False
        self.is_read_only = True
        self.is_on_definitions = True
        """Whether all `commands` are."""
        self._queued = queued
        has_definitions = any(is_routed(each, owner.node) for each, _ in queued if each.reach is Reach.DEFINITIONS)
        self._is_on_keys: list[bool] = []
        self._refused: dict[int, Any] = {}
        """By position, the reply of a command that must not run."""
        for at, (refusal, seen) in enumerate(owner.foreseen(session, queued)):
            route, argv = queued[at]
            if refusal is not None:
                self._refused[at] = refusal
            is_definition = has_definitions and route.reach is Reach.DEFINITIONS
            is_on_keys = refusal is None and (is_definition or is_routed(route, owner.node))
            self._is_on_keys.append(is_on_keys)
            if is_on_keys:
                if seen.protocol != session.protocol:
                    self.protocols[len(self.commands)] = seen.protocol
                self._add(route, argv, seen.database)
            elif route.name == "SCRIPT|LOAD":
                owner.handlers.call_own(session, route, argv)  # for the EVALSHA behind it

    def _add(self, route: Route, argv: list[bytes], database: int) -> None:
        self.commands.append((database, argv))
        reach = route.reach
        self.is_on_definitions = self.is_on_definitions and reach is Reach.DEFINITIONS
        if reach in (Reach.MESSAGE, Reach.DEFINITIONS):
            self.is_read_only = False
            self.is_open = self.is_open or reach is Reach.DEFINITIONS
            return
        if route.reach is Reach.EVERYTHING:
            self.walks = self.walks or set()
            self.ranges += ranges_of(route.row, argv, database)
            if wants_names(route):
                self.walks.add(0 if route.name in QUESTIONS else database)
        self.names += names_of(route, argv, database, self.owner.config.databases)
        self.is_open = self.is_open or route.reach is Reach.OPEN
        self.is_read_only = self.is_read_only and "readonly" in route.row.flags

    def finish(self, ran: Ran | None) -> None:
        """Puts the replies together, in order."""
        owner, session = self.owner, self.session
        if ran is None:
            owner.requests.reply(session, encode(NULL_ARRAY, session.protocol))
            return
        refusal = refusal_of_all(ran.replies)
        if refusal:
            owner.requests.reply(session, refusal)
            return
        on_keys, durations = iter(ran.replies), iter(ran.micros)
        replies: list[bytes] = []
        caching = LateCaching(owner.tracking, session)
        session.in_exec = len(self._queued)
        for at, (route, argv) in enumerate(self._queued):
            micros = 0
            if self._is_on_keys[at]:
                replies.append(next(on_keys))
                micros = next(durations, 0)
            elif at in self._refused:
                replies.append(encode(self._refused[at], session.protocol))
            else:
                reply = owner.handlers.call_own(session, route, argv)
                if reply is not NO_REPLY:
                    replies.append(encode(reply, session.protocol))
            caching.follow(route, argv)
            owner.requests.accounts.answered(session, route, argv, replies[-1] if replies else b"", micros)
        session.in_exec = 0
        owner.reply(session, b"*%d\r\n" % len(replies) + b"".join(replies))
        caching.end()
        if any(route.name in FLUSHES for route, _ in self._queued):
            owner.tracking.emptied(session.seen_ts)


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
            self.session.tracking.is_caching = False
            self.tracking.tell(self.session, self._keys)
