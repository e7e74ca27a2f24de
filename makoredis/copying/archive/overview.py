"""What a cluster knows of its archives: their lines in `makoctl status`, and `makoctl full-backup`."""

import sys
from contextlib import closing
from typing import Any, cast

from makoredis.base import console
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import attempts
from makoredis.client.wire import Address, Failed, Outcome, Wire, plain
from makoredis.copying.archive.moments import moment_text

STALLED_MS = 30_000


def status_lines(status: dict[str, Any]) -> list[str]:
    """One for each archive in a reply to MAKO STATUS."""
    return [_line(each) for each in status["archives"]]


def _line(archive: dict[str, Any]) -> str:
    text = f"archive {archive['place']}" + (f" (id {archive['id']}): " if archive["id"] else ": ")
    if not archive["restorable_ts"]:
        return text + "nothing is restorable yet"
    text += f"restorable up to {archive['age_ms'] / 1000:,.1f} s ago"
    text += f", last full backup {moment_text(archive['full_backup_ts'])}" if archive["full_backup_ts"] else ""
    text += "; stalled, check `makoctl archive`" if archive["age_ms"] > STALLED_MS else ""
    return text + ("; the log is no longer kept for it" if archive["has_lapsed"] else "")


def full_backup(address: Address, name: str, seconds: float, *, waits: bool) -> Outcome:
    """Has archivers take a full backup now.

    Args:
        name: an archive's id or place; empty for all archives.
    Raises: Failed, Refused.
    """
    deadline = monotonic() + seconds
    with closing(Wire(address)) as wire:
        wire.ask(b"HELLO", b"3")
        wanted_ts, *ids = cast(list[Any], plain(wire.ask(b"MAKO", b"ARCHIVE", b"BACKUP", name.encode())))
        if not waits:
            return {"archives": ids, "text": "a full backup was requested"}
        waiting = "a full backup was requested; waiting until it is restorable"
        print(console.line("info", waiting), file=sys.stderr, flush=True)
        for _ in attempts(deadline - monotonic()):
            archives = plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL"))["archives"]
            meant = [each for each in archives if each["id"] in ids]
            if retired := sorted({*ids} - {each["id"] for each in meant}):
                raise Failed(f"the archive {retired[0]} was retired before its full backup was complete")
            late = [each for each in meant if not wanted_ts <= each["full_backup_ts"] <= each["restorable_ts"]]
            if not late:
                lines = [f"{each['place']}: full backup as of {moment_text(each['full_backup_ts'])}" for each in meant]
                return {"archives": [each["id"] for each in meant], "text": "\n".join(lines)}
        raise Failed(f"the full backup is not complete after --timeout, and stays requested; {_line(late[0])}")
