"""Backups: the whole keyspace as of one timestamp, read from a frozen view of the store while the node runs.

    file = MAGIC frame(head) (frame(shard) frame(row)* frame(entry)*)* frame(end)
    frame = length(4) kind(1) body

The head holds the function libraries and the catalog. Each shard's part is its fuzzy checkpoint and the log behind it.
The end has the number of frames and a checksum of everything before it.

The timestamp is a cut of the vector watermark. The node's snapshot has passed it, so everything up to it is final; no
row on the disk is newer; and every log on the disk is closed up to it. The reader (`makoredis.admin.backup_file`) does
what a follower does: it loads each checkpoint, takes in the log, and applies what is not void up to that timestamp. A
transaction over several shards has one timestamp, so it is included whole or not at all.

Left out: users and parameters, which belong to nodes and not to the keyspace.
"""

import struct
from collections.abc import Iterator
from enum import IntEnum
from zlib import crc32

from makoredis.base.errors import ClientError, StorageError
from makoredis.base.ids import Index, ShardId
from makoredis.base.record import Wire, field, wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.shards import Shards
from makoredis.consensus.types import EntryKind
from makoredis.storage.engine import Engine, Reader, Snapshot
from makoredis.storage.log import read_entries
from makoredis.storage.state import StateTable, load_checkpoint
from makoredis.storage.store import Store
from makoredis.txn.entries import ClosedEpochs, decode_payload
from makoredis.txn.state.checkpoint import decode_checkpoint, known_facts

MAGIC = b"makoredis backup\n"
FORMAT_VERSION = 3
"""In formats 1 (one shard) and 2 (several), the rows and entries of group 0 follow the head (`upgrade.format2`)."""
ENTRIES_BYTES = 1 << 20
"""Read from the log at a time."""

FRAME = struct.Struct(">IB")
END = struct.Struct(">QI")
NUMBER = struct.Struct(">Q")
"""A shard, or an entry's index."""


class FrameKind(IntEnum):
    HEAD = 1
    ROW = 2
    ENTRY = 3
    END = 4
    SHARD = 5


class ShardPart(Wire):
    """What a backup has of one shard."""

    shard: int
    checkpoint_index: int
    index: int
    """The entry that its part of the log goes up to."""
    blob: bytes
    """The checkpoint's; empty before the first one."""


class BackupHead(Wire):
    """What a backup is of. Fields are a file format: a new one goes last, with a default."""

    version: int
    software: str
    cluster: str
    created_ms: int
    """Wall clock of the node that made it."""
    index: int
    """The entry that it goes up to, in the only shard or else in the metadata group."""
    term: int
    checkpoint_index: int
    """Formats 1 and 2: of group 0's checkpoint."""
    databases: int
    blob: bytes
    """Formats 1 and 2: of group 0's checkpoint."""
    ts: int = 0
    """What the shards' parts are to be applied up to."""
    shards: list[ShardPart] = field(default_factory=list)
    facts: list[ClosedEpochs] = field(default_factory=list)
    """What decides which transactions of the shards' logs are void."""
    libraries: dict[bytes, bytes] = field(default_factory=dict)
    catalog: dict[bytes, bytes] = field(default_factory=dict)


class Backup:
    """One backup being read. Holds a frozen view of the store until closed."""

    def __init__(self, engine: Engine, view: Snapshot, head: BackupHead) -> None:
        self.engine = engine
        self.head = head
        self._view = view
        self._frames = _frames(head, view)
        self._buffer = bytearray()

    def read(self, bytes_max: int) -> bytes:
        """The next bytes of the file; none at its end.

        Raises: StorageError when the store cannot be read.
        """
        buffer = self._buffer
        while len(buffer) < bytes_max:
            frame = next(self._frames, None)
            if frame is None:
                break
            buffer += frame
        data = bytes(buffer[:bytes_max])
        del buffer[:bytes_max]
        return data

    def close(self) -> None:
        """Lets the store forget the moment."""
        self._view.close()


