"""Reads the values that were dropped from memory out of the state table (docs/adr/0137).

Invariant: while a database, or an undo, has a marker for a key, that key's row in the valid generation has its value.
"""

import time
from collections import deque
from collections.abc import Iterator
from math import inf
from resource import RUSAGE_THREAD, getrusage

from makoredis.base.errors import StorageError, Unreadable
from makoredis.base.ids import ShardId, Slot
from makoredis.base.uptime import monotonic
from makoredis.data import parts
from makoredis.data.cold import restore_form
from makoredis.data.config import DataConfig
from makoredis.data.damage import decode_or_mark, marker_of
from makoredis.data.keyspace import Cold, Keyspace
from makoredis.data.markers import Marked
from makoredis.data.sizes import memory_bytes
from makoredis.data.slots import slot_of
from makoredis.data.values import TYPE_NAMES, Value
from makoredis.storage.errors import Damaged
from makoredis.storage.pages import expanded
from makoredis.storage.state import FIRST_PART, read_row
from makoredis.storage.store import Store

ATTEMPTS = 3
"""A checkpoint may write the same value anew, with another deadline, between the reads of a row and of its pieces."""
REOPEN_SECONDS = 5.0
"""How long a read waits for a store that is being opened anew, after a full disk."""
SLOW_SECONDS = 0.0005
"""A read of a short value that takes longer has waited for the disk."""
SHORT_BYTES_MAX = 128 << 10
LOADED_MAX = 1024


class ColdReads:
    """What one node has read.

    Attributes:
        count, seconds: since the start.
        loaded_bytes: about the memory of the values that came back, since the start.
        slow_seconds: the time of the loop's reads that waited for the disk, until somebody sets it to 0.
        loaded: the keys and sizes of the last of them, until somebody clears it.
        is_eager: `cold-values always`.
        value_bytes_max: no more of a list or stream is brought into memory at once.
    """

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0
        self.loaded_bytes = 0
        self.slow_seconds = 0.0
        self.loaded: deque[tuple[ColdRows, bytes, int]] = deque(maxlen=LOADED_MAX)
        self.is_eager = False
        self.value_bytes_max = inf
        self.given_up_on: object = None
        """The closed engine whose successor was waited for too long. Further reads fail at once."""
        self._disk_reads = 0

    def has_used_disk(self) -> bool:
        """Whether this thread has read from a disk since the last call. Else a slow read has only lost the CPU."""
        usage, before = getrusage(RUSAGE_THREAD), self._disk_reads
        self._disk_reads = usage.ru_majflt + usage.ru_inblock
        return self._disk_reads != before


class LoopReader:
    """Reads the store's present engine. The loop itself says when that is about to be closed."""

    def __init__(self, store: Store, reads: ColdReads) -> None:
        self._store = store
        self._reads = reads
        self.place = store.engine.place

    def get(self, key: bytes) -> bytes | None:
        store, reads = self._store, self._reads
        if not store.is_open:
            until = monotonic() + REOPEN_SECONDS
            while not store.is_open and monotonic() < until and reads.given_up_on is not store.engine:
                time.sleep(0.01)
            if not store.is_open:
                reads.given_up_on = store.engine
                raise StorageError(f"{self.place}: it is closed, because the disk is full; free some space")
        return store.engine.get(key)


class _InThread(LoopReader):
    def get(self, key: bytes) -> bytes | None:
        engine = self._store.engine
        with engine.kept_open() as is_open:
            if not is_open:
                raise StorageError(f"{self.place}: it is closed")
            return engine.get(key)


