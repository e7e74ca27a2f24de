"""The disk of a node in the cluster world."""

from typing import Any

from makoredis.storage.engine import Ops


class SimulatedDisk:
    """Group commit: what is queued while one write is under way goes with the next."""

    def __init__(self, process: Any) -> None:
        self.process = process
        self.queued: list[tuple[Ops, Any]] = []
        self.writing: list[tuple[Ops, Any]] = []
        self.is_writing = False
        self.queued_bytes = 0
        self.delay_us = (100, 2_000)
        self.average_write_seconds = 0.001
        self.is_quick = process.rng.random() < 0.5
        """Whether the loop waits for writes, where nothing is queued."""

    def write(self, ops: Ops, token: Any) -> bool:
        if not self.is_quick or self.is_writing:
            self.submit(ops, token)
            return False
        self.process.rows.write(ops)
        return True

    def submit(self, ops: Ops, token: Any) -> None:
        self.queued.append((ops, token))
        if not self.is_writing:
            self._write()

    def _write(self) -> None:
        self.writing, self.queued = self.queued, []
        self.is_writing = bool(self.writing)
        if self.writing:
            self.process.world.clock.after(self.process.rng.randint(*self.delay_us), self._written)

    def _written(self) -> None:
        process = self.process
        if process.is_up and process.disk is self:
            batch = self.writing
            for ops, _ in batch:
                process.rows.write(ops)
            process.deliver(lambda: self._tell(batch))
            self._write()

    def _tell(self, batch: list[tuple[Ops, Any]]) -> None:
        """As `Node.disk_written` does."""
        for _, token in batch:
            token.written()
            if not token.is_log:
                self.process.shards.stir()

    def crash(self) -> None:
        """A write under way has reached the disk or not."""
        if self.process.rng.random() < 0.5:
            for ops, _ in self.writing:
                self.process.rows.write(ops)
