"""EXEC: what the queued commands need, and the array of their replies.

The commands on keys, messages and definitions are one job. Those on the connection and the server run on the client's
node when that job has committed, so a transaction that was refused has left the connection as it was.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.cluster.full_disk import DISK_FULL_TEXT
from makoredis.commands.search.questions import QUESTIONS
from makoredis.server.routes import FLUSHES, NO_REPLY, Route
from makoredis.server.scripting import NO_REPLICAS
from makoredis.server.session import Session
from makoredis.server.shards.keys import Name, Reach, names_of, wants_names
from makoredis.server.shards.operations import Ran
from makoredis.server.shards.ranges import Wanted, ranges_of
from resp.encode import encode
from resp.replies import NULL_ARRAY, Error

if TYPE_CHECKING:
    from makoredis.server.server import Server
    from makoredis.server.shards.router import Router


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


def foreseen(
    server: "Server", session: Session, queued: list[tuple[Route, list[bytes]]]
) -> Iterator[tuple[Error | None, Session]]:
    """Says of each command of a transaction, before any of them runs, why it will not be permitted, if so, and what the
    connection will be like behind it: a session with its user, database and protocol."""
    seen = session
    for route, argv in queued:
        refusal = server.permission_refusal(seen, route, argv)
        if refusal is None and route.name in _CHANGES_SESSION:
            seen = _copy(seen)
            with suppress(ClientError):
                route.handler(server, seen, *argv[route.skip :])
        yield refusal, seen


def _copy(session: Session) -> Session:
    copy = Session(session.id, None, session.address, session.laddress, session.connected_at)
    copy.user, copy.authenticated = session.user, session.authenticated
    copy.database, copy.protocol = session.database, session.protocol
    copy.name, copy.last_command = session.name, session.last_command
    return copy


class QueuedCommands:
    """The commands of MULTI … EXEC: those on keys, and what else is answered between them."""

    def __init__(self, router: "Router", session: Session, queued: list[tuple[Route, list[bytes]]]) -> None:
        self.router = router
        self.session = session
        self.commands: list[tuple[int, list[bytes]]] = []
        self.names: list[Name] = []
        self.walks: set[int] | None = None
        self.ranges: list[Wanted] = []
        self.is_open = False
        self.is_read_only = True
        self.is_on_definitions = True
        """Whether all `commands` are."""
        self._queued = queued
        reaches = router.reaches
        has_definitions = any(router.is_routed(each) for each, _ in queued if reaches[each.name] is Reach.DEFINITIONS)
        self._is_on_keys: list[bool] = []
        self._refused: dict[int, Any] = {}
        """By position, the reply of a command that must not run."""
        for at, (refusal, seen) in enumerate(foreseen(router.server, session, queued)):
            route, argv = queued[at]
            if refusal is not None:
                self._refused[at] = refusal
            is_definition = has_definitions and reaches[route.name] is Reach.DEFINITIONS
            is_on_keys = refusal is None and (is_definition or router.is_routed(route))
            self._is_on_keys.append(is_on_keys)
            if is_on_keys:
                self._add(route, argv, seen.database)
            elif route.name == "SCRIPT|LOAD":
                router.server.dispatcher.call_own(session, route, argv)  # for the EVALSHA behind it

    def _add(self, route: Route, argv: list[bytes], database: int) -> None:
        self.commands.append((database, argv))
        reach = self.router.reaches[route.name]
        self.is_on_definitions = self.is_on_definitions and reach is Reach.DEFINITIONS
        if reach in (Reach.MESSAGE, Reach.DEFINITIONS):
            self.is_read_only = False
            self.is_open = self.is_open or reach is Reach.DEFINITIONS
            return
        if self.router.reaches[route.name] is Reach.EVERYTHING:
            self.walks = self.walks or set()
            self.ranges += ranges_of(route.row, argv, database)
            if wants_names(route):
                self.walks.add(0 if route.name in QUESTIONS else database)
        self.names += names_of(route, argv, database, self.router.server.config.databases)
        self.is_open = self.is_open or self.router.reaches[route.name] is Reach.OPEN
        self.is_read_only = self.is_read_only and "readonly" in route.row.flags

    def finish(self, ran: Ran | None) -> None:
        """Puts the replies together, in order."""
        router, session = self.router, self.session
        dispatcher = router.server.dispatcher
        if ran is None:
            router.requests.reply(session, encode(NULL_ARRAY, session.protocol))
            return
        refusal = refusal_of_all(ran.replies)
        if refusal:
            router.requests.reply(session, refusal)
            return
        on_keys, durations = iter(ran.replies), iter(ran.micros)
        replies: list[bytes] = []
        caching = LateCaching(router.server, session)
        session.in_exec = len(self._queued)
        for at, (route, argv) in enumerate(self._queued):
            micros = 0
            if self._is_on_keys[at]:
                replies.append(next(on_keys))
                micros = next(durations, 0)
            elif at in self._refused:
                replies.append(encode(self._refused[at], session.protocol))
            else:
                reply = dispatcher.call_own(session, route, argv)
                if reply is not NO_REPLY:
                    replies.append(encode(reply, session.protocol))
            caching.follow(route, argv)
            router.requests.accounts.answered(session, route, argv, replies[-1] if replies else b"", micros)
        session.in_exec = 0
        router.requests.reply(session, b"*%d\r\n" % len(replies) + b"".join(replies))
        caching.end()
        if any(route.name in FLUSHES for route, _ in self._queued):
            router.server.tracking.emptied(session.seen_ts)


class LateCaching:
    """CLIENT TRACKING and CACHING within a transaction of which others have read the keys before.

    What has changed since then is not known, so the client is told at once to forget what it has read behind them.
    """

    def __init__(self, server: "Server", session: Session) -> None:
        self.server = server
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
            self.server.tracking.tell(self.session, self._keys)
