"""Unfetched log entries that came with a snapshot. The store has only the log behind that snapshot.

Each file has the rows of a range of indexes, with their checksums. Its name is `SHARD-BASE-LAST`.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from makoredis.base.files import replace_file, sync_directory
from makoredis.base.ids import ShardId
from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.cluster.jobs import WAIT, Steps
from makoredis.storage.engine import Reader
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import log_key
from makoredis.storage.searches import Searcher

FOLDER = "unfetched"
FILE_BYTES = 2 << 20
"""Written or read within one turn."""

Range = tuple[int, int, int]
"""A shard, the index before the first, and the last."""

_decode_rows: Callable[[bytes], list[bytes]] = wire_decoder(list[bytes])


class LogPart(Wire):
    """Consecutive rows of a log."""

    base_index: int
    """The one before the first."""
    rows: list[bytes]


def read_rows(reader: Reader, shard: int, after: int, last: int, bytes_max: int) -> list[bytes]:
    """At least one row of a log. Their checksums cover their keys, so a missing row shows when they are decoded.

    Raises: StorageError.
    """
    rows, size = [], 0
    for _, row in reader.scan(log_key(ShardId(shard), after + 1), log_key(ShardId(shard), last + 1)):
        rows.append(row)
        size += len(row)
        if size >= bytes_max:
            break
    if not rows:
        raise Damaged(f"{reader.place}, shard {shard}", f"log entry {after + 1} is missing")
    return rows


class LogFiles:
    """Of one data directory."""

    def __init__(self, directory: Path) -> None:
        self._folder = directory / FOLDER
        self.sizes: dict[Range, int] = {}
        for path in self._folder.glob("*"):
            if match := re.fullmatch(r"(\d+)-(\d+)-(\d+)", path.name):
                self.sizes[int(match[1]), int(match[2]), int(match[3])] = path.stat().st_size
            elif path.suffix == ".new":
                path.unlink()

    def _path(self, file: Range) -> Path:
        return self._folder / "-".join(map(str, file))

    def find(self, shard: int, after: int) -> Range | None:
        """The file that has the entry behind an index."""
        return next((each for each in self.sizes if each[0] == shard and each[1] <= after < each[2]), None)

    def add(self, shard: int, part: LogPart) -> Steps:
        """Writes the entries that no file has yet. A thread waits for the syncs. Raises: OSError."""
        after = part.base_index
        while known := self.find(shard, after):
            after = known[2]
        rows = part.rows[after - part.base_index :]
        if not rows:
            return
        file, content = (shard, after, after + len(rows)), wire_encode(rows)
        thread = Searcher()
        written = thread.start(partial(self._write, file, content))
        while not thread.is_idle():
            yield WAIT
        written.result()
        self.sizes[file] = len(content)

    def _write(self, file: Range, content: bytes) -> None:
        if not self._folder.exists():
            self._folder.mkdir(0o700, exist_ok=True)
            sync_directory(self._folder.parent)
        replace_file(self._path(file), content, 0o600)

    def read(self, file: Range, after: int) -> list[bytes]:
        """Its rows behind an index. Raises: Damaged."""
        try:
            rows = _decode_rows(self._path(file).read_bytes())
        except (OSError, msgspec.DecodeError) as error:
            raise Damaged(str(self._path(file)), str(error)) from None
        if len(rows) != file[2] - file[1]:
            raise Damaged(str(self._path(file)), f"has {len(rows)} entries")
        return rows[after - file[1] :]

    def delete(self, file: Range) -> None:
        del self.sizes[file]
        with suppress(OSError):  # the next start finds it again
            self._path(file).unlink()
