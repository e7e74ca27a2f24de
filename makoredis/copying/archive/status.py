"""`makoctl archive-status`: what an archive can restore, by its manifest or by reading all of it."""

import sys
import time
from collections.abc import Iterator
from itertools import pairwise, tee

from makoredis.client.progress import Progress
from makoredis.client.wire import Failed, Outcome
from makoredis.copying.archive.archive import Archive
from makoredis.copying.archive.clock import moment_of
from makoredis.copying.archive.format import FullBackup, Manifest, Period, decode_segment
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.pruning import garbage_among
from makoredis.copying.archive.sealing import Damaged

LINES_MAX = 20
"""Of flushes, and of damaged objects, in the text. The JSON has all."""


def status(archive: Archive, *, verifies: bool) -> Outcome:
    """With `verifies`, the periods are those that the intact objects give. Raises: Failed."""
    manifest = archive.manifest()
    verification = _Verification(archive, manifest)
    periods = verification.periods() if verifies else manifest.periods()
    newest_ts = moment_of(manifest, max((period.last_ts for period in periods), default=0))
    facts: Outcome = {
        "archive": archive.location,
        "id": manifest.id,
        "cluster": manifest.history.rpartition("/")[0],
        "latest": moment_text(newest_ts) if newest_ts else None,
        "age_seconds": round(max(0.0, time.time() - newest_ts / 1e6), 3) if newest_ts else None,
        "periods": [{"from": moment_text(each.first_ts), "to": moment_text(each.last_ts)} for each in periods],
        "gaps": list(_gaps(periods)),
        "full_backups": [{"at": moment_text(each.ts), "bytes": each.bytes} for each in manifest.backups],
        "flushes": [
            {"at": moment_text(each.ts), "before": moment_text(each.ts - 1), "databases": each.databases}
            for each in manifest.flushes
        ],
        "clock_steps": list(_clock_steps(manifest)),
    }
    if verifies:
        facts |= {"verified_objects": verification.count, "damage": verification.damage}
    return {**facts, "text": "\n".join(_lines(facts))}


def _gaps(periods: list[Period]) -> Iterator[Outcome]:
    """The last one is open until the next full backup is complete."""
    for period, following in pairwise([*periods, None]):
        if period is not None and period.reason:
            to = None if following is None else moment_text(following.first_ts)
            yield {"from": moment_text(period.last_ts), "to": to, "reason": period.reason}


def _clock_steps(manifest: Manifest) -> Iterator[Outcome]:
    for first, last in manifest.jumps:
        yield {"from": moment_text(first), "to": moment_text(last), "reason": "the nodes' clock was stepped"}
    for lead in manifest.leads:
        (first, ts), (last, _) = lead.readings[0], lead.readings[-1]
        reason = f"the nodes' clock was set back by {(ts - first) / 1e6:,.1f} s; moments amid writes are refused"
        yield {"from": moment_text(first), "to": moment_text(last), "reason": reason}


class _Verification:
    def __init__(self, archive: Archive, manifest: Manifest) -> None:
        self.count = 0
        self.damage: list[str] = []
        self._unreadable: dict[str, str] = {}
        """The damage by the object's name."""
        self._archive = archive
        self._manifest = manifest
        self._progress = Progress(sys.stderr, 0)

    def periods(self) -> list[Period]:
        """Reads every object that a period needs."""
        periods: list[Period] = []
        self._check_manifests()
        try:
            for chain in self._manifest.chains:
                backups = [each for each in self._manifest.backups if each.chain == chain.number]
                first = backups[0].first_segment if backups else chain.end_segment
                breaks = [*self._breaks(range(first, chain.end_segment)), (chain.end_segment, chain.end_ts)]
                for backup in filter(self._is_intact, backups):
                    number, last_ts = next(each for each in breaks if each[0] >= backup.first_segment)
                    reason = chain.reason if number == chain.end_segment else "a segment is missing or damaged"
                    is_covered = bool(periods) and backup.ts <= periods[-1].last_ts >= last_ts
                    if backup.ts <= chain.end_ts and not is_covered:  # its own moment needs no segment
                        periods.append(Period(backup.ts, max(backup.ts, last_ts), reason))
        finally:
            self._progress.end()
        pruned = set(garbage_among(iter(self._unreadable), self._archive.manifest()))  # by an archiver, meanwhile
        self.damage += [text for name, text in self._unreadable.items() if name not in pruned]
        if pruned and not (periods or self.damage):
            raise Failed(f"{self._archive.location}: its full backups were pruned during the verification; repeat it")
        return periods

    def _check_manifests(self) -> None:
        self.damage += filter(None, [self._archive.damage])
        try:
            self._archive.check_copy()
        except Damaged as damage:
            self.damage.append(str(damage))

    def _breaks(self, numbers: range) -> Iterator[tuple[int, int]]:
        """Each damaged segment, and up to which timestamp those before it go."""
        end_ts = 0
        for number, content in zip(numbers, self._read(map(self._manifest.segment_name, numbers))):
            if content is None:
                yield number, end_ts
            else:
                end_ts = decode_segment(content).end_ts

    def _is_intact(self, backup: FullBackup) -> bool:
        return sum(content is None for content in self._read(iter(backup.piece_names()))) == 0

    def _read(self, names: Iterator[str]) -> Iterator[bytes | None]:
        names, ahead = tee(names)
        for name, content in zip(names, self._archive.read_all(ahead)):
            self.count += 1
            self._progress.show(0, f"{self.count:,} objects verified")
            if isinstance(content, Damaged):
                self._unreadable[name] = str(content)
            yield None if isinstance(content, Damaged) else content


def _lines(facts: Outcome) -> Iterator[str]:
    newest = f"newest restorable moment {facts['latest']} ({facts['age_seconds'] or 0:,.1f} s ago)"
    yield f"{facts['archive']}: cluster '{facts['cluster']}', {newest if facts['latest'] else 'nothing is restorable'}"
    spans = [(each["from"], 0, f"restorable   {each['from']} to {each['to']}") for each in facts["periods"]]
    for gap in facts["gaps"]:
        spans.append((gap["from"], 1, f"gap          {gap['from']} to {gap['to'] or 'now'}: {gap['reason']}"))
    for step in facts["clock_steps"]:
        spans.append((step["from"], 2, f"clock        {step['from']} to {step['to']}: {step['reason']}"))
    yield from (text for *_, text in sorted(spans))
    yield from (f"full backup  {each['at']}, {each['bytes']:,} bytes" for each in facts["full_backups"])
    for flush in facts["flushes"][-LINES_MAX:]:
        databases = ", ".join(map(str, flush["databases"]))
        yield f"flush        {flush['at']} of database {databases}; to undo it: --at {flush['before']}"
    if "damage" in facts:
        yield from facts["damage"][:LINES_MAX]
        yield f"{facts['verified_objects']:,} objects verified, {len(facts['damage']):,} missing or damaged"
        if facts["damage"]:
            yield "`makoctl full-backup` makes later moments restorable again; an archiver repairs the manifest"
