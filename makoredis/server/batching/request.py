"""A request: consecutive commands of one client that take effect together, and the limits of requests and batches.

A request is a sequence of *steps*: a command, or MULTI … EXEC. A step runs whole or not at all. A request may stop
between two steps; the rest then becomes the client's next request.
"""

from collections.abc import Callable, Iterable
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.cluster.net.batch_messages import BatchedRequest, Result, Stop
from makoredis.server.lookup.keys import MESSAGE_KEY, Name
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.sessions.session import Session
from makoredis.txn.commit.messages import WatchedKey
from resp.replies import OK, QUEUED

COMMANDS_MAX = 256
"""Of a request; more go into the client's next one."""
REQUEST_BYTES_MAX = 256 * 1024
"""Of a request's arguments, beyond its first command; and of one message with several requests."""
WATCHES_MAX = 64
"""A client that watches more keys runs EXEC as a job: the keys are copied for each request."""
LOGGED_BYTES_MAX = 64 * 1024
"""A request that writes stops when its replies are this long, because the log keeps them for deduplication."""
REPLY_BYTES_MAX = 1024 * 1024
"""The same for a request that reads, and for all replies of one transaction: longer messages hold up heartbeats."""
SECONDS_MAX = 0.05
"""When a transaction has run this long, its requests stop after their present step."""
JOB_STEPS_MAX = 64
"""Of a pipeline that is a job."""
JOB_STEPS_FIRST = 16
"""In a session's first one; then twice as many, or as many as the last one had time for."""

NO_STOP: Final = Stop.NONE
PARKED: Final = Stop.PARKED
"""Looked up for every request; a constant costs a tenth of an enum's member."""

_NO_KEYS: Final[list[bytes]] = []
_NO_WATCHES: Final[list[WatchedKey]] = []
_NO_SCRIPTS: Final[dict[bytes, bytes]] = {}


class Request:
    """The same on the client's node and at the leader."""

    def __init__(self, session: int, database: int, protocol: int) -> None:
        self.session = session
        self.sequence = 0
        self.database = database
        self.protocol = protocol
        self.commands: list[list[bytes]] = []
        self.routes: list[Route] = []
        """By command."""
        self.names: list[Name] = []
        """All keys that the commands name, and the watched ones."""
        self.is_write = False
        self.watches = _NO_WATCHES
        self.no_touch = False
        self.switches: dict[int, tuple[int, int]] | None = None
        """See `BatchedRequest`."""
        self.scripts = _NO_SCRIPTS
        """See `SubmitBatch.scripts`."""
        self.unknown_scripts: list[int] | None = None
        """The commands that get NOSCRIPT from the client's node. Other nodes are sent a SHA1 that no script has."""
        self.shards: list[int] | None = None
        """By command, if they are for several shards."""
        self.is_recorded = False
        """Whether it may be in the fast path's pools. Then every result is logged, so that no recovery repeats it."""
        self._last_database = database

    @staticmethod
    def of_session(session: Session, commands: Iterable[tuple[Route, list[bytes]]]) -> "Request":
        request = Request(session.id, session.database, session.protocol)
        request.no_touch = session.no_touch
        for route, argv in commands:
            request.add(route, argv, route.keys(argv))
        return request

    @staticmethod
    def of_message(sent: BatchedRequest, routes: Routes) -> "Request":
        """Another node's request. It has no `routes` if this node does not know all of its commands."""
        request = Request(sent.session, sent.database, sent.protocol)
        request.sequence, request.no_touch = sent.sequence, sent.no_touch
        try:
            for argv in sent.commands:
                if sent.switches is not None and len(request.commands) in sent.switches:
                    request.switch(*sent.switches[len(request.commands)])
                route = routes.direct.get(argv[0]) or routes.find_admitted(argv)
                request.add(route, argv, _NO_KEYS if route.only_key else route.keys(argv))
        except ClientError:
            request.commands, request.routes = sent.commands, []
        request.watch(sent.watches)
        request.name_message_key()
        return request

    def to_message(self) -> BatchedRequest:
        id, context = (self.session, self.sequence), (self.database, self.protocol)
        commands = self.commands[:] if self.unknown_scripts else self.commands
        for at in self.unknown_scripts or ():
            commands[at] = [commands[at][0], b"-" * len(commands[at][1]), *commands[at][2:]]
        return BatchedRequest(*id, *context, commands, self.watches, self.no_touch, self.switches)

    def add(self, route: Route, argv: list[bytes], keys: list[bytes]) -> None:
        """Appends a command. `keys` are needed unless it has an `only_key`."""
        self.commands.append(argv)
        self.routes.append(route)
        if route.only_key:
            self.names.append((self._last_database, argv[route.only_key]))
        else:
            for key in keys:
                self.names.append((self._last_database, key))
        if route.may_change:
            self.is_write = True

    def switch(self, database: int, protocol: int) -> None:
        """Sets these for the commands that are added next."""
        if self.switches is None:
            self.switches = {}
        self.switches[len(self.commands)] = (database, protocol)
        self._last_database = database

    def watch(self, watches: list[WatchedKey]) -> None:
        """Sets the keys that must be unchanged for the first EXEC."""
        self.watches = watches
        for watch in watches:
            self.names.append((watch.db, watch.key))

    def name_message_key(self) -> None:
        """A shard takes a request that only publishes as one for `MESSAGE_KEY`."""
        if self.is_write and not self.names:
            self.names.append((self.database, MESSAGE_KEY))

    def step_end(self, at: int) -> int:
        """The position behind the step that begins at a command."""
        if self.routes[at].kind == MULTI:
            while self.routes[at].kind != EXEC:
                at += 1
        return at + 1

    def size(self) -> int:
        """Bytes of all arguments."""
        size = 0
        for argv in self.commands:
            for word in argv:
                size += len(word)
        return size

    def replies_of_step(self, at: int, last: bytes) -> bytes:
        """The replies of a step, given that of its last command."""
        queued = self.step_end(at) - at - 2
        return last if queued < 0 else b"".join([OK.encoded, QUEUED.encoded * queued, last])

    def failed(self, error: bytes) -> Result:
        """The result if every step gets an error."""
        replies: list[bytes] = []
        at = 0
        while at < len(self.routes):
            replies.append(self.replies_of_step(at, error))
            at = self.step_end(at)
        return Result(b"".join(replies), at, [])

    def answered(self, result: Result) -> Result:
        """A result as the client's node takes it: a step that has failed is answered."""
        if result.stop != Stop.FAILED:
            return result
        return Result(self.replies_of_step(0, result.replies), self.step_end(0), [])

    def logged(self, result: Result) -> bytes:
        """A result as the deduplication table keeps it: a complete one is just its replies."""
        return result.replies if result.count == len(self.commands) else wire_encode(result)

    def decode(self, encoded: bytes) -> Result:
        """The inverse of `logged` and of `wire_encode`; no reply begins like a record. Empty: nothing has run."""
        if encoded[:1] >= b"\x80":
            return self.answered(_decode_result(encoded))
        return Result(encoded, len(self.commands) if encoded else 0, [])


def split_replies(result: Result) -> list[bytes]:
    """The replies that `Result.sizes` marks."""
    replies, sizes = list[bytes](), result.sizes or []
    end = len(result.replies) - sum(sizes)
    for size in sizes:
        end += size
        replies.append(result.replies[end - size : end])
    return replies


_decode_result: Final[Callable[[bytes], Result]] = wire_decoder(Result)
