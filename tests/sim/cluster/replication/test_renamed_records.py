"""A new leader recovers a request of the fast path whatever name its client has used for a command."""

from functools import partial

import pytest

from makoredis.base.record import changed
from makoredis.server.execute.replayable import record_of
from makoredis.server.lookup.routes import Routes
from tests.sim.cluster.fast_path import WAY_MS, Story
from tests.sim.cluster.world import replies


def routes_with(renamed, configured, *others):
    return Routes(renamed, *others)


def earlier_record_of(request, *others):
    return changed(record_of(request, *others), commands=request.commands)


@pytest.mark.parametrize("case", ["same names", "other names", "a record of 0.7.0"])
def test_renamed_commands_are_recovered(case, monkeypatch):
    if case == "a record of 0.7.0":
        monkeypatch.setattr("makoredis.server.request.fast_path.record_of", earlier_record_of)
    renamed = {"INCR": "BUMP", "MULTI": "BEGIN", "EXEC": "COMMIT"}
    monkeypatch.setattr("makoredis.server.server.Routes", partial(routes_with, renamed))
    story = Story()
    story.silence_leader()
    clients = story.send(story.near.id, "BUMP a"), story.send(story.near.id, "BEGIN", "bump b", "COMMIT")
    story.run(2 * WAY_MS + 10)
    assert [replies(each)[-1] for each in clients] == [1, [1]]
    story.lose_entries()
    if case == "other names":
        renamed["INCR"] = ""
        for process in story.others:
            process.crash()
            process.start()
    assert story.ask(story.successor().id, "MGET a b") == ["1", "1"]
