"""A shard that is replayed in pieces has the keys of one that is replayed whole."""

import tracemalloc
from random import Random

import pytest

from makoredis.base.record import wire_encode
from makoredis.copying import spool
from makoredis.copying.loader import replay
from makoredis.copying.loader.bulk import entries_of
from makoredis.data import blocks
from makoredis.data.effects import Delete, ExchangeDatabases, FlushDatabase, ListPush, MoveValue
from makoredis.data.encoding import encode_apart
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.slots import slot_of
from makoredis.data.values import List
from makoredis.server.transfer.standby_position import POSITION_KEY
from makoredis.storage.blocks import Head, block_row
from makoredis.storage.state import TOMBSTONE
from makoredis.txn.entries import EntryPayload, TransactionRecord
from makoredis.txn.replica.checkpoint import ShardCheckpoint
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.marks import reaches


def contents(spaces):
    found = [((each.id, key), list(each.get(key))) for space in spaces for each in space.by_id for key in each.keys()]  # noqa: SIM118
    assert len(dict(found)) == len(found)
    return dict(found)


@pytest.mark.parametrize("seed", range(8))
def test_pieces_have_the_keys_of_the_whole(monkeypatch, seed):
    monkeypatch.setattr(replay, "PIECE_BYTES", 600)
    monkeypatch.setattr(spool, "BUFFER_BYTES", 1000)
    rng, whole, rows, payloads = Random(seed), Keyspace(2), [], []
    for number in range(300):
        db, key, value = number % 2, b"%d" % number, List([b"first"])
        rows.append((db, 0, key, 0, None, *encode_apart(value)))
        whole.by_id[db].put(key, value)
    for ts in range(1, 200):
        db, key, other, kind = rng.randrange(2), *(b"%d" % each for each in rng.sample(range(150), 2)), rng.random()
        if kind < 0.02:
            effects = [ExchangeDatabases(0, 1) if kind > 0.004 else FlushDatabase(db)]
        elif kind < 0.3 and whole.by_id[db].get(key) is not None:
            effects = [MoveValue(rng.randrange(2), other, db, key), Delete(db, key)]
        else:
            effects = [ListPush(db, key, False, [b"%d" % ts])]
        payloads.append(wire_encode(EntryPayload(1, ts, [TransactionRecord(ts, effects)])))
        for effect in effects if ts <= 180 else ():
            effect.apply(whole)

    pieces = list(replay.ShardReplay(1, b"", 2, Knowledge([1]), 180).pieces(rows, lambda: payloads))
    assert len(pieces) > 20 and contents(pieces) == contents([whole])


def rows_of_blocks(space, db):
    first = 0
    while first <= POSITION_MAX:
        found = blocks.cut(space.by_id[db], first, POSITION_MAX)
        block = blocks.capture(space.by_id[db], found, {})
        yield block_row(db, Head(first, found.last, len(block.keys), 0), 0, block.encode())
        first = found.last + 1


def loaded(rows, effects=(), blob=b""):
    payloads = [wire_encode(EntryPayload(1, 1, [TransactionRecord(1, list(effects))]))]
    pieces = replay.ShardReplay(1, blob, 2, Knowledge([1]), 1).items(rows, lambda: payloads)
    return entries_of(item for piece in pieces for item in piece)


@pytest.mark.parametrize("is_swapped", [False, True])
@pytest.mark.parametrize("on_databases", [[], [ExchangeDatabases(0, 1)], [FlushDatabase(1)]])
@reaches("replay: a block waits in the temporary file")
def test_a_load_gets_the_blocks_under_their_rows_and_the_log(monkeypatch, on_databases, is_swapped):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 4)
    monkeypatch.setattr(replay, "HELD_BLOCKS_MAX", 2)
    whole, rows = Keyspace(2), []
    keys = [name % number for name in (b"%d", b"{tag}%d") for number in range(100)]
    for database in whole.by_id:
        for key in [*keys, POSITION_KEY]:
            database.put(key, List([b"%d" % database.id]))
        rows += rows_of_blocks(whole, database.id)
        database.remove(POSITION_KEY)
        for changed, deleted in zip(keys[::7], keys[1::7]):
            database.put(changed, List([b"row"]))
            database.remove(deleted)
            rows.append((database.id, slot_of(changed), changed, 0, None, *encode_apart(List([b"row"]))))
            rows.append((database.id, slot_of(deleted), deleted, 0, None, TOMBSTONE, b""))
    saved = ShardCheckpoint(0, 0, 0, 0, 0, [], [], [], [], [], stored_ids={0: 1, 1: 0} if is_swapped else {})
    effects = [*(ListPush(0, key, False, [b"log"]) for key in keys[::9]), *on_databases]
    for effect in [ExchangeDatabases(0, 1)] * is_swapped + effects:
        effect.apply(whole)

    entries = loaded(sorted(rows, key=lambda row: row[:2]), effects, wire_encode(saved))
    assert sorted(((each.db, each.key), list(each.value)) for each in entries) == sorted(contents([whole]).items())


def test_a_damaged_value_costs_a_load_only_its_key(capsys):
    block = blocks.Block([b"intact", b"broken"], b"s1", [b"value", b"\xff"], [0, 0])
    (entry,) = loaded([block_row(0, Head(0, POSITION_MAX, 2, 0), 0, block.encode())])
    assert (entry.key, entry.value) == (b"intact", b"value")
    assert "b'broken' in db 0 is damaged" in capsys.readouterr().err


def test_the_blocks_of_one_slot_need_not_fit_in_memory():
    space, value = Keyspace(1), bytes(1500)
    for number in range(40_000):
        space.by_id[0].put(b"{tag}%d" % number, value)
    tracemalloc.start()
    try:
        assert sum(1 for _ in loaded(rows_of_blocks(space, 0))) == 40_000
        assert tracemalloc.get_traced_memory()[1] < 40_000 * len(value) // 2
    finally:
        tracemalloc.stop()
