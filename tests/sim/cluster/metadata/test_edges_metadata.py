"""Definitions and shared settings reach every kind of node before their reply, by the same rule."""

import pytest

from tests.sim.cluster.world import World, replies

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return %d end)"


def load(number):
    return ["FUNCTION", "LOAD", "REPLACE", LIBRARY % number]


def state(process):
    return dict(process.node.definitions().libraries), set(process.server.acl.users)


def acknowledged_ms(world, node, request):
    client = world.send(node, request)
    world.until(lambda: replies(client))
    assert not isinstance(replies(client)[0], Exception)
    return client.waited_ms()


@pytest.mark.parametrize("node", [1, 2, 3, 4])
def test_a_witness_and_a_removed_node_have_what_is_acknowledged(node):
    world = World(size=4, witnesses=(3,))
    assert world.ask(1, "MAKO REMOVE 4") == "OK"
    world.until(lambda: not world.node(4).node.is_member())
    world.run(2000)
    connected = [each for each in world.up() if each.id == node or world.node(node).node.is_connected(each.id)]
    assert len(connected) >= 3
    for request in (load(1), "ACL SETUSER one on", load(2), "ACL DELUSER one"):
        before = state(world.node(node))
        assert acknowledged_ms(world, node, request) < 200
        assert all(state(each) == state(world.node(node)) != before for each in connected), request


def test_a_restarted_witness_calls_the_library_that_it_missed():
    world = World(witnesses=(3,))
    acknowledged_ms(world, 1, load(1))
    for missed in (None, 2):
        world.node(3).crash()
        if missed:
            acknowledged_ms(world, 1, load(missed))
        world.node(3).start()
        assert world.ask(3, "FCALL f 0") == (missed or 1)
