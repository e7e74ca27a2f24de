"""How many bytes a shard holds, from a slow scan of its keys.

Sizes on disk rise and fall with logs and compactions, and differ between replicas; a sample misses the few large keys
that often hold most of the data. A scan depends on the data alone, so the planner is not misled into moving replicas.
"""

from collections.abc import Iterator
from itertools import islice
from typing import cast

from makoredis.commands.memory import rough_bytes
from makoredis.data.keyspace import Content, Keyspace

SLOT_KEYS_MAX = 100
"""The other keys of a larger slot are taken to be like these."""
CHANGE_MIN = 0.02
"""A smaller relative change is not reported, so that the planner does not run for every write."""


class ShardSize:
    """The number of keys times their mean size in the last whole scan, or in the first one so far."""

    def __init__(self, space: Keyspace) -> None:
        self.space = space
        self.bytes = 0
        self._mean = 0.0
        self._has_whole_scan = False
        self._scan: Iterator[int] = iter(())
        self._scanned = (0, 0)
        """The version and the number of keys when the last scan began."""

    def key_count(self) -> int:
        return self.space.key_count()

    def advance(self, version: int, keys_max: int) -> None:
        """Measures about so many more keys, unless the data is unchanged since the last scan."""
        key_count = self.key_count()
        if not self._step(keys_max) and self._scanned != (version, key_count):
            self._has_whole_scan &= key_count <= 2 * self._scanned[1]
            self._scan, self._scanned = self._slots(), (version, key_count)
            self._step(keys_max)
        estimate = int(self._mean * key_count)
        if abs(estimate - self.bytes) > CHANGE_MIN * self.bytes:
            self.bytes = estimate

    def _step(self, keys_max: int) -> bool:
        """Returns whether the scan goes on."""
        for count in self._scan:
            keys_max -= count
            if keys_max <= 0:
                return True
        return False

    def _slots(self) -> Iterator[int]:
        """Measures slot after slot, and yields how many keys it has read of each."""
        space, total_bytes, total_keys = self.space, 0, 0
        for database in space.used():
            for number in database.used_slots():
                keys, count = list(islice(database.slot_keys(number), SLOT_KEYS_MAX)), database.slot_size(number)
                sizes = [rough_bytes(key, cast(Content, database.stored(key)), space.config) for key in keys]
                total_bytes += sum(sizes) * count // len(sizes)
                total_keys += count
                if not self._has_whole_scan:
                    self._mean = total_bytes / total_keys
                yield len(sizes)
        self._mean, self._has_whole_scan = total_bytes / max(total_keys, 1), True
