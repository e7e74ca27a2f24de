"""The parts of a session keep their own rules, so that no caller has to remember them."""

import re
from pathlib import Path

import pytest

from makoredis.base.errors import Fatal
from makoredis.server.lookup.routes import Routes
from makoredis.server.sessions.caller import ADMITTED, SERVER
from makoredis.server.sessions.client_request import TRANSITIONS, ClientRequest, State
from makoredis.server.sessions.request import Request

RESULT = {"batch", "replies", "count", "nanos", "stop", "blocked_on", "sizes", "notes"}
CACHES = {"_sorted_switches"}


def test_a_copy_has_every_field_but_the_result():
    request = Request(1, 0, 2, SERVER)
    for name in vars(request):
        setattr(request, name, object())
    copy = vars(request.copy())
    assert {name for name, value in vars(request).items() if copy[name] is not value} == RESULT | CACHES


def test_only_identity_and_routing_outlast_a_request():
    request = ClientRequest(1, ADMITTED)
    old = dict.fromkeys(vars(request), object())
    vars(request).update(old)
    request.clear()
    assert {name for name, value in vars(request).items() if value is old[name]} == {
        *("id", "incarnation", "sequence", "attempt", "database", "protocol", "caller", "seed"),
        *("session", "state", "shard", "leader", "term", "authority", "reply_bytes_max"),
    }


def test_the_table_of_transitions_is_total_and_documented():
    text = (Path(__file__).parents[3] / "docs/internals/architecture.md").read_text(encoding="utf-8")
    for event, row in TRANSITIONS.items():
        assert len(row) == len(State)
        cells = " | ".join("" if state is None else state.name.lower() for state in row)
        assert re.sub(" +", " ", f"| {event} | {cells} |") in re.sub(" +", " ", text)


def test_an_impossible_transition_stops_the_node():
    with pytest.raises(Fatal, match="cannot send while it is IDLE"):
        ClientRequest(1, ADMITTED).send(1, 1)


def test_a_command_that_may_run_without_a_connection_asks_for_none():
    """Scripts call these on other nodes, and a block foresees the logins. mypy checks the rest of each handler."""
    wrong = []
    for name, route in Routes().by_name.items():
        if not route.is_data and ("noscript" not in route.row.flags or name in ("AUTH", "HELLO")):
            handler = route.handler
            while hasattr(handler, "func"):
                handler = handler.func
            if handler.__annotations__["session"].__name__ != "Client":
                wrong.append(name)
    assert not wrong
