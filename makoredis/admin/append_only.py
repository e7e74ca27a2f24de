"""Reads Redis's append-only files: the manifest and its parts (since 7.0), or the single file of earlier versions.

A part is an RDB file, commands, or an RDB preamble followed by commands.
"""

from collections.abc import Mapping
from pathlib import Path

from makoredis.admin.replay import Replay, history_parser
from makoredis.admin.wire import READ_BYTES, Failed
from makoredis.data.rdb.file import HEAD_BYTES, MAGICS
from makoredis.server.transfer.redis_files import RedisFiles
from resp.inline import split_words

_BASE, _INCREMENT, _HISTORY = b"b", b"i", b"h"
_COMMENT = b"#"
"""Begins a line of the manifest or an annotation between commands (`aof-timestamp-enabled`)."""


def parts_of(files: RedisFiles) -> list[Path]:
    """The files to replay, in order. Raises: Failed, OSError."""
    if not files.manifest.exists():
        if files.single_append_file.exists():
            return [files.single_append_file]
        raise Failed(f"{files.append_directory} has files, but no {files.manifest.name}")
    parts: dict[bytes, list[Path]] = {_BASE: [], _INCREMENT: [], _HISTORY: []}
    for number, line in enumerate(files.manifest.read_bytes().splitlines(), 1):
        if not line.strip() or line.startswith(_COMMENT):
            continue
        words = split_words(line) or []
        fields = dict(zip(words[::2], words[1::2]))
        name = fields.get(b"file", b"").decode("utf-8", "surrogateescape")
        if not name or "/" in name or fields.get(b"type") not in parts:
            raise Failed(f"{files.manifest}: line {number} does not name a file and its type")
        parts[fields[b"type"]].append(files.append_directory / name)
    if len(parts[_BASE]) > 1 or not (parts[_BASE] or parts[_INCREMENT]):
        raise Failed(f"{files.manifest} names no file, or several base files")
    return parts[_BASE] + parts[_INCREMENT]


def begins_as_rdb(path: Path) -> bool:
    """Raises: OSError."""
    with path.open("rb") as file:
        return file.read(HEAD_BYTES).startswith(MAGICS)


def replay_commands(replay: Replay, path: Path, start: int, renamed: Mapping[str, str]) -> bool:
    """Applies the commands from a position on. Returns whether the file ends with a whole command or transaction.

    Args:
        renamed: `rename-command`. The file has the names that clients used.
    Raises: Failed, Refused, OSError.
    """
    originals = {name.encode(): command.encode() for command, name in renamed.items() if name}
    parser = history_parser()
    replay.select(0)
    with path.open("rb") as file:
        file.seek(start)
        while data := file.read(READ_BYTES):
            commands = (request for request in parser.parse(data) if not request[0].startswith(_COMMENT))
            replay.apply([originals.get(name.upper(), name), *arguments] for name, *arguments in commands)
            if parser.broken:
                raise Failed(f"{path} is damaged before byte {file.tell():,} (redis-check-aof shows where)")
    return parser.at_boundary and not replay.is_in_transaction
