"""A shard that is replayed in pieces has the keys of one that is replayed whole."""

from random import Random

import pytest

from makoredis.admin.common import spool
from makoredis.admin.loader import replay
from makoredis.base.record import wire_encode
from makoredis.data.effects import Delete, ExchangeDatabases, FlushDatabase, ListPush, MoveValue
from makoredis.data.encoding import encode_apart
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import List
from makoredis.txn.entries import EntryPayload, TransactionRecord
from makoredis.txn.watermark.tracker import Knowledge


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
