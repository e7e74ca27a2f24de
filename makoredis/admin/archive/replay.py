"""From a full backup and the segments behind it to the state of one moment, one shard at a time.

Segments interleave all shards, and other shards' logs decide which transactions are void. So everything is first
downloaded, verified, and sorted by shard into a temporary file.
"""

import os
from array import array
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from tempfile import TemporaryFile

from makoredis.admin.archive.archive import Archive, report
from makoredis.admin.archive.format import FullBackup, Manifest, decode_segment
from makoredis.admin.archive.full_backups import read_backup
from makoredis.admin.archive.moments import moment_text
from makoredis.admin.archive.sealing import Damaged
from makoredis.admin.ctl.backup_file import NotABackup
from makoredis.base.record import wire_decoder, wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.state.backup import NUMBER, BackupHead, ShardPart
from makoredis.cluster.state.frames import FrameKind
from makoredis.cluster.state.loading import ShardLoader
from makoredis.data.effects import DeleteDefinition, DeleteLibrary, Effect
from makoredis.data.keyspace import Keyspace
from makoredis.server.settings.model import REQUIREPASS, Entries, decode_settings
from makoredis.server.settings.replication import KEY as SETTINGS_KEY
from makoredis.storage.state import Row, decode_row
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.state.replica import Replica
from makoredis.txn.state.rows import apply_unless_included
from makoredis.txn.state.stragglers import vector_of_record
from makoredis.txn.watermark.tracker import Knowledge

BLOCK_BYTES = 1 << 20
ROW_BYTES = 100
"""What a key costs in memory beside its name and its value."""
_decode_block: Callable[[bytes], list[bytes]] = wire_decoder(list[bytes])

Section = tuple[str, int]
"""`rows`, `log` or `requests`, and the shard."""


