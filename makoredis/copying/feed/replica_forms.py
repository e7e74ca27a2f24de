"""What a Redis replica is sent: an RDB file, and commands in MULTI blocks.

A replica does not say which version it is, and only logs a command that it does not know. So the operator names the
version, and whatever that cannot take stops the stream, or is left out with a warning. What the stream has
needed so far is sent in a `Receipt`, so that `makoctl wait-replica` can check the replica for it.
"""

from collections.abc import Iterator
from typing import IO, cast

import msgspec

from makoredis.client.wire import Failed, shown
from makoredis.copying.archive.archive import report
from makoredis.copying.feed.core_types import Command, databases_needed
from makoredis.copying.feed.feed import Change, Snapshot
from makoredis.copying.feed.translation import is_shown
from makoredis.data.config import DataConfig
from makoredis.data.copying import copy_value, for_redis_8_8
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb import types
from makoredis.data.rdb.encode_stream import crashes_redis_8_8
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.values import Array, Hash, ModuleValue, Stream, Value
from makoredis.search.catalog import name_of_entry
from makoredis.server.state.standby import RECEIPT_CHANNEL
from makoredis.server.transfer.rdb_file import Key, keys_in_memory, write_file
from resp.encode import encode_command

FIELD_DEADLINES, MODULES, REDIS_8_8, NEVER = "7.4", "8.0", "8.8", "none"
"""The first versions that take these. They compare as text."""
WARNINGS_MAX = 1000
"""Keys that are named in a warning each."""
DATABASES_DEFAULT = 16
"""Of Redis."""
_VECTOR_COMMANDS = ("VADD", "VREM", "VSETATTR")
_STREAM_COMMANDS = ("XNACK", "XCFGSET", "XIDMPRECORD")
_STREAM_FEATURES = "a stream's idempotent IDs or released entries"
_MULTI, _EXEC, _PING = (encode_command((word,)) for word in (b"MULTI", b"EXEC", b"PING"))


class Unsupported(Failed):
    """The replicas' version cannot take a value or a command."""


class Receipt(msgspec.Struct):
    """The replica has been sent everything up to a timestamp."""

    message: bytes
    ts: int
    databases: int
    commands: list[str]
    left_out: list[bytes]
    """The first keys."""


