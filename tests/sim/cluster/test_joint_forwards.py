"""Equal requests of many clients of a follower go to the leader together; each is its client's own all the same."""

from collections.abc import Callable

import pytest
from makoredis.server.equal_requests import MESSAGE_BYTES_MAX

from makoredis.base.ids import NodeId
from tests.sim.cluster.chaos import World, encode_request
from tests.sim.cluster.node import Process
from tests.sim.cluster.test_blocking import Waiter
from tests.sim.cluster.test_series import MS, answers, node, rest

CLIENTS = 10
PUSHES = [[b"RPUSH", b"k0", b"%d" % number] for number in range(CLIENTS)]
LENGTHS = [b":%d\r\n" % length for length in range(1, CLIENTS + 1)]


@pytest.fixture
def world() -> World:
    world = World(1, clients=0)
    world._run_until(2000 * MS)
    Waiter(world, node(world, leads=True), [[b"GET", b"k0"]])  # type: ignore[arg-type]
    rest(world, 100)  # now it has a lease
    return world


class Crowd:
    """Clients of one node that send something at the same moment."""

    def __init__(self, world: World, process: Process, count: int = CLIENTS) -> None:
        self.process = process
        self.clients = [Waiter(world, process, []) for _ in range(count)]  # type: ignore[arg-type]

    def say(self, requests: list[list[bytes]]) -> None:
        """Each client one of these."""
        self.process.deliver(lambda: self._read(requests))

    def _read(self, requests: list[list[bytes]]) -> None:
        reactor = self.process.server.reactor
        for client, request in zip(self.clients, requests):
            client.socket.input += encode_request(request)
            reactor._readable(client.session, reactor._gathered)

    def answers(self) -> list[bytes]:
        return [answers(client) for client in self.clients]


def forwarded(process: Process) -> int:
    return process.server.forwarding.forwarded_count


def until(world: World, is_so: Callable[[], object]) -> None:
    """Goes on until something is so."""
    end = world.clock.now + 1000 * MS
    while not is_so():
        assert world.clock.next_at < end
        world.clock.run_next()


def test_one_message_and_one_record(world: World) -> None:
    crowd = Crowd(world, node(world, leads=False))
    crowd.say(PUSHES)
    rest(world, 1000)
    assert crowd.answers() == LENGTHS
    assert forwarded(crowd.process) == 1
    assert not crowd.process.server.forwarding.is_waiting()
    tables = [process.node.host.executor.requests for process in world.processes.values()]
    names = [(crowd.process.node.incarnation, client.session.id, 1) for client in crowd.clients]
    assert [[table.find(*name) for name in names] for table in tables] == [LENGTHS] * 3


def test_reads(world: World) -> None:
    crowd = Crowd(world, node(world, leads=False))
    crowd.say(PUSHES)
    rest(world, 1000)
    crowd.say([[b"LLEN", b"k0"]] * CLIENTS)
    rest(world, 1000)
    crowd.say([[b"EXISTS", b"k%d" % (place % 2)] for place in range(CLIENTS)])
    rest(world, 1000)
    more = [b":%d\r\n:%d\r\n" % (CLIENTS, place % 2 == 0) for place in range(CLIENTS)]
    assert crowd.answers() == [length + follow for length, follow in zip(LENGTHS, more)]
    assert forwarded(crowd.process) == 3


def test_a_client_that_says_more_meanwhile_is_answered_in_order(world: World) -> None:
    crowd = Crowd(world, node(world, leads=False))
    crowd.say(PUSHES)
    until(world, lambda: forwarded(crowd.process))
    crowd.say([[b"PING"], [b"RPUSH", b"k1", b"x"], [b"LLEN", b"k0"]])
    rest(world, 1000)
    more = [b"+PONG\r\n", b":1\r\n", b":%d\r\n" % CLIENTS]
    assert crowd.answers() == [length + follow for length, follow in zip(LENGTHS, more)] + LENGTHS[3:]


def test_who_goes_away_takes_nobody_along(world: World) -> None:
    crowd = Crowd(world, node(world, leads=False))
    crowd.say(PUSHES)
    until(world, lambda: forwarded(crowd.process))
    gone = crowd.clients[0]
    crowd.process.deliver(lambda: crowd.process.server.reactor.close(gone.session, "gone"))
    rest(world, 1000)
    assert crowd.answers() == [b"", *LENGTHS[1:]]
    assert not crowd.process.server.forwarding.is_waiting()


def test_they_are_asked_again_when_the_leader_is_lost(world: World) -> None:
    """It has executed them, and its answers are lost."""
    leader = node(world, leads=True)
    crowd = Crowd(world, node(world, leads=False))
    others = [each for each in world.processes if each != leader.id]
    crowd.say(PUSHES)
    until(world, lambda: leader.node.host.executor.pending_count)
    world.cuts |= {pair for other in others for pair in ((leader.id, other), (other, leader.id))}
    for other in others:
        leader.transport.hang_up(NodeId(other))
    rest(world, 5000)
    assert not crowd.process.server.forwarding.is_waiting()
    assert sorted(crowd.answers()) == sorted(LENGTHS)
    world._heal()
    rest(world, 5000)
    assert sorted(world._final()[b"k0"]) == [b"%d" % number for number in range(CLIENTS)]


@pytest.mark.parametrize("command", [b"RPUSH", b"LLEN"])
def test_each_of_them_is_told_of_a_refusal(world: World, command: bytes) -> None:
    node(world, leads=True).node.full_disk.refusal = "MISCONF no room"
    crowd = Crowd(world, node(world, leads=False))
    crowd.say(PUSHES if command == b"RPUSH" else [[b"LLEN", b"k0"]] * CLIENTS)
    rest(world, 1000)
    assert crowd.answers() == [b"-MISCONF no room\r\n" if command == b"RPUSH" else b":0\r\n"] * CLIENTS


def test_what_is_wrong_concerns_its_client_alone(world: World) -> None:
    crowd = Crowd(world, node(world, leads=False))
    crowd.say([[b"SET", b"k1", b"x"]])
    rest(world, 100)
    crowd.say([[b"RPUSH", b"k%d" % (number == 3), b"y"] for number in range(CLIENTS)])
    rest(world, 1000)
    wrong = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
    assert crowd.answers() == [b"+OK\r\n" + LENGTHS[0], *LENGTHS[1:3], wrong, *LENGTHS[3:-1]]


def test_what_is_long_goes_in_several_messages(world: World) -> None:
    count, value = 60, bytes(15_000)
    crowd = Crowd(world, node(world, leads=False), count)
    crowd.say([[b"SET", b"k%d" % number, value] for number in range(count)])
    rest(world, 1000)
    assert crowd.answers() == [b"+OK\r\n"] * count
    assert forwarded(crowd.process) == 1 + count * len(value) // MESSAGE_BYTES_MAX
    crowd.say([[b"GET", b"k%d" % number] for number in range(count)])
    rest(world, 1000)
    reply = b"$%d\r\n%s\r\n" % (len(value), value)
    assert [each[5:] for each in crowd.answers()] == [reply] * count
