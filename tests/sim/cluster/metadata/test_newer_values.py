"""Shared parameters get no value that a node of the previous release could not read."""

import pytest

from makoredis.base.errors import Fatal
from makoredis.server.config.newer_values import check_stated_levels
from makoredis.server.config.parameters import ParameterTable
from tests.sim.cluster.world import World

NEWER = [("notify-keyspace-events", "oK"), ("notify-keyspace-events", "hS"), ("maxmemory-policy", "allkeys-lrm")]


@pytest.mark.parametrize(("name", "value"), NEWER)
def test_a_newer_value_needs_level_10(name, value):
    old = World(level_max=9)
    before = old.ask(1, f"CONFIG GET {name}")
    assert "needs feature level 10" in str(old.ask(1, f"CONFIG SET {name} {value}"))
    assert old.ask(1, f"CONFIG GET {name}") == before
    new = World()
    assert new.ask(1, f"CONFIG SET {name} {value}") == "OK"
    assert new.ask(2, f"CONFIG GET {name}") == [name, value]


@pytest.mark.parametrize(("name", "value"), NEWER)
def test_a_member_at_level_9_does_not_start_with_one(name, value):
    table = ParameterTable()
    table.set_at_start(name, value)
    check_stated_levels(table, 10)
    with pytest.raises(Fatal, match="makoctl finalize"):
        check_stated_levels(table, 9)
