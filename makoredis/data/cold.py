"""Which values may be dropped from memory, and the markers that take their place (docs/adr/0137).

A value stays if something reads it without naming its key: the deadlines of a hash's fields, the records of MAKO ONCE,
time series, and vector sets and suggestions, which are indexes. So does a t-digest, which its stored form would change.
A list or a stream with pages stays too: its elements are on disk already (`paging`).
"""

import struct
from collections.abc import Callable
from functools import cache
from itertools import islice

from makoredis.data import paging
from makoredis.data.eviction import footprint
from makoredis.data.keyspace import Cold, Content
from makoredis.data.once import is_record
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.count_min_sketch import CountMinSketch
from makoredis.data.values.cuckoo_filter import CuckooFilter
from makoredis.data.values.top_k import TopK

VALUE_BYTES_MIN = 64
"""A shorter value stays: it takes less memory than its key does."""

_NUMBERED_KINDS = (
    *(bytes, bytearray, Hash, List, Set, SortedSet, Stream),
    *(Document, BloomFilter, CuckooFilter, CountMinSketch, TopK),
)
"""Their places are a file format."""
_KINDS = frozenset(_NUMBERED_KINDS)
_SUMMARY = struct.Struct(">BQQ")
_MEASURED_BYTES_MIN = 64 << 10
_KIND_OF_LETTER = dict(zip(b"srlhezZx", (bytes, bytearray, List, Hash, Set, SortedSet, SortedSet, Stream)))
_SIZE_BITS = 5
"""Of a marker's size, so that few different markers exist."""
_SAMPLES = 4
_DOCUMENT_FACTOR = 5
"""The objects of a JSON document take about so many times its text."""

_marker: Callable[[type, int, int, int], Cold] = cache(Cold)


def _rounded(size: int) -> int:
    shift = max(0, size.bit_length() - _SIZE_BITS)
    return size + (1 << shift >> 1) >> shift << shift


def marker_for(value: Value, bytes_min: int) -> Cold | None:
    """None if the value has to stay in memory."""
    if isinstance(value, bytes | bytearray):
        is_kept = len(value) < bytes_min or is_record(value)
        return None if is_kept else _marker(type(value), 0, size := _rounded(len(value)), size)
    if paging.is_paged(value):
        return None
    if (value.deadlines is not None) if isinstance(value, Hash) else (type(value) not in _KINDS):
        return None
    size, form = _stored_bytes(value), value.form if isinstance(value, Hash | List | Set | SortedSet) else 0
    memory = max(size, memory_bytes(value)) if size >= _MEASURED_BYTES_MIN else size
    return None if size < bytes_min else _marker(type(value), form, _rounded(size), _rounded(memory))


def marker_of_row(letter: int, body: bytes) -> Cold | None:
    """The marker of what `encode_apart` has given; None if the value has to be decoded to tell."""
    kind = _KIND_OF_LETTER.get(letter)
    return None if kind is None or is_record(body) else _marker(kind, 0, size := _rounded(len(body)), size)


def summary_of(content: Content | None) -> bytes:
    """What a row says of its value, so that a start need not read it; empty if it has to."""
    marker = content if content is None or isinstance(content, Cold) else marker_for(content, VALUE_BYTES_MIN)
    return b"" if marker is None else _summary(marker)


@cache
def _summary(marker: Cold) -> bytes:
    return _SUMMARY.pack(_NUMBERED_KINDS.index(marker.kind), marker.size, marker.memory_bytes)


@cache
def marker_of_summary(summary: bytes) -> Cold:
    number, size, memory = _SUMMARY.unpack(summary)
    return _marker(_NUMBERED_KINDS[number], 0, size, memory)


def restore_form(value: Value, marker: Cold) -> None:
    """Has a value that was read back answer OBJECT ENCODING as it did."""
    if marker.form and isinstance(value, Hash | List | Set | SortedSet):
        value.keep_form(marker.form)


def memory_bytes(value: Value) -> int:
    """About what dropping a value frees, in a time that does not grow with it."""
    if isinstance(value, List | Stream) and value.is_paged:
        return paging.memory_bytes(value)
    if isinstance(value, Document):
        return _DOCUMENT_FACTOR * value.text_bytes
    return _stored_bytes(value) if isinstance(value, Stream) else footprint(b"", value) - footprint(b"", b"") // 2


def _stored_bytes(value: Value) -> int:
    """About the length of its row, judged by a few elements."""
    if isinstance(value, Hash):
        if value.packed_bytes:
            return value.packed_bytes
        sizes = [len(field) + len(content) + 4 for field, content in islice(value.fields.items(), _SAMPLES)]
    elif isinstance(value, List | Set | SortedSet):
        sizes = [len(element) + (11 if isinstance(value, SortedSet) else 2) for element in islice(value, _SAMPLES)]
    elif isinstance(value, Stream):
        return sum(len(node.data) for node in islice(value.all_nodes(), 1)) * len(value.nodes)
    else:
        return value.text_bytes if isinstance(value, Document) else footprint(b"", value)
    return sum(sizes) * len(value) // max(1, len(sizes))
