"""Converts a backup into an RDB file, for `makoredis export` and SYNC. Its keys are then of one moment.

A server runs this as a process of its own, with the backup as standard input and the RDB file as standard output. So
the conversion neither holds the server's interpreter nor takes its memory.
"""

import sys
import time
from collections.abc import Callable
from typing import IO

from makoredis.admin.loader.backup_file import BackupFile, NotABackup
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.file import FileWriter
from makoredis.data.values import Hash
from makoredis.search.rdb.encode import sections
from makoredis.server.state.takeovers import TAKEOVERS, release
from makoredis.version import VERSION


def begin_file(file: IO[bytes], definitions: Keyspace, version: bytes, *, compresses: bool = False) -> FileWriter:
    """Writes what comes before the keys, in place of whatever the file has."""
    file.seek(0)
    file.truncate()
    writer = FileWriter(file, DataConfig(), compresses=compresses)
    writer.aux(b"redis-ver", version)
    writer.aux(b"makoredis-ver", VERSION.encode())
    for section in sections(definitions.catalog):
        writer.section(section.name, section.version, section.write)
    for source in definitions.libraries.values():
        writer.library(source)
    return writer


def convert(
    backup: BackupFile, file: IO[bytes], version: bytes, show: Callable[[int], object] = int, *, compresses: bool = True
) -> int:
    """Writes the lowest version of the format that holds the data. Returns the number of keys.

    Args:
        show: is told now and then how many keys are written.
    Raises: NotABackup, OSError.
    """
    return _put_keys(backup, begin_file(file, backup.definitions(), version, compresses=compresses), show)


def _put_keys(backup: BackupFile, writer: FileWriter, show: Callable[[int], object]) -> int:
    """Leaves out the keys and fields that have expired."""
    count, now_ms = 0, time.time_ns() // 1_000_000
    is_held = bool(backup.head.settings.get(TAKEOVERS))
    for space in backup.pieces():
        for number, database in space.used_by_number():
            for key in list(database.keys()):
                value, deadline_ms = database.get(key), database.deadline(key)
                deadline_ms = release(value, deadline_ms) if is_held else deadline_ms
                if isinstance(value, Hash) and value.deadlines is not None:
                    for field in value.deadlines.due(now_ms, len(value)):
                        value.remove(field)
                if value is None or 0 < deadline_ms <= now_ms or (isinstance(value, Hash) and not len(value)):
                    continue
                writer.put(number, key, value, deadline_ms)
                count += 1
        show(count)
    writer.finish()
    return count


def main() -> int:
    """Takes the Redis version and `rdbcompression` as its arguments. Prints why it fails."""
    try:
        convert(BackupFile(sys.stdin.buffer), sys.stdout.buffer, sys.argv[1].encode(), compresses="no" not in sys.argv)
        sys.stdout.buffer.flush()
    except (NotABackup, OSError) as error:
        print(error.strerror if isinstance(error, OSError) else error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
