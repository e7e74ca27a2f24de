from tests.sim.cluster.world import World, in_turn


def test_any_node_serves_every_shard():
    world = World(1, size=6, shards=12, replication_factor=3, labels=in_turn(6, zone="abc"))
    assert [len(each.node.shards.replicas) for each in world.up()] == [6] * 6
    keys = [f"k{number}" for number in range(40)]
    for node in range(1, 7):
        assert world.ask(node, *[f"SET {key} {node}" for key in keys]) == "OK"
        assert world.ask(node % 6 + 1, ["MGET", *keys]) == [str(node)] * 40
        assert world.ask(node, "MULTI", *[f"INCR {key}" for key in keys], "EXEC") == [node + 1] * 40
        assert world.ask(node, "DBSIZE") == 40
