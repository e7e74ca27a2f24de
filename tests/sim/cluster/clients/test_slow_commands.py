"""The node that executes a slow command names it and its client, whichever node the client uses."""

from itertools import product

import pytest

from makoredis.health import probe
from makoredis.health.reports import SlowCommand
from makoredis.health.slow_commands import SlowCommandHistory
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World

SORT = "SORT b ALPHA"
REQUESTS = {
    "SORT": [SORT],
    "EVAL": [["EVAL", "return redis.call('LLEN', KEYS[1])", "1", "b"]],
    "LRANGE": ["MULTI", "LRANGE b 0 -1", "SET a 1", "SET c 1", "EXEC"],
    "KEYS": ["KEYS *"],
    "SCAN": ["SCAN 0 COUNT 100"],
}


def logging_everything(shards):
    """Returns a world, the leader of `b`, and another node."""
    world = World(shards=shards)
    world.ask(1, "RPUSH b x y")
    shard = world.node(1).node.shards.slots.shard_of(b"b")
    for process in world.up():
        world.ask(process.id, "CONFIG SET slowlog-log-slower-than 0")
    return world, world.leader(shard), world.follower(shard)


def entries(world, process, name):
    return [entry[3:] for entry in world.ask(process.id, "SLOWLOG GET -1") if entry[3][0] == name]


@pytest.mark.parametrize(("shards", "name"), [(1, "SORT"), *product([1, 3], ["EVAL", "LRANGE", "KEYS", "SCAN"])])
def test_the_leader_names_the_command_and_the_client_of_a_follower(shards, name):
    world, leader, follower = logging_everything(shards)
    world.ask(follower.id, "CLIENT SETNAME worker", *REQUESTS[name])
    assert {(address, client) for _, address, client in entries(world, leader, name)} == {("client:1", "worker")}
    assert len(entries(world, follower, name)) == 1


@pytest.mark.parametrize("name", REQUESTS)
def test_a_command_of_the_leaders_own_client_is_logged_once(name):
    world, leader, _ = logging_everything(3)
    world.ask(leader.id, *REQUESTS[name])
    assert len(entries(world, leader, name)) == 1


def test_the_console_shows_it_once_at_the_node_that_executed_it(monkeypatch):
    monkeypatch.setattr("makoredis.server.stats.slowlog.SLOWEST_MAX", 100)
    world, leader, follower = logging_everything(1)
    world.ask(follower.id, SORT)
    monkeypatch.setattr("makoredis.health.slow_commands.SLOWEST_MAX", 100)
    history, now = SlowCommandHistory(), leader.server.clock.now
    for each in world.up():
        history.add(each.id, probe.vitals(each.server, None, 0.0).slow_commands, 0)
    history.add(leader.id, [], now + 1)  # it has restarted
    assert [each["node"] for each in history.slowest(now) if each["name"] == "SORT"] == [leader.id]
    assert history.slowest(now + 3600) == []


def test_a_reset_also_drops_the_commands_of_a_nodes_first_second():
    history = SlowCommandHistory()
    history.add(1, [SlowCommand(1000, "SET", 900)], 1000.4)
    history.add(1, [SlowCommand(1001, "KEYS", 5)], 1001.3)  # the uptime is in whole seconds
    assert [each["name"] for each in history.slowest(1002)] == ["KEYS"]


def test_a_long_step_of_expiry_is_the_latency_event_of_redis(monkeypatch):
    world = SpreadWorld()
    monkeypatch.setattr("makoredis.server.info.causes.cpu_wait_seconds", lambda: 0.0)
    world.ask(1, "CONFIG SET latency-monitor-threshold 10")
    monkeypatch.setattr(world.node(1).node.jobs, "take_longest", lambda: {"expiry": 0.05})
    world.run(500)
    assert [event[2] for event in world.ask(1, "LATENCY LATEST") if event[0] == "expire-cycle"] == [50]
