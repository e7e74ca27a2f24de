"""`makoredis export FILE.rdb`: converts a backup, so that all keys are of one moment and none counts as used.

A user who may not take a backup reads key by key instead. Each key is then whole; to have all of them as of one moment,
`--pause` holds the writes of all clients, for a minute at a time, so that they go on soon if the export is killed.
"""

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryFile
from threading import Event, Thread
from typing import IO

from makoredis.base.files import open_large
from makoredis.base.uptime import monotonic
from makoredis.client.progress import Progress
from makoredis.client.wire import (
    BATCH_KEYS,
    Address,
    Failed,
    Refused,
    Wire,
    database_sizes,
    error_text,
    is_unavailable,
    plain,
    shown,
)
from makoredis.copying.from_redis.definitions import catalog_of
from makoredis.copying.loader.backup_file import BackupFile, NotABackup, damaged_texts, left_out_text
from makoredis.copying.loader.download import PIECE_SECONDS_MIN, begin_backup, download
from makoredis.copying.loader.requests import field_deadlines
from makoredis.copying.loader.target import as_dict
from makoredis.copying.loader.to_rdb import Fit, convert, unchanged
from makoredis.copying.new_file import written_beside
from makoredis.data.config import DataConfig
from makoredis.data.copying import for_redis_8_8
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.encode_stream import crashes_redis_8_8
from makoredis.data.rdb.file import FileWriter
from makoredis.data.rdb.payload import restore
from makoredis.data.rdb.types import HASH_DEADLINES, STREAM_2
from makoredis.data.values import Stream, Value
from makoredis.search.catalog import definitions as indexes_of
from makoredis.search.catalog import dictionaries
from makoredis.server.state.takeovers import released
from makoredis.server.transfer.rdb_file import origin_of, write_head
from resp.replies import Error, Reply

PAUSE_SECONDS = 60.0
"""The longest that `--pause` holds writes if the export dies without ending it."""
RENEW_SECONDS = 10.0
"""So often the pause begins anew."""
PROBES = 100
"""Keys that are asked for to see whether the server has all."""
BACKUP_SECONDS = 120.0
"""How long the start of a backup is waited for, and each of its pieces."""
DUMPS_BYTES = 1 << 20
REDIS_VERSION = b"7.2.4"

Ask = Callable[[list[tuple[bytes, ...]]], list[Reply]]
"""Sends requests, and returns the replies. Others may be served between any two."""


def counts_text(keys: int, libraries: int, catalog: Mapping[bytes, bytes]) -> str:
    """So many of each kind, but for the keys only if there are any."""
    others = {
        "function libraries": libraries,
        "indexes": sum(1 for _ in indexes_of(catalog)),
        "dictionaries": sum(1 for _ in dictionaries(catalog)),
    }
    texts = [f"{keys:,} keys", *(f"{count:,} {what}" for what, count in others.items() if count)]
    return " and ".join(filter(None, (", ".join(texts[:-1]), texts[-1])))


def fit_to_redis(version: str | None, key: bytes, value: Value) -> Value:
    """Gives a stream the form of the oldest Redis that has to read it, where no form is safe for all versions.

    Raises: Failed if that version is not known.
    """
    if version == "7.0" or not isinstance(value, Stream) or not crashes_redis_8_8(value):
        return value
    if version is None:
        raise Failed(
            f"nothing was exported: the stream {shown(key)} has a string whose length Redis 7.0 and 8.8 encode "
            "differently; pass --redis-version 8.8 for Redis 8.8 or later, and 7.0 for any other server"
        )
    return for_redis_8_8(value)


def export_file(
    address: Address, path: Path, *, pauses: bool, seconds: float = BACKUP_SECONDS, fit: Fit = unchanged
) -> str:
    """Writes all keys and function libraries of a server to a file, which replaces an older one when it is whole.

    Args:
        seconds: how long to wait until a backup can begin, and for each reply.
    Returns: what it did.
    Raises: Failed, also after a file without the damaged keys was written; Refused, OSError.
    """
    reply_seconds = max(seconds, PIECE_SECONDS_MIN)
    wire = Wire(address, reply_seconds)
    try:
        _check_whole(wire)
        with (
            written_beside(path) as temporary,
            open_large(temporary) as file,
            _writes_held(address, reply_seconds) if pauses else nullcontext(),
        ):
            definitions = Keyspace(1)
            definitions.libraries.update((b"%d" % number, each) for number, each in enumerate(libraries_of(wire)))
            definitions.catalog.update(catalog_of(wire))
            converted = _from_backup(wire, file, path.parent, seconds, pauses, fit)
            text, left_out = converted or (_key_by_key(wire, file, definitions, fit), [])
            file.flush()
            os.fsync(file.fileno())
    finally:
        wire.close()
    text += f" exported to {path} ({path.stat().st_size:,} bytes)"
    if left_out:
        raise Failed(text + left_out_text(left_out))
    return text


