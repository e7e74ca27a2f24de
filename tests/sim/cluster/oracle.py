"""What requests are answered, and what is stored then, where nothing goes wrong.

The oracle calls the bare command handlers on one keyspace, one request after the other. It shares no code with the
request path: what concerns a connection (MULTI, WATCH, SELECT, CLIENT REPLY) is modelled here.
"""

from collections.abc import Callable
from random import Random

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.commands.registry import COMMANDS, Command, WouldBlock, load
from makoredis.data.access import Access
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.stream import Stream
from resp.encode import encode
from resp.replies import NULL_ARRAY, OK, QUEUED, Error, Raw, Reply
from tests.sim.cluster.node import EPOCH_US
from tests.sim.cluster.own_requests import Words, food_for

UNKNOWN = "ERR unknown command 'NOSUCH', with args beginning with: "
NO_CLUSTER = Error(b"ERR This instance has cluster support disabled")
ABORTED = Error(b"EXECABORT Transaction discarded because of previous errors.")

State = dict[tuple[int, bytes], tuple[bytes, int]]
"""Values and deadlines by database and key."""


def state_of(space: Keyspace, keys: list[bytes]) -> State:
    """What is stored at these keys, but for what was past its deadline when it was written: some nodes drop it."""
    state: State = {}
    for number in range(2):
        database = space.databases[number]
        for key in keys:
            value = database.get(key)
            deadline_ms = database.expires.get(key, 0)
            if value is not None and not 0 < deadline_ms < EPOCH_US // 1000:
                state[number, key] = (encode_value(value), deadline_ms)
    return state


def without_times(state: State) -> object:
    """What is stored, but for when consumers of streams were handed something: the oracle's clock is another one."""
    return {name: (_without_times(encoded), deadline) for name, (encoded, deadline) in state.items()}


def _without_times(encoded: bytes) -> object:
    value = decode_value(encoded)
    if not isinstance(value, Stream) or not value.groups:
        return encoded
    groups = {}
    for name, group in value.groups.items():
        entries = group.pending.entries
        pending = {id: (entries[id].consumer, entries[id].delivery_count) for id in sorted(entries)}
        groups[name] = group.last_id, group.entries_read, pending, sorted(group.consumers)
    value.groups = {}
    return encode_value(value), groups


class Oracle:
    """The keyspace."""

    def __init__(self, now_ms: Callable[[], int], *, is_standalone: bool) -> None:
        """
        Args:
            now_ms: a clock that is ahead of all nodes'.
        """
        load()
        self.now_ms = now_ms
        self.is_standalone = is_standalone
        self.rng = Random(1)
        self.space = Keyspace()
        self.space.scripting = ScriptEngine()


class Asked:
    """A connection's counterpart at the oracle. Nobody else changes its keys."""

    def __init__(self, oracle: Oracle) -> None:
        self.oracle = oracle
        self.database, self.protocol = 0, 2
        self.reply_mode = b"ON"
        self.is_readonly = False
        self.queued: list[Words] | None = None
        self.is_aborted = False
        self.watched: dict[tuple[int, bytes | None], bool] = {}
        """By database and key, whether it has changed since WATCH."""

    def ask(self, request: Words) -> bytes:
        """What a request is answered. What it waits for has been pushed by then."""
        if food := food_for(request):
            self._run([food])
        if request[:2] == [b"CLIENT", b"REPLY"]:
            self.reply_mode = request[2]
            return OK.encoded if request[2] == b"ON" else b""
        try:
            reply = self._answer(request)
        except ClientError as error:
            self.is_aborted = self.queued is not None
            reply = Error(error.text)
        mode = self.reply_mode
        if mode == b"SKIP":
            self.reply_mode = b"ON"
        return encode(reply, self.protocol) if mode == b"ON" else b""

    def reads_replica(self, request: Words) -> bool:
        """Whether this next request is a read of a READONLY session, outside MULTI, whose reply the client hears."""
        if not self.is_readonly or self.queued is not None or self.reply_mode != b"ON":
            return False
        command = _look_up(request)
        return command is not None and command.row.accepts(len(request)) and "readonly" in command.row.flags

    def _answer(self, request: Words) -> Reply:
        """Raises: ClientError for a request that is refused before it is queued or run."""
        match request:
            case [b"MULTI"]:
                self.queued, self.is_aborted = [], False
            case [b"EXEC" | b"DISCARD" as name]:
                queued, is_stale = self.queued or [], any(self.watched.values())
                self.queued, self.watched = None, {}
                if name == b"EXEC":
                    return ABORTED if self.is_aborted else NULL_ARRAY if is_stale else self._run(queued)
            case [b"WATCH", key]:
                self.watched.setdefault((self.database, key), False)
            case [b"SELECT", number]:
                self.database = int(number)
            case [b"HELLO", protocol]:  # clients skip its reply
                self.protocol = int(protocol)
            case [b"READONLY" | b"READWRITE" as name]:
                if self.oracle.is_standalone:
                    return NO_CLUSTER
                self.is_readonly = name == b"READONLY"
            case _:
                _find(request)
                if self.queued is None:
                    return self._run([request], may_block=True)[0]
                self.queued.append(request)
                return QUEUED
        return OK

    def _run(self, requests: list[Words], *, may_block: bool = False) -> list[Reply]:
        """As one transaction. Each reply is encoded before the next command can change what it refers to."""
        oracle = self.oracle
        access = Access(oracle.space, oracle.rng, self.database, oracle.now_ms(), self.protocol)
        access.may_block = may_block
        replies: list[Reply] = []
        for request in requests:
            command = _find(request)
            try:
                reply = command.handler(access, *request[1 + command.row.name.count("|") :])
            except ClientError as error:
                reply = Error(error.text)
            replies.append(Raw(encode(reply.on_timeout if type(reply) is WouldBlock else reply, self.protocol)))
        self.watched |= dict.fromkeys(self.watched.keys() & {(each.db, each.key) for each in access.effects}, True)
        return replies


def _look_up(request: Words) -> Command | None:
    return COMMANDS.get(b"|".join(request[:2]).decode("latin-1").upper()) or COMMANDS.get(request[0].decode())


def _find(request: Words) -> Command:
    """Raises: ClientError."""
    command = _look_up(request)
    if command is None:
        assert request == [b"NOSUCH"], f"the oracle does not know {request}"
        raise ClientError(UNKNOWN)
    if not command.row.accepts(len(request)):
        raise wrong_arity(command.row.name)
    return command
