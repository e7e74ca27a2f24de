"""An empty majority founds no second cluster while the member with the data shows any sign of life."""

from dataclasses import replace

import pytest

from makoredis.cluster.net.messages import Standing
from tests.sim.cluster.sockets import PeerSocket
from tests.sim.cluster.world import MS, World


def ahead(process):
    process.skew_us = 1000 * MS


def other_secret(process):
    process.settings = replace(process.settings, secret=b"another")


def other_name(process):
    process.settings = replace(process.settings, cluster="another")


def emptied(change=None):
    """Returns a cluster of which nodes 2 and 3 have lost their disks, and are down."""
    world = World()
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
