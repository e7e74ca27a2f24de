"""Keeps a job's writes from standing between a client's write and its sync: both use the disk's one queue."""

from makoredis.cluster.group.log_owner import Disk, Written
from makoredis.cluster.jobs import Slice
from makoredis.storage.engine import Ops, ops_size

QUEUE_BYTES_MAX = 16 * 1024 * 1024
"""Jobs write nothing while more than this waits for the disk, also on a node without clients."""


class JobWrites:
    """Counts the batches that one job has queued for the disk."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.count = self.total_bytes = 0

    def has_room(self, time_slice: Slice, queue_bytes_max: int = QUEUE_BYTES_MAX) -> bool:
        """Returns whether the job may queue another batch."""
        return self.count < time_slice.writes_max and self._disk.queued_bytes <= min(QUEUE_BYTES_MAX, queue_bytes_max)

    def submit(self, ops: Ops) -> None:
        self.count += 1
        self.total_bytes += ops_size(ops)
        self._disk.submit(ops, Written(self._written))

    def _written(self) -> None:
        self.count -= 1
