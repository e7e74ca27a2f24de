"""Reads the rows of a checkpoint: at a start, and when a snapshot replaces the state."""

import time
from collections.abc import Callable, Iterator

from makoredis.storage.engine import Ops, Reader
from makoredis.storage.state import Row, StateTable

PROGRESS_SECONDS = 1.0
"""Between lines on how far a start is."""
KEYS_BETWEEN_LOOKS = 4096

Progress = Callable[[str], None]


def load_rows(reader: Reader, table: StateTable, put: Callable[[Row], None], progress: Progress) -> None:
    """Reads all rows of a table, and says now and then how far it is."""
    next_report = time.monotonic() + PROGRESS_SECONDS
    for count, row in enumerate(table.rows(reader)):
        put(row)
        if count % KEYS_BETWEEN_LOOKS == 0 and time.monotonic() > next_report:
            next_report = time.monotonic() + PROGRESS_SECONDS
            progress(f"loading the checkpoint: {count:,} keys")


def leftovers(reader: Reader, table: StateTable) -> Iterator[Ops]:
    """Deletes what interrupted checkpoints have left on the disk. To be written before anything else is."""
    yield from table.unfinished_ops(reader)
    yield from table.garbage_ops(reader)
