"""A blocked client slows down only the writes of its own keys."""

from unittest.mock import Mock

from tests.sim.cluster.world import Client, World, replies, requests


def test_equal_commands_are_vectorised_unless_they_name_an_awaited_key() -> None:
    world = World(size=1)
    process = world.node(1)
    waiter = Client(process, requests("BLPOP q 0"))
    world.run(10)
    route = process.server.routes.by_name["LPUSH"]
    route.series = vectorised = Mock(wraps=route.series)
    assert world.ask(1, "LPUSH a 1", "LPUSH b 1", "LPUSH a 2") == 2
    assert vectorised.call_count == 1
    assert world.ask(1, "LPUSH a 3", "LPUSH q first", "LPUSH q second") == 1
    assert vectorised.call_count == 1 and replies(waiter) == [["q", "first"]]
