"""What keeps the logs of a node's groups short: the checkpoints and snapshots of all of them."""

from collections.abc import Callable
from functools import partial
from math import inf

from makoredis.base.ids import ShardId
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.job_writes import JobQueue
from makoredis.cluster.checkpoints.log_files import LogFiles
from makoredis.cluster.checkpoints.log_retention import LogRetention
from makoredis.cluster.checkpoints.room import megabytes
from makoredis.cluster.checkpoints.snapshots import Snapshots
from makoredis.cluster.jobs import WAIT, Jobs, Steps
from makoredis.cluster.log.budget import ALONE_LOG_BYTES, UNLIMITED, Budget, budget_for, key_set_bytes
from makoredis.cluster.stored.cold_rows import ColdReads
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.storage.disk import DiskState

BACKLOG_PER_DEBT = 2
"""A checkpoint has a debt of 1 when its backlog has grown by this multiple of the size at which it was due."""
CLEANING_BYTES = 32 << 20
INSTALL_DEBT = 0.5
"""The log grows while a snapshot is installed, and may outrun it."""
OVERDUE_BACKLOG, OVERDUE_SECONDS = 4, 60.0
"""Health names a log that stays above this multiple of its due size for this time, while no checkpoint ends."""


class Keepers:
    """All of one node."""

    def __init__(self, log_files: LogFiles, jobs: Jobs) -> None:
        self.of: dict[ShardId, Snapshots] = {}
        """By group; each has the group's checkpointer."""
        self.is_reclaiming = False
        """Whether a checkpoint may begin although writes are refused. The reclaimer sets it."""
        self.log_files = log_files
        self.retention = LogRetention(log_files)
        self._finished_at = 0.0
        self._overdue: dict[ShardId, tuple[int, float]] = {}
        """For each group with such a backlog: its count of checkpoints, and since when it has had both."""
        self._budget = Budget()
        self.cold_reads = ColdReads()
        self.queue = JobQueue()
        self.is_short_of_memory = False
        """Whether writers wait for checkpoints."""
        self._log_bytes_max = UNLIMITED
        self._is_disk_full = self._is_refusing = False
        self._slice = jobs.slice
        self._jobs = [
            jobs.start("checkpoint", self._in_turn(self._capture), self._debt),
            jobs.start("cleaning", self._in_turn(self._clean), self._debt),
            jobs.start("freeing", self._in_turn(lambda each: each.checkpointer.free()), self._freeing_debt),
            jobs.start("snapshot-send", self._in_turn(lambda each: each.sender.tick()), self._sending_debt),
            jobs.start("snapshot-install", self._in_turn(lambda each: each.receiver.tick()), self._installing_debt),
        ]

    def add(self, checkpointer: ShardCheckpointer) -> None:
        """Those of one group."""
        checkpointer.note_kept_log()
        checkpointer.note_dead_ranges()
        checkpointer.cold_reads, checkpointer.slice = self.cold_reads, self._slice
        checkpointer.has_markers = checkpointer.state().space.config.cold_values
        self.of[checkpointer.replica.shard] = Snapshots(checkpointer)

    def remove(self, shard: ShardId) -> None:
        """Stops those of a shard whose replica is destroyed."""
        snapshots = self.of.pop(shard)
        self._overdue.pop(shard, None)
        snapshots.close()
        snapshots.checkpointer.pages.close()

    def tick(self, log_bytes_max: int, disk: DiskState, *, is_refusing: bool) -> None:
        """Sets the conditions of the jobs, which begin a checkpoint of each group whose log is longer than that.

        Args:
            is_refusing: writes are refused because space is short, so a checkpoint begins only in a reclaim.
        """
        self._log_bytes_max = min(log_bytes_max, self._budget.group_bytes)
        self._is_disk_full, self._is_refusing = disk is DiskState.FULL, is_refusing
        self.finished_at()
        for snapshots in self.of.values():
            snapshots.checkpointer.pages.is_disk_full = disk is DiskState.FULL or is_refusing
            self._watch_backlog(snapshots.checkpointer)

    def _watch_backlog(self, checkpointer: ShardCheckpointer) -> None:
        replica, bytes_max = checkpointer.replica, self._log_bytes_max
        if replica.log_size.bytes <= OVERDUE_BACKLOG * bytes_max or checkpointer.backlog(bytes_max) <= OVERDUE_BACKLOG:
            self._overdue.pop(replica.shard, None)
        elif replica.shard not in self._overdue or self._overdue[replica.shard][0] != checkpointer.count:
            self._overdue[replica.shard] = checkpointer.count, replica.now()

    def _checkpoint_problem(self, snapshots: Snapshots) -> str:
        replica = snapshots.checkpointer.replica
        overdue = self._overdue.get(replica.shard)
        if snapshots.room.problem or overdue is None or replica.now() < overdue[1] + OVERDUE_SECONDS:
            return snapshots.room.problem
        return (
            f"node {snapshots.checkpointer.store.identity.node_id} has finished no checkpoint of "
            f"{group_name(replica.shard)} for {replica.now() - overdue[1]:.0f} s, and its log has grown to "
            f"{megabytes(replica.log_size.bytes)}; check its disk, or write less"
        )

    def wake(self) -> None:
        """The disk has written something of theirs, or a core wants something of a snapshot."""
        for job in self._jobs:
            job.wake()

    def _in_turn(self, step: Callable[[Snapshots], bool]) -> Steps:
        """Makes one job of all groups' steps. A step returns whether it can go on at once."""
        while True:
            is_waiting = True
            for shard in list(self.of):
                if shard in self.of and step(self.of[shard]):
                    is_waiting = False
                    yield None
            if is_waiting:
                yield WAIT

    def _may_use_disk(self, snapshots: Snapshots) -> bool:
        may_begin = not (self._is_disk_full or (self._is_refusing and not self.is_reclaiming))
        return not snapshots.receiver.is_installing and (may_begin or snapshots.checkpointer.is_running)

    def _capture(self, snapshots: Snapshots) -> bool:
        may_write = partial(snapshots.room.may_write, is_short=self._is_refusing)
        goes_on = self._may_use_disk(snapshots) and snapshots.checkpointer.tick(self._log_bytes_max, may_write)
        snapshots.room.follow()
        return goes_on

    def _clean(self, snapshots: Snapshots) -> bool:
        """Deletions go on while writes are refused, unless they would take the space of the clients' deletions."""
        checkpointer = snapshots.checkpointer
        if self._may_use_disk(snapshots):
            return checkpointer.clean()
        if self._is_disk_full or snapshots.receiver.is_installing or checkpointer.cleaner.is_clean():
            return False
        return checkpointer.store.space.make_room(CLEANING_BYTES) and checkpointer.clean()

    def _debt(self) -> float:
        working = [each for each in self.checkpointers() if each.is_running or not each.cleaner.is_clean()]
        if working and self.is_short_of_memory:
            return inf
        return (max((each.backlog(self._log_bytes_max) for each in working), default=0) - 1) / BACKLOG_PER_DEBT

    def _freeing_debt(self) -> float:
        """Under a memory limit, a deleted value has left the count, and writers may fill its place."""
        is_limited = self._budget.group_bytes != UNLIMITED
        return is_limited and any(each.disposal.has_work() for each in self.checkpointers())

    def _sending_debt(self) -> float:
        return max((each.sender.debt() for each in self.of.values()), default=0)

    def _installing_debt(self) -> float:
        return INSTALL_DEBT if self.is_installing() else 0

    def set_budget(self, budget: Budget) -> None:
        """Limits the history of every group. A group without other members keeps no log for them."""
        self._budget = budget
        for checkpointer in self.checkpointers():
            checkpointer.set_budget(budget)
            core = checkpointer.replica.core
            is_alone = core.state.is_only_voter and not core.state.peers
            core.keep_at_most(ALONE_LOG_BYTES if is_alone else budget.group_bytes)

    def history_bytes(self) -> int:
        """About how much memory the logs, the records of past writes and the rows of checkpoints take."""
        return sum([each.replica.core.state.log.bytes + each.history_bytes() for each in self.checkpointers()])

    def expire_history(self, wall_us: int) -> None:
        """Forgets what is kept for a fixed time, also while no write moves a shard's timestamps."""
        for checkpointer in self.checkpointers():
            checkpointer.state().forget_committed(wall_us)

    def release_history(self, data_bytes: int) -> None:
        """Cuts history down once, to the budget that a limit of the data's size would give."""
        keep_bytes = budget_for(max(data_bytes, 1), data_bytes, len(self.of) - 1).group_bytes
        for checkpointer in self.checkpointers():
            checkpointer.replica.core.keep_at_most(keep_bytes)
            checkpointer.state().written.shrink_to(keep_bytes)
        self.set_budget(self._budget)

    def drop_write_history(self, bytes_min: int) -> bool:
        """Forgets the times of past writes if they take this much memory, and returns whether it has.

        The keys that a checkpoint has yet to write cannot be forgotten, so many of them get their checkpoint now.
        """
        histories = [(each, each.state().written) for each in self.checkpointers()]
        if sum(written.memory_bytes() for _, written in histories) < bytes_min:
            return False
        for checkpointer, written in histories:
            written.shrink_to(0)
            if len(histories) * key_set_bytes(written.changed_keys()) > 2 * bytes_min:
                checkpointer.request()
        return True

    def is_clean(self) -> bool:
        """Whether all that has been replaced is freed in memory, and its deletions are handed to the disk."""
        return all(checkpointer.is_clean() for checkpointer in self.checkpointers())

    def request(self) -> None:
        """Asks for a checkpoint of every group (SAVE, BGSAVE)."""
        for checkpointer in self.checkpointers():
            checkpointer.request()

    def set_freeing(self, frees_space: bool) -> None:
        """Has the next checkpoints rewrite every block that holds more than a few outdated values, or ends that."""
        for checkpointer in self.checkpointers():
            checkpointer.frees_space = frees_space

    def checkpointers(self) -> list[ShardCheckpointer]:
        return [each.checkpointer for each in self.of.values()]

    def problems(self) -> list[str]:
        """Returns what health has to say of this node's checkpoints and snapshots."""
        texts = [
            [*each.sender.problems(), each.receiver.problem, self._checkpoint_problem(each)]
            for each in self.of.values()
        ]
        return [text for some in texts for text in some if text]

    def is_installing(self) -> bool:
        """Whether a snapshot from a leader is being installed."""
        return any(snapshots.receiver.is_installing for snapshots in self.of.values())

    def hurry(self) -> None:
        """Begins and continues checkpoints now, outside of any slice."""
        for each in self.of.values():
            if each.checkpointer.is_requested or each.checkpointer.is_running:
                self._capture(each)

    def has(self, checkpointer: ShardCheckpointer) -> bool:
        """Whether its replica is still here."""
        snapshots = self.of.get(checkpointer.replica.shard)
        return snapshots is not None and snapshots.checkpointer is checkpointer

    def log_bytes(self) -> int:
        """How much log a start has to replay."""
        return sum(each.replica.log_size.bytes for each in self.checkpointers())

    def has_room(self, *, is_short: bool) -> bool:
        """Returns whether the next checkpoint of any shard fits on the disk."""
        rooms = [each.room for shard, each in self.of.items() if shard != METADATA]
        return not rooms or any(room.fits(is_short=is_short) for room in rooms)

    def lacks_room(self) -> bool:
        """Returns whether checkpoints are requested, and none of them fits on the disk."""
        busy = [each for each in self.of.values() if each.checkpointer.is_running or each.checkpointer.is_requested]
        return bool(busy) and all(each.room.problem and not each.checkpointer.is_running for each in busy)

    def count(self) -> int:
        """Checkpoints since start."""
        return sum(keeper.count for keeper in self.checkpointers())

    def changes(self) -> int:
        """Transactions that no checkpoint holds yet."""
        return sum(keeper.changes() for keeper in self.checkpointers())

    def is_busy(self) -> bool:
        """Whether a checkpoint is being written, of whatever is here, or is to be."""
        return any(keeper.is_running or keeper.is_requested for keeper in self.checkpointers())

    def finished_at(self) -> float:
        """When the last checkpoint was written and no other was under way, so that what was asked for is there; wall
        clock, 0: none since start."""
        if not self.is_busy():
            self._finished_at = max(keeper.last_success_at for keeper in self.checkpointers())
        return self._finished_at

    def close(self) -> None:
        for snapshots in self.of.values():
            snapshots.close()
