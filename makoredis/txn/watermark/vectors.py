"""A transaction's *vector* says what must be durable on other shards before its reply may leave (Mako §5).

It maps `(shard, epoch)` to a timestamp, and so names everything that this leadership of that shard did up to then.
The epoch is part of the key because a new leader's watermark says nothing about what its predecessor has lost.
"""

from collections.abc import Iterable

Vector = dict[tuple[int, int], int]
"""Maps a shard and one of its epochs to the timestamp up to which that epoch's work has to be durable."""
WireVector = list[tuple[int, int, int]]


def join_into(target: Vector, other: Vector) -> None:
    """Adds the dependencies of `other` to `target`, keeping the larger timestamp for each shard and epoch."""
    for origin, ts in other.items():
        if ts > target.get(origin, 0):
            target[origin] = ts


def join(vectors: Iterable[Vector]) -> Vector:
    """Returns the smallest vector that includes the dependencies of all these vectors."""
    result: Vector = {}
    for vector in vectors:
        join_into(result, vector)
    return result


def to_wire(vector: Vector) -> WireVector:
    """Returns a vector as sorted (shard, epoch, timestamp) rows, for messages and the log."""
    return [(shard, epoch, ts) for (shard, epoch), ts in sorted(vector.items())]


def from_wire(rows: WireVector) -> Vector:
    """Builds a vector from the rows that `to_wire` has made."""
    return {(shard, epoch): ts for shard, epoch, ts in rows}
