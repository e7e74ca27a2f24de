"""A node that is stopped by a signal stalls no other node's clients."""

import pytest

from makoredis.admin.start.stopping import Stopping
from tests.sim.cluster.placement.test_balancer import Placed
from tests.sim.cluster.world import MS, Client, replies

ACROSS = [b"MSET", b"a", b"1", b"b", b"1", b"c", b"1"]


class Looping(Client):
    """Sends its next request when it has a reply."""

    def __init__(self, process):
        self.longest_ms, self._sent_us = 0, process.world.clock.now
        super().__init__(process, [ACROSS])

    def _note(self, data):
        super()._note(data)
        clock = self.process.world.clock
        self.longest_ms = max(self.longest_ms, (clock.now - self._sent_us) // MS)
        clock.after(MS, self._send)

    def _send(self):
        self._sent_us = self.process.world.clock.now
        if self.process.is_up:
            self.say(ACROSS)


def stop(world, *processes):
    """Returns the milliseconds that it took."""
    began = world.clock.now
    for process in processes:
        crash = lambda process=process: world.clock.after(0, process.crash)  # noqa: E731
        process.deliver(lambda process=process, crash=crash: Stopping(process.server, crash).begin())
    world.until(lambda: not any(process.is_up for process in processes))
    return (world.clock.now - began) // MS


@pytest.mark.sample(2)
@pytest.mark.parametrize("factor", [0, 3])
@pytest.mark.parametrize("stopped", [1, 2])
def test_the_other_nodes_clients_do_not_wait(factor, stopped):
    """A request waits for up to three ticks of 50 ms, by their phase, and for no election."""
    world = Placed(3, 3, factor, spreads_leaders=True)
    world.wait(lambda: len(world.leader_counts()) == 3)
    watched, _ = Looping(world.node(3)), Looping(world.node(stopped))
    world.run(50)
    stop(world, world.node(stopped))
    assert world.is_led()
    world.run(700)
    assert watched.longest_ms < 170 and {*replies(watched)} == {"OK"}


def test_no_leadership_returns_to_a_node_that_is_slow_to_stop():
    world = Placed(3, 3, 0, spreads_leaders=True)
    world.wait(lambda: len(world.leader_counts()) == 3)
    slow = world.node(2)
    slow.deliver(lambda: Stopping(slow.server, lambda: None).begin())
    world.run(4000)
    assert 2 not in world.leader_counts()


def test_nodes_that_stop_together_or_without_a_majority_end_in_time():
    world = Placed(3, 3, 0, spreads_leaders=True)
    assert stop(world, world.node(1), world.node(2)) < 1000
    world.send(3, "SET k v")
    assert stop(world, world.node(3)) <= 1600
