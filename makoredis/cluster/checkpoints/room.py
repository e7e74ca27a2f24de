"""A job gets its disk space from `DiskSpace`, one step at a time (docs/adr/0250).

Nothing predicts a job's size. What it has written is a *loan* until the state or the log that it replaces is freed, so
that it neither refuses clients' writes nor moves a leader.
"""

from makoredis.base import console
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.topology.reports import group_name
from makoredis.storage.engine import COMPACTION_STEP_BYTES, WRITE_BUFFER_BYTES_MAX
from makoredis.storage.store import Store

STEP_BYTES = 1 << 20
LOAN_SECONDS = 1.0
"""A loan ends when nothing has been deleted or compacted for this long."""
OVERHEAD_SHARE = 8
"""Tables are larger than their rows by at most one part in so many. Further space was taken by others."""


def work_bytes(store: Store, written_bytes: int, live_bytes: int) -> int:
    """Returns the space in which a store flushes its write buffer and compacts one step, after some more writes."""
    work = WRITE_BUFFER_BYTES_MAX + COMPACTION_STEP_BYTES
    if store.space.available_bytes() >= written_bytes + work:
        return work  # the files need not be measured
    try:
        size, journal = store.disk_bytes()
    except OSError:
        return work
    step = min(COMPACTION_STEP_BYTES, 2 * live_bytes)  # a compaction writes only what is live
    return min(size + written_bytes, min(journal + written_bytes, WRITE_BUFFER_BYTES_MAX) + step)


def is_compacting(store: Store) -> bool:
    """Returns whether a flush or a compaction is about to return the space of its input."""
    return store.is_open and store.engine.is_writing_table()


def megabytes(size: int) -> str:
    return f"{-(-size // 10**6):,} MB"


class Loan:
    """The space that a job has taken, and that returns when the cleaner and a compaction have followed it."""

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        self._checkpointer = checkpointer
        self._size = 0
        self._ends_at: float | None = None
        """None while the job runs."""

    def grow_to(self, size: int) -> None:
        if self._ends_at is not None or size > self._size:
            self._set(max(size, self._size))
            self._ends_at = None

    def settle(self) -> None:
        """Has to be called at each tick while the job does not run."""
        if not self._size:
            return
        store, cleaner, now = self._checkpointer.store, self._checkpointer.cleaner, self._checkpointer.replica.now()
        if self._ends_at is None and store.space.spare_bytes() < 0:
            cleaner.restart()  # it ends with a compaction of the truncated log
        is_freeing = cleaner.has_garbage or cleaner.is_writing() or cleaner.has_deleted_state or store.compactions
        if self._ends_at is None or is_freeing or (store.is_open and store.engine.has_views()):
            self._ends_at = now + LOAN_SECONDS
        if now >= self._ends_at or store.space.spare_bytes() >= self._size:
            self.end()

    def end(self) -> None:
        self._set(0)

    def _set(self, size: int) -> None:
        self._size = size
        self._checkpointer.store.space.lend(self, size)