class ReplicaForms:
    """For one full copy and the stream behind it."""

    def __init__(self, version: str, *, skips: bool, remedy: str = "") -> None:
        """`remedy` replaces the advice on what the replicas cannot take, which names options of `serve-replicas`."""
        self._remedy = remedy
        self._version = version
        self._skips = skips
        self._warned: set[bytes] = set()
        self._databases = 1
        self._commands: set[str] = set()
        self._selected = b"0"
        self._indexes: list[bytes] = []

    def write_file(self, file: IO[bytes], snapshot: Snapshot) -> None:
        """In the lowest version that holds the data, since Valkey reads no later one. Raises: Unsupported, OSError."""
        self._indexes = names = [*map(name_of_entry, snapshot.definitions.catalog)]
        definitions = Keyspace(1)
        definitions.libraries.update(snapshot.definitions.libraries)
        if all([self._takes(MODULES, name, "a search index or dictionary") for name in names]):  # noqa: C419
            definitions.catalog.update(snapshot.definitions.catalog)
        write_file(file, definitions, self._keys(snapshot))

    def _keys(self, snapshot: Snapshot) -> Iterator[Key]:
        for number, key, stored, deadline_ms in keys_in_memory(snapshot.pieces()):
            if is_shown(key, None) and (value := self._value(key, stored)) is not None:
                self._need_databases(number + 1)
                yield number, key, value, deadline_ms

    def _need_databases(self, count: int) -> None:
        if count > max(self._databases, DATABASES_DEFAULT):
            report("warning", f"a replica needs `databases {count}` or its copy is wrong; see `makoctl wait-replica`")
        self._databases = max(self._databases, count)

    def _value(self, key: bytes, value: Value) -> Value | None:
        if isinstance(value, ModuleValue) and not self._takes(MODULES, key, "a value of a module's type"):
            return None
        if isinstance(value, Array) and not self._takes(REDIS_8_8, key, "an array"):
            return None
        if isinstance(value, Stream) and value.needs_redis_8_8() and not self._takes(REDIS_8_8, key, _STREAM_FEATURES):
            older = cast(Stream, copy_value(value))
            older.downgrade()
            return older
        if isinstance(value, Stream) and self._version >= REDIS_8_8 and crashes_redis_8_8(value):
            return for_redis_8_8(value)
        if isinstance(value, Hash) and value.deadlines is not None and value.deadlines.by_name:
            return value if self._takes(FIELD_DEADLINES, key, "the deadline of a field") else Hash(dict(value.fields))
        return value

    def encoded(self, changes: list[Change]) -> bytes:
        """A change without commands is a PING, which keeps the link alive. Raises: Unsupported."""
        parts: list[bytes] = []
        for change in changes:
            self._need_databases(databases_needed(change.commands))
            taken = [self._encoded(each, change.ts) for each in change.commands if self._is_taken(each)]
            parts += [_MULTI, *taken, _EXEC] if len(taken) > 1 else taken or [_PING]
        return b"".join(parts)

    def _encoded(self, command: Command, ts: int) -> bytes:
        name, *words = command
        if name not in self._commands:
            self._commands.add(name)
            if "." in name:
                report("warning", f"a replica needs {name} or it drops whole transactions; see `makoctl wait-replica`")
        if name == "RESTORE" and words[2][0] == (types.STREAM_5 if self._version < REDIS_8_8 else types.STREAM_2):
            words[2] = dump(cast(Stream, self._value(words[0], restore(words[2]))), DataConfig(), compressible_bytes=0)
        if name == "PUBLISH" and words[0] == RECEIPT_CHANNEL:
            receipt = Receipt(words[1], ts, self._databases, sorted(self._commands), sorted(self._warned)[:10])
            words[1] = msgspec.json.encode(receipt)
        return encode_command((name.encode(), *words))

    def _is_taken(self, command: Command) -> bool:
        name = command[0]
        if name in ("HPEXPIREAT", "HPERSIST"):
            return self._takes(FIELD_DEADLINES, command[1], "the deadline of a field")
        if "." in name or name in _VECTOR_COMMANDS or (name == "RESTORE" and command[3][0] == types.MODULE):
            return self._takes(MODULES, command[1], "a value of a module's type")
        if name.startswith("AR"):
            return self._takes(REDIS_8_8, command[1], "an array")
        if name in _STREAM_COMMANDS:
            return self._takes(REDIS_8_8, command[1], _STREAM_FEATURES)
        what = "a change of a search index or dictionary"
        self._selected = command[1] if name == "SELECT" else self._selected
        for index in self._indexes if (name, self._selected) == ("FLUSHDB", b"0") else ():
            self._takes(NEVER, index, what)  # the replica drops it, even if the source's flush has not
        return name != "MAKO" or self._takes(NEVER, name_of_entry(command[2]), what)

    def _takes(self, version: str, key: bytes, what: str) -> bool:
        if self._version >= version:
            return True
        text = f"{shown(key)}: Redis {self._version} cannot take {what}"
        if not self._skips:
            newer = "start again" if version == NEVER else f"pass --replica-version {version} if the replicas have it"
            remedy = self._remedy or f"{newer}, or leave such things out with --skip-unsupported"
            raise Unsupported(f"{text}; {remedy}")
        if key not in self._warned and len(self._warned) < WARNINGS_MAX:
            self._warned.add(key)
            is_last = len(self._warned) == WARNINGS_MAX
            report("warning", f"{text}; left out" + "; further keys are not named" * is_last)
        return False
