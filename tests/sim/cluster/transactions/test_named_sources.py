"""RENAME, MOVE and COPY within a shard log only the name of a large value, wherever their transaction runs."""

import pytest

from makoredis.base.levels import NAMED_SOURCES
from makoredis.data.effects import MoveValue, PutValue
from makoredis.txn.shard.state import ShardState
from tests.sim.cluster.spread import SpreadWorld

ELEMENTS = [str(number) for number in range(2000)]
SCRIPT = "redis.call('INCR', 'c') return redis.call(unpack(ARGV))"
COMMANDS = {"RENAME b {b}new": (0, "{b}new"), "MOVE b 1": (1, "b"), "COPY b {b}new": (0, "{b}new")}
"""Each command has its destination's database and name."""


@pytest.fixture
def logged(monkeypatch, append=ShardState.append):
    """This list gets the type of each effect that a leader logs."""
    kinds = []

    def note(state, item, *undo):
        kinds.extend(map(type, item.record.effects))
        return append(state, item, *undo)

    monkeypatch.setattr(ShardState, "append", note)
    return kinds


def script(command):
    return ["EVAL", SCRIPT, "3", "b", "{b}new", "c", *command.split()]


def forms(command):
    yield [script(command)]
    yield ["HELLO 3", "CLIENT TRACKING ON", script(command)]
    yield ["WATCH a", "MULTI", script(command), "EXEC"]
    yield [["EVAL", SCRIPT, "0", *command.split()]]


def fill(world):
    world.ask(1, "FLUSHALL", ["RPUSH", "b", *ELEMENTS], "EXPIRE b 9999")


def assert_on_all_replicas(world, db, key, elements):
    world.run(2500)
    for process in world.up():
        database = process.node.shards.snapshot.local[1].space.databases[db]
        assert [*database.get(key.encode())] == [each.encode() for each in elements]
        assert database.expires.get(key.encode())


@pytest.mark.parametrize("node", [1, 3])
@pytest.mark.parametrize("command", COMMANDS)
def test_a_script_over_several_shards_logs_no_value(logged, command, node):
    world = SpreadWorld()
    for requests in forms(command):
        fill(world)
        logged.clear()
        world.ask(node, *requests)
        assert MoveValue in logged and PutValue not in logged, requests
        assert_on_all_replicas(world, *COMMANDS[command], ELEMENTS)


def test_a_script_changes_a_copy_and_its_source_apart_and_moves_one_away(logged):
    world = SpreadWorld()
    fill(world)
    calls = ["LPOP b", "COPY b {b}1", "LPOP b", "RENAME {b}1 {b}2", "RPOP {b}2", "COPY {b}2 c", "RENAME c {b}3"]
    text = " ".join(f"redis.call({str(each.split())[1:-1]})" for each in calls)
    world.ask(3, ["EVAL", text, "5", "b", "{b}1", "{b}2", "{b}3", "c"])
    assert (logged.count(MoveValue), logged.count(PutValue)) == (2, 2)
    for key, elements in {"b": ELEMENTS[2:], "{b}2": ELEMENTS[1:-1], "{b}3": ELEMENTS[1:-1]}.items():
        assert_on_all_replicas(world, 0, key, elements)


def test_the_value_is_logged_below_the_feature_level(logged):
    world = SpreadWorld(level_max=NAMED_SOURCES - 1)
    for request in ("COPY b {b}new", *map(script, COMMANDS)):
        fill(world)
        logged.clear()
        world.ask(3, request)
        assert PutValue in logged and MoveValue not in logged, request
