"""A query waits for an index that is behind, and writers of documents keep to the pace of their indexes."""

import pytest

from makoredis.commands.search import engine
from makoredis.server.crossshard.workspace import Scratch
from tests.sim.cluster.world import World, replies

COUNT = 300
CREATE = "FT.CREATE idx PREFIX 1 doc: SCHEMA n NUMERIC"
SEARCH = "FT.SEARCH idx * LIMIT 0 0"
SCRIPT = "redis.call('INCR', 'runs') return redis.pcall('FT.SEARCH', 'idx', '*', 'LIMIT', 0, 0)"


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(engine, "ROOM", 8)
    monkeypatch.setattr(engine, "_AT_ONCE_MAX", 16)
    monkeypatch.setattr(engine, "_LISTED_PER_STEP", 10)


@pytest.fixture
def longest_step(monkeypatch):
    """Returns a function that says how many keys were listed or read in one call at most."""
    counts, read, list_keys = [0], engine._Kept.read, engine._Kept.list_keys

    def reading(kept, access, count):
        counts.append(min(count, kept.waiting))
        read(kept, access, count)

    def listing(kept, count):
        counts.append(0 if kept.unlisted is None else count or COUNT)
        list_keys(kept, count)

    monkeypatch.setattr(engine._Kept, "read", reading)
    monkeypatch.setattr(engine._Kept, "list_keys", listing)
    return lambda: max(counts)


def writes(first=0, count=COUNT):
    return [f"HSET doc:{number} n 1" for number in range(first, first + count)]


@pytest.mark.sample(2)
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
def test_a_query_waits_and_sees_every_document(longest_step, shards, is_new, mode):
    world = World(shards=shards)
    load = [*writes(), CREATE] if is_new else [CREATE, "MULTI", *writes(), "EXEC"]
    assert world.ask(world.follower().id, *load, mode, SEARCH) == [COUNT]
    assert longest_step() <= 16


@pytest.mark.parametrize("leads", [False, True])
def test_a_block_or_script_waits_and_runs_once(longest_step, leads):
    world = World()
    node = world.member(leads=leads).id
    assert world.ask(node, *writes(), CREATE, "MULTI", "INCR runs", SEARCH, "EXEC") == [1, [COUNT]]
    assert world.ask(node, "MULTI", *writes(COUNT), "EXEC", ["EVAL", SCRIPT, "0"]) == [2 * COUNT]
    assert world.ask(node, "GET runs") == "2"
    assert longest_step() <= 16


def test_a_block_does_not_wait_for_its_own_changes():
    world = World(size=1)
    assert world.ask(1, "MULTI", *writes(), CREATE, SEARCH, "EXEC")[-1] == [COUNT]
    assert world.ask(1, "MULTI", *writes(COUNT), SEARCH, SEARCH, "EXEC")[-2:] == [[2 * COUNT]] * 2
    assert world.ask(1, "MULTI", *writes(2 * COUNT), "EXEC", "FT.DROPINDEX idx DD", "DBSIZE") == 0


def test_information_counts_every_written_document():
    world = World(size=1)
    facts = world.ask(1, CREATE, "MULTI", *writes(), "EXEC", "FT.INFO idx")
    assert facts[facts.index("num_docs") + 1] == COUNT


def test_only_writers_of_documents_wait_for_an_index_that_stands_still(monkeypatch):
    world = World()
    node = world.follower().id
    world.ask(node, CREATE)
    world.run(300)
    with monkeypatch.context() as patch:
        patch.setattr(engine.SearchEngine, "work", lambda *arguments: False)
        writers = [world.send(node, each) for each in writes(count=50)]
        assert world.ask(node, "SET doc:text 1", "HSET other n 1", "HGET doc:0 n") == "1"
        world.run(300)
        assert sum(len(replies(each)) for each in writers) == 8
        world.transfer(world.node(node))
        world.run(1000)
    world.run(1000)
    assert [replies(each) for each in writers] == [[1]] * 50
    assert world.ask(node, SEARCH) == [50]


@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
def test_a_block_over_several_shards_retries_once_in_a_tick(monkeypatch, mode, run=Scratch.run):
    world, runs = World(shards=3), []
    with monkeypatch.context() as patch:
        patch.setattr(engine.SearchEngine, "work", lambda *arguments: False)
        world.ask(1, *writes(), CREATE)
        patch.setattr(Scratch, "run", lambda *arguments: runs.append(run(*arguments)))
        client = world.send(1, mode, "MULTI", SEARCH, "EXEC")
        world.run(1000)
    assert 2 < len(runs) < 5 + 1 / world.node(1).settings.tick_seconds
    world.run(2000)
    assert replies(client)[-1] == [[COUNT]]
