"""A node that a CPU limit throttles gives up its leaderships. A node that its own scripts hold up keeps them."""

from random import Random

import pytest

from tests.sim.cluster.health import health
from tests.sim.cluster.replication.test_slow_node import terms, write_for
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, World


def throttle(process, applies=lambda: True):
    """Lets a process run for 10 ms of every 100."""
    if applies():
        process.pause()
    process.world.clock.after(90 * MS, process.resume)
    process.world.clock.after(100 * MS, lambda: throttle(process, applies))


def test_a_throttled_leader_is_replaced_and_named():
    world = World()
    victim, sound = world.leader(), world.follower().id
    throttle(victim)
    write_for(world, sound, 5)
    assert world.leader() is not victim
    assert f"node {victim.id} is slow" in " ".join(health(world, sound)[1])


def test_leaders_do_not_circle_when_every_leader_is_throttled():
    world = World()
    before = max(terms(world))
    for process in world.up():
        throttle(process, lambda process=process: process.group().is_leader)
    world.run(20_000)
    assert max(terms(world)) <= before + 2


def run_scripts(world, busy, milliseconds, count, monkeypatch):
    """A tick follows each script at once, when the node has read the messages of only some peers."""
    rng, links = Random(1), busy.node.connectivity
    monkeypatch.setattr(links.slowness, "tick", lambda *_: None)  # a simulated script takes no CPU time
    for _ in range(count):
        busy.pause()
        for _ in range(milliseconds // 50):
            world.run(50)
            System.current = busy
            busy.node.keep_alive()
        callers = busy.node.transport.callers
        callers._receive(rng.choice([*callers.by_fd.values()]))
        busy.server.timer.run_if_due()
        busy.resume()
        world.run(rng.choice((1, 1, 1, 250)))


@pytest.mark.sample(1)
@pytest.mark.parametrize(("shards", "milliseconds"), [(1, 2000), (3, 2000), (3, 1600), (3, 3000)])
def test_consecutive_scripts_move_no_leader(shards, milliseconds, monkeypatch):
    world = World(shards=shards, spreads_leaders=True)
    world.run(2000)
    before = terms(world)
    run_scripts(world, world.leader(), milliseconds, 8, monkeypatch)
    world.run(2000)
    assert not [line for each in world.up() for line in each.lines if "no link" in line]
    assert not any(each.node.connectivity.avoided() for each in world.up())
    assert terms(world) == before
