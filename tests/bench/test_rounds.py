"""The suite waits for quiet servers, alternates between them, and reports medians."""

from collections import Counter
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from makobench import quiet, results, run, suite
from makobench.driver import Tally
from makobench.results import Result
from makobench.servers import REPLICATED_REDIS, Deployment
from makobench.suite import DISKS, HEADLINE, REDIS, Suite
from makobench.target import Target
from tools.performance_figures import Figures


def result(rate, /, **changes):
    """Returns a measurement that passed its check."""
    kinds = {name: kind for name, kind in Result.__annotations__.items() if name != "killed_at"}
    fields = {name: kind() for name, kind in kinds.items()} | {"killed_at": None, "consistent": True}
    fields["latency_ms"] = dict.fromkeys(results.PERCENTILES, 1.0)
    return replace(Result(**fields), transactions_per_second=rate, **changes)


@pytest.mark.parametrize(("rates", "median"), [([9, 1, 4], 4), ([9, 4], 4), ([9], 9)])
def test_the_median_run_is_reported_whole(rates, median):
    assert results.medians([result(rate, retries=rate) for rate in rates]) == [result(median, retries=median)]


@pytest.mark.parametrize("failure", [{"consistent": False}, {"errors": 1}])
def test_two_good_runs_do_not_hide_a_failed_one(failure):
    assert results.medians([result(1), result(2), result(3, **failure)]) == [result(3, **failure)]


@pytest.mark.parametrize(("busy_seconds", "waited"), [(0, 1), (7, 8), (1000, quiet.WAIT_SECONDS_MAX)])
def test_the_wait_lasts_while_any_node_is_busy(monkeypatch, capsys, busy_seconds, waited):
    slept = []
    monkeypatch.setattr(quiet, "sleep", slept.append)
    monkeypatch.setattr(quiet, "monotonic", lambda: sum(slept))
    monkeypatch.setattr(quiet, "cpu_seconds", lambda pid: 0.3 * min(sum(slept), busy_seconds) if pid == 2 else 0)
    nodes = [SimpleNamespace(process=SimpleNamespace(pid=pid)) for pid in (1, 2, 3)]
    quiet.wait_until_quiet(Deployment("three replicas", Target(()), nodes))
    assert sum(slept) == waited
    assert ("still busy" in capsys.readouterr().err) == (busy_seconds > waited)


def test_the_suite_alternates_and_reports_medians_of_three(monkeypatch, tmp_path):
    events, repeats = [], Counter()

    @contextmanager
    def start(name=REDIS, topology=None, _program=None, durability="sync", sync_ms=0.0):
        given = topology or {}
        shape = given.get("shards", 1), given.get("execution", ""), 2 * given.get("peer_delay_ms", 0)
        yield Deployment(name, Target(()), [], *shape, sync_ms=sync_ms)

    def measure(measured, load, *_):
        deployment, workload = measured.deployment, measured.workload
        found = result(0, server=deployment.name, workload=workload.name, options=dict(vars(workload)))
        found = replace(found, clients=load.clients, in_flight=load.in_flight, shards=deployment.shards)
        found = replace(found, execution=deployment.execution, round_trip_ms=deployment.round_trip_ms)
        found = replace(found, sync_ms=deployment.sync_ms, rate=load.rate, seconds=load.seconds)
        events.append(found)
        repeats[setting := (repr(found), load.seconds)] += 1
        return replace(found, transactions_per_second=(900, 100, 400)[(repeats[setting] - 1) % 3]), Tally()

    monkeypatch.setattr(suite, "start_redis", start)
    monkeypatch.setattr(suite, "start_makoredis", start)
    monkeypatch.setattr(suite, "start_replicated_redis", partial(start, REPLICATED_REDIS))
    for name in ("features", "memory", "collections", "followers", "many"):
        monkeypatch.setattr(Suite, f"_measure_{name}", lambda *_: None)
    monkeypatch.setattr(Suite, "_soak", lambda *_: None)
    monkeypatch.setattr(suite, "wait_until_quiet", lambda *_: events.append("wait"))
    monkeypatch.setattr(run, "_database", lambda _: SimpleNamespace(write=lambda *_: None))
    monkeypatch.setattr(run, "_measure", measure)
    monkeypatch.setattr(run.Run, "_check", lambda _: {})
    monkeypatch.setattr(Target, "leaders", lambda _: [])

    assert Suite(tmp_path, [], "makobench suite", False, 5).run()
    assert events[::2] == ["wait"] * len(events[1::2])
    first = [each.server for each in events[1::2] if each.workload == "ycsb-b"][:24]
    assert first == [*HEADLINE] * 6 and events[1].server == REDIS
    figures = Figures(tmp_path, tmp_path)
    assert set(figures.measured) == {"tpcc", "geo", "applications", "disks", "failover", "micro", "overload"}
    found, rounds = (
        [each for each in kept[DISKS] if each.server in HEADLINE and each.clients == 50]
        for kept in (figures.measured, figures.rounds)
    )
    assert {(each.transactions_per_second, each.seconds) for each in found} == {(400, 5)}
    assert len(rounds) == 3 * len(found) == 72
