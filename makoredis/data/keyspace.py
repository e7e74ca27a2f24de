"""The keyspace of one shard: its databases, and the state that belongs to no key.

A database is addressed in two ways: clients say its *number* (SELECT 3), effects and the disk say its *id*. SWAPDB only
exchanges which id two numbers stand for, so it costs the same for any size.
"""

from typing import Final
from weakref import WeakSet

from makoredis.data.census import Census
from makoredis.data.changes import Changes
from makoredis.data.config import DataConfig
from makoredis.data.database import Database as Database
from makoredis.data.frozen_buffers import Buffer, FrozenBuffer
from makoredis.data.markers import Cold as Cold
from makoredis.data.moves import Moves
from makoredis.data.resting.keys import reserve_bytes
from makoredis.data.slot_array import Content as Content
from makoredis.data.slot_array import kind_of as kind_of
from makoredis.data.slot_table import SLOT_TABLE_DB, SlotTable
from makoredis.data.stored_ids import StoredIds
from makoredis.data.values import Hash, Value

DATABASE_COUNT_DEFAULT: Final = 16
_OFFERED_KEYS: Final = 1024
_SMALL_SHARE: Final = 64
"""A database with at most 1/64 of `unpacked-keys` is not packed."""
_SPARSE_SHARE: Final = 4
_SLOT_BYTES_MIN: Final = 768
"""Nor is one with at most 1/4 of them, unless its mean slot takes this much. A slot's pages would cost more than they
save."""
_TENDING_STEPS: Final = 32


