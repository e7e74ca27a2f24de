"""Which collections are large enough to be stored in `parts`."""

from makoredis.data.values import Hash, List, Set, SortedSet, Stream, Value

LARGE_LENGTH = 1024
LARGE_BYTES = 256 << 10
"""A collection is large with so many elements, or so many bytes in them."""


def length_of(value: Value) -> int:
    """How many elements there are to store."""
    if isinstance(value, Stream):
        return len(value) + sum([len(group.pending) for group in value.groups.values()])
    return len(value)


def is_large(value: Value) -> bool:
    """Whether it is a collection that is stored in parts."""
    if isinstance(value, (List, Stream)) and value.is_paged:
        return True
    if isinstance(value, List | Set | SortedSet):
        return len(value) >= LARGE_LENGTH or sum(map(len, value)) >= LARGE_BYTES
    if isinstance(value, Hash):
        return len(value) >= LARGE_LENGTH or (value.packed_bytes or sum(map(len, value.flat()))) >= LARGE_BYTES
    if isinstance(value, Stream):
        return length_of(value) >= LARGE_LENGTH or sum([len(node.data) for node in value.all_nodes()]) >= LARGE_BYTES
    return False
