"""A long value is written in short steps, as it was at the first one, however it changes meanwhile."""

import tracemalloc
from io import BytesIO
from itertools import chain
from random import Random

import pytest

from makoredis.data.copying import copy_value
from makoredis.data.encoding import encode_value
from makoredis.data.frozen_buffers import PIECE_BYTES
from makoredis.data.json_text import encode
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.decode import read_value
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.rdb.types import VERSION_MAX
from makoredis.data.rdb_io.reader import Reader
from tests.unit.cluster.world import NOW_MS, World

MANY = " ".join(f"{number} m{number}" for number in range(12_000))
ROWS = ",".join(f'{{"id":{number},"tags":["a","b"]}}' for number in range(9000))
BUFFERS = {
    "string": (["SETRANGE k 300000 x", "APPEND k y"], ["SETRANGE k {n} changed", "SETBIT k {n} 1", "APPEND k z"]),
    "bloom": (["BF.RESERVE k 0.001 200000"], ["BF.MADD k a{n} b{n} c{n}"]),
    "cuckoo": (["CF.RESERVE k 300000"], ["CF.INSERT k ITEMS a{n} b{n} same same", "CF.DEL k same", "CF.DEL k same"]),
    "sketch": (["CMS.INITBYDIM k 20000 4"], ["CMS.INCRBY k a{n} 3 same 1 same 70000"]),
    "top-k": (["TOPK.RESERVE k 5 10000 4 0.9"], ["TOPK.ADD k a{n}"]),
    "document": (
        [f'JSON.SET k $ {{"text":"{"x" * 99_000}","rows":[{ROWS}],"last":{{"list":[1,2],"old":0}}}}'],
        [
            "JSON.NUMINCRBY k $.rows[-1].id {n}",
            "JSON.ARRAPPEND k $.last.list {n}",
            "JSON.ARRPOP k $.rows 5000",
            'JSON.STRAPPEND k $.rows[-2].tags[0] "y"',
            'JSON.MERGE k $.last {{"new{n}":[]}}',
            "JSON.DEL k $.last.old",
            "JSON.DEL k $.rows[-3].tags[0]",
        ],
    ),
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


@pytest.mark.sample(15)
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


def test_a_document_is_not_encoded_at_the_first_step():
    world = World()
    world.run(f"JSON.SET k $ [{','.join([f'[{ROWS}]'] * 8)}]")
    document = world.space.by_id[0].get(b"k")
    tracemalloc.start()
    try:
        _, pieces = value_pieces(document, world.space)
        assert next(pieces) and next(pieces)
        assert tracemalloc.get_traced_memory()[1] < document.text_bytes / 3
    finally:
        tracemalloc.stop()


JSON_PATHS = ("$", "$.*", "$..*", "$..a", "$..[0]", "$..[-1,0,0]", "$..['a','a','b']", "$.*.*", "$..*..*", ".a", "..b")
JSON_CHANGES = (
    "SET {p} {v}", "MERGE {p} {v}", "DEL {p}", "CLEAR {p}", "TOGGLE {p}", "NUMINCRBY {p} 0.1", "NUMMULTBY {p} 11",
    'STRAPPEND {p} "\\né"', "ARRAPPEND {p} {v} {v}", "ARRINSERT {p} 0 {v}", "ARRPOP {p} 0", "ARRTRIM {p} 1 1",
)  # fmt: skip


def random_json(rng, depth):
    if not depth or rng.random() < 0.15:
        return rng.choice(("1", "2.5", "null", "true", '"x"'))
    names = rng.sample("abcd", rng.randrange(4))
    if rng.random() < 0.5:
        return f"[{','.join(random_json(rng, depth - 1) for _ in names)}]"
    return "{" + ",".join(f'"{name}":{random_json(rng, depth - 1)}' for name in names) + "}"


def test_a_view_and_the_length_of_a_document_outlast_changes_at_nested_and_repeated_places():
    world, rng = World(), Random(1)
    for _ in range(1500):
        world.run("DEL k", f"JSON.SET k $ {random_json(rng, 4)}")
        document = world.space.by_id[0].get(b"k")
        expected, (form, pieces) = encode_value(document), value_pieces(document, world.space)
        for template in rng.sample(JSON_CHANGES, 3):
            name, rest = template.format(p=rng.choice(JSON_PATHS), v=random_json(rng, 2)).split(" ", 1)
            world.run(f"JSON.{name} k {rest}")
            assert document.text_bytes == len(encode(document.root)), (name, rest)
        assert encode_value(read_value(Reader(BytesIO(), b"".join(pieces)), form, VERSION_MAX)) == expected
