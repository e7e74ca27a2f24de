"""WATCH where it is no matter of course whether a key has changed."""

import pytest

from tests.sim.cluster.world import Client, World, replies

GUARDED = [[b"MULTI"], [b"SET", b"k", b"guarded"], [b"EXEC"]]


def test_a_transaction_is_guarded_across_a_change_of_leaders() -> None:
    world = World()
    leader, here = world.leader(), world.follower()
    client = Client(here, [[b"WATCH", b"k"]])
    world.run(100)
    Client(leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    world.transfer(here)
    client.say(*GUARDED)
    world.run(200)
    assert client.replies == b"+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n"
    client.say([b"WATCH", b"k"], *GUARDED)
    world.run(100)
    assert client.replies.endswith(b"*1\r\n+OK\r\n")


@pytest.mark.parametrize("stale", [[0], [1], [0, 1]])
def test_a_key_past_its_deadline_is_none_in_an_exchange_of_databases(stale: list[int]) -> None:
    world = World()
    leader = world.leader()
    leader.server.expiry.is_on = False
    for number in stale:
        Client(leader, [[b"SELECT", b"%d" % number], [b"SET", b"k", b"old", b"PX", b"1"]])
    world.run(100)
    client = Client(leader, [[b"WATCH", b"k"], [b"SWAPDB", b"0", b"1"], [b"MULTI"], [b"PING"], [b"EXEC"]])
    world.run(100)
    assert client.replies.endswith(b"+QUEUED\r\n*1\r\n+PONG\r\n")


@pytest.mark.parametrize("is_leader", [True, False])
@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "not deleted yet"])
@pytest.mark.parametrize(("lifetime_ms", "holds"), [(b"1", True), (b"150", False), (b"9000", True)])
def test_a_watch_ends_if_its_key_expires_after_it(
    lifetime_ms: bytes, holds: bool, is_deleted: bool, is_leader: bool
) -> None:
    world = World()
    expiry = world.leader().server.expiry
    expiry.is_on = False
    client = Client(world.member(leads=is_leader), [[b"SET", b"k", b"old", b"PX", lifetime_ms]])
    world.run(100)
    client.say([b"WATCH", b"k"])
    world.run(20)
    expiry.is_on = is_deleted
    world.run(200)
    client.say(*GUARDED)
    world.run(100)
    assert replies(client)[-1] == (["OK"] if holds else None)


@pytest.mark.parametrize("end", [[[b"DISCARD"]], [[b"NOSUCH"], [b"EXEC"]], [[b"RESET"]]])
def test_what_was_watched_for_a_discarded_transaction_does_not_count(end: list[list[bytes]]) -> None:
    world = World()
    leader, here = world.leader(), world.follower()
    client = Client(here, [[b"WATCH", b"k"], [b"MULTI"], *end])
    world.run(100)
    Client(leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    client.say([b"WATCH", b"k"], *GUARDED)
    world.run(100)
    assert client.replies.endswith(b"*1\r\n+OK\r\n")
