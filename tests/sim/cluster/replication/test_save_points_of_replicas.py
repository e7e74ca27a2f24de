"""The `save` points of a replica count every write, whichever node its client uses."""

import pytest

from tests.sim.cluster.world import World

LIBRARY = "#!lua name=library\nredis.register_function('f', function() return 1 end)"


@pytest.mark.parametrize("leads", [True, False])
def test_writes_through_another_node_are_changes(tmp_path, leads):
    world = World(1)
    process, other = world.member(leads=leads), world.member(leads=not leads)
    process.server.config.redis_directory = tmp_path

    def changes():
        world.run(1000)
        return process.server.saves.info()["rdb_changes_since_last_save"]

    for command in ("SET key 1", ["FUNCTION", "LOAD", LIBRARY]):
        before = changes()
        world.ask(other.id, "GET key")
        assert changes() == before
        world.ask(other.id, command)
        assert changes() > before


def test_a_snapshot_from_the_leader_is_a_change(tmp_path):
    world = World(shards=1, log_bytes_keep=4096, log_bytes_per_checkpoint=10_000)
    leader, late = world.leader(), world.follower()
    late.server.config.redis_directory = tmp_path
    world.isolate(late)
    world.run(3000)
    before = late.server.saves.info()["rdb_changes_since_last_save"]
    for _ in range(3):
        world.ask(leader.id, ["SET", "key", "v" * 20_000])
        world.run(500)
        world.ask(leader.id, "SAVE")
    world.heal()
    world.until(lambda: late.node.keepers.of[1].receiver.installed_count)
    world.run(1000)
    assert late.server.saves.info()["rdb_changes_since_last_save"] > before
