"""Whom a leader with a full disk asks to lead, what the log says, and when the ballast goes and returns."""

from contextlib import closing

import pytest

from makoredis.base.ids import NodeId
from makoredis.cluster.group.full_disk import (
    ASK_SECONDS_MAX,
    DISK_FULL_TEXT,
    DISK_LOW_TEXT,
    QUIET_SECONDS,
    REOPEN_BYTES,
    REPORT_SECONDS,
    FullDisk,
    SpaceReports,
    Successors,
)
from makoredis.storage.disk import DiskState, Durability
from makoredis.storage.errors import DiskFull
from makoredis.storage.space import DISK_FREE_BYTES_MIN
from tests.unit.storage.test_disk import Bench, wait_for

A, B, C = NodeId(1), NodeId(2), NodeId(3)


def test_everybody_is_asked_in_turn() -> None:
    successors, now, asked = Successors(), 100.0, []
    for _ in range(6):
        asked.append(successors.next([A, B, C], now))
        now += ASK_SECONDS_MAX
    assert asked == [A, B, C, A, B, C]


def test_who_has_become_able_is_asked_before_others_are_again() -> None:
    successors = Successors()
    assert successors.next([B], 0.0) == B
    assert successors.next([B, C], 100.0) == C


def test_it_is_asked_ever_more_rarely() -> None:
    """A leader that was not asked every tick: while it hands over it serves nobody."""
    successors, times = Successors(), []
    for tick in range(20 * 60):
        now = 1000.0 + tick * 0.05
        if successors.next([A, B], now) is not None:
            times.append(round(now - 1000.0))
    assert times == [0, 2, 6, 14, 30, 46]


def test_nobody_to_ask() -> None:
    successors = Successors()
    assert successors.next([], 0.0) is None
    assert successors.next([A], 0.0) == A


def test_a_full_disk_and_its_end_are_said_once() -> None:
    reports = SpaceReports()
    first = reports.look("5 bytes are free below d, 9 are needed", 100.0)
    assert first == (
        "warning",
        "the disk is full: 5 bytes are free below d, 9 are needed; this node refuses writes until you free some space",
    )
    assert reports.look("4 bytes", 100.0 + 2 * REPORT_SECONDS) is None
    assert reports.look(None, 101.0 + 2 * REPORT_SECONDS) == (
        "info",
        "there is space on the disk again: writes are accepted",
    )


def test_space_that_comes_and_goes_does_not_fill_the_log() -> None:
    reports = SpaceReports()
    said = [reports.look("x" if tick % 2 else None, tick * 0.05) for tick in range(20 * 60)]
    assert sum(report is not None for report in said) <= 60 / REPORT_SECONDS + 1


def test_nothing_is_said_while_there_is_space() -> None:
    assert SpaceReports().look(None, 100.0) is None


@pytest.fixture
def failed(tmp_path):
    """A compaction has taken the last byte and failed. Nothing was written since."""
    with closing(Bench(tmp_path / "data")) as bench:
        space, bench.disk, bench.free = bench.store.space, bench.thread(), REOPEN_BYTES
        space.free_bytes = lambda: 0 if space.has_ballast() else bench.free
        bench.full_disk = FullDisk(bench.disk, bench.store, Durability.SYNC, lambda level, text: None)
        bench.errors.append(DiskFull("no space"))
        bench.full_disk.look(0)
        wait_for(bench.disk, lambda: bench.disk.state is DiskState.FULL)
        yield bench


def test_the_store_recovers_without_a_client_and_keeps_the_space_until_it_rests(failed) -> None:
    failed.full_disk.look(1)
    assert failed.full_disk.refusal == DISK_LOW_TEXT
    wait_for(failed.disk, lambda: failed.disk.state is DiskState.RUNNING)
    failed.free = DISK_FREE_BYTES_MIN + REOPEN_BYTES // 2
    for now, is_writing in ((10, True), (20, True), (20 + QUIET_SECONDS / 2, False)):
        failed.store.engine.is_writing_table = lambda is_writing=is_writing: is_writing
        failed.full_disk.look(now)
        assert not failed.store.space.has_ballast() and failed.full_disk.refusal == DISK_LOW_TEXT
    failed.full_disk.look(20 + QUIET_SECONDS)
    assert failed.store.space.has_ballast() and failed.full_disk.refusal is None


def test_deletions_wait_for_one_recovery_only(failed) -> None:
    failed.open_errors += [DiskFull("quota"), DiskFull("quota")]
    first = failed.disk.failure
    failed.full_disk.look(1)
    wait_for(failed.disk, lambda: failed.disk.failure is not first)
    failed.full_disk.look(2)
    assert failed.full_disk.refusal == DISK_FULL_TEXT


def test_a_successor_is_still_found_after_hours_with_a_full_disk():
    successors = Successors()
    assert all(successors.next([2], 16.0 * attempt) == 2 for attempt in range(2000))
