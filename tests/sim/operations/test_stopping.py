"""A node that is stopping stalls no other node's clients."""

from unittest.mock import Mock

import pytest

from makoredis.health.readiness import Readiness
from makoredis.server.net.stop.sequence import STOP_SECONDS
from tests.sim.cluster.placement.test_balancer import Placed
from tests.sim.cluster.world import MS, Client, World, replies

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
        process.server.stop.on_end = lambda process=process: world.clock.after(0, process.crash)
        process.deliver(process.server.stop.begin)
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
    world.until(world.is_led, 20)  # the planner may be moving a leadership between the other two
    world.run(700)
    assert watched.longest_ms < 170 and {*replies(watched)} == {"OK"}


def test_no_leadership_returns_to_a_node_that_is_slow_to_stop():
    world = Placed(3, 3, 0, spreads_leaders=True)
    world.wait(lambda: len(world.leader_counts()) == 3)
    slow = world.node(2)
    slow.server.stop.on_end = lambda: None
    slow.deliver(slow.server.stop.begin)
    world.run(4000)
    assert 2 not in world.leader_counts()


def test_nodes_that_stop_together_or_without_a_majority_end_in_time():
    world = Placed(3, 3, 0, spreads_leaders=True)
    assert stop(world, world.node(1), world.node(2)) < 1000
    world.send(3, "SET k v")
    assert stop(world, world.node(3)) <= 1600


def slow_reader(world, process):
    """Returns a client that takes one byte of a long reply now and then, and so never counts as stalled."""
    world.ask(process.id, "SETRANGE big 100000 x")
    client, reads_at = world.send(process.id), [0]

    def send(data):
        if world.clock.now < reads_at[0]:
            raise BlockingIOError
        reads_at[0] = world.clock.now + 500 * MS
        return 1

    client.socket.send, client.socket.events = send, lambda: bool(client.socket.input)
    client.say([b"GET", b"big"])
    world.run(50)
    return client


@pytest.mark.parametrize("can_transfer", [True, False])
def test_a_slow_reader_holds_up_no_other_node_and_only_until_the_deadline(can_transfer):
    world = World()
    leader, watched = world.leader(), Looping(world.follower())
    if not can_transfer:
        leader.group().transfer_leadership = Mock()
    slow_reader(world, leader)
    leader.server.stop.on_end = ended = Mock()
    operator = world.send(leader.id, "SHUTDOWN")
    world.run(int(1000 * STOP_SECONDS) - 100)
    before = len(watched.replies)
    world.run(50)
    assert watched.longest_ms < 170 and len(watched.replies) > before and {*replies(watched)} == {"OK"}
    assert leader.group().is_leader != can_transfer and not ended.called and not operator.session.closing_reason
    world.run(200)
    assert ended.called


def test_clients_are_told_before_they_are_closed():
    world = World()
    leader, follower = world.leader(), world.follower()
    listener, readiness = world.send(leader.id, "SUBSCRIBE +switch-master"), Readiness(leader.server)
    world.run(500)
    assert not readiness.obstacle()
    leader.server.stop.on_end = Mock()
    leader.deliver(leader.server.stop.begin)
    world.run(200)
    assert readiness.obstacle() == "this node is stopping"
    assert replies(listener)[-1][:2] == ["message", "+switch-master"] and not listener.session.closing_reason
    for asked in (leader, follower):
        shown = world.ask(asked.id, "SENTINEL REPLICAS makoredis")
        assert sorted(each[each.index("flags") + 1] for each in shown) == ["s_down,slave,disconnected", "slave"]
        assert len(world.ask(asked.id, "CLUSTER SLOTS")[0][2:]) == 2
    world.run(500)
    assert listener.session.closed_reason == "shutdown"


def test_shutdown_save_is_refused_if_its_dump_fails_while_the_node_still_serves(tmp_path, monkeypatch):
    world = World()
    process = world.follower()
    process.server.config.redis_directory, process.server.stop.on_end = tmp_path, Mock()
    monkeypatch.setattr("os.fork", Mock(side_effect=OSError(12, "Cannot allocate memory")))
    monkeypatch.setattr("makoredis.base.console.log", Mock())  # the simulation fails at a logged error
    operator = world.send(process.id, "SHUTDOWN SAVE")
    world.run(2000)
    assert "Errors trying to SHUTDOWN" in str(replies(operator)) and not process.server.stop.has_begun
    assert world.ask(process.id, "SET key 1") == "OK" and not process.server.stop.on_end.called


def test_a_drained_node_is_not_ready():
    world = World()
    readiness = Readiness(world.node(2).server)
    for command, obstacle in (("DRAIN", "this node is drained; `makoctl undrain 2` ends that"), ("UNDRAIN", "")):
        world.ask(1, f"MAKO {command} 2")
        world.run(500)
        assert readiness.obstacle() == obstacle


@pytest.mark.parametrize("size", [1, 3])
def test_a_pipeline_that_has_arrived_is_answered_whole(size):
    world = World(size=size)
    process = world.node(size)
    client = world.send(size, *["INCR n", "CLIENT ID"] * 150)
    world.message_us = 1500
    world.until(lambda: client.replies)
    stop(world, process)
    assert len(replies(client)) == 300


def test_a_transaction_is_not_cut_in_two():
    world = World()
    process = world.follower()
    process.server.stop.on_end = Mock()
    client = world.send(process.id, "MULTI")
    process.deliver(process.server.stop.begin)
    for command in [[b"INCR", b"n"]] * 6 + [[b"EXEC"]]:
        world.run(100)
        client.say(command)
    world.run(20)
    assert replies(client)[-1] == [1, 2, 3, 4, 5, 6] and client.session.closed_reason == "shutdown"
