"""The size of a value: in memory, on disk, and in elements. No figure here takes a pass over the elements.

A collection's memory is `base + overhead * length + payload`. Its mutators keep the payload, and the constants are
those of CPython's objects. The figure depends on the content alone, so an undo restores it and replicas agree. Only
pages and the deleted entries in a stream's nodes differ between replicas.

Left out: the indexes that HSCAN and HRANDFIELD build, and the larger form that a collection keeps after it has shrunk.
"""

from typing import Final

from makoredis.data.once import PREFIX, is_record
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.count_min_sketch import CountMinSketch
from makoredis.data.values.cuckoo_filter import CuckooFilter
from makoredis.data.values.hash import PACKED_BYTES_MAX
from makoredis.data.values.list import ELEMENT_BYTES
from makoredis.data.values.sorted_set import FLAT_MAX
from makoredis.data.values.top_k import TopK

LARGE_LENGTH = 1024
LARGE_BYTES = 256 << 10
"""A collection is large with so many elements, or so many bytes in them."""
STRING_BYTES: Final = 40
"""The header of a byte string, and the allocator's rounding."""
VALUE_BYTES_MIN: Final = 64
"""A shorter value stays in memory: it takes less than its key does."""
PAGE_BYTES: Final = 450
"""What stays in memory of a page."""

NUMBERED_KINDS: Final[tuple[type, ...]] = (
    *(bytes, bytearray, Hash, List, Set, SortedSet, Stream),
    *(Document, BloomFilter, CuckooFilter, CountMinSketch, TopK),
)
"""The types whose values can be cold. Their places are a file format."""
_COLD_KINDS: Final = frozenset(NUMBERED_KINDS)


def memory_bytes(value: Value) -> int:
    """What a value counts against `maxmemory`."""
    if isinstance(value, bytes):
        return STRING_BYTES + len(value)
    if isinstance(value, Hash):
        return _hash_bytes(value)
    if isinstance(value, List):
        return 250 + value.resident_bytes + (PAGE_BYTES * len(value.blocks) if value.is_paged else 0)
    if isinstance(value, SortedSet):
        length = len(value)
        return value.payload_bytes + (240 + 90 * length if length <= FLAT_MAX else 1000 + 130 * length)
    if isinstance(value, Set):
        length = len(value.members)  # the positions up to 256 are shared objects
        return value.payload_bytes + 300 + 80 * length + (40 * (length - 256) if length > 256 else 0)
    if isinstance(value, Stream):
        return _stream_bytes(value)
    if isinstance(value, bytearray):
        return 2 * STRING_BYTES + len(value)
    return value.counted_bytes()


def _hash_bytes(value: Hash) -> int:
    length, payload, deadlines = len(value), value.payload_bytes, value.deadlines
    size = 104 + payload + 3 * length
    if payload + 3 * length > PACKED_BYTES_MAX:
        size += 150 + 116 * length
    if deadlines is not None and len(deadlines.by_name) > 0:
        size += 500 + 160 * len(deadlines.by_name)
    return size


def _stream_bytes(value: Stream) -> int:
    size = 300 + value.resident_bytes + (PAGE_BYTES * len(value.nodes) if value.is_paged else 0)
    for group in value.groups.values():
        size += 700 + 550 * len(group.consumers) + 220 * len(group.pending.entries)
    return size


def can_be_cold(value: Value) -> bool:
    """Whether nothing keeps a value in memory, however short it is (`makoredis.data.cold`)."""
    if isinstance(value, bytes):
        return len(value) == 0 or value[0] != 0 or not (value.startswith(PREFIX) and is_record(value))
    if isinstance(value, Hash):
        return value.deadlines is None or len(value.deadlines.by_name) == 0
    if isinstance(value, (List, Stream)):
        return not value.is_paged
    if isinstance(value, (Set, SortedSet)):
        return True
    if isinstance(value, bytearray):
        return not (value.startswith(PREFIX) and is_record(value))  # `is_record` is not compiled
    return type(value) in _COLD_KINDS


def is_droppable(value: Value, size: int) -> bool:
    """Whether `cold-values` drops a value whose `memory_bytes` are given."""
    return size >= VALUE_BYTES_MIN + (104 if isinstance(value, Hash) else STRING_BYTES) and can_be_cold(value)


def stored_bytes(value: Value) -> int:
    """About the length of the row of a value that has no pages."""
    if isinstance(value, bytes | bytearray):
        return len(value)
    if isinstance(value, Hash):
        return value.payload_bytes + 3 * len(value)
    if isinstance(value, Set | SortedSet):
        return value.payload_bytes + (2 if isinstance(value, Set) else 11) * len(value)
    if isinstance(value, List):
        return value.resident_bytes - (ELEMENT_BYTES - 2) * len(value)
    if isinstance(value, Stream):
        return value.resident_bytes
    return value.text_bytes if isinstance(value, Document) else value.memory_bytes()


def length_of(value: Value) -> int:
    """How many elements there are to store."""
    if isinstance(value, Stream):
        return len(value) + sum([len(group.pending) for group in value.groups.values()])
    return len(value)


def is_large(value: Value) -> bool:
    """Whether it is a collection that is stored in `parts`."""
    if isinstance(value, (List, Stream)) and value.is_paged:
        return True
    if isinstance(value, Hash | Set | SortedSet):
        return len(value) >= LARGE_LENGTH or value.payload_bytes >= LARGE_BYTES
    if isinstance(value, List):
        return len(value) >= LARGE_LENGTH or value.resident_bytes - ELEMENT_BYTES * len(value) >= LARGE_BYTES
    if isinstance(value, Stream):
        return length_of(value) >= LARGE_LENGTH or sum([len(node.data) for node in value.all_nodes()]) >= LARGE_BYTES
    return False
