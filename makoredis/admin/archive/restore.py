"""`makoctl restore --at`: writes the state of one moment into a cluster.

The cluster is changed only when everything is downloaded, verified and replayed. Until then the RESTORE requests wait
in a temporary file, so that memory is needed for one shard at a time.
"""

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing

from makoredis.admin import backup_tool
from makoredis.admin.archive.archive import Archive
from makoredis.admin.archive.format import FullBackup, Manifest
from makoredis.admin.archive.moments import LATEST, moment_text
from makoredis.admin.archive.replay import Replay, Spool
from makoredis.admin.archive.sealing import Damaged
from makoredis.admin.backup_tool import Deadlines, Outcome, Restored
from makoredis.admin.progress import Progress
from makoredis.admin.wire import Address, Failed, Wire, Words, error_text
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.data.keyspace import Keyspace
from resp.replies import Error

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
    """The command. Raises: Failed, Refused."""
    try:
        return restore(archive, address, None if options.at == LATEST else options.at, replaces=options.replace)
    except KeyboardInterrupt:
        raise Failed("interrupted; if keys were written already, run again with --replace") from None


def restore(archive: Archive, address: Address, ts: int | None, *, replaces: bool) -> Outcome:
    """
    Args:
        ts: None for the newest restorable moment.
    Raises: Failed, Refused.
    """
    manifest = archive.manifest()
    ts = manifest.restorable_ts() if ts is None else ts
    backup = manifest.backup_for(ts)
    if backup is None:
        raise Failed(f"{archive.location}: {_not_restorable(manifest, ts)}; nothing was restored")
    with closing(Wire(address)) as wire:  # a wrong address or a cluster with keys is refused before the download
        if not replaces:
            backup_tool.check_empty(wire)
    with closing(Spool()) as spool:
        restored, expired = _prepare(archive, manifest, backup, ts, spool)
        _check_databases(address, restored.deadlines)
        print(f"makoctl: writing {restored.total:,} keys to {address.place}", file=sys.stderr, flush=True)
        counts = backup_tool.write_restored(address, restored, replaces=replaces)
    text = f"{counts['keys']:,} keys, {counts['libraries']:,} function libraries, {counts['users']:,} users and "
    text += f"{counts['parameters']:,} parameters restored as of {moment_text(ts)}"
    text += f"; {expired:,} keys were left out because their deadline has passed" if expired else ""
    facts = {"archive": archive.location, "at": moment_text(ts), "ts": ts, "full_backup": moment_text(backup.ts)}
    return {**facts, **counts, "expired": expired, "text": text}


def _prepare(archive: Archive, manifest: Manifest, backup: FullBackup, ts: int, spool: Spool) -> tuple[Restored, int]:
    """What is to be written, and how many keys have expired. Raises: Failed."""
    phases = _Phases()
    replay = Replay(spool, ts, phases.advance)
    counts, deadlines = Counter[str](), Deadlines()
    try:
        later = [each.log_bytes_before for each in manifest.backups if each.ts > backup.ts]
        log_bytes = min(later, default=manifest.log_bytes) - backup.log_bytes_before
        phases.begin(f"verifying the full backup of {moment_text(backup.ts)} and its log", backup.bytes + log_bytes)
        replay.download(archive, manifest, backup)
        shards = replay.shards()
        phases.begin(f"replaying up to {moment_text(ts)}", spool.size)
        for shard in shards:
            _spool_requests(replay.keyspace(shard), spool, counts, deadlines)
        definitions, settings = replay.definitions()
    except Damaged as damage:
        advice = "`makoctl archive-status --verify` lists all damage and what can still be restored"
        raise Failed(f"{damage}; nothing was restored; {advice}") from None
    except OSError as error:
        place = tempfile.gettempdir()
        raise Failed(f"{place}: {error.strerror}; nothing was restored; set TMPDIR to a place with more room") from None
    finally:
        phases.end()
    restored = Restored(definitions, settings, _spooled(spool), counts["kept"], deadlines)
    return restored, counts["all"] - counts["kept"]


def _check_databases(address: Address, deadlines: Deadlines) -> None:
    """Raises: Failed, Refused."""
    highest = max((number for number, _ in deadlines), default=0)
    with closing(Wire(address)) as wire:
        if highest and isinstance(reply := wire.ask_all([(b"SELECT", b"%d" % highest)])[0], Error):
            raise Failed(f"the archive has keys in database {highest}: {error_text(reply)}; nothing was restored")


def _spool_requests(space: Keyspace, spool: Spool, counts: Counter[str], deadlines: Deadlines) -> None:
    counts["all"] += sum(database.size for database in space.by_id)
    for request in backup_tool.restore_requests(space, deadlines):
        spool.add(("requests", 0), wire_encode(request))
        counts["kept"] += 1


def _spooled(spool: Spool) -> Iterator[tuple[int, Words]]:
    for block in spool.blocks(("requests", 0)):
        yield from map(_decode_request, block)


def _not_restorable(manifest: Manifest, ts: int) -> str:
    periods = manifest.periods()
    if not periods:
        return "no moment is restorable yet: the first full backup is not complete"
    before = [period.last_ts for period in periods if period.last_ts < ts]
    after = [period.first_ts for period in periods if period.first_ts > ts]
    nearest = [moment_text(each) for each in (max(before, default=0), min(after, default=0)) if each]
    verb = "moments are" if len(nearest) > 1 else "moment is"
    return f"{moment_text(ts)} is not restorable; the nearest restorable {verb} {' and '.join(nearest)}"
