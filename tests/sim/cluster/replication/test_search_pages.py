"""Pages of one search that are read from several replicas show each document once."""

from random import Random

from tests.sim.cluster.world import World, replies


def test_pages_from_three_nodes_after_a_restart():
    world = World()
    leader, follower = world.leader(), world.follower()
    world.ask(leader.id, "FT.CREATE i SCHEMA price NUMERIC")
    world.ask(leader.id, *[f"HSET p:{number} price {number % 3}" for number in Random(1).sample(range(200), 200)])
    world.ask(follower.id, "SAVE")
    follower.crash()
    follower.start()
    world.run(3000)
    shown = []
    for page in range(20):
        client = world.send(1 + page % 3, "READONLY", f"FT.SEARCH i * NOCONTENT SORTBY price LIMIT {10 * page} 10")
        world.until(lambda client=client: len(replies(client)) == 2)
        shown += replies(client)[1][1:]
    assert len(set(shown)) == 200