class ColdRows:
    """Where the markers of one database's content lead. It moves with that content, through SWAPDB or into an undo."""

    __slots__ = ("_config", "_reads", "_shard", "_store", "loaded", "places", "reading")

    def __init__(
        self, store: Store, shard: ShardId, reads: ColdReads, generation: int, db: int, config: DataConfig | None = None
    ) -> None:
        self._config = config
        self._store = store
        self._shard = shard
        self._reads = reads
        self.places = [(generation, db)]
        """Generation and stored id of the rows; two while the disk switches to a full checkpoint."""
        self.reading: dict[bytes, None] = {}
        """The keys that a thread reads. Their values are not dropped, so a marker at the end is still that value's."""
        self.loaded: set[bytes] | None = None
        """The keys whose values came back since the full checkpoint under way began."""

    def load(self, key: bytes, marker: Cold) -> Value | Marked:
        """For the loop. Raises: Unreadable."""
        started = monotonic()
        value = self.read(key, marker)
        seconds = monotonic() - started
        if seconds > SLOW_SECONDS and marker.size <= SHORT_BYTES_MAX and self._reads.has_used_disk():
            self._reads.slow_seconds += seconds
        if not isinstance(value, Marked):
            self.note_loaded(key, value, seconds)
        return value

    def scan(self, key: bytes, marker: Cold) -> Value | Marked:
        """For the loop. Raises: Unreadable."""
        started = monotonic()
        value = self.read(key, marker)
        self._reads.count += 1
        self._reads.seconds += monotonic() - started
        return value

    def note_loaded(self, key: bytes, value: Value, seconds: float) -> None:
        reads = self._reads
        reads.count += 1
        reads.seconds += seconds
        size = memory_bytes(value)
        reads.loaded_bytes += size
        reads.loaded.append((self, key, size))
        if self.loaded is not None:
            self.loaded.add(key)

    def read(self, key: bytes, marker: Cold, *, is_in_thread: bool = False) -> Value | Marked:
        """Raises: Unreadable."""
        for attempt in range(1, ATTEMPTS + 1):
            try:
                value = decode_stored(key, *self.row(key, marker.size, is_in_thread=is_in_thread), self._config)
                break
            except Unreadable:
                if attempt == ATTEMPTS:
                    raise
        if isinstance(value, Marked):
            return value
        if TYPE_NAMES[type(value)] != TYPE_NAMES[marker.kind]:
            place = self._store.engine.place
            raise unreadable(Damaged(place, f"shard {self._shard}, the row of {key!r} has another type"))
        restore_form(value, marker)
        return value

    def row(self, key: bytes, size: int, *, is_in_thread: bool = False) -> tuple[int, bytes | Iterator[bytes]]:
        """The tag of a key's row, and its value, or else its pieces or parts. Raises: Unreadable, as they do."""
        slot, reader = Slot(slot_of(key)), (_InThread if is_in_thread else LoopReader)(self._store, self._reads)
        places = self.places
        for generation, db in places:
            try:
                tag, body = read_row(reader, self._shard, generation, (db, slot, key), size)
            except StorageError as error:
                if (generation, db) == places[-1]:
                    raise unreadable(error) from error
            else:
                if isinstance(body, bytes):
                    return tag, body
                return tag, _checked(expanded(reader, self._shard, body) if tag == FIRST_PART else body)
        raise AssertionError("there is a place")


def decode_stored(
    key: bytes, tag: int, body: bytes | Iterator[bytes], config: DataConfig | None = None
) -> Value | Marked:
    """Returns the value of a row, or a marker if it cannot be decoded."""
    if isinstance(body, bytes):
        return decode_or_mark(tag, body)
    if tag != FIRST_PART:
        return decode_or_mark(tag, b"".join(body))
    try:
        return parts.load_all(key, body, config)
    except Exception as error:  # noqa: BLE001 - it costs this key, or is raised again
        return marker_of(error)


def attach(space: Keyspace, store: Store, shard: ShardId, reads: ColdReads, generation: int) -> None:
    """Tells a keyspace, before it is loaded, of which generation its rows are."""
    for database in space.distinct():
        database.cold = ColdRows(store, shard, reads, generation, space.stored_ids.of(database.id), space.config)


def _checked(pieces: Iterator[bytes]) -> Iterator[bytes]:
    try:
        yield from pieces
    except StorageError as error:
        raise unreadable(error) from error


def unreadable(error: StorageError) -> Unreadable:
    return Unreadable(f"the value of a key is on disk, and cannot be read: {error}")
