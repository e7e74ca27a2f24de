"""The rule of routing, against the list and the table of docs/internals/architecture.md, without a node."""

import ast
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest

from makoredis.cluster.net.batch_messages import Stop
from makoredis.data.slot_table import SlotTable
from makoredis.server.lookup.routes import Routes
from makoredis.server.request import router
from makoredis.server.request.paths import after, choose
from makoredis.server.sessions.caller import SERVER
from makoredis.server.sessions.client_request import ClientRequest
from makoredis.server.sessions.request import (
    ALONE,
    AT_SHARDS,
    BATCH,
    FETCH,
    HOME,
    METADATA,
    REFUSAL,
    SIGNED,
    SNAPSHOT,
    WHOLE,
)

LEASTS = [BATCH, SIGNED, HOME, ALONE, FETCH]
ROUTES = Routes()
TABLES = {1: SlotTable.divided(1), 3: SlotTable.divided(3)}
STEPS = {
    # commands: the shards of their keys among three, and their traits
    "GET b": ({1}, "read plain"),
    "SET b 1": ({1}, ""),
    "SET c 1": ({2}, ""),
    "MGET b c": ({1, 2}, "read"),
    "SUNIONSTORE b c": ({1, 2}, "undivided"),
    "EVAL s 1 b": ({1}, "script undivided"),
    "EVAL s 2 b c": ({1, 2}, "script undivided"),
    "EVAL s 0": (set(), "script undivided"),
    "WATCH b": ({1}, "waits undivided"),
    "BLPOP b 0": ({1}, "waits"),
    "MULTI/SET b 1/SET c 1/EXEC": ({1, 2}, ""),
    "MULTI/SORT b/EXEC": ({1}, "anywhere undivided"),
    "MULTI/FUNCTION FLUSH/EXEC": (set(), "definitions anywhere undivided"),
}
REQUESTS = [
    *([step] for step in STEPS if step != "BLPOP b 0"),
    ["GET b", "GET b", "SET b 1"],
    ["MGET b c", "GET b"],
    ["SET b 1", "SET b 1", "SET c 1"],
    ["SET b 1", "BLPOP b 0", "SET c 1", "SET b 1"],
    ["WATCH b", "SET b 1", "SET b 1"],
    ["WATCH b", "SET b 1", "MULTI/SORT b/EXEC", *["SET b 1"] * 6],
    ["EVAL s 2 b c", "EVAL s 1 b", "EVAL s 1 b", "SET b 1"],
    ["SET b 1", "SET c 1", "SET b 1", "SUNIONSTORE b c"],
]
CLIENTS = ["", "tracks", "cluster", "cluster refused", "readonly", "readonly refused", "readonly snapshot"]
FETCHED_STEPS = 3


class Frozen:
    """Shows an object, and refuses assignments."""

    def __init__(self, shown):
        vars(self)["shown"] = shown

    def __getattr__(self, name):
        return getattr(self.shown, name)

    def __setattr__(self, name, value):
        raise AssertionError(f"{name} was assigned")


def request_of(steps):
    commands = [each.encode().split() for step in steps for each in step.split("/")]
    request = ClientRequest(1, SERVER)
    request.set_commands([ROUTES.find(argv) for argv in commands], commands)
    return Frozen(request)


def has(steps, trait):
    return any(trait in STEPS[step][1].split() for step in steps)


def length(steps):
    return sum(step.count("/") + 1 for step in steps)


class Case:
    """Stands for a node's facts. `expected` is the list of rules, on the traits of steps."""

    def __init__(self, shards=3, led=(1,), client="", is_local=False, misses=False, home=0):
        self.shards, self.led, self.client = shards, led, client.split()
        self.table = lambda: TABLES[shards]
        self.leads = lambda shard: shard in led
        self.redirects = lambda session: "cluster" in client
        self.refusal = lambda session, route, argv: "error" if "refused" in client else None
        self.is_in_snapshot = lambda session: "snapshot" in client
        self.needs_connection = lambda session, least: is_local
        self.notes_misses = lambda: misses
        self.home = lambda session, least: home

    def snapshot_prefix(self, session):
        names = [argv[0] for argv in session.request.commands] + [None]
        count = next(at for at, name in enumerate(names) if name != b"GET")
        return (1, count) if count and "snapshot" in self.client else (0, 0)

    def session(self, request):
        tracking = object() if "tracks" in self.client else None
        return Frozen(SimpleNamespace(request=request, reads_here="readonly" in self.client, tracking=tracking))

    def shards_of(self, steps):
        return {1} if self.shards == 1 else set().union(*[STEPS[step][0] for step in steps])

    def first_shard(self, steps):
        fronts = [steps[:count] for count in range(1, len(steps))]
        fits = [each for each in fronts if len(self.shards_of(each)) < 2 and not has(each, "anywhere")]
        return fits[-1] if fits else steps[:1]

    def expected(self, steps, least):
        """Returns the path, the shard, and the steps that remain. A cut has no path."""
        client, shards = self.client, self.shards_of(steps)
        is_plain = all(step.startswith(("GET", "SET", "MGET", "SUNIONSTORE")) for step in steps)
        is_local = not is_plain and self.needs_connection(None, least)
        if all(has([step], "definitions") for step in steps):
            return METADATA, 0, steps
        if "refused" in client:
            return REFUSAL, 0, steps[:1]
        if "cluster" in client and len(steps) > 1 and not shards <= set(self.led):
            first = self.first_shard(steps)
            return None, 0, first if self.shards_of(first) <= set(self.led) else steps[:1]
        if "snapshot" in client and has(steps[:1], "plain"):
            return SNAPSHOT, 1, [step for step in steps if has([step], "plain")]
        if "readonly" in client and has(steps[:1], "read") and len(steps) > 1:
            return None, 0, steps[:1]
        shard = min(shards) if len(shards) == 1 and (self.shards == 1 or not has(steps, "anywhere")) else 0
        may_stray = has(steps, "anywhere") or has(steps, "script")
        is_here = shard in self.led and (self.shards == 1 or not may_stray)
        must_fetch = least == FETCH or ("snapshot" in client and has(steps[:1], "read")) or (is_local and not is_here)
        if shard and not must_fetch and least != HOME:
            if least == ALONE or is_local or has(steps, "anywhere"):
                return WHOLE if self.shards == 1 and may_stray else ALONE, shard, steps
            return SIGNED if least == SIGNED or "tracks" in client else BATCH, shard, steps
        if has(steps, "waits") and len(steps) > 1:
            return None, 0, steps[:1] if must_fetch else self.first_shard(steps)
        if not must_fetch and not self.notes_misses() and not (has(steps, "script") and len(steps) > FETCHED_STEPS):
            if self.home(None, least) and least in (BATCH, HOME) and not is_local:
                return HOME, self.home(None, least), steps
            if not has(steps, "undivided") or (self.shards == 1 and "SUNIONSTORE b c" in steps):
                return AT_SHARDS, 0, steps
        return FETCH, 0, steps[:FETCHED_STEPS]


