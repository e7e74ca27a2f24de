"""Jobs and writes need room on the disks, and a start needs no room in memory for its log."""

import pytest

from makoredis.cluster.hosting import replay_marks
from makoredis.storage.space import DiskSpace
from tests.sim.cluster.node import FREE_BYTES
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.storage.test_long_logs import KEEP_BYTES, space, with_checkpoint, write
from tests.sim.cluster.world import World

MIB = 1 << 20


def test_workers_share_one_account(tmp_path, monkeypatch):
    monkeypatch.setattr(DiskSpace, "free_bytes", lambda space: 1000)
    first, second, third = (
        DiskSpace(tmp_path / name, free_bytes_min=100, ballast_bytes=0) for name in ("", "worker-2", "worker-3")
    )
    third.reserve("job", 300)
    first.reserve("job", 650)
    assert second.available_bytes() == 50 and first.available_bytes("job") == 700 and second.is_low()
    first.reserve("job", 200)
    del third
    assert second.available_bytes() == 800 and not second.is_low()


@pytest.mark.parametrize("other", ["short", "down", "well"])
def test_writes_need_a_majority_with_room(other):
    world = World(shards=1, disk_free_bytes_min=64 * MIB)
    leader = world.leader()
    first, second = (each for each in world.up() if each is not leader)
    world.ask(leader.id, "SET old 1")
    first.free_bytes, second.free_bytes = 8 * MIB, 8 * MIB if other == "short" else FREE_BYTES
    if other == "down":
        second.crash()
    world.run(3000)
    for process in (leader, first):
        assert ("MISCONF" in str(world.ask(process.id, "SET new 1"))) == (other != "well")
    assert "1" in str(world.ask(first.id, "DEL old"))
    first.free_bytes = 0
    world.run(2000)
    assert ("MISCONF" in str(world.ask(leader.id, "DEL old"))) == (other == "down")
    first.free_bytes = FREE_BYTES
    world.run(2000)
    assert world.ask(leader.id, "SET new 1") == "OK"


def test_a_replica_with_interval_applies_its_log_at_the_start():
    world = with_checkpoint()
    late = world.follower()
    late.durability = "interval"
    late.crash()
    late.start()
    write(world, 60)
    world.run(5000)
    late.crash()
    late.start()
    assert len(space(late).by_id[0].get(b"list")) > 50
    world.run(3000)
    assert digests_of(space(late)) == digests_of(space(world.leader()))


@pytest.mark.parametrize("has_marks", [True, False])
def test_a_start_applies_what_the_logs_of_other_nodes_decide(monkeypatch, has_marks):
    if not has_marks:
        monkeypatch.setattr(replay_marks, "tell_known", lambda *_: None)
    world = World(shards=3, replication_factor=1, log_bytes_keep=KEEP_BYTES)
    late = world.leader()
    for number in range(60):
        world.ask(late.id, ["MSET", *(word for key in "abcdefgh" for word in (key, str(number) * 400))])
        world.run(50)
    world.run(1000)
    before = digests_of(space(late))
    late.crash()
    late.start()
    assert (late.node.shards.snapshot.waiting_count() < 10) == has_marks
    world.run(5000)
    assert digests_of(space(late)) == before


def test_keys_expire_while_only_deletions_are_accepted():
    world = World(shards=1, disk_free_bytes_min=64 * MIB)
    world.ask(world.leader().id, "SET session 1 PX 3000")
    for process in world.up():
        process.free_bytes = 8 * MIB
    world.run(8000)
    assert [space(process).key_count() for process in world.up()] == [0, 0, 0]
