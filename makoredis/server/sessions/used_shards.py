"""The shards that a client has lately used in its requests over several (`crossshard.contention`)."""

from collections.abc import Sequence
from typing import Final

REQUESTS_MIN: Final = 16
"""So many of its last requests count, and at most twice as many."""
BITS: Final = 60


class UsedShards:
    """Two generations of a set of shards, as bits."""

    def __init__(self) -> None:
        self._newer = 0
        self._older = 0
        self._request_count = 0

    def note(self, divided: dict[int, list[tuple[int, bytes]]]) -> int:
        """Adds a request's shards, which are the keys of `divided`. Returns how many shards there are in all."""
        self._request_count += 1
        if self._request_count % REQUESTS_MIN == 0:
            self._older, self._newer = self._newer, 0
        for shard in divided:
            self._newer |= 1 << shard % BITS
        return (self._newer | self._older).bit_count()

    def among(self, shards: Sequence[int]) -> list[int]:
        """Those that it has used, and perhaps others whose numbers differ by `BITS`."""
        used = self._newer | self._older
        return [shard for shard in shards if used >> shard % BITS & 1]
