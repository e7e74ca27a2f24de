"""Checkpoints with blocks: whatever of them is on the disk, a start finds the state that the log leads to."""

from random import Random

import pytest

from makoredis.cluster.checkpoints import block_capture
from makoredis.data import blocks, sizes
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB
from makoredis.storage import state
from makoredis.storage.blocks import BLOCK, head_of
from makoredis.storage.layout import shard_range
from makoredis.storage.state import StateTable
from makoredis.txn.replica import replica
from tests.unit.cluster.test_large_collections import Shard as World
from tests.unit.cluster.test_shard_checkpointer import SHARD, crash_everywhere
from tests.unit.cluster.world import write_no_blocks


def fail(effect, space, error):
    raise AssertionError(f"{effect} does not fit what was loaded") from error


@pytest.fixture(autouse=True)
def tiny_blocks(monkeypatch):
    monkeypatch.setattr(replica, "mark_failed", fail)
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 6)
    monkeypatch.setattr(blocks, "SMALL_BYTES", 1000)
    monkeypatch.setattr(sizes, "LARGE_LENGTH", 20)
    monkeypatch.setattr("makoredis.data.database.SLOT_KEYS_MAX", 8)
    monkeypatch.setattr(state, "CHECKPOINT_BATCH_BYTES", 100)


def stored(world):
    return list(StateTable(world.engine, SHARD).rows(world.engine))


def own_rows(world):
    return [row[2] for row in stored(world) if row[5] != BLOCK and row[0] != SLOT_TABLE_DB]


def heads(world, db=0):
    return [head_of(row[2]) for row in stored(world) if row[5] == BLOCK and row[0] == db]


def settled(world, *requests, database=0):
    world.do(*requests, database=database)
    world.release()
    world.checkpoint()
    return world


def filled(count=60, name="key"):
    return settled(World(), *(f"SET {name}{number} v" for number in range(count)))


def is_data(key):
    return key[:1] != b"m" and key[9:11] != b"\xff\xff"


def written_by(world, *requests, database=0):
    """Returns the keys of the store that a checkpoint behind some requests writes or deletes."""
    before = dict(world.engine.rows)
    settled(world, *requests, database=database).twin()
    after = world.engine.rows
    return [key for key in before.keys() | after.keys() if before.get(key) != after.get(key) and is_data(key)]


@pytest.mark.parametrize("name", ["key", "{tag}"])
def test_blocks_cover_every_position_and_are_bounded(name):
    world = filled(name=name)
    found = heads(world)
    assert [head.first for head in found] == [0, *(head.last + 1 for head in found[:-1])]
    assert found[-1].last == POSITION_MAX and not own_rows(world)
    assert sum(head.key_count for head in found) == 60 and max(head.key_count for head in found) <= 6
    world.twin()


