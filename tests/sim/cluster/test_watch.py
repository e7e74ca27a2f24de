"""WATCH where it is no matter of course whether a key has changed."""

import pytest

from makoredis.base.ids import Term
from makoredis.cluster.net.messages import Leads
from tests.sim.cluster.test_blocking import Waiter, World
from tests.sim.cluster.test_own_order import replies, say

GUARDED = [[b"MULTI"], [b"SET", b"k", b"guarded"], [b"EXEC"]]


def test_a_transaction_is_guarded_whatever_the_node_knows_of_terms() -> None:
    """It knows the leader from hearsay: it is no member, or the leader has not spoken to it yet."""
    world = World()
    leader, here = world.leader(), world.follower()
    leads = Leads(leader.id, leader.node.host.term)
    host = here.node.host
    host.term, host.leader = Term(0), None
    here.deliver(lambda: here.server.forwarding.peer_message(leader.id, leads))
    client = Waiter(world, here, [[b"WATCH", b"k"]])
    world.run(100)
    Waiter(world, leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    server, session = here.server, next(iter(here.server.by_id.values()))
    here.deliver(lambda: server.reactor._run_parsed(session, GUARDED))
    world.run(100)
    assert b"".join(data for _, data in client.answers) == b"+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n"
    here.deliver(lambda: server.reactor._run_parsed(session, [[b"WATCH", b"k"], *GUARDED]))
    world.run(100)
    assert client.answers[-1][1].endswith(b"*1\r\n+OK\r\n")


@pytest.mark.parametrize("stale", [[0], [1], [0, 1]])
def test_a_key_past_its_deadline_is_none_in_an_exchange_of_databases(stale: list[int]) -> None:
    world = World()
    leader = world.leader()
    leader.server.expiry.is_on = False
    for number in stale:
        Waiter(world, leader, [[b"SELECT", b"%d" % number], [b"SET", b"k", b"old", b"PX", b"1"]])
    world.run(100)
    client = Waiter(world, leader, [[b"WATCH", b"k"], [b"SWAPDB", b"0", b"1"], [b"MULTI"], [b"PING"], [b"EXEC"]])
    world.run(100)
    assert client.answers[-1][1].endswith(b"+QUEUED\r\n*1\r\n+PONG\r\n")


@pytest.mark.parametrize("end", [[[b"DISCARD"]], [[b"NOSUCH"], [b"EXEC"]], [[b"RESET"]]])
def test_what_was_watched_for_a_discarded_transaction_does_not_count(end: list[list[bytes]]) -> None:
    world = World()
    leader, here = world.leader(), world.follower()
    client = Waiter(world, here, [[b"WATCH", b"k"], [b"MULTI"], *end])
    world.run(100)
    assert not leader.server.watches.keys
    Waiter(world, leader, [[b"SET", b"k", b"changed"]])
    world.run(100)
    say(here, client, [b"WATCH", b"k"], *GUARDED)
    world.run(100)
    assert replies(client).endswith(b"*1\r\n+OK\r\n")
