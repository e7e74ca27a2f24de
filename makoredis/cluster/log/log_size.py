"""How much of a shard's log a start has to replay, which decides when the next checkpoint is due.

A checkpoint goes up to what was chosen when it began. What was written by then and not chosen stays in the log behind
it, and may be most of it: so entries count until they are cut, and not until a checkpoint begins.

Bytes are kept per run of entries, and there are few runs: each is a small part of the whole. So a cut in the middle of
one leaves a little more than is there.
"""

from collections import deque
from typing import Final

from makoredis.consensus.types import Entry

BARE_ENTRY_BYTES: Final = 64
"""What an entry without a payload counts for when the next checkpoint is due: a log witness has no others."""
RUN_BYTES_MIN: Final = 512
RUN_SHARE: Final = 64
"""A run ends when it is such a part of the whole."""


class LogSize:
    """Bytes of the entries that no checkpoint has made superfluous."""

    __slots__ = ("_last_bytes", "_last_index", "_runs", "bytes")

    def __init__(self) -> None:
        self.bytes = 0
        self._runs: deque[tuple[int, int]] = deque()
        """The last index of each full run, and its bytes."""
        self._last_index = self._last_bytes = 0
        """The same of the run that is growing."""

    def count(self, entry: Entry) -> None:
        self.add(entry.index, len(entry.payload) or BARE_ENTRY_BYTES)

    def add(self, index: int, size: int) -> None:
        """An entry is written, at the end or in the place of what was there and behind."""
        if self._last_index >= index:
            self.bytes -= self._last_bytes
            self._last_bytes = 0
            while self._runs and self._runs[-1][0] >= index:
                self.bytes -= self._runs.pop()[1]
        elif self._last_bytes >= max(RUN_BYTES_MIN, self.bytes // RUN_SHARE):
            self._runs.append((self._last_index, self._last_bytes))
            self._last_bytes = 0
        self._last_index = index
        self._last_bytes += size
        self.bytes += size

    def cut(self, index: int) -> None:
        """The log up to here is not needed any more."""
        runs = self._runs
        while runs and runs[0][0] <= index:
            self.bytes -= runs.popleft()[1]
        if self._last_index <= index:
            self.bytes -= self._last_bytes
            self._last_bytes = 0

    def clear(self) -> None:
        """The log is empty."""
        self.bytes = self._last_index = self._last_bytes = 0
        self._runs.clear()
