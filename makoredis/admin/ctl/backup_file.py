"""Reads a backup file back into one keyspace. `makoredis.cluster.state.backup` describes the file.

Nothing of a file is used before its checksum is verified.
"""

from collections.abc import Callable, Iterator
from io import SEEK_END
from typing import BinaryIO
from zlib import crc32

import msgspec

from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import wire_decoder
from makoredis.cluster.state.backup import FORMAT_VERSION, MAGIC, NUMBER, BackupHead, ShardPart
from makoredis.cluster.state.frames import FrameKind, read_frames
from makoredis.cluster.state.loading import ShardLoader
from makoredis.data.keyspace import Keyspace
from makoredis.storage.state import Row, decode_row
from makoredis.txn.entries import decode_payload
from makoredis.txn.state.replica import Replica
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.upgrade import format2

FRAME_BYTES_MAX = 3 << 30
"""A longer frame is damage: no row and no entry can be that large."""

_decode_head = wire_decoder(BackupHead)


class NotABackup(Exception):
    """Why a file cannot be used."""


class _ShardReader:
    """One shard's part. Its entries wait until all parts are read, because other shards decide which are void."""

    def __init__(self, part: ShardPart, databases: int) -> None:
        self._loader = ShardLoader(part.shard, Keyspace(databases), part.blob)
        self._entries: list[tuple[int, bytes]] = []

    def put(self, row: Row) -> None:
        self._loader.put(row)

    def take(self, index: int, payload: bytes) -> None:
        self._entries.append((index, payload))

    def replica(self, knowledge: Knowledge) -> Replica:
        """The replica at the end of this part of the log. `knowledge` learns how its epochs ended."""
        replica = self._loader.replica(knowledge)
        for index, payload in self._entries:
            replica.take(index, decode_payload(payload), knowledge)
        self._entries = []
        return replica


class BackupFile:
    """A file that was checked to its end: what is in it is what was written."""

    def __init__(self, file: BinaryIO) -> None:
        """Reads all of it once. Raises: NotABackup."""
        self._file = file
        self.head = self._check()

    def load(self) -> Keyspace:
        """The keyspace as of the moment of the backup."""
        head = self.head
        space = Keyspace(head.databases)
        space.libraries.update(head.libraries)
        space.catalog.update(head.catalog)
        readers = {part.shard: _ShardReader(part, head.databases) for part in head.shards}
        into: format2.Replay | _ShardReader
        into = format2.Replay(space, head.checkpoint_index, format2.decode_blob(head.blob))
        for kind, body in self._bodies():
            if kind == FrameKind.SHARD:
                into = readers[NUMBER.unpack(body)[0]]
            elif kind == FrameKind.ROW:
                into.put(decode_row(body))
            elif kind == FrameKind.ENTRY:
                into.take(NUMBER.unpack_from(body)[0], body[NUMBER.size :])
        knowledge = Knowledge(list(readers))
        knowledge.learn(head.facts)
        for replica in [reader.replica(knowledge) for reader in readers.values()]:
            replica.advance_to(head.ts, knowledge)
            _copy_keys(replica.space, space)
        return space

    def _check(self) -> BackupHead:
        head: BackupHead | None = None
        for kind, body in self._bodies():
            if head is None:
                head = decoded_head(kind, body, self._damaged)
        if head is None:
            raise self._damaged("the header is missing")
        return head

    def _bodies(self) -> Iterator[tuple[int, bytes]]:
        """All frames from the start. Raises: NotABackup at the latest behind the last one."""
        file = self._file
        size = file.seek(0, SEEK_END)
        file.seek(0)
        if file.read(len(MAGIC)) != MAGIC:
            raise NotABackup("this is not a makoredis backup")
        return read_frames(file, self._damaged, crc32(MAGIC), min(size, FRAME_BYTES_MAX))

    def _damaged(self, what: str) -> NotABackup:
        return NotABackup(f"the backup is damaged: {what} (at byte {self._file.tell():,})")


def decoded_head(kind: int, body: bytes, damaged: Callable[[str], NotABackup]) -> BackupHead:
    """Of a backup's first frame. Raises: NotABackup."""
    try:
        head: BackupHead = _decode_head(body)
    except msgspec.DecodeError as error:
        raise damaged(f"the header cannot be read: {error}") from None
    if kind != FrameKind.HEAD or not 1 <= head.version <= FORMAT_VERSION:
        raise NotABackup(
            f"a backup of format {head.version}, made by makoredis {head.software}; "
            f"this one reads formats 1 to {FORMAT_VERSION}"
        )
    if head.level > LEVEL_MAX:
        raise NotABackup(
            f"a backup at feature level {head.level}, made by makoredis {head.software}; "
            f"this one supports up to level {LEVEL_MAX}"
        )
    return head


def _copy_keys(source: Keyspace, target: Keyspace) -> None:
    for mine, theirs in zip(source.by_id, target.by_id):
        for key in list(mine.keys()):
            value = mine.get(key)
            if value is not None:
                theirs.put(key, value)
                theirs.set_deadline(key, mine.expires.get(key, 0))
