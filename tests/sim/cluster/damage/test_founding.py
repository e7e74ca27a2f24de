"""An empty majority founds a cluster only on request, and not while the member with the data shows signs of life."""

from dataclasses import replace

import pytest

from makoredis.cluster.net.messages import Standing
from tests.sim.cluster.sockets import PeerSocket
from tests.sim.cluster.world import MS, Network, World, replies


def ahead(process):
    process.skew_us = 1000 * MS


def other_secret(process):
    process.settings = replace(process.settings, secret=b"another")


def other_name(process):
    process.settings = replace(process.settings, cluster="another")


def emptied(change=None, *, founds_with_majority=True):
    """Returns a cluster of which nodes 2 and 3 have lost their disks, and are down."""
    world = World(founds_with_majority=founds_with_majority)
    assert world.ask(1, "SET key value") == "OK"
    for process in (world.node(2), world.node(3)):
        process.crash()
        process.wipe()
        if change is not None:
            change(process)
    return world


def start_both(world):
    world.node(2).start()
    world.node(3).start()
    world.run(8000)
    return [world.node(number).node.identity.standing for number in (2, 3)]


@pytest.mark.sample(3)
@pytest.mark.parametrize("cut", [[], [(1, 2), (1, 3)], [(2, 1), (3, 1)]], ids=["both", "answers", "calls"])
@pytest.mark.parametrize("change", [ahead, other_secret, other_name])
def test_they_wait_for_a_survivor_that_hangs_up_on_them(change, cut):
    world = emptied(change)
    world.cut(*cut)
    assert all(standing < Standing.FOUNDING for standing in start_both(world))
    assert any(("node 1" in line and "may have data" in line) or "admitted" in line for line in world.node(2).lines)


def test_they_wait_for_a_survivor_that_has_not_noticed_their_power_cut(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(PeerSocket, "reset", lambda socket: None)
        world = emptied()
    assert all(standing < Standing.FOUNDING for standing in start_both(world))


def test_they_found_a_cluster_once_nothing_is_at_the_address():
    world = emptied(other_secret)
    start_both(world)
    world.node(1).crash()
    world.until(lambda: world.node(2).node.identity.is_admitted)


def test_by_default_they_wait_for_a_member_that_is_down():
    world = emptied(founds_with_majority=False)
    world.node(1).crash()
    assert start_both(world) == [Standing.EMPTY] * 2
    reader, writer = world.send(2, "GET key"), world.send(3, "SET key other")
    world.run(40_000)
    assert all("CLUSTERDOWN" in str(replies(each)) for each in (reader, writer))
    assert sum("(absent: 1)" in line and "--found-with-majority" in line for line in world.node(2).lines) == 1
    world.node(1).start()
    world.until(lambda: all(world.node(each).node.identity.standing is Standing.REPLACING for each in (2, 3)))


@pytest.mark.parametrize(("size", "settings"), [(5, {}), (3, {"witnesses": (3,)}), (4, {"replication_factor": 3})])
def test_a_new_cluster_waits_for_its_last_first_member(size, settings):
    world = World.__new__(World)
    Network.__init__(world, 1, size, **settings)
    for number in range(1, size):
        world.node(number).start()
    world.run(8000)
    assert {each.node.identity.standing for each in world.up()} == {Standing.EMPTY}
    world.node(size).start()
    world.until(world.is_led)
    assert world.ask(1, "SET key value") == "OK"
