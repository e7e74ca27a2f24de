"""What a Redis replica is sent: an RDB file, and commands in MULTI blocks.

A replica does not say which version it is, and only logs a command that it does not know. So the operator names the
version, and whatever that cannot take stops the stream, or is left out with a warning.
"""

from collections.abc import Iterator
from typing import IO, cast

from makoredis.admin.archive.archive import report
from makoredis.admin.common.wire import Failed
from makoredis.admin.feed.core_types import Command
from makoredis.admin.feed.feed import Change
from makoredis.admin.feed.translation import is_shown
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb import types
from makoredis.data.rdb.file import FileWriter
from makoredis.data.values import Hash, ModuleValue, Value
from makoredis.search.rdb.encode import sections
from resp.encode import encode_command

FIELD_DEADLINES, MODULES, NEVER = "7.4", "8.0", "none"
"""The first versions that take these. They compare as text."""
WARNINGS_MAX = 1000
"""Keys that are named in a warning each."""
_VECTOR_COMMANDS = ("VADD", "VREM", "VSETATTR")
_MULTI, _EXEC, _PING = (encode_command((word,)) for word in (b"MULTI", b"EXEC", b"PING"))


class Unsupported(Failed):
    """The replicas' version cannot take a value or a command."""


class ReplicaForms:
    def __init__(self, version: str, *, skips: bool) -> None:
        self._version = version
        self._skips = skips
        self._warned: set[bytes] = set()

    def write_file(self, file: IO[bytes], snapshot: Iterator[Keyspace]) -> None:
        """Raises: Unsupported, OSError."""
        writer, definitions = FileWriter(file, DataConfig(), self._version >= FIELD_DEADLINES), next(snapshot)
        if all([self._takes(MODULES, name, "a search index or dictionary") for name in definitions.catalog]):  # noqa: C419
            for section in sections(definitions.catalog):
                writer.section(section.name, section.version, section.write)
        for source in definitions.libraries.values():
            writer.library(source)
        for space in snapshot:
            for number, database in enumerate(space.databases):
                for key in database.keys() if database.size else ():
                    value = self._value(key, cast(Value, database.get(key))) if is_shown(key, None) else None
                    if value is not None:
                        writer.put(number, key, value, database.expires.get(key, 0))
        writer.finish()

    def _value(self, key: bytes, value: Value) -> Value | None:
        if isinstance(value, ModuleValue) and not self._takes(MODULES, key, "a value of a module's type"):
            return None
        if isinstance(value, Hash) and value.deadlines is not None and value.deadlines.by_name:
            return value if self._takes(FIELD_DEADLINES, key, "the deadline of a field") else Hash(dict(value.fields))
        return value

    def encoded(self, changes: list[Change]) -> bytes:
        """A change without commands is a PING, which keeps the link alive. Raises: Unsupported."""
        parts: list[bytes] = []
        for change in changes:
            taken = [encode_command((each[0].encode(), *each[1:])) for each in change.commands if self._is_taken(each)]
            parts += [_MULTI, *taken, _EXEC] if len(taken) > 1 else taken or [_PING]
        return b"".join(parts)

    def _is_taken(self, command: Command) -> bool:
        name = command[0]
        if name in ("HPEXPIREAT", "HPERSIST"):
            return self._takes(FIELD_DEADLINES, command[1], "the deadline of a field")
        if "." in name or name in _VECTOR_COMMANDS or (name == "RESTORE" and command[3][0] == types.MODULE):
            return self._takes(MODULES, command[1], "a value of a module's type")
        return name != "MAKO" or self._takes(NEVER, command[2], "a change of a search index or dictionary")

    def _takes(self, version: str, key: bytes, what: str) -> bool:
        if self._version >= version:
            return True
        text = f"{key[:200]!r}: Redis {self._version} cannot take {what}"
        if not self._skips:
            newer = "start again" if version == NEVER else f"pass --replica-version {version} if the replicas have it"
            raise Unsupported(f"{text}; {newer}, or leave such things out with --skip-unsupported")
        if key not in self._warned and len(self._warned) < WARNINGS_MAX:
            self._warned.add(key)
            is_last = len(self._warned) == WARNINGS_MAX
            report("warning", f"{text}; left out" + "; further keys are not named" * is_last)
        return False
