"""The size of a value: in memory, on disk, and in elements. No figure here takes a pass over the elements.

A collection's memory is its packed bytes, or else `base + overhead * length + payload`. Its mutators keep the payload,
and the constants are those of CPython's objects. The figure depends on the content alone, so an undo restores it and
replicas agree. Only pages and the deleted entries in a stream's nodes differ between replicas.

Left out: the index that a scan or HRANDFIELD builds for a collection below `SCAN_INDEXED_FROM` elements.
"""

from typing import Final

from makoredis.data.once import PREFIX, is_record
from makoredis.data.values import Array, Document, Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.count_min_sketch import CountMinSketch
from makoredis.data.values.cuckoo_filter import CuckooFilter
from makoredis.data.values.scan_index import index_bytes
from makoredis.data.values.top_k import TopK

LARGE_LENGTH = 1024
LARGE_BYTES = 256 << 10
"""A collection is large with so many elements, or so many bytes in them."""
STRING_BYTES: Final = 40
"""The header of a byte string, and the allocator's rounding."""
KEY_BYTES: Final = STRING_BYTES + 45
DEADLINE_BYTES: Final = 130
USE_BYTES: Final = 25
"""The memory of an awake key beside its name, of its deadline, and of the time of its last use."""
PACKED_BYTES: Final = 64 + STRING_BYTES
"""A packed collection beside its entries."""
VALUE_BYTES_MIN: Final = 64
"""A shorter value stays in memory: it takes less than its key does."""
PAGE_BYTES: Final = 450
"""What stays in memory of a page."""

NUMBERED_KINDS: Final[tuple[type, ...]] = (
    *(bytes, bytearray, Hash, List, Set, SortedSet, Stream),
    *(Document, BloomFilter, CuckooFilter, CountMinSketch, TopK, Array),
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
        size = list_bytes(value.resident_bytes, value.length)
        return size + PAGE_BYTES * len(value.blocks) if value.is_paged else size
    if isinstance(value, SortedSet):
        packed_bytes = value.packed_bytes
        return PACKED_BYTES + packed_bytes if packed_bytes else value.payload_bytes + 1000 + 130 * len(value)
    if isinstance(value, Set):
        return _set_bytes(value)
    if isinstance(value, Stream):
        return _stream_bytes(value)
    if isinstance(value, bytearray):
        return 2 * STRING_BYTES + len(value)
    if isinstance(value, Array):
        return 480 + value.payload_bytes + 52 * len(value) + 380 * len(value.slices())
    return value.counted_bytes()


def list_bytes(resident_bytes: int, length: int) -> int:
    """The two shares are the headers of its chunks, which are full by their length or by their bytes."""
    return 210 + resident_bytes + (length >> 2) + (resident_bytes >> 6)


def _set_bytes(value: Set) -> int:
    if value.packed_bytes > 0:
        return PACKED_BYTES + value.packed_bytes
    length = len(value)  # the positions up to 256 are shared objects
    return value.payload_bytes + 400 + 80 * length + index_bytes(length) + (40 * (length - 256) if length > 256 else 0)


def _hash_bytes(value: Hash) -> int:
    size, deadlines = PACKED_BYTES + value.packed_bytes, value.deadlines
    if value.packed_bytes == 0:
        size += 150 + value.payload_bytes + 119 * len(value) - STRING_BYTES * value.shared_count
        size += index_bytes(len(value))
    if deadlines is not None and len(deadlines.by_name) > 0:
        size += 500 + 160 * len(deadlines.by_name)
    return size


def _stream_bytes(value: Stream) -> int:
    size = 300 + value.resident_bytes + (PAGE_BYTES * len(value.nodes) if value.is_paged else 0)
    size += 0 if value.producers is None else value.producers.memory_bytes()
    return size + value.sums.memory_bytes(len(value.groups))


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
    base = PACKED_BYTES if isinstance(value, (Hash, Set, SortedSet)) else STRING_BYTES
    return size >= VALUE_BYTES_MIN + base and can_be_cold(value)


def stored_bytes(value: Value) -> int:
    """About the length of the row of a value that has no pages."""
    if isinstance(value, (bytes, bytearray)):
        return len(value)
    if isinstance(value, Hash):
        return value.payload_bytes + 3 * len(value)
    if isinstance(value, (Set, SortedSet, Array)):
        return value.payload_bytes + (2 if isinstance(value, Set) else 11) * len(value)
    if isinstance(value, List):
        return value.resident_bytes + len(value)
    if isinstance(value, Stream):
        return value.resident_bytes
    return value.text_bytes if isinstance(value, Document) else value.memory_bytes()


def length_of(value: Value) -> int:
    """How many elements there are to store."""
    if isinstance(value, Stream):
        return len(value) + value.sums.pending + value.record_count()
    return len(value)


def is_large(value: Value) -> bool:
    """Whether it is a collection that is stored in `parts`."""
    if isinstance(value, (List, Stream)) and value.is_paged:
        return True
    if isinstance(value, Hash | Set | SortedSet | Array):
        return len(value) >= LARGE_LENGTH or value.payload_bytes >= LARGE_BYTES
    if isinstance(value, List):
        return len(value) >= LARGE_LENGTH or value.resident_bytes >= LARGE_BYTES
    if isinstance(value, Stream):
        return length_of(value) >= LARGE_LENGTH or sum([len(node.data) for node in value.all_nodes()]) >= LARGE_BYTES
    return False


def keys_bytes(count: int, slots_used: int) -> int:
    """The memory of some keys beside their names. The smallest dict takes 224 bytes, and has room for five keys."""
    return max(KEY_BYTES * count, STRING_BYTES * count + 224 * slots_used)
