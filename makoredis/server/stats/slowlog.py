"""SLOWLOG: the last requests that took longer than a threshold."""

from collections import deque
from heapq import heappush, heappushpop, nlargest

from makoredis.base.record import record

SLOWEST_MAX = 8
_PERIOD_SECONDS = 60
_PERIODS_MAX = 61

Slowest = tuple[int, int, bytes, bool]
"""A command's microseconds, its time, its name, and whether it was forwarded."""


@record
class SlowEntry:
    """One slow request. Times: Unix seconds, microseconds."""

    id: int
    at: int
    duration_us: int
    argv: list[bytes]
    address: str
    name: bytes
    is_forwarded: bool
    """Whether it ran here for a client of another node."""


class SlowLog:
    """The newest entries first, at most `length_max`."""

    def __init__(self) -> None:
        self.entries: deque[SlowEntry] = deque()
        self.length_max = 128
        self.arguments_max = 32
        self.argument_bytes_max = 128
        self.threshold_us = 10_000
        """What takes longer belongs into it; negative: nothing does."""
        self._next_id = 0
        self._slowest: deque[tuple[int, list[Slowest]]] = deque(maxlen=_PERIODS_MAX)
        """Each minute with entries has a heap of its slowest, which later ones do not push out."""

    def add(self, at: int, duration_us: int, argv: list[bytes], address: str, name: bytes, is_forwarded: bool) -> None:
        entry = SlowEntry(self._next_id, at, duration_us, self._shortened(argv), address, name, is_forwarded)
        self._next_id += 1
        self.entries.appendleft(entry)
        self.trim()
        if len(self._slowest) == 0 or self._slowest[-1][0] != at // _PERIOD_SECONDS:
            self._slowest.append((at // _PERIOD_SECONDS, []))
        heap, slow = self._slowest[-1][1], (duration_us, at, argv[0], is_forwarded)
        if len(heap) < SLOWEST_MAX:
            heappush(heap, slow)
        else:
            heappushpop(heap, slow)

    def slowest(self, since: float) -> list[Slowest]:
        """Returns the slowest commands since a time within the last hour, even if `entries` has dropped them."""
        return nlargest(SLOWEST_MAX, [slow for _, heap in self._slowest for slow in heap if slow[1] > since])

    def reset(self) -> None:
        self.entries.clear()
        self._slowest.clear()

    def trim(self) -> None:
        """Drops the oldest beyond the limit."""
        while len(self.entries) > self.length_max:
            self.entries.pop()

    def _shortened(self, argv: list[bytes]) -> list[bytes]:
        """Returns a request within the limits on its arguments, with a note of what is missing."""
        count_max, size_max = self.arguments_max, self.argument_bytes_max
        shown = argv[: count_max - 1] if len(argv) > count_max else argv
        result = [
            each if len(each) <= size_max else each[:size_max] + b"... (%d more bytes)" % (len(each) - size_max)
            for each in shown
        ]
        if len(argv) > count_max:
            result.append(b"... (%d more arguments)" % (len(argv) - count_max + 1))
        return result
