"""What keeps the logs of a node's groups short: the checkpoints and snapshots of all of them."""

from makoredis.cluster.group.log_owner import LogOwner
from makoredis.cluster.state.budget import ALONE_LOG_BYTES, Budget, budget_for
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.snapshots import Snapshots
from makoredis.storage.disk import DiskState


class Keepers:
    """All of one node."""

    def __init__(self) -> None:
        self._logged: list[LogOwner] = []
        self._of_shards: list[tuple[ShardCheckpointer, Snapshots]] = []
        self._finished_at = 0.0
        self._budget = Budget()

    def add(self, shard: LogOwner, checkpointer: ShardCheckpointer, snapshots: Snapshots) -> None:
        """Those of one group."""
        self._logged.append(shard)
        self._of_shards.append((checkpointer, snapshots))

    def remove(self, shard: LogOwner) -> None:
        """Stops those of a shard whose replica is destroyed."""
        self._logged.remove(shard)
        found = next(each for each in self._of_shards if each[0].replica is shard)
        self._of_shards.remove(found)
        found[1].close()

    def tick(self, log_bytes_max: int, disk: DiskState, *, is_refusing: bool) -> None:
        """Goes on with what is under way, and begins a checkpoint of each group whose log is longer than that.

        Args:
            is_refusing: writes are refused because there is no room, so no checkpoint begins.
        """
        log_bytes_max = min(log_bytes_max, self._budget.group_bytes)
        self.finished_at()
        for checkpointer, snapshots in self._of_shards:
            snapshots.tick()
            is_full = disk is DiskState.FULL or is_refusing
            if not snapshots.receiver.is_installing and (not is_full or checkpointer.is_running):
                checkpointer.tick(log_bytes_max)

    def set_budget(self, budget: Budget) -> None:
        """Limits the history of every group. A group without other members keeps no log for them."""
        self._budget = budget
        for checkpointer in self.checkpointers():
            checkpointer.set_budget(budget)
        for group in self._logged:
            is_alone = group.core.state.is_only_voter and not group.core.state.peers
            group.core.keep_at_most(ALONE_LOG_BYTES if is_alone else budget.group_bytes)

    def history_bytes(self) -> int:
        """About how much memory the logs, the records of past writes and the rows of checkpoints take."""
        log_bytes = sum(group.core.status().log_bytes for group in self._logged)
        return log_bytes + sum(checkpointer.history_bytes() for checkpointer in self.checkpointers())

    def expire_history(self, wall_us: int) -> None:
        """Forgets what is kept for a fixed time, also while no write moves a shard's timestamps."""
        for checkpointer, _ in self._of_shards:
            checkpointer.state().forget_committed(wall_us)

    def release_history(self, data_bytes: int) -> None:
        """Cuts history down once, to the budget that a limit of the data's size would give."""
        keep_bytes = budget_for(max(data_bytes, 1), data_bytes, len(self._of_shards) - 1).group_bytes
        for group in self._logged:
            group.core.keep_at_most(keep_bytes)
        for checkpointer, _ in self._of_shards:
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
        return [checkpointer for checkpointer, _ in self._of_shards]

    def all_snapshots(self) -> list[Snapshots]:
        return [snapshots for _, snapshots in self._of_shards]

    def is_installing(self) -> bool:
        """Whether a snapshot from a leader is being installed."""
        return any(snapshots.receiver.is_installing for snapshots in self.all_snapshots())

    def install(self) -> None:
        """Goes on with these between two ticks."""
        for _, snapshots in self._of_shards:
            snapshots.receiver.tick()

    def log_bytes(self) -> int:
        """How much log a start has to replay."""
        return sum(each.log_size.bytes for each in self._logged)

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
        for snapshots in self.all_snapshots():
            snapshots.close()
