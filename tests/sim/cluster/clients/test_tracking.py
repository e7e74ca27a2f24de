"""Client side caching through a node that asks the leader: changes are heard while answers are on their way."""

import re

import pytest

from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client, World, requests

_INVALIDATION = re.compile(rb">2\r\n\$10\r\ninvalidate\r\n\*1\r\n\$1\r\nk\r\n")
_VALUE = re.compile(rb"\$\d+\r\n(\d+)\r\n")


class Reader(Client):
    """A client that believes what it was told: it keeps what it has read until it hears that it changed."""

    def __init__(self, world: World, process: Process) -> None:
        super().__init__(process, [[b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON"]])
        world.run(100)
        self.replies = b""

    def kept(self) -> bytes | None:
        """What it holds of `k` after all that it has heard."""
        value = None
        rest = self.replies
        while rest:
            if found := _INVALIDATION.match(rest):
                value = None
            else:
                found = _VALUE.match(rest)
                assert found is not None, rest
                value = found[1]
            rest = rest[found.end() :]
        return value


@pytest.mark.parametrize("is_leader", [True, False])
def test_no_client_keeps_an_old_value(is_leader: bool) -> None:
    world = World()
    process = world.leader() if is_leader else world.follower()
    reader = Reader(world, process)
    world.message_us = 5000
    for wait_ms in range(8, 20):  # the change is announced to followers some 15 ms after it began
        Client(world.leader(), [[b"SET", b"k", b"%d" % (2 * wait_ms)]])
        world.run(wait_ms)
        reader.say([b"GET", b"k"])
        world.run(500)
        Client(world.leader(), [[b"SET", b"k", b"%d" % (2 * wait_ms + 1)]])
        world.run(500)
        assert reader.kept() is None, wait_ms


def said(world, client, text, milliseconds=600):
    """Returns what a client has received by then."""
    client.say(*requests(text))
    world.run(milliseconds)
    return client.replies


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("text", ["GET k / INCR n", "MULTI / GET k / INCR n / EXEC"])
def test_a_read_from_the_table_of_replies_is_not_kept(text, crashes):
    world = World()
    leader, follower = world.leader(), world.follower()
    world.ask(leader.id, "SET k old")
    reader = Reader(world, follower)
    world.cut((leader.id, follower.id), is_noticed=False)
    said(world, reader, text, 20)
    world.ask(leader.id, "SET k new")
    world.run(20)
    leader.crash() if crashes else world.cut((leader.id, follower.id), (follower.id, leader.id))
    world.heal()
    world.run(4000)
    assert _INVALIDATION.search(reader.replies, reader.replies.index(b"old"))


MOVE = "BLMOVE source k LEFT LEFT 0"
RULE = "TS.CREATE source / TS.CREATE k / TS.CREATERULE source k AGGREGATION sum 10 / TS.ADD source 1 1"


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize(
    ("mode", "other", "texts"),
    [
        ("", "BLPOP k 0", ["MULTI / RPUSH k x / LLEN k / EXEC"]),
        ("", MOVE, ["LLEN k / RPUSH source x"]),
        ("NOLOOP", MOVE, ["LLEN k", "RPUSH source x"]),
        ("BCAST NOLOOP PREFIX k", MOVE, ["LLEN k", "RPUSH source x"]),
        ("", RULE, ["TS.GET k / TS.ADD source 100 1"]),
    ],
)
def test_a_client_hears_of_a_key_that_its_write_changes_without_naming_it(is_leader, mode, other, texts):
    world = World()
    world.send(1, *other.split(" / "))
    client = world.send((world.leader() if is_leader else world.follower()).id, "HELLO 3", f"CLIENT TRACKING ON {mode}")
    world.run(200)
    assert _INVALIDATION.search([said(world, client, text) for text in texts][-1])


@pytest.mark.parametrize("is_leader", [True, False])
def test_no_request_gets_between_a_caching_clients_push_and_its_waiter(is_leader):
    world = World()
    waiter = world.send(1, "BLPOP k 0")
    pusher, popper = (Reader(world, world.leader() if is_leader else world.follower()) for _ in range(2))
    pusher.say(*requests("RPUSH k x"))
    assert said(world, popper, "LPOP k") == b"_\r\n" and waiter.replies.endswith(b"x\r\n")
