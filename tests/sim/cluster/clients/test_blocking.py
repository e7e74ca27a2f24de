"""A client that waits for a key keeps what is left of its time when the leader moves."""

import pytest

from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client, World

SUBSCRIBED = b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"


def unblock(world: World, process: Process) -> bytes:
    """CLIENT UNBLOCK for the node's first client, by another one. Returns what that is answered."""
    number = b"%d" % min(process.server.by_id)
    other = Client(process, [[b"CLIENT", b"UNBLOCK", number, b"ERROR"]])
    world.run(500)
    return other.replies


@pytest.mark.parametrize("client_is_local", [True, False])
def test_the_time_goes_on_when_the_leader_moves(client_is_local: bool) -> None:
    world = World()
    process, other = (world.leader(), world.follower()) if client_is_local else (world.follower(), world.leader())
    waiter = Client(process, [[b"BLPOP", b"k", b"5"]])
    world.run(2000)
    world.transfer(world.follower())
    world.run(1000)
    world.transfer(world.follower())
    world.run(1500)
    assert not waiter.replies
    world.run(3000)
    assert waiter.replies == b"*-1\r\n"
    assert 5000 <= waiter.waited_ms() < 5500
    assert other.is_up


@pytest.mark.parametrize("mode", [b"SKIP", b"OFF"])
def test_who_wants_no_answer_gets_none_when_the_leader_moves(mode: bytes) -> None:
    world = World()
    process = world.leader()
    requests = [[b"CLIENT", b"REPLY", mode], [b"BLPOP", b"k", b"0"], [b"CLIENT", b"REPLY", b"ON"], [b"PING"]]
    waiter = Client(process, requests)
    world.run(500)
    world.transfer(world.follower())
    world.run(1000)
    assert not waiter.replies
    Client(process, [[b"RPUSH", b"k", b"a"]])
    world.run(500)
    assert waiter.replies == b"+OK\r\n+PONG\r\n"


def test_the_time_goes_on_when_the_leader_dies() -> None:
    world = World()
    waiter = Client(world.follower(), [[b"BLPOP", b"k", b"5"]])
    world.run(2000)
    world.leader().crash()
    world.run(2500)
    assert not waiter.replies
    world.run(4000)
    assert 5000 <= waiter.waited_ms() < 5500


def test_a_request_behind_one_that_waits_has_all_of_its_time() -> None:
    world = World()
    waiter = Client(world.follower(), [[b"BLPOP", b"a", b"2"], [b"BLPOP", b"b", b"3"]])
    world.run(1000)
    world.transfer(world.follower())
    world.run(2000)
    world.transfer(world.follower())
    world.run(5000)
    assert waiter.replies == b"*-1\r\n*-1\r\n"
    assert 5000 <= waiter.waited_ms() < 5500


@pytest.mark.parametrize("client_is_local", [True, False])
def test_who_has_waited_for_a_key_is_told_when_it_changes(client_is_local: bool) -> None:
    """Though it was told of an earlier change while it waited."""
    world = World()
    process = world.leader() if client_is_local else world.follower()
    Client(process, [[b"XADD", b"s", b"1", b"f", b"v"]])
    world.run(500)
    wait = [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"s", b"$"]
    waiter = Client(process, [[b"HELLO", b"3"], [b"CLIENT", b"TRACKING", b"ON"], wait])
    world.run(500)
    for request in ([b"XDEL", b"s", b"1"], [b"XADD", b"s", b"2", b"f", b"v"], [b"XADD", b"s", b"3", b"f", b"v"]):
        Client(process, [request])
        world.run(500)
    _, value, behind = waiter.replies.partition(b"$1\r\nf\r\n$1\r\nv\r\n")
    assert value and behind == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\ns\r\n"


UNBLOCKED = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"


@pytest.mark.parametrize("client_is_local", [True, False])
def test_a_client_of_any_node_is_unblocked_and_only_once(client_is_local: bool) -> None:
    world = World()
    process = world.leader() if client_is_local else world.follower()
    world.message_us = 80_000  # more than the time after which the leader is told again
    waiter = Client(process, [[b"BLPOP", b"a", b"0"], [b"BLPOP", b"b", b"0"]])
    world.run(500)
    assert unblock(world, process) == b":1\r\n"
    assert waiter.replies == UNBLOCKED
    assert unblock(world, process) == b":1\r\n"
    assert waiter.replies == 2 * UNBLOCKED
    assert unblock(world, process) == b":0\r\n"
    assert process.server.stats.errors == {"UNBLOCKED": 2}


def test_a_client_is_unblocked_though_the_leader_dies() -> None:
    world = World()
    process = world.follower()
    waiter = Client(process, [[b"BLPOP", b"a", b"0"]])
    world.run(500)
    world.leader().crash()
    assert world.ask(process.id, f"CLIENT UNBLOCK {waiter.session.id} ERROR") == 1
    world.run(5000)
    assert waiter.replies == UNBLOCKED


@pytest.mark.parametrize("client_is_local", [True, False])
def test_who_waits_for_a_key_that_its_user_has_lost_gets_nothing(client_is_local: bool) -> None:
    world = World()
    process = world.leader() if client_is_local else world.follower()
    Client(process, [[b"ACL", b"SETUSER", b"carl", b"on", b"nopass", b"+@all", b"~*"]])
    world.run(100)
    waiters = [Client(process, [[b"AUTH", b"carl", b""], [b"BLPOP", key, b"0"]]) for key in (b"a", b"b")]
    world.run(500)
    Client(process, [[b"ACL", b"SETUSER", b"carl", b"resetkeys", b"~b"]])
    world.run(500)
    Client(process, [[b"RPUSH", b"a", b"secret"], [b"RPUSH", b"b", b"1"]])
    world.run(500)
    lost, kept = (waiter.replies.removeprefix(b"+OK\r\n") for waiter in waiters)
    assert lost.startswith(b"-NOPERM ")
    assert kept == b"*2\r\n$1\r\nb\r\n$1\r\n1\r\n"


@pytest.mark.parametrize("moves", [False, True])
def test_what_concerns_the_connection_waits_behind_it(moves: bool) -> None:
    """As on the leader: nobody is subscribed before it is his turn."""
    world = World()
    process = world.leader() if moves else world.follower()
    waiter = Client(process, [[b"BLPOP", b"k", b"0"], [b"SUBSCRIBE", b"c"], [b"PING"]])
    world.run(500)
    if moves:
        world.transfer(world.follower())
        world.run(1000)
    assert not waiter.session.subscription_count() and not waiter.replies
    for request in ([b"PUBLISH", b"c", b"early"], [b"RPUSH", b"k", b"a"]):
        Client(process, [request])
        world.run(500)
    assert waiter.replies == b"*2\r\n$1\r\nk\r\n$1\r\na\r\n" + SUBSCRIBED + b"*2\r\n$4\r\npong\r\n$0\r\n\r\n"
