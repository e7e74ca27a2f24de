"""Runs some fixed seeds of the random test on simulated nodes. tests/cluster/test_chaos.py has real ones."""

import pytest

from makoredis.cluster.checkpoints.block_capture import BlockCapture
from makoredis.storage.store import Store
from tests.sim.run import PRESETS
from tests.sim.seeds import few_of
from tests.swarm import simulated
from tests.swarm.hunt import play, shrink
from tests.swarm.plan import draw


def check(plan):
    result = play(plan)
    assert not result.problem, f"{result.story}\nmake sim SEED={plan.seed} ARGS='--sources --only {plan}'"
    return result


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", few_of(150, 3))
def test_nothing_is_wrong(seed):
    check(draw(2 + seed, "sim", unwanted="chase"))


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", few_of(150, 3))
def test_nothing_is_wrong_in_a_chase(seed):
    check(draw(seed, "sim", "chase"))


def test_nothing_is_wrong_with_leases():
    check(draw(1, "sim", "strings,nodes=3,shards=3,chase=3,isolate,kill,skew,leases", is_exact=True))


def test_no_revoked_login_works_at_a_node_or_in_a_copy():
    result = check(draw(8, "sim", f"strings,{PRESETS['logins']},archive,standby", is_exact=True))
    assert result.succeeded["change-login"] and result.succeeded["edit-login"]


def test_a_seed_beyond_its_budget_only_finishes_its_checks(monkeypatch):
    monkeypatch.setattr(simulated, "BUDGET_TURNS", 500)
    story = check(draw(1, "sim", "lists,nodes=3,chase=1000,isolate,crowd", is_exact=True)).story
    assert story.count("isolate of") < 10 and "all nodes restart" in story


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "rows", [*map(PRESETS.get, ("placed-listening", "mixed", "cold-foretold")), "nodes=3,wrong-value,kill"]
)
def test_nothing_is_wrong_with_some_rows(rows):
    check(draw(15, "sim", rows, "chase"))


def test_a_seed_repeats_exactly():
    plan = draw(15, "sim", "lists,nodes=3,kill,backup,changes,crowd,queues", is_exact=True)
    assert check(plan)[3:] == check(plan)[3:]


def first_failure(rows, first=0):
    results = (play(draw(seed, "sim", rows, is_exact=True)) for seed in range(first, first + 40))
    return next(each for each in results if each.problem)


@pytest.mark.release
def test_a_forgotten_sync_is_found_and_shrunk(monkeypatch):
    monkeypatch.setattr(Store, "write_numbered", lambda store, ops, _, sync: store.engine.write_ops(ops, sync=False))
    monkeypatch.setattr(Store, "write", lambda store, batches, *_, sync: store.engine.write(batches, sync=False))
    result = shrink(first_failure("lists,multi,pipelines"), 600)
    assert "differs from the model" in result.problem and str(result.plan) == "lists"


@pytest.mark.long
def test_flushed_rows_are_found(monkeypatch, write=BlockCapture._write_block):
    monkeypatch.setattr(BlockCapture, "_write_block", lambda *given, is_emptied: write(*given, is_emptied=False))
    assert "restart" in first_failure("lists,flushes,long-values,saves,slow-checkpoints").problem
