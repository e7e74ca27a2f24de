"""A log that is longer than what memory keeps of it: at a start, and for a follower that was away."""

import pytest

from makoredis.cluster.log import budget
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.world import World
from tests.sim.marks import reaches

KEEP_BYTES = 4096


def write(world, count):
    for number in range(count):
        world.ask(world.leader().id, ["SET", f"key{number % 7}", "v" * 1000], "RPUSH list element")
        world.run(50)


def space(process):
    return process.node.shards.snapshot.local[1].space


def with_checkpoint(**settings):
    world = World(shards=1, log_bytes_keep=KEEP_BYTES, **settings)
    write(world, 1)
    world.run(500)
    for process in world.up():
        world.ask(process.id, "SAVE")
    return world


def test_a_replica_applies_its_log_at_the_start_and_keeps_only_the_end():
    world = with_checkpoint()
    write(world, 60)
    late = world.follower()
    late.crash()
    late.start()
    assert len(space(late).by_id[0].get(b"list")) > 45
    assert late.group(1).core.status().log_bytes < 4 * KEEP_BYTES
    world.run(3000)
    assert digests_of(space(late)) == digests_of(space(world.leader()))


@reaches("snapshot: the log behind it is sent from the disk")
@pytest.mark.parametrize("is_alone", [False, True])
def test_a_follower_behind_a_restarted_leader_gets_the_log_from_the_disk(is_alone):
    world = with_checkpoint()
    source, late = world.leader(), world.follower()
    late.crash()
    write(world, 60)
    others = list(world.up())
    for process in others:
        process.crash()
    for process in [late, source] if is_alone else [late, *others]:
        process.start()
    world.until(lambda: late.group(1).applied_index > 60, 20_000)
    world.run(3000)
    assert digests_of(space(late)) == digests_of(space(source))
    assert late.node.keepers.of[1].receiver.installed_count == 0


def test_a_slow_installation_keeps_no_long_log_in_the_leaders_memory(monkeypatch):
    world = with_checkpoint(log_bytes_per_checkpoint=KEEP_BYTES)
    source, late = world.leader(), world.follower()
    late.crash()
    world.run(3000)
    write(world, 20)
    world.ask(source.id, "SAVE")
    late.start()
    receiver = late.node.keepers.of[1].receiver
    with monkeypatch.context() as slow:
        slow.setattr(receiver, "tick", lambda: False)
        world.until(lambda: receiver.is_installing)
        write(world, 60)
        assert source.group(1).core.status().log_bytes < 4 * KEEP_BYTES
    world.run(5000)
    assert digests_of(space(late)) == digests_of(space(source)) and receiver.installed_count == 1


def test_no_replica_keeps_a_long_log_in_memory_for_a_voter_that_is_away(monkeypatch):
    monkeypatch.setattr(budget, "CHANGED_BYTES_MAX", 0)
    world = with_checkpoint(log_bytes_per_checkpoint=KEEP_BYTES)
    world.ask(world.leader().id, ["MSET", *(word for number in range(100) for word in (f"old{number}", "v" * 2000))])
    world.run(1000)
    source, late = world.leader(), world.follower()
    late.crash()
    world.run(3000)
    write(world, 60)
    world.run(300)
    for process in world.up():
        assert process.group(1).log_size.bytes > 10 * KEEP_BYTES
        assert process.group(1).core.status().log_bytes < 4 * KEEP_BYTES
    late.start()
    world.run(5000)
    assert digests_of(space(late)) == digests_of(space(source))
