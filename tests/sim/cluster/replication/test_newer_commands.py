"""Arrays and the streams of Redis 8.8 through failovers, checkpoints and slot migrations."""

from makoredis.data.encoding import encode_value
from makoredis.data.values.array import INDEX_MAX
from tests.sim.cluster.large_keys import small_steps
from tests.sim.cluster.placement.test_large_keys import copying, has_moved
from tests.sim.cluster.world import ShardsWorld, World


def values(world, key):
    return {encode_value(space.by_id[0].get(key)) for space in world.copies()[0]}


def test_a_producer_adds_nothing_twice_across_a_failover_and_a_restart():
    world = World()
    adds = ["XADD s IDMP p i * f v", "XADD s IDMPAUTO p * f w"]
    leader, other = world.leader(), world.follower().id
    ids = [world.ask(leader.id, each) for each in adds]
    leader.crash()
    assert [world.ask(other, each) for each in adds] == ids
    leader.start()
    world.ask(other, "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", f"XNACK s g FAIL IDS 1 {ids[1]}")
    world.ask(other, "SAVE")
    for process in world.up():
        process.crash()
        process.start()
    world.until(world.is_led)
    assert [world.ask(other, each) for each in adds] == ids and world.ask(other, "XLEN s") == 2
    assert world.ask(other, "XAUTOCLAIM s g d 3600000 0 JUSTID")[1] == ids[1:]


def test_xnack_wakes_a_consumer_that_waits_to_claim():
    world = World()
    world.ask(1, "XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
    waiting = world.send(2, "XREADGROUP GROUP g d BLOCK 0 CLAIM 3600000 STREAMS s >")
    world.run(200)
    assert not waiting.replies and world.ask(3, "XNACK s g FAIL IDS 1 1") == 1
    world.run(200)
    assert b"1-0" in waiting.replies


def test_a_large_array_is_stored_in_parts_and_then_by_its_changes():
    world = World()
    world.ask(1, ["ARINSERT", "a", *map(str, range(5000))], f"ARSET a {INDEX_MAX} far")
    for change in ("ARDELRANGE a 10 20", "ARINSERT a more", "ARRING a 4000 x"):
        for process in world.up():
            world.ask(process.id, "SAVE")
        world.ask(1, change)
        world.run(300)
        world.ask(2, "SAVE")
        world.node(2).crash()
        world.node(2).start()
        world.run(3000)
        assert len(values(world, b"a")) == 1
    assert world.ask(2, "ARLASTITEMS a 3") == ["4999", "more", "x"]


def test_a_large_array_moves_in_steps_while_it_is_written():
    with small_steps(is_cold=False):
        world = copying(["ARMSET", "b", *[word for number in range(150) for word in (number << 40, f"{number:030}")]])
        count = 0
        while not has_moved(world):
            assert world.ask(1, "ARSEEK b 1" if count == 0 else "PING", "ARINSERT b new") == (count := count + 1)
        assert count > 1 and [world.ask(2, f"{name} b") for name in ("ARCOUNT", "ARNEXT")] == [150 + count, count + 1]


def test_arrays_in_commands_over_several_shards():
    world = ShardsWorld()
    world.ask(1, ["ARINSERT", "a", *map(str, range(3000))], f"ARSET a {INDEX_MAX} far")
    script = "redis.call('ARINSERT', KEYS[2], redis.call('ARGET', KEYS[1], ARGV[1]))"
    script += " return redis.call('ARDEL', KEYS[1], 7)"
    assert world.ask(2, ["EVAL", script, "2", "a", "b", str(INDEX_MAX)]) == 1
    block = ["MULTI", "RENAME a c", "ARCOUNT c", "ARNEXT c", "ARGET b 0", "EXEC"]
    assert world.ask(3, *block) == ["OK", 3000, 3000, "far"]
    assert sorted(world.ask(1, "MULTI", "SET a 1", "SCAN 0 TYPE array COUNT 100000", "EXEC")[1][1]) == ["b", "c"]
