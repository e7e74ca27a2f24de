"""Converts a backup into an RDB file, for `makoredis export` and SYNC. Its keys are then of one moment.

A server runs this as a process of its own, with the backup as standard input and the RDB file as standard output. So
the conversion neither holds the server's interpreter nor takes its memory.
"""

import sys
import time
from collections.abc import Callable, Iterator
from typing import IO

from makoredis.copying.loader.backup_file import BackupFile, HalfCopy, NotABackup, check_whole, incomplete_text
from makoredis.data.values import Hash, Value
from makoredis.server.state.takeovers import TAKEOVERS, records_in, release, takeovers_of
from makoredis.server.transfer.rdb_file import Key, keys_in_memory, origin_of, write_file

Fit = Callable[[bytes, Value], Value]
"""Returns the value to write for a key."""


def unchanged(key: bytes, value: Value) -> Value:
    return value


def convert(
    backup: BackupFile,
    file: IO[bytes],
    version: bytes,
    show: Callable[[int], object] = int,
    *,
    compresses: bool = True,
    fit: Fit = unchanged,
) -> int:
    """Writes the lowest version of the format that holds the data. Returns the number of keys.

    Args:
        show: is told now and then how many keys are written.
        fit: adapts each value to the server that the file is for.
    Raises: HalfCopy, NotABackup, OSError.
    """
    check_whole(records_in(backup.head.settings))
    keys = ((db, key, fit(key, value), deadline_ms) for db, key, value, deadline_ms in _live_keys(backup, show))
    return write_file(file, backup.definitions(), keys, origin_of(version), compresses=compresses)


def _live_keys(backup: BackupFile, show: Callable[[int], object]) -> Iterator[Key]:
    """Leaves out the keys and fields that have expired."""
    count, now_ms = 0, time.time_ns() // 1_000_000
    is_held = bool(takeovers_of(b"".join(backup.head.settings.get(TAKEOVERS) or ())))
    for space in backup.pieces():
        for number, key, value, stored_ms in keys_in_memory([space]):
            deadline_ms = release(value, stored_ms) if is_held else stored_ms
            if isinstance(value, Hash) and value.deadlines is not None:
                for field in value.deadlines.due(now_ms, len(value)):
                    value.remove(field)
            if not (0 < deadline_ms <= now_ms or (isinstance(value, Hash) and not len(value))):
                yield number, key, value, deadline_ms
                count += 1
        show(count)


def main() -> int:
    """Takes the Redis version and `rdbcompression` as its arguments. Prints why it fails; damage gives 2."""
    try:
        backup = BackupFile(sys.stdin.buffer)
        convert(backup, sys.stdout.buffer, sys.argv[1].encode(), compresses="no" not in sys.argv)
        sys.stdout.buffer.flush()
    except (HalfCopy, NotABackup, OSError) as error:
        print(error.strerror if isinstance(error, OSError) else error, file=sys.stderr)
        return 1
    if backup.damaged:
        print(incomplete_text(backup.damaged), file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
