"""Keeps on disk the log entries that an archiver has not fetched (docs/adr/0119).

An archiver places a *hold* on every node: for each group, the index up to which it has the log. A checkpoint truncates
only what every hold has, and a destroyed replica leaves its log behind until then. Nothing here decides for how long:
`server.transfer.archives` lets a hold lapse when it costs too much.

A snapshot carries the unfetched entries before it, so every replica has them, however the shard moves.
"""

from collections.abc import Iterator

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.record import Wire, field
from makoredis.cluster.jobs import Steps
from makoredis.cluster.state.budget import UNLIMITED
from makoredis.cluster.state.log_files import FILE_BYTES, LogFiles, LogPart, read_rows
from makoredis.storage.engine import Reader


class Hold(Wire):
    """What one archiver still needs. Fields are a file format."""

    bytes_max: int
    """Of the log that one node keeps for it."""
    fetched: dict[int, int] = field(default_factory=dict)
    """By group, the last index that is in the archive."""
    last_shard: int = -1
    """Groups up to this number are removed unless they are in `fetched`. Those above it are new, and kept whole."""
    restorable_ts: int = 0
    """The newest restorable moment; 0: none yet."""
    has_lapsed: bool = False
    """Whether this node has stopped keeping the log for it."""
    placed_us: int = 0
    """When a node got it from the archiver. Nodes pass their holds on, and the latest counts."""
    location: str = ""
    """Of an archive that is known by its id. A hold that 0.2.0 has stored is named by its location instead."""
    full_backup_ts: int = 0
    """Of the newest full backup; 0: none, or unknown."""
    is_consumer: bool = False
    """Of the change feed. Its `location` is its name, and `restorable_ts` the timestamp of its position."""
    lifetime_us: int = 0
    """For how long it lasts behind `placed_us`; 0: until it is forgotten."""
    has_pattern: bool = False
    """Whether the consumer takes only some keys."""
    user: bytes = b""
    """The user that has placed it; empty if that is unknown."""

    def fetched_index(self, shard: int) -> int:
        return self.fetched.get(shard, 0 if shard > self.last_shard else UNLIMITED)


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
