"""What one node has acknowledged of functions and indexes counts on all nodes."""

from typing import Any

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import Client, World, replies

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return %d end)"
NODES = (1, 2, 3)


@pytest.fixture
def world() -> SpreadWorld:
    return SpreadWorld()


def milliseconds_for(world: SpreadWorld, node: int, *requests: str | list[str]) -> int:
    """Lets no more time pass than the answers take."""
    client = world.send(node, *requests)
    for passed in range(10_000):
        if len(replies(client)) == len(requests):
            assert not any(isinstance(reply, Exception) for reply in replies(client))
            return passed
        world.run(1)
    raise AssertionError(f"no answer to {requests}")


def defined(world: SpreadWorld, node: int) -> Any:
    space = world.node(node).node.definitions()
    return dict(space.libraries), dict(space.catalog)


@pytest.mark.parametrize("node", NODES)
def test_all_nodes_have_what_is_acknowledged(world: SpreadWorld, node: int) -> None:
    changes: list[list[Any]] = [
        [["FUNCTION", "LOAD", LIBRARY % 1]],
        ["MULTI", ["FUNCTION", "LOAD", "REPLACE", LIBRARY % 2], "EXEC"],
        ["FUNCTION DELETE lib"],
        ["FT.CREATE first SCHEMA text TEXT"],
        ["FT.DROPINDEX first DD"],
        ["FT.CREATE second SCHEMA text TEXT"],
        ["FLUSHALL"],
    ]
    for requests in changes:
        before = defined(world, node)
        assert milliseconds_for(world, node, *requests) < 200
        assert before != defined(world, 1) == defined(world, 2) == defined(world, 3), requests


def test_a_node_that_hangs_is_not_waited_for(world: SpreadWorld) -> None:
    leader = next(node for node in NODES if world.node(node).group(0).is_leader)
    other = leader % 3 + 1
    world.node(other).pause()
    waits = [milliseconds_for(world, leader, ["FUNCTION", "LOAD", "REPLACE", LIBRARY % each]) for each in range(2)]
    assert waits[0] < 3000 and waits[1] < 200, "the first waits only for the election in that node's shard"
    world.node(other).resume()
    world.run(3000)
    milliseconds_for(world, leader, "FUNCTION FLUSH")
    assert defined(world, other) == ({}, {})


def test_a_change_is_not_shown_before_it_is_committed(world: SpreadWorld) -> None:
    leader = world.leader(0)
    number = leader.node.settings.id
    world.isolate(leader)
    loading = world.send(number, ["FUNCTION", "LOAD", LIBRARY % 1])
    world.run(50)
    assert leader.node.metadata.participant.space.libraries and not replies(loading)
    listing = world.send(number, "FUNCTION LIST")
    world.run(10)
    assert replies(listing) == [[]]


def test_a_removed_node_calls_the_library_that_it_has_just_replaced() -> None:
    def load(reply: int) -> list[bytes]:
        source = b"#!lua name=one\nredis.register_function('f', function() return %d end)" % reply
        return [b"FUNCTION", b"LOAD", b"REPLACE", source]

    world = World(size=4, shards=3)
    removed = world.processes[4]
    client = Client(removed, [load(1), [b"FCALL", b"f", b"0"]])
    world.until(lambda: len(replies(client)) == 2)
    assert world.ask(1, "MAKO REMOVE 4") == "OK"
    world.until(lambda: not removed.node.is_member())
    client.say(load(2), [b"FCALL", b"f", b"0"])
    world.until(lambda: len(replies(client)) == 4)
    assert replies(client) == ["one", 1, "one", 2]


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("lines", ["FT._LIST / GET a", "GET a / FT._LIST", "FT._LIST / DBSIZE", "INCR a / FT._LIST"])
def test_a_block_reads_keys_and_definitions_at_one_moment(shards, lines):
    world = World(shards=shards)
    keeper, other, reader = world.node(1), world.node(2), world.node(3)
    for group in range(shards + 1):
        world.transfer(keeper if group else other, group)
    world.run(1000)
    world.slow[keeper.id, reader.id] = 150_000
    block = world.send(reader.id, "MULTI", *lines.split(" / "), "EXEC")
    world.run(20)
    writer = world.send(other.id, "INCR a", "FT.CREATE i SCHEMA t TEXT")
    world.run(3000)
    names, value = replies(block)[-1][:: 1 if lines.startswith("FT") else -1]
    is_first = replies(writer)[0] == 2 if "INCR" in lines else not value
    assert replies(writer)[1] == "OK" and not (is_first and names)


