"""Each check of the random test notices a rule that is broken on purpose."""

import re

import pytest

from makoredis.base.clock import HybridClock
from makoredis.cluster.group.replica import Roster
from makoredis.server.execute import wire
from makoredis.server.execute.watching import Watching
from makoredis.server.request.delays.fences import Fences
from makoredis.server.sessions.caller import ALL_RIGHTS
from makoredis.server.settings.local import LocalSettings
from makoredis.server.state.peer_leases import PeerLeases
from tests.swarm.hunt import play
from tests.swarm.plan import draw

SEEDS_MAX = 60
SHARDS = "nodes=3,shards=3"


def by_the_wall_clock(clock, wall_us):
    clock.now_us = wall_us
    return wall_us // 1000


def own_files_first(settings, key, real=LocalSettings._value):
    return settings.of_files.get(key) or real(settings, key)


MUTATIONS = {
    "each-node-its-files": (LocalSettings, "_value", own_files_first, "nodes=3,logins,edit-login", "revoked login"),
    "watch-always-fails": (Watching, "allows_exec", lambda *_: False, "watch", "WATCH has failed"),
    "forwarded-with-all-rights": (
        *(wire, "_user_with", lambda _: ALL_RIGHTS),
        *("nodes=3,chase=3,transfer,crowd,crowd-rights", "without the right"),
    ),
    "endless-lease": (PeerLeases, "_silent_seconds", lambda *_: 0.0, f"{SHARDS},abandoned-pops", "a job is lost"),
    "no-fence": (Fences, "add", lambda *_: None, f"{SHARDS},chase=1,late-writes", "given up has run behind"),
    "time-by-the-wall": (HybridClock, "read_ms", by_the_wall_clock, f"{SHARDS},chase=4,skew,leases", " then Sight"),
    "repeat-time": (HybridClock, "show_us", lambda clock: clock.now_us, f"{SHARDS},chase=4,skew,leases", " then Sight"),
}
"""Each has an attribute and its substitute, the rows of its plans, and a pattern of the problem."""
SLOW_MUTATIONS = {
    "lease-of-the-turn": (Roster, "late_ticks", lambda _: 0, f"{SHARDS},chase=6,pause-in-turn,crowd", "serializable"),
}


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", [*MUTATIONS, *(pytest.param(each, marks=pytest.mark.long) for each in SLOW_MUTATIONS)])
def test_a_mutation_is_noticed(name, monkeypatch):
    *mutation, rows, problem = (MUTATIONS | SLOW_MUTATIONS)[name]
    monkeypatch.setattr(*mutation)
    results = (play(draw(seed, "sim", f"strings,{rows}", is_exact=True)) for seed in range(SEEDS_MAX))
    assert re.search(problem, next((each.problem for each in results if each.problem), ""))
