"""Relates the moments that people name to timestamps, where a step of the nodes' clock has separated them.

Timestamps follow the wall clock forward, but never back. So a clock that is set forward leaves a *jump*: timestamps
that stand for no moment. One that is set back begins a *lead*: timestamps only count on until the clock has caught up,
and the archiver's readings say which belongs to which moment (docs/adr/0119).
"""

from bisect import bisect_left
from collections.abc import Iterator

from makoredis.base.record import changed, record
from makoredis.client.wire import Failed
from makoredis.copying.archive.format import Lead, Manifest
from makoredis.copying.archive.moments import moment_text
from makoredis.server.transfer.archives import STEP_US_MIN

ABSENCE_US_MIN = 60_000_000
"""A shorter time without an archiver is not recorded."""
READINGS_MAX = 1000
"""A lead with more loses the reading whose neighbours are closest, but none of the newest tenth."""


@record
class Reading:
    """The cluster's wall clock and its timestamp, between two readings of the archiver's monotonic clock."""

    wall_us: int
    ts: int
    """The wall clock, or the highest committed timestamp if that is later."""
    sent_us: int
    received_us: int
    ahead_ts: int = 0
    """As in `Description`."""
    is_shared: bool = True
    """Whether every leader's clock has reached `ts`. Until then, a later write may get a lower timestamp."""


def is_credible(last: Reading | None, now: Reading, committed_ts: int) -> bool:
    """Returns False for a wall clock that has jumped ahead of the logs. It may die before it commits anything."""
    return last is None or now.ts <= max(last.ts, committed_ts) + now.received_us - last.sent_us + STEP_US_MIN


def with_reading(manifest: Manifest, last: Reading | None, now: Reading) -> Manifest:
    """Records what the clock has done since this process's last reading."""
    leads = list(manifest.leads)
    readings = leads.pop().readings if manifest.has_open_lead() else []
    if last is None:
        last_ts, has_jumped = manifest.restorable_ts(), False
        has_stepped = bool(readings) and now.wall_us < readings[-1][0]
    else:
        least_us, most_us = now.sent_us - last.received_us - STEP_US_MIN, now.received_us - last.sent_us + STEP_US_MIN
        last_ts, has_jumped = last.ts, now.ts - last.ts > most_us
        has_stepped = not least_us <= now.wall_us - last.wall_us <= most_us
    # A node that replies late reports commits that followed the others' readings of the wall clock.
    late_us = 0 if readings or has_stepped else now.received_us - now.sent_us
    is_ahead = now.ts - now.wall_us > STEP_US_MIN + late_us
    if readings:
        if last is not None and not last.is_shared and len(readings) > 1 and readings[-1][1] == now.ts:
            readings = readings[:-1]
        leads.append(Lead(readings, False) if has_stepped else _continued(readings, now, is_ahead=is_ahead))
    if is_ahead and (has_stepped or not readings):
        leads.append(Lead([(now.wall_us, now.ts)], True))
        has_jumped = True  # the clock may have been anywhere since the last reading
    end_ts = now.ts if has_jumped else 0 if readings else now.ahead_ts
    jumps = [(last_ts, end_ts)] if 0 < last_ts < end_ts else []
    absences = [(last_ts, now.ts)] if last is None and 0 < last_ts < now.ts - ABSENCE_US_MIN else []
    if absences:  # a process that has ended before its first fetch has noted the same beginning
        absences = [each for each in manifest.absences if each[0] < last_ts] + absences
    return changed(manifest, leads=leads, jumps=manifest.jumps + jumps, absences=absences or manifest.absences)


