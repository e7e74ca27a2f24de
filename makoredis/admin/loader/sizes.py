"""Estimates what keys will take on a node, by building a sample of them here under the node's own meter.

The memory of a value depends on its type and size in ways that no formula follows. So the keys are divided into strata
by both, and each stratum's sample stands for all of it.
"""

import gc
from array import array

from makoredis.admin.loader.requests import Collection, content_bytes, head, payload_of
from makoredis.base.ids import SLOT_COUNT
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import restore
from makoredis.data.values import Value
from makoredis.server.memory.meter import MemoryMeter

SAMPLE_KEYS_MAX = 2000
SAMPLE_BYTES_MAX = 1 << 20
"""Of each stratum."""
SAMPLE_LENGTH_MAX = 5000
"""A longer collection is judged by so many elements."""
COPIED_BYTES_MAX = 8 << 20
"""A larger value is taken to need just its size."""
_KEY_BYTES = 32
"""Of a key's framing in the log."""
_KEY_MEMORY_BYTES = 200


class _Stratum:
    def __init__(self) -> None:
        self.bytes = 0
        self.sample: list[tuple[bytes, bytes, int]] = []
        """Keys with their payloads and deadlines."""
        self.sample_bytes = 0

    def memory_bytes(self, meter: MemoryMeter) -> int:
        if not self.sample:
            return self.bytes
        database = Keyspace(1).by_id[0]
        before = meter.used()
        for number, (key, payload, deadline_ms) in enumerate(self.sample):
            name = b"%b%d" % (key, number)  # a copy, and distinct from the same key of another database
            database.put(name, restore(payload))
            database.set_deadline(name, deadline_ms and deadline_ms + 1)
        return (meter.used() - before) * self.bytes // self.sample_bytes


class Sizes:
    """Of the keys that a load adds."""

    def __init__(self) -> None:
        self.slot_bytes = array("Q", bytes(8 * SLOT_COUNT))
        """About what they take on disk, by slot."""
        self.largest_bytes = 0
        self.key_bytes = 0
        """The memory of the keys alone."""
        self.has_deadlines = False
        self._strata: dict[tuple[type, int, int, bool], _Stratum] = {}

    def add(self, slot: int, key: bytes, value: Value, deadline_ms: int) -> None:
        size = _KEY_BYTES + len(key) + content_bytes(value)
        self.slot_bytes[slot] += size
        self.largest_bytes = max(self.largest_bytes, size)
        self.key_bytes += _KEY_MEMORY_BYTES + len(key)
        self.has_deadlines |= deadline_ms != 0
        kind = (type(value), size.bit_length(), len(value).bit_length(), deadline_ms != 0)
        stratum = self._strata.get(kind) or self._strata.setdefault(kind, _Stratum())
        stratum.bytes += size
        if len(stratum.sample) >= SAMPLE_KEYS_MAX or stratum.sample_bytes >= SAMPLE_BYTES_MAX:
            return
        if isinstance(value, Collection) and len(value) > SAMPLE_LENGTH_MAX:
            value = head(value, SAMPLE_LENGTH_MAX)
            size = _KEY_BYTES + len(key) + content_bytes(value)
        if size <= COPIED_BYTES_MAX:
            stratum.sample.append((key, payload_of(value), deadline_ms))
            stratum.sample_bytes += size

    def memory_bytes(self) -> int:
        """What they count against `maxmemory` in all."""
        meter = MemoryMeter()
        was_enabled = gc.isenabled()
        gc.disable()  # a collection would free other things during a measurement
        try:
            return sum(stratum.memory_bytes(meter) for stratum in self._strata.values())
        finally:
            if was_enabled:
                gc.enable()
