"""Keeps a failure of the disk from crashing LevelDB during a manual compaction (docs/adr/0076).

LevelDB up to 1.23 returns from `compact_range` at the first background error, and the compaction that still runs then
follows a null pointer (google/leveldb, eb31d19). Two things can record such an error meanwhile: the flush of a write
buffer, and the sync of a write. So no flush begins during a manual compaction, and the engine syncs the log itself.
"""

from collections.abc import Callable
from threading import Condition, Lock

POLL_SECONDS = 0.005


class CompactionGuard:
    """Orders the writes, flushes and manual compactions of one database."""

    def __init__(self, is_buffer_full: Callable[[], bool]) -> None:
        self.is_compacting = False
        self.write_lock = Lock()
        """A write holds it, so that no compaction begins meanwhile."""
        self._is_buffer_full = is_buffer_full
        self._ended = Condition(self.write_lock)
        self._exclusive = Lock()
        self._flushes = Condition()
        self._flush_count = 0

    def wait_for_buffer(self) -> None:
        """Returns when a write would begin no flush during a compaction. The caller holds `write_lock`."""
        while self.is_compacting and self._is_buffer_full():
            self._ended.wait(POLL_SECONDS)  # a compaction first empties the buffer, without a signal

    def flush(self, call: Callable[[], None]) -> None:
        """Runs a flush. Several may run at once."""
        with self._exclusive, self._flushes:
            self._flush_count += 1
        try:
            call()
        finally:
            with self._flushes:
                self._flush_count -= 1
                self._flushes.notify_all()

    def compact(self, call: Callable[[], None]) -> None:
        """Runs one step of a manual compaction."""
        with self._exclusive:
            with self._flushes:
                self._flushes.wait_for(lambda: not self._flush_count)
            self._set_compacting(True)
            try:
                call()
            finally:
                self._set_compacting(False)

    def _set_compacting(self, is_compacting: bool) -> None:
        with self._ended:
            self.is_compacting = is_compacting
            self._ended.notify_all()
