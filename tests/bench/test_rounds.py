"""The suite waits for quiet servers, alternates between them, and reports medians."""

from collections import Counter
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from makobench import quiet, results, run, suite
from makobench.driver import Tally
from makobench.results import Result
from makobench.servers import Deployment
from makobench.suite import LAYOUTS, REDIS, ROUNDS_FOLDER, Suite
from makobench.target import Target
from tools.gen_performance import ROOT, Page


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
        found = replace(found, sync_ms=deployment.sync_ms, rate=load.rate)
        events.append(found)
        repeats[setting := (repr(found), load.seconds)] += 1
        return replace(found, transactions_per_second=(900, 100, 400)[repeats[setting] - 1]), Tally()

    monkeypatch.setattr(suite, "start_redis", start)
    monkeypatch.setattr(suite, "start_makoredis", start)
    monkeypatch.setattr(suite, "bytes_per_key", lambda *_: {})
    monkeypatch.setattr(suite, "wait_until_quiet", lambda *_: events.append("wait"))
    monkeypatch.setattr(run, "_database", lambda _: SimpleNamespace(write=lambda *_: None))
    monkeypatch.setattr(run, "_measure", measure)
    monkeypatch.setattr(run.Run, "_check", lambda _: {})
    monkeypatch.setattr(Target, "leaders", lambda _: [])

    assert Suite(tmp_path, [], "makobench suite", False, 5).run()
    assert events[::2] == ["wait"] * len(events[1::2])
    assert [each.server for each in events[1::2] if each.in_flight == 16] == [REDIS, *LAYOUTS] * 3
    reported = Page(tmp_path, tmp_path).measured
    assert set(reported) == {"tpcc", "geo", "applications", "disks", "failover", "micro"}
    for experiment, found in reported.items():
        assert {each.transactions_per_second for each in found} == {400}
        assert len(results.read(tmp_path / experiment / ROUNDS_FOLDER)) == 3 * len(found)


def test_the_template_has_the_pages_separate_measurements():
    """`make performance` would drop a figure that was added to the page alone."""
    paths = ROOT / "tools/performance.template", ROOT / "docs/performance.md"
    template, page = (path.read_text(encoding="utf-8").split("## More nodes")[1].splitlines() for path in paths)
    for wanted, line in zip(template, page, strict=True):
        assert "$" in wanted or line == wanted
