"""From one shard's checkpoint and log to its keys as of one moment, a few keys at a time.

An effect concerns one key, so keys can be replayed apart. Rows and blocks that the log leaves alone are passed on as
they come; a block loses the keys that have rows of their own.
The others, and the effects, are partitioned by a hash of the key into a temporary file, as in a Grace hash join. Keys
that `MoveValue` connects share a partition, and every partition gets the effects on whole databases.
"""

import sys
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import cache
from heapq import merge
from itertools import chain, starmap
from typing import TypeVar
from zlib import crc32

from makoredis.base.ids import Slot
from makoredis.base.marks import rare_branch
from makoredis.base.record import changed, wire_decoder, wire_encode
from makoredis.cluster.checkpoints.backup import NUMBER, BackupHead
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.copying.loader.bulk import Item, bulk_of, items_of
from makoredis.copying.spool import Section, Spool
from makoredis.data import blocks
from makoredis.data.damage import mark_failed
from makoredis.data.effects import Effect, ExchangeDatabases, MoveValue
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import HASH_BITS, SLOT_TABLE_DB
from makoredis.data.slots import slot_of
from makoredis.data.stored_ids import StoredIds
from makoredis.storage.blocks import BLOCK, head_of
from makoredis.storage.state import NEXT_PART, Row, decode_row
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.replica.checkpoint import decode_checkpoint, tell_known
from makoredis.txn.replica.rows import BlockTimes, apply_unless_included
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.upgrade import format2

PIECE_BYTES = 2 << 20
"""Of the rows and effects behind one keyspace, unless a key or a partition has more."""
ROW_BYTES = 100
"""What a key costs in memory beside its name and its value."""
PARTITIONS = 4096
HELD_BLOCKS_MAX = 32
"""A slot's blocks wait for the rows over them. Beyond this number they wait in the temporary file."""
_FILTER_BYTES = 1 << 22

Step = tuple[int, int, Effect]
"""An effect's place in the log, its timestamp, and the effect."""
_decode_step: Callable[[bytes], Step] = wire_decoder(Step)


def valid_records(
    records: Iterable[TransactionRecord], payloads: Iterable[bytes], ts: int, knowledge: Knowledge
) -> Iterator[TransactionRecord]:
    """Those up to a timestamp that are not void, of some records and then of a log."""
    for record in chain(records, (each for payload in payloads for each in decode_payload(payload).transactions)):
        if record.ts <= ts and not (record.cross and knowledge.any_broken(record.cross.dependencies)):
            yield record


