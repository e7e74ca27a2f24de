"""How many syncs a write waits for in a row, and that it waits only for the fastest majority."""

from functools import partial
from statistics import median

import pytest

from tests.sim.cluster.world import MS, World, replies

SYNC_MS = 8


def set_sync_time(process, milliseconds):
    disk = process.node.disk
    disk.is_quick, disk.average_write_seconds = False, milliseconds / 1000
    process.disk_us = (950 * milliseconds, 1050 * milliseconds)


def on_volumes(**settings):
    world = World(**settings)
    for process in world.up():
        set_sync_time(process, SYNC_MS)
    return world


def median_syncs(world, command):
    """Sends a request of a new client every millisecond on average, and returns the median wait in sync times."""
    clients, rng = [], world.rng

    def send(number):
        clients.append(world.send(rng.choice(world.members), command.replace("#", str(number))))

    for number in range(200):
        world.clock.after(rng.randrange(200 * MS), partial(send, number))
    world.run(200)
    world.until(lambda: all(client.replies for client in clients))
    assert {replies(client)[0] for client in clients} == {"OK"}
    return median(client.waited_ms() for client in clients) / SYNC_MS


@pytest.mark.parametrize("size, shards", [(1, 1), (1, 3), (3, 1), (3, 3)])
def test_a_write_waits_for_the_sync_under_way_and_its_own(size, shards):
    assert median_syncs(on_volumes(size=size, shards=shards), "SET k# v") < 2


def test_a_write_across_shards_also_waits_for_its_round():
    assert median_syncs(on_volumes(shards=3), "MSET {a}# v {b}# v") < 3.5


@pytest.mark.parametrize("leads", [True, False])
def test_one_slow_disk_costs_no_write_its_time(leads):
    world = on_volumes()
    set_sync_time(world.member(leads=leads), 70)
    assert median_syncs(world, "SET k# v") < 2
