"""`makoctl backup FILE` and `makoctl restore FILE`: the whole keyspace as of one moment, to a file and back.

A backup is read through one node while the cluster goes on, and has at least everything that was acknowledged when it
began. A restore checks the file to its last byte before it writes anything, and then writes as any client does, so that
what it has written is as durable as any write. It needs as much memory as the data here, and no other clients there:
they would see a part of the data meanwhile.
"""

import os
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from threading import Timer
from typing import Any

from makoredis.admin.backup_file import BackupFile, NotABackup
from makoredis.admin.new_file import written_beside
from makoredis.admin.progress import Progress
from makoredis.admin.wire import (
    BATCH_BYTES,
    BATCH_KEYS,
    Address,
    Failed,
    Refused,
    Wire,
    Words,
    ask_in_databases,
    database_sizes,
    error_text,
)
from makoredis.base.record import record
from makoredis.cluster.state.backup import BackupHead
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Hash
from makoredis.server.settings.model import DEFAULT_USER, ENCODING_LIMITS, USER, Entries, is_open
from resp.replies import Error

RETRY_SECONDS = 0.2
NOTICE_SECONDS = 4.0
"""After so long, the user is told what the tool waits for."""
CLOCK_MARGIN_MS = 60_000
"""A key that expires within this time may have expired by the cluster's clock."""
PIECE_SECONDS_MIN = 10.0
"""A node that hands out a backup has so long for each piece, however impatient whoever wants it is."""

Outcome = dict[str, Any]
"""What was done, for `--json`; `text` says it to people."""
MINUTE_MS = 60_000
Deadlines = Counter[tuple[int, int]]
"""The numbers of keys, by database and by the minute in which they expire; 0 for those that do not."""


@record
class Restored:
    """What a restore writes."""

    definitions: Keyspace
    """Has the function libraries and the catalog."""
    settings: Entries
    requests: Iterator[tuple[int, Words]]
    total: int
    deadlines: Deadlines
    """Complete when `requests` is exhausted."""


# -- backup


def save(address: Address, path: Path, seconds: float) -> Outcome:
    """Writes a backup to a file, which replaces an older one when it is whole and checked.

    Args:
        seconds: how long to wait until a backup can begin, and for each answer from then on.
    Raises: Failed, Refused, OSError.
    """
    if path.is_dir():
        raise Failed(f"{path}: is a directory; name a file")
    deadline = time.monotonic() + seconds
    wire = Wire(address, _left(deadline))
    try:
        with written_beside(path) as temporary, temporary.open("w+b") as file:
            begin_backup(wire, deadline)
            wire.set_timeout(max(seconds, PIECE_SECONDS_MIN))
            _download(wire, file)
            checked = BackupFile(file)
        with suppress(Refused):  # the node only records the time, and the file is complete
            wire.ask(b"MAKO", b"BACKUP", b"END")
    except NotABackup as error:
        raise Failed(f"the node sent an invalid backup: {error}") from None
    finally:
        wire.close()
    size = path.stat().st_size
    head = checked.head
    return {"file": str(path), "bytes": size, **_facts(head), "text": f"{path}: {_described(head)}, {size:,} bytes"}


def begin_backup(wire: Wire, deadline: float) -> None:
    """Begins a backup of everything that is acknowledged by now, on a short log."""
    # Answered by the leaders: from then on this connection sees nothing older.
    _ask_patiently(wire, (b"DBSIZE",), deadline, "a shard's leader has not responded yet")
    _ask_patiently(wire, (b"MAKO", b"SNAPSHOT"), deadline, "the node is writing a checkpoint")
    _ask_patiently(wire, (b"MAKO", b"BACKUP", b"BEGIN"), deadline, "the backup has not begun yet")


def _left(deadline: float) -> float:
    """Seconds to wait for an answer, which has to have a chance."""
    return max(0.1, deadline - time.monotonic())


