"""`makoctl backup FILE` and `makoctl restore FILE`: the whole keyspace as of one moment, to a file and back.

A backup is read through one node while the cluster goes on, and has at least everything that was acknowledged when it
began. The restore is in `makoredis.copying.loader`; it reads the file once to check the target, and again to write.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from makoredis.base.files import open_large
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import ClusterClient, retried
from makoredis.client.node_client import await_node, seconds_left
from makoredis.client.wire import Address, Failed, Outcome, Refused, Wire, is_disconnect
from makoredis.cluster.checkpoints.backup import BackupHead
from makoredis.copying.loader.backup_file import (
    BackupFile,
    NotABackup,
    check_whole,
    damaged_texts,
    lacking_texts,
    left_out_text,
)
from makoredis.copying.loader.copy_mark import checksum
from makoredis.copying.loader.download import PIECE_SECONDS_MIN, begin_backup, download
from makoredis.copying.loader.load import ending_with
from makoredis.copying.loader.restore import NOTHING_RESTORED, Restore, Wanted, outcome_text
from makoredis.copying.loader.target import Request
from makoredis.copying.new_file import written_beside
from makoredis.server.state.takeovers import records_in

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
            check_whole(records_in(checked.head.settings))
        with suppress(Refused):  # the node only records the time, and the file is complete
            wire.ask(b"MAKO", b"BACKUP", b"END")
    except NotABackup as error:
        raise Failed(f"the node sent an invalid backup: {error}") from None
    finally:
        client.close()
    size = path.stat().st_size
    head = checked.head
    return {"file": str(path), "bytes": size, **_facts(head), "text": f"{path}: {_described(head)}, {size:,} bytes"}


# -- restore


def check(path: Path) -> Outcome:
    """Reads a backup to its end, and says what it is of. Raises: Failed, OSError."""
    with path.open("rb") as file, _reading(path):
        backup = BackupFile(file)
        head, keys = backup.head, sum(space.key_count() for space in backup.pieces())
    left_out = lacking_texts(records_in(head.settings)) + damaged_texts(backup.damaged)
    text = f"{path}: {_described(head)}, {keys:,} keys{left_out_text(left_out) or ', is intact'}"
    return {"file": str(path), "keys": keys, "left_out": left_out, **_facts(head), "text": text}


def restore(address: Address, path: Path, wanted: Wanted) -> Outcome:
    """Raises: Failed."""
    with ExitStack() as stack:
        with ending_with(NOTHING_RESTORED), _reading(path):
            backup = BackupFile(stack.enter_context(path.open("rb")))
            head, restoring = backup.head, stack.enter_context(closing(Restore(address, wanted, checksum([path]))))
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
