"""The bounds on work, waits, overload, traffic and remains. The default run has a sample, the release check all."""

import re
import shutil
import warnings
from fnmatch import fnmatchcase
from pathlib import Path
from random import Random

import pytest

from makoredis.cluster.checkpoints.job_writes import QUEUE_BYTES_MAX, JobWrites
from makoredis.consensus import replication
from makoredis.consensus.raft import Raft
from makoredis.data.values.list import List
from makoredis.server.server import Server
from tests.sim.cluster.bystanders import Roamers
from tests.sim.cluster.caches import Cache
from tests.sim.cluster.regulars import Regulars
from tests.sim.cluster.sequences import Sequences
from tests.sim.cluster.system import System
from tests.sim.cluster.traffic import MIB, Traffic
from tests.sim.cluster.upkeep import Upkeep
from tests.sim.cluster.visitors import Visitors
from tests.sim.cluster.waits import FAULTS, Group, Overload, Waits
from tests.sim.run import PRESETS
from tests.swarm import simulated, work
from tests.swarm.connection import Connection, ask
from tests.swarm.deadlines import Deadlines
from tests.swarm.hunt import play
from tests.swarm.plan import draw
from tests.swarm.run import Run
from tests.swarm.weights import WEIGHTS

SAMPLE = ["one node: zset, with holes", "one node: pending entries, with one old entry", "a follower: lex, new"]
"""These scenes are in the default run, which does not time them."""
needs_redis = pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server decides what may grow")
REPEATS = "lists,streams,crowd,crowd-caches,crowd-watches,crowd-vanishes,queues,subscribers"


@pytest.fixture(autouse=True)
def _end_the_simulation():
    yield
    System.shut_down()


def scenes():
    for site, weight in work.SCENES:
        name = f"{site}-{weight}".replace(",", "").replace("'", "").replace(" ", "_")
        yield pytest.param(site, weight, True, id=name, marks=pytest.mark.release)
        if f"{site}: {weight}" in SAMPLE:
            yield pytest.param(site, weight, False, id=f"counted-{name}")


@needs_redis
@pytest.mark.parametrize(("site", "weight", "is_timed"), [*scenes()])
def test_a_request_costs_what_it_touches(site, weight, is_timed):
    scene = work.Scene(1, scene=(site, weight), is_timed=is_timed)
    assert scene.problems() == []
    for text in scene.slow:
        warnings.warn(text, stacklevel=1)


@needs_redis
def test_a_copy_of_a_whole_value_is_noticed(monkeypatch, end=List.end):
    monkeypatch.setattr(List, "end", lambda value, left: (list(value), end(value, left))[1])
    with pytest.raises(AssertionError, match="a cost grows: lines"):
        work.Scene(1, scene=("one node", "list, new"), only="^'B?[LR]POP", is_timed=False).run()


def test_a_search_meets_every_scene_once_and_long_lives_first():
    order = work.in_order(work.SCENES, Random(1))
    assert sorted(order) == sorted(work.SCENES)
    assert {("one node", f"{name}, with holes") for name in ("list", "hash", "pending entries")} < {*order[:15]}


def test_every_sampled_scene_and_every_exception_exists():
    names = [f"{site}: {weight}" for site in work.SITES for weight in WEIGHTS]
    assert {*SAMPLE} <= {f"{site}: {weight}" for site, weight in work.SCENES}
    for pattern in (each for row in work.exceptions() for each in row.scenes):
        assert any(fnmatchcase(name, pattern) for name in names), pattern


def test_the_manual_shows_the_same_exceptions():
    manual = (Path(__file__).parents[2] / "docs/compatibility.md").read_text()
    table = manual.partition("## Costs that grow")[2].partition("\n## ")[0]
    reasons = [row.reason for row in work.exceptions() if ", as in Redis" not in row.reason]
    assert re.findall(r"(?m)^\| .* \| (.*) \|$", table)[1:] == reasons


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.release) for seed in range(100)])
def test_no_request_waits_too_long(seed):
    Waits(seed).run()


@pytest.mark.release
@pytest.mark.parametrize("seed", range(16))
@pytest.mark.parametrize("kind", [Sequences, Roamers])
def test_earlier_requests_of_a_client_do_not_harm_its_later_ones(kind, seed):
    kind(seed).run()


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 8))])
def test_visitors_and_expired_keys_leave_nothing_behind(seed):
    Visitors(seed).run()


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 24))])
def test_regulars_and_their_data_gather_no_history(seed):
    Regulars(seed).run()


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 26))])
def test_checkpoints_elections_and_reports_cost_the_same_beside_much_data(seed):
    Upkeep(seed).run()


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 28))])
def test_a_full_cache_stays_near_its_limit_and_keeps_its_best_keys(seed):
    Cache(seed).run()


