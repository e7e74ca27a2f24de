"""What `--keep` lets go: first from the manifest, then from the store, unless that is full."""

import re
from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain, islice

from makoredis.base.record import changed
from makoredis.client.wire import Failed
from makoredis.copying.archive.archive import Archive, Stopped, report
from makoredis.copying.archive.clock import watched_us
from makoredis.copying.archive.format import FULL_FOLDER, LOG_FOLDER, Manifest

DELETE_OBJECTS = 1000
SWEEP_RETRY_SECONDS = 60.0
"""Full backups wait meanwhile."""
_NAME = re.compile(rf"(?:{LOG_FOLDER}/(\d{{6,}})-(\d{{12}})|{FULL_FOLDER}/(\d{{6,}})-(\d{{6,}})-\d+)(\.new)?", re.ASCII)
"""Run and number of a segment or a full backup. A directory may have `.new` files of interrupted writes."""


def pruned(manifest: Manifest, keep_us: int) -> Manifest:
    """Without what no moment needs that is within `keep_us` of the newest restorable one.

    The age counts from that moment and not from now, so an archive that has stalled loses nothing.
    """
    newest_ts = manifest.restorable_ts()
    if not newest_ts:
        return manifest
    oldest_ts = bisect_left(range(newest_ts), True, key=lambda ts: watched_us(manifest, ts) <= keep_us)
    needed = manifest.backup_for(oldest_ts)
    backups = [each for each in manifest.backups if each == needed or each.ts > oldest_ts]
    if backups == manifest.backups:
        return manifest
    first = backups[0]
    ends = [*(start for start, _ in manifest.runs[1:]), None]
    return changed(
        manifest,
        backups=backups,
        chains=[each for each in manifest.chains if each.number >= first.chain],
        runs=[run for run, end in zip(manifest.runs, ends) if end is None or end > first.first_segment],
        flushes=[each for each in manifest.flushes if each.ts > first.ts],
        jumps=[each for each in manifest.jumps if each[1] > first.ts],
        absences=[each for each in manifest.absences if each[1] > first.ts],
        leads=[each for each in manifest.leads if each.is_open or each.readings[-1][1] >= first.ts],
    )


def sweep(archive: Archive, manifest: Manifest) -> None:
    """Deletes the objects that a manifest does not need. No full backup may be under way."""

    def attempt() -> None:
        garbage = garbage_among(_names(archive), manifest)
        while batch := list(islice(garbage, DELETE_OBJECTS)):
            if archive.stop.is_set():
                raise Stopped
            archive.store.delete(batch)

    try:
        archive.retried(attempt, SWEEP_RETRY_SECONDS)
    except Failed as error:
        report("warning", f"{error}; old objects stay until the next pruning")


def last_run(archive: Archive) -> int:
    """The highest that has written an object."""
    matches = filter(None, map(_NAME.fullmatch, _names(archive)))
    return max((int(match[1] or match[3]) for match in matches), default=0)


def _names(archive: Archive) -> Iterator[str]:
    return chain(archive.store.names(FULL_FOLDER), archive.store.names(LOG_FOLDER))


def garbage_among(names: Iterator[str], manifest: Manifest) -> Iterator[str]:
    """Never a foreign file, an object of a later run, or a segment that this run has written since."""
    backups = {(each.run, each.number) for each in manifest.backups}
    first_segment = min((each.first_segment for each in manifest.backups), default=manifest.next_segment)
    for name in names:
        match = _NAME.fullmatch(name)
        if match is None or int(match[1] or match[3]) > manifest.run:
            continue
        if match[3]:
            is_needed = not match[5] and (int(match[3]), int(match[4])) in backups
        else:
            number = int(match[2])
            is_needed = number >= first_segment and name.removesuffix(".new") == manifest.segment_name(number)
        if not is_needed:
            yield name
