"""Effects on what a stream remembers of its producers."""

from makoredis.base.record import Wire, record
from makoredis.data.effects.base import Undo
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.stream import Stream, unpack_id
from makoredis.data.values.stream_group import incremented
from makoredis.data.values.stream_producers import Producers, Record


def _stream_at(space: Keyspace, db: int, key: bytes) -> Stream:
    value = space.by_id[db].edit(key)
    assert isinstance(value, Stream)
    return value


def _producers_at(space: Keyspace, db: int, key: bytes) -> Producers:
    producers = _stream_at(space, db, key).producers
    assert producers is not None
    return producers


class StreamConfigure(Wire, tag=130):
    """Sets the limits for a stream's records, and removes all records. The counters stay."""

    db: int
    key: bytes
    duration_seconds: int
    size_max: int

    def apply(self, space: Keyspace) -> Undo:
        stream = _stream_at(space, self.db, self.key)
        old = stream.producers
        counters = (0, 0) if old is None else (old.added, old.duplicates)
        stream.producers = Producers(self.duration_seconds, self.size_max, *counters)
        return _PutBackProducers(self.db, self.key, old)


@record
class _PutBackProducers:
    db: int
    key: bytes
    producers: Producers | None

    def apply(self, space: Keyspace) -> None:
        _stream_at(space, self.db, self.key).producers = self.producers


class StreamRemember(Wire, tag=131):
    """Adds or replaces a record of a configured stream. A producer that has too many then loses its oldest one."""

    db: int
    key: bytes
    producer: bytes
    idempotent_id: bytes
    id: bytes

    def apply(self, space: Keyspace) -> Undo:
        producers = _producers_at(space, self.db, self.key)
        new = (self.producer, self.idempotent_id, unpack_id(self.id))
        removed = producers.remove(self.producer, self.idempotent_id)
        producers.put(*new)
        removed += [each for each in producers.remove_excess(self.producer) if each != new]
        undo = _Restore(self.db, self.key, [new], removed, producers.added, producers.duplicates)
        producers.added = incremented(producers.added)
        return undo


class StreamForget(Wire, tag=132):
    """Removes at most `count_max` of the records that have expired at a time."""

    db: int
    key: bytes
    now_ms: int
    count_max: int

    def apply(self, space: Keyspace) -> Undo:
        producers = _producers_at(space, self.db, self.key)
        removed = producers.remove_expired(self.now_ms, self.count_max)
        return _Restore(self.db, self.key, [], removed, producers.added, producers.duplicates)


class StreamCountDuplicate(Wire, tag=133):
    """Counts an addition that a record has prevented."""

    db: int
    key: bytes

    def apply(self, space: Keyspace) -> Undo:
        producers = _producers_at(space, self.db, self.key)
        undo = _Restore(self.db, self.key, [], [], producers.added, producers.duplicates)
        producers.duplicates = incremented(producers.duplicates)
        return undo


@record
class _Restore:
    """The inverse of a change of records, with the counters as they were before it."""

    db: int
    key: bytes
    new: list[Record]
    removed: list[Record]
    added: int
    duplicates: int

    def apply(self, space: Keyspace) -> None:
        producers = _producers_at(space, self.db, self.key)
        for name, idempotent_id, _ in self.new:
            producers.remove(name, idempotent_id)
        for each in self.removed:
            producers.put(*each)
        producers.added, producers.duplicates = self.added, self.duplicates
