"""An unexpected exception in a query costs that request, and no node."""

from dataclasses import replace

import pytest

from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.search.results import Results
from tests.sim.cluster.world import ShardsWorld


def fail(*_: object) -> None:
    raise ZeroDivisionError


def test_each_stage_of_a_query_may_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    world = ShardsWorld()
    assert world.ask(1, "FT.CREATE index SCHEMA text TEXT") == "OK"
    world.ask(1, "HSET a text one", "HSET b text two")
    _, cursor = world.ask(1, "FT.AGGREGATE index * WITHCURSOR COUNT 1")
    logged: list[str] = []
    for process in world.up():
        process.log = lambda level, text: logged.append(text)
    search = QUESTIONS["FT.SEARCH"]
    for stage in ("find", "show"):
        monkeypatch.setitem(QUESTIONS, "FT.SEARCH", replace(search, **{stage: fail}))
        for first in ("READWRITE", "READONLY"):
            assert "internal error" in str(world.ask(1, first, "FT.SEARCH index *"))
    monkeypatch.setattr(Results, "read", fail)
    assert "internal error" in str(world.ask(1, f"FT.CURSOR READ index {cursor}"))
    assert any("ZeroDivisionError" in text for text in logged)
    monkeypatch.undo()
    assert world.ask(1, "FT.SEARCH index one NOCONTENT") == [1, "a"]


def test_the_expanded_format_returns_a_key() -> None:
    world = ShardsWorld()
    world.ask(1, "FT.CREATE index ON JSON SCHEMA $.t TEXT", "JSON.SET name $ {}")
    client = world.send(1, "HELLO 3", "FT.SEARCH index * FORMAT EXPAND RETURN 1 __key")
    world.until(lambda: b"__key\r\n$4\r\nname" in client.replies)


def test_a_reply_may_be_too_deep_to_encode() -> None:
    world = ShardsWorld()
    world.ask(1, "FT.CREATE index SCHEMA text TEXT", "HSET a text x")
    for process in world.up():
        process.log = lambda level, text: None
    profile = "FT.PROFILE index SEARCH QUERY " + "-" * 199 + "x DIALECT 2"
    for requests in ([profile], ["MULTI", profile, "EXEC"]):
        client = world.send(1, *requests, "PING")
        world.until(lambda client=client: client.replies.endswith(b"+PONG\r\n"))
    assert len(world.up()) == 3
