"""A start reads its logs twice, and holds only a window of them.

The first pass verifies a log, and keeps its end for the consensus core. The second applies what is known to be
committed, a portion at a time, from the shard that is furthest behind.

A follower that was away for long gets a snapshot, which replaces all that it could replay. So a start with long logs
first hears where the leaders' logs start, and leaves out the second pass for the logs that end before that
(docs/adr/0313). Such a log stays on the disk and in the core, so its votes are what they were. If no snapshot comes
after all, a job replays it.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping

from makoredis.base.ids import Index
from makoredis.base.marks import rare_branch
from makoredis.base.uptime import monotonic
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.checkpoints.snapshots import Snapshots
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import WAIT, Jobs, Steps
from makoredis.cluster.log.budget import budget_for
from makoredis.cluster.log.log_size import LogSize
from makoredis.cluster.stored.loading import PROGRESS_SECONDS, Progress
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import Entry, EntryKind, SnapshotMetadata, decode_configuration
from makoredis.storage.engine import Reader
from makoredis.storage.log import read_entries

PORTION_BYTES = 512 << 10
STEP_BYTES = 16 << 10
"""The portions of a start, and of a job."""
HEARING_SHARE = 4
"""Waiting for the leaders pays if the logs take 1/N of `log_bytes_keep`. By default that is a second of replay."""
PATIENCE_SECONDS = 5.0
"""A log that was left out is replayed when no part of a snapshot has come for this long."""

HearLogStarts = Callable[[str, set[int]], Mapping[int, int]]
"""Takes the cluster's id and some shards, and returns the `log_starts` of those leaders that it can reach."""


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


def log_starts(keepers: Keepers) -> dict[int, int]:
    """Returns an index for each shard that is led here. A follower whose log ends before it gets a snapshot."""
    return {
        each.replica.shard: min(each.saved_index, each.replica.core.state.log.base_index)
        for each in keepers.checkpointers()
        if each.replica.is_leader and each.replica.shard != METADATA
    }


def leave_out_replaced(keepers: Keepers, jobs: Jobs, hear: HearLogStarts, progress: Progress) -> None:
    """Marks the replicas that will get a snapshot, unless another one has a long log to replay.

    That log's transactions over several shards would stay undecided, and so in memory.
    """
    shards = [each for each in keepers.checkpointers() if each.replica.shard != METADATA]
    groups = [each.replica for each in shards if _is_behind(each.replica) and not each.replica.is_witness()]
    if not groups:
        return
    bytes_min = groups[0].core.state.config.limits.log_bytes_keep // HEARING_SHARE
    if sum(each.log_size.bytes for each in groups) < bytes_min:
        return
    long_logs: set[int] = {each.shard for each in groups if each.log_size.bytes >= min(PORTION_BYTES, bytes_min)}
    starts = hear(shards[0].store.identity.cluster_id, long_logs)
    replaced = [each for each in groups if each.core.state.log.last_index < starts.get(each.shard, 0)]
    for group in replaced if long_logs <= {each.shard for each in replaced} else ():
        group.is_unreplayed = True
        jobs.start("replay", _replay_unless_replaced(keepers.of[group.shard]), lambda: 1.0)
        progress(f"shard {group.shard}: the log is not replayed, because the leader will send a snapshot")


def _replay_unless_replaced(snapshots: Snapshots) -> Steps:
    """Waits for the snapshot. It may not come, because another node with a longer log has taken the lead."""
    group, store, receiver = snapshots.checkpointer.replica, snapshots.checkpointer.store, snapshots.receiver
    received_bytes, due = -1, 0.0
    while group.is_unreplayed and not group.is_silent:
        if receiver.is_installing or receiver.received_bytes != received_bytes:
            received_bytes, due = receiver.received_bytes, group.now() + PATIENCE_SECONDS
        if receiver.is_installing or not store.is_open or (group.now() < due and not group.is_leader):
            yield WAIT
            continue
        rare_branch("replay: the expected snapshot does not come")
        group.announce()
        if not _is_behind(group):
            group.is_unreplayed = False
        elif not group.snapshot.is_behind:  # turns apply what has been taken
            group.take_committed(_next_portion(group, store.engine, STEP_BYTES))
            group.follow()
        yield None


def replay(keepers: Keepers, progress: Progress) -> None:
    """Applies the committed entries of the shards that were not left out. Raises: Damaged."""
    checkpointers = [
        each for each in keepers.checkpointers() if each.replica.shard != METADATA and not each.replica.is_unreplayed
    ]
    groups, left = [each.replica for each in checkpointers], Counter[int]()
    report_due = monotonic() + PROGRESS_SECONDS
    while behind := [each for each in checkpointers if _is_behind(each.replica)]:
        checkpointer = min(behind, key=lambda each: each.state().closed_ts)
        group, state = checkpointer.replica, checkpointer.state()
        group.take_committed(_next_portion(group, checkpointer.store.engine, PORTION_BYTES))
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


def _next_portion(group: ShardReplica, reader: Reader, bytes_max: int) -> list[Entry]:
    log, first = group.core.state.log, Index(group.applied_index + 1)
    if first <= log.base_index:
        return read_entries(reader, group.shard, first, log.base_index, bytes_max)
    if first > log.committed_handed:
        return log.take_committed(bytes_max)
    return log.slice(first, log.committed_handed, bytes_max)  # the core has handed these to an unreplayed replica
