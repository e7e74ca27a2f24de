"""Clients that wait in an outage: what they cost, how long they wait, and in which order they are served afterwards."""

import sys
from statistics import median

import pytest

from makoredis.server.execute.leader import Leader
from makoredis.server.execute.waiters import Waiters
from makoredis.server.net import reactor
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World, replies

WAITERS = 400


def lose_majority(world, fault="crash"):
    """Leaves node 1 alone."""
    for number in (2, 3):
        getattr(world.node(number), fault)()
    world.run(1500)


def lines_during(world, milliseconds):
    """Returns how many of the server's lines run meanwhile."""
    lines, before = [], sys.gettrace()

    def count(frame, event, argument):
        lines.append(event)
        return count

    def trace(frame, event, argument):
        name = frame.f_code.co_filename
        return count if "/makoredis/server/" in name or name.endswith("replicated.py") else None

    sys.settrace(trace)
    try:
        world.run(milliseconds)
    finally:
        sys.settrace(before)
    return len(lines)


def check_cost(world, command, disturb=lambda: None, then=lambda: None):
    clients = [world.send(1, command.format(n=number)) for number in range(WAITERS)]
    world.run(200)
    disturb()
    check_clients(world, clients, then)


def check_clients(world, clients, then=lambda: None):
    """The usual tick runs less than one line for each waiting client. A sweep may visit them once a second."""

    def usual_tick():
        counts = []
        for _ in range(11):
            then()
            counts.append(lines_during(world, 50))
        return median(counts)

    crowded = usual_tick()
    assert not any(client.replies or client.session.closed_reason for client in clients)
    for client in clients[1:]:
        client.close()
    world.run(200)
    assert crowded - usual_tick() < WAITERS


@pytest.mark.parametrize("command", ["GET c{n}", "BLPOP q{n} 0", "MSET {{b}}{n} 1 {{c}}{n} 1", "SUBSCRIBE news{n}"])
def test_no_tick_looks_at_the_clients_that_wait_for_a_leader(command):
    world = SpreadWorld()
    lose_majority(world)
    check_cost(world, command)


def test_nor_at_blocked_clients_whose_shard_is_lost():
    world = SpreadWorld(replication_factor=1)
    check_cost(world, "BLPOP {{b}}{n} {{c}}{n} 0", lambda: (world.node(2).crash(), world.run(3000)))


def test_nor_at_those_of_a_restarted_node():
    world = SpreadWorld()
    lose_majority(world)
    world.node(1).crash()
    world.node(1).start()
    world.run(500)
    check_cost(world, "GET c{n}")


def test_nor_at_the_requests_behind_writes_that_were_given_up():
    world = SpreadWorld(replication_factor=1)
    world.ask(1, "CONFIG SET request-timeout-ms 3000")
    world.node(2).crash()
    clients = [world.send(1, f"SET {{c}}{number} 1") for number in range(WAITERS)]
    world.run(3500)
    assert len(world.node(1).server.requests.fences.open) == WAITERS
    for number, client in enumerate(clients):
        client.replies = b""
        client.say([b"MSET", b"{b}%d" % number, b"1", b"{c}%d" % number, b"1"])
    check_clients(world, clients)


def test_nor_at_those_that_wait_for_a_long_command():
    world = SpreadWorld()
    world.node(2).work(20_000 * MS)
    check_cost(world, "MSET {{b}}{n} 1 {{c}}{n} 1", lambda: world.run(3500))


def test_a_new_wait_for_replicas_does_not_repeat_the_questions_of_the_others():
    world = SpreadWorld()
    world.node(3).crash()
    world.run(2000)
    world.ask(1, "MSET a 1 b 1 c 1")
    check_cost(world, "WAIT 2 0", then=lambda: world.send(1, "WAIT 2 150"))


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_subscribers_that_have_left_are_closed(fault):
    world = SpreadWorld()
    lose_majority(world, fault)
    left = [world.send(1, command) for command in ("SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news")]
    staying = world.send(1, "SUBSCRIBE news")
    world.run(100)
    for client in left:
        client.say()
    world.run(1200)
    assert all(client.session.closed_reason and not client.replies for client in left)
    assert staying.session.closed_reason is None


