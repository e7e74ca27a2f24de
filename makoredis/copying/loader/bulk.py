"""Keys that a load checks and sends together, as one MAKO.LOAD. Other keys are an `Entry` each."""

from collections.abc import Iterable, Iterator
from itertools import compress
from typing import Final

from makoredis.base.ids import SLOT_COUNT
from makoredis.data import blocks
from makoredis.data.encoding import decode_apart
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.rdb.file import Entry
from makoredis.data.sizes import memory_bytes
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.slots import slot_of
from makoredis.data.values import Value
from makoredis.server.transfer.standby_position import POSITION_KEY

KEY_BYTES_MAX: Final = 64 << 10
"""A key with up to this much memory is sent in its packed form, which spares both sides the conversion to RDB."""
OPEN_BULKS_MAX: Final = 64
"""Entries wait for a full bulk in at most this many pairs of a database and a shard."""
GROUP_SLOTS: Final = 64
OPEN_GROUPS_MAX: Final = SLOT_COUNT // GROUP_SLOTS + OPEN_BULKS_MAX
"""The same for groups of slots, which is a window of 40 MiB. A file has its keys in no order, and a node adds eight
keys to the pages of one slot much faster than to those of eight."""


class Bulk:
    """Holds some keys of one database, by columns. A deadline of 0 means none."""

    def __init__(self, db: int, keys: list[bytes], values: list[Value], deadlines: list[int]) -> None:
        self.db = db
        self.keys = keys
        self.values = values
        self.deadlines = deadlines
        self.gathered_bytes = 0
        """The memory of the keys that `gathered` has added."""

    def where(self, flags: list[bool]) -> "Bulk":
        """Returns the keys whose flag is set."""
        if all(flags):
            return self
        keys, values, deadlines = self.keys, self.values, self.deadlines
        return Bulk(self.db, [*compress(keys, flags)], [*compress(values, flags)], [*compress(deadlines, flags)])

    def entries(self) -> list[Entry]:
        return [Entry(self.db, *each, 0) for each in zip(self.keys, self.values, self.deadlines)]

    def divided(self, flags: list[bool]) -> list["Item"]:
        """Returns a bulk of the keys whose flag is set, if there are any, and an entry for each other key."""
        others = [] if all(flags) else self.where([not flag for flag in flags]).entries()
        return [self.where(flags), *others] if any(flags) else [*others]

    def items(self) -> list["Item"]:
        """Returns its keys without a standby's position. Only those that MAKO.LOAD takes stay in a bulk."""
        bulk = self.where([key != POSITION_KEY for key in self.keys]) if POSITION_KEY in self.keys else self
        return bulk.divided([*map(blocks.is_loadable, bulk.values)])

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
    block = blocks.decode(encoded)
    try:
        return Bulk(number, block.keys, [*map(decode_apart, block.tags, block.bodies)], block.deadlines)
    except Exception:  # noqa: BLE001 - loading the block into a keyspace names the key, or raises this again
        return None


def items_of(space: Keyspace) -> Iterator[Item]:
    """Yields the keys of a keyspace, the small ones in bulks, and drops a standby's position."""
    for number, database in space.used_by_number():
        first = 0
        while first <= POSITION_MAX:
            found = blocks.cut(database, first, POSITION_MAX)
            yield from Bulk(number, found.keys, found.values, blocks.deadlines_of(database, found.keys)).items()
            yield from gathered(_entries_in(database, number, found.others), [])
            first = found.last + 1


def _entries_in(database: Database, number: int, keys: list[bytes]) -> Iterator[Entry]:
    for key in keys:
        value = None if key == POSITION_KEY else database.get(key)
        if value is not None:
            yield Entry(number, key, value, database.deadline(key), 0)


def groups_of(shard_of_slot: list[int]) -> list[int]:
    """Returns a number for each slot, which it shares with up to `GROUP_SLOTS` neighbours in its shard."""
    seen: dict[int, int] = {}
    numbers: dict[tuple[int, int], int] = {}
    groups: list[int] = []
    for shard in shard_of_slot:
        rank = seen[shard] = seen.get(shard, -1) + 1
        groups.append(numbers.setdefault((shard, rank // GROUP_SLOTS), len(numbers)))
    return groups


def gathered(entries: Iterable[Entry], group_of_slot: list[int], open_max: int = OPEN_BULKS_MAX) -> Iterator[Item]:
    """Yields the same keys, the small ones in bulks of one group of slots each. An empty list makes one group."""
    bulks: dict[int, Bulk] = {}
    keys_max, bytes_max = blocks.BLOCK_KEYS, blocks.BLOCK_BYTES
    for entry in entries:
        db, key, value = entry.db, entry.key, entry.value
        size = len(key) + memory_bytes(value)
        if size > KEY_BYTES_MAX or not blocks.is_loadable(value):
            yield entry
            continue
        name = db * SLOT_COUNT + (group_of_slot[slot_of(key)] if len(group_of_slot) > 0 else 0)
        bulk = bulks.get(name)
        if bulk is None:
            if len(bulks) >= open_max:
                yield bulks.pop(next(iter(bulks)))
            bulk = bulks[name] = Bulk(db, [], [], [])
        bulk.keys.append(key)
        bulk.values.append(value)
        bulk.deadlines.append(entry.deadline_ms)
        bulk.gathered_bytes += size
        if len(bulk.keys) >= keys_max or bulk.gathered_bytes >= bytes_max:
            yield bulks.pop(name)
    yield from bulks.values()
