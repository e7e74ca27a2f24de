"""An idle node ticks seldom, so it sends keepalives whenever it answers INFO or PING. They must not count later."""

from tests.sim.cluster.world import MS, World, replies


def test_keepalives_of_a_quiesced_leader_do_not_shorten_the_wait_for_its_next_long_command():
    world = World(quiesce_seconds=2.0)
    world.run(5000)
    leader, follower = world.leader(), world.follower()
    core = follower.node.shards.groups[1].core
    term = core.state.term
    for _ in range(70):
        leader.node.keepalives.watch(world.clock.now + 1200 * MS)
        world.run(1000)
    assert core.quiesced() is not None
    client = world.send(follower.id, "INCR a")
    leader.work(10_000 * MS)
    world.run(12_000)
    assert replies(client) == [1] and core.state.term == term
