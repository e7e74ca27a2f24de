"""What keeps the logs of a node's groups short: the checkpoints and snapshots of all of them."""

from math import inf

from makoredis.base.ids import ShardId
from makoredis.cluster.state.budget import ALONE_LOG_BYTES, UNLIMITED, Budget, budget_for
from makoredis.cluster.state.checkpointer import CAPTURE_SECONDS_PER_TICK, ShardCheckpointer
from makoredis.cluster.state.cold_rows import ColdReads
from makoredis.cluster.state.log_files import LogFiles
from makoredis.cluster.state.log_retention import LogRetention
from makoredis.cluster.state.rota import BACKLOG_MAX, Rota
from makoredis.cluster.state.snapshots import Snapshots
from makoredis.storage.disk import DiskState

BUSY_WRITES_MAX = 1
"""Batches of one checkpoint that a busy node queues for the disk: the log's next entry waits behind them."""


class Keepers:
    """All of one node."""

    def __init__(self, log_files: LogFiles) -> None:
        self.of: dict[ShardId, Snapshots] = {}
        """By group; each has the group's checkpointer."""
        self.has_room = False
        """Whether a checkpoint fits on the disk although writes are refused. The reclaimer sets it."""
        self.log_files = log_files
        self.retention = LogRetention(log_files)
        self._finished_at = 0.0
        self._budget = Budget()
        self.rota = Rota()
        self.cold_reads = ColdReads()
        self.is_short_of_memory = False
        """Whether writers wait for checkpoints."""
        self._log_bytes_max = UNLIMITED
        self._may_begin = True

    def add(self, checkpointer: ShardCheckpointer) -> None:
        """Those of one group."""
        checkpointer.note_kept_log()
        checkpointer.cold_reads = self.cold_reads
        checkpointer.has_markers = checkpointer.state().space.config.cold_values
        self.of[checkpointer.replica.shard] = Snapshots(checkpointer)

    def remove(self, shard: ShardId) -> None:
        """Stops those of a shard whose replica is destroyed."""
        snapshots = self.of.pop(shard)
        snapshots.close()
        snapshots.checkpointer.pages.close()

    def tick(self, log_bytes_max: int, disk: DiskState, *, is_refusing: bool) -> None:
        """Goes on with what is under way, and begins a checkpoint of each group whose log is longer than that.

        Args:
            is_refusing: writes are refused because space is short, so a checkpoint begins only with `has_room`.
        """
        self._log_bytes_max = min(log_bytes_max, self._budget.group_bytes)
        self._may_begin = not (disk is DiskState.FULL or (is_refusing and not self.has_room))
        self.finished_at()
        for snapshots in self.of.values():
            snapshots.checkpointer.pages.is_disk_full = disk is DiskState.FULL or is_refusing
            snapshots.tick()
        self._work(self._active())

    def _active(self) -> list[ShardCheckpointer]:
        """The checkpointers that may use the disk."""
        found = [each.checkpointer for each in self.of.values() if not each.receiver.is_installing]
        return [each for each in found if self._may_begin or each.is_running]

    def _backlog(self, checkpointer: ShardCheckpointer) -> float:
        return inf if self.is_short_of_memory else checkpointer.replica.log_size.bytes / self._log_bytes_max

    def _has_turn(self, checkpointer: ShardCheckpointer) -> bool:
        if not self.rota.is_busy:
            return True
        replica = checkpointer.replica
        state = replica.core.state
        return self.rota.may_work(state.configuration, state.node, replica.roster.wall_us, self._backlog(checkpointer))

    def _work(self, checkpointers: list[ShardCheckpointer]) -> None:
        """Divides one slice of time among those that have work and whose turn it is."""
        working = [each for each in checkpointers if each.needs_time(self._log_bytes_max) and self._has_turn(each)]
        share = 1 / max(1, len(working))
        if working and self.rota.is_busy:
            seconds = self.rota.slice_seconds(working[0].replica.now(), max(map(self._backlog, working)))
            share *= seconds / CAPTURE_SECONDS_PER_TICK
        for each in checkpointers:
            each.writes_max = BUSY_WRITES_MAX if self.rota.is_busy and self._backlog(each) <= BACKLOG_MAX else UNLIMITED
            if self._has_turn(each):
                each.tick(self._log_bytes_max, share)
        if working:
            self.rota.note_slice(working[0].replica.now())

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
        return sum(each.replica.core.status().log_bytes + each.history_bytes() for each in self.checkpointers())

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

    def is_clean(self) -> bool:
        """Whether all that has been replaced is freed in memory, and its deletions are handed to the disk."""
        return all(checkpointer.is_clean() for checkpointer in self.checkpointers())

    def request(self) -> None:
        """Asks for a checkpoint of every group (SAVE, BGSAVE)."""
        for checkpointer in self.checkpointers():
            checkpointer.request()

    def checkpointers(self) -> list[ShardCheckpointer]:
        return [each.checkpointer for each in self.of.values()]

    def is_installing(self) -> bool:
        """Whether a snapshot from a leader is being installed."""
        return any(snapshots.receiver.is_installing for snapshots in self.of.values())

    def has_steps(self) -> bool:
        """Whether there is work for `step`."""
        return self.is_installing() or bool(self._stepping())

    def _stepping(self) -> list[ShardCheckpointer]:
        if self.is_short_of_memory:
            return [each for each in self._active() if each.has_more or each.is_requested or each.is_running]
        return [each for each in self._active() if each.has_more and self._has_turn(each)]

    def step(self, *, is_quiet: bool) -> None:
        """Goes on between two ticks. A node that is not busy works for long, but only if it has had no input."""
        for snapshots in self.of.values():
            snapshots.receiver.tick()
        if is_quiet or self.rota.is_busy:
            self._work(self._stepping())

    def hurry(self) -> None:
        """Begins and continues checkpoints now, whoever needs the time."""
        for each in self._active():
            if each.is_requested or each.is_running:
                each.tick(self._log_bytes_max)

    def has(self, checkpointer: ShardCheckpointer) -> bool:
        """Whether its replica is still here."""
        snapshots = self.of.get(checkpointer.replica.shard)
        return snapshots is not None and snapshots.checkpointer is checkpointer

    def log_bytes(self) -> int:
        """How much log a start has to replay."""
        return sum(each.replica.log_size.bytes for each in self.checkpointers())

    def next_checkpoints_bytes(self, data_bytes: int) -> int:
        """About how much the next checkpoints write: what a group's log has changed, or else its part of the data."""
        keys = {each: sum(database.size for database in each.state().space.by_id) for each in self.checkpointers()}
        total, all_keys = 0, max(1, sum(keys.values()))
        for each, count in keys.items():
            is_incremental = bool(each.state().written.changed_keys()) or not each.changes()
            total += min(data_bytes * count // all_keys, each.replica.log_size.bytes if is_incremental else data_bytes)
        return total

    def is_requested(self) -> bool:
        """Whether a checkpoint that was asked for has yet to begin."""
        return any(each.is_requested for each in self.checkpointers())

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
