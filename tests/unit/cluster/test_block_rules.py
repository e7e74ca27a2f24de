"""Each rule of replay over blocks is needed (protocol.md, "Blocks"): its story fails when it is broken."""

import pytest

from makoredis.cluster.checkpoints import block_capture
from makoredis.cluster.checkpoints.block_capture import BlockCapture
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.data import blocks
from makoredis.data.slot_table import position_of
from makoredis.data.stored_ids import StoredIds
from makoredis.storage import blocks as stored_blocks
from makoredis.storage import state
from makoredis.storage.state import CheckpointWriter
from makoredis.txn.replica import rows
from makoredis.txn.replica.rows import BlockTimes
from makoredis.txn.replica.write_times import WriteTimes
from tests.sim.marks import reaches
from tests.unit.cluster.test_blocks import filled, settled, tiny_blocks  # noqa: F401 - a fixture
from tests.unit.cluster.test_large_collections import Shard as World

KEYS = [f"key{number}" for number in range(12)]
LARGE = [f"large{number}" for number in range(6)]
APPENDS = [f"RPUSH {key} w" for key in KEYS]


def lists():
    return settled(World(), *APPENDS)


def during(world, *requests, is_final=True, steps=1):
    """Rewrites every block while some requests run, and restarts from the disk behind each batch."""
    world.do(*APPENDS)
    world.release()
    world.checkpointer.request()
    for _ in range(steps):
        world.checkpointer.tick(1 << 60)
    if not is_final:
        world.hold()
    for request in requests:
        world.do(request)
    for number in range(1000):
        if is_final or number > 50:
            world.release()
        world.checkpointer.tick(1 << 60)
        world.write_disk(1)
        if number < 20 or number > 50:
            world.twin()
        if not world.checkpointer.is_running:
            return world
    raise RuntimeError("the checkpoint does not end")


def appends():
    during(lists(), *APPENDS)


def pending_appends():
    during(lists(), *APPENDS, is_final=False)


def pending_flush():
    world = lists()
    world.do(*APPENDS)
    world.release()
    world.checkpointer.request()
    world.checkpointer.tick(1 << 60)
    world.run("FLUSHDB")  # it never reaches the log
    for _ in range(20):
        world.checkpointer.tick(1 << 60)
        world.write_disk()
    world.twin()


def large_value():
    during(settled(lists(), "RPUSH large " + "x" * 2000), "RPUSH large y")


def grows_large():
    during(lists(), *(f"RPUSH {key} {'x' * 2000}" for key in KEYS))


def overwrites():
    world = settled(filled(60), "SET key1 row")
    settled(world, *(f"SET key{number} block" for number in range(60))).twin()


def deletes():
    world = settled(filled(60), "DEL key1")
    for number in range(2):
        settled(world, f"SET other {number}", database=1)
    world.twin()


def renames():
    """The destinations' block is written before the moves, and the sources' block after them."""
    low, *_, high = sorted(KEYS, key=lambda key: position_of(key.encode()))
    world = settled(lists(), *(f"RPUSH {{{high}}}{number}" + " a" * 30 for number in range(2)))
    during(world, *(f"RENAME {{{high}}}{number} {{{low}}}{number}" for number in range(2)), steps=3)


def flushes():
    during(lists(), "FLUSHDB", "RPUSH key1 a")
    settled(lists(), "FLUSHDB").twin()
    settled(lists(), "FLUSHDB", "RPUSH other a").twin()  # the blocks of an empty database are rewritten anyway


def refill(*requests, between=(), is_final=True):
    """Flushes keys that have rows, and writes them again only when the next checkpoint has begun."""
    world = settled(lists(), *(f"RPUSH {name} {'x' * 2000}" for name in LARGE), f"EXPIRE {LARGE[0]} 1000")
    world.do("FLUSHDB", *between)
    return during(world, *(request.format(name) for name in LARGE for request in requests), is_final=is_final).twin()


def large_after_flush():
    refill("RPUSH {} " + "y" * 2000)


def pending_after_flush():
    refill("RPUSH {} y", is_final=False)


def deleted_after_flush():
    refill("RPUSH {} y", "LPOP {}", is_final=False)