class Spool:
    """Lists of byte strings in a temporary file without a name, which no other user can read and no kill leaves."""

    def __init__(self) -> None:
        self.size = 0
        self._file = TemporaryFile()  # noqa: SIM115 - `close` ends it
        self._extents: dict[Section, array[int]] = {}
        self._open: Section = ("", 0)
        self._items: list[bytes] = []
        self._item_bytes = 0

    def add(self, section: Section, item: bytes) -> None:
        if section != self._open or self._item_bytes >= BLOCK_BYTES:
            self._flush()
            self._open = section
        self._items.append(item)
        self._item_bytes += len(item)

    def _flush(self) -> None:
        if self._items:
            size = self._file.write(wire_encode(self._items))
            self._extents.setdefault(self._open, array("Q")).extend((self.size, size))
            self.size += size
            self._items, self._item_bytes = [], 0
        self._file.flush()

    def clear(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self.size, self._extents, self._items, self._item_bytes = 0, {}, [], 0

    def shards(self) -> list[int]:
        self._flush()
        return sorted({shard for _, shard in self._extents})

    def blocks(self, section: Section) -> Iterator[list[bytes]]:
        self._flush()
        extents = self._extents.get(section, array("Q"))
        for offset, size in zip(extents[::2], extents[1::2]):
            yield _decode_block(os.pread(self._file.fileno(), size, offset))

    def close(self) -> None:
        self._file.close()


def apply_again(definitions: Keyspace, effects: Iterable[Effect]) -> None:
    """Effects of the metadata group. They replace or delete whole entries, so a backup may have them already."""
    for effect in effects:
        if isinstance(effect, DeleteLibrary):
            definitions.libraries.pop(effect.name, None)
        elif isinstance(effect, DeleteDefinition):
            definitions.catalog.pop(effect.name, None)
        else:
            effect.apply(definitions)


class Replay:
    """Of one moment."""

    def __init__(self, spool: Spool, ts: int, advance: Callable[[int], None]) -> None:
        """
        Args:
            advance: is told of each so many bytes that were downloaded or replayed.
        """
        self._spool = spool
        self._ts = ts
        self._advance = advance
        self._knowledge = Knowledge([])
        self._parts: dict[int, ShardPart] = {}
        self.head: BackupHead

    def download(self, archive: Archive, manifest: Manifest, backup: FullBackup) -> FullBackup:
        """Returns the full backup that was used: an earlier one stands in for one that is damaged.

        A full backup's own moment can be restored without any segment. Its keys may then be a few moments older.
        Raises: Damaged, with an object that the moment cannot do without.
        """
        earlier = [each for each in manifest.backups if each.chain == backup.chain and each.ts < backup.ts]
        while True:
            try:
                self._download_backup(archive, backup)
                break
            except Damaged as damage:
                if not earlier:
                    raise
                backup = earlier.pop()
                report("warning", f"{damage}; using the full backup of {moment_text(backup.ts)}")
        try:
            self._download_log(archive, manifest, backup)
        except Damaged as damage:
            if self._ts != backup.ts:
                raise
            self._download_backup(archive, backup)
            self._ts = self.head.ts
            report("warning", f"{damage}; using the full backup alone, whose keys are as of {moment_text(self._ts)}")
        return backup

    def _download_backup(self, archive: Archive, backup: FullBackup) -> None:
        try:
            self._take_backup(self._intact(archive.read_all(backup.piece_names())))
        except NotABackup as error:
            raise Damaged(f"{archive.location}/{backup.piece_names()[0]}: {error}") from None

    def _download_log(self, archive: Archive, manifest: Manifest, backup: FullBackup) -> None:
        numbers = range(backup.first_segment, manifest.chain_of(backup).end_segment)
        for content in self._intact(archive.read_all(map(manifest.segment_name, numbers))):
            segment = decode_segment(content)
            self._knowledge.learn(segment.facts)
            for shard, entries in segment.entries.items():
                last_index = self._parts[shard].index if shard in self._parts else 0
                for index, payload in entries:
                    if index > last_index:
                        self._spool.add(("log", shard), payload)
            if segment.end_ts >= self._ts:
                return

    def _intact(self, contents: Iterator[bytes | Damaged]) -> Iterator[bytes]:
        for content in contents:
            if isinstance(content, Damaged):
                raise content
            self._advance(len(content))
            yield content

    def take_backup_alone(self, pieces: Iterator[bytes]) -> None:
        """In place of `download`. The moment is then the backup's own. Raises: NotABackup."""
        self._take_backup(pieces)
        self._ts = self.head.ts

    def _take_backup(self, pieces: Iterator[bytes]) -> None:
        self._spool.clear()
        self._knowledge = Knowledge([])
        self.head, frames = read_backup(pieces)
        self._parts = {part.shard: part for part in self.head.shards}
        self._knowledge.learn(self.head.facts)
        shard = 0
        for kind, body in frames:
            if kind == FrameKind.ROW:
                self._spool.add(("rows", shard), body)
            elif kind == FrameKind.ENTRY:
                self._spool.add(("log", shard), body[NUMBER.size :])
            elif kind == FrameKind.SHARD:
                (shard,) = NUMBER.unpack(body)

    def shards(self) -> list[int]:
        return sorted({*self._parts, *self._spool.shards()} - {METADATA})

    def keyspace(self, shard: int) -> Keyspace:
        """One shard's keys."""
        replica = self._loaded(shard, self._rows(shard))
        return self._replayed(replica, self._records(replica.unsettled(), shard))

    def pieces(self, shard: int) -> Iterator[Keyspace]:
        """The same, a few keys at a time. Only the keys that the log changes are in memory together."""
        changed: set[bytes] = set()
        on_databases: list[TransactionRecord] = []
        for record in self._records(self._loaded(shard, []).unsettled(), shard):
            changed.update(effect.key for effect in record.effects if effect.key is not None)
            effects: list[Effect] = [effect for effect in record.effects if effect.key is None]
            on_databases += [TransactionRecord(record.ts, effects)] if effects else []
        replica = self._loaded(shard, (row for row in self._rows(shard) if row[2] in changed))
        yield self._replayed(replica, self._records(replica.unsettled(), shard))
        del replica
        rows: list[Row] = []
        size = 0
        for row in self._rows(shard):
            if size >= BLOCK_BYTES and row[2] != rows[-1][2]:  # a large value has several rows
                yield self._replayed(self._loaded(shard, rows), on_databases)
                rows, size = [], 0
            if row[2] not in changed:
                rows.append(row)
                size += ROW_BYTES + len(row[2]) + len(row[-1])
        yield self._replayed(self._loaded(shard, rows), on_databases)

    def _rows(self, shard: int) -> Iterator[Row]:
        return map(decode_row, self._items(("rows", shard)))

    def _loaded(self, shard: int, rows: Iterable[Row]) -> Replica:
        part = self._parts.get(shard)
        loader = ShardLoader(shard, Keyspace(self.head.databases), b"" if part is None else part.blob)
        for row in rows:
            loader.put(row)
        return loader.replica(self._knowledge)

    def _replayed(self, replica: Replica, records: Iterable[TransactionRecord]) -> Keyspace:
        # A shard that the backup lacks was added later, or it was removed before and its keys are in the others.
        space, after_ts = replica.space, -1 if replica.shard in self._parts else self.head.ts
        for record in records:
            if record.ts > max(after_ts, replica.rows_ts):
                for effect in record.effects:
                    effect.apply(space)
            elif record.ts > after_ts:
                for effect in record.effects:
                    apply_unless_included(space, effect, record.ts, replica.rows, replica.rows_ts)
        return space

    def definitions(self) -> tuple[Keyspace, Entries]:
        """The function libraries and the catalog, and the users and parameters."""
        space = Keyspace(1)
        space.libraries.update(self.head.libraries)
        space.catalog.update(self.head.catalog)
        for record in self._records([], METADATA):
            apply_again(space, record.effects)
        logged = space.by_id[0].get(SETTINGS_KEY)
        entries = decode_settings(logged).entries if isinstance(logged, bytes) else self.head.settings
        return space, {key: value for key, value in entries.items() if key != REQUIREPASS}

    def _items(self, section: Section) -> Iterator[bytes]:
        for block in self._spool.blocks(section):
            yield from block
            self._advance(sum(map(len, block)))

    def _records(self, unsettled: list[TransactionRecord], shard: int) -> Iterator[TransactionRecord]:
        """Those up to the moment that are not void, in the order of the log."""
        logged = (each for payload in self._items(("log", shard)) for each in decode_payload(payload).transactions)
        for record in chain(unsettled, logged):
            if record.ts <= self._ts and not (record.cross and self._knowledge.is_broken(vector_of_record(record))):
                yield record
