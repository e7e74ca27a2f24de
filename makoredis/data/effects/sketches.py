"""Effects on count-min sketches, Top-Ks and t-digests."""

from itertools import repeat
from sys import byteorder

from makoredis.base.record import Wire
from makoredis.data.effects.base import Forget, Undo
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.count_min_sketch import CountMinSketch
from makoredis.data.values.t_digest import State, TDigest
from makoredis.data.values.top_k import Bucket, Change, TopK


class CountMinCreate(Wire, tag=102):
    """Creates a count-min sketch that has counted nothing. No such key exists."""

    db: int
    key: bytes
    width: int
    depth: int

    def apply(self, space: Keyspace) -> Undo:
        space.by_id[self.db].put(self.key, CountMinSketch(self.width, self.depth))
        return Forget(self.db, self.key)


class CountMinAdd(Wire, tag=103):
    """Counts items, each so many times."""

    db: int
    key: bytes
    amounts: list[tuple[bytes, int]]

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, CountMinSketch)
        changes = [(amount, value.add(item, amount)[1]) for item, amount in self.amounts]
        return TakeBackCounts(self.db, self.key, changes).noted(space)


class TakeBackCounts(Wire):
    """Inverse of CountMinAdd: each amount, and the counters as they were before it. Never encoded."""

    db: int
    key: bytes
    changes: list[tuple[int, list[tuple[int, int]]]]

    def noted(self, space: Keyspace) -> "TakeBackCounts":
        """Itself, after it has told the keyspace's frozen buffers what was overwritten."""
        if space.has_frozen:
            value = space.by_id[self.db].get(self.key)
            assert isinstance(value, CountMinSketch)
            size, old = value.counters.itemsize, (pair for _, pairs in self.changes for pair in pairs)
            space.note_overwritten(value.counters, [(at * size, count.to_bytes(size, byteorder)) for at, count in old])
        return self

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, CountMinSketch)
        for amount, old in reversed(self.changes):
            value.take_back(amount, old)


class TopKCreate(Wire, tag=104):
    """Creates a Top-K that has counted nothing. No such key exists."""

    db: int
    key: bytes
    k: int
    width: int
    depth: int
    decay: float

    def apply(self, space: Keyspace) -> Undo:
        space.by_id[self.db].put(self.key, TopK(self.k, self.width, self.depth, self.decay))
        return Forget(self.db, self.key)


class TopKPut(Wire, tag=105):
    """Says what counting items has made of their buckets: chance takes part in that."""

    db: int
    key: bytes
    items: list[tuple[bytes, int, list[Bucket]]]
    """Each with its highest count, and the buckets that change."""

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, TopK)
        return TakeBackPuts(self.db, self.key, [value.put(*each) for each in self.items])


class TakeBackPuts(Wire):
    """Inverse of TopKPut: what each item has changed. Never encoded."""

    db: int
    key: bytes
    changes: list[Change]

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, TopK)
        for change in reversed(self.changes):
            value.take_back(change)


class TDigestAdd(Wire, tag=106):
    """Adds values to a t-digest."""

    db: int
    key: bytes
    values: list[float]

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, TDigest)
        return TakeBackValues(self.db, self.key, value.add(self.values, repeat(1.0)))


class TakeBackValues(Wire):
    """Inverse of TDigestAdd. Never encoded."""

    db: int
    key: bytes
    state: State

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, TDigest)
        value.restore(self.state)
