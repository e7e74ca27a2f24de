"""A request that is held after its admission keeps its timeout, its modes and its tie to its connection."""

import pytest

from makoredis.server.net.stop.departure import Departure
from makoredis.server.net.stop.sequence import Save
from makoredis.server.sessions.wait import Wait
from tests.sim.cluster.metadata.test_authority import LAG_MS, change, lag, led_by_one
from tests.sim.cluster.world import World, replies, requests

PAUSE = "CLIENT PAUSE 60000 WRITE"


def blocked_in_a_pause(command, shards=1, before=()):
    """Returns a world and a worker at node 3, whose leaders have moved during a pause."""
    world = led_by_one(shards)
    worker = world.send(3, *before, command)
    world.until(lambda: len(replies(worker)) == len(before))
    world.run(100)
    change(world, PAUSE)
    for shard in range(1, shards + 1):
        world.transfer(world.node(2), shard)
    world.run(500)
    return world, worker


@pytest.mark.parametrize(
    "command, shards, repeats",
    [
        ("BLPOP a 2", 1, False),
        ("BLMOVE a b LEFT LEFT 2", 3, False),
        ("BLPOP a b 2", 3, False),
        ("BLPOP a b 2", 3, True),
    ],
)
def test_a_blocked_command_times_out_in_a_pause(command, shards, repeats):
    world, worker = blocked_in_a_pause(command, shards, [command] * repeats)
    assert "blocked_clients:1\r" in world.ask(3, "INFO clients")
    world.run(1600)
    assert replies(worker) == [None] * (1 + repeats)
    worker.say(*requests("RPUSH a job"))
    world.run(500)
    assert len(replies(worker)) == 1 + repeats and world.ask(2, "EXISTS a") == 0


def test_a_worker_that_may_only_pop_times_out_in_a_pause():
    before = ["ACL SETUSER worker on nopass ~* +blpop", "AUTH worker any", "BLPOP a b 2"]
    world, worker = blocked_in_a_pause("BLPOP a b 2", 3, before)
    world.run(1600)
    assert replies(worker) == ["OK", "OK", None, None]


@pytest.mark.parametrize("end", ["close", "kill", "unblock"])
def test_a_worker_that_has_left_in_a_pause_pops_nothing(end):
    world, worker = blocked_in_a_pause("BLPOP a 0")
    assert worker.session.wait.reason is Wait.PAUSE
    if end == "close":
        worker.say()
    else:
        assert world.ask(3, f"CLIENT {'KILL ID' if end == 'kill' else 'UNBLOCK'} {worker.session.id}") == 1
    world.run(100)
    assert worker.session.wait.reason is None and replies(worker) == [None] * (end == "unblock")
    change(world, "CLIENT UNPAUSE", "RPUSH a job")
    world.run(500)
    assert world.ask(1, "LLEN a") == 1


def test_a_worker_that_stays_is_served_after_the_pause():
    world, worker = blocked_in_a_pause("BLPOP a 0")
    change(world, "CLIENT UNPAUSE", "RPUSH a job")
    world.run(500)
    assert replies(worker) == [["a", "job"]]


def meet_a_pause(before, text, shards=1):
    """Returns a world and a client whose node has admitted its commands without knowing of a pause."""
    world = led_by_one(shards)
    client = world.send(3, *before)
    world.run(300)
    lag(world, 3)
    change(world, PAUSE)
    client.replies = b""
    client.say(*requests(text))
    world.run(3 * LAG_MS)
    world.slow.clear()
    world.run(LAG_MS)
    assert client.session.wait.reason is Wait.PAUSE
    return world, client


@pytest.mark.parametrize("command", ["INCR a", "MSET a 1 b 1", "BLMOVE list a LEFT LEFT 0"])
def test_a_skipped_reply_stays_hidden_behind_a_pause(command):
    world, client = meet_a_pause(["CLIENT REPLY SKIP"], f"{command} / EXISTS a", shards=3)
    change(world, "CLIENT UNPAUSE")
    world.run(500)
    assert replies(client) == [1]


@pytest.mark.parametrize("before, text", [(["MULTI", "SET a 1"], "EXEC"), (["CLIENT REPLY SKIP"], "SET a 1")])
def test_a_held_write_does_not_run_after_its_client_has_left(before, text):
    world, client = meet_a_pause(before, text)
    client.say()
    world.run(100)
    assert client.session.closed_reason is not None
    change(world, "CLIENT UNPAUSE")
    world.run(500)
    assert world.ask(1, "EXISTS a") == 0


def begin_a_stop_that_fails(world, monkeypatch):
    """Returns what lets the stop's save fail."""
    process, is_waiting = world.node(1), [True]
    monkeypatch.setattr(Departure, "has_requests", lambda departure: bool(is_waiting))
    process.deliver(lambda: process.server.stop.begin(Save(lambda: True, lambda: False)))
    return is_waiting.clear


def test_a_failed_stop_keeps_what_the_last_id_of_a_stream_stood_for(monkeypatch):
    world = World(size=1)
    world.ask(1, "XADD s 1-0 f v")
    reader = world.send(1, "XREAD BLOCK 0 STREAMS s $")
    world.run(50)
    fail = begin_a_stop_that_fails(world, monkeypatch)
    world.send(1, "XADD s 2-0 f v")  # it waits in the stop's pause before the reader does
    world.run(50)
    fail()
    world.run(200)
    assert replies(reader) == [[["s", [["2-0", ["f", "v"]]]]]]


def test_a_failed_stop_keeps_a_timeout_and_a_skipped_reply(monkeypatch):
    world = World(size=1)
    worker = world.send(1, "CLIENT REPLY SKIP", "BLPOP q 1", "ECHO next")
    world.run(600)
    fail = begin_a_stop_that_fails(world, monkeypatch)
    world.run(100)
    fail()
    world.run(450)
    assert replies(worker) == ["next"]
