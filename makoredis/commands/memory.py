"""MEMORY USAGE, which is the memory that deleting a key frees, and the balancer's estimate of a key's size.

That estimate has the sizes of Redis 7's structures and of its allocator's size classes.
"""

from collections.abc import Callable, Iterable
from itertools import islice

from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64
from makoredis.commands.registry import command
from makoredis.data import paging
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Cold, Content
from makoredis.data.listpack import HEADER_BYTES, entries_bytes
from makoredis.data.values import Array, Hash, List, ModuleValue, Set, SortedSet, Stream
from makoredis.data.values.document import Document
from makoredis.data.values.packed import unpack

_SAMPLES_DEFAULT = 5
_DICT_ENTRY = 24
_DICT = 56
_OBJECT = 16
_QUICKLIST = 40
_QUICKLIST_NODE = 40
_QUICKLIST_NODE_CONTENT = 8192
_SORTED_SET = 744
"""The list's and the set's heads, and the node of 32 levels at the list's beginning."""
_SKIPLIST_NODE = 53
"""On average over the random number of levels."""
_ARRAY = 80
_ARRAY_SLICE = 64
_STREAM = 600


def allocated(size: int) -> int:
    """What the allocator gives for a request: size classes, four between powers of two from 128 on."""
    if size <= 8:
        return 8
    step = 16 if size <= 128 else 1 << ((size - 1).bit_length() - 3)
    return (size + step - 1) // step * step


def string_bytes(length: int) -> int:
    """A string with its header and the zero at its end."""
    header = 1 if length < 32 else 3 if length < 256 else 5 if length < 65536 else 9
    return allocated(header + length + 1)


@command("MEMORY|USAGE", "Estimates the memory usage of a key.")
def memory_usage(access: Access, key: bytes, *options: bytes) -> int | None:
    """Accepts SAMPLES, and needs none: every value knows its size."""
    for _, (count,) in each_option(options, {b"SAMPLES": 1}):
        if int64(count) < 0:
            raise SYNTAX_ERROR
    value = access.peek(key)
    return None if value is None else access.database.key_bytes(key, value)


def rough_bytes(key: bytes, value: Content, config: DataConfig) -> int:
    """About what a key would take in Redis, in a time that does not grow with a string, a document or a stream."""
    if isinstance(value, Cold):
        size = _OBJECT + value.size
    elif isinstance(value, bytes | bytearray):
        size = _OBJECT + len(value)
    elif isinstance(value, Document):
        size = _OBJECT + 2 * value.text_bytes
    elif isinstance(value, List | Stream) and value.is_paged:
        size = _OBJECT + paging.stored_bytes(value)
    elif isinstance(value, Stream):
        size = _STREAM + sum(node.listpack_bytes() * len(value.nodes) for node in islice(value.nodes, 1))
    else:
        size = _value_bytes(value, _SAMPLES_DEFAULT, config)
    return len(key) + _DICT_ENTRY + size


def _value_bytes(value: Array | Hash | List | ModuleValue | Set | SortedSet, samples: int, config: DataConfig) -> int:
    if isinstance(value, Array):
        return _OBJECT + _ARRAY + _ARRAY_SLICE * len(value.slices()) + 8 * len(value) + value.payload_bytes
    if isinstance(value, ModuleValue):
        return _OBJECT + value.memory_bytes()
    encoding = value.encoding(config)
    if isinstance(value, Set) and encoding == b"intset":
        return _OBJECT + allocated(8 + _integer_width(value) * len(value))
    if isinstance(value, List):
        return _list_bytes(value, samples, encoding)
    parts = _parts(value, samples)
    if encoding == b"listpack":
        return _OBJECT + allocated(HEADER_BYTES + _extrapolated(parts, entries_bytes, samples, len(value)))
    strings = _extrapolated(parts, _strings_bytes, samples, len(value))
    buckets = 8 * (1 << max(len(value) - 1, 3).bit_length())
    size = _OBJECT + _DICT + buckets + len(value) * _DICT_ENTRY + strings
    return size + _SORTED_SET + len(value) * _SKIPLIST_NODE if isinstance(value, SortedSet) else size


def _integer_width(value: Set) -> int:
    """The bytes per member of an intset, which the largest one decides."""
    bits = max(map(abs, value.numbers()), default=0).bit_length()
    return 2 if bits < 16 else 4 if bits < 32 else 8


def _list_bytes(value: List, samples: int, encoding: bytes) -> int:
    first = value if value.is_paged else value.slice(0, min(samples, len(value)))
    packed = _extrapolated(([element] for element in first), entries_bytes, samples, len(value))
    if encoding == b"listpack":
        return _OBJECT + allocated(HEADER_BYTES + packed)
    nodes = 1 + packed // _QUICKLIST_NODE_CONTENT
    return _OBJECT + _QUICKLIST + nodes * (_QUICKLIST_NODE + HEADER_BYTES) + packed


def _parts(value: Hash | Set | SortedSet, samples: int) -> Iterable[Iterable[bytes]]:
    """The strings of at least the first elements: a field and its value, a member, a member and its score."""
    count = min(samples, len(value))
    if isinstance(value, Hash):
        if not value.packed_bytes:
            return value.fields.items()
        words = unpack(value.packed, 0, 2 * count)
        return zip(words[::2], words[1::2])
    if isinstance(value, SortedSet):
        return ((member, b"%.17g" % score) for member, score in zip(value.members(0, count), value.scores(0, count)))
    return ([member] for member in value.between(0, count))


def _strings_bytes(strings: Iterable[bytes]) -> int:
    return sum(string_bytes(len(string)) for string in strings)


def _extrapolated(
    parts: Iterable[Iterable[bytes]], measure: Callable[[Iterable[bytes]], int], samples: int, length: int
) -> int:
    """The size of all elements, judged by the first few."""
    sizes = [measure(strings) for strings in islice(parts, samples)]
    return sum(sizes) * length // len(sizes) if sizes else 0
