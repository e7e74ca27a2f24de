"""From a shard's keys to the blocks of a checkpoint, one run at a time (docs/internals/protocol.md, "Blocks").

A changed key gets a row over its block, until the run is worn. Then one batch replaces the run's block, and deletes the
rows of all keys that the new one stands for. The other keys are *apart*, and have a row when that batch is written:

* a key that is not small;
* one with a write above the block's timestamp, or with a straggler's write, whether it exists or not;
* both ends of a move (`data.moves`).

Invariant: that row is *current*, which means that it shows every change of its key before the checkpoint began, because
replay begins there. A flush changes keys without naming them, so no row of an emptied database is current.

Databases are named by their stored ids here, because SWAPDB may run between any two steps.
"""

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice
from zlib import crc32

from sortedcontainers import SortedSet

from makoredis.base.marks import rare_branch
from makoredis.cluster.checkpoints.row_capture import RowCapture
from makoredis.data import blocks
from makoredis.data.keyspace import Keyspace
from makoredis.data.moves import Name
from makoredis.data.slot_table import HASH_BITS, POSITION_MAX, SLOT_TABLE_DB, position_of
from makoredis.storage.blocks import Head, Runs, block_row
from makoredis.storage.engine import Engine
from makoredis.storage.state import CheckpointWriter

PLANNED_KEYS = 512
"""One step assigns this many changed keys to their runs."""
REPLACED_ROWS_MAX = 1024
"""A block ends at this many rows, which one step deletes. After a flush, no key would end it."""
PARTNERS_MAX = 128
"""A block's step may capture all keys of moves. Above this number they get their rows first."""

Keys = dict[bytes, None]
Ranges = list[tuple[int, int]]
Moment = Callable[[int, int, int], tuple[int, Keys]]
"""Takes a database and a run. Returns the timestamp of a block that is captured now, and the keys that are not as of
that timestamp."""


class _OwnRows:
    """The keys of one database that have rows of their own, read from the disk ahead of the blocks."""

    def __init__(self) -> None:
        self.names: SortedSet[tuple[int, bytes]] = SortedSet()
        """By position."""
        self._batches: Iterator[list[tuple[int, bytes]]] = iter(())
        self._known_slot = -1
        """All rows up to this slot have been read."""
        self._last_slot = -1

    def look_at(self, writer: CheckpointWriter, engine: Engine, stored: int, first: int, last: int) -> None:
        """Begins to read the rows of a range. Ranges ascend, and no slot is read twice."""
        start = max(first >> HASH_BITS, self._last_slot + 1)
        self._last_slot = last >> HASH_BITS
        self._batches = writer.row_names(engine, stored, start, self._last_slot)

    def end_of(self, first: int, last: int) -> int:
        """Returns where a run has to end so that it has at most `REPLACED_ROWS_MAX` of the rows that were read."""
        at = self.names.bisect_left((first, b"")) + REPLACED_ROWS_MAX - 1
        return min(last, self.names[at][0]) if at < len(self.names) else last

    def read_run(self, first: int, last: int) -> Generator[None, None, bool]:
        """Reads on until all rows of a run are known, up to its `end_of`. Returns whether that took a step."""
        has_paused = False
        while self._known_slot < self.end_of(first, last) >> HASH_BITS:
            batch = next(self._batches, None)
            if batch is None:
                self._known_slot = self._last_slot
                break
            if batch:
                self.names.update([(slot << HASH_BITS | crc32(key), key) for slot, key in batch])
                self._known_slot = batch[-1][0] - 1
            has_paused = True
            yield
        return has_paused

    def between(self, first: int, last: int) -> dict[bytes, int]:
        """Returns the positions of those in a run, by key."""
        return {key: at for at, key in self.names.irange((first, b""), (last + 1, b""), (True, False))}

    def forget_to(self, position: int) -> None:
        del self.names[: self.names.bisect_left((position + 1, b""))]