def _check_whole(wire: Wire) -> None:
    """Raises Failed if an unfinished copy hides the keys, because an RDB file cannot carry its mark."""
    (reply,) = wire.ask_all([(b"EXISTS", b"")])
    if isinstance(reply, Error) and reply.code == b"LOADING":
        raise Failed(f"nothing was exported: {error_text(reply)}")


def _from_backup(
    wire: Wire, file: IO[bytes], folder: Path, seconds: float, is_paused: bool, fit: Fit
) -> tuple[str, list[str]] | None:
    """Returns what was exported and what was left out; None if the user may not take a backup, or the node cannot."""
    progress = Progress(sys.stderr, 0)

    def show(count: int) -> None:
        progress.show(0, f"{count:,} keys exported")

    with TemporaryFile(dir=folder) as stored:
        try:
            compresses = begin_backup(wire, monotonic() + seconds).get("rdbcompression") != 0
            wire.set_timeout(max(seconds, PIECE_SECONDS_MIN))
            download(wire, stored)
        except Refused as error:
            if error.code not in ("NOPERM", "ERR", "MISCONF"):
                raise
            if not is_unavailable(str(error)):
                if not is_paused and error.code != "MISCONF":  # with that error, the node takes no writes anyway
                    raise Failed(f"a backup failed: {error}; pass --pause to read key by key instead") from None
                print(f"makoredis: warning: reading key by key, because a backup failed: {error}", file=sys.stderr)
            wire.set_timeout(max(seconds, PIECE_SECONDS_MIN))
            return None
        try:
            backup = BackupFile(stored)
            count = convert(backup, file, REDIS_VERSION, show, compresses=compresses, fit=fit)
        except NotABackup as error:
            raise Failed(f"the node sent an invalid backup: {error}") from None
        finally:
            progress.end()
        definitions = backup.definitions()
    return counts_text(count, len(definitions.libraries), definitions.catalog), damaged_texts(backup.damaged)


def _key_by_key(wire: Wire, file: IO[bytes], definitions: Keyspace, fit: Fit) -> str:
    """Returns what was exported."""
    _check_has_all(wire)
    wire.ask_all([(b"CLIENT", b"NO-TOUCH", b"ON")])  # without that right, the keys count as used
    writer = FileWriter(file, DataConfig())
    write_head(writer, definitions, origin_of(REDIS_VERSION))
    count = _dump_keys(wire, writer, fit)
    return counts_text(count, len(definitions.libraries), definitions.catalog)


def _check_has_all(wire: Wire) -> None:
    """Raises: Failed if this is one node of several that redirect clients, each for a part of the keys."""
    replies = wire.ask_all([(b"EXISTS", b"%d" % number) for number in range(PROBES)])
    if any(isinstance(reply, Error) and reply.code == b"MOVED" for reply in replies):
        remedy = "use a node with redirect: forward, and not its cluster_client_port"
        raise Failed(f"this server redirects clients for some keys (redirect: moved); {remedy}")


@contextmanager
def _writes_held(address: Address, reply_seconds: float = BACKUP_SECONDS) -> Iterator[None]:
    """Those of all clients. By a connection of its own, since the other's may be waiting for a long reply.

    Raises: Failed in the end if some may have been let through.
    """
    wire = Wire(address, reply_seconds)
    is_over, has_lapsed = Event(), Event()
    try:
        held_at = _hold(wire)
        renewal = Thread(target=_renew, args=(wire, held_at, is_over, has_lapsed), name="pause", daemon=True)
        renewal.start()
        try:
            yield
        finally:
            is_over.set()
            renewal.join()
            wire.ask(b"CLIENT", b"UNPAUSE")
    finally:
        wire.close()
    if has_lapsed.is_set():
        raise Failed(f"the server was busy for more than {PAUSE_SECONDS:.0f} s and resumed writes early; export again")


def _hold(wire: Wire) -> float:
    """Begins the pause, or begins it anew. Returns from when on it counts, at least."""
    asked_at = monotonic()
    wire.ask(b"CLIENT", b"PAUSE", b"%d" % (1000 * PAUSE_SECONDS), b"WRITE")
    return asked_at