def test_a_half_closed_subscriber_is_answered_over_slow_links():
    world = SpreadWorld()
    world.message_us = 40 * MS
    clients = []
    for _ in range(15):
        clients.append(world.send(1, "SUBSCRIBE news"))
        clients[-1].say()
        world.run(70)
    world.run(1000)
    assert all(replies(client) == [["subscribe", "news", 1]] for client in clients)


def test_a_pipeline_beyond_the_read_ahead_waits_for_one_timeout(monkeypatch):
    monkeypatch.setattr(reactor, "WINDOW_BYTES", 100_000)
    world = World()
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    lose_majority(world)
    client = world.send(1, *[["SET", "key", "v" * 1000]] * 1000)
    world.run(2500)
    assert len(replies(client)) == 1000 and all(str(reply).startswith("CLUSTERDOWN") for reply in replies(client))
    world.run(1500)
    client.say([b"SET", b"key", b"later"])
    for number in (2, 3):
        world.node(number).start()
    world.run(2000)
    assert replies(client)[1000:] == ["OK"], "a command behind a pause has a timeout of its own"


def test_a_client_that_never_pauses_is_served_when_the_leader_is_back(monkeypatch):
    monkeypatch.setattr(reactor, "WINDOW_BYTES", 100_000)
    world = World()
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    lose_majority(world)
    client = world.send(1, *[["SET", "key", "v" * 1000]] * 500)
    for step in range(100):
        client.say([b"INCR", b"count"])
        world.run(50)
        for number in (2, 3) if step == 45 else ():
            world.node(number).start()
    assert replies(client)[-1] == world.ask(1, "INCRBY count 0") > 10 and not client.session.has_overdue_input


def jobs_after(world, fault, command):
    """Has workers of nodes 1 and 3 block in turn on shard 2. Returns the jobs that they get after a fault."""
    workers = []
    for number in range(6):
        workers.append(world.send(1 if number % 2 else 3, command))
        world.run(20)
    world.run(200)
    fault(world)
    world.run(3000)
    for number in range(6):
        world.ask(1, f"RPUSH c {number}")
    world.run(500)
    return [int(replies(worker)[0][1]) for worker in workers]


FAULTS = {
    "failover": lambda world: world.node(2).crash(),
    "transfer": lambda world: world.transfer(world.node(3), 2),
    "connection": lambda world: world.node(3).hang_up(2),
}


@pytest.mark.parametrize("command", ["BLPOP c 0", "BLPOP b c 0"])
@pytest.mark.parametrize("fault", FAULTS)
def test_blocked_clients_keep_their_order_through_a_fault(fault, command):
    assert jobs_after(SpreadWorld(), FAULTS[fault], command) == [*range(6)]


def test_a_leader_that_ignores_arrival_times_is_noticed(monkeypatch):
    monkeypatch.setattr(Waiters, "backdate", lambda self, origin, sequence, waited_us: None)
    assert jobs_after(SpreadWorld(), FAULTS["failover"], "BLPOP b c 0") != [*range(6)]


def test_a_pipeline_with_watches_waits_for_one_timeout():
    world = World()
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    lose_majority(world)
    client = world.send(1, "WATCH key", "MULTI", "SET key 1", "EXEC")
    world.run(100)
    for line in ["WATCH key", "MULTI", "SET key 1", "EXEC"] * 4:
        client.say(line.encode().split())
    world.run(2400)
    assert len(replies(client)) == 20 and all(str(reply).startswith("CLUSTERDOWN") for reply in replies(client)[::4])
    assert all(str(reply).startswith(("CLUSTERDOWN", "EXECABORT")) for reply in replies(client)[3::4])


def test_a_long_pipeline_waits_for_one_timeout_at_a_leader_that_is_heard_but_stuck(monkeypatch):
    monkeypatch.setattr(reactor, "WINDOW_BYTES", 100_000)
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    with monkeypatch.context() as stuck:
        stuck.setattr(Leader, "run", lambda self, batch: None)
        client = world.send(1, *[["SET", "c", "v" * 1000]] * 1000)
        for _ in range(70):
            client.say([b"INCR", b"{c}count"])
            world.run(50)
        assert len(replies(client)) == 1070
    world.node(1).hang_up(2)  # so the fence is sent again
    for _ in range(40):
        client.say([b"INCR", b"{c}count"])
        world.run(50)
    assert replies(client)[-1] == world.ask(1, "INCRBY {c}count 0") > 10 and not client.session.has_overdue_input
