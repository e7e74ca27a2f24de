"""SLOWLOG: the last requests that took longer than a threshold."""

from collections import deque

from makoredis.base.record import record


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

    def add(self, at: int, duration_us: int, argv: list[bytes], address: str, name: bytes, is_forwarded: bool) -> None:
        entry = SlowEntry(self._next_id, at, duration_us, self._shortened(argv), address, name, is_forwarded)
        self._next_id += 1
        self.entries.appendleft(entry)
        self.trim()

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
