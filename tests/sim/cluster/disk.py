"""The disk of a simulated node: the real store and group commit, on rows in memory and without a thread."""

import os
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from makoredis.storage.disk import DiskThread, Durability
from makoredis.storage.engine import Op, Ops
from makoredis.storage.errors import DiskFull
from makoredis.storage.store import Store
from tests.sim.cluster.sockets import READABLE
from tests.sim.rows import Rows

DELAY_STEP_US = 10_000


class MemoryEngine:
    """In place of LevelDB."""

    def __init__(self, rows: Rows, path: Path) -> None:
        path.mkdir(exist_ok=True)
        self.rows = rows
        self.place, self.get, self.scan, self.snapshot = rows.place, rows.get, rows.scan, rows.snapshot
        self.key_batches = rows.key_batches

    def batch(self, ops: Iterable[Op]) -> Ops:
        return list(ops)

    def write(self, batches: Sequence[Ops], *, sync: bool) -> None:
        self.write_ops([op for ops in batches for op in ops], sync=sync)

    def write_ops(self, ops: Ops, *, sync: bool) -> None:
        if self.rows.is_full:
            raise DiskFull(f"{self.place}: No space left on device")
        if sync:
            self.sync()
        else:
            self.rows.unsynced.append([(key, self.get(key)) for key, _ in ops])
        self.rows.write(ops)

    def sync(self) -> None:
        self.rows.unsynced.clear()

    def kept_open(self) -> nullcontext[bool]:
        return nullcontext(True)

    def _nothing(self, *arguments: object) -> None:
        """There are no files, buffers or views."""

    def _zero(self, *arguments: object) -> int:
        return 0

    def is_writing_table(self) -> bool:
        return False

    def damage(self) -> str:
        return ""

    def has_views(self) -> bool:
        return False

    flush = compact = check_files = allow_value_files = close = _nothing
    approximate_size = memory_bytes = buffered_bytes = unmerged_tables = _zero


class SimulatedDisk(DiskThread[Any]):
    """The thread's work is done by events of the simulated clock. What is queued during a write goes with the next."""

    def __init__(self, process: Any, store: Store, durability: Durability) -> None:
        super().__init__(store, durability)
        self._worker.join()
        os.close(self.wakeup_fd)
        self.process = process
        self.wakeup_fd = process.open_file(self)
        self.average_write_seconds = 0.0001
        self.is_quick = process.rng.random() < 0.5
        """Whether a write ends within the loop's wait while nothing is queued."""
        self._writing: deque[Any] = deque()
        self._is_dead = False

    def write(self, ops: Ops, token: Any) -> bool:
        if self.is_quick and not self.process.rows.delay_us:
            is_written = super().write(ops, token)
            if is_written and ops:
                self.process.synced()
            return is_written
        self.submit(ops, token)
        return False

    def submit(self, ops: Ops, token: Any) -> None:
        super().submit(ops, token)
        if not self._is_awaited:
            self._begin()

    def _wait(self) -> None:
        while not self._queue.empty():
            self._turn(self._queue.get())
        self._signals = SimpleQueue()

    def take_completed(self) -> list[Any]:
        return [self._completed.popleft() for _ in range(len(self._completed))]

    def events(self) -> int:
        return READABLE if self._completed else 0

    def finish(self) -> None:
        """Ends the write under way now."""
        if self._writing and not self._is_dead:
            while self._writing:
                self._turn(self._poll())
            self._begin()

    def drain(self) -> None:
        """Writes all that is queued, as a clean stop does."""
        self._begin()
        while self._writing:
            self.finish()

    def recover(self) -> None:
        super().recover()
        self._begin()

    def close(self) -> None:
        raise AssertionError("a real node was opened in a simulation; its descriptor would close another's file")

    def crash(self) -> None:
        """The write under way reaches the disk or not."""
        if self.process.rng.random() < 0.5:
            self.finish()
        self._is_dead = True

    def _begin(self) -> None:
        if not self._writing and not self._queue.empty():
            size = 0
            while not self._queue.empty() and size < self.process.write_bytes_max:
                self._writing.append(self._queue.get())
                size += getattr(self._writing[-1], "size", 0)
            clock = self.process.world.clock
            clock.after(self.process.rng.randint(*self.process.disk_us), partial(self._finish_when_due, clock.now))

    def _finish_when_due(self, began_us: int) -> None:
        from tests.sim.cluster.system import System  # it imports this module

        clock, System.current = self.process.world.clock, self.process
        if clock.now >= began_us + self.process.rows.delay_us:
            self.finish()
        elif not self._is_dead:
            clock.after(DELAY_STEP_US, partial(self._finish_when_due, began_us))

    def _poll(self) -> Any:
        return self._writing.popleft() if self._writing else None

    def _wake(self) -> None:
        self.process.notify(self.wakeup_fd)

    def _note_write(self, started: float) -> None:
        self.write_count += 1
        longest_us = max(self.process.rows.delay_us, self.process.disk_us[1])
        self.last_write_seconds = self.average_write_seconds = longest_us / 1e6 if longest_us > 2_000 else 0.0001

    def _run(self) -> None:
        """The thread ends at once."""