class CheckpointRoom:
    """The disk space of one group's checkpoints.

    A checkpoint whose next step is refused is abandoned. The next one begins when the space that this one has used is
    there, less the data that has been deleted since. It reserves that at once, so two of them cannot starve each other.
    """

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        self._checkpointer = checkpointer
        self._loan = Loan(checkpointer)
        self._is_short = self._is_refused = False
        self._start_bytes = self._granted_bytes = self._reserved_bytes = self._free_before = self._needed_bytes = 0
        self._used_bytes = self._data_peak = 0
        """What the last abandoned checkpoint has used, and the most data since."""
        self._count = 0
        self.problem = ""
        """Why the checkpoint that is due cannot begin; empty if it can, or only waits for another job."""

    def fits(self, *, is_short: bool) -> bool:
        """Returns whether the next checkpoint may begin. While space is short, that may take the ballast."""
        space, size = self._checkpointer.store.space, self._first_step()
        needed = size + self._work_bytes(size, 0, is_short=is_short)
        return self._note(space.make_room(needed, self) if is_short else space.available_bytes(self) >= needed, needed)

    def may_write(self, *, is_short: bool) -> bool:
        """Returns whether a checkpoint may begin, or write its next batch. `follow` has to be called behind it."""
        checkpointer = self._checkpointer
        if not checkpointer.is_running:
            self._start_bytes, self._is_short, self._is_refused = checkpointer.written_bytes, is_short, False
            self._free_before = checkpointer.store.space.free_bytes()
            return self.fits(is_short=is_short) and self._take(self._first_step())
        self._is_refused = self._written_bytes() >= self._granted_bytes and not self._take(self._step())
        return not self._is_refused

    def _take(self, size: int) -> bool:
        checkpointer, written = self._checkpointer, self._written_bytes()
        unwritten = size + checkpointer.queued_bytes
        work = self._work_bytes(unwritten, written, is_short=self._is_short)
        is_granted = checkpointer.store.space.grant(self, unwritten, work, may_use_ballast=self._is_short)
        self._granted_bytes, self._reserved_bytes = (written + size, unwritten) if is_granted else (0, 0)
        return is_granted

    def _work_bytes(self, size: int, written: int, *, is_short: bool) -> int:
        """A small checkpoint causes little work in the store, unless a reclaim's compaction follows it."""
        work = work_bytes(self._checkpointer.store, size, self._data_bytes())
        return work if is_short else min(work, written + size)

    def _note(self, fits: bool, needed: int) -> bool:
        store, self._needed_bytes = self._checkpointer.store, needed
        if fits or store.space.free_bytes() >= needed:
            self.problem = ""
        elif not self.problem:
            self.problem = (
                f"node {store.identity.node_id} needs at least {megabytes(needed)} of free disk space for a checkpoint "
                f"of {group_name(self._checkpointer.replica.shard)}, which has {megabytes(self._data_bytes())} of "
                "data, and its log grows until then; free disk space, or delete keys"
            )
            console.log("warning", self.problem)
        return fits

    def follow(self) -> None:
        """Keeps the reservation and the loan current, and abandons a checkpoint that cannot go on."""
        checkpointer, store = self._checkpointer, self._checkpointer.store
        if checkpointer.count != self._count:
            self._count, self._used_bytes, self.problem = checkpointer.count, 0, ""
        if self.problem and store.space.free_bytes() >= self._needed_bytes:
            self.problem = ""
        if not checkpointer.is_running:
            self._release()
            self._loan.settle()
            return
        written = self._written_bytes()
        if not (self._is_short or checkpointer.replica.is_volatile):
            self._loan.grow_to(written - written % STEP_BYTES)
        left = max(0, self._granted_bytes - written) + checkpointer.queued_bytes
        if left + STEP_BYTES <= self._reserved_bytes:
            self._reserved_bytes = left
            store.space.reserve(self, left)
        if self._is_refused and not (checkpointer.queued_bytes or is_compacting(store)):
            self.abandon()

    def abandon(self) -> None:
        """Ends the checkpoint under way for lack of space. It stays requested."""
        written, taken = self._written_bytes(), self._free_before - self._checkpointer.store.space.free_bytes()
        self._used_bytes = max(written, min(taken, written + written // OVERHEAD_SHARE))
        self._data_peak = self._data_bytes()
        self._checkpointer.abandon()
        self._release()

    def close(self) -> None:
        self._release()
        self._loan.end()

    def _release(self) -> None:
        self._granted_bytes, self._reserved_bytes, self._is_refused = 0, 0, False
        self._checkpointer.store.space.reserve(self, 0)

    def _written_bytes(self) -> int:
        return self._checkpointer.written_bytes - self._start_bytes

    def _step(self) -> int:
        return min(STEP_BYTES, self._data_bytes())

    def _first_step(self) -> int:
        data_bytes = self._data_bytes()
        self._data_peak = max(self._data_peak, data_bytes)
        return self._step() + max(0, self._used_bytes - (self._data_peak - data_bytes))

    def _data_bytes(self) -> int:
        space = self._checkpointer.state().space
        return sum(space.counts()) + sum(each.cold_bytes for each in space.used())
