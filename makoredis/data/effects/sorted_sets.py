"""Effects on sorted sets."""

from makoredis.data.effects.declaring import CoreEffect


class SortedSetPut(CoreEffect, tag=50):
    """Sets members' scores; creates the sorted set."""

    db: int
    key: bytes
    members: list[tuple[bytes, float]]


class SortedSetRemove(CoreEffect, tag=51):
    """Removes members, all of which are there."""

    db: int
    key: bytes
    members: list[bytes]


class SortedSetRemoveRange(CoreEffect, tag=52):
    """Removes the members of ranks `start` ≤ rank < `stop`, both within the size."""

    db: int
    key: bytes
    start: int
    stop: int
