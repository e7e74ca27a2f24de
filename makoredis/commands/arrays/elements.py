"""Reading, setting and deleting the elements of an array by their indexes."""

from collections.abc import Sequence
from itertools import islice

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, wrong_arity
from makoredis.commands.arrays.arguments import array_at, index_reply, parse_index, parse_limit
from makoredis.commands.keys import NO_SUCH_KEY
from makoredis.commands.registry import command
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import ArrayPut, ArrayRemove
from makoredis.data.values.array import INDEX_MAX, SLICE_SIZE, Array
from resp.replies import Double, Map, Reply

RANGE_LENGTH_MAX = 1_000_000
"""ARGETRANGE answers for holes too, so Redis limits its range."""
_SPARSE_LENGTH_MAX = 10
"""ARINFO calls a slice with more elements dense, as Redis does by default."""


@command("ARGET", "Returns the element at an index of an array.")
def arget(access: Access, key: bytes, index: bytes) -> bytes | None:
    value, at = array_at(access, key), parse_index(index)
    return None if value is None else value.get(at)


@command("ARMGET", "Returns the elements at several indexes of an array.")
def armget(access: Access, key: bytes, *indexes: bytes) -> Reply:
    value = array_at(access, key)
    return [None if value is None else value.get(at) for at in [*map(parse_index, indexes)]]


@command("ARGETRANGE", "Returns a range of an array, with null for each hole.")
def argetrange(access: Access, key: bytes, start: bytes, end: bytes) -> Reply:
    first, last = parse_index(start), parse_index(end)
    value = array_at(access, key)
    if abs(last - first) >= RANGE_LENGTH_MAX:
        raise ClientError(f"ERR range exceeds maximum of {RANGE_LENGTH_MAX} items")
    return positions(value, first, last)


def positions(value: Array | None, first: int, last: int) -> list[Reply]:
    """Returns what is at each index from `first` to `last`, in either direction."""
    found: list[Reply] = [None] * (abs(last - first) + 1)
    for index, element in () if value is None else value.items(first, last):
        found[abs(index - first)] = element
    return found


@command("ARSCAN", "Returns the indexes and elements in a range of an array, without its holes.")
def arscan(access: Access, key: bytes, start: bytes, end: bytes, *options: bytes) -> Reply:
    first, last = parse_index(start), parse_index(end)
    if len(options) not in (0, 2):
        raise wrong_arity("ARSCAN")
    if options and options[0].upper() != b"LIMIT":
        raise SYNTAX_ERROR
    limit = parse_limit(options[1]) if options else None
    value = array_at(access, key)
    return [] if value is None else [[index_reply(at), each] for at, each in islice(value.items(first, last), limit)]


@command("ARLEN", "Returns the highest index of an array plus one.")
def arlen(access: Access, key: bytes) -> Reply:
    value = array_at(access, key)
    return 0 if value is None else index_reply(value.span())


@command("ARCOUNT", "Returns the number of elements in an array.")
def arcount(access: Access, key: bytes) -> int:
    value = array_at(access, key)
    return 0 if value is None else len(value)


@command("ARSET", "Sets consecutive elements of an array. Creates the key if it doesn't exist.")
def arset(access: Access, key: bytes, index: bytes, *elements: bytes) -> int:
    first = parse_index(index)
    if first + len(elements) - 1 > INDEX_MAX:
        raise ClientError("ERR array index overflow")
    return _put(access, key, list(range(first, first + len(elements))), elements, b"arset")


@command("ARMSET", "Sets elements at several indexes of an array. Creates the key if it doesn't exist.")
def armset(access: Access, key: bytes, *pairs: bytes) -> int:
    if len(pairs) % 2:
        raise wrong_arity("ARMSET")
    return _put(access, key, [*map(parse_index, pairs[::2])], pairs[1::2], b"armset")


def _put(access: Access, key: bytes, indexes: list[int], elements: Sequence[bytes], event: bytes) -> int:
    """Returns how many holes were filled."""
    value = array_at(access, key)
    before = 0 if value is None else len(value)
    access.apply(ArrayPut(access.database.id, key, indexes, list(elements), None))
    access.notify(events.ARRAY, event, key)
    return len(set(indexes)) if value is None else len(value) - before


@command("ARDEL", "Deletes elements of an array. Deletes the key if none is left.")
def ardel(access: Access, key: bytes, *indexes: bytes) -> int:
    return _remove(access, key, [(at, at) for at in map(parse_index, indexes)], b"ardel")


@command("ARDELRANGE", "Deletes the elements in ranges of an array. Deletes the key if none is left.")
def ardelrange(access: Access, key: bytes, *bounds: bytes) -> int:
    if len(bounds) % 2:
        raise wrong_arity("ARDELRANGE")
    ends = [*map(parse_index, bounds)]
    return _remove(access, key, [(min(pair), max(pair)) for pair in zip(ends[::2], ends[1::2])], b"ardelrange")


def _remove(access: Access, key: bytes, ranges: list[tuple[int, int]], event: bytes) -> int:
    value = array_at(access, key)
    if value is None:
        return 0
    before, ranges = len(value), [each for each in ranges if any(value.items(*each))]
    if ranges:
        access.apply(ArrayRemove(access.database.id, key, ranges))
        access.notify(events.ARRAY, event, key)
        if not len(value):
            access.notify(events.GENERIC, b"del", key)
    return before - len(value)


@command("ARINFO", "Returns information about an array.")
def arinfo(access: Access, key: bytes, *options: bytes) -> Reply:
    if [word.upper() for word in options] not in ([], [b"FULL"]):
        raise SYNTAX_ERROR
    value = array_at(access, key)
    if value is None:
        raise NO_SUCH_KEY
    fields: list[tuple[Reply, Reply]] = [
        (b"count", len(value)),
        (b"len", index_reply(value.span())),
        (b"next-insert-index", index_reply(value.cursor) if value.cursor <= INDEX_MAX else 0),
        (b"slices", len(value.slices())),
        (b"directory-size", len(value.slices())),  # there is one directory, without unused entries
        (b"super-dir-entries", 0),
        (b"slice-size", SLICE_SIZE),
    ]
    return Map(fields + _slice_figures(value) if options else fields)


def _slice_figures(value: Array) -> list[tuple[Reply, Reply]]:
    """All slices have one form here. The size of a dense one is the span of its elements."""
    dense = [part.offsets for part in value.slices().values() if len(part.offsets) > _SPARSE_LENGTH_MAX]
    dense_length, dense_span = sum(map(len, dense)), sum([offsets[-1] - offsets[0] + 1 for offsets in dense])
    sparse_count = len(value.slices()) - len(dense)
    return [
        (b"dense-slices", len(dense)),
        (b"sparse-slices", sparse_count),
        (b"avg-dense-size", Double(dense_span / max(1, len(dense)))),
        (b"avg-dense-fill", Double(dense_length / max(1, dense_span))),
        (b"avg-sparse-size", Double((len(value) - dense_length) / max(1, sparse_count))),
    ]
