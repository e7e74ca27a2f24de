"""WATCH and EXEC: what the queued commands need, and the array of their replies.

The commands on keys, messages and definitions are one job. Those on the connection and the server run on the client's
node when that job has committed, so a transaction that was refused has left the connection as it was.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from makoredis.base.errors import ClientError
from makoredis.cluster.net.batch_messages import Result
from makoredis.cluster.node import Node
from makoredis.server.acl.control import AccessControl
from makoredis.server.batching.request import Request, split_replies
from makoredis.server.config.config import Config
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.lookup.keys import divide, is_routed
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import FLUSHES, NO_REPLY, Route
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Outstanding, Requests
from makoredis.server.sessions.session import Session
from makoredis.txn.commit.messages import WatchedKey
from resp.encode import encode
from resp.replies import OK, Error

Queued = list[tuple[Route, list[bytes]]]

_CHANGES_SESSION = frozenset(("SELECT", "HELLO", "AUTH"))
"""They decide where the commands behind them run, how those are answered, and who may run them."""


def _behind(session: Session, route: Route, argv: list[bytes]) -> Session:
    """What a connection will be like behind one of `_CHANGES_SESSION`: a copy with its user, database and protocol."""
    copy = Session(session.id, None, session.address, session.laddress, session.connected_at)
    copy.user, copy.authenticated = session.user, session.authenticated
    copy.database, copy.protocol = session.database, session.protocol
    copy.name, copy.last_command = session.name, session.last_command
    with suppress(ClientError):
        route.handler(copy, *argv[route.skip :])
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
        if not names:
            self.requests.reply(session, OK.encoded)
            return
        shard, own = next(iter(divide(self.shards.slots, names).items()))

        def answered(outstanding: Outstanding, result: Result, ts: int) -> None:
            if result.replies.startswith(b"-"):
                self.requests.reply(session, result.replies)
                return
            if result.count:  # else the keys have moved
                session.watch_marks.update(dict.fromkeys(own, ts))
            self.watch(session, keys)

        command = (self.handlers.routes.by_name["WATCH"], [b"WATCH", *[key for _, key in own]])
        self.requests.send(self.requests.track(session, Request.of_session(session, [command]), shard, answered))

    def has_dirty_watch(self, session: Session) -> bool:
        """Whether a watched key is known to have been written, in a shard that is led here."""
        for (number, key), ts in session.watch_marks.items():
            replica = self.shards.replicas.get(self.shards.slots.shard_of(key))
            participant = None if replica is None else replica.participant
            if participant is not None and not participant.watches_hold([WatchedKey(number, key, ts)]):
                return True
        return False

    def execute(self, session: Session, queued: Queued) -> None:
        """EXEC; the reply follows."""
        own: dict[int, Error | None] = {}
        by_name = self.handlers.routes.by_name
        request = Request.of_session(session, [(by_name["MULTI"], [b"MULTI"])])
        request.watch([WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()])
        session.leave_transaction()
        has_definitions = any(is_routed(each, self.node) for each, _ in queued if each.reach is Reach.DEFINITIONS)
        seen, is_on_definitions = session, True
        for at, (route, argv) in enumerate(queued):
            if self.handlers.conditions.monitors.sessions:
                self.handlers.conditions.monitors.feed(session, route.row, argv)
            refusal = self.acl.queued_refusal(seen, route.row, argv)
            if refusal is not None:
                own[at] = self.handlers.stats.error_reply(refusal)
            elif is_routed(route, self.node) or (has_definitions and route.reach is Reach.DEFINITIONS):
                request.add(route, argv, route.keys(argv))
                is_on_definitions = is_on_definitions and route.reach is Reach.DEFINITIONS
            else:
                own[at] = None
                if route.name in _CHANGES_SESSION:
                    seen = _behind(seen, route, argv)
                    request.switch(seen.database, seen.protocol)
                elif route.name == "SCRIPT|LOAD":
                    self.handlers.call_own(session, route, argv)  # for the EVALSHA behind it
        if session.tracking is not None:
            self.tracking.asks(session, [each for each in queued if each[0].is_on_keys()])
        request.add(by_name["EXEC"], [b"EXEC"], [])
        job = Job(session, request, self.config.databases, partial(self._finish, session, queued, own, request))
        if request.watches or not is_on_definitions:
            self.jobs.begin(job)
        elif len(own) < len(queued):
            self.jobs.run_on_definitions(job)
        else:
            job.finish(request.failed(b"*0\r\n"))

    def _finish(
        self, session: Session, queued: Queued, own: dict[int, Error | None], request: Request, result: Result
    ) -> None:
        """Puts the replies together, in order.

        Args:
            own: by position, the commands that are not in the request: the reply of one that must not run, or None.
        """
        start = len(request.replies_of_step(0, b""))
        if not result.replies.startswith(b"*%d\r\n" % (len(queued) - len(own)), start):  # an error, or a WATCH's null
            self.requests.reply(session, result.replies[start:])
            return
        on_keys, durations = iter(split_replies(result)), iter(result.nanos[1:])
        replies: list[bytes] = []
        caching = LateCaching(self.tracking, session)
        session.in_exec = len(queued)
        for at, (route, argv) in enumerate(queued):
            micros = 0
            if at not in own:
                replies.append(next(on_keys))
                nanos = next(durations, 0)
                micros = max(nanos, ~nanos) // 1000
            else:
                reply = self.handlers.call_own(session, route, argv) if own[at] is None else own[at]
                if reply is not NO_REPLY:
                    replies.append(encode(reply, session.protocol))
            caching.follow(route, argv)
            self.requests.accounts.answered(session, route, argv, replies[-1] if replies else b"", micros)
        session.in_exec = 0
        self.reply(session, b"*%d\r\n" % len(replies) + b"".join(replies))
        caching.end()
        if any(route.name in FLUSHES for route, _ in queued):
            self.tracking.emptied(session.seen_ts)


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
