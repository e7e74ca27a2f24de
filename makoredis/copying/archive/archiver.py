"""`makoctl archive`: keeps an archive current until it is stopped.

A round places the holds, fetches the logs, writes a segment, and commits the manifest. Nodes learn only of committed
positions, so a kill at any step loses nothing. A second thread takes the full backups and deletes what was pruned.

The manifest is also the lease. Its owner rewrites it in every round, and another archiver takes it over only after it
has seen it unchanged for `LEASE_SECONDS`. The former owner's next conditional write then fails, and that process ends.
"""

import secrets
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from math import inf
from threading import Thread

from makoredis.base.record import changed, record, wire_encode
from makoredis.base.uptime import monotonic, uptime_seconds
from makoredis.client.cluster import DENIALS, REFUSALS, first_of, retried
from makoredis.client.wire import Address, Failed, Refused, code_of
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.copying.archive.archive import REPORT_SECONDS, Archive, Stopped, report
from makoredis.copying.archive.clock import Reading, elapsed_us, is_credible, moment_of, with_reading
from makoredis.copying.archive.follower import Fetched, Follower, Gap, first_cursor, hold_at
from makoredis.copying.archive.format import (
    FLUSHES_MAX,
    FULL_FOLDER,
    LOG_FOLDER,
    MANIFEST,
    MANIFEST_COPY,
    Chain,
    Flush,
    FullBackup,
    Manifest,
)
from makoredis.copying.archive.full_backups import Upload
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.nodes import Answers, Nodes, committed_ts
from makoredis.copying.archive.pruning import last_run, pruned, sweep
from makoredis.copying.archive.stores import Conflict, Full
from makoredis.server.transfer.archives import OTHER_HISTORY, HoldRequest

ROUND_SECONDS = 1.0
READING_SECONDS = 0.05
"""While timestamps are ahead of the nodes' clock, both are read this often."""
AFTER_JUMP_US = 60_000_000
"""They are also for this long after a jump, which is likely to be taken back."""
LEASE_SECONDS = 10.0
STALLED_SECONDS = 30.0
"""An archive that has not advanced for so long is reported, and again after each such time."""
BACKUP_RETRY_SECONDS_MAX = 60.0
LOG_FACTOR = 10
LOG_BYTES_MIN = 1 << 30
"""A full backup is also due when the log behind the last has this size, and `LOG_FACTOR` times the backup's."""


@record
class Policy:
    keep_us: int
    full_every_us: int
    node_log_bytes: int