@pytest.mark.parametrize("whole", REQUESTS, ids=lambda steps: ", ".join(steps[:3]))
def test_the_first_rule_that_applies_decides(whole, monkeypatch):
    monkeypatch.setattr("makoredis.server.request.paths.FETCHED_STEPS_MAX", FETCHED_STEPS)
    requests = {count: request_of(whole[:count]) for count in range(1, len(whole) + 1)}
    for facts in product(TABLES, [(), (1,), (1, 2, 3)], CLIENTS, [False, True], [False, True], [0, 2]):
        case = Case(*facts)
        if "refused" in case.client and whole[0].startswith("MULTI"):
            continue  # MULTI names no key, so nothing refuses it
        for least in LEASTS:
            steps = whole
            for _ in range(4):
                path, shard, count = choose(case.session(requests[len(steps)]), least, Frozen(case))
                *wanted, kept = case.expected(steps, least)
                assert count == length(kept), (facts, least, steps)
                if kept == steps:
                    assert [path, shard] == wanted, (facts, least, steps)
                    break
                steps = kept
            else:
                pytest.fail(f"cut more than three times: {facts}, {least}")
    assert all(len(request.commands) == length(whole[:count]) for count, request in requests.items())


PATHS_BY_LEAST = {
    BATCH: range(REFUSAL + 1),
    SIGNED: (SIGNED, ALONE, WHOLE, FETCH, AT_SHARDS, SNAPSHOT, METADATA),
    HOME: (HOME, FETCH, AT_SHARDS, SNAPSHOT, METADATA),
    ALONE: (ALONE, WHOLE, FETCH, AT_SHARDS, SNAPSHOT, METADATA),
    FETCH: (FETCH, SNAPSHOT, METADATA),
}


@pytest.mark.parametrize("stop", [Stop.NONE, Stop.INDEXING, Stop.SPLIT, Stop.DECLINED, Stop.ELSEWHERE])
def test_what_follows_a_path_that_has_run_nothing(stop):
    case = Case()
    for steps, least in product(REQUESTS, LEASTS):
        for path in PATHS_BY_LEAST[least]:
            if stop in (Stop.NONE, Stop.INDEXING):
                wanted = least, steps
            elif stop == Stop.SPLIT:
                wanted = least, steps[:1] if path == FETCH else case.first_shard(steps)
            elif path in (BATCH, SIGNED):
                wanted = HOME if stop == Stop.ELSEWHERE else ALONE, steps[:1]
            else:
                wanted = ALONE if path == HOME and not has(steps[:1], "script") else FETCH, steps[:1]
            found = after(request_of(steps), path, stop, least, Frozen(case))
            assert found == (wanted[0], length(wanted[1])), (steps, path, least)
            is_declined = stop in (Stop.DECLINED, Stop.ELSEWHERE)
            assert found[0] == FETCH or LEASTS.index(found[0]) >= LEASTS.index(least) + is_declined


def test_the_router_has_no_circle():
    [tree] = [each for each in ast.parse(Path(router.__file__).read_text()).body if isinstance(each, ast.ClassDef)]
    calls = {method.name: set(callees(method)) for method in tree.body if isinstance(method, ast.FunctionDef)}
    for name in ("start", "_begin", "_route"):
        reached = set(calls[name])
        while more := {each for caller in reached for each in calls.get(caller, ())} - reached:
            reached |= more
        assert name not in reached and (name == "_route" or "_route" in reached)


def callees(node):
    """Yields the attributes of `self` that a method uses, except in a `partial`, which a later tick calls."""
    if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self":
        yield node.attr
    elif not (isinstance(node, ast.Call) and ast.unparse(node.func) == "partial"):
        for child in ast.iter_child_nodes(node):
            yield from callees(child)
