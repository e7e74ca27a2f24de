"""Keepalives keep a working node in place, and nothing else does."""

import pytest

from tests.sim.cluster.world import MS, World, replies


def terms(world):
    return [process.node.shards.groups[1].core.state.term for process in world.up()]


def failover_ms(world, old):
    began = world.clock.now
    others = [process for process in world.up() if process is not old]
    world.until(lambda: any(process.node.shards.groups[1].is_leader for process in others), 60_000)
    return (world.clock.now - began) // MS


@pytest.mark.parametrize("idle_ms", [0, 15_000])
def test_a_working_leader_stays_and_a_request_waits_for_it(idle_ms):
    world = World()
    world.run(idle_ms)
    before, client = terms(world), world.send(world.follower().id, "INCR a")
    world.leader().work(20_000 * MS)
    world.run(22_000)
    assert replies(client) == [1] and terms(world) == before


def test_a_leader_stays_while_all_its_followers_work():
    world = World()
    leader, before = world.leader(), terms(world)
    for process in world.up():
        if process is not leader:
            process.work(10_000 * MS)
    client = world.send(leader.id, "INCR a")
    world.run(4000)
    assert leader.node.shards.groups[1].is_leader and not client.replies
    world.run(8000)
    assert terms(world) == before


def test_a_frozen_leader_is_replaced_in_the_usual_time_whatever_it_ran():
    world = World()
    leader = world.leader()
    world.ask(leader.id, ["SADD", "large", *map(str, range(20_000))], "SADD small 1 2 3")
    world.ask(leader.id, "SINTER small large")
    leader.pause()
    assert failover_ms(world, leader) < 1500


def test_a_leader_that_freezes_within_long_work_is_replaced_in_the_usual_time():
    world = World()
    leader = world.leader()
    leader.pause()
    leader.node.keepalives.watch(world.clock.now + 5000 * MS)
    assert 5000 < failover_ms(world, leader) < 6500


def test_a_loop_that_spins_is_replaced_after_sixty_timeouts():
    world = World()
    leader = world.leader()
    leader.work(100_000 * MS)
    assert 30_000 < failover_ms(world, leader) < 32_000