def open_backup(shards: Shards, store: Store, *, ts_min: int, software: str, now_ms: int) -> Backup:
    """Freezes what is on the disk now.

    Args:
        ts_min: what the backup has to include at least.
    Raises: ClientError TRYAGAIN while this node does not have as much, or not as of one moment; StorageError.
    """
    definitions = shards.definitions.local[METADATA]
    is_current = shards.definitions.is_whole and shards.definitions.ts >= shards.definitions.knowledge.global_ts
    if not is_current or definitions.waiting_count() or not shards.snapshot.is_whole or shards.snapshot.ts < ts_min:
        raise ClientError("TRYAGAIN this replica has not caught up yet")
    if not store.is_open:
        raise ClientError("TRYAGAIN the store is being reopened after the disk was full")
    view = store.engine.snapshot()
    try:
        ts, parts = _cut(shards, view, ts_min)
    except (ClientError, StorageError):
        view.close()
        raise
    metadata, space = shards.groups[METADATA], definitions.space
    shard, index = (ShardId(parts[0].shard), parts[0].index) if len(parts) == 1 else (METADATA, metadata.applied_index)
    head = BackupHead(
        version=FORMAT_VERSION,
        software=software,
        cluster=store.identity.cluster,
        created_ms=now_ms,
        index=index,
        term=shards.groups[shard].term,
        checkpoint_index=0,
        databases=len(space.by_id),
        blob=b"",
        ts=ts,
        shards=parts,
        facts=known_facts(shards.knowledge),
        libraries=dict(space.libraries),
        catalog=dict(space.catalog),
    )
    return Backup(store.engine, view, head)


def _cut(shards: Shards, view: Reader, ts_min: int) -> tuple[int, list[ShardPart]]:
    """The timestamp up to which a frozen view of the disk can be read back, and what is needed of it for that.

    Raises: ClientError TRYAGAIN if that is before `ts_min`, or before a row.
    """
    parts = [_part_of(replica, view) for replica in shards.replicas.values()]
    rows_ts = max([shards.snapshot.floor_ts, *(decode_checkpoint(part.blob).rows_ts for part in parts if part.blob)])
    closed = [_closed_ts(part, view) for part in parts]
    ts = min(shards.snapshot.ts, *closed)
    if ts < max(ts_min, rows_ts):
        raise _disk_is_behind()
    return ts, parts


def _part_of(replica: ShardReplica, view: Reader) -> ShardPart:
    checkpoint = load_checkpoint(view, replica.shard)
    index = min(replica.core.status().persisted_index, replica.applied_index)
    if index < checkpoint.index:
        raise _disk_is_behind()
    if replica.is_volatile:
        index = checkpoint.index  # its log has no transactions, so the last save is all there is
    return ShardPart(replica.shard, checkpoint.index, index, checkpoint.blob)


def _closed_ts(part: ShardPart, view: Reader) -> int:
    """Up to which timestamp a part has all transactions of its shard."""
    for index in map(Index, range(part.index, part.checkpoint_index, -1)):
        (entry,) = read_entries(view, ShardId(part.shard), index, index, 1)
        if entry.kind == EntryKind.NORMAL:
            return int(decode_payload(entry.payload).closed_ts)
    return decode_checkpoint(part.blob).closed_ts if part.blob else 0


def _disk_is_behind() -> ClientError:
    return ClientError("TRYAGAIN this replica's disk has not caught up yet")


def _frames(head: BackupHead, view: Reader) -> Iterator[bytes]:
    crc = crc32(MAGIC)
    count = 0
    yield MAGIC
    for kind, body in _bodies(head, view):
        frame = FRAME.pack(len(body), kind) + body
        crc = crc32(frame, crc)
        count += 1
        yield frame
    end = FRAME.pack(END.size, FrameKind.END)
    yield end + END.pack(count, crc32(end, crc))


def _bodies(head: BackupHead, view: Reader) -> Iterator[tuple[FrameKind, bytes]]:
    yield FrameKind.HEAD, wire_encode(head)
    for part in head.shards:
        shard = ShardId(part.shard)
        yield FrameKind.SHARD, NUMBER.pack(shard)
        for row in StateTable(view, shard).rows(view):
            yield FrameKind.ROW, wire_encode(row)
        first = part.checkpoint_index + 1
        while first <= part.index:
            for entry in read_entries(view, shard, Index(first), Index(part.index), ENTRIES_BYTES):
                first = entry.index + 1
                if entry.kind == EntryKind.NORMAL:
                    yield FrameKind.ENTRY, NUMBER.pack(entry.index) + entry.payload
