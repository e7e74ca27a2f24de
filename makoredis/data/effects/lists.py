"""Effects on lists. `left` says which end; elements are given in the order in which they are pushed or were popped."""

from makoredis.data.effects.declaring import CoreEffect


class ListPush(CoreEffect, tag=20):
    """Pushes elements one after the other to one end; creates the list."""

    db: int
    key: bytes
    left: bool
    elements: list[bytes]


class ListPop(CoreEffect, tag=21):
    """Removes `count` elements from one end; the list must have as many."""

    db: int
    key: bytes
    left: bool
    count: int


class ListSet(CoreEffect, tag=22):
    """Replaces the element at an index (from 0)."""

    db: int
    key: bytes
    at: int
    element: bytes


class ListInsert(CoreEffect, tag=23):
    """Inserts an element so that it stands at index `at` (from 0)."""

    db: int
    key: bytes
    at: int
    element: bytes


class ListRemove(CoreEffect, tag=24):
    """Removes the elements at the given indexes, ascending, as they stand before the removal."""

    db: int
    key: bytes
    indexes: list[int]