def swapped_after_flush():
    refill("SWAPDB 0 1", "RPUSH {} " + "y" * 2000, "SWAPDB 0 1", between=["SWAPDB 0 1"])


def swaps():
    during(lists(), "SWAPDB 0 1", "RPUSH key1 other")


def grows_in_one_run():
    world = settled(World(), *APPENDS[:5])
    during(world, *(f"DEL {key}" for key in KEYS[:5]), *(f"RPUSH list{number} a" for number in range(12)))


def ignore_block_times(monkeypatch):
    monkeypatch.setattr(BlockTimes, "of", lambda times, stored, key: 0)


def block_time_before_row(monkeypatch):
    def loaded_at(stored, key, own, blocks):
        return max(blocks.of(stored, key), own.get((stored, key), 0))

    monkeypatch.setattr(rows, "_loaded_at", loaded_at)


def pending_in_block(monkeypatch):
    monkeypatch.setattr(blocks, "written_after", lambda *_: {})


def block_below_flush(monkeypatch):
    monkeypatch.setattr(blocks, "last_keyless_ts", lambda records: 0)


def apart_without_row(monkeypatch, put=CheckpointWriter.put_together):
    def without_rows(writer, keys, block=None, stale=()):
        return put(writer, keys if block is None else [], block, stale)

    monkeypatch.setattr(CheckpointWriter, "put_together", without_rows)


def keep_stale_rows(monkeypatch):
    monkeypatch.setattr(CheckpointWriter, "_remove", lambda writer, key_id: None)


def tombstone_under_block(monkeypatch, put=ShardLoader.put):
    monkeypatch.setattr(ShardLoader, "put", lambda loader, row: row[5] == state.TOMBSTONE or put(loader, row))


def move_in_block(monkeypatch):
    monkeypatch.setattr(BlockCapture, "_moved", lambda *_: {})


def forget_flush(monkeypatch):
    monkeypatch.setattr(WriteTimes, "_changed_behind", lambda times, changed, effect: changed)


def keep_flushed_rows(monkeypatch, write=BlockCapture._write_block):
    """This is the rule of 0.6.0."""
    monkeypatch.setattr(BlockCapture, "_write_block", lambda *given, is_emptied: write(*given, is_emptied=False))


def flush_newer_blocks(monkeypatch):
    monkeypatch.setattr(rows, "_flush_older", lambda space, effect, *_: effect.apply(space))


def swap_without_ids(monkeypatch):
    monkeypatch.setattr(StoredIds, "exchange", lambda ids, first, second: None)


def overlapping_blocks(monkeypatch, read=stored_blocks.read_block):
    monkeypatch.setattr(
        stored_blocks, "read_block", lambda key, value, place, _, found: read(key, value, place, None, found)
    )


MUTATIONS = {
    ignore_block_times: appends,
    block_time_before_row: large_value,
    pending_in_block: pending_appends,
    block_below_flush: pending_flush,
    apart_without_row: pending_appends,
    keep_stale_rows: overwrites,
    tombstone_under_block: deletes,
    move_in_block: renames,
    forget_flush: flushes,
    keep_flushed_rows: large_after_flush,
    flush_newer_blocks: flushes,
    swap_without_ids: swaps,
    overlapping_blocks: grows_in_one_run,
}
OTHER_STORIES = [grows_large, pending_after_flush, deleted_after_flush, swapped_after_flush]


@pytest.mark.parametrize("story", dict.fromkeys([*MUTATIONS.values(), *OTHER_STORIES]))
def test_a_restart_loads_what_the_log_leads_to(story):
    story()


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_noticed(monkeypatch, mutation):
    mutation(monkeypatch)
    with pytest.raises(AssertionError):
        MUTATIONS[mutation]()


@pytest.mark.parametrize("write", ["SADD {}", "HSET {} f", "ZADD {} 1", "XADD {} 1-1 f", "SETRANGE {} 1"])
def test_a_flushed_row_of_another_type_is_recognised(monkeypatch, write):
    keep_flushed_rows(monkeypatch)
    refill(f"{write} {'y' * 2000}")


@reaches("checkpoint: many moves get their rows before a block")
def test_many_moves_get_their_rows_first(monkeypatch):
    monkeypatch.setattr(block_capture, "PARTNERS_MAX", 2)
    renames()
