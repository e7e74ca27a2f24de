"""The memory that connections hold, and `maxmemory-clients`, which closes the largest ones as in Redis 7.

Sizes are read from the sessions, so the request path keeps no counter. With a limit, that happens at the end of a turn,
before its replies are sent, and takes one part in `MEASURING_SHARE` of the time at most.

A client is closed for what it would hold in Redis. Commands that the server has read ahead, and CPython's overhead for
queued ones, are in the clients' account but close nobody.
"""

from collections.abc import Iterable
from itertools import chain
from operator import itemgetter
from time import thread_time
from typing import Final

from makoredis.base import console
from makoredis.server.config.config import Config
from makoredis.server.memory.meter import TimeShare
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.reply_limit import ReplyLimit
from resp.parser import ARGUMENT_OVERHEAD_BYTES

SESSION_BYTES: Final = 4096
"""Of an idle connection."""
TLS_BYTES = 20 << 10
COMMAND_BYTES = 96
"""The list of a command's arguments."""
NAME_BYTES = 320
"""A subscription or a watched key, in the session and in the server's tables."""
LIMIT_BYTES_MIN = 128 << 10
"""A lower limit means this one, as in Redis: it would close the client that tries to raise it."""
MEASURING_SHARE = 50
READ_AHEAD_BYTES = 256 << 10
"""With a limit, input beyond this stays in the socket while a client's request runs."""


def commands_bytes(commands: list[list[bytes]]) -> int:
    overhead = COMMAND_BYTES * len(commands) + ARGUMENT_OVERHEAD_BYTES * sum(map(len, commands))
    return overhead + sum(map(len, chain.from_iterable(commands)))


def multi_bytes(session: Session) -> int:
    return 0 if session.multi is None else commands_bytes([argv for _, argv in session.multi.queued])


def output_bytes(session: Session) -> int:
    """A reply that is partly sent is in memory whole."""
    unsent, size = session.connection.unsent.chunks, len(session.request.replies)
    if unsent:
        size += session.connection.unsent.size + ARGUMENT_OVERHEAD_BYTES * len(unsent)
        if isinstance(first := unsent[0], memoryview):
            size += memoryview(first.obj).nbytes - len(first)
    if session.connection.out or session.late_pushes:
        size += sum(map(len, chain(session.connection.out, session.late_pushes or ())))
    return size


def session_bytes(session: Session) -> int:
    """CLIENT LIST's `tot-mem`."""
    size = _bytes_beside_commands(session) + session.connection.backlog.unparsed_bytes
    if session.request.commands or session.connection.backlog or session.multi:
        size += commands_bytes([*session.request.commands, *session.connection.backlog]) + multi_bytes(session)
    return size


def _bytes_beside_commands(session: Session) -> int:
    size = SESSION_BYTES + session.connection.parser.held_bytes + output_bytes(session)
    if session.subscription_count() or session.watch_marks or session.tracking is not None:
        prefixes = () if session.tracking is None else session.tracking.prefixes
        watched = map(itemgetter(1), session.watch_marks)
        names = [*chain(*session.subscriptions.by_kind), *watched, *prefixes]
        size += NAME_BYTES * len(names) + sum(map(len, names))
    return size + (TLS_BYTES if session.has_tls else 0)


def charged_bytes(session: Session) -> int:
    """What a client counts against `maxmemory-clients`."""
    if not (session.multi or session.connection.backlog):
        return _bytes_beside_commands(session)
    queued = [argv for _, argv in session.queued()]
    size = _bytes_beside_commands(session)
    if session.is_stalled():
        size += session.connection.backlog.unparsed_bytes
        queued += session.connection.backlog
    words = [*chain.from_iterable(queued)]
    return size + 32 * len(queued) + 8 * len(words) + sum(map(len, words))


def held_bytes(sessions: Iterable[Session]) -> int:
    """What sessions hold together. Those whose output ends with the same object share the messages in it."""
    size, shared = 0, dict[int, int]()
    for session in sessions:
        size += session_bytes(session)
        if session.connection.unsent.chunks:
            last, own = id(session.connection.unsent.chunks[-1]), session.connection.unsent.size
            size -= min(own, shared.get(last, 0))
            shared[last] = max(own, shared.get(last, 0))
    return size


def _is_freed(session: Session) -> bool:
    return session.closed_reason is not None and not session.connection.pending_bytes()


class ClientLimit:
    """`maxmemory-clients` on one node.

    Attributes:
        limit: bytes; 0: none.
        evicted_count: a statistic.
    """

    def __init__(self, clients: ClientTable, replies: ReplyLimit, config: Config) -> None:
        self._config = config
        self._replies = replies
        self._clients = clients
        self._time = TimeShare(MEASURING_SHARE)
        self.limit = 0
        self.evicted_count = 0

    def configure(self, value: str, maxmemory: int) -> None:
        limit = maxmemory * int(value[:-1]) // 100 if value.endswith("%") else int(value)
        self._close_freed()
        self.limit = limit and max(limit, LIMIT_BYTES_MIN)
        self._replies.configure(self.limit, self._config.output_limits["normal"][0])
        self._clients.read_ahead_bytes = READ_AHEAD_BYTES if self.limit else 0
        self._time.reset()

    def enforce(self) -> None:
        """Closes the largest clients until the rest fit. One with CLIENT NO-EVICT counts, but stays."""
        self._close_freed()
        is_urgent = sum(map(itemgetter(0), self._replies.kept)) * MEASURING_SHARE > self.limit
        self._replies.kept = []
        if not (self._time.is_due() or is_urgent):
            return
        started = thread_time()
        sessions = [each for each in self._clients.connected() if not (each.is_internal or each.is_tool)]
        sizes = [(charged_bytes(each), each) for each in sessions]
        total = sum(map(itemgetter(0), sizes))
        self._time.spend(thread_time() - started)
        if total < self.limit:
            return
        for size, session in sizes:
            if self._exceeds_output_limit(session):  # it is closed anyway, so nobody has to make room for it
                self._clients.close_unread(session, "output buffer limit")
                total -= size
        for size, session in sorted(sizes, key=itemgetter(0), reverse=True):
            if total >= self.limit and not session.no_evict and not _is_freed(session):
                self._close(size, session)
                total -= size

    def _exceeds_output_limit(self, session: Session) -> bool:
        hard = self._config.output_limits["pubsub" if session.subscription_count() else "normal"][0]
        return 0 < hard < len(session.request.replies) + session.connection.pending_bytes()

    def _close_freed(self) -> None:
        while self._replies.freed:
            self._close(*self._replies.freed.pop())

    def _close(self, size: int, session: Session) -> None:
        if not _is_freed(session) and (session.closing_reason is None or output_bytes(session)):
            console.log("info", f"closing client {session.address}, which holds {size:,} bytes: maxmemory-clients")
            close = self._clients.close_unread if output_bytes(session) else self._clients.close
            close(session, "maxmemory-clients")
            self.evicted_count += 1