class ShardReplay:
    """Of one shard and one moment."""

    def __init__(self, shard: int, blob: bytes, databases: int, knowledge: Knowledge, ts: int, after_ts: int = -1):
        """Adds to `knowledge` what the checkpoint knows.

        Args:
            after_ts: transactions up to this timestamp are left out.
        """
        self._shard, self._databases, self._knowledge = shard, databases, knowledge
        self._ts, self._after_ts = ts, after_ts
        self._blob, self._undecided = b"", list[TransactionRecord]()
        self._block_times, self._saved_ts, self._stored_ids = BlockTimes(), 0, StoredIds()
        if blob:
            saved = decode_checkpoint(blob)
            tell_known(saved, knowledge)
            self._saved_ts, self._stored_ids = saved.ts, StoredIds(saved.stored_ids)
            self._undecided = [record for _, record in saved.undecided]
            self._blob = wire_encode(changed(saved, undecided=[], requests=[], committed=[], gone=[]))
        self._moved: dict[bytes, bytes] = {}
        """A union-find forest of the keys that moves connect."""
        self.damaged: set[tuple[int, bytes]] = set()
        """These are the databases and names of the keys that were left out so far."""

    def pieces(self, rows: Iterable[Row], payloads: Callable[[], Iterable[bytes]]) -> Iterator[Keyspace]:
        """Each key is in one of them. The log is read twice, before the rows.

        Raises: OSError, of the temporary file.
        """
        return starmap(self._replayed, self._parts(rows, payloads))

    def items(self, rows: Iterable[Row], payloads: Callable[[], Iterable[bytes]]) -> Iterator[list[Item]]:
        """Yields the keys of `pieces` for a load. A block that the log leaves alone passes through no keyspace."""
        for some, steps in self._parts(rows, payloads):
            items: list[Item] = []
            space = self._replayed(self._divert_blocks(some, items) if steps == [] else some, steps)
            yield [*items, *items_of(space)]

    def _divert_blocks(self, rows: Iterable[Row], items: list[Item]) -> Iterator[Row]:
        """Adds the keys of intact blocks to `items`, and yields all other rows."""
        for row in rows:
            bulk = bulk_of(self._stored_ids.holder(row[0]), row[6]) if row[5] == BLOCK else None
            if bulk is None:
                yield row
            else:
                items += bulk.items()

    def _parts(
        self, rows: Iterable[Row], payloads: Callable[[], Iterable[bytes]]
    ) -> Iterator[tuple[Iterable[Row], Iterable[Step]]]:
        """Yields the rows of each piece with its effects. Both have to be used up before the next piece."""
        is_changed, on_databases = self._survey(self._steps(payloads()))
        sizes = Counter[int]()
        with closing(Spool()) as spool:

            def put_aside(name: str, key: bytes, encoded: bytes) -> None:
                number = crc32(self._root(key)) % PARTITIONS
                spool.add((name, number), encoded)
                sizes[number] += ROW_BYTES + len(encoded)

            def unchanged() -> Iterator[Row]:
                for row in self._resolved(rows, is_changed, spool):
                    if row[5] != BLOCK and is_changed[crc32(row[2]) % _FILTER_BYTES]:
                        put_aside("rows", row[2], wire_encode(row))
                    else:
                        yield row

            def items(name: str, number: int) -> Iterator[bytes]:
                return chain.from_iterable(spool.blocks((name, number)))

            for step in self._steps(payloads()):
                if step[2].key is not None:
                    put_aside("log", step[2].key, wire_encode(step))
            for some in _runs(unchanged()):
                yield some, on_databases
            for numbers in _groups(sizes):
                logs = [map(_decode_step, items("log", number)) for number in numbers]
                changed_rows = (decode_row(item) for number in numbers for item in items("rows", number))
                yield changed_rows, merge(on_databases, *logs)

    def _resolved(self, rows: Iterable[Row], is_changed: bytearray, spool: Spool) -> Iterator[Row]:
        """Passes rows on, and each block behind the rows of its slots, so that no key is in two of them."""
        held: deque[Row] = deque()
        own: dict[bytes, int] = {}
        has_changes = 1 in is_changed
        for row in chain(rows, [None]):
            while held and (row is None or (held[0][0], _last_slot(held[0])) < row[:2]):
                last_slot = _last_slot(block := held.popleft())
                if not block[6]:
                    block = (*block[:6], next(spool.blocks(_section_of(block)))[0])
                yield from _without(block, own, is_changed if has_changes else None)
                if not held or _last_slot(held[0]) > last_slot:
                    own = {key: slot for key, slot in own.items() if held and slot >= last_slot}
            if row is not None and row[5] == BLOCK:
                if row[3] > self._saved_ts:
                    self._block_times.add(row[0], *head_of(row[2])[:2], row[3])
                if head_of(row[2]).key_count:
                    held.append(row if len(held) < HELD_BLOCKS_MAX else _spooled(row, spool))
            elif row is not None:
                if held:
                    own[row[2]] = row[1]
                yield row

    def _steps(self, payloads: Iterable[bytes]) -> Iterator[Step]:
        records = valid_records(self._undecided, payloads, self._ts, self._knowledge)
        effects = ((each.ts, effect) for each in records if each.ts > self._after_ts for effect in each.effects)
        return ((number, ts, effect) for number, (ts, effect) in enumerate(effects))

    def _survey(self, steps: Iterable[Step]) -> tuple[bytearray, list[Step]]:
        """Returns a filter of the changed keys' hashes, and the effects on whole databases."""
        is_changed, on_databases = bytearray(_FILTER_BYTES), list[Step]()
        for step in steps:
            effect = step[2]
            db = max(effect.first, effect.second) if isinstance(effect, ExchangeDatabases) else effect.db
            if self._databases <= db < SLOT_TABLE_DB:  # `databases` was raised after an archive's full backup
                self._databases = db + 1
            if effect.key is None:
                on_databases.append(step)
                continue
            is_changed[crc32(effect.key) % _FILTER_BYTES] = True
            if isinstance(effect, MoveValue):
                is_changed[crc32(effect.source) % _FILTER_BYTES] = True
                if (source := self._root(effect.source)) != (root := self._root(effect.key)):
                    self._moved[source] = root
        return is_changed, on_databases

    def _root(self, key: bytes) -> bytes:
        moved = self._moved
        while (parent := moved.get(key)) is not None:
            moved[key] = moved.get(parent, parent)
            key = parent
        return key

    def _replayed(self, rows: Iterable[Row], steps: Iterable[Step]) -> Keyspace:
        loader = ShardLoader(self._shard, Keyspace(self._databases), self._blob)
        loader.block_times = self._block_times
        for row in rows:
            if row[5] == BLOCK:
                loader.put_keys(row[0], blocks.decode(row[6]))
            else:
                loader.put(row)
        replica = loader.replica(self._knowledge)
        for _, ts, effect in steps:
            try:
                if ts > replica.rows_ts:
                    effect.apply(replica.space)
                else:
                    apply_unless_included(replica.space, effect, ts, replica.rows, replica.rows_ts, replica.blocks)
            except Exception as error:  # noqa: BLE001 - it costs the effect's key, or is raised again
                mark_failed(effect, replica.space, error)
        for number, database in replica.space.used_by_number():
            for key, marker in list(database.marked.items()):
                _warn_once(f"key {key!r} in db {number} is damaged ({marker.reason}), and is left out")
                self.damaged.add((number, key))
                database.remove(key)
        return replica.space


