"""Effects on Bloom and cuckoo filters."""

from itertools import takewhile

from makoredis.base.record import Wire
from makoredis.data.effects.base import Forget, Undo
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.chunks import find
from makoredis.data.values.cuckoo_filter import Change, CuckooFilter


class BloomCreate(Wire, tag=95):
    """Creates a Bloom filter whose bits are all zero. No such key exists."""

    db: int
    key: bytes
    header: bytes
    """All but the bits, as `BloomFilter.header` gives it."""

    def apply(self, space: Keyspace) -> Undo:
        created = BloomFilter.of_header(self.header)
        created.allocate()
        space.by_id[self.db].put(self.key, created)
        return Forget(self.db, self.key)


class BloomAdd(Wire, tag=96):
    """Adds items to a Bloom filter, each of which it did not hold before. It grows when it has to."""

    db: int
    key: bytes
    items: list[tuple[int, int]]
    """Their hashes."""

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, BloomFilter)
        return TakeBackItems(self.db, self.key, [value.add(item) for item in self.items]).noted(space)


class TakeBackItems(Wire):
    """Inverse of BloomAdd: what adding each item has changed. Never encoded."""

    db: int
    key: bytes
    changes: list[tuple[list[int], bool]]

    def noted(self, space: Keyspace) -> "TakeBackItems":
        """Itself, after it has told the keyspace's frozen buffers what was overwritten."""
        if space.has_frozen:
            value = space.by_id[self.db].get(self.key)
            assert isinstance(value, BloomFilter)
            bits = value.chain[-1 - sum(has_grown for _, has_grown in self.changes)].bits
            old: dict[int, int] = {}
            for places, _ in takewhile(lambda change: not change[1], self.changes):
                for at in places:
                    old[at >> 3] = old.get(at >> 3, bits[at >> 3]) & ~(1 << (at & 7))
            space.note_overwritten(bits, [(offset, bytes([byte])) for offset, byte in old.items()])
        return self

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, BloomFilter)
        for places, has_grown in reversed(self.changes):
            value.take_back(places, has_grown)


class FilterWrite(Wire, tag=97):
    """Overwrites bytes of a filter's sub-filters, at an offset into all of them; they are all in one."""

    db: int
    key: bytes
    offset: int
    data: bytes

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, BloomFilter | CuckooFilter)
        found = find(value.arrays, self.offset)
        assert found is not None
        array, start = found
        end = start + len(self.data)
        old = bytes(array[start:end])
        if space.has_frozen:
            space.note_overwritten(array, [(start, old)])
        array[start:end] = self.data
        return FilterWrite(self.db, self.key, self.offset, old)


class CuckooCreate(Wire, tag=98):
    """Creates a cuckoo filter whose places are all free. No such key exists."""

    db: int
    key: bytes
    header: bytes
    """All but the bytes, as `CuckooFilter.header` gives it."""

    def apply(self, space: Keyspace) -> Undo:
        created, count = CuckooFilter.of_header(self.header)
        created.allocate(count)
        space.by_id[self.db].put(self.key, created)
        return Forget(self.db, self.key)


class CuckooAdd(Wire, tag=99):
    """Adds items to a cuckoo filter, for each of which there is room. It grows when it has to."""

    db: int
    key: bytes
    items: list[int]
    """Their hashes."""

    def apply(self, space: Keyspace) -> Undo:
        value = _cuckoo_filter(space, self.db, self.key)
        undo = RestoreCuckoo.of(self.db, self.key, value)
        for item in self.items:
            undo.changes.extend(value.add(item) or ())
        return undo.noted(space)


class CuckooRemove(Wire, tag=100):
    """Deletes an item of a cuckoo filter once. It is there."""

    db: int
    key: bytes
    item: int
    """Its hash."""

    def apply(self, space: Keyspace) -> Undo:
        value = _cuckoo_filter(space, self.db, self.key)
        undo = RestoreCuckoo.of(self.db, self.key, value)
        undo.changes.extend(value.remove(self.item) or ())
        undo.noted(space)
        if value.is_compaction_due:
            undo.replaced.extend(value.compact(is_thorough=False))
        return undo


class CuckooCompact(Wire, tag=101):
    """Compacts a cuckoo filter."""

    db: int
    key: bytes

    def apply(self, space: Keyspace) -> Undo:
        value = _cuckoo_filter(space, self.db, self.key)
        undo = RestoreCuckoo.of(self.db, self.key, value)
        undo.replaced.extend(value.compact(is_thorough=True))
        return undo


class RestoreCuckoo(Wire):
    """Inverse of all changes to a cuckoo filter's items. Never encoded."""

    db: int
    key: bytes
    size: int
    deletions: int
    count: int
    """The number of sub-filters that there were."""
    changes: list[Change]
    replaced: list[bytearray]
    """The sub-filters that a compaction has replaced after those changes; empty without one."""

    @staticmethod
    def of(db: int, key: bytes, value: CuckooFilter) -> "RestoreCuckoo":
        """What brings back the filter as it is now, when it has been told what was changed."""
        return RestoreCuckoo(db, key, value.size, value.deletions, len(value.arrays), [], [])

    def noted(self, space: Keyspace) -> "RestoreCuckoo":
        """Itself, after it has told the keyspace's frozen buffers what was overwritten."""
        if space.has_frozen:
            value = space.by_id[self.db].get(self.key)
            assert isinstance(value, CuckooFilter)
            for number, array in enumerate(value.arrays[: self.count]):
                space.note_overwritten(array, [(at, bytes([old])) for each, at, old in self.changes if each == number])
        return self

    def apply(self, space: Keyspace) -> None:
        value = _cuckoo_filter(space, self.db, self.key)
        value.arrays = self.replaced or value.arrays
        value.take_back(self.changes)
        value.size, value.deletions, value.arrays = self.size, self.deletions, value.arrays[: self.count]


def _cuckoo_filter(space: Keyspace, db: int, key: bytes) -> CuckooFilter:
    value = space.by_id[db].edit(key)
    assert isinstance(value, CuckooFilter)
    return value
