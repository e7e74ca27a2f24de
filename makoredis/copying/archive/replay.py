"""Downloads a full backup and the segments behind it, up to one moment.

Segments interleave all shards, and other shards' logs decide which transactions are void. So everything is first
downloaded, verified, and sorted by shard into temporary files.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import IO

from makoredis.client.wire import Failed
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.copying.archive.archive import Archive, report
from makoredis.copying.archive.format import FullBackup, Manifest, decode_segment
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.sealing import Damaged
from makoredis.copying.loader.backup_file import LOG, BackupFile, NotABackup
from makoredis.copying.loader.replay import valid_records
from makoredis.copying.spool import Spool
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.server.settings.local import restorable
from makoredis.server.settings.model import Entries, decode_settings
from makoredis.server.settings.replication import KEY as SETTINGS_KEY
from makoredis.server.state.takeovers import records_in
from makoredis.server.transfer.standby import with_copy_record
from makoredis.txn.entries import ClosedEpochs

FUTURE_US = 60_000_000
"""An archiver of 0.6.0 or earlier records no steps of the clock. A segment that ends this far ahead shows one."""


def apply_again(definitions: Keyspace, effects: Iterable[Effect]) -> None:
    """Effects of the metadata group. They replace or delete whole entries, so a backup may have them already."""
    for effect in effects:
        effect.apply(definitions)


class ArchivedMoment:
    """The state of an archive at one moment. After `download`, `backup` has its keys."""

    def __init__(self, file: IO[bytes], spool: Spool, ts: int, advance: Callable[[int], None]) -> None:
        """
        Args:
            file: takes the full backup.
            spool: takes the log behind it.
            advance: is told of each so many bytes that were downloaded or replayed.
        """
        self._file = file
        self._spool = spool
        self._ts = ts
        self._advance = advance
        self.backup: BackupFile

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
            moment = moment_text(self.backup.ts)
            report("warning", f"{damage}; using the full backup alone, whose keys are as of {moment}")
        return backup

    def _download_backup(self, archive: Archive, backup: FullBackup) -> None:
        try:
            self.backup = BackupFile(self._file, self._intact(archive.read_all(backup.piece_names())), self._advance)
        except NotABackup as error:
            raise Damaged(f"{archive.location}/{backup.piece_names()[0]}: {error}") from None

    def _download_log(self, archive: Archive, manifest: Manifest, backup: FullBackup) -> None:
        numbers = range(backup.first_segment, manifest.chain_of(backup).end_segment)
        reached_ts, now_us = backup.ts, time.time_ns() // 1000
        last_indexes = {part.shard: part.index for part in self.backup.head.shards}
        facts: set[ClosedEpochs] = set()
        for content in self._intact(archive.read_all(map(manifest.segment_name, numbers))):
            segment = decode_segment(content)
            if not (manifest.jumps or manifest.leads) and reached_ts < self._ts <= now_us < segment.end_ts - FUTURE_US:
                cause = f"the nodes' clock has jumped to {moment_text(segment.end_ts)}"
                advice = f"restore {moment_text(reached_ts)}, `latest`, or a moment that archive-status names"
                raise Failed(f"{moment_text(self._ts)} is not restorable: {cause}; {advice}")
            reached_ts = max(reached_ts, segment.end_ts)
            facts.update(segment.facts)
            for shard, entries in segment.entries.items():
                for index, payload in entries:
                    if index > last_indexes.get(shard, 0):
                        self._spool.add((LOG, shard), payload)
            if segment.end_ts >= self._ts:
                break
        self.backup.extend(self._spool, facts, self._ts)

    def _intact(self, contents: Iterator[bytes | Damaged]) -> Iterator[bytes]:
        for content in contents:
            if isinstance(content, Damaged):
                raise content
            self._advance(len(content))
            yield content

    def definitions(self) -> tuple[Keyspace, Entries, Entries]:
        """Returns the function libraries and the catalog, the cluster's settings, and those of the node's files.

        A value counts as the files' until a version of the settings has another one.
        """
        backup = self.backup
        space, entries, of_files = backup.definitions(), backup.head.settings, backup.head.file_settings
        for record in valid_records([], backup.log(METADATA), backup.ts, backup.knowledge):
            apply_again(space, record.effects)
            if isinstance(logged := space.by_id[0].get(SETTINGS_KEY), bytes):
                settings = decode_settings(logged)
                entries = with_copy_record(settings.entries, records_in(entries))
                now = entries if settings.is_whole else of_files | entries
                of_files = {key: value for key, value in of_files.items() if now.get(key) == value}
        return space, restorable({key: entries[key] for key in entries if key not in of_files}), restorable(of_files)