def _continued(readings: list[tuple[int, int]], now: Reading, *, is_ahead: bool) -> Lead:
    wall_us, ts = readings[-1]
    if not is_ahead and now.wall_us >= ts:
        end_us = min(now.wall_us, 2 * ts - wall_us)  # timestamps count on at less than half the clock's pace
        return Lead([*readings, (end_us, end_us)], False)
    if now.wall_us > wall_us:
        is_idle = len(readings) > 1 and readings[-2][1] >= now.ts
        readings = [*(readings[:-1] if is_idle else readings), (now.wall_us, max(ts, now.ts))]
    if len(readings) > READINGS_MAX:
        del readings[min(range(1, READINGS_MAX * 9 // 10), key=lambda at: readings[at + 1][0] - readings[at - 1][0])]
    return Lead(readings, True)


def timestamp_of(manifest: Manifest, moment_us: int) -> int:
    """Returns a restorable timestamp. Raises: Failed, with the nearest moments that have one."""
    named = {moment: ts for moment, ts in _named_moments(manifest) if manifest.backup_for(ts)}
    if moment_us in named:
        return named[moment_us]
    meanings = {ts for lead in manifest.leads for ts in _timestamps_around(lead, moment_us)}
    is_skipped = any(first < moment_us < last for first, last in manifest.jumps)
    cause = ": the nodes' clock was stepped, and the archive cannot tell which writes came before that moment"
    if not is_skipped and manifest.backup_for(moment_us):
        meanings.add(moment_us)
    if len(meanings) == 1 and manifest.backup_for(min(meanings)):
        return min(meanings)
    if not named:
        raise Failed("no moment is restorable yet: the first full backup is not complete")
    before, after = [each for each in named if each < moment_us], [each for each in named if each > moment_us]
    nearest = [moment_text(each) for each in (max(before, default=0), min(after, default=0)) if each]
    verb, cause = "moments are" if len(nearest) > 1 else "moment is", cause if is_skipped or meanings else ""
    advice = f"the nearest restorable {verb} {' and '.join(nearest)}"
    raise Failed(f"{moment_text(moment_us)} is not restorable{cause}; {advice}")


def _named_moments(manifest: Manifest) -> Iterator[tuple[int, int]]:
    """Yields the moments that makoctl prints, with their timestamps. To the microsecond, they are never ambiguous."""
    spans = [(each.first_ts, each.last_ts) for each in manifest.periods()] + manifest.jumps
    spans += [(each.ts - 1, each.ts) for each in manifest.flushes]
    yield from ((ts, ts) for span in spans for ts in span)
    yield from ((each.ts, each.ts) for each in manifest.backups)
    yield from (reading for lead in manifest.leads for reading in lead.readings)


def _timestamps_around(lead: Lead, moment_us: int) -> list[int]:
    """Returns those of the readings before and after a moment of a lead; 0 stands for one that is still to come."""
    readings, at = lead.readings, bisect_left(lead.readings, (moment_us, 0))
    if at == len(readings):
        return [0] if lead.is_open and moment_us < readings[0][1] else []
    return [readings[at - 1][1], readings[at][1]] if at else []


def moment_of(manifest: Manifest, ts: int) -> int:
    """Returns the last moment at which no transaction was later than a timestamp."""
    for lead in reversed(manifest.leads):
        if lead.readings[0][1] <= ts and (lead.is_open or ts < lead.readings[-1][1]):
            return max(wall_us for wall_us, read_ts in lead.readings if read_ts <= ts)
    return ts


def elapsed_us(manifest: Manifest, since_ts: int) -> int:
    """Returns the time between a timestamp and the newest restorable one, without the steps of the clock."""
    newest_ts = manifest.restorable_ts()
    elapsed = newest_ts - since_ts
    elapsed -= sum(max(0, min(last, newest_ts) - max(first, since_ts)) for first, last in manifest.jumps)
    for lead in manifest.leads:
        offsets = [wall_us - ts for wall_us, ts in lead.readings if since_ts < ts <= newest_ts]
        elapsed += offsets[-1] - offsets[0] if offsets else 0
    return elapsed


def watched_us(manifest: Manifest, since_ts: int) -> int:
    """Returns `elapsed_us` without the archiver's absences, in which nothing shows whether time has really passed."""
    spans, merged = sorted(manifest.jumps + manifest.absences), list[tuple[int, int]]()
    for first, last in spans:
        first = max(first, merged[-1][1]) if merged else first
        merged += [(first, last)] * (first < last)
    return elapsed_us(changed(manifest, jumps=merged), since_ts)