def _renew(wire: Wire, held_at: float, is_over: Event, has_lapsed: Event) -> None:
    """Has the pause go on until it is over."""
    while not is_over.wait(RENEW_SECONDS):
        try:
            renewed_at = _hold(wire)
        except Refused:
            has_lapsed.set()
            return
        if monotonic() > held_at + PAUSE_SECONDS:
            has_lapsed.set()
        held_at = renewed_at


def _dump_keys(wire: Wire, writer: FileWriter, fit: Fit) -> int:
    sizes, count = database_sizes(wire), 0
    progress = Progress(sys.stderr, sum(sizes.values()))
    try:
        for db in sizes:
            for key, payload, deadline_ms in _entries(wire, db):
                if payload[0] == STREAM_2:
                    writer.put(db, key, fit(key, restore(payload)), deadline_ms)
                else:
                    writer.put_payload(db, key, payload, deadline_ms)
                count += 1
                progress.show(count, f"{count:,} keys exported")
    finally:
        progress.end()
    writer.finish()
    return count


def libraries_of(wire: Wire) -> Iterator[bytes]:
    rows = wire.ask(b"FUNCTION", b"LIST", b"WITHCODE")
    assert isinstance(rows, list)
    for row in rows:
        assert isinstance(row, list)
        facts = dict(zip(row[::2], row[1::2]))
        source = facts[b"library_code"]
        assert isinstance(source, bytes)
        yield source


def _entries(wire: Wire, db: int) -> Iterator[tuple[bytes, bytes, int]]:
    """The keys of a database with payload and deadline (0 = none); those that are deleted meanwhile are left out."""
    wire.ask(b"SELECT", b"%d" % db)
    for keys in _scan(wire):
        for key, payload, deadline in dumps(wire.ask_all, keys):
            for reply in (payload, deadline):
                if isinstance(reply, Error):
                    raise Refused(f"{shown(key)} in database {db}: {error_text(reply)}")
            if isinstance(payload, bytes) and isinstance(deadline, int):
                fields = field_deadlines(restore(payload)).values() if payload[0] == HASH_DEADLINES else ()
                if any(released(each) != each for each in (deadline, *fields)):
                    _check_no_takeover(wire, key)
                yield key, payload, max(0, deadline)


def _check_no_takeover(wire: Wire, key: bytes) -> None:
    """Raises Failed if a key's deadline may be one that a takeover holds. Only a backup corrects those."""
    (reply,) = wire.ask_all([(b"MAKO", b"STATUS", b"LOCAL")])
    late = f"{shown(key)} expires in about 1,584 years, as keys do during `makoredis follow`"
    if isinstance(reply, Error):
        raise Failed(f"{late}; the user needs +mako|status to rule that out")
    if as_dict(plain(reply)).get("takeovers"):
        raise Failed(f"{late}; export when the takeover has ended, or as a user who may take a backup")


def _scan(wire: Wire) -> Iterator[list[bytes]]:
    """All keys of the selected database. This server's SCAN returns none twice (`commands.scan`)."""
    cursor = b"0"
    while True:
        reply = wire.ask(b"SCAN", cursor, b"COUNT", b"%d" % BATCH_KEYS)
        assert isinstance(reply, list)
        cursor, found = reply
        yield found
        if cursor == b"0":
            return


def dumps(ask: Ask, keys: list[bytes]) -> Iterator[tuple[bytes, Reply, Reply]]:
    """What DUMP and PEXPIRETIME answer for each key, as of one moment: no value may get another one's deadline.

    Sizes are not known in advance, so batches double while the values of the last one would fit into `DUMPS_BYTES`.
    """
    done, count = 0, 1
    while done < len(keys):
        batch, largest = keys[done : done + count], 1
        for found in _dumps(ask, batch):
            largest = max(largest, len(found[1]) if isinstance(found[1], bytes) else 0)
            yield found
        done, count = done + count, max(1, min(2 * count, DUMPS_BYTES // largest))


def _dumps(ask: Ask, keys: list[bytes]) -> Iterator[tuple[bytes, Reply, Reply]]:
    words = (b"PEXPIRETIME", b"DUMP", b"PEXPIRETIME")
    replies = ask([(word, key) for key in keys for word in words])
    for key, before, payload, deadline in zip(keys, replies[::3], replies[1::3], replies[2::3]):
        if before != deadline:
            both = ask([(b"MULTI",), (b"DUMP", key), (b"PEXPIRETIME", key), (b"EXEC",)])[-1]
            payload, deadline = both if isinstance(both, list) else (both, 0)
        yield key, payload, deadline
