"""A node whose clock jumps expires nothing early, whether it leads or answers from its replica."""

import pytest

from tests.sim.cluster.health import health
from tests.sim.cluster.world import World

HOUR_US = 3600 * 10**6


@pytest.mark.parametrize("leads", [True, False])
def test_keys_keep_their_time_to_live(leads: bool) -> None:
    world = World()
    process = world.member(leads=leads)
    assert world.ask(process.id, "SET key value EX 3600") == "OK"
    world.run(200)
    process.skew_us = 8 * HOUR_US
    assert world.ask(process.id, "READONLY", "GET key") == "value"
    world.run(8000)
    other = next(each for each in world.up() if each is not process)
    assert process.id in other.node.clocks.ahead
    assert 3580 < world.ask(other.id, "TTL key") < 3600
    process.skew_us = 0
    world.run(3000)
    assert 3570 < world.ask(process.id, "TTL key") < 3600


def test_clocks_that_are_all_set_forward_count() -> None:
    world = World()
    assert world.ask(1, "SET key value EX 3600") == "OK"
    for process in world.up():
        process.skew_us = 8 * HOUR_US
    world.run(8000)
    assert world.ask(1, "GET key") is None


def test_a_leader_whose_clock_jumps_back_sets_no_deadline_in_the_past() -> None:
    world = World()
    leader, other = world.leader(), world.follower()
    leader.skew_us = -HOUR_US
    assert world.ask(leader.id, "SET lock mine EX 60") == "OK"
    leader.crash()
    assert 55 < world.ask(other.id, "TTL lock") <= 60


@pytest.mark.parametrize("skew_us", [HOUR_US, -HOUR_US, -(10**6)])
def test_every_node_names_the_wrong_clock(skew_us: int) -> None:
    world = World()
    world.node(2).skew_us = skew_us
    world.run(6000)
    for node in (1, 2):
        named = [reason for reason in health(world, node)[1] if "clock" in reason]
        assert named == [f"the clock is too far {'ahead' if skew_us > 0 else 'behind'} on node 2"]
