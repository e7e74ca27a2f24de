"""When a full checkpoint is due, and what full checkpoints leave on the disk."""

import pytest

from makoredis.cluster.log import budget
from makoredis.cluster.log.budget import budget_for
from makoredis.storage.layout import shard_range
from tests.unit.cluster.test_shard_checkpointer import SHARD, World

DATA_BYTES = 1 << 30
LOG_BYTES = 100


def filled(count=200):
    world = World()
    change(world, count)
    world.checkpoint()
    while not world.checkpointer.is_clean():
        world.checkpointer.clean()
    world.write_disk()
    return world


def change(world, count):
    world.do("MSET " + " ".join(f"key{number} {len(world.log)}" for number in range(count)))
    world.release()


def generations(world):
    return {key[5:9] for key, _ in world.engine.scan(*shard_range(b"k", SHARD))}


@pytest.mark.parametrize(
    ("changed_count", "limit", "spare_bytes", "has_cold", "is_long"),
    [
        (20, 0, 3 * DATA_BYTES, False, True),
        (5, 0, 3 * DATA_BYTES, False, False),
        (20, 0, DATA_BYTES, False, False),
        (20, 0, 3 * DATA_BYTES, True, False),
        (20, 4 * LOG_BYTES, 3 * DATA_BYTES, False, False),
    ],
    ids=["many keys", "few keys", "little disk", "cold values", "maxmemory"],
)
def test_it_is_due_at_half_of_the_data(monkeypatch, changed_count, limit, spare_bytes, has_cold, is_long):
    monkeypatch.setattr(budget, "CHANGED_BYTES_MAX", 10 * budget.CHANGED_KEY_BYTES)
    monkeypatch.setattr(budget, "GROUP_BYTES_MIN", LOG_BYTES)
    world = filled()
    change(world, changed_count)
    checkpointer, size = world.checkpointer, world.driver.log_size
    checkpointer.set_budget(budget_for(limit, DATA_BYTES, 1, spare_bytes, has_cold=has_cold))
    size.add(len(world.log), sum(world.local.space.counts()) // 2)
    checkpointer.tick(LOG_BYTES)
    assert checkpointer.is_running != is_long
    size.add(len(world.log) + 1, 1)
    checkpointer.tick(LOG_BYTES)
    assert checkpointer.is_running
    world.checkpoint()
    world.twin()


def test_without_a_pause_they_leave_two_states():
    world = filled(20)
    while world.checkpointer.count < 6:
        change(world, 1)
        world.local.written.lose_changed()
        world.checkpointer.request()
        world.checkpointer.tick(LOG_BYTES)
        world.checkpointer.clean()
        world.write_disk()
        assert len(generations(world)) <= 2
    world.twin()


def test_the_dead_ranges_are_what_was_deleted():
    world = filled()
    checkpointer, old = world.checkpointer, [key for key, _ in world.engine.scan(*shard_range(b"k", SHARD))]
    world.driver.log.base_index = 0
    change(world, 1)
    world.local.written.lose_changed()
    world.checkpoint()
    checkpointer.take_dead_ranges()
    while not checkpointer.is_clean():
        checkpointer.clean()
    assert not checkpointer.take_dead_ranges(), "the disk has yet to write the deletions"
    world.write_disk()
    ranges = checkpointer.take_dead_ranges()
    assert all(any(start <= key < stop for start, stop in ranges) for key in old)
    assert not any(list(world.engine.scan(*each)) for each in ranges) and not checkpointer.take_dead_ranges()
