"""What of the log stays in memory, and what a snapshot of it is called (Raft §7).

The disk keeps the log from the last checkpoint on. Memory may keep less: entries that are applied go as soon as the log
is larger than `log_bytes_keep`, if every live follower has them, and every other voter has them or finds them in the
checkpoint. For the next checkpoint may wait for entries to be chosen, which may take just the voter that lacks these.
Above three quarters of `log_bytes_max` nobody is waited for any more; see `snapshot` for what the disk then keeps. What
nobody may forget yet (not applied, not committed) is bounded by refusing proposals.
"""

from dataclasses import replace

from makoredis.base.errors import Busy, ClientError, Fatal
from makoredis.base.ids import Index
from makoredis.consensus.state import RaftState
from makoredis.consensus.types import ENTRY_OVERHEAD_BYTES, SnapshotMetadata


def check_room(state: RaftState, payload_bytes: int) -> None:
    """Leader: whether one more entry fits. An empty backlog takes one of any allowed size. So does any of an
    only voter, which waits for its own disk alone: how much may wait for that, the driver sees to.

    Raises: Busy, ClientError.
    """
    limits, log = state.limits, state.log
    if payload_bytes > limits.entry_bytes_max:
        raise ClientError(f"ERR a transaction of {payload_bytes} bytes exceeds the limit of {limits.entry_bytes_max}")
    size = payload_bytes + ENTRY_OVERHEAD_BYTES
    if log.bytes + size <= limits.log_bytes_max:
        return
    drop_old_entries(state)
    is_full = log.bytes + size > limits.log_bytes_max and log.applied_index < log.last_index
    if is_full and not state.is_only_voter:
        raise Busy(f"the log in memory is full: {log.bytes} bytes wait for replicas or to be applied")


def drop_old_entries(state: RaftState) -> None:
    """Forgets what nobody needs, down to three quarters of what is kept, and says when it is worth to look again."""
    log, limits = state.log, state.limits
    if log.bytes <= limits.log_bytes_keep:
        return
    floor = min(log.applied_index, log.handed_index)
    target = limits.log_bytes_keep * 3 // 4
    polite = min(floor, _needed_by_followers(state), floor if state.retained_index is None else state.retained_index)
    log.drop_to(log.droppable_index(target, Index(polite)))
    if log.bytes > limits.log_bytes_max * 3 // 4:
        log.drop_to(log.droppable_index(limits.log_bytes_max * 3 // 4, floor))
    state.membership.drop_to(log.base_index)
    state.crowded_bytes = max(limits.log_bytes_keep, log.bytes + limits.log_bytes_keep // 16)


def keep_at_most(state: RaftState, keep_bytes: int) -> None:
    """Lowers `log_bytes_keep` below the configured value, or raises it back, and forgets what is then too much."""
    keep_bytes = min(keep_bytes, state.config.limits.log_bytes_keep)
    if keep_bytes != state.limits.log_bytes_keep:
        state.limits = replace(state.limits, log_bytes_keep=keep_bytes)
        state.crowded_bytes = keep_bytes
    if state.log.bytes > state.crowded_bytes:
        drop_old_entries(state)


def retain(state: RaftState, index: Index | None) -> None:
    """Keeps the entries behind an index for a reader outside the group; None: there is none any more."""
    was_retained, state.retained_index = state.retained_index is not None, index
    if was_retained and index is None:
        drop_old_entries(state)


def checkpointed(state: RaftState, index: Index) -> None:
    """A checkpoint covers the log up to here, so that more of it may go the next time something is applied."""
    state.checkpoint_index = index
    state.crowded_bytes = state.limits.log_bytes_keep


def compact(state: RaftState, index: Index) -> None:
    """Forgets everything up to an applied index.

    Raises: Fatal if it is not applied.
    """
    if index > state.log.applied_index:
        raise Fatal(f"compaction up to {index}, but only {state.log.applied_index} is applied")
    checkpointed(state, max(state.checkpoint_index, index))
    state.log.drop_to(index)
    state.membership.drop_to(index)


def snapshot_metadata(state: RaftState, index: Index) -> SnapshotMetadata:
    """Describes the state after applying up to `index`.

    Raises: Fatal if the index is not applied or no longer known.
    """
    term = state.log.term_at(index)
    if term is None or index > state.log.applied_index:
        raise Fatal(f"no snapshot can be described at {index}: known are {state.log.base_index} to applied entries")
    return SnapshotMetadata(index, term, state.membership.at(index))


def _needed_by_followers(state: RaftState) -> Index:
    """Up to here the others have the log, will have it when a snapshot is installed, or find it in the checkpoint."""
    if not state.is_leader:
        return state.checkpoint_index  # who has what, only the leader knows
    needed = state.log.last_index
    for node, progress in state.peers.items():
        has = progress.match_index
        if progress.is_live(state.now, state.config.election_ticks):
            if progress.transfer is not None and progress.transfer.metadata is not None:
                if progress.transfer.keeps_log and has < max(state.log.base_index, progress.transfer.metadata.index):
                    continue  # it gets the entries from the disk
                has = max(has, progress.transfer.metadata.index)
        elif state.configuration.votes(node):
            has = max(has, state.checkpoint_index)
        else:
            continue
        needed = min(needed, has)
    return needed