class Archiver:
    def __init__(self, archive: Archive, address: Address, policy: Policy) -> None:
        self._archive = archive
        self._nodes = Nodes(address)
        self._policy = policy
        self._follower = Follower()
        self._job: Future[FullBackup | None] | None = None
        self._has_garbage = True
        self._sweep_due = 0.0
        """While the store is full."""
        self._attempts = self._failures = 0
        """Full backups that this run has begun, and how many of the last have failed."""
        self._backup_due = 0.0
        self._backup_wanted_ts = 0
        self._reading: Reading | None = None
        self._advanced = (0, monotonic())
        """The newest restorable moment, and when it was last advanced or reported as stalled."""
        self.manifest: Manifest

    def run(self) -> None:
        """Returns when `Archive.stop` is set. Raises: Failed, Refused."""
        archive = self._archive
        try:
            self._take_over()
            archive.patience_seconds = inf
            report("info", f"archiving {self.manifest.history} to {archive.location}")
            while not archive.stop.is_set():
                began = monotonic()
                try:
                    has_more = self._round()
                except Full as full:
                    has_more = False
                    self._make_room(full)
                if not has_more:
                    self._pause(began + ROUND_SECONDS)
            self._round()  # what was committed before the stop
            self.manifest = archive.commit(changed(self.manifest, is_leased=False))
        except Conflict:
            raise Failed(f"{archive.location}: another archiver is writing there, or the archive was deleted") from None
        finally:
            archive.stop.set()
            self._nodes.close()

    # -- the start

    def _take_over(self) -> None:
        archive = self._archive
        found = archive.find_manifest()
        history = self._history("" if found is None else found.history)
        is_exclusive = archive.retried(archive.store.lock)
        found = archive.find_manifest()
        if found is None:
            self._check_empty()
            found = Manifest(secrets.token_hex(16), history)
        elif found.is_leased and not is_exclusive:
            self._await_lease(found)
        if archive.damage and archive.retried(partial(last_run, archive)) > found.run:
            outdated = f"and {MANIFEST_COPY} lacks the newest objects, which would be deleted"
            raise Failed(f"{archive.damage}, {outdated}; archive this cluster in another place")
        self.manifest = found
        while not self._begin_run():
            if archive.stop.wait(ROUND_SECONDS):
                raise Stopped

    def _begin_run(self) -> bool:
        """Returns False if the store is full."""
        archive, found = self._archive, self.manifest
        runs = [*(run for run in found.runs if run[0] < found.next_segment), (found.next_segment, found.run + 1)]
        try:
            archive.retried(archive.store.probe)
            self.manifest = archive.commit(changed(found, runs=runs, is_leased=True))
        except Full as full:
            self._make_room(full)
            return False
        return True

    def _make_room(self, full: Full) -> None:
        """Prunes before the commit, for which there is no room. Until then, the manifest names deleted objects."""
        if monotonic() < self._sweep_due:
            return
        report("warning", f"{full}; deleting what --keep allows. If this repeats, free some space or shorten --keep")
        while self._job is not None and not wait([self._job], ROUND_SECONDS).done:
            if self._archive.stop.is_set():
                raise Stopped
        self.manifest = pruned(self._with_finished_job(self.manifest), self._policy.keep_us)
        sweep(self._archive, self.manifest)
        self._sweep_due = monotonic() + REPORT_SECONDS

    def _history(self, expected: str) -> str:
        """Waits for the node on the command line, and returns its cluster's."""
        reported = ""

        def on_retry(reason: str) -> None:
            nonlocal reported
            if reason != reported:
                report("warning", f"{reason}; retrying")
            reported = reason
            if self._archive.stop.is_set():
                raise Stopped

        hold, seconds = partial(self._nodes.seed.hold, HoldRequest(expected, "", None)), self._archive.patience_seconds
        try:
            return retried(hold, seconds, lambda error: error.code not in REFUSALS, on_retry).history
        except Refused as error:
            raise (self._other_history(str(error)) if str(error).startswith(OTHER_HISTORY) else error) from None

    def _other_history(self, text: str) -> Failed:
        return Failed(f"{self._archive.location}: {text.removeprefix('ERR ')}; archive this cluster in another place")

    def _denied(self, text: str) -> Failed:
        remedy = "check MAKOREDIS_PASSWORD and --user"
        if code_of(text) == "NOPERM":
            user = self._nodes.seed.address.user
            remedy = f"grant that to the user '{user}' with ACL SETUSER, or name the archive's own user with --user"
        return Failed(f"{self._archive.location}: {text}; {remedy}")

    def _check_empty(self) -> None:
        """The first sweep would delete what is left of an archive that has lost its manifest."""
        archive = self._archive
        for folder in (FULL_FOLDER, LOG_FOLDER):
            if name := archive.retried(partial(_first_name, archive, folder)):
                raise Failed(f"{archive.location} has {name} but no {MANIFEST}; use an empty place")

    def _await_lease(self, seen: Manifest) -> None:
        archive, deadline = self._archive, monotonic() + LEASE_SECONDS
        report("info", f"waiting {LEASE_SECONDS:.0f} s to see whether the last archiver is still running")
        while monotonic() < deadline:
            if archive.stop.wait(ROUND_SECONDS / 2):
                raise Stopped
            if archive.find_manifest() != seen:
                raise Conflict

    # -- a round

    def _pause(self, until: float) -> None:
        stop, newest_ts = self._archive.stop, self.manifest.restorable_ts()
        is_wrong = self.manifest.has_open_lead() or any(newest_ts < ts + AFTER_JUMP_US for _, ts in self.manifest.jumps)
        while is_wrong and monotonic() < until and not stop.wait(READING_SECONDS):
            self._place_holds(closes_logs=self.manifest.has_open_lead())  # that moves all shards' clocks up
        stop.wait(until - monotonic())

    def _place_holds(self, *, closes_logs: bool = True) -> Answers:
        """Also reads the leaders' clocks."""
        request = HoldRequest(self.manifest.history, self._archive.location, self._hold(), self.manifest.id)
        request = changed(request, closes_logs=closes_logs)
        sent_us, answers, last = _uptime_us(), self._nodes.hold(request), self._reading
        leaders = [each for each in answers.values() if each.led] or list(answers.values())
        if leaders:
            wall_us, logged_ts = max(each.wall_us for each in leaders), committed_ts(answers)
            ts, ahead_ts = max(wall_us, logged_ts), max(each.ahead_ts for each in leaders)
            is_shared = closes_logs and all(each.clock_ts >= ts for each in leaders)
            reading = Reading(wall_us, ts, sent_us, _uptime_us(), ahead_ts, is_shared)
            if logged_ts and is_credible(last, reading, logged_ts):
                self.manifest, self._reading = with_reading(self.manifest, last, reading), reading
        return answers

    def _round(self) -> bool:
        """Returns whether the nodes have more already."""
        answers = self._place_holds()
        self._backup_wanted_ts = max([self._backup_wanted_ts, *(each.backup_wanted_ts for each in answers.values())])
        failures = [link.failure for link in self._nodes.links.values()]
        if all(text.startswith(OTHER_HISTORY) for text in failures):
            raise self._other_history(failures[0])
        if not answers and (denial := first_of(DENIALS, failures)):
            raise self._denied(denial)
        self.manifest = self._with_finished_job(self.manifest)
        manifest, has_more = self.manifest, False
        if answers and self._job is None:  # before the fetch, which may bring a jump that no reading has seen
            manifest = pruned(manifest, self._policy.keep_us)
            self._has_garbage |= manifest is not self.manifest
        if answers:
            manifest = changed(manifest, history=next(iter(answers.values())).history)  # see `Description.history`
            manifest, has_more = self._followed(manifest, answers)
        self.manifest, self._sweep_due = self._archive.commit(manifest), 0.0
        if self._job is None and not self._archive.stop.is_set():
            self._begin_job(answers)
        self._report_stall()
        return has_more

    def _hold(self) -> Hold:
        manifest = self.manifest
        hold = hold_at(manifest.cursor, self._policy.node_log_bytes, manifest.restorable_ts())
        return changed(hold, full_backup_ts=manifest.backups[-1].ts if manifest.backups else 0)

    def _followed(self, manifest: Manifest, answers: Answers) -> tuple[Manifest, bool]:
        if manifest.cursor is None:
            cursor = first_cursor(answers)
            if cursor is None:
                return manifest, False
            chain = Chain(manifest.chains[-1].number + 1 if manifest.chains else 1, manifest.next_segment)
            return changed(manifest, cursor=cursor, chains=[*manifest.chains, chain]), True
        *earlier, chain = manifest.chains
        try:
            fetched = self._follower.fetch(manifest.history, manifest.cursor, chain.end_ts, answers)
        except Gap as gap:
            report("warning", f"the archive has a gap: {gap}; starting again with a full backup")
            earlier = [each for each in earlier if any(backup.chain == each.number for backup in manifest.backups)]
            return changed(manifest, cursor=None, chains=[*earlier, changed(chain, reason=str(gap))]), True
        return self._with_segment(manifest, fetched), fetched.has_more

    def _with_segment(self, manifest: Manifest, fetched: Fetched) -> Manifest:
        segment, number, size = fetched.segment, manifest.next_segment, 0
        if segment.entries or segment.facts:
            content = wire_encode(segment)
            self._archive.write(manifest.segment_name(number), content)
            number, size = number + 1, len(content)
        *earlier, chain = manifest.chains
        return changed(
            manifest,
            next_segment=number,
            log_bytes=manifest.log_bytes + size,
            cursor=fetched.cursor,
            chains=[*earlier, changed(chain, end_segment=number, end_ts=segment.end_ts)],
            flushes=_merged([*manifest.flushes, *fetched.flushes]),
        )

    def _report_stall(self) -> None:
        restorable_ts, now = moment_of(self.manifest, self.manifest.restorable_ts()), monotonic()
        if restorable_ts != self._advanced[0]:
            self._advanced = (restorable_ts, now)
        elif restorable_ts and now - self._advanced[1] >= STALLED_SECONDS:
            self._advanced = (restorable_ts, now)
            report("warning", f"the archive is stalled: its newest restorable moment is {moment_text(restorable_ts)}")

    # -- the other thread

    def _begin_job(self, answers: Answers) -> None:
        manifest = self.manifest
        able = [link for link, each in answers.items() if METADATA in each.logs]
        if self._has_garbage:
            self._has_garbage = False
            self._job = _in_thread(partial(sweep, self._archive, manifest))
        elif able and self._is_backup_due():
            # The node with the most shards that it does not lead; after a failure, the next one.
            able.sort(key=lambda link: (-len(answers[link].logs), len(answers[link].led)))
            self._attempts += 1
            address = able[self._failures % len(able)].address
            self._job = _in_thread(Upload(self._archive, manifest, self._attempts, address).run)

    def _is_backup_due(self) -> bool:
        manifest = self.manifest
        if manifest.cursor is None or monotonic() < self._backup_due:
            return False
        chain = manifest.chains[-1]
        if not manifest.backups or manifest.backups[-1].chain != chain.number:
            return True
        last = manifest.backups[-1]
        is_log_long = manifest.log_bytes - last.log_bytes_before > max(LOG_BYTES_MIN, LOG_FACTOR * last.bytes)
        is_old = elapsed_us(manifest, last.ts) >= self._policy.full_every_us
        return is_log_long or is_old or last.ts < self._backup_wanted_ts

    def _with_finished_job(self, manifest: Manifest) -> Manifest:
        job = self._job
        if job is None or not job.done():
            return manifest
        self._job = None
        with suppress(Stopped):
            try:
                backup = job.result()
            except (Failed, Refused) as error:
                # With a full backup, the log alone keeps new moments restorable, so the archiver continues.
                if code_of(str(error)) in DENIALS and not manifest.backups:
                    raise self._denied(str(error)) from None
                report("warning", f"a full backup has failed: {error}; retrying")
                self._backup_due = monotonic() + min(BACKUP_RETRY_SECONDS_MAX, 2 ** min(self._failures, 10) / 2)
                self._failures, self._has_garbage = self._failures + 1, True
                return manifest
            if backup is not None and backup.chain == manifest.chains[-1].number and manifest.cursor is not None:
                report("info", f"full backup as of {moment_text(backup.ts)}, {backup.bytes:,} bytes")
                self._failures = 0
                return changed(manifest, backups=[*manifest.backups, backup])
            self._has_garbage |= backup is not None  # its chain has ended meanwhile
        return manifest


def _uptime_us() -> int:
    return int(uptime_seconds() * 1e6)


def _first_name(archive: Archive, folder: str) -> str:
    return next(archive.store.names(folder), "")


def _in_thread(work: Callable[[], FullBackup | None]) -> Future[FullBackup | None]:
    """A daemon thread, so that a stop does not wait for a node's checkpoint."""
    future: Future[FullBackup | None] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - `result` raises it in the main thread
            future.set_exception(error)

    Thread(target=run, daemon=True).start()
    return future


def _merged(flushes: list[Flush]) -> list[Flush]:
    """One for each transaction, however many shards have logged it."""
    databases: dict[int, set[int]] = {}
    for flush in flushes:
        databases.setdefault(flush.ts, set()).update(flush.databases)
    return [Flush(ts, sorted(databases[ts])) for ts in sorted(databases)[-FLUSHES_MAX:]]