def _ask_patiently(wire: Wire, words: Words, deadline: float, reason: str) -> None:
    """Retries while the cluster cannot take a request. If that takes long, the last reason is printed."""

    def tell() -> None:
        print(f"makoctl: {reason}; waiting for up to {_left(deadline):.0f} s (--timeout)", file=sys.stderr, flush=True)

    notice = Timer(NOTICE_SECONDS, tell)
    notice.start()
    try:
        while True:
            wire.set_timeout(_left(deadline))
            try:
                wire.ask(*words)
                return
            except Refused as error:
                reason = str(error)
                if not reason.startswith(("TRYAGAIN", "CLUSTERDOWN")) or time.monotonic() > deadline:
                    raise
            time.sleep(RETRY_SECONDS)
    finally:
        notice.cancel()


def _download(wire: Wire, file: Any) -> None:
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
    with path.open("rb") as file:
        head, space = _load(path, file, "")
    keys = sum(database.size for database in space.by_id)
    text = f"{path}: {_described(head)}, {keys:,} keys, is intact"
    return {"file": str(path), "keys": keys, **_facts(head), "text": text}


def restore(address: Address, path: Path, *, replaces: bool) -> Outcome:
    """Writes a backup into a cluster without keys; with `replaces` its keys are deleted first.

    Raises: Failed, Refused, OSError.
    """
    with path.open("rb") as file:
        head, space = _load(path, file, "; nothing was restored")
    deadlines, total = Deadlines(), sum(database.size for database in space.by_id)
    restored = Restored(space, head.settings, restore_requests(space, deadlines), total, deadlines)
    counts = write_restored(address, restored, replaces=replaces)
    text = f"{counts['keys']:,} keys and {counts['libraries']:,} function libraries restored: {_described(head)}"
    text += f", with {counts['users']:,} users and {counts['parameters']:,} parameters" if head.settings else ""
    return {"file": str(path), **counts, **_facts(head), "text": text}


def write_restored(address: Address, restored: Restored, *, replaces: bool) -> dict[str, int]:
    """Returns the numbers of keys, libraries, users and parameters. Raises: Failed, Refused."""
    settings = restored.settings
    wire = Wire(address)
    try:
        _make_room(wire, replaces=replaces)
        limits = {key: value for key, value in settings.items() if key.decode("latin-1") in ENCODING_LIMITS}
        _write_settings(wire, limits, "no keys were restored")
        keys = _write_all(wire, restored)
        _check_kept(wire, restored.deadlines)
        # These may refuse writes, or end this connection.
        others = {key: value for key, value in settings.items() if key not in limits}
        _write_settings(wire, others, "all keys were restored")
    finally:
        wire.close()
    users = sum(key.startswith(USER) and value is not None for key, value in settings.items())
    parameters = sum(not key.startswith(USER) for key in settings)
    return {"keys": keys, "libraries": len(restored.definitions.libraries), "users": users, "parameters": parameters}


def _check_kept(wire: Wire, deadlines: Deadlines) -> None:
    """Raises: Failed if the cluster has fewer keys than the backup has unexpired ones."""
    lasting, later_ms = Counter[int](), time.time_ns() // 1_000_000 + CLOCK_MARGIN_MS
    for (number, minute), count in deadlines.items():
        lasting[number] += count if not minute or minute * MINUTE_MS > later_ms else 0
    missing = (lasting - Counter(database_sizes(wire))).total()
    if missing:
        raise Failed(
            f"{missing:,} restored keys are gone: they were evicted, or a client deleted them; raise maxmemory, and "
            "run again with --replace"
        )


def _write_settings(wire: Wire, entries: Entries, consequence: str) -> None:
    """Sets users and parameters in one transaction. The target keeps its other users, and never loses its password."""
    requests: list[Words] = []
    for key, value in entries.items():
        name = key.removeprefix(USER)
        if value is None:
            requests.append((b"ACL", b"DELUSER", name))
        elif name == key:
            requests.append((b"CONFIG", b"SET", name, *value))
        elif key != DEFAULT_USER or not is_open(value):
            requests.append((b"ACL", b"SETUSER", name, b"reset", *value))
    if not requests:
        return
    *queued, executed = wire.ask_all([(b"MULTI",), *requests, (b"EXEC",)])
    for reply in (*queued, *(executed if isinstance(executed, list) else [executed])):
        if isinstance(reply, Error):
            raise Failed(f"users or parameters cannot be restored: {error_text(reply)}; {consequence}")


