"""The job scheduler, on a clock that only steps and turns move."""

from types import SimpleNamespace

import pytest

from makoredis.cluster import jobs as module
from makoredis.cluster.jobs import SLICE_SECONDS, WAIT, Jobs, repeat

STEP_SECONDS = 0.00005


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr(module, "monotonic", lambda: clock.now)
    return clock


def busy(clock):
    while True:
        clock.now += STEP_SECONDS
        yield


def share_beside_clients(clock, jobs, turn_seconds):
    began = clock.now
    while clock.now < began + 2:
        clock.now += turn_seconds
        if not jobs.pause_seconds():
            jobs.run_slice(has_input=True, turn_seconds=turn_seconds)
    return sum(jobs.seconds.values()) / (clock.now - began)


@pytest.mark.parametrize("turn_seconds", [0.0001, 0.005])
@pytest.mark.parametrize(("debt", "share"), [(-1, 0.2), (0, 0.2), (1, 0.5), (float("inf"), 0.9)])
def test_the_share_grows_with_the_debt_however_long_turns_are(clock, turn_seconds, debt, share):
    jobs = Jobs()
    jobs.start("checkpoint", busy(clock), lambda: debt)
    assert share_beside_clients(clock, jobs, turn_seconds) == pytest.approx(share, rel=0.25)


def test_what_the_end_of_their_turn_takes_lengthens_the_pause(clock):
    jobs = Jobs()
    jobs.start("expiry", busy(clock))
    jobs.run_slice()
    clock.now += 0.001
    jobs.charge(0.001)
    assert jobs.pause_seconds() == pytest.approx(4 * (SLICE_SECONDS + 0.001), rel=0.05)


def test_slices_grow_without_input_and_are_short_again_with_it(clock):
    jobs, lengths = Jobs(), []
    jobs.start("checkpoint", busy(clock))
    for has_input in [False] * 50 + [True]:
        jobs.run_slice(has_input=has_input)
        lengths.append(jobs.take_longest()["checkpoint"] / SLICE_SECONDS)
    assert [lengths[0], lengths[-2], lengths[-1]] == pytest.approx([1, 4, 1], abs=0.11)


def test_many_jobs_divide_one_share_and_one_slice(clock):
    jobs = Jobs()
    for name in "abcd":
        jobs.start(name, busy(clock))
    assert share_beside_clients(clock, jobs, 0.0001) == pytest.approx(0.2, rel=0.05)
    assert min(jobs.seconds.values()) == pytest.approx(max(jobs.seconds.values()), rel=0.05)
    assert max(jobs.take_longest().values()) <= SLICE_SECONDS + 1.01 * STEP_SECONDS
    assert not jobs.take_longest()


def test_a_waiting_job_runs_again_when_it_is_woken_or_at_a_tick(clock):
    jobs, looks = Jobs(), []
    job = jobs.start("expiry", repeat(lambda: looks.append(1)))
    for wake, count in ((lambda: None, 1), (lambda: None, 1), (job.wake, 2), (jobs.wake_all, 3)):
        wake()
        wake()
        jobs.run_slice()
        assert len(looks) == count and not jobs.ready


@pytest.mark.parametrize("when", ["ready", "waiting", "running"])
def test_a_cancelled_job_takes_no_further_step(clock, when):
    jobs, done = Jobs(), []

    def steps():
        if when == "running":
            job.cancel()
        yield WAIT if when == "waiting" else None
        done.append(1)

    job = jobs.start("backup", steps())
    if when != "ready":
        jobs.run_slice()
    job.cancel()
    job.wake()
    jobs.wake_all()
    jobs.run_slice()
    assert not (done or jobs.ready or jobs.waiting)


def test_jobs_queue_one_write_beside_clients_and_more_without_them(clock):
    jobs, allowed = Jobs(), []
    jobs.start("checkpoint", repeat(lambda: allowed.append(jobs.slice.writes_max)))
    for has_input in (True, False, False, True):
        jobs.wake_all()
        jobs.run_slice(has_input=has_input)
    assert allowed == [1, 2, 3, 1]
