"""A request: consecutive commands of one client that take effect together, and the limits of requests and batches.

A request is a sequence of *steps*: a command, or MULTI … EXEC. A step runs whole or not at all. A request may stop
between two steps; the rest then becomes the client's next request.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.cluster.net.batch_messages import BatchedRequest, Result, Stop
from makoredis.server.request.keys import MESSAGE_KEY, OTHER_DATABASES, Name
from makoredis.server.request.reach import Reach
from makoredis.server.routes import Route, Routes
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

PLAIN: Final = 0
"""Kinds of command. This one touches the keys that it names."""
KEYLESS: Final = 1
"""PING and ECHO, which may stand between others."""
BLOCKING: Final = 2
TIED: Final = 3
"""May touch keys that a value names."""
SCRIPT: Final = 4
MULTI: Final = 5
EXEC: Final = 6
WATCH: Final = 7
MESSAGE: Final = 8

NO_STOP: Final = Stop.NONE
PARKED: Final = Stop.PARKED
"""Looked up for every request; a constant costs a tenth of an enum's member."""

_OWN_KINDS: Final = {"PING": KEYLESS, "ECHO": KEYLESS, "MULTI": MULTI, "EXEC": EXEC, "WATCH": WATCH}
_NO_KEYS: Final[list[bytes]] = []
_NO_WATCHES: Final[list[WatchedKey]] = []
_NO_SCRIPTS: Final[dict[bytes, bytes]] = {}


class Batchable:
    """A command that may be in a request."""

    def __init__(self, route: Route, kind: int) -> None:
        row = route.row
        self.route = route
        self.kind = kind
        self.is_write = route.is_write or kind == MESSAGE or (kind == SCRIPT and "readonly" not in row.flags)
        self.only_key = row.first_key if row.first_key == row.last_key and kind != MESSAGE else 0
        """The position of its key if it always has exactly one; else 0."""
        self._arity = row.arity

    def accepts(self, word_count: int) -> bool:
        """Whether the arity is right."""
        return word_count == self._arity or 0 < -self._arity <= word_count

    def keys(self, argv: list[bytes]) -> list[bytes]:
        """The keys that it names."""
        if self.kind == MESSAGE:
            return []
        return [argv[self.only_key]] if self.only_key else self.route.row.keys(argv)


def batchable_commands(routes: Routes) -> dict[bytes, Batchable]:
    """All of them, by the spellings that clients use."""
    found: dict[bytes, Batchable] = {}
    for name, route in routes.by_name.items():
        kind = None if "|" in name or name in OTHER_DATABASES else _kind_of(route)
        if kind is None:
            continue
        with suppress(ClientError):  # rename-command has taken the name away
            if routes.find_any_arity([name.encode()]) is route:
                found[name.encode()] = found[name.lower().encode()] = Batchable(route, kind)
    return found


def _kind_of(route: Route) -> int | None:
    reach = route.reach
    if route.runs_scripts:
        return SCRIPT
    if reach is Reach.MESSAGE:
        return MESSAGE
    if reach is Reach.NAMED:
        return BLOCKING if "blocking" in route.row.flags else PLAIN
    return TIED if reach is Reach.TIED else _OWN_KINDS.get(route.name)


class Request:
    """The same on the client's node and at the leader."""

    def __init__(self, session: int, database: int, protocol: int) -> None:
        self.session = session
        self.sequence = 0
        self.database = database
        self.protocol = protocol
        self.commands: list[list[bytes]] = []
        self.kinds: list[Batchable] = []
        """By command."""
        self.names: list[Name] = []
        """All keys that the commands name, and the watched ones."""
        self.is_write = False
        self.watches = _NO_WATCHES
        self.scripts = _NO_SCRIPTS
        """See `SubmitBatch.scripts`."""
        self.shards: list[int] | None = None
        """By command, if they are for several shards."""
        self.is_recorded = False
        """Whether it may be in the fast path's pools. Then every result is logged, so that no recovery repeats it."""

    @staticmethod
    def of_message(sent: BatchedRequest, batchable: Mapping[bytes, Batchable]) -> "Request":
        """Another node's request, up to the first command that this node cannot run in a batch."""
        request = Request(sent.session, sent.database, sent.protocol)
        request.sequence = sent.sequence
        for argv in sent.commands:
            kind = batchable.get(argv[0])
            if kind is None:
                break
            request.add(kind, argv, _NO_KEYS if kind.only_key else kind.keys(argv))
        request.commands = sent.commands
        request.watch(sent.watches)
        return request

    def to_message(self) -> BatchedRequest:
        return BatchedRequest(self.session, self.sequence, self.database, self.protocol, self.commands, self.watches)

    def add(self, kind: Batchable, argv: list[bytes], keys: list[bytes]) -> None:
        """Appends a command. `keys` are needed unless it has an `only_key`."""
        self.commands.append(argv)
        self.kinds.append(kind)
        if kind.only_key:
            self.names.append((self.database, argv[kind.only_key]))
        else:
            for key in keys:
                self.names.append((self.database, key))
        if kind.is_write:
            self.is_write = True
            if kind.kind == MESSAGE and not self.names:
                self.names.append((self.database, MESSAGE_KEY))

    def watch(self, watches: list[WatchedKey]) -> None:
        """Sets the keys that must be unchanged for the first EXEC."""
        self.watches = watches
        for watch in watches:
            self.names.append((watch.db, watch.key))

    def size(self) -> int:
        """Bytes of all arguments."""
        size = 0
        for argv in self.commands:
            for word in argv:
                size += len(word)
        return size

    def failed(self, error: bytes) -> Result:
        """The result if every step gets an error."""
        replies: list[bytes] = []
        is_queued = False
        for each in self.kinds:
            is_queued = each.kind == MULTI or (is_queued and each.kind != EXEC)
            replies.append(OK.encoded if each.kind == MULTI else QUEUED.encoded if is_queued else error)
        return Result(b"".join(replies), len(replies), [])

    def logged(self, result: Result) -> bytes:
        """A result as the deduplication table keeps it: a complete one is just its replies."""
        return result.replies if result.count == len(self.commands) else wire_encode(result)

    def decode(self, encoded: bytes) -> Result:
        """The inverse of `logged` and of `wire_encode`; no reply begins like a record. Empty: nothing has run."""
        if encoded[:1] >= b"\x80":
            return _decode_result(encoded)
        return Result(encoded, len(self.commands) if encoded else 0, [])


_decode_result: Final[Callable[[bytes], Result]] = wire_decoder(Result)
