"""A checkpoint's reservation follows what it really writes."""

from makoredis.storage.shared_account import SharedAccount
from tests.sim.cluster.node import FREE_BYTES
from tests.sim.cluster.world import World

MIB = 1 << 20


def checkpoint_without_room(commands):
    world = World(size=1, shards=1)
    process = world.leader()
    for command in commands:
        world.ask(process.id, command)
    process.free_bytes = MIB // 8
    keepers = process.node.keepers
    keepers.of[1].checkpointer._captured_bytes_max = lambda: 1
    keepers.request()
    world.run(2000)
    assert keepers.lacks_room()
    return world, process


def test_a_checkpoint_that_outgrows_its_reservation_and_the_disk_waits():
    world, process = checkpoint_without_room(f"SETBIT key{number} {8 * MIB} 1" for number in range(8))
    checkpointer = process.node.keepers.of[1].checkpointer
    assert checkpointer.written_bytes < 4 * MIB
    process.free_bytes = FREE_BYTES
    world.until(lambda: checkpointer.saved_index and not process.node.keepers.problems())


def test_a_waiting_checkpoint_takes_no_space_from_other_workers(monkeypatch):
    world, _ = checkpoint_without_room([["SET", "key", "v" * MIB]])
    published = []
    monkeypatch.setattr(SharedAccount, "publish", lambda account, size: published.append(size))
    world.run(1000)
    assert not published
