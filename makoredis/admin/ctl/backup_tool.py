"""`makoctl backup FILE` and `makoctl restore FILE`: the whole keyspace as of one moment, to a file and back.

A backup is read through one node while the cluster goes on, and has at least everything that was acknowledged when it
began. The restore is in `makoredis.admin.loader`; it reads the file once to check the target, and again to write.
"""

import os
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from makoredis.admin.common.client import await_node, notice, seconds_left
from makoredis.admin.common.cluster import TRANSIENT, ClusterClient, retried
from makoredis.admin.common.new_file import written_beside
from makoredis.admin.common.progress import Progress
from makoredis.admin.common.wire import Address, Failed, NoReply, Outcome, Refused, Wire, Words, is_disconnect, plain
from makoredis.admin.loader.backup_file import BackupFile, NotABackup, damaged_texts, left_out_text
from makoredis.admin.loader.load import ending_with
from makoredis.admin.loader.restore import NOTHING_RESTORED, Restore, Wanted, outcome_text
from makoredis.admin.loader.target import Request
from makoredis.base.files import open_large
from makoredis.base.uptime import monotonic
from makoredis.cluster.full_disk import FILES_DELETED_TEXT
from makoredis.cluster.state.backup import BackupHead

PIECE_SECONDS_MIN = 10.0
"""A node that hands out a backup has so long for each piece, however impatient whoever wants it is."""
_PREPARE = (b"MAKO", b"BACKUP", b"PREPARE")
_WRITING = "the node is writing a checkpoint"


# -- backup


def save(address: Address, path: Path, seconds: float, *, awaits_node: bool = False) -> Outcome:
    """Writes a backup to a file, which replaces an older one when it is whole and checked.

    Args:
        seconds: how long to wait until a backup can begin, and for each answer from then on.
        awaits_node: whether the node may be down, or restart, until the backup has begun.
    Raises: Failed, Refused, OSError.
    """
    deadline = monotonic() + seconds
    client = ClusterClient(address)

    def begin() -> Wire:
        if awaits_node:
            await_node(address, deadline - monotonic())
        client.reply_seconds = seconds_left(deadline)
        client.once(lambda wire: begin_backup(wire, deadline))
        return client.wire()

    try:
        with written_beside(path) as temporary, open_large(temporary) as file:
            wire = retried(begin, seconds if awaits_node else 0, is_disconnect)
            wire.set_timeout(max(seconds, PIECE_SECONDS_MIN))
            download(wire, file)
            checked = BackupFile(file)
        with suppress(Refused):  # the node only records the time, and the file is complete
            wire.ask(b"MAKO", b"BACKUP", b"END")
    except NotABackup as error:
        raise Failed(f"the node sent an invalid backup: {error}") from None
    finally:
        client.close()
    size = path.stat().st_size
    head = checked.head
    return {"file": str(path), "bytes": size, **_facts(head), "text": f"{path}: {_described(head)}, {size:,} bytes"}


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


# -- restore


def check(path: Path) -> Outcome:
    """Reads a backup to its end, and says what it is of. Raises: Failed, OSError."""
    with path.open("rb") as file, _reading(path):
        backup = BackupFile(file)
        head, keys = backup.head, sum(space.key_count() for space in backup.pieces())
    left_out = damaged_texts(backup.damaged)
    text = f"{path}: {_described(head)}, {keys:,} keys{left_out_text(left_out) or ', is intact'}"
    return {"file": str(path), "keys": keys, "left_out": left_out, **_facts(head), "text": text}


def restore(address: Address, path: Path, wanted: Wanted) -> Outcome:
    """Raises: Failed."""
    with ExitStack() as stack:
        with ending_with(NOTHING_RESTORED), _reading(path):
            backup = BackupFile(stack.enter_context(path.open("rb")))
            head, restoring = backup.head, stack.enter_context(closing(Restore(address, wanted)))
            for piece in backup.items():
                restoring.select(piece, _moment_ms(head), head.settings)
            restoring.check(backup.definitions(), head.settings, head.file_settings)
        restoring.write(_requests(path, backup, restoring))
    counts = restoring.outcome(backup.damaged)
    text = f"{counts['keys']:,} keys and {counts['libraries']:,} function libraries restored: {_described(head)}"
    if head.settings or counts["users"] or counts["parameters"]:
        text += f", with {counts['users']:,} users and {counts['parameters']:,} parameters"
    return {"file": str(path), **counts, **_facts(head), "text": outcome_text(counts, text)}


def _requests(path: Path, backup: BackupFile, restoring: Restore) -> Iterator[Request]:
    with _reading(path):
        for piece in backup.items():
            yield from restoring.requests(restoring.select_again(piece, _moment_ms(backup.head), backup.head.settings))


@contextmanager
def _reading(path: Path) -> Iterator[None]:
    try:
        yield
    except NotABackup as error:
        raise Failed(f"{path}: {error}") from None


# -- words


def _facts(head: BackupHead) -> Outcome:
    facts = {"cluster": head.cluster, "index": head.index, "term": head.term, "created_ms": head.created_ms}
    return {**facts, "shards": len(head.shards), "ts": head.ts} if head.shards else facts


def _moment_ms(head: BackupHead) -> int:
    return min(head.ts // 1000, head.created_ms) if len(head.shards) > 1 else head.created_ms


def _described(head: BackupHead) -> str:
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(_moment_ms(head) / 1000))
    what = f"{len(head.shards)} shards" if len(head.shards) > 1 else f"entry {head.index:,}"
    return f"cluster '{head.cluster}' as of {when} ({what})"
