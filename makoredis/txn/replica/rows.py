"""Applying a log to a state that in parts is ahead of it.

A checkpoint is written while transactions go on, so its rows and blocks are of different moments. Each says up to
where it goes, and replay skips what a key has already: by its own row, or else by the block of its position. Where
means a place in the log or a timestamp, as the caller counts: transactions that touch one key are in the same order in
both. Databases are named by their stored ids, so a replayed swap takes these times along.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping

from makoredis.data import effects
from makoredis.data.effects import Effect, FlushDatabase, SwapDatabases
from makoredis.data.effects.base import PutBack
from makoredis.data.effects.databases import take_content
from makoredis.data.keyspace import Content, Database, Keyspace, kind_of
from makoredis.data.slot_table import position_of
from makoredis.data.values import TYPE_NAMES

MOVED_KEYS = 1024
"""A replayed flush packs the keys that it keeps in steps of about this many."""

RowTimes = Mapping[tuple[int, bytes], int]
"""By stored id and key: how far the row that the key was loaded from goes."""
_CREATED_TYPES: dict[type, bytes] = {
    effects.SetRange: b"string",
    effects.ListPush: b"list",
    effects.HashSet: b"hash",
    effects.SetAdd: b"set",
    effects.SortedSetPut: b"zset",
    effects.StreamAdd: b"stream",
    effects.StreamPutInfo: b"stream",
}
"""These effects create a key of this type if it is missing."""


class BlockTimes:
    """The timestamps of the blocks that are newer than their checkpoint."""

    def __init__(self) -> None:
        self.by_db: dict[int, list[tuple[int, int, int]]] = {}
        """By stored id, the last and the first position of each, and its timestamp; ascending."""

    def add(self, stored: int, first: int, last: int, ts: int) -> None:
        self.by_db.setdefault(stored, []).append((last, first, ts))

    def of(self, stored: int, key: bytes) -> int:
        """Returns the timestamp of a key's block, or 0."""
        runs = self.by_db.get(stored)
        if runs is None:
            return 0
        position = position_of(key)
        at = bisect_left(runs, (position,))
        return runs[at][2] if at < len(runs) and runs[at][1] <= position else 0


NO_BLOCKS = BlockTimes()


def apply_unless_included(
    space: Keyspace, effect: Effect, at: int, rows: RowTimes, state_at: int, blocks: BlockTimes = NO_BLOCKS
) -> None:
    """Applies what happened at `at`, unless it is in the state already.

    Args:
        state_at: how far the newest row may go. Libraries and the catalog are older, and their effects can be repeated.
    """
    if effect.key is not None:
        stored = space.stored_ids.of(effect.db)
        if _loaded_at(stored, effect.key, rows, blocks) < at:
            if type(effect) in _CREATED_TYPES and at <= state_at and (stored, effect.key) in rows:
                _drop_flushed_row(space.database(effect.db), effect.key, _CREATED_TYPES[type(effect)])
            effect.apply(space)
    elif isinstance(effect, FlushDatabase):
        _flush_older(space, effect, at, rows, blocks)
    elif not isinstance(effect, SwapDatabases) or at > state_at:
        effect.apply(space)


def _drop_flushed_row(database: Database, key: bytes, created_type: bytes) -> None:
    """Removes a value that 0.6.0 has kept past a flush. Only a later write of another type gives such a row away."""
    value = database.stored(key)
    if value is not None and key not in database.marked and TYPE_NAMES[kind_of(value)] != created_type:
        database.remove(key)


def _loaded_at(stored: int, key: bytes, rows: RowTimes, blocks: BlockTimes) -> int:
    own = rows.get((stored, key))
    return blocks.of(stored, key) if own is None else own


def _flush_older(space: Keyspace, effect: FlushDatabase, at: int, rows: RowTimes, blocks: BlockTimes) -> None:
    """Empties a database except for what was loaded from rows or blocks that are as new as this effect or newer.

    That may be all keys, so they are moved a few at a time, and take no more memory than before.
    """
    database, stored = space.by_id[effect.db], space.stored_ids.of(effect.db)
    has_newer_block = any(ts >= at for _, _, ts in blocks.by_db.get(stored, ()))
    old = take_content(database)
    for key in _names(old) if has_newer_block else [key for db, key in rows if db == stored]:
        if _loaded_at(stored, key, rows, blocks) >= at:
            value: Content | None = old.marked.get(key) or old.get(key)
            if value is not None:
                PutBack(effect.db, key, value, old.deadline(key)).apply(space)
                old.remove(key)
                if database.size % MOVED_KEYS == 0:
                    space.pack_loaded()


def _names(database: Database) -> Iterator[bytes]:
    """Yields the keys of a database, which may lose keys meanwhile."""
    for number in database.used_slots():
        cursor, keys = database.scan_slot(number, 0, MOVED_KEYS)
        yield from keys
        while cursor != 0:
            cursor, keys = database.scan_slot(number, cursor, MOVED_KEYS)
            yield from keys