def _load(path: Path, file: Any, consequence: str) -> tuple[BackupHead, Keyspace]:
    try:
        backup = BackupFile(file)
        return backup.head, backup.load()
    except NotABackup as error:
        raise Failed(f"{path}: {error}{consequence}") from None


def _make_room(wire: Wire, *, replaces: bool) -> None:
    if replaces:
        wire.ask(b"FLUSHALL")
        wire.ask(b"FUNCTION", b"FLUSH")
    else:
        check_empty(wire)


def check_empty(wire: Wire) -> None:
    """Raises: Failed, Refused."""
    keys = sum(database_sizes(wire).values())
    libraries = wire.ask(b"FUNCTION", b"LIST")
    if keys or libraries:
        raise Failed(
            f"there are {keys:,} keys and {len(libraries) if isinstance(libraries, list) else 0} function libraries "
            "already; nothing was restored (--replace deletes them first)"
        )


def _write_all(wire: Wire, restored: Restored) -> int:
    space, total = restored.definitions, restored.total
    progress = Progress(sys.stderr, total)
    written = 0
    try:
        for source in space.libraries.values():
            wire.ask(b"FUNCTION", b"LOAD", source)
        for name, content in space.catalog.items():
            wire.ask(b"MAKO", b"DEFINE", name, content)
        for batch in _batches(restored.requests):
            for (db, words), reply in zip(batch, ask_in_databases(wire, batch)):
                if isinstance(reply, Error):
                    raise Refused(f"{words[1]!r} in database {db}: {error_text(reply)}")
                written += 1
            progress.show(written, f"{written:,} keys restored")
    except Refused as error:
        raise Failed(
            f"{error}; stopped after {written:,} of {total:,} keys, which are in the cluster now (the rest are not; "
            "run again with --replace to start over)"
        ) from None
    finally:
        progress.end()
    return written


def restore_requests(space: Keyspace, deadlines: Deadlines) -> Iterator[tuple[int, Words]]:
    """A RESTORE for every key that has not expired, with the number of its database. `deadlines` counts them."""
    config = DataConfig()
    now_ms = time.time_ns() // 1_000_000
    for number, database in enumerate(space.databases):
        keys = database.keys()
        for key in keys:
            deadline = database.expires.get(key, 0)
            value = database.get(key)
            if value is not None and not 0 < deadline <= now_ms:
                if not (isinstance(value, Hash) and value.deadlines):  # it may go with its last field
                    deadlines[number, deadline // MINUTE_MS] += 1
                yield number, (b"RESTORE", key, b"%d" % deadline, dump(value, config, compressible_bytes=0), b"ABSTTL")


def _batches(requests: Iterator[tuple[int, Words]]) -> Iterator[list[tuple[int, Words]]]:
    batch: list[tuple[int, Words]] = []
    size = 0
    for request in requests:
        batch.append(request)
        size += sum(map(len, request[1]))
        if len(batch) >= BATCH_KEYS or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


# -- words


def _facts(head: BackupHead) -> Outcome:
    facts = {"cluster": head.cluster, "index": head.index, "term": head.term, "created_ms": head.created_ms}
    return {**facts, "shards": len(head.shards), "ts": head.ts} if head.shards else facts


def _described(head: BackupHead) -> str:
    at = head.ts / 1_000_000 if len(head.shards) > 1 else head.created_ms / 1000
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at))
    what = f"{len(head.shards)} shards" if len(head.shards) > 1 else f"entry {head.index:,}"
    return f"cluster '{head.cluster}' as of {when} ({what})"
