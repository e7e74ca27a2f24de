"""Reads Redis's append-only files: the manifest and its parts (since 7.0), or the single file of earlier versions.

A part is an RDB file, commands, or an RDB preamble followed by commands.
"""

import re
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from makoredis.base import console
from makoredis.client.wire import READ_BYTES, Address, Failed
from makoredis.commands.table import TABLE
from makoredis.data.rdb.file import HEAD_BYTES, MAGICS
from makoredis.server.transfer.redis_files import OUTDATED, RedisFiles
from resp.inline import split_words
from resp.parser import Request

if TYPE_CHECKING:
    from makoredis.copying.from_redis.rdb_import import Contents
    from makoredis.copying.from_redis.replay import HistoryWriter

_BASE, _INCREMENT, _HISTORY = b"b", b"i", b"h"
_COMMENT = b"#"
"""Begins a line of the manifest or an annotation between commands (`aof-timestamp-enabled`)."""
_LINE_BYTES_MAX = 1024
_UNFINISHED_LINE = re.compile(rb"([*$]\d*\r?|#[^\0]*)?\0*")
_COMMAND_START = re.compile(rb"\r\n\*\d+\r\n\$\d+\r\n[A-Za-z_.]+\r\n")


def parts_of(files: RedisFiles) -> list[Path]:
    """The files to replay, in order. Raises: Failed, OSError."""
    if not files.manifest.exists():
        if files.single_append_file.exists():
            return [files.single_append_file]
        raise Failed(f"{files.append_directory} has files, but no {files.manifest.name}")
    return parts_in(files.manifest)


def parts_in(manifest: Path) -> list[Path]:
    """Returns the files that a manifest names, in order. Raises: Failed, OSError."""
    parts: dict[bytes, list[Path]] = {_BASE: [], _INCREMENT: [], _HISTORY: []}
    for number, line in enumerate(manifest.read_bytes().removesuffix(OUTDATED).splitlines(), 1):
        if not line.strip() or line.startswith(_COMMENT):
            continue
        words = split_words(line) or []
        fields = dict(zip(words[::2], words[1::2]))
        name = fields.get(b"file", b"").decode("utf-8", "surrogateescape")
        if not name or "/" in name or fields.get(b"type") not in parts:
            raise Failed(f"{manifest}: line {number} does not name a file and its type")
        parts[fields[b"type"]].append(manifest.parent / name)
    if len(parts[_BASE]) > 1 or not (parts[_BASE] or parts[_INCREMENT]):
        raise Failed(f"{manifest} names no file, or several base files")
    return parts[_BASE] + parts[_INCREMENT]


def begins_as_rdb(path: Path) -> bool:
    """Raises: OSError."""
    with path.open("rb") as file:
        return file.read(HEAD_BYTES).startswith(MAGICS)


def replay_parts(
    address: Address, parts: list[Path], renamed: Mapping[str, str], *, may_be_truncated: bool
) -> "tuple[Contents | None, int]":
    """Fills an empty server. Returns what the RDB part held, and the number of commands.

    Raises: Failed, Refused, OSError.
    """
    # Every start imports this module, and few need the loader.
    from makoredis.copying.from_redis.replay import HistoryWriter

    replay, base = HistoryWriter(address, "Redis"), None
    for part in parts:
        start = 0
        if begins_as_rdb(part):
            base = replay.load(part, replaces=False)
            start = base.facts.end
        if replay_commands(replay, part, start, renamed):
            continue
        if part != parts[-1] or not may_be_truncated:
            raise Failed(f"{part} ends inside a command or transaction")
        console.log("warning", f"{part} ends inside a command or transaction, which is left out (aof-load-truncated)")
    replay.finish()
    return base, replay.writes


def replay_commands(replay: "HistoryWriter", path: Path, start: int, renamed: Mapping[str, str]) -> bool:
    """Applies the commands from a position on. Returns whether the file ends with a whole command or transaction.

    Args:
        renamed: `rename-command`. The file has the names that clients used.
    Raises: Failed, Refused, OSError.
    """
    originals = {name.encode(): command.encode() for command, name in renamed.items() if name}
    replay.select(0)
    with path.open("rb") as file:
        file.seek(start)
        reader = _Reader(path, file, originals)
        replay.apply(reader.commands())
    return reader.is_whole


class _Reader:
    """Reads commands as strictly as Redis, and tells a file that was cut short from a damaged one."""

    def __init__(self, path: Path, file: BinaryIO, originals: Mapping[bytes, bytes]) -> None:
        self._path = path
        self._file = file
        self._originals = originals
        self._size = path.stat().st_size
        self._at = file.tell()
        """Where the present command begins."""
        self.is_whole = False

    def commands(self) -> Iterator[Request]:
        """Raises: Failed, OSError."""
        block: set[bytes] | None = None
        while self._at < self._size:
            try:
                request = self._command()
            except EOFError:
                break
            if request:
                name = request[0].upper()
                name = request[0] = self._originals.get(name, name)
                if name == b"MULTI" and block is not None:
                    raise self._damaged("a transaction begins inside another")
                block = set() if name == b"MULTI" else None if name == b"EXEC" else block
                if block is not None:
                    block.add(name)
                yield request
            self._at = self._file.tell()
        if any(name.decode("latin-1").lstrip("_") not in TABLE for name in block or ()):
            raise self._damaged("the last transaction has an unknown command, and no EXEC")
        self.is_whole = self._at == self._size and block is None

    def _command(self) -> Request:
        """Empty for an annotation. Raises: EOFError, Failed."""
        line = self._line()
        if line.startswith(_COMMENT):
            return []
        return [self._argument() for _ in range(self._number(b"*", line))]

    def _line(self) -> bytes:
        line = self._file.readline(_LINE_BYTES_MAX)
        if line.endswith(b"\r\n"):
            return line[:-2]
        if line.endswith(b"\n"):
            raise self._damaged("a line ends with LF instead of CRLF, as after a copy in text mode")
        if _UNFINISHED_LINE.fullmatch(line) and self._only_zeros_follow():
            raise EOFError
        raise self._damaged("it has no command there")

    def _number(self, mark: bytes, line: bytes) -> int:
        if line[:1] != mark or not line[1:].isdigit():
            raise self._damaged(f"expected '{mark.decode()}' and a number")
        return int(line[1:])

    def _argument(self) -> bytes:
        length = self._number(b"$", self._line())
        value = self._file.read(min(length, self._size))
        end = self._file.read(2)
        if end == b"\r\n":
            return value
        if _COMMAND_START.search(value):
            raise self._damaged("an argument's length reaches over later commands")
        if end.rstrip(b"\0") in (b"", b"\r") and self._only_zeros_follow():
            raise EOFError
        raise self._damaged("an argument does not have its stated length")

    def _only_zeros_follow(self) -> bool:
        """A power cut may leave them in place of the last writes."""
        return not any(chunk.strip(b"\0") for chunk in iter(partial(self._file.read, READ_BYTES), b""))

    def _damaged(self, cause: str) -> Failed:
        return Failed(f"{self._path} is damaged at byte {self._at:,}: {cause}; use a copy, or see redis-check-aof")
