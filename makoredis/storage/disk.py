"""The disk thread: everything queued since the last write goes to the disk as one batch (group commit).

The turn loop hands over once per turn (`submit`) and polls `wakeup_fd` together with its sockets; the thread writes,
then lists the tokens of what is written (`take_completed`). Order is kept: tokens complete in the order of submission.

On a quick disk the loop does better to wait for the thread (`write`): otherwise the two contend for the interpreter's
lock, and clients come back in small groups. Any sync may be the one that hangs, so the loop makes none, and waits for
`DIRECT_SECONDS_MAX` at most. It makes an unsynced write itself, unless the thread's last sync is overdue.

* `sync`: a token completes when its operations are on the disk.
* `interval`: it completes when they are with the operating system; the disk has them within `SYNC_INTERVAL_SECONDS`,
  like Redis's `appendfsync everysec`.
* `memory`: as `sync`. There is no log then, but checkpoints are to last.

States: RUNNING; FULL when the disk is full, where all that was not written is kept in order until `recover` succeeds;
FAILED after any other error, for good. A store whose files were deleted stays FULL, because opening it again would
end the node, whose memory may be the only copy.

Python's lock: `submit` makes the engine's batch in the loop's thread, and the disk thread only joins batches, because
each call into plyvel that gives up the interpreter's lock can cost the disk thread a switch interval to get it back.
"""

import os
import threading
import time
from collections import deque
from enum import Enum
from math import inf
from queue import Empty, SimpleQueue
from typing import Final, Generic, TypeVar

from mypy_extensions import mypyc_attr

from makoredis.base.errors import StorageError
from makoredis.base.latencies import Histogram
from makoredis.base.uptime import monotonic
from makoredis.storage.engine import Batch, Ops, ops_size
from makoredis.storage.errors import DiskFull, FilesDeleted
from makoredis.storage.store import Store

WRITE_BYTES_MAX = 2 << 20
"""One write takes no more than this from the queue (but at least one submission), which bounds its latency and the
memory for its copies."""
SYNC_INTERVAL_SECONDS = 1.0
CHECK_SECONDS = 1.0
CHECK_SHARE = 2000
"""The store's files are checked this often, but in at most one part in so many of the time."""
DIRECT_SECONDS_MAX: Final = 0.001
"""A disk is fast while its writes take less on average. Only then is it cheaper for the loop to wait for a write than
to come back to it in another turn. All clients wait meanwhile, so the loop never waits for longer."""
DIRECT_BYTES_MAX: Final = 1 << 20
"""Larger writes are the thread's."""
AVERAGED_WRITES: Final = 8
"""So many writes make up that average."""
COUNTED_SECONDS_MAX: Final = 1.2 * DIRECT_SECONDS_MAX
"""A longer write counts as this, so that a few spikes do not make a fast disk a slow one."""
PACED_TABLES = 7
PACED_BYTES_PER_SECOND = 32 << 20
"""With `PACED_TABLES` unmerged tables the thread writes at this rate, and with each further one at half the last.
LevelDB's own brake costs a millisecond per write of any size, so large writes would run into its stop of seconds."""
PACE_DOUBLING_SECONDS = 4.0
"""The rate takes this long to double again. LevelDB merges all those tables at once, though its deeper levels are still
behind. At full speed the next ones would pile up within a second, and the lowest rate would follow."""
PACED_BYTES_MIN = 64 << 10
"""Smaller writes are paced together."""
SOUND_BYTES_PER_SECOND = 8 << 20
"""The time that a large write takes at this rate is no sign of a slow disk."""
_MISSING_WORDS = (" missing", "No such file", "non-existent")
"""LevelDB and the store have no other way to report a deleted file."""

T = TypeVar("T")


class Durability(Enum):
    """What a completed token means."""

    SYNC = "sync"
    INTERVAL = "interval"
    MEMORY = "memory"


