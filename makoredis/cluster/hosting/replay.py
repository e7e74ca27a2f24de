"""A start reads its logs twice, and holds only a window of them.

The first pass verifies a log, and keeps its end for the consensus core. The second applies what is known to be
committed, a portion at a time, from the shard that is furthest behind.
"""

from collections import Counter, deque

from makoredis.base.ids import Index
from makoredis.base.uptime import monotonic
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.log.budget import budget_for
from makoredis.cluster.log.log_size import LogSize
from makoredis.cluster.stored.loading import PROGRESS_SECONDS, Progress
from makoredis.consensus.types import Entry, EntryKind, SnapshotMetadata, decode_configuration
from makoredis.storage.engine import Reader
from makoredis.storage.log import read_entries

PORTION_BYTES = 512 << 10


class LogTail:
    """Keeps the entries of a log that are not known to be committed, and others up to a size."""

    def __init__(self, base: SnapshotMetadata, commit_index: int, bytes_max: int) -> None:
        self.base = base
        """Describes the state before the first of `entries`."""
        self.entries: deque[Entry] = deque()
        self.size = LogSize()
        self._commit_index = commit_index
        self._room_bytes = bytes_max

    def add(self, entry: Entry) -> None:
        self.size.count(entry)
        self.entries.append(entry)
        self._room_bytes -= entry.cost_bytes
        while self._room_bytes < 0 and self.entries and self.entries[0].index <= self._commit_index:
            first, members = self.entries.popleft(), self.base.configuration
            if first.kind is EntryKind.CONFIGURATION:
                members = decode_configuration(first.payload)
            self.base = SnapshotMetadata(first.index, first.term, members)
            self._room_bytes += first.cost_bytes


def replay(checkpointers: list[ShardCheckpointer], progress: Progress) -> None:
    """Applies the committed entries of some shards. Raises: Damaged."""
    groups, left = [each.replica for each in checkpointers], Counter[int]()
    report_due = monotonic() + PROGRESS_SECONDS
    while behind := [each for each in checkpointers if _is_behind(each.replica)]:
        checkpointer = min(behind, key=lambda each: each.state().closed_ts)
        group, state = checkpointer.replica, checkpointer.state()
        group.take_committed(_next_portion(group, checkpointer.store.engine))
        group.follow()
        while group.snapshot.advance():
            continue
        # An idle or remote shard holds the snapshot back. A pass goes over all that waits, so it waits for a doubling.
        if _is_behind(group) and state.waiting_count() > 2 * left[group.shard]:
            state.pass_to(state.closed_ts, group.snapshot.knowledge)
            left[group.shard] = state.waiting_count()
        for each in checkpointers:
            while each.state().space.pack_loaded():
                continue
        data_bytes = sum(sum(each.state().space.counts()) for each in checkpointers)
        spare_bytes, has_cold = checkpointer.store.space.spare_share(), state.space.config.cold_values
        checkpointer.set_budget(budget_for(0, data_bytes, 1, spare_bytes, has_cold=has_cold))  # for the changed keys
        if monotonic() > report_due:
            report_due = monotonic() + PROGRESS_SECONDS
            applied, last = sum(each.applied_index for each in groups), sum(each.log.last_index for each in groups)
            progress(f"replaying the log: entry {applied:,} of {last:,}")


def _is_behind(group: ShardReplica) -> bool:
    return group.applied_index < group.core.state.log.commit_index


def _next_portion(group: ShardReplica, reader: Reader) -> list[Entry]:
    log = group.core.state.log
    if group.applied_index >= log.base_index:
        return log.take_committed(PORTION_BYTES)
    return read_entries(reader, group.shard, Index(group.applied_index + 1), log.base_index, PORTION_BYTES)
