"""Downloads a backup from a node, for `makoctl backup`, `export` and an archive's full backups."""

import os
import sys
from collections import deque
from typing import Any

from makoredis.base.uptime import monotonic
from makoredis.client.cluster import TRANSIENT, retried
from makoredis.client.node_client import notice, seconds_left
from makoredis.client.progress import Progress
from makoredis.client.wire import NoReply, Outcome, Refused, Wire, Words, plain
from makoredis.cluster.group.full_disk import FILES_DELETED_TEXT

PIECE_SECONDS_MIN = 10.0
"""A node that hands out a backup has so long for each piece, however impatient whoever wants it is."""
_PREPARE = (b"MAKO", b"BACKUP", b"PREPARE")
_WRITING = "the node is writing a checkpoint"


def begin_backup(wire: Wire, deadline: float) -> Outcome:
    """Begins a backup of everything that is acknowledged by now, on a short log. Returns the node's facts on it."""
    if not _has_lost_files(wire, deadline):
        _prepare(wire, deadline)
    reply = _ask_patiently(wire, (b"MAKO", b"BACKUP", b"BEGIN"), deadline, "the backup has not begun yet")
    facts: Outcome = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2]))
    if "warning" in facts:
        print(f"warning: {facts['warning']}", file=sys.stderr, flush=True)
    return facts


def _has_lost_files(wire: Wire, deadline: float) -> bool:
    """Returns whether the node's files were deleted. A read may then wait for a write that never ends."""
    try:
        _ask_patiently(wire, _PREPARE, deadline, "the node has not responded yet")
    except NoReply:
        raise
    except Refused as error:
        return str(error).startswith(FILES_DELETED_TEXT)
    return False


def _prepare(wire: Wire, deadline: float) -> None:
    # Answered by the leaders: from then on this connection sees nothing older.
    _ask_patiently(wire, (b"DBSIZE",), deadline, "a shard's leader has not responded yet")
    try:
        _ask_patiently(wire, _PREPARE, deadline, _WRITING)
    except Refused as error:
        if error.code != "MISCONF":  # on a full disk, the backup carries a longer log
            raise
    # A node that redirects has only now learned that this is a tool, for which it asks the other leaders too.
    _ask_patiently(wire, (b"DBSIZE",), deadline, "a shard's leader has not responded yet")


def _ask_patiently(wire: Wire, words: Words, deadline: float, reason: str) -> Any:
    """Retries while the cluster cannot take a request. If that takes long, the last reason is printed."""
    reasons = deque([reason], maxlen=1)
    halfway = (monotonic() + deadline) / 2  # a backup can do without the checkpoint, by a longer log

    def tell() -> None:
        limit = f"waiting for up to {seconds_left(deadline):.0f} s (--timeout)"
        print(f"makoctl: {reasons[0]}; {limit}", file=sys.stderr, flush=True)

    def ask() -> Any:
        wire.set_timeout(seconds_left(deadline))
        if (reply := wire.ask(*words)) == 0 and (words, reason) == (_PREPARE, _WRITING) and monotonic() < halfway:
            raise Refused(f"TRYAGAIN {_WRITING}")
        return plain(reply)

    with notice(tell):
        seconds = deadline - monotonic()
        return retried(ask, seconds, lambda error: error.code in TRANSIENT, reasons.append)


def download(wire: Wire, file: Any) -> None:
    progress = Progress(sys.stderr, 0)
    size = 0
    try:
        while True:
            piece = wire.ask(b"MAKO", b"BACKUP", b"READ")
            assert isinstance(piece, bytes)
            if not piece:
                break
            file.write(piece)
            size += len(piece)
            progress.show(0, f"{size:,} bytes")
    finally:
        progress.end()
    file.flush()
    os.fsync(file.fileno())
