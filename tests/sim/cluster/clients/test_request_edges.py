"""A deadline, a caller and a second commit take nothing from a request that is well."""

from unittest.mock import Mock

import pytest

from makoredis.server.execute.indexing import Indexing
from makoredis.server.lookup.routes import Routes
from makoredis.server.request.metadata import Metadata
from makoredis.server.sessions.caller import ADMITTED
from makoredis.server.sessions.request import Request
from tests.sim.cluster.replication.test_deadlines import TIMEOUT_MS, impatient_world
from tests.sim.cluster.world import World, replies, requests


def test_the_wait_of_a_queued_long_value_does_not_count_for_exec():
    world = impatient_world()
    client = world.send(world.leader().id, "MULTI", "SET a " + "x" * 3_000_000)
    world.run(2 * TIMEOUT_MS)
    followers = [each for each in world.up() if each is not world.leader()]
    for each in followers:
        each.pause()
    client.say(*requests("EXEC"))
    world.run(150)
    for each in followers:
        each.resume()
    world.until(lambda: len(replies(client)) == 3)
    assert replies(client)[2] == ["OK"]


@pytest.mark.parametrize("mode", ["READONLY", "READWRITE"])
def test_a_search_outlasts_the_timeout_while_its_index_is_built(mode, monkeypatch):
    world = impatient_world()
    world.ask(1, *[f"HSET {number} t x" for number in range(1200)])
    monkeypatch.setattr(Indexing, "_work", lambda indexing, engine: False)
    world.ask(1, "FT.CREATE i SCHEMA t TEXT")
    world.run(300)
    client = world.send(world.follower().id, mode, "FT.SEARCH i * LIMIT 0 0")
    world.run(2 * TIMEOUT_MS)
    assert replies(client) == ["OK"]
    monkeypatch.undo()
    world.until(lambda: len(replies(client)) == 2)
    assert replies(client)[1] == [1200]


def load(number):
    return ["FUNCTION", "LOAD", "REPLACE", f"#!lua name=l\nredis.register_function('f',function() return {number} end)"]


@pytest.mark.parametrize("version", [1, 2])
def test_a_second_commit_that_was_overtaken_is_acknowledged_only_if_its_definition_is_there(version, monkeypatch):
    world, held, define = World(), [], Metadata.define
    world.ask(1, load(0))
    monkeypatch.setattr(Metadata, "define", lambda *arguments: held.append(arguments))
    clients = []
    for each in (1, version):
        clients.append(world.send(1, "MULTI", f"SET version {each}", load(each), "EXEC"))
        world.until(lambda: len(held) == len(clients))
    for client, arguments in zip(clients, held):
        client.process.deliver(lambda arguments=arguments: define(*arguments))
        world.until(lambda client=client: len(replies(client)) == 4)
    assert world.ask(1, "FCALL f 0") == 1
    assert str(replies(clients[1])[3]).startswith("UNKNOWN") == (version != 1)


def test_a_command_on_the_server_in_a_script_leaves_the_connection_alone():
    world = World()
    client = world.send(world.leader().id, "EVAL return(redis.call('READONLY')) 0")
    world.until(lambda: client.replies)
    assert not client.session.reads_here


def test_the_database_of_a_command_is_found_without_a_walk_over_all_selects():
    walks = Mock()

    class Switches(dict):
        def __iter__(self):
            walks()
            return super().__iter__()

        def items(self):
            walks()
            return super().items()

    request = Request(1, 7, 2, ADMITTED)
    request.switches = Switches({at: (at % 3, 3) for at in range(2, 100, 2)})
    expected = [(7, 2), (7, 2), *[((at - at % 2) % 3, 3) for at in range(2, 100)]]
    assert [request.context_at(at) for at in range(100)] == expected and walks.call_count <= 1
    request.switches = {1: (5, 2)}
    assert request.context_at(50) == (5, 2)


def test_documents_are_dropped_although_mako_is_disabled(monkeypatch):
    monkeypatch.setattr("makoredis.server.server.Routes", lambda _, *rest: Routes({"MAKO": ""}, *rest))
    world = World(size=1)
    assert "unknown command" in str(world.ask(1, "MAKO CLEAR x"))
    assert world.ask(1, "FT.CREATE i SCHEMA t TEXT", "HSET d t x", "FT.DROPINDEX i DD") == "OK"
    assert world.ask(1, "EXISTS d") == 0


def test_a_renamed_command_runs_at_a_leader(monkeypatch):
    monkeypatch.setattr("makoredis.server.server.Routes", lambda _, *rest: Routes({"MAKO": "OPS"}, *rest))
    world = World()
    assert "unknown command" in str(world.ask(world.follower().id, "MAKO STATUS"))
    assert world.ask(world.follower().id, "OPS STATUS")[:2] == ["cluster", "makoredis"]


def test_a_renamed_exec_ends_its_block_when_it_is_refused(monkeypatch):
    monkeypatch.setattr("makoredis.server.server.Routes", lambda _, *rest: Routes({"EXEC": "RUN"}, *rest))
    world = World(size=1)
    world.ask(1, "ACL SETUSER u on nopass +@all -exec")
    assert world.ask(1, "AUTH u x", "MULTI", "RUN", "PING") == "PONG"
