"""Shares the disk's one queue between the logs and the jobs of a node (docs/adr/0250).

The queue is written in order, so a share of the queue is the same share of every write. A job may always have one batch
in it, and more as its slice allows. While the logs have a backlog, all jobs together may queue as much as the logs
have. So a job's writes at most double a client's wait, and no backlog starves the checkpoint that shortens the log.
"""

from functools import partial

from makoredis.cluster.jobs import Slice
from makoredis.cluster.log.log_owner import Disk, Written
from makoredis.storage.engine import Ops, ops_size

QUEUE_BYTES_MAX = 16 * 1024 * 1024
"""All jobs together queue about this much at most. It is half of what stops a leader's proposals."""


class JobQueue:
    """The part of a node's disk queue that belongs to its jobs."""

    def __init__(self) -> None:
        self.queued_bytes = 0


class JobWrites:
    """The batches that one job has queued for the disk."""

    def __init__(self, disk: Disk, queue: JobQueue) -> None:
        self._disk = disk
        self._queue = queue
        self.count = self.queued_bytes = self.total_bytes = 0

    def has_room(self, time_slice: Slice, own_bytes_max: int = QUEUE_BYTES_MAX) -> bool:
        """Returns whether the job may queue another batch."""
        if self.count == 0:
            return True
        jobs_bytes = self._queue.queued_bytes
        if jobs_bytes > QUEUE_BYTES_MAX or self.queued_bytes > own_bytes_max:
            return False
        return self.count < time_slice.writes_max or jobs_bytes < self._disk.queued_bytes - jobs_bytes

    def submit(self, ops: Ops) -> None:
        size = ops_size(ops)
        self.total_bytes += size
        self._add(1, size)
        self._disk.submit(ops, Written(partial(self._add, -1, -size)))

    def _add(self, count: int, size: int) -> None:
        self.count += count
        self.queued_bytes += size
        self._queue.queued_bytes += size
