"""How much time is taken for indexes between requests."""

from random import Random

import pytest

from makoredis.cluster.jobs import Slice
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.server.server import Server
from tests.unit.server.clients import Client


def create_index(server: Server) -> None:
    assert Client(server).say("FT.CREATE idx SCHEMA n NUMERIC") == b"+OK\r\n"


def test_an_index_is_built_in_slices_without_waiting_for_ticks(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    looks = []
    monkeypatch.setattr(Slice, "is_over", lambda self: looks.append(1) or True)
    access, commands = Access(server.node.spaces()[0], Random(1), now_ms=1000), load()
    for number in range(200):
        commands["HSET"].handler(access, b"%d" % number, b"n", b"1")
    create_index(server)
    server.node.jobs.wake_all()
    while server.reactor.turn():
        continue
    assert len(looks) > 40 and not server.indexing.run()


@pytest.mark.parametrize("has_run", [False, True])
def test_changes_are_noted_only_while_there_is_an_index(server: Server, has_run: bool) -> None:
    """They would fill the memory, as nobody takes them."""
    space, client = server.node.spaces()[0], Client(server)
    create_index(server)
    if has_run:
        server.indexing.run()
    else:
        assert client.say("FT.SEARCH idx *") == b"*1\r\n:0\r\n"
    assert space.changes is not None
    assert client.say("FT.DROPINDEX idx") == b"+OK\r\n"
    server.indexing.run()
    assert space.changes is None
    server.indexing.run()
    assert space.changes is None