def test_a_watched_block_reads_definitions_while_its_keys_are_unchanged():
    world = SpreadWorld()
    world.transfer(world.node(2), 0)
    world.run(1000)
    block = world.send(1, "WATCH a")
    world.run(100)
    world.slow[3, 1] = 150_000
    block.say([b"MULTI"], [b"FT._LIST"], [b"EXEC"])
    world.run(20)
    world.send(2, "INCR a", "FT.CREATE i SCHEMA t TEXT")
    world.run(3000)
    assert replies(block)[-1] in (None, [[]])


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("leads", [False, True])
def test_a_block_that_reads_definitions_logs_nothing(shards, leads):
    world = World(shards=shards)
    node, load = world.member(leads=leads).id, ["FUNCTION", "LOAD", LIBRARY % 1]
    world.ask(node, "SET a 1", "FT.CREATE i SCHEMA t TEXT", load, "ACL SETUSER few on nopass ~* +@all")
    world.run(3000)
    before, libraries = [each.last_index for each in logs(world)], world.ask(node, "FUNCTION LIST")
    for start in ([], ["READONLY"], ["WATCH b"], ["CLIENT TRACKING ON"], ["AUTH few any"]):
        reply = world.ask(node, *start, "MULTI", "FT._LIST", "GET a", "SELECT 1", "FUNCTION LIST", "DBSIZE", "EXEC")
        assert reply == [["i"], "1", "OK", libraries, 0]
    assert world.ask(node, "WATCH a", "MULTI", "FT._LIST", "EXEC") == [["i"]]
    assert world.ask(node, "MULTI", "FT._LIST", "EXEC NX b") == [["i"]]
    world.run(1500)
    assert [each.last_index for each in logs(world)] == before


def test_a_block_that_reads_definitions_searches_and_finds_its_cursor_through_a_follower():
    world = World()
    node = world.follower().id
    world.ask(node, "FT.CREATE i SCHEMA n NUMERIC SORTABLE", "HSET a n 1", "HSET b n 2")
    world.run(500)
    for start in ("PING", "READONLY"):
        assert world.ask(node, start, "MULTI", "FT.SEARCH i * LIMIT 0 0", "FT._LIST", "EXEC") == [[2], ["i"]]
    [(_, id)] = world.ask(node, "MULTI", "FT.AGGREGATE i * SORTBY 2 @n ASC WITHCURSOR COUNT 1", "EXEC")
    (page, _), names = world.ask(node, "MULTI", f"FT.CURSOR READ i {id}", "FT._LIST", "EXEC")
    assert (page[1], names) == (["n", "2"], ["i"])


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_cursor_skips_no_rows_when_its_read_is_rolled_back(is_leader):
    def block(*commands):
        return world.ask(node, "MULTI", *commands, "EXEC")

    world = World()
    node = (world.leader() if is_leader else world.follower()).id
    world.ask(node, "FT.CREATE i SCHEMA n NUMERIC SORTABLE", "SET text x", *(f"HSET d{n} n {n}" for n in range(9)))
    world.run(500)
    [(_, id)] = block("FT.AGGREGATE i * SORTBY 2 @n ASC WITHCURSOR COUNT 1")
    read = f"FT.CURSOR READ i {id}"
    assert block("MAKO ATOMIC", read, "INCR pages")[1][0][1] == ["n", "1"]
    assert block(read)[0][0][1] == ["n", "2"]
    assert "EXECABORT" in str(block("MAKO ATOMIC", read, "INCR text"))
    assert "Cursor not found" in str(block(read))


@pytest.mark.parametrize("make", [World, SpreadWorld])
def test_skipinitialscan_is_refused_if_it_would_skip_a_key(make):
    world = make()
    world.ask(1, "HSET a t old", "SET b text", "JSON.SET c $ {}")
    for node in NODES:
        for options in ("", "PREFIX 2 x a", "ON JSON"):
            create = f"FT.CREATE i {options} skipinitialscan SCHEMA t TEXT"
            assert "is refused" in str(world.ask(node, create))
            assert "is refused" in str(world.ask(node, "MULTI", create, "EXEC"))
        assert world.ask(node, "FT._LIST") == []
        assert world.ask(node, "FT.CREATE i PREFIX 2 b c SKIPINITIALSCAN SCHEMA t TEXT") == "OK"
        assert world.ask(node, "HSET b1 t new", "FT.SEARCH i * NOCONTENT") == [1, "b1"]
        assert world.ask(node, "FT.DROPINDEX i DD", "DBSIZE") == 3
    assert world.ask(1, "FT.CREATE i SCHEMA SKIPINITIALSCAN TEXT") == "OK"


@pytest.mark.parametrize("option", ["SKIPINITIALSCAN", "TEMPORARY 60"])
def test_an_option_that_a_client_is_refused_does_not_stop_the_replay_of_a_redis(option):
    world = World()
    world.ask(1, "HSET a t old")
    assert "is refused" in str(world.ask(1, f"FT.CREATE i {option} SCHEMA t TEXT"))
    assert world.ask(1, f"FT._CREATEIFNX i {option} SCHEMA t TEXT") == "OK"
    assert world.ask(1, "FT._LIST") == ["i"]


def logs(world):
    return [each.log for each in world.node(1).node.shards.replicas.values()]


def test_a_block_reads_definitions_when_its_other_commands_are_denied():
    world = SpreadWorld()
    world.ask(1, "FT.CREATE i SCHEMA t TEXT", "ACL SETUSER few on nopass ~* +@all")
    clients = [world.send(node, "AUTH few any", "MULTI", "FT._LIST", "GET a") for node in NODES]
    world.run(100)
    world.ask(1, "ACL SETUSER few -get")
    for client in clients:
        client.say([b"EXEC"])
    world.run(500)
    assert all(names == ["i"] and "NOPERM" in str(error) for names, error in (replies(each)[-1] for each in clients))
