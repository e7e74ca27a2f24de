"""How often keys are used, as Redis counts it for its LFU policies (`makoredis.data.eviction`) and OBJECT FREQ.

A counter of 8 bits grows the slower the higher it is (a hundred needs some fifty thousand uses), and goes down by one
for each minute without a use. Which use counts is left to chance: equal histories give similar counters, not equal
ones.
"""

from itertools import islice
from random import Random

from makoredis.data.key_deadlines import KeyDeadlines

INITIAL = 5
"""Of a key that was used once."""
USE_COUNT_MAX = 255
_LOG_FACTOR = 10
_DECAY_MS = 60_000
_IDLE_MS_MIN = 1000
"""OBJECT IDLETIME shows seconds."""


def long_idle(
    kept: dict[bytes, int], gone: dict[bytes, int], later: dict[bytes, int], end_ms: int, count_max: int
) -> dict[bytes, int]:
    """Returns the uses that outlast their generation, so that a busy database still knows its longest idle keys.

    Args:
        kept: the result for the generation before.
        gone: the generation that is dropped. Without an entry, a key counts as used at its end, which is `end_ms`.
        later: the generation behind it.
    """
    kept = kept or {}  # an empty one may be shared
    for generation in (gone, later) if kept else ():
        for key in kept.keys() & generation.keys():
            del kept[key]
    idle_ms = end_ms - _IDLE_MS_MIN
    if len(kept) < count_max and min(gone.values(), default=end_ms) <= idle_ms:
        idle = ((key, used_ms) for key, used_ms in gone.items() if used_ms <= idle_ms and key not in later)
        kept.update(islice(idle, count_max - len(kept)))
    return kept


def decayed(count: int, used_ms: int, now_ms: int) -> int:
    """Returns what a counter is now that had this value at its key's last use."""
    return max(count - max(now_ms - used_ms, 0) // _DECAY_MS, 0)


class UseCounts(dict[bytes, int]):
    """Key → when it was last used, as `Database.touched`, with a counter beside it.

    The counters of keys that were used more than once outlast the generations, so a scan cannot displace them.
    """

    __slots__ = ("_before", "counts", "rng")

    def __init__(self, rng: Random, before: "UseCounts | None" = None) -> None:
        """
        Args:
            before: the generation before this one, where counters go on from.
        """
        super().__init__()
        self.counts: KeyDeadlines = KeyDeadlines() if before is None else before.counts
        """Each counter other than `INITIAL` in the low byte, and above it the time of the last use."""
        self.rng = rng
        self._before = before

    def __setitem__(self, key: bytes, now_ms: int) -> None:
        count = self.count(key, now_ms)
        if count is None:
            super().__setitem__(key, now_ms)
            return
        if count < USE_COUNT_MAX and self.rng.random() * (max(count - INITIAL, 0) * _LOG_FACTOR + 1) < 1:
            count += 1
        self.put(key, now_ms, count)

    def put(self, key: bytes, now_ms: int, count: int) -> None:
        """Notes a use, and what the counter is then."""
        self.counts.swap(key, now_ms << 8 | count)
        super().__setitem__(key, now_ms)

    def update(self, uses: dict[bytes, int]) -> None:  # type: ignore[override]
        """Notes a use of each of these keys."""
        for key, now_ms in uses.items():
            self[key] = now_ms

    def discard(self, key: bytes) -> None:
        """Forgets a key."""
        self.pop(key, None)
        self.counts.pop(key)

    def count(self, key: bytes, now_ms: int) -> int | None:
        """The counter of a key as it is now; None if its last use is not known."""
        if counted := self.counts.get(key):
            used, count = counted >> 8, counted & USE_COUNT_MAX
        else:
            used, count = self.get(key, -1 if self._before is None else self._before.get(key, -1)), INITIAL
        return None if used < 0 else decayed(count, used, now_ms)

    def renewed(self) -> "UseCounts":
        """An empty one for the next generation."""
        self._before = None
        return UseCounts(self.rng, self)
