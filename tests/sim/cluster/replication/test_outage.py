"""Errors and timeouts while no leader answers, with one shard and with three."""

import hashlib

import pytest

from tests.sim.cluster.world import Client, ShardsWorld, World, ask, replies


@pytest.fixture(params=[World, ShardsWorld], ids=["one shard", "three shards"])
def world(request):
    return request.param()


def leader_of(world, key):
    return world.leader(world.node(1).node.shards.slots.shard_of(key))


def follower_of(world, key):
    return next(each for each in world.processes.values() if each is not leader_of(world, key))


def say(client, *commands):
    client.say(*[[word.encode() for word in (each.split() if isinstance(each, str) else each)] for each in commands])


def prefixes(client):
    return [str(reply).split()[0] for reply in replies(client)]


def test_a_write_that_may_have_happened_gets_a_prefix_that_clients_do_not_retry(world):
    leader = leader_of(world, b"k")
    followers = [each for each in world.processes.values() if each is not leader]
    client = Client(leader)
    ask(world, leader, "CONFIG SET request-timeout-ms 3000")
    for follower in followers:
        follower.pause()
    say(client, "INCR k")
    world.run(6000)
    assert prefixes(client) == ["UNKNOWN"]
    for follower in followers:
        follower.resume()
    world.run(5000)
    say(client, "GET k")
    world.run(1000)
    assert replies(client)[1] in ("1", None)


@pytest.mark.sample(4)
@pytest.mark.parametrize("command", ["INCR k", "GET k", "MSET a 1 b 2 c 3", "XREAD STREAMS k 0"])
def test_what_no_leader_has_seen_gets_clusterdown(world, command):
    process = follower_of(world, b"k")
    client = Client(process)
    say(client, "CONFIG SET request-timeout-ms 2000")
    world.isolate(process)
    world.run(4000)
    say(client, command)
    world.run(1800)
    assert prefixes(client) == ["OK"]
    world.run(500)
    assert prefixes(client) == ["OK", "CLUSTERDOWN"]


@pytest.mark.sample(1)
def test_a_pipeline_waits_once(world):
    process = follower_of(world, b"k")
    client = Client(process)
    ask(world, process, "CONFIG SET request-timeout-ms 5000")
    world.isolate(process)
    world.run(4000)
    commands = ["INCR k", "DBSIZE", "LPOP q", "PUBLISH c m", "MULTI", "INCR k", "EXEC", *["GET k"] * 300, "PING"]
    say(client, *commands)
    world.run(9000)
    found = prefixes(client)
    assert len(found) == len(commands) and found[-1] == "PONG"
    assert set(found[:4] + found[7:-1]) == {"CLUSTERDOWN"}
    assert found[6] in ("CLUSTERDOWN", "EXECABORT")
    world.heal()
    world.run(4000)
    say(client, "INCR k")
    world.run(1000)
    assert replies(client)[-1] == 1


@pytest.mark.sample(4)
@pytest.mark.parametrize("command", ["BLPOP k 1", "BLMPOP 1 1 k LEFT", "XREAD BLOCK 1000 STREAMS k $", "BLPOP a b 1"])
def test_a_blocking_command_waits_and_is_then_closed(world, command):
    process = follower_of(world, b"k")
    ask(world, process, "CONFIG SET request-timeout-ms 3000")
    world.isolate(process)
    world.run(1500)
    alone = world.send(process.id, command, "PING")
    pipelines = [world.send(process.id, first, command, "PING") for first in ("INCR k", "DBSIZE")]
    world.run(2500)
    assert not alone.session.closed_reason
    world.run(1000)
    assert prefixes(alone) == [] and alone.session.closed_reason
    assert all(prefixes(each) == ["CLUSTERDOWN"] and each.session.closed_reason for each in pipelines)


def test_a_job_that_was_popped_at_the_start_of_a_cut_arrives_behind_it(world):
    process, leader = follower_of(world, b"k"), leader_of(world, b"k")
    served, idle = world.send(process.id, "BRPOP k 1"), world.send(process.id, "BRPOP {k}idle 1")
    world.run(100)
    world.cut(*[(peer, process.id) for peer in process.peers()], is_noticed=False)
    assert world.ask(leader.id, "RPUSH k job", "LLEN k") == 0
    world.isolate(process)
    world.run(4000)
    world.heal()
    world.until(lambda: served.replies and idle.replies)
    assert replies(served) == [["k", "job"]] and replies(idle) == [None]


def test_a_failover_is_no_error_for_a_blocking_command(world):
    leader = leader_of(world, b"k")
    client = Client(follower_of(world, b"k"))
    world.isolate(leader)
    say(client, "BLPOP k 0.1")
    world.run(3000)
    assert replies(client) == [None]


@pytest.mark.sample(2)
@pytest.mark.parametrize("how", ["SCRIPT LOAD", "EVAL"])
@pytest.mark.parametrize("node", [0, 1])
def test_a_loaded_script_outlives_the_leader(world, how, node):
    debit = "return redis.call('DECRBY', KEYS[1], ARGV[1])"
    sha = hashlib.sha1(debit.encode()).hexdigest()
    leader = leader_of(world, b"k")
    client = Client([each for each in world.processes.values() if each is not leader][node])
    say(client, ["SCRIPT", "LOAD", debit] if how == "SCRIPT LOAD" else ["EVAL", debit, "1", "k", "0"])
    world.run(500)
    world.isolate(leader)
    world.run(4000)
    say(client, "MULTI", f"EVALSHA {sha} 1 k 5", "INCRBY {k}2 5", "EXEC")
    world.run(1000)
    assert replies(client)[-1] == [-5, 5]