def test_blocks_are_bounded_by_bytes(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_BYTES", 1000)
    world = settled(World(), *(f"SET {{tag}}{number} {'v' * 400}" for number in range(6)))
    assert max(head.key_count for head in heads(world)) <= 2


def test_a_large_value_has_a_row_that_outlives_its_block():
    world = settled(filled(), "SET large " + "x" * 2000)
    settled(world, *(f"SET key{number} w" for number in range(60)))
    assert own_rows(world) == [b"large"]
    world.twin()


def test_a_few_changes_are_rows_until_their_run_is_worn(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 100)
    world = filled()
    assert len(written_by(world, "SET key1 w", "DEL key2")) == 2
    for number in range(3, 30):
        settled(world, f"SET key{number} w")
    assert len(own_rows(world)) == 29
    settled(world.twin(), "SET key30 w").twin()
    assert not own_rows(settled(world, "SET key30 w"))


def test_a_full_disk_has_a_few_deletions_rewrite_their_block(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 100)
    world = settled(filled(), "DEL key1 key2 key3")
    world.checkpointer.frees_space = True
    settled(world, "DEL key4").twin()
    assert not own_rows(world) and heads(world)[0].key_count == 56


def test_a_tombstone_stays_while_a_block_has_its_key(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 100)
    world = settled(filled(), "DEL key1")
    for number in range(3):
        world = settled(world, f"SET other {number}").twin()
    assert b"key1" in own_rows(world) and not world.table.tombstone_bytes()


def test_a_flush_costs_only_its_database():
    world = settled(filled(), "SET one 1", "SET large " + "x" * 2000, database=1)
    assert {key[9:11] for key in written_by(world, "FLUSHDB", database=1)} == {b"\0\1"}
    assert not own_rows(world) and not list(world.engine.scan(*shard_range(b"p", SHARD)))


@pytest.mark.parametrize("name", ["key", "{tag}"])
@pytest.mark.parametrize("is_flush", [True, False])
def test_a_block_replaces_few_rows_however_many_keys_are_gone(monkeypatch, name, is_flush):
    monkeypatch.setattr(block_capture, "REPLACED_ROWS_MAX", 4)
    names, counts, put_together = [f"{name}{number}" for number in range(20)], [], state.CheckpointWriter.put_together

    def counted(writer, keys, block=None, stale=()):
        counts.append(len(stale))
        return put_together(writer, keys, block, stale)

    world = settled(World(), *(f"SET {each} {'x' * 2000}" for each in names))
    monkeypatch.setattr(state.CheckpointWriter, "put_together", counted)
    world.do("FLUSHDB" if is_flush else "DEL " + " ".join(names), "SET new 1")
    world.release()
    crash_everywhere(world)
    assert not own_rows(world) and max(counts) == 4


def test_a_swap_writes_no_key():
    world = settled(filled(), "SET one 1", database=1)
    assert not written_by(world, "SWAPDB 0 1") and not written_by(world, "SWAPDB 1 2")


def test_a_journal_follows_its_database():
    world = settled(World(), "RPUSH list " + " ".join(map(str, range(400))))
    settled(world, "RPUSH list more")
    world = settled(world, "SWAPDB 0 1").twin()
    settled(world, "RPUSH list again", database=1).twin()


def test_a_collection_that_was_small_in_between_is_written_whole():
    elements = " ".join(map(str, range(400)))
    world = settled(World(), f"RPUSH list {elements}")
    settled(world, "LTRIM list 0 1")
    assert not own_rows(world)
    settled(world, f"RPUSH list {elements}").twin()


@pytest.mark.parametrize("is_full", [False, True])
def test_a_checkpoint_ends_although_a_swap_is_always_pending(is_full):
    world = filled()
    world.do(*(f"APPEND key{number} w" for number in range(60)))
    if is_full:
        world.local.written.lose_changed()
    count = world.checkpointer.count
    world.checkpointer.request()
    for number in range(500):
        world.release()
        world.hold()
        world.do("SWAPDB 0 1", f"RPUSH list{number % 60} x")
        world.checkpointer.tick(1 << 60)
        world.release()
        world.hold()
        world.do("SWAPDB 1 2")
        world.checkpointer.tick(1 << 60)
        world.write_disk()
        if world.checkpointer.count > count:
            break
    assert world.checkpointer.count > count
    world.twin()


def test_rows_of_level_5_are_converted_in_place(monkeypatch):
    with monkeypatch.context() as patch:
        write_no_blocks(patch)
        world = settled(filled(20), "DEL key1", "SWAPDB 1 2")
        assert not heads(world) and not world.saved().stored_ids
        world.do("DEL key2", "APPEND key3 w")
        world.release()
    generation = world.table.checkpoint.generation
    crash_everywhere(world)
    assert not own_rows(world) and world.table.checkpoint.generation == generation


def test_values_leave_blocks_before_one_is_dropped():
    world = filled()
    world.driver.propose_empty = lambda: world.do("SET entry 1")
    database = world.local.space.by_id[0]
    world.local.space.config.cold_values = True
    assert not world.checkpointer.droppable(database, [b"key1"])
    world.checkpointer.tick(1 << 60)
    world.release()
    world.checkpoint()
    assert len(own_rows(world)) == 61 and world.checkpointer.droppable(database, [b"key1"])
    world.twin()


def test_a_full_checkpoint_deletes_the_blocks_before_it():
    world = filled()
    count = len(list(world.engine.scan(*shard_range(b"k", SHARD))))
    world.local.written.lose_changed()
    settled(world, "SET key1 w")
    while not world.checkpointer.cleaner.is_clean():
        world.checkpointer.clean()
        world.write_disk()
    assert len(list(world.engine.scan(*shard_range(b"k", SHARD)))) == count


def request_of(rng, world, database):
    """Returns a request that depends on what it finds, so that replaying it twice, or not at all, shows."""
    space, chance = world.local.space, rng.random()
    name = f"{rng.choice(['', '{tag}'])}{rng.randrange(14)}"
    text, queue = f"s{name}", f"q{name}"
    has_queue = space.by_id[database].stored(queue.encode()) is not None
    if chance < 0.3:
        return f"APPEND {text} {'x' * rng.choice([1, 1, 1, 600])}"
    if chance < 0.5:
        return f"RPUSH {queue} " + " ".join(map(str, range(rng.choice([1, 30]))))
    if chance < 0.65:
        return rng.choice([f"LPOP {queue}", f"LTRIM {queue} 0 1"])
    if chance < 0.8:
        return f"DEL {rng.choice([text, queue])}"
    if chance < 0.94 and has_queue:
        return rng.choice([f"RENAME {queue} q{rng.randrange(14)}", f"MOVE {queue} {(database + 1) % 3}"])
    if chance < 0.94:
        return f"PEXPIREAT {text} {1_900_000_000_000 + rng.randrange(9)}"
    return rng.choice(["FLUSHDB", "SWAPDB 0 1", "SWAPDB 0 2"])


def wander(rng, steps=150):
    world = filled(20, "s")
    for _ in range(steps):
        action = rng.random()
        if action < 0.35:
            for _ in range(rng.randint(1, 4)):
                database = rng.choice([0, 0, 0, 1])
                world.run(request_of(rng, world, database), "RPUSH every write", database=database)
            if rng.random() < 0.8:
                world.end_turn()
        elif action < 0.5:
            world.release()
        elif action < 0.54:
            world.hold()
        elif action < 0.56:
            world.follow()
            world.release()
            world.checkpointer.request()
            for _ in range(rng.randrange(30)):
                world.checkpointer.tick(1 << 60)
                world.write_disk(1)
            world.lead()
        elif action < 0.57:
            world.local.written.lose_changed()
        elif action < 0.58:
            world = world.twin()
        else:
            world.checkpointer.request()
            for _ in range(rng.randint(1, 6)):
                world.checkpointer.tick(1 << 60)
                world.write_disk(rng.randint(0, 2))
            world.check_disk()
            world.twin()
    world.end_turn()
    world.release()
    world.checkpoint()
    world.twin()


@pytest.mark.parametrize("seed", [*range(8), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(8, 200))])
def test_a_random_course(monkeypatch, seed):
    monkeypatch.setattr(sizes, "LARGE_BYTES", 100 if seed % 2 else sizes.LARGE_BYTES)
    if seed % 4 > 1:
        monkeypatch.setattr(block_capture, "REPLACED_ROWS_MAX", 1 + seed % 3)
    wander(Random(seed))