class Keyspace:
    """All databases of one shard."""

    __slots__ = (
        "_census",
        "_frozen",
        "by_id",
        "catalog",
        "changes",
        "config",
        "databases",
        "decoded",
        "exchanged_count",
        "expired_count",
        "expired_field_count",
        "has_frozen",
        "libraries",
        "moves",
        "outgoing",
        "scripting",
        "search",
        "shard_count",
        "slot_table",
        "staged",
        "stored_ids",
    )

    def __init__(
        self,
        database_count: int = DATABASE_COUNT_DEFAULT,
        config: DataConfig | None = None,
        has_keys: bool = True,
    ) -> None:
        """A keyspace that has only definitions, and never keys, does without an object for each database."""
        self._census = Census()
        own_count = min(database_count, SLOT_TABLE_DB + 1 if has_keys else DATABASE_COUNT_DEFAULT)
        self.by_id: list[Database] = [Database(id, self._census) for id in range(own_count)]
        self.by_id += self.by_id[-1:] * (database_count - own_count)  # refused, but an older log may name them
        self.databases: list[Database] = list(self.by_id)
        """By number, as clients say it."""
        self.config = DataConfig() if config is None else config
        self.shard_count = 1
        """How many shards shared the node when this one was loaded."""
        self.exchanged_count = 0
        """How often databases have exchanged their content, or taken that back; for who reads them bit by bit."""
        self.expired_count = self.expired_field_count = 0
        """Keys and fields that were deleted here because their deadline had passed: a statistic."""
        self.libraries: dict[bytes, bytes] = {}
        """FUNCTION LOADed libraries: name → source."""
        self.catalog: dict[bytes, bytes] = {}
        """What search is told to do: definitions of indexes, and dictionaries (`makoredis.search.catalog`)."""
        self.changes: Changes | None = None
        """What `search` has not seen yet; None: there is nothing to search. No part of the state."""
        self._frozen: WeakSet[FrozenBuffer] | None = None
        self.has_frozen = False
        """Whether effects have to call `note_overwritten`."""
        self.decoded: tuple[bytes, Value] | None = None
        """The bytes of the next `PutValue`, and their value (`encode_put`); no part of the state."""
        self.stored_ids = StoredIds()
        self.moves = Moves()
        """For the next checkpoint; no part of the state."""
        self.search: object | None = None
        """The indexes of the keys that are here (a `SearchEngine`); no part of the state either."""
        self.scripting: object | None = None
        """What this node has compiled of scripts and libraries (a `ScriptEngine`); no part of the state."""
        self.slot_table: SlotTable | None = None
        """Which keys belong here and where others went, where there are several shards."""
        self.staged: Database | None = None
        """The values that are on their way here (`makoredis.data.staging`); None until the first one."""
        self.outgoing: object | None = None
        """The values that are on their way from here (an `Outgoing`); no part of the state."""

    def usable_count(self) -> int:
        """Returns how many databases a command may name."""
        return min(len(self.databases), self.config.databases)

    def empty_like(self) -> "Keyspace":
        empty = Keyspace(len(self.by_id), self.config, len(self.distinct()) > DATABASE_COUNT_DEFAULT)
        empty.shard_count = self.shard_count
        return empty

    def database(self, id: int) -> Database:
        """The one with this id, which may be that of the staged values."""
        if id != SLOT_TABLE_DB:
            return self.by_id[id]
        if self.staged is None:
            self.staged = Database(id)
        return self.staged

    def count_expired(self, id: int, key: bytes, fields: list[bytes] | None, now_ms: int) -> None:
        """Counts what has expired of a key, or of some fields, that the log deletes. The log does not say why."""
        database = self.by_id[id]
        if fields is None and database.is_expired(key, now_ms):
            self.expired_count += 1
            return
        value = database.stored(key) if key in database.hash_deadlines.by_name else None
        if isinstance(value, Hash) and value.deadlines is not None:
            by_name = value.deadlines.by_name
            if fields is not None:
                self.expired_field_count += len([field for field in fields if 0 < by_name.get(field, 0) <= now_ms])
            elif value.deadlines.due_count(now_ms) == len(value):
                self.expired_field_count += len(value)

    def freeze(self, buffer: Buffer) -> FrozenBuffer:
        """A view of a value's buffer, which ends with its last reference."""
        view = FrozenBuffer(buffer)
        if self._frozen is None:
            self._frozen = WeakSet()
        self._frozen.add(view)
        self.has_frozen = True
        return view

    def note_overwritten(self, buffer: Buffer, changes: list[tuple[int, bytes]]) -> None:
        """See `FrozenBuffer.note`. The changes may have been made, or be about to."""
        views = [] if self._frozen is None else list(self._frozen)
        for view in views:
            if view.buffer is buffer:
                view.note(changes)
        self.has_frozen = len(views) > 0

    def numbers(self) -> list[int]:
        """By database id, the number that clients know it by."""
        numbers = [0] * len(self.by_id)
        for number, database in enumerate(self.databases):
            numbers[database.id] = number
        return numbers

    def distinct(self) -> list[Database]:
        """Returns each database once. All ids that cannot be stored share the last one."""
        return self.by_id[: self.by_id[-1].id + 1] if self.by_id else []

    def used(self) -> list[Database]:
        """Returns the databases that have keys, in the order of their ids."""
        return [self.by_id[id] for id in sorted(self._census.used)]

    def used_by_number(self) -> list[tuple[int, Database]]:
        """Returns them with the numbers that clients know them by, in that order."""
        used = self.used()
        if all(self.databases[database.id] is database for database in used):
            return [(database.id, database) for database in used]
        return [(number, database) for number, database in enumerate(self.databases) if database.size]

    def packing(self) -> list[Database]:
        """Returns the databases that pack keys."""
        return [self.by_id[id] for id in sorted(self._census.packing)]

    def saved_bytes(self, as_if_cold: bool = False) -> int:
        """Returns by how much packing lowers the account of the keys, or would if values were dropped."""
        with_droppable = not (as_if_cold or self.config.drops_values)
        return sum([self.by_id[id].saved_bytes(with_droppable) for id in self._census.packing])

    def begin_packing(self) -> None:
        """Has all databases pack their keys, except those that are too small to gain."""
        for id in self._census.used - self._census.packing:
            database, unpacked = self.by_id[id], self.config.unpacked_keys
            if database.size > unpacked // _SPARSE_SHARE or (
                database.size > unpacked // _SMALL_SHARE
                and sum(database.counts()) >= _SLOT_BYTES_MIN * database.slots_used
            ):
                database.begin_packing()

    def dictionary_checksums(self) -> set[int]:
        """Returns the checksums of the dictionaries in use, and 0, which stands for none."""
        return {0} | {each.compressor.checksum for db in self.packing() if (each := db.resting) is not None}

    def packed(self) -> dict[int, tuple[int, bytes]]:
        """Returns, by stored id, the size and the dictionary of each database that packs keys, for a checkpoint."""
        found = [(each, each.resting) for each in self.packing()]
        return {
            self.stored_ids.of(db.id): (db.size, each.compressor.dictionary) for db, each in found if each is not None
        }

    def expect(self, packed: dict[int, tuple[int, bytes]]) -> None:
        """Prepares an empty keyspace for the keys of a checkpoint. Many keys go straight into pages."""
        is_large = sum([size for size, _ in packed.values()]) * self.shard_count > self.config.unpacked_keys
        for stored, (_, dictionary) in packed.items():
            if is_large or (self.config.maxmemory_bytes > 0 and len(dictionary) > 0):  # they may fit only with it
                self.by_id[self.stored_ids.holder(stored)].begin_packing().compressor.takes(dictionary)

    def pack_loaded(self) -> bool:
        """Packs keys where no job does: in a start, or a snapshot's installation. Returns whether more are left.

        That begins when the shard has more than its share of `unpacked-keys`, or of `maxmemory`.
        """
        config, limit = self.config, self.config.maxmemory_bytes
        is_full = limit > reserve_bytes(config.unpacked_keys) and sum(self.counts()) * self.shard_count > limit
        if is_full or self.key_count() * self.shard_count > config.unpacked_keys:
            self.begin_packing()
        has_more = False
        for database in self.packing():
            has_more |= database.offer_more(_OFFERED_KEYS)
            database.rest(database.size, 0, True, config)
            database.rest(database.size, 0, False, config)
            resting, steps = database.begin_packing(), 0
            resting.takes_new = not config.cold_values
            while steps < _TENDING_STEPS and resting.tend():
                steps += 1
            has_more |= steps > 0
        return has_more

    def key_count(self) -> int:
        return sum([self.by_id[id].size for id in self._census.used])

    def counts(self) -> tuple[int, int]:
        """The sum of `Database.counts`."""
        census = self._census
        census.uncounted.update([database.id for database in self.databases[:1]])  # search indexes count there
        for id in list(census.uncounted):
            self.by_id[id].report_counts(census)
        return census.pinned_bytes, census.droppable_bytes

    def next_due(self) -> int | None:
        """Nothing expires before this, in any database; None when nothing is scheduled."""
        census = self._census
        if census.due_id >= 0:
            database = self.by_id[census.due_id]
            if database.size == 0 or database.next_due() != census.due_ms:
                census.forget_due()
                for id in census.used:
                    census.note_due(id, self.by_id[id].next_due())
        return census.due_ms if census.due_id >= 0 else None

    def release(self) -> None:
        """Frees the keys and indexes when it is out of use. The search engine refers back to the keyspace, and that
        cycle would keep both for ever (`makoredis.boot.start.collector`)."""
        for database in self.distinct():
            database.exchange(Database(database.id))
        self.search = self.changes = self.staged = self.outgoing = None

    def note_uses_like(self, other: "Keyspace") -> None:
        """Notes the same of uses as another keyspace does."""
        for mine, theirs in zip(self.distinct(), other.by_id):
            mine.count_uses(theirs.uses.rng)

    def note_time(self, now_ms: int, is_led: bool) -> None:
        """To be called at each tick. It dates the keys whose uses no command notes."""
        census = self._census
        if census.since_ms == 0 or (is_led and not census.is_led):  # a new leader has not seen its predecessor's reads
            census.since_ms = now_ms
        census.now_ms, census.is_led = now_ms, is_led

    def shift_uses(self, step_ms: int) -> None:
        """Moves all past uses with a step of the wall clock, so that idle times stay as they are."""
        census = self._census
        census.since_ms += step_ms if census.since_ms else 0
        census.now_ms += step_ms if census.now_ms else 0
        for database in self.distinct():
            database.uses.shift(step_ms)

    def is_empty(self) -> bool:
        return len(self._census.used) == 0