class BlockCapture:
    """Writes the client databases of one checkpoint."""

    def __init__(
        self, space: Keyspace, rows: RowCapture, writer: CheckpointWriter, engine: Engine | None, moment: Moment
    ) -> None:
        """
        Args:
            engine: has the rows that the checkpoint is written over; None for a full one.
        """
        self._space = space
        self._rows = rows
        self._writer = writer
        self._engine = engine
        self._moment = moment
        self.holds_values = not space.config.cold_values
        """A value can be dropped from memory only if it has a row. So with cold values, blocks have no keys."""
        self._own: dict[int, _OwnRows] = {}
        self._grouped_count = 0

    def may_have_keys(self, stored: int) -> bool:
        """Returns whether a database's blocks may keep keys. Otherwise those with keys are rewritten, worn or not."""
        space = self._space
        return self.holds_values and space.by_id[space.stored_ids.holder(stored)].size > 0

    def steps(self, databases: set[int], changed: dict[int, Keys], emptied: set[int], share: int) -> Iterator[None]:
        """Writes what has changed in some databases, and all keys of those that were emptied or have no blocks.

        Args:
            share: says when a run is worn, as `WORN_SHARE` does.
        """
        for stored in sorted(each for each in databases if each < SLOT_TABLE_DB):
            keys, runs = changed.get(stored, {}), self._writer.runs.get(stored) or Runs()
            ranges = [(0, POSITION_MAX)]
            if stored not in emptied:
                ranges, singles = yield from self._plan(stored, runs, keys, share)
                yield from self._rows.write((stored, key) for key in singles)
            own = self._own.setdefault(stored, _OwnRows())
            for first, last in ranges:
                if self._engine is not None:
                    own.look_at(self._writer, self._engine, stored, first, last)
                while first <= last:
                    first = 1 + (yield from self._write_block(stored, first, last, keys, is_emptied=stored in emptied))
                    yield
            del self._own[stored]

    def _plan(
        self, stored: int, runs: Runs, changed: Keys, share: int
    ) -> Generator[None, None, tuple[Ranges, list[bytes]]]:
        """Returns the ranges of positions that get new blocks, and the changed keys outside them."""
        by_run: dict[int, list[bytes]] = {}
        remaining = iter(changed)
        while some := list(islice(remaining, PLANNED_KEYS)):
            for key, position in zip(some, blocks.positions_of(some)):
                by_run.setdefault(bisect_left(runs.lasts, position), []).append(key)
            yield
        ranges: Ranges = []
        singles: list[bytes] = []
        may_have_keys, dictionaries = self.may_have_keys(stored), self._space.dictionary_checksums()
        for number, (first, last, run) in enumerate(runs.spans()):
            keys = by_run.pop(number, [])
            if run is None or run.is_outdated(len(keys), share, dictionaries) or (run.key_count and not may_have_keys):
                is_next = bool(ranges) and ranges[-1][1] + 1 == first
                ranges.append((ranges.pop()[0] if is_next else first, last))
            else:
                run.row_count += len(keys)
                singles += keys
            if number % PLANNED_KEYS == PLANNED_KEYS - 1:
                yield
        return ranges, singles

    def _write_block(
        self, stored: int, first: int, last: int, changed: Keys, *, is_emptied: bool
    ) -> Generator[None, None, int]:
        """Writes the block that begins at `first`, and returns its last position."""
        space, own = self._space, self._own[stored]
        if len(space.moves.partners) > PARTNERS_MAX:
            rare_branch("checkpoint: many moves get their rows before a block")
            yield from self._rows.write_moves()
        while len(self._rows.groups) > self._grouped_count + PLANNED_KEYS:
            self._note_groups(self._grouped_count + PLANNED_KEYS)
            yield
        found = self._cut(stored, first, last)
        has_paused = self._engine is not None and (yield from own.read_run(first, found.last))
        if (end := own.end_of(first, found.last)) < found.last:
            found = self._cut(stored, first, end)
        kept = self._own_rows(stored, first, found.last)
        current = set() if is_emptied else {key for key in kept if key not in changed}
        early = dict.fromkeys(key for key in found.others if key not in current)
        if early:  # one by one, so that the block's own step stays short
            yield from self._rows.write((stored, key) for key in early)
            own.names.update([(position_of(key), key) for key in early])
        if has_paused or early:
            found = self._cut(stored, first, found.last)
            kept = self._own_rows(stored, first, found.last)
        db = space.stored_ids.holder(stored)
        ts, apart = self._moment(db, first, found.last)
        moved = self._moved(stored, first, found.last)
        apart.update(moved)
        encoded, key_count = blocks.encode_stored(space.by_id[db], found, apart)
        apart.update(dict.fromkeys(found.others))
        due = [key for key in apart if key in moved or not (key in current or key in early)]
        untouched = apart.keys() - due - early.keys()
        assert all(key in kept and key not in changed and not is_emptied for key in untouched), "a row is not current"
        stale = [(stored, position >> HASH_BITS, key) for key, position in kept.items() if key not in apart]
        row = block_row(stored, Head(first, found.last, key_count, len(apart)), ts, encoded)
        own.forget_to(found.last)
        self._rows.forget(db, [key for _, _, key in stale])
        yield from self._writer.put_together(self._rows.together([(stored, key) for key in due]), row, stale)
        return found.last

    def _cut(self, stored: int, first: int, last: int) -> blocks.Cut:
        space = self._space
        database = space.by_id[space.stored_ids.holder(stored)]
        return blocks.cut(database, first, last, self.holds_values, keeps_pages=True)

    def _moved(self, stored: int, first: int, last: int) -> Keys:
        partners: Iterable[Name] = self._space.moves.partners
        return {key: None for db, key in partners if db == stored and first <= position_of(key) <= last}

    def _own_rows(self, stored: int, first: int, last: int) -> dict[bytes, int]:
        """Returns the keys of a run that have rows: on the disk, or from a move earlier in this checkpoint."""
        self._note_groups(len(self._rows.groups))
        return self._own[stored].between(first, last)

    def _note_groups(self, count: int) -> None:
        for group in self._rows.groups[self._grouped_count : count]:
            for db, key in group:
                if db not in self._own:
                    self._own[db] = _OwnRows()
                self._own[db].names.add((position_of(key), key))
        self._grouped_count = count
