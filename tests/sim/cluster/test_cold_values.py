"""Whole servers under faults, which drop every value as soon as they may."""

import pytest

from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.cold_rows import ColdRows
from tests.sim.cluster import chaos, cold, crowd, foretold, listening, placed, resizing
from tests.sim.cluster.cold import Cold, everything_cold
from tests.sim.cluster.world import World, replies

KINDS = [foretold.World, crowd.World, chaos.World, listening.World, resizing.World, placed.Crowd]


@pytest.mark.parametrize("kind", KINDS[:3], ids=lambda kind: kind.__module__.split(".")[-1])
def test_replies_are_the_same(kind):
    run = Cold(kind, 0)
    run.run()
    assert run.read_count > 10


@pytest.mark.long
@pytest.mark.parametrize("seed", range(30))
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__module__.split(".")[-1])
def test_more_of_it(kind, seed):
    Cold(kind, seed).run()


def test_dropping_a_value_before_its_row_is_valid_is_noticed(monkeypatch):
    def droppable(self, database, keys):
        return keys if isinstance(database.cold, ColdRows) else []

    monkeypatch.setattr(ShardCheckpointer, "droppable", droppable)
    with pytest.raises(Exception, match=r"cannot be read|answered|expected"):
        Cold(foretold.World, 0).run()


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
