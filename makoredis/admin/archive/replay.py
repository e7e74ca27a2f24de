"""From a full backup and the segments behind it to the state of one moment, a few keys at a time.

Segments interleave all shards, and other shards' logs decide which transactions are void. So everything is first
downloaded, verified, and sorted by shard into a temporary file.
"""

import time
from collections.abc import Callable, Iterable, Iterator

from makoredis.admin.archive.archive import Archive, report
from makoredis.admin.archive.format import FullBackup, Manifest, decode_segment
from makoredis.admin.archive.full_backups import read_backup
from makoredis.admin.archive.moments import moment_text
from makoredis.admin.archive.sealing import Damaged
from makoredis.admin.common.spool import Section, Spool
from makoredis.admin.common.wire import Failed
from makoredis.admin.loader.backup_file import NotABackup
from makoredis.admin.loader.bulk import Item
from makoredis.admin.loader.replay import Piece, Reading, ShardReplay, valid_records
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.state.backup import NUMBER, BackupHead, ShardPart
from makoredis.cluster.state.frames import FrameKind
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.server.settings.model import REQUIREPASS, Entries, decode_settings
from makoredis.server.settings.replication import KEY as SETTINGS_KEY
from makoredis.server.state.standby import STANDBY
from makoredis.storage.state import decode_row
from makoredis.txn.entries import decode_payload
from makoredis.txn.watermark.tracker import Knowledge

__all__ = ["Replay", "Spool", "apply_again"]

FUTURE_US = 60_000_000
"""An archiver of 0.6.0 or earlier records no steps of the clock. A segment that ends this far ahead shows one."""


def apply_again(definitions: Keyspace, effects: Iterable[Effect]) -> None:
    """Effects of the metadata group. They replace or delete whole entries, so a backup may have them already."""
    for effect in effects:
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
        reached_ts, now_us = backup.ts, time.time_ns() // 1000
        for content in self._intact(archive.read_all(map(manifest.segment_name, numbers))):
            segment = decode_segment(content)
            if not (manifest.jumps or manifest.leads) and reached_ts < self._ts <= now_us < segment.end_ts - FUTURE_US:
                cause = f"the nodes' clock has jumped to {moment_text(segment.end_ts)}"
                advice = f"restore {moment_text(reached_ts)}, `latest`, or a moment that archive-status names"
                raise Failed(f"{moment_text(self._ts)} is not restorable: {cause}; {advice}")
            reached_ts = max(reached_ts, segment.end_ts)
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
                payload = body[NUMBER.size :]
                self._knowledge.learn(decode_payload(payload).facts)  # the node may have forgotten an old epoch's end
                self._spool.add(("log", shard), payload)
            elif kind == FrameKind.SHARD:
                (shard,) = NUMBER.unpack(body)

    def shards(self) -> list[int]:
        return sorted({*self._parts, *self._spool.numbers()} - {METADATA})

    def pieces(self, shard: int) -> Iterator[Keyspace]:
        """One shard's keys, a few at a time."""
        return self._replayed(shard, ShardReplay.pieces)

    def items(self, shard: int) -> Iterator[list[Item]]:
        """Yields the keys of `pieces` for a load."""
        return self._replayed(shard, ShardReplay.items)

    def _replayed(self, shard: int, read: Reading[Piece]) -> Iterator[Piece]:
        part = self._parts.get(shard)
        # A shard that the backup lacks was added later, or it was removed before and its keys are in the others.
        blob, after_ts = (b"", self.head.ts) if part is None else (part.blob, -1)
        replay = ShardReplay(shard, blob, self.head.databases, self._knowledge, self._ts, after_ts)
        return read(replay, map(decode_row, self._items(("rows", shard))), lambda: self._items(("log", shard)))

    def definitions(self) -> tuple[Keyspace, Entries, Entries]:
        """Returns the function libraries and the catalog, the cluster's settings, and those of the node's files.

        A file's value ends with the first version of the settings that has its key. Later ones may omit a deleted user.
        """
        space, entries, of_files = Keyspace(1), self.head.settings, self.head.file_settings
        space.libraries.update(self.head.libraries)
        space.catalog.update(self.head.catalog)
        for record in valid_records([], self._items(("log", METADATA)), self._ts, self._knowledge):
            apply_again(space, record.effects)
            if isinstance(logged := space.by_id[0].get(SETTINGS_KEY), bytes):
                entries = decode_settings(logged).entries
                of_files = {key: value for key, value in of_files.items() if key not in entries}
        return space, {key: value for key, value in entries.items() if key not in (REQUIREPASS, STANDBY)}, of_files

    def _items(self, section: Section) -> Iterator[bytes]:
        for block in self._spool.blocks(section):
            yield from block
            self._advance(sum(map(len, block)))
