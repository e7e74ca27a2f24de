"""`makoctl restore --at`: writes the state of one moment into a cluster.

The cluster is changed only when everything is downloaded, verified and replayed. Until then the RESTORE requests wait
in a temporary file, so that memory is needed for a few keys at a time.
"""

import argparse
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

from makoredis.base.record import wire_decoder, wire_encode
from makoredis.client.progress import Progress
from makoredis.client.wire import Address, Failed, Outcome, Words
from makoredis.copying.archive.archive import Archive
from makoredis.copying.archive.clock import moment_of, timestamp_of
from makoredis.copying.archive.format import FullBackup, Manifest
from makoredis.copying.archive.moments import LATEST, moment_text
from makoredis.copying.archive.replay import ArchivedMoment
from makoredis.copying.archive.sealing import Damaged
from makoredis.copying.loader.backup_file import BackupFile
from makoredis.copying.loader.load import ending_with
from makoredis.copying.loader.restore import NOTHING_RESTORED, Restore, Wanted, outcome_text, wanted_of
from makoredis.copying.spool import Spool, temporary_file

_REQUESTS = ("requests", 0)
_decode_request: Callable[[bytes], tuple[int, Words]] = wire_decoder(tuple[int, tuple[bytes, ...]])


class _Phases:
    """A line on stderr for each phase, and on a terminal a bar."""

    def __init__(self) -> None:
        self._progress = Progress(sys.stderr, 0)
        self._done = 0

    def begin(self, text: str, total_bytes: int) -> None:
        self.end()
        print(f"makoctl: {text}", file=sys.stderr, flush=True)
        self._progress, self._done = Progress(sys.stderr, total_bytes), 0

    def advance(self, size: int) -> None:
        self._done += size
        self._progress.show(self._done, f"{self._done:,} bytes")

    def end(self) -> None:
        self._progress.end()


def run(archive: Archive, address: Address, options: argparse.Namespace) -> Outcome:
    """The command. Raises: Failed."""
    try:
        return restore(archive, address, None if options.at == LATEST else options.at, wanted_of(options))
    except KeyboardInterrupt as interrupt:
        raise Failed(str(interrupt) or "interrupted") from None


def restore(archive: Archive, address: Address, moment_us: int | None, wanted: Wanted) -> Outcome:
    """
    Args:
        moment_us: None for the newest restorable moment.
    Raises: Failed.
    """
    with ExitStack() as stack:
        with ending_with(NOTHING_RESTORED):
            manifest = archive.manifest()
            try:
                ts = timestamp_of(manifest, manifest.restorable_ts() if moment_us is None else moment_us)
            except Failed as error:
                raise Failed(f"{archive.location}: {error}") from None
            if moment_us is None or moment_us == ts:
                moment_us, at = moment_of(manifest, ts), moment_text(ts)
            else:
                at = moment_text(moment_us)
            restoring = stack.enter_context(closing(Restore(address, wanted, manifest.id)))
            spool = stack.enter_context(closing(Spool()))
            backup, replayed = _prepare(archive, manifest, moment_us, ts, spool, restoring)
        restoring.write(_spooled(spool))
    if replayed.ts != ts:  # the log behind the full backup is damaged
        ts, at = replayed.ts, moment_text(replayed.ts)
    counts = restoring.outcome(replayed.damaged)
    text = f"{counts['keys']:,} keys, {counts['libraries']:,} function libraries, {counts['users']:,} users and "
    text += f"{counts['parameters']:,} parameters restored as of {at}"
    facts = {"archive": archive.location, "at": at, "ts": ts, "full_backup": moment_text(backup.ts)}
    return {**facts, **counts, "text": outcome_text(counts, text)}


def _prepare(
    archive: Archive, manifest: Manifest, moment_us: int, ts: int, spool: Spool, restoring: Restore
) -> tuple[FullBackup, BackupFile]:
    """Spools the requests, and checks the target. Returns the full backup that was used. Raises: Failed, Refused."""
    phases, backup = _Phases(), manifest.backup_for(ts)
    assert backup is not None
    file, log = temporary_file(), Spool()
    replay = ArchivedMoment(file, log, ts, phases.advance)
    try:
        later = [each.log_bytes_before for each in manifest.backups if each.ts > backup.ts]
        log_bytes = min(later, default=manifest.log_bytes) - backup.log_bytes_before
        phases.begin(f"verifying the full backup of {moment_text(backup.ts)} and its log", backup.bytes + log_bytes)
        backup = replay.download(archive, manifest, backup)
        definitions = replay.definitions()
        phases.begin(f"replaying up to {moment_text(moment_us)}", backup.bytes + log.size)
        for piece in replay.backup.items():
            for request in restoring.requests(restoring.select(piece, moment_us // 1000, definitions[1])):
                spool.add(_REQUESTS, wire_encode(request))
        spool.flush()
    except Damaged as damage:
        advice = "`makoctl archive-status --verify` lists all damage and what can still be restored"
        raise Failed(f"{damage}; {advice}") from None
    except OSError as error:
        raise Failed(f"{tempfile.gettempdir()}: {error.strerror}; set TMPDIR to a place with more room") from None
    finally:
        phases.end()
        file.close()
        log.close()
    restoring.check(*definitions)
    return backup, replay.backup


def _spooled(spool: Spool) -> Iterator[tuple[int, Words]]:
    for block in spool.blocks(_REQUESTS):
        yield from map(_decode_request, block)
