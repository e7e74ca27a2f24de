"""A reader for code that would scan ranges which are known to be empty, or of no interest.

A scan of an empty range still goes over all deleted rows behind it, which stops a running node for up to a second.
"""

from collections.abc import Iterator

from makoredis.storage.engine import Getter


class WithoutRanges:
    """Reads single rows of a store, and finds every range empty."""

    def __init__(self, rows: Getter) -> None:
        self._rows = rows
        self.place = rows.place

    def get(self, key: bytes) -> bytes | None:
        return self._rows.get(key)

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        return iter(())
