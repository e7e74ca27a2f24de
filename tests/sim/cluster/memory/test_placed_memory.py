"""`maxmemory` is per node, and nodes hold different shards."""

from functools import partial
from typing import Any

import pytest

from makoredis.server.memory.policy import STARTUP_BYTES
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, in_turn

VALUE = "x" * 50_000
KEY_BYTES = len(VALUE) + 200


def room_for(keys: float) -> int:
    return STARTUP_BYTES + int(keys * KEY_BYTES)


def key_count(process: Any) -> int:
    return sum(space.by_id[0].size for space in process.node.spaces())


def placed() -> World:
    return World(size=5, shards=3, replication_factor=3, labels=in_turn(5, zone="abcde"))


def limit(world: World, process: Any, keys: float) -> None:
    """As in that node's file."""
    process.deliver(lambda: process.server.set_parameters([("maxmemory", str(room_for(keys)))]))
    world.run(500)


def tag_of(world: World, shard: int) -> str:
    slots = world.node(1).node.shards.slots
    return next(f"{{{number}}}" for number in range(100) if slots.shard_of(b"%d" % number) == shard)


def fill(world: World, shard: int, count: int, options: str = "") -> None:
    tag = tag_of(world, shard)
    for number in range(count):
        assert world.ask(1, f"SET {tag}:{number} {VALUE} {options}") == "OK"


def test_a_full_follower_gets_relief_from_the_leader() -> None:
    world = placed()
    world.ask(1, "CONFIG SET maxmemory-policy allkeys-lru")
    leader, followers = world.leader(1), [each for each in world.holders(1) if each is not world.leader(1)]
    fill(world, 1, 60)
    for follower in followers:
        follower.deliver(lambda p=follower: p.server.set_parameters([("maxmemory", str(room_for(40)))]))
    world.run(3000)
    assert 39 <= world.ask(1, "DBSIZE") <= 40, "what two followers want is evicted once"
    fill(world, 1, 80)
    world.run(1000)
    assert 39 <= world.ask(1, "DBSIZE") <= 40
    assert [each.id for each in world.up() if each.server.eviction.evicted_count] == [leader.id]


def test_one_limit_keeps_every_node_within_it() -> None:
    world = placed()
    assert world.ask(1, f"CONFIG SET maxmemory-policy allkeys-random maxmemory {room_for(40)}") == "OK"
    for shard in (1, 2, 3):
        fill(world, shard, 50)
    world.run(2000)
    assert 36 <= max(map(key_count, world.up())) <= 40


def test_a_shard_of_small_keys_gives_up_no_larger_part_than_the_others() -> None:
    world = SpreadWorld()
    counters = [f"{tag_of(world, 2)}:{number}" for number in range(50)]
    world.ask(1, *[f"INCR {key}" for key in counters])
    world.run(2000)  # a follower applies them only when the idle shards have announced their watermarks
    assert [key_count(each) for each in world.up()] == [50, 50, 50]
    assert world.ask(1, f"CONFIG SET maxmemory-policy allkeys-random maxmemory {room_for(40)}") == "OK"
    fill(world, 1, 80)
    world.run(500)
    left = world.ask(1, ["EXISTS", *counters])
    assert 38 <= world.ask(1, "DBSIZE") - left <= 40 and 8 <= left < 35, "the other shard has turned over once"


@pytest.mark.sample(3)
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "volatile-ttl"])
@pytest.mark.parametrize("spread", [True, False], ids=["three leaders", "one node"])
def test_hot_keys_stay_while_another_shard_has_idle_ones(policy: str, spread: bool) -> None:
    world = SpreadWorld() if spread else World(size=1, shards=3)
    hot, tag = [f"hot:{number}" for number in range(30)], tag_of(world, 1)
    assert world.ask(1, f"CONFIG SET maxmemory-policy {policy} maxmemory {room_for(30)}") == "OK"
    world.ask(1, *[f"SET {key} {VALUE[:20_000]} EX 100000" for key in hot])
    world.ask(1, *[["TOUCH", *hot]] * 60)
    world.run(200)
    for number in range(70):
        assert world.ask(1, ["TOUCH", *hot], f"SET {tag}:{number} {VALUE} EX 1000") == "OK"
    world.run(500)
    assert world.ask(1, ["EXISTS", *hot]) == len(hot) and 15 <= world.ask(1, "DBSIZE") - len(hot) <= 18


def check_scripts(ask, full, free) -> None:
    """A script is judged by what it writes, and one that is refused leaves nothing behind."""
    count, add = "redis.call('INCR', KEYS[1])", "return redis.call('INCR', ARGV[1])"
    for _ in range(5):  # the last ones have a hot key
        before = ask(f"INCR {free}")
        reads = f"{count} return redis.call('STRLEN', KEYS[2])"
        assert ask(["EVAL", reads, "2", free, f"{full}:0"]) == len(VALUE)
        for text in (f"{count} {add}", f"#!lua\n{count} {add}", f"{count} pcall(function() {add} end)"):
            assert "OOM" in str(ask(["EVAL", text, "1", free, full]))
        assert ask(f"INCR {free}") == before + 2 and ask(f"EXISTS {full}") == 0
        assert ask(["EVAL", f"{count} redis.call('DEL', ARGV[1]) {add}", "1", free, full]) == 1, "as in Redis"
        assert ask(["EVAL", f"#!lua flags=allow-oom\n{count} {add}", "1", free, full]) == 2
        assert ask(f"DEL {full}") == 1
        block = ask("MULTI", f"INCR {free}", ["EVAL", add, "0", full], "EXEC")
        assert ("OOM" in str(block) or "EXECABORT" in str(block)) and ask(f"EXISTS {full}") == 0


def test_writes_are_refused_for_the_shards_of_a_full_node_only() -> None:
    world = placed()
    full = next(each for each in world.holders(1) if each is not world.leader(1) and len(each.node.spaces()) < 3)
    other = next(shard for shard in (2, 3) if not full.has_group(shard))
    mine, free = tag_of(world, 1), tag_of(world, other)
    fill(world, 1, 30)
    limit(world, full, 20)
    for process in world.up():
        for key, is_refused in ((mine, True), (free, False)):
            script = ["EVAL", "return redis.call('SET', KEYS[1], 1)", "1", key]
            second = ["EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('SET', KEYS[2], 1)", "2", free, key]
            commands = ([f"SET {key} 1"], [f"MSET {free} 1 {key} 1"], ["MULTI", f"SET {key} 1"])
            for requests in (*commands, [script], *[[second]] * 5):  # the last ones have a hot key
                assert ("OOM" in str(world.ask(process.id, *requests))) == is_refused, (process.id, requests)
        assert world.ask(process.id, f"STRLEN {mine}:0") == len(VALUE)
        check_scripts(partial(world.ask, process.id), mine, free)
    stranger = world.stranger(1)
    assert world.ask(stranger.id, ["DEL", *[f"{mine}:{number}" for number in range(25)]]) == 25
    world.run(500)
    assert world.ask(stranger.id, f"SET {mine} 1") == "OK"
    limit(world, full, 0.5)
    assert "OOM" in str(world.ask(stranger.id, f"SET {mine} 1"))
    full.crash()
    world.run(3000)
    assert world.ask(stranger.id, f"SET {mine} 1") == "OK"


def test_keys_expire_on_all_replicas_without_being_read() -> None:
    world = placed()
    for shard in (1, 2, 3):
        fill(world, shard, 3, "PX 7000")
    assert sum(map(key_count, world.up())) >= 9
    world.run(12_000)
    assert not any(map(key_count, world.up()))
