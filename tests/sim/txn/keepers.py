"""Checkpoints and snapshots of the cluster world: the server's own, on simulated disks, a few keys per tick."""

from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from makoredis.base.levels import LEVEL_MAX
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import Slice
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.loading import leftovers
from makoredis.cluster.state.snapshots import Snapshots
from makoredis.consensus.types import SnapshotMetadata
from makoredis.storage.state import StateTable
from tests.sim.rows import Rows


class Steps(Slice):
    """Pieces per tick as chance has it."""

    def __init__(self, rng: Random) -> None:
        super().__init__()
        self._rng = rng

    def is_over(self) -> bool:
        return self._rng.random() < 0.4


class _Spool:
    """What is received of a snapshot. It is in memory: no start looks at what an earlier process has received."""

    name = "spool"
    size = property(lambda self: len(self._file.getbuffer()))
    position = property(lambda self: self._file.tell())

    def __init__(self, path=None):
        self._file = BytesIO()
        self.append, self.read = self._file.write, self._file.read

    def rewind(self, *, consumes):
        self._file.seek(0)

    def can_append(self):
        return True

    def delete_next(self):
        return False

    discard = close = __init__


class Store:
    """As much of the store as they look at."""

    def __init__(self, rows: Rows) -> None:
        self.engine = rows
        self.directory = SimpleNamespace(path=Path())
        self.is_open = True
        self.identity = SimpleNamespace(level=LEVEL_MAX)
        self.space = SimpleNamespace(
            spare_bytes=lambda: 1 << 40,
            available_bytes=lambda job=None: 1 << 40,
            grant=lambda *_, may_use_ballast: True,
            lend=lambda job, size: None,
            reserve=lambda job, size: None,
        )


def open_table(rows: Rows, shard: Any, first: SnapshotMetadata) -> StateTable:
    """A shard's rows. On the first start an empty checkpoint says who the members are."""
    table = StateTable(rows, shard)  # type: ignore[arg-type]  # rows are a reader
    if table.checkpoint.metadata is None:
        rows.write(table.writer().finish(first, b""))
    return table


def sweep(rows: Rows, table: StateTable) -> None:
    """Deletes what interrupted checkpoints have left."""
    for ops in leftovers(rows, table):
        rows.write(ops)


class EarlyCheckpointer(ShardCheckpointer):
    """A broken rule: does not wait until nothing of what it writes can be void any more."""

    def _is_final(self, capture: Any) -> bool:
        return True


class Keeper:
    """Keeps one shard's checkpoints on one node."""

    def __init__(
        self, replica: ShardReplica, rows: Rows, table: StateTable, rng: Random, kind: type[ShardCheckpointer]
    ) -> None:
        store: Any = Store(rows)
        self.rng = rng
        self.checkpointer = checkpointer = kind(replica, store, table)
        checkpointer.slice = Steps(rng)
        with patch("makoredis.cluster.state.snapshots.receiver.Spool", _Spool):
            self.snapshots = Snapshots(checkpointer)
        self.receiver = self.snapshots.receiver
        self._done = (0, 0)

    def tick(self, chance: float) -> Iterator[str]:
        """Goes on with what is under way, and now and then asks for a checkpoint. Yields what was done since."""
        self.snapshots.sender.tick()
        self.receiver.tick()
        if not self.receiver.is_installing:
            if self.rng.random() < chance:
                self.checkpointer.request()
            self.checkpointer.tick(1 << 60)
            self.checkpointer.clean()
        done, self._done = self._done, (self.checkpointer.count, self.receiver.installed_count)
        for name, before, now in zip(("checkpoint", "snapshot installed"), done, self._done, strict=True):
            yield from [name] * (now - before)
