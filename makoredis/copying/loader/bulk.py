"""Keys that a load checks and sends together, as one MAKO.LOAD. Other keys are an `Entry` each."""

from collections.abc import Iterable, Iterator
from itertools import compress
from typing import Final

from makoredis.base.ids import SLOT_COUNT
from makoredis.commands.dump import LOADED_TAGS
from makoredis.data import blocks
from makoredis.data.encoding import decode_apart, encode_packed
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.rdb.file import Entry
from makoredis.data.sizes import STRING_BYTES, memory_bytes
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.slots import slot_of
from makoredis.data.values import Value
from makoredis.server.transfer.standby_position import POSITION_KEY

KEY_BYTES_MAX: Final = 64 << 10
"""A key with up to this much memory is sent in its packed form, which spares both sides the conversion to RDB."""
OPEN_BULKS_MAX = 64
"""Entries wait for a full bulk in at most this many pairs of a database and a shard."""
_ONE_SHARD = [0] * SLOT_COUNT


class Bulk:
    """Holds some keys of one database, in the columns of a block. A deadline of 0 means none."""

    def __init__(self, db: int) -> None:
        self.db = db
        self.keys: list[bytes] = []
        self.deadlines: list[int] = []
        self._tags: list[int] = []
        self._bodies: list[bytes] = []
        self._values: list[Value] = []
        """They are decoded only if they are asked for, and not known already."""
        self._size = 0
        """The keys that were added one by one take about this much."""

    @staticmethod
    def of_block(db: int, block: blocks.Block) -> "Bulk":
        bulk = Bulk(db)
        bulk.keys, bulk._tags, bulk._bodies, bulk.deadlines = block.keys, [*block.tags], block.bodies, block.deadlines
        return bulk

    def block(self) -> blocks.Block:
        return blocks.Block(self.keys, bytes(self._tags), self._bodies, self.deadlines)

    def values(self) -> list[Value]:
        """Raises: whatever the decoder of a damaged value raises."""
        if len(self._values) < len(self.keys):
            self._values = [decode_apart(tag, body) for tag, body in zip(self._tags, self._bodies)]
        return self._values

    def add(self, key: bytes, value: Value, deadline_ms: int) -> None:
        tag, body = encode_packed(value)
        self._values.append(value)
        self._add(key, tag, body, deadline_ms)

    def add_from(self, other: "Bulk", at: int) -> int:
        """Adds a key of another bulk, without decoding it. Returns about its size."""
        return self._add(other.keys[at], other._tags[at], other._bodies[at], other.deadlines[at])

    def _add(self, key: bytes, tag: int, body: bytes, deadline_ms: int) -> int:
        self.keys.append(key)
        self._tags.append(tag)
        self._bodies.append(body)
        self.deadlines.append(deadline_ms)
        size = STRING_BYTES + len(key) + len(body)
        self._size += size
        return size

    def is_full(self) -> bool:
        return len(self.keys) >= blocks.BLOCK_KEYS or self._size >= blocks.BLOCK_BYTES

    def where(self, flags: list[bool]) -> "Bulk":
        """Returns the keys whose flag is set."""
        if all(flags):
            return self
        bulk = Bulk.of_block(self.db, self.block().select([*compress(range(len(flags)), flags)]))
        bulk._values = [*compress(self._values, flags)]
        return bulk

    def with_deadlines(self, deadlines: list[int]) -> "Bulk":
        bulk = Bulk.of_block(self.db, self.block())
        bulk.deadlines, bulk._values = deadlines, self._values
        return bulk

    def entries(self) -> list[Entry]:
        return [Entry(self.db, *each, 0) for each in zip(self.keys, self.values(), self.deadlines)]

    def divided(self, flags: list[bool]) -> list["Item"]:
        """Returns a bulk of the keys whose flag is set, if there are any, and an entry for each other key."""
        others = [] if all(flags) else self.where([not flag for flag in flags]).entries()
        return [self.where(flags), *others] if any(flags) else [*others]

    def items(self) -> list["Item"]:
        """Returns its keys without a standby's position. Only those that MAKO.LOAD takes stay in a bulk."""
        bulk = self.where([key != POSITION_KEY for key in self.keys]) if POSITION_KEY in self.keys else self
        pairs = zip(bulk._tags, bulk.values())
        return bulk.divided([tag in LOADED_TAGS and blocks.is_loadable(value) for tag, value in pairs])

    def by_shard(self, shard_of_slot: list[int]) -> list["Bulk"]:
        """Divides it, so that each command has one leader."""
        shards = [shard_of_slot[slot_of(key)] for key in self.keys]
        if shards.count(shards[0]) == len(shards):
            return [self]
        return [self.where([each == shard for each in shards]) for shard in dict.fromkeys(shards)]


Item = Entry | Bulk


def entries_of(items: Iterable[Item]) -> Iterator[Entry]:
    """Yields the same keys one by one."""
    for item in items:
        yield from item.entries() if isinstance(item, Bulk) else (item,)


def bulk_of(number: int, encoded: bytes) -> Bulk | None:
    """Returns the keys of a block, or None if one of its values is damaged."""
    bulk = Bulk.of_block(number, blocks.decode(encoded))
    try:
        bulk.values()
    except Exception:  # noqa: BLE001 - loading the block into a keyspace names the key, or raises this again
        return None
    return bulk


def items_of(space: Keyspace) -> Iterator[Item]:
    """Yields the keys of a keyspace, the small ones in bulks, and drops a standby's position."""
    for number, database in space.used_by_number():
        first = 0
        while first <= POSITION_MAX:
            found = blocks.cut(database, first, POSITION_MAX)
            bulk = Bulk(number)
            for key, value, deadline_ms in zip(found.keys, found.values, blocks.deadlines_of(database, found.keys)):
                bulk.add(key, value, deadline_ms)
            yield from bulk.items()
            yield from gathered(_entries_in(database, number, found.others), _ONE_SHARD)
            first = found.last + 1


def _entries_in(database: Database, number: int, keys: list[bytes]) -> Iterator[Entry]:
    for key in keys:
        value = None if key == POSITION_KEY else database.get(key)
        if value is not None:
            yield Entry(number, key, value, database.deadline(key), 0)


def gathered(entries: Iterable[Entry], shard_of_slot: list[int]) -> Iterator[Item]:
    """Yields the same keys, the small ones in bulks of one shard each. Any other is passed on at once."""
    bulks: dict[int, Bulk] = {}
    for entry in entries:
        db, key, value = entry.db, entry.key, entry.value
        if len(key) + memory_bytes(value) > KEY_BYTES_MAX or not blocks.is_loadable(value):
            yield entry
            continue
        name = db * SLOT_COUNT + shard_of_slot[slot_of(key)]
        bulk = bulks.get(name)
        if bulk is None:
            if len(bulks) >= OPEN_BULKS_MAX:
                yield bulks.pop(next(iter(bulks)))
            bulk = bulks[name] = Bulk(db)
        bulk.add(key, value, entry.deadline_ms)
        if bulk.is_full():
            yield bulks.pop(name)
    yield from bulks.values()
