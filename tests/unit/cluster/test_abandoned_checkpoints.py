"""A checkpoint that is given up costs the next one its own keys, and leaves nothing wrong or superfluous on disk."""

import gc
import weakref
from random import Random

import pytest

from makoredis.cluster.jobs import Slice
from makoredis.data import sizes
from makoredis.data.effects import MoveValue
from makoredis.storage.layout import shard_range
from makoredis.storage.state import StateTable
from tests.unit.cluster.test_shard_checkpointer import SHARD, filled

KEYS = ("a", "b", "c", "d", "e")


@pytest.fixture(autouse=True)
def small_collections_are_large(monkeypatch):
    monkeypatch.setattr(sizes, "LARGE_LENGTH", 4)


def table_rows(world, table):
    return dict(world.engine.scan(*shard_range(table, SHARD)))


def check_bookkeeping(world):
    """The table's record of pieces and tombstones is what a start would find, and no piece is left over."""
    world.write_disk()
    world.checkpointer.cleaner.clean_up(Slice())
    world.write_disk()
    fresh = StateTable(world.engine, SHARD)
    list(fresh.rows(world.engine))
    assert (world.table._large, world.table._tombstones) == (fresh._large, fresh._tombstones)
    assert len(table_rows(world, b"p")) == sum(count for _, count, _ in fresh._large.values())
    assert not table_rows(world, b"g")


def test_a_leader_change_rewrites_only_what_changed():
    world = filled()
    world.do(*(f"SET old{number} v" for number in range(200)))
    world.release()
    world.checkpoint()
    before = table_rows(world, b"s")
    world.do(*(f"SET new{number} {'v' * 30}" for number in range(10)))
    world.release()
    world.checkpointer.request()
    for _ in range(5):
        world.checkpointer.tick(1 << 60)
    assert world.checkpointer.is_capturing()
    world.follow()
    world.lead()
    world.release()
    world.checkpoint()
    after = table_rows(world, b"s")
    assert before.items() <= after.items() and len(after) == len(before) + 10
    world.twin()


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_a_checkpoint_that_has_ended_is_freed_without_the_collector(is_abandoned):
    """A server freezes what it has in place of collecting it, so a cycle would keep the changed keys for ever."""
    world = filled()
    world.do("SET a 1", "SET b 2", "SET c 3")
    world.release()
    world.checkpointer.request()
    gc.disable()
    try:
        world.checkpointer.tick(1 << 60)
        capture = weakref.ref(world.checkpointer._capture)
        if is_abandoned:
            world.follow()
        world.checkpoint()
        assert capture() is None
    finally:
        gc.enable()


def change(world, rng):
    key, other = rng.sample(KEYS, 2)
    is_there, is_list = world.local.space.by_id[0].get(key.encode()) is not None, rng.random() < 0.5
    if is_there and rng.random() < 0.2:  # a RENAME within a shard
        in_place = world.local.in_place
        in_place.access.select(0)
        in_place.access.apply(MoveValue(0, other.encode(), 0, key.encode()))
        world.run(f"DEL {key}")
    elif is_there and rng.random() < 0.6:
        is_list = not isinstance(world.local.space.by_id[0].get(key.encode()), bytes | bytearray)
        grow = f"RPUSH {key} {'x' * 60} y" if is_list else f"APPEND {key} {'x' * 90}"
        world.run(rng.choice([grow, grow, f"DEL {key}"]))
    else:
        create = f"RPUSH {key} 1 2 3 {'z' * 200}" if is_list else f"SET {key} {'v' * rng.randint(1, 400)}"
        world.run(f"DEL {key}", create)


@pytest.mark.sample(40)
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.usefixtures("both_formats")
def test_checkpoints_that_are_given_up_anywhere(seed):
    rng, world = Random(seed), filled()
    generation = world.table.checkpoint.generation
    for _ in range(8):
        world.checkpointer.request()
        for _ in range(rng.randint(1, 25)):
            if rng.random() < 0.4:
                change(world, rng)
            if rng.random() < 0.6:
                world.end_turn()
            if rng.random() < 0.6:
                world.release()
            world.checkpointer.tick(1 << 60)
            world.write_disk(rng.randint(0, 2))
        world.follow()
        world.twin()
        world.lead()
    world.release()
    world.checkpoint()
    check_bookkeeping(world)
    assert world.table.checkpoint.generation == generation
    world.twin()
