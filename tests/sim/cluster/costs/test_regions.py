"""Nodes in several regions, with a delay for each pair of regions."""

from itertools import permutations

import pytest

from makoredis.cluster.log.distance import SAMPLES
from makoredis.consensus.core import ElectionRule
from tests.sim.cluster.world import World, in_turn, replies

DELAYS_MS = {("a", "b"): 10, ("a", "c"): 40, ("b", "c"): 25}


def in_regions(size: int, **settings: object) -> World:
    delays = {way: ms / 1000 for pair, ms in DELAYS_MS.items() for way in permutations(pair)}
    return World(size=size, labels=in_turn(size, region="abc"), region_delay_seconds=delays, **settings)


def write_ms(world: World, node: int) -> int:
    world.run(37)  # at any moment between two ticks
    client = world.send(node, "SET k v")
    world.until(lambda: replies(client))
    return client.waited_ms()


def test_a_commit_takes_the_round_trip_to_the_nearest_region() -> None:
    world = in_regions(3)
    for node, nearest_ms in ((1, 10), (3, 25)):
        world.transfer(world.node(node))
        world.until(world.node(node).group().is_settled)
        taken = [write_ms(world, node) for _ in range(SAMPLES + 10)][SAMPLES:]
        assert all(2 * nearest_ms <= each < 2 * nearest_ms + 5 for each in taken), taken


@pytest.mark.parametrize("rule", ElectionRule, ids=lambda rule: rule.name)
def test_losing_a_region_loses_nothing_acknowledged(rule: ElectionRule) -> None:
    world = in_regions(5, shards=3, election_rule=rule)
    lost = [process for process in world.up() if (process.id - world.leader().id) % 3 == 0]
    clients = [world.send(lost[0].id, f"MSET a{number} 1 b{number} 1 c{number} 1") for number in range(10)]
    clients += [world.send(lost[0].id, f"SET a{number} 1") for number in range(10, 20)]
    world.until(lambda: any(map(replies, clients[:10])))
    acknowledged = [number for number, client in enumerate(clients) if replies(client) == ["OK"]]
    for process in lost:
        world.kill(process)
    survivor = world.up()[0].id
    for number in acknowledged:
        keys = [f"{name}{number}" for name in ("abc" if number < 10 else "a")]
        assert world.ask(survivor, ["MGET", *keys]) == ["1"] * len(keys)
    assert world.ask(survivor, "MSET a 1 b 2 c 3") == "OK"
