"""Adds up what the keys of a load will take on the nodes, by the formula that these count with."""

from makoredis.base.ids import SLOT_COUNT
from makoredis.copying.loader.requests import content_bytes
from makoredis.data.resting.keys import RestingKeys
from makoredis.data.sizes import DEADLINE_BYTES, USE_BYTES, can_be_cold, keys_bytes, memory_bytes, stored_bytes
from makoredis.data.values import List, Stream, Value

_FRAMING_BYTES = 32
"""The framing of a key in the log takes about this much."""
_SAMPLED_EVERY = 13
"""One in this many keys is packed, to estimate what that saves. A prime does not follow patterns in the data."""


class Sizes:
    """Of the keys that a load adds."""

    def __init__(self) -> None:
        self.slot_bytes = [0] * SLOT_COUNT
        """About what they take on disk, by slot."""
        self.largest_bytes = 0
        self.unpaged_bytes_max = 0
        """The memory of the largest value that a node with cold values has to read whole."""
        self.has_deadlines = False
        self.saved_bytes = 0
        """About how much less they take when they are packed."""
        self._sample = RestingKeys()
        self._count = self._name_bytes = self._value_bytes = 0

    def add(self, slot: int, key: bytes, value: Value, deadline_ms: int) -> None:
        self._count += 1
        if self._count % _SAMPLED_EVERY == 0:
            self.saved_bytes += _SAMPLED_EVERY * self._sample.estimate_saving(key, value, deadline_ms)
        self._name_bytes += USE_BYTES + len(key) + (DEADLINE_BYTES if deadline_ms else 0)
        size, memory = _FRAMING_BYTES + len(key) + content_bytes(value), memory_bytes(value)
        self.slot_bytes[slot] += size
        self.largest_bytes = max(self.largest_bytes, size)
        if can_be_cold(value) and not isinstance(value, List | Stream):
            self.unpaged_bytes_max = max(self.unpaged_bytes_max, memory)
        self._value_bytes += memory
        self.has_deadlines |= deadline_ms != 0

    def add_small(self, slots: list[int], keys: list[bytes], values: list[Value], deadlines: list[int]) -> None:
        """Adds many small keys at once. Each counts with their mean size in its slot."""
        name_bytes, deadline_count = sum(map(len, keys)), len(deadlines) - deadlines.count(0)
        for at in range((-self._count - 1) % _SAMPLED_EVERY, len(keys), _SAMPLED_EVERY):
            self.saved_bytes += _SAMPLED_EVERY * self._sample.estimate_saving(keys[at], values[at], deadlines[at])
        self._count += len(keys)
        self._name_bytes += USE_BYTES * len(keys) + name_bytes + DEADLINE_BYTES * deadline_count
        self._value_bytes += sum([memory_bytes(value) for value in values])
        self.has_deadlines |= deadline_count > 0
        size = _FRAMING_BYTES + (name_bytes + sum([stored_bytes(value) for value in values])) // max(1, len(keys))
        self.largest_bytes = max(self.largest_bytes, size)
        slot_bytes = self.slot_bytes
        for slot in slots:
            slot_bytes[slot] = slot_bytes[slot] + size

    @property
    def key_bytes(self) -> int:
        """The memory of the keys alone."""
        return keys_bytes(self._count, SLOT_COUNT - self.slot_bytes.count(0)) + self._name_bytes

    def memory_bytes(self) -> int:
        """What they count against `maxmemory` in all while none is packed."""
        return self.key_bytes + self._value_bytes
