"""The deletion of what a checkpoint has replaced."""

from collections import deque
from collections.abc import Iterator

from makoredis.cluster.checkpoints.job_writes import JobQueue, JobWrites
from makoredis.cluster.jobs import Slice
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.log.log_owner import Disk, Written
from makoredis.storage.engine import Ops, Reader
from makoredis.storage.errors import Damaged
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store

DELETION_BYTES_FACTOR = 8
"""A queued deletion takes up to so many times the memory that it counts for."""


class Cleaner:
    """Deletes truncated entries and replaced rows, a little at a time."""

    def __init__(self, disk: Disk, store: Store, table: StateTable, queue: JobQueue) -> None:
        self._disk, self._writes = disk, JobWrites(disk, queue)
        self.store = store
        self.table = table
        self._cuts: deque[Iterator[Ops]] = deque()
        """Deletions of truncated entries that are not handed to the disk yet."""
        self.has_garbage = False
        self.has_deleted_state = False
        """Whether the disk has written the deletions of a replaced state. The flag's reader resets it."""
        self._garbage: Iterator[Ops] | None = None
        self._garbage_of: Reader | None = None
        """The engine that they are read from: it is another one after a full disk."""

    def cut(self, deletions: Iterator[Ops]) -> None:
        """Entries are not needed any more."""
        self._cuts.append(deletions)

    def restart(self) -> None:
        """There are other rows to be deleted than before."""
        self._garbage, self.has_garbage = None, True

    def discard_replacement(self) -> None:
        """Deletes the rows of a new state that was abandoned. A second pass finds those that are still queued."""
        self.table.last_generation += 1
        self.restart()
        self._disk.submit([], Written(self.restart))

    def is_clean(self) -> bool:
        """Whether all deletions are handed to the disk."""
        return not self._cuts and not self.has_garbage

    def is_writing(self) -> bool:
        return self._writes.count > 0

    def clean_up(self, time_slice: Slice, buffer_bytes: int = UNLIMITED, *, is_log_only: bool = False) -> bool:
        """Goes on as long as there is time and the disk can take it. A store that is closed, because the disk was full,
        is left alone until it is open again.

        Args:
            is_log_only: a checkpoint is writing rows, which would count as garbage.
        Returns: whether it has stopped for lack of time.
        """
        while self.store.is_open and self._writes.has_room(time_slice, buffer_bytes // DELETION_BYTES_FACTOR):
            ops = self.next_deletion(is_log_only=is_log_only)
            if ops is None:
                break
            self._writes.submit(ops)
            if time_slice.is_over():
                return True
        return False

    def next_deletion(self, *, is_log_only: bool = False) -> Ops | None:
        """The next batch of deletions; None: all is clean."""
        while self._cuts:
            ops = next(self._cuts[0], None)
            if ops is not None:
                return ops
            self._cuts.popleft()
        if is_log_only or not self.has_garbage:
            return None
        engine = self.store.engine
        if self._garbage is None or self._garbage_of is not engine:
            self._garbage, self._garbage_of = self.table.garbage_ops(engine), engine
        try:
            ops = next(self._garbage, None)
        except Damaged as error:  # nothing reads these rows, and a repair or a salvage leaves them behind
            self.store.note_damage(error)
            ops = None
        if ops is None:
            self._garbage = self._garbage_of = None
            self.has_garbage = False
            self._disk.submit([], Written(self._note_deleted))
        return ops

    def _note_deleted(self) -> None:
        self.has_deleted_state = True