class DiskState(Enum):
    """How the thread is."""

    RUNNING = "running"
    FULL = "full"
    """The disk is full; what was not written is kept. `recover` leads back."""
    FAILED = "failed"
    """The disk failed; nothing is written any more. The node has to stop."""
    CLOSED = "closed"


class _Submission(Generic[T]):
    """Operations on their way to the disk, with the batch made of them, once there is an engine to make one.

    With neither there is nothing to write, only a token that keeps its place in the order; its number is 0.
    """

    __slots__ = ("batch", "number", "ops", "size", "token")

    def __init__(self, number: int, ops: Ops, batch: Batch | None, size: int, token: T) -> None:
        self.number = number
        self.ops = ops
        self.batch = batch
        self.size = size
        self.token = token


class _Command(Enum):
    RECOVER = "recover"
    SYNC = "sync"
    """The loop has written something that is to be synced within the interval."""
    SYNC_NOW = "sync now"
    CLOSE = "close"


@mypyc_attr(allow_interpreted_subclasses=True)  # the simulation's disk
class DiskThread(Generic[T]):
    """Writes in the background. All methods are for one thread, the loop's.

    Invariants:
    * completed tokens are a prefix of submitted tokens, in order;
    * in `sync` mode a completed token's operations survive a power cut.
    """

    def __init__(
        self,
        store: Store,
        durability: Durability,
        *,
        sync_interval_seconds: float = SYNC_INTERVAL_SECONDS,
    ) -> None:
        self.wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.state = DiskState.RUNNING
        self.failure: StorageError | None = None
        """Why the state is FULL or FAILED."""
        self._store = store
        self._is_synced = durability is not Durability.INTERVAL
        """Whether each write is."""
        self._sync_interval_seconds = sync_interval_seconds
        self._queue: SimpleQueue[_Submission[T] | _Command] = SimpleQueue()
        self._completed: deque[T] = deque()
        self._submitted_bytes = self._submitted_count = 0  # written by the loop alone
        self._finished_bytes = self._finished_count = 0  # written by the disk thread alone
        self._unwritten: deque[_Submission[T]] = deque()
        self._unsynced_since: float | None = None
        self._sync_overdue_at = inf
        self._is_awaited = False
        """Whether the loop waits in `write`. A completion is then reported to `_signals`, not to `wakeup_fd`."""
        self._signals: SimpleQueue[None] = SimpleQueue()
        self._direct_bytes = self._unpaced_bytes = 0
        self._halvings, self._halvings_at = -1.0, monotonic()
        """How often the paced rate was halved at that time. Below 0, writes are not paced."""
        self.write_count = 0
        self.syncs = Histogram()
        """How long each sync took, with the write that it belongs to."""
        self.last_write_seconds = 0.0
        self.average_write_seconds = 0.0
        self.delay_seconds = 0.0
        """How long the last write took, beyond what its size and the pace explain."""
        self._waits_since = self._excused_until = 0.0
        self._check_at = monotonic() + CHECK_SECONDS
        self._renewal = self._renewal_count = self._renewal_seen = 0
        """The thread wants the renewal of this number; 0: none. A loop that has seen it leaves the engine alone."""
        self._worker = threading.Thread(target=self._run, name="disk", daemon=True)
        self._worker.start()

    # For the loop.

    @property
    def queued_bytes(self) -> int:
        """Submitted and not yet completed."""
        return self._submitted_bytes - self._finished_bytes

    @property
    def submitted_bytes(self) -> int:
        """Everything that was handed over or written at once, since the start."""
        return self._submitted_bytes + self._direct_bytes

    @property
    def is_idle(self) -> bool:
        return self._submitted_count == self._finished_count

    @property
    def is_fast(self) -> bool:
        return self.average_write_seconds <= DIRECT_SECONDS_MAX

    def wait_seconds(self) -> float:
        """Returns the delay of the unfinished write so far; 0 without one."""
        if self.is_idle or self.state is not DiskState.RUNNING:
            return 0.0
        return max(0.0, monotonic() - max(self._waits_since, self._excused_until))

    def submit(self, ops: Ops, token: T) -> None:
        """Queues operations to be written as one; `token` will be among the completed.

        Without operations the token completes after all that were submitted before, and nothing is written for it.
        However much waits, more is taken: what consensus has decided on has to be written. Who takes requests looks at
        `queued_bytes` before.

        Raises: StorageError: the disk failed before.
        """
        if self.state is DiskState.FAILED or self.state is DiskState.CLOSED:
            raise self.failure or StorageError("the disk thread is closed")
        if self.is_idle:
            self._waits_since = monotonic()
        self._submitted_count += 1
        if not ops:
            self._queue.put(_Submission(0, ops, None, 0, token))
            return
        size = ops_size(ops)
        number, ops = self._store.numbered(ops)
        renewal = self._renewal_seen = self._renewal
        # While full, the engine may be closed at any moment, so the batch is made when there is a new one. A long one
        # is the thread's: it copies without the interpreter's lock. So is an awaited one, which saves a copy.
        is_made_here = self.state is DiskState.RUNNING and size <= DIRECT_BYTES_MAX and not self._is_awaited
        batch = self._store.engine.batch(ops) if is_made_here and not renewal else None
        self._submitted_bytes += size
        self._queue.put(_Submission(number, ops, batch, size, token))

    def write(self, ops: Ops, token: T) -> bool:
        """Writes operations at once, where that is quick and keeps the order; otherwise submits them.

        Returns: whether they are written. The token is not among the completed then.
        Raises: as `submit`.
        """
        size = ops_size(ops)
        if (
            not self.is_idle
            or self._completed
            or not self.is_fast
            or self.state is not DiskState.RUNNING
            or size > DIRECT_BYTES_MAX
            or self._renewal > 0
            or monotonic() > self._sync_overdue_at
            or (len(self._store.compactions) > 0 and not self._is_synced)
        ):
            self.submit(ops, token)
            return False
        if ops and self._is_synced:
            self._is_awaited = True
            self.submit(ops, token)
            self._wait()
            self._is_awaited = False  # before the look: the thread lists a token before it reads this
            return len(self._completed) > 0 and self._completed.popleft() is token
        if ops:
            # The thread waits for its next order, so the store is this one's.
            number, ops = self._store.numbered(ops)
            try:
                started = monotonic()
                self._store.write_numbered(ops, number, sync=False)
                self._note_write(started)
            except StorageError as error:
                if not self._stop_writing(error):
                    raise
                self._submitted_count += 1  # the thread keeps it until there is space
                self._submitted_bytes += size
                self._queue.put(_Submission(number, ops, None, size, token))
                return False
            self._direct_bytes += size
            self.delay_seconds = self.last_write_seconds
            if self._unsynced_since is None:
                self._unsynced_since = monotonic()
                self._queue.put(_Command.SYNC)
        return True

    def _stop_writing(self, error: StorageError) -> bool:
        """Enters the state that an error leads to, in either thread. Returns whether the node can go on."""
        try:
            if not isinstance(error, FilesDeleted):
                self._store.engine.check_files()
        except FilesDeleted as cause:
            error = cause
        self.failure = error
        self.state = DiskState.FULL if isinstance(error, DiskFull) else DiskState.FAILED
        self._wake()
        return isinstance(error, DiskFull)

    def _wait(self) -> None:
        try:
            while len(self._completed) == 0:  # a signal may be left from an earlier write
                self._signals.get(True, DIRECT_SECONDS_MAX)
        except Empty:
            return

    def take_completed(self) -> list[T]:
        """The tokens completed since the last call, in order. Resets `wakeup_fd`."""
        if self.state is not DiskState.CLOSED:
            try:
                os.eventfd_read(self.wakeup_fd)
            except BlockingIOError:
                pass
        completed = self._completed  # to which the thread appends
        return [completed.popleft() for _ in range(len(completed))]

    def set_durability(self, durability: Durability) -> None:
        """For the writes from now on. What `interval` has left unsynced is synced at once."""
        if self._is_synced == (durability is Durability.INTERVAL):
            self._is_synced = not self._is_synced
            self._queue.put(_Command.SYNC_NOW)

    def recover(self) -> None:
        """Asks for an attempt to leave FULL: gives up the ballast, opens the store anew, writes what was kept.

        The outcome shows in `state`, with a wake-up. Without effect in another state.
        """
        self._store.is_open = False  # said here: the loop must not be reading when the thread closes it
        self._queue.put(_Command.RECOVER)

    def close(self) -> None:
        """Writes what is queued, syncs (`interval` too), ends the thread. The store stays open.

        What completed can still be taken afterwards.
        """
        self._queue.put(_Command.CLOSE)
        self._worker.join()
        os.close(self.wakeup_fd)

    # In the disk thread.

    def _run(self) -> None:
        try:
            while self.state is not DiskState.CLOSED:
                self._turn(self._next())
                if self._renewal > 0 and self._renewal_seen == self._renewal:
                    self._renew()
                if monotonic() >= self._check_at:
                    self._check_files()
                    if self.state is DiskState.RUNNING and not self._renewal and self._store.engine.is_renewal_due():
                        self._renewal = self._renewal_count = self._renewal_count + 1
        except StorageError as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 -- the thread ends here; the loop has to hear of it
            self._fail(StorageError(f"the disk thread broke: {error!r}"))

    def _renew(self) -> None:
        try:
            if self.state is DiskState.RUNNING:
                self._store.renew()
        except DiskFull as error:
            self._stop_writing(error)
        self._renewal, self._waits_since = 0, monotonic()

    def _check_files(self) -> None:
        started = time.thread_time()
        try:
            if self.state is DiskState.RUNNING:
                self._store.engine.check_files()
                self._store.restore_identity()
        except DiskFull as error:
            self._stop_writing(error)
        self._check_at = monotonic() + max(CHECK_SECONDS, CHECK_SHARE * (time.thread_time() - started))

    def _next(self) -> _Submission[T] | _Command | None:
        """What comes next from the queue; None when it is time for a sync or a check."""
        due, since = self._check_at, self._unsynced_since
        if since is not None and self.state is not DiskState.FULL:
            due = min(due, since + self._sync_interval_seconds)
        try:
            return self._queue.get(timeout=max(0.0, due - monotonic()))
        except Empty:
            return None

    def _turn(self, item: _Submission[T] | _Command | None) -> None:
        command: _Command | None = None
        while item is not None:
            if isinstance(item, _Command):
                command = item
                break
            self._unwritten.append(item)
            item = self._poll()
        try:
            if command is _Command.RECOVER:
                self._recover()
            if self.state is DiskState.RUNNING:
                self._write_all()
                self._sync_if_due(now=command is _Command.CLOSE or command is _Command.SYNC_NOW)
        except StorageError as error:
            if not self._stop_writing(error):
                raise
        if command is _Command.CLOSE:
            self._check_files()
            self.state = DiskState.CLOSED

    def _poll(self) -> _Submission[T] | _Command | None:
        return None if self._queue.empty() else self._queue.get()

    def _write_all(self) -> None:
        """Writes what was taken from the queue, in bounded batches."""
        unwritten = self._unwritten
        while unwritten:
            group: list[_Submission[T]] = []
            size = 0
            for submission in unwritten:
                if group and size + submission.size > WRITE_BYTES_MAX:
                    break
                group.append(submission)
                size += submission.size
            if not self._is_awaited:
                self._pace(size)
            if size >= PACED_BYTES_MIN:
                self._excuse(size / SOUND_BYTES_PER_SECOND)
            self._write_group(group)
            if size:
                self.delay_seconds = self.wait_seconds()
            self._waits_since = monotonic()
            for submission in group:
                unwritten.popleft()
                submission.ops, submission.batch = [], None  # freed while `queued_bytes` still explains them
            self._completed.extend([submission.token for submission in group])
            self._finished_bytes += size
            self._finished_count += len(group)
            if self._is_awaited:
                self._signals.put(None)
            else:
                self._wake()

    def _pace(self, size: int) -> None:
        """Waits before a write while compactions are behind."""
        self._unpaced_bytes += size
        if self._unpaced_bytes >= PACED_BYTES_MIN:
            size, self._unpaced_bytes = min(self._unpaced_bytes, WRITE_BYTES_MAX), 0
            now, excess = monotonic(), self._store.engine.unmerged_tables() - PACED_TABLES
            remaining = self._halvings - abs(now - self._halvings_at) / PACE_DOUBLING_SECONDS
            self._halvings, self._halvings_at = max(float(min(excess, 4)), remaining), now
            if self._halvings >= 0:
                seconds = size * 2**self._halvings / PACED_BYTES_PER_SECOND
                self._excuse(seconds)
                time.sleep(seconds)

    def _excuse(self, seconds: float) -> None:
        self._excused_until = max(self._excused_until, monotonic() + seconds)

    def _write_group(self, group: list[_Submission[T]]) -> None:
        """One write for all that have operations."""
        number = max(submission.number for submission in group)
        if number == 0:
            return
        is_synced = self._is_synced  # the loop may change it during the write
        if len(group) == 1 and group[0].batch is None:
            started = monotonic()
            self._store.write_numbered(group[0].ops, number, sync=is_synced)
            self._after_write(started, is_synced)
            return
        batches = []
        ops: Ops = []
        for submission in group:
            if submission.batch is None and submission.ops:
                submission.batch = self._store.engine.batch(submission.ops)
            if submission.batch is not None:
                batches.append(submission.batch)
                ops += submission.ops
        started = monotonic()
        self._store.write(batches, ops, number, sync=is_synced)
        self._after_write(started, is_synced)

    def _after_write(self, started: float, is_synced: bool) -> None:
        self._note_write(started)
        if not is_synced and self._unsynced_since is None:
            self._unsynced_since = monotonic()

    def _note_write(self, started: float) -> None:
        seconds = monotonic() - started
        self.last_write_seconds = seconds
        self.average_write_seconds += (min(seconds, COUNTED_SECONDS_MAX) - self.average_write_seconds) / AVERAGED_WRITES
        self.write_count += 1
        if self._is_synced:
            self.syncs.add(seconds)

    def _sync_if_due(self, *, now: bool) -> None:
        """In `interval` mode: syncs once an interval while there is something to sync."""
        since = self._unsynced_since
        if since is None:
            return
        if now or monotonic() >= since + self._sync_interval_seconds:
            self._unsynced_since = None  # before: what the loop writes during the sync is not part of it
            started = monotonic()
            self._sync_overdue_at = started + self._sync_interval_seconds
            self._store.sync()
            self._sync_overdue_at = inf
            self.syncs.add(monotonic() - started)

    def _recover(self) -> None:
        """Opens the store anew with the ballast's space; stays FULL if that is not enough."""
        if self.state is not DiskState.FULL:
            self._store.is_open = True  # as it was: it had recovered by itself, or was never full
            return
        if isinstance(self.failure, FilesDeleted):
            return
        self._store.space.release_ballast()
        try:
            self._store.reopen()
        except DiskFull as error:
            self.failure = error
            self._wake()
            return
        except StorageError as error:
            if any(words in str(error) for words in _MISSING_WORDS):  # somebody has freed space that way
                raise FilesDeleted(self._store.engine.place, "a file of the store") from error
            raise
        self.state = DiskState.RUNNING
        self.failure = None
        self._write_all()
        self._wake()

    def _fail(self, error: StorageError) -> None:
        self.failure = error
        self.state = DiskState.FAILED
        self._wake()

    def _wake(self) -> None:
        os.eventfd_write(self.wakeup_fd, 1)