@pytest.mark.release
@pytest.mark.parametrize("seed", range(12))
def test_a_tour_finds_nothing_wrong(seed):
    result = play(draw(seed, "sim", PRESETS["tour"]))
    assert not result.problem and result.succeeded["tour"], result.story


@pytest.mark.sample(1)
@pytest.mark.parametrize("fault", FAULTS)
def test_requests_beside_a_fault_have_the_times_of_the_guarantees(fault):
    groups = [Group("block", 2), Group("queue", 2), Group("producer", 1, pause_ms=150), Group("read", 2, is_apart=True)]
    Waits(1, 3, fault=fault, election_ms=500, groups=groups).run()


def test_a_failover_that_takes_too_long_is_noticed():
    run = Waits(1, 3, fault="hang", election_ms=5000, groups=[Group("write", 12)])
    endure = run._endure
    run._endure = lambda victim: (run.drawn.update(election_ms=500), endure(victim))
    with pytest.raises(AssertionError, match="waits too long beside a fault"):
        run.run()


def beside_a_dead_node(act, *, leads):
    """Kills one of three nodes of the random test, and calls a function with the run, that node and another."""

    def scene():
        driver.begin()
        run.await_health()
        driver.deadlines = Deadlines(run)
        driver.sleep(10)
        victim = next(each for each in driver.nodes if each.process.group(1).is_leader == each.leads() == leads)
        with run.excuses.playing("kill"):
            victim.kill()
            driver.sleep(0.1)
            act(run, victim, next(each for each in driver.nodes if each.is_up))

    plan = draw(1, "sim", "strings,nodes=3", is_exact=True)
    run = Run(plan, driver := simulated.Simulated(plan))
    driver.run(scene)


@pytest.mark.parametrize("leads", [False, True])
def test_only_a_dead_leader_excuses_an_outage_at_another_node(leads):
    def check(run, victim, other):
        now = run.driver.now()
        assert run.excuses.applies("lost connection", now, Connection(victim))
        assert run.excuses.applies("lost connection", now, Connection(other)) == leads
        assert ask(other, "SET key 1") == b"OK"

    beside_a_dead_node(check, leads=leads)


def test_the_random_test_notices_a_slow_election(monkeypatch, settings=simulated.node_settings):
    monkeypatch.setattr(simulated, "node_settings", lambda plan: settings(plan) | {"election_ticks": 100})
    with pytest.raises(AssertionError, match="late without a cause"):
        beside_a_dead_node(lambda run, _, other: ask(other, "SET key 1"), leads=True)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 20))])
def test_replicas_get_and_keep_what_they_need(seed):
    Traffic(seed).run()


@pytest.mark.release
@pytest.mark.parametrize(
    ("owner", "name", "wrong", "spell", "problem"),
    [
        (replication, "_skip_to", lambda *_: False, "crash", "far more than it lacks"),
        (Raft, "wants_snapshot", lambda _: True, "crash", "a file of a snapshot"),
        (JobWrites, "has_room", lambda own, *_: own._disk.queued_bytes <= QUEUE_BYTES_MAX, "slow disk", "outgrows"),
    ],
)
def test_excess_traffic_and_remains_on_a_disk_are_noticed(monkeypatch, owner, name, wrong, spell, problem):
    monkeypatch.setattr(owner, name, wrong)
    with pytest.raises(AssertionError, match=problem):
        for seed in range(20):
            Traffic(seed, spells=[spell] * 3, log_bytes_keep=4096, log_bytes_per_checkpoint=32 * MIB).run()


@pytest.mark.release
@pytest.mark.parametrize(
    ("shards", "kind", "keys"),
    [(1, "block", 3000), *((3, kind, 3000) for kind in ("block", "watch", "script")), (3, "block", 1)],
)
def test_the_rate_does_not_collapse_and_returns(shards, kind, keys):
    Overload(1, shards, groups=[Group(kind, Overload.FEW, keys=keys)]).run()


@pytest.mark.parametrize(
    "rows",
    [
        "strings",
        pytest.param(f"{REPEATS},nodes=3,partition,backup,search", marks=pytest.mark.release),
        pytest.param(f"{REPEATS},nodes=3,shards=3,pause,transfer,reshard", marks=pytest.mark.release),
    ],
)
def test_a_repeated_storm_leaves_nothing_behind(rows):
    result = play(draw(1, "sim", f"log_keep_bytes=4096,repeats,{rows}", is_exact=True))
    assert not result.problem, result.problem


@pytest.mark.release
def test_a_container_that_grows_with_every_client_is_noticed(monkeypatch, new_session=Server.new_session):
    def new_remembered_session(server, *arguments):
        vars(server).setdefault("visitors", []).append(0)
        return new_session(server, *arguments)

    monkeypatch.setattr(Server, "new_session", new_remembered_session)
    assert "Server.visitors" in play(draw(1, "sim", "log_keep_bytes=4096,repeats,strings", is_exact=True)).problem
