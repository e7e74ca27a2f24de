"""Whole servers under faults, which drop every value as soon as they may."""

from itertools import product

import pytest

from makoredis.base.errors import Unreadable
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.stored.cold_rows import ColdRows
from makoredis.server.memory.cold_values import ColdValues
from tests.sim.cluster import cold
from tests.sim.cluster.cold import everything_cold
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.system import System
from tests.sim.cluster.world import World, replies
from tests.swarm.test_seeds import first_failure


def test_dropping_a_value_before_its_row_is_valid_is_noticed(monkeypatch):
    def droppable(self, database, keys):
        return keys if isinstance(database.cold, ColdRows) else []

    monkeypatch.setattr(ShardCheckpointer, "droppable", droppable)
    assert "cannot be read" in first_failure("lists,cold-values=always").problem


@pytest.fixture
def slow_disk(monkeypatch):
    monkeypatch.setattr(cold, "READ_US", (100_000, 100_000))
    with everything_cold():
        world = World()
        world.ask(1, "SET cold value")
        world.run(500)
        assert all(each.server.eviction.cold.counts()[:2] == (0, 1) for each in world.up())
        yield world


@pytest.mark.parametrize("leads", [True, False])
def test_nobody_waits_for_the_read_of_another(slow_disk, leads):
    node = slow_disk.member(leads=leads).id
    reader, others = slow_disk.send(node, "GET cold"), [slow_disk.send(node, each) for each in ("INCR n", "TYPE cold")]
    slow_disk.run(60)
    assert not replies(reader) and [replies(each) for each in others] == [[1], ["string"]]
    slow_disk.run(300)
    assert replies(reader) == ["value"]


def test_a_read_that_a_write_overtakes_brings_no_old_value_back(slow_disk):
    node = slow_disk.leader().id
    reader = slow_disk.send(node, "GET cold")
    slow_disk.run(110)  # the row is read
    slow_disk.ask(node, "SET cold new")
    slow_disk.run(300)
    assert replies(reader) == ["new"] and slow_disk.ask(node, "GET cold") == "new"


@pytest.mark.parametrize("leads", [True, False])
def test_a_write_that_waits_while_the_leader_changes_runs_once(slow_disk, leads):
    writer = slow_disk.send(slow_disk.member(leads=leads).id, "APPEND cold s")
    slow_disk.run(10)
    slow_disk.transfer(slow_disk.follower())
    slow_disk.run(2000)
    assert replies(writer) == [6] and slow_disk.ask(1, "GET cold") == "values"


@pytest.fixture
def spread(monkeypatch):
    """Counts what the loops read themselves."""
    monkeypatch.setattr(cold, "READ_US", (50_000, 50_000))
    with everything_cold():
        world = SpreadWorld()
        world.ask(1, "MSET a 1 b 2 c 3")
        world.until(lambda: all(each.server.eviction.cold.counts()[:2] == (0, 3) for each in world.up()))
        monkeypatch.setattr(ColdValues, "drop_all", lambda self: None)
        world.loaded, load = [], ColdRows.load
        monkeypatch.setattr(ColdRows, "load", lambda self, *key: world.loaded.append(key) or load(self, *key))
        yield world


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        (["MGET a b c"], [["1", "2", "3"]]),
        (["MULTI", "INCR a", "INCR c", "EXEC"], ["OK", "QUEUED", "QUEUED", [2, 4]]),
        (["RENAME a c"], ["OK"]),
        ([["EVAL", "return redis.call('GET', 'a') .. redis.call('GET', 'c')", "2", "a", "c"]], ["13"]),
        (["READONLY", "GET a"], ["OK", "1"]),
        (["READONLY", "MGET a c"], ["OK", ["1", "3"]]),
        (["APPEND b 0"], [2]),
        (["RENAME b {b}new"], ["OK"]),
    ],
)
def test_no_loop_reads_for_several_shards_a_snapshot_or_a_follower(spread, requests, expected):
    client = spread.send(1, *requests)
    spread.until(lambda: len(replies(client)) == len(requests))
    spread.until(lambda: not any(each.node.shards.snapshot.waiting_count() for each in spread.up()))
    assert replies(client) == expected and spread.loaded == []


def test_a_plain_write_over_several_shards_reads_nothing(spread):
    assert spread.ask(1, "MSET a 4 c 5") == "OK"
    spread.run(300)
    assert [each.node.keepers.cold_reads.count for each in spread.up()] == [0, 0, 0]


def damage(monkeypatch, process, key):
    row = ColdRows.row

    def damaged(self, name, *others, **options):
        if name == key and System.current is process:
            raise Unreadable("it cannot be read; --repair")
        return row(self, name, *others, **options)

    monkeypatch.setattr(ColdRows, "row", damaged)
    monkeypatch.setattr(process, "log", lambda level, text: None)


def test_no_client_stops_a_node_by_reading_its_damaged_row(spread, monkeypatch):
    damage(monkeypatch, spread.node(3), b"a")
    undeclared = ["EVAL", "return redis.call('GET', 'a')", "1", "c"]
    at_leaders = (["MGET a c"], ["MULTI", "INCR a", "INCR c", "EXEC"], ["RENAME a c"], [undeclared])
    for node, requests in product((1, 3), at_leaders):
        assert "--repair" in repr(spread.ask(node, *requests)), requests
    for request in ("GET a", "MGET a c", "BLPOP a c 0.01"):
        assert "--repair" in repr(spread.ask(3, "READONLY", request)), request


def test_a_follower_that_cannot_apply_a_change_stops_and_names_the_remedy(spread, monkeypatch):
    damage(monkeypatch, spread.node(2), b"a")
    with pytest.raises(Unreadable, match="--repair"):
        spread.ask(3, "APPEND a 0")
        spread.run(2000)
