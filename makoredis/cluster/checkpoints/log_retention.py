"""Keeps on disk the log entries that an archiver has not fetched (docs/adr/0119).

An archiver places a *hold* on every node: for each group, the index up to which it has the log. A checkpoint truncates
only what every hold has, and a destroyed replica leaves its log behind until then. Nothing here decides for how long:
`server.transfer.archives` lets a hold lapse when it costs too much.

A snapshot carries the unfetched entries before it, so every replica has them, however the shard moves.
"""

from collections.abc import Iterator

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.record import Wire
from makoredis.cluster.checkpoints.log_files import FILE_BYTES, LogFiles, LogPart, read_rows
from makoredis.cluster.jobs import Steps
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.log.hold import Hold
from makoredis.storage.engine import Reader


class KeptLog(Wire):
    """Committed entries on this node's disk. Fields are a file format."""

    base_index: int
    """The one before the first."""
    last_index: int
    bytes: int = 0


class LogRetention:
    """One node's holds, and the logs of its destroyed replicas."""

    def __init__(self, files: LogFiles | None = None) -> None:
        self.holds: dict[str, Hold] = {}
        """By name: an archive's id, or a consumer's."""
        self.orphans: dict[int, KeptLog] = {}
        """By shard. `LocalReplicas` deletes such a log when it is no longer listed."""
        self.files = files
        """None: snapshots neither carry nor leave any log."""

    def fetched_index(self, shard: int) -> int:
        """Up to where a group's log may be deleted."""
        indexes = [hold.fetched_index(shard) for hold in self.holds.values() if not hold.has_lapsed]
        return min(indexes, default=UNLIMITED)

    def keep_orphan(self, shard: int, log: KeptLog) -> None:
        """A replica is destroyed. Its log stays if an archiver needs any of it."""
        if log.last_index > max(log.base_index, self.fetched_index(shard)):
            self.orphans[shard] = log

    def unfetched(self, reader: Reader, shard: int, log: KeptLog) -> Iterator[LogPart]:
        """What archivers need of a log, and of the files before it."""
        files, after = self.files, 0
        try:
            while files is not None and (after := max(after, self.fetched_index(shard))) < log.last_index:
                if after >= log.base_index:
                    rows = read_rows(reader, shard, after, log.last_index, FILE_BYTES)
                elif file := files.find(shard, after):
                    rows = files.read(file, after)
                else:
                    after = min([log.base_index, *(at for each, at, _ in files.sizes if each == shard and at > after)])
                    continue
                yield LogPart(after, rows)
                after += len(rows)
        except StorageError as error:
            console.log("warning", f"shard {shard}: a snapshot lacks log that the archive needs: {error}")

    def keep_part(self, shard: int, part: LogPart) -> Steps:
        """Keeps a part of a snapshot that is being installed."""
        try:
            if self.files is not None and part.base_index + len(part.rows) > self.fetched_index(shard):
                yield from self.files.add(shard, part)
        except OSError as error:
            console.log("warning", f"shard {shard}: log cannot be kept for the archive: {error}")
        yield None

    def release(self) -> None:
        """Gives up the logs and files that no archiver needs any more."""
        self.orphans = {shard: log for shard, log in self.orphans.items() if log.last_index > self.fetched_index(shard)}
        if self.files is not None:
            for file in [each for each in self.files.sizes if each[2] <= self.fetched_index(each[0])]:
                self.files.delete(file)
