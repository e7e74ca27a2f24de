"""A long value is written in short steps, as it was at the first one, however it changes meanwhile."""

from io import BytesIO
from itertools import chain
from random import Random

import pytest

from makoredis.data.copying import copy_value
from makoredis.data.encoding import encode_value
from makoredis.data.frozen_buffers import PIECE_BYTES
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.decode import read_value
from makoredis.data.rdb.reader import Reader
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.rdb.types import VERSION_MAX
from tests.unit.cluster.world import NOW_MS, World

MANY = " ".join(f"{number} m{number}" for number in range(12_000))
BUFFERS = {
    "string": (["SETRANGE k 300000 x", "APPEND k y"], ["SETRANGE k {n} changed", "SETBIT k {n} 1", "APPEND k z"]),
    "bloom": (["BF.RESERVE k 0.001 200000"], ["BF.MADD k a{n} b{n} c{n}"]),
    "cuckoo": (["CF.RESERVE k 300000"], ["CF.INSERT k ITEMS a{n} b{n} same same", "CF.DEL k same", "CF.DEL k same"]),
    "sketch": (["CMS.INITBYDIM k 20000 4"], ["CMS.INCRBY k a{n} 3 same 1 same 70000"]),
    "top-k": (["TOPK.RESERVE k 5 10000 4 0.9"], ["TOPK.ADD k a{n}"]),
    "vectors": (
        [f"VADD k VALUES 2 1 {number} {'e' * 200}{number}" for number in range(1100)],
        ["VADD k VALUES 2 {n} 1 new{n}", f"VREM k {'e' * 200}1099"],
    ),
}
COLLECTIONS = {
    "hash": ([f"HSET k {MANY}"], ["HSET k 11999 {n} new{n} v", "HDEL k 11998"]),
    "deadlines": ([f"HSET k {MANY}", f"HPEXPIREAT k {NOW_MS + 9000} FIELDS 1 11990"], ["HPERSIST k FIELDS 1 11990"]),
    "list": ([f"RPUSH k {MANY}"], ["RPOP k", "LSET k -5 {n}"]),
    "set": ([f"SADD k {MANY}"], ["SREM k m11999", "SADD k new{n}"]),
    "sorted set": ([f"ZADD k {MANY}"], ["ZINCRBY k {n} m0", "ZPOPMIN k"]),
    "series": (
        ["TS.CREATE k DUPLICATE_POLICY SUM", "TS.MADD " + " ".join(f"k {at} 1" for at in range(1, 12_000))],
        ["TS.ADD k 11999 {n}"],
    ),
    "suggestions": ([f"FT.SUGADD k {'s' * 100}{number} 1" for number in range(1500)], ["FT.SUGADD k new{n} 1"]),
    "stream": ([f"XADD k {number}-1 f {'v' * 100}" for number in range(1500)], ["XADD k * f {n}", "XDEL k 1499-1"]),
}


def change(world, changes, rng):
    replies = world.run(*(each.format(n=rng.randrange(300_000)) for each in changes * 10))
    assert not any(isinstance(reply, Exception) for reply in replies)


@pytest.mark.parametrize("kind", [*BUFFERS, *COLLECTIONS])
@pytest.mark.parametrize("is_replayed", [False, True])
def test_pieces_show_one_moment(kind, is_replayed):
    """Commands change some values themselves; a follower applies their effects."""
    (create, changes), world, rng = (BUFFERS | COLLECTIONS)[kind], World(), Random(1)
    world.run(*create)
    value = world.space.by_id[0].get(b"k")
    expected, found = encode_value(value), []
    space, items = Keyspace(1) if is_replayed else world.space, world.replica.participant.pending.items
    if is_replayed:
        space.by_id[0].put(b"k", copy_value(value))
    form, pieces = value_pieces(space.by_id[0].get(b"k"), space)
    for piece in chain([b""], pieces):
        found.append(piece)
        change(world, changes, rng)
        for effect in items[-1].record.effects if is_replayed else ():
            effect.apply(space)
    assert encode_value(space.by_id[0].get(b"k")) != expected
    assert len(found) > 2 and max(map(len, found)) < PIECE_BYTES + 8192
    is_same = encode_value(read_value(Reader(BytesIO(), b"".join(found)), form, VERSION_MAX))[1:] == expected[1:]
    assert is_same


@pytest.mark.parametrize("kind", BUFFERS)
def test_a_checkpoint_takes_many_steps_and_a_start_finds_the_value(kind):
    (create, changes), world, rng = BUFFERS[kind], World(), Random(1)
    world.do(*create)
    world.write_disk()
    world.begin()
    steps = 0
    while world.checkpointer.is_capturing():
        assert world.checkpointer.history_bytes() < 3 * PIECE_BYTES
        change(world, changes, rng)
        world.capture()
        world.write_disk()
        steps += 1
    world.checkpoint()
    assert steps > 3 and world.checkpointer.table.checkpoint.index
    world.crash()
