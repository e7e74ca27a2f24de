"""Rare turns of a request: witnesses, recalls in a block, long scripts of others, and blocks that run again."""

import pytest

from makoredis.commands.arguments import SYNTAX_ERROR
from makoredis.data.access import WRONG_TYPE
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, World, replies


def test_a_witness_does_not_count_for_min_replicas_to_write():
    world = World(witnesses=(3,))
    leader = world.leader().id
    assert world.ask(leader, "CONFIG SET min-replicas-to-write 1", "SET k v") == "OK"
    world.node(3 - leader).crash()
    world.run(1500)
    assert "NOREPLICAS" in str(world.ask(leader, "SET k w"))


@pytest.mark.parametrize("command", ["CLIENT KILL ID", "CLIENT UNBLOCK"])
def test_exec_waits_for_the_recall_of_a_parked_pop(command):
    world = World()
    leader, follower = world.leader().id, world.follower().id
    worker = world.send(follower, "BLPOP q 0")
    world.run(100)
    world.slow[follower, leader] = 20_000
    killer = world.send(follower, "MULTI", f"{command} {worker.session.id}", "CLIENT KILL MAXAGE 999", "EXEC", "PING")
    world.until(lambda: len(replies(killer)) == 5)
    assert replies(killer)[3:] == [[1, 0], "PONG"]
    assert world.ask(leader, "RPUSH q job", "LLEN q") == 1


def test_a_client_that_a_block_kills_gets_the_job_that_was_popped_for_it():
    world = World()
    leader, follower = world.leader().id, world.follower().id
    worker = world.send(follower, "BLPOP q 0")
    world.run(100)
    world.slow[leader, follower] = 40_000
    world.ask(leader, "RPUSH q job")
    killer = world.send(follower, "MULTI", "CLIENT KILL TYPE normal SKIPME no", "EXEC")
    world.run(200)
    assert replies(worker) == [["q", "job"]] and replies(killer)[-1] == [2]
    assert worker.session.closed_reason and killer.session.closed_reason


@pytest.mark.parametrize("node", [1, 3])
def test_cross_shard_requests_outlast_a_long_script(node):
    world = SpreadWorld()
    world.ask(node, "CONFIG SET request-timeout-ms 1000")
    busy = world.node(3)
    world.slow[2, node] = 20_000
    clients = [world.send(node, each) for each in ("MSET a 1 c 1", "SUNIONSTORE {a}s {c}s", "SWAPDB 1 2")]
    if node == 3:
        world.run(5)
    busy.pause()
    for _ in range(40):
        System.current = busy
        busy.node.keep_alive()
        world.run_until(world.clock.now + 60 * MS)
    busy.resume()
    world.until(lambda: all(client.replies for client in clients))
    assert [replies(client) for client in clients] == [["OK"], [0], ["OK"]]


def test_a_pipelined_watch_outlasts_a_block_that_has_to_run_elsewhere():
    world = SpreadWorld()
    script = ["EVAL", "redis.call('get', 'c') return redis.call('getset', KEYS[1], 'mine')", "1", "a"]
    watcher = world.send(3, "WATCH a", "GET a", "MULTI", script, "EXEC")
    world.send(3, "SET a other")
    world.run(300)
    assert replies(watcher) == ["OK", None, "OK", "QUEUED", None]


def test_constant_errors_keep_no_frames():
    world = SpreadWorld()
    assert "WRONGTYPE" in str(world.ask(1, "RPUSH a x", "MULTI", "EXEC IFEQ a x"))
    assert "syntax" in str(world.ask(1, "SCAN 0 COUNT 0"))
    assert WRONG_TYPE.__traceback__ is None and SYNTAX_ERROR.__traceback__ is None
