"""After steps of the clock, a moment is restored with exactly the writes before it, or refused."""

import time
from contextlib import closing
from io import BytesIO
from unittest.mock import MagicMock, Mock

import pytest

from makoredis.base.clock import HybridClock
from makoredis.base.record import changed, wire_encode
from makoredis.client.wire import Failed
from makoredis.copying.archive import clock
from makoredis.copying.archive.clock import Reading, elapsed_us, timestamp_of, with_reading
from makoredis.copying.archive.format import Chain, FullBackup, Manifest, Segment
from makoredis.copying.archive.replay import ArchivedMoment
from makoredis.copying.spool import Spool

SECOND, START = 10**6, 1_700_000_000 * 10**6
EMPTY = Manifest("", "", [(0, 1)], chains=[Chain(1, 1, START)], backups=[FullBackup(1, 1, 1, 0, START, 1, 1, 0)])


def archived(offsets, down=()):
    """Runs for 400 s, with a write in every tenth. Returns the manifest, and the writes' timestamps by real time."""
    hybrid, manifest, last, offset, ahead_ts, writes = HybridClock(), EMPTY, None, 0, 0, {}
    for second in range(400):
        offset, now = offsets.get(second, offset), START + second * SECOND
        hybrid.observe(wall_us := now + offset * SECOND)
        ahead_ts = hybrid.last if hybrid.last > wall_us + SECOND else ahead_ts
        reading = None if second in down else Reading(wall_us, hybrid.last, now, now, ahead_ts)
        if reading:
            manifest = changed(with_reading(manifest, last, reading), chains=[Chain(1, 1, hybrid.last)])
        last = reading
        if second % 10 == 1:
            writes[now + SECOND // 2] = hybrid.tick(wall_us + SECOND // 2)
    return manifest, writes


@pytest.mark.parametrize(
    ("offsets", "down", "refused_max"),
    [
        ({}, range(50, 300), 0),
        ({100: 100, 103: 0}, (), 20),
        ({100: 10**8, 103: 0}, (), 35),
        ({100: 200, 150: 0}, (), 120),
        ({100: -50, 113: 0}, (), 30),
        ({100: -500, 150: 0}, (), 52),
        ({100: 100, 103: 0, 130: 200, 133: 0}, (), 45),
        ({100: 100, 103: 0, 130: 20, 133: 0}, (), 30),
        ({100: 100, 103: 0}, range(90, 120), 45),
        ({100: 100, 103: 0}, range(150, 350), 120),
        ({100: 100, 103: 0}, range(90, 350), 115),
    ],
)
def test_a_moment_is_exact_or_refused(offsets, down, refused_max):
    (manifest, writes), refused = archived(offsets, down), set()
    for moment in range(START + SECOND // 4, START + 399 * SECOND, SECOND // 2):
        try:
            ts = timestamp_of(manifest, moment)
        except Failed as error:
            assert "clock" in str(error)
            refused.add(moment // SECOND)
        else:
            assert all((at < moment) == (written <= ts) for at, written in writes.items()), moment - START
    assert len(refused) <= refused_max


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_clock_that_is_ahead_leaves_a_step_only_if_a_log_has_it(is_committed):
    """A leader's clock is 100 s ahead from second 10. From second 13 another node leads."""
    manifest, last, committed_ts = EMPTY, None, START
    for second in range(200):
        now = START + second * SECOND
        wall_us = now + 100 * SECOND * (10 <= second < 13)
        reading = Reading(wall_us, max(wall_us, committed_ts), now, now)
        if clock.is_credible(last, reading, committed_ts):
            manifest, last = with_reading(manifest, last, reading), reading
        committed_ts = reading.ts if is_committed or wall_us == now else committed_ts
        manifest = changed(manifest, chains=[Chain(1, 1, committed_ts)])
    moment = START + 50 * SECOND + 1
    assert timestamp_of(manifest, moment) == (START + 112 * SECOND if is_committed else moment)
    assert bool(manifest.jumps) == bool(manifest.leads) == is_committed


@pytest.mark.parametrize("set_back_seconds", [0, 1])
@pytest.mark.parametrize("is_first", [False, True])
def test_a_late_reply_neither_shows_nor_hides_a_step(set_back_seconds, is_first):
    """The leader replies at once. A paused node replies 1.5 s later, with what was committed by then."""
    last, sent, received = None if is_first else Reading(START, START, START, START), START + 1, START + 1_500_000
    late = Reading(sent - set_back_seconds * SECOND, received, sent, received)
    assert bool(with_reading(EMPTY, last, late).leads) == bool(set_back_seconds)


def test_a_long_lead_keeps_the_manifest_small_and_its_time_counts(monkeypatch):
    monkeypatch.setattr(clock, "READINGS_MAX", 20)
    manifest, _ = archived({100: 10**8, 103: 0})
    assert len(manifest.leads[0].readings) == 20
    assert 395 * SECOND < elapsed_us(manifest, START) < 400 * SECOND


def test_an_archive_without_readings_refuses_a_moment_before_a_segment_of_the_future(monkeypatch):
    monkeypatch.setattr(ArchivedMoment, "_download_backup", Mock())
    monkeypatch.setattr(ArchivedMoment, "backup", MagicMock(), raising=False)
    archive = Mock(read_all=lambda names: [wire_encode(Segment(time.time_ns() // 1000 + 3600 * SECOND, {}, []))])
    with closing(Spool()) as spool:
        assert ArchivedMoment(BytesIO(), spool, START, int).download(archive, EMPTY, EMPTY.backups[0])
        with pytest.raises(Failed, match="clock has jumped"):
            ArchivedMoment(BytesIO(), spool, START + 1, int).download(archive, EMPTY, EMPTY.backups[0])
