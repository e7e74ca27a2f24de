"""Transactions over several shards wait for a node that shows progress, and for no other."""

import pytest

from makoredis.cluster.node import Node
from makoredis.server.crossshard import fetching
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.execute.loop import Execution
from makoredis.txn.messages import Renew
from makoredis.txn.shard.long_responses import LongResponses
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_edges_two_phase import lose
from tests.sim.cluster.world import MS, replies

MANY_PAIRS = [word for number in range(6000) for word in (f"k{number}", "1")]


def terms(world):
    return [world.node(2).group(shard).term for shard in (1, 2, 3)]


def attempts(world):
    return world.node(1).node.shards.coordinator.attempts


def slow_down(world, monkeypatch, run_ms, *, has_keepalives=True, run=Scratch.run):
    """Has each run in a workspace block node 1. Returns the list of the runs."""
    runs, process = [], world.node(1)

    def run_slowly(*arguments):
        runs.append(run(*arguments))
        if has_keepalives:
            process.node.keepalives.watch(world.clock.now + run_ms * MS)
        process.pause_within_turn(run_ms * MS)
        process.before_read()

    monkeypatch.setattr(Scratch, "run", run_slowly)
    return runs


def long_command(world, monkeypatch, run_ms, *, has_keepalives=True):
    """Returns the reply to one command over shards 1 and 2, and the number of its runs."""
    world.ask(1, "SADD c member")
    runs = slow_down(world, monkeypatch, run_ms, has_keepalives=has_keepalives)
    client = world.send(1, "SUNIONSTORE b c")
    world.until(lambda: replies(client), 100_000)
    return replies(client)[0], len(runs)


@pytest.mark.parametrize("is_escalated, run_ms", [(False, 16_000), (True, 4000)])
def test_a_long_command_over_several_shards_runs_once(monkeypatch, is_escalated, run_ms):
    monkeypatch.setattr(fetching, "RUNS_MAX", 0 if is_escalated else fetching.RUNS_MAX)
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 3000")
    before = terms(world)
    assert long_command(world, monkeypatch, run_ms) == (1, 1) and terms(world) == before
    assert world.ask(3, "SMEMBERS b") == ["member"]


def test_ignored_keepalives_are_noticed(monkeypatch):
    monkeypatch.setattr(Node, "note_progress", lambda self, node, renews: None)
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 3000")
    assert long_command(world, monkeypatch, 2000)[1] > 1


def test_void_runs_use_up_a_requests_timeout(monkeypatch):
    """Without its keepalive process, the node counts as hung during each run."""
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 5000")
    reply, run_count = long_command(world, monkeypatch, 3000, has_keepalives=False)
    assert str(reply).startswith("CLUSTERDOWN") and run_count == 2
    assert world.ask(3, "EXISTS b") == 0


@pytest.mark.parametrize("fault, work_ms", [("crash", 0), ("pause", 1000)])
def test_a_node_that_is_lost_in_a_large_mset_delays_others_for_under_two_seconds(fault, work_ms):
    world = SpreadWorld()
    world.send(1, ["MSET", *[word for number in range(30_000) for word in (f"k{number}", "1")]])
    while not (world.participant(2).prepared and world.participant(3).prepared):
        world.clock.run_next()
    world.node(1).pause()
    world.node(1).node.keepalives.watch(world.clock.now + work_ms * MS)
    world.run(work_ms)
    getattr(world.node(1), fault)()
    writer = world.send(2, "MSET {c}x 1 {a}y 1")
    world.until(lambda: replies(writer))
    assert replies(writer) == ["OK"] and writer.waited_ms() < 2000


@pytest.mark.parametrize("is_renewed", [True, False], ids=["renewed", "mutation"])
def test_a_large_mset_waits_for_a_working_shard_in_one_attempt(is_renewed):
    world = SpreadWorld()
    if not is_renewed:
        lose(world.participant(2), Renew)
    before = attempts(world), terms(world)
    world.node(3).work(3000 * MS)
    client = world.send(1, ["MSET", *MANY_PAIRS])
    world.until(lambda: replies(client))
    assert replies(client) == ["OK"]
    assert ((attempts(world) - 1, terms(world)) == before) == is_renewed


@pytest.mark.parametrize("is_held", [True, False], ids=["held", "mutation"])
def test_a_long_response_crosses_a_slow_link_once(monkeypatch, is_held):
    """The link takes two seconds for it."""
    if not is_held:
        monkeypatch.setattr(LongResponses, "wait_for", lambda self, coordinator: None)
    world, value = SpreadWorld(), "v" * 2_000_000
    world.ask(2, ["SET", "c", value])
    world.run(3000)
    world.window_bytes, world.slow[2, 1] = 20_000, 20 * MS
    sent_bytes, before = world.sent_bytes, attempts(world)
    client = world.send(1, "MGET c a")
    world.run(5000)
    assert (world.sent_bytes - sent_bytes < 1.5 * len(value)) == is_held
    assert not is_held or (replies(client) == [[value, None]] and attempts(world) - before == 1)


def test_a_read_with_a_long_response_is_queued_without_a_retry():
    """Shard 2 answers at once. Shard 3 has a newer key, so both have to queue the read."""
    world, value = SpreadWorld(), "v" * 2_200_000
    world.ask(2, ["SET", "c", value])
    world.run(3000)
    writer = world.send(3, "SET a new")
    while not replies(writer):
        world.clock.run_next()
    before, client = attempts(world), world.send(1, "MGET c a")
    world.until(lambda: replies(client))
    assert replies(client) == [[value, "new"]] and attempts(world) - before == 1 and client.waited_ms() < 50


def bystander_wait_ms(world, monkeypatch, in_flight, command, run=Execution.run):
    """Has node 1 run a long command on one shard, with a transaction in flight. Returns how long node 2's one takes."""
    process, writers = world.node(1), []

    def run_slowly(execution, request):
        run(execution, request)
        if request.commands[0][0] in (b"SORT", b"EVAL"):
            process.node.keepalives.watch(world.clock.now + 8000 * MS)
            world.clock.after(100 * MS, lambda: writers.append(world.send(2, "MSET {c}x 1 {a}y 1")))
            process.pause_within_turn(8000 * MS)
            process.before_read()

    monkeypatch.setattr(Execution, "run", run_slowly)
    world.ask(1, "MSET a 1 b 1 c 1")
    world.run(200)
    world.message_us = 5 * MS
    client = world.send(1, in_flight)
    while not world.participant(2).prepared:
        world.clock.run_next()
    sorter = world.send(1, command)
    world.until(lambda: replies(client) and replies(sorter) and replies(writers[0]), 20_000)
    assert [replies(each) for each in (client, sorter, *writers)] == [["OK"], [0], ["OK"]]
    return writers[0].waited_ms()


@pytest.mark.parametrize("command", ["SORT {b}list STORE {b}sorted", ["EVAL", "return 0", "1", "{b}list"]])
@pytest.mark.parametrize("in_flight", ["MSET a 2 c 2", "MSET b 2 c 2", "RENAME a c", "RENAME b c"])
def test_a_long_command_on_one_shard_does_not_hold_up_transactions_on_others(monkeypatch, in_flight, command):
    assert bystander_wait_ms(SpreadWorld(), monkeypatch, in_flight, command) < 3000