Piece = TypeVar("Piece")
Reading = Callable[[ShardReplay, Iterable[Row], Callable[[], Iterable[bytes]]], Iterator[Piece]]
"""This is the type of `ShardReplay.pieces` and `ShardReplay.items`."""


class Group0Replay(ShardReplay):
    """Replays group 0 of a backup in format 1 or 2. A payload begins with its index, which serves as timestamp."""

    def __init__(self, head: BackupHead) -> None:
        super().__init__(0, b"", head.databases, Knowledge([]), 0)
        self._checkpoint_index, self._state = head.checkpoint_index, format2.decode_blob(head.blob)

    def definitions(self, payloads: Iterable[bytes]) -> Keyspace:
        """The function libraries and the catalog, without keys."""
        return self._replayed((), (step for step in self._steps(payloads) if step[2].key is None))

    def _steps(self, payloads: Iterable[bytes]) -> Iterator[Step]:
        entries = ((NUMBER.unpack_from(each)[0], format2.decode_payload(each[NUMBER.size :])) for each in payloads)
        effects = ((index, effect) for index, payload in entries for effect in payload.effects())
        return ((number, index, effect) for number, (index, effect) in enumerate(effects))

    def _replayed(self, rows: Iterable[Row], steps: Iterable[Step]) -> Keyspace:
        replay = format2.Format2Loader(Keyspace(self._databases), self._checkpoint_index, self._state)
        for row in rows:
            replay.put(row)
        for _, index, effect in steps:
            replay.apply(index, effect)
        return replay.space


def _last_slot(block: Row) -> int:
    return head_of(block[2]).last >> HASH_BITS


def _section_of(block: Row) -> Section:
    return f"block of db {block[0]}", head_of(block[2]).last


def _spooled(block: Row, spool: Spool) -> Row:
    """Moves a block's columns to the temporary file, and returns the rest."""
    rare_branch("replay: a block waits in the temporary file")
    spool.add(_section_of(block), block[6])
    return (*block[:6], b"")


def _without(row: Row, own: dict[bytes, int], is_changed: bytearray | None) -> Iterator[Row]:
    """Yields a block without the keys that have rows, and before it a row for each key that the log may change."""
    if own or is_changed is not None:
        block, kept = blocks.decode(row[6]), list[int]()
        for at, key in enumerate(block.keys):
            if key in own:
                continue
            if is_changed is not None and is_changed[crc32(key) % _FILTER_BYTES]:
                deadline_ms = block.deadlines[at] or None
                yield row[0], Slot(slot_of(key)), key, row[3], deadline_ms, block.tags[at], block.bodies[at]
            else:
                kept.append(at)
        row = (*row[:6], block.select(kept).encode())
    yield row


@cache
def _warn_once(text: str) -> None:
    """A tool reads a backup several times."""
    print(f"warning: {text}", file=sys.stderr)


def _runs(rows: Iterator[Row]) -> Iterator[Iterator[Row]]:
    """Runs of whole keys, each to be used up before the next one."""
    row = next(rows, None)

    def run() -> Iterator[Row]:
        nonlocal row
        size = 0
        while row is not None and (size < PIECE_BYTES or row[5] == NEXT_PART):
            yield row
            size += ROW_BYTES * (head_of(row[2]).key_count if row[5] == BLOCK else 1) + len(row[2]) + len(row[-1])
            row = next(rows, None)

    while row is not None:
        yield run()


def _groups(sizes: Counter[int]) -> Iterator[list[int]]:
    """Partitions that are replayed together."""
    numbers, total = list[int](), 0
    for number, size in sorted(sizes.items()):
        if numbers and total + size > PIECE_BYTES:
            yield numbers
            numbers, total = [], 0
        numbers.append(number)
        total += size
    if numbers:
        yield numbers
