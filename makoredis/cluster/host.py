"""One shard's replica on this node: performs what its consensus core and its executor ask for.

This is the only place where a `Ready` meets the disk. Order, as the type of `Ready` states it: the role first, messages
that may leave at once, then the write, and what depends on the write when the disk thread reports it.
"""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Protocol

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.record import record
from makoredis.cluster.distance import Distance
from makoredis.cluster.gathering import Gathering
from makoredis.cluster.loading import Loader
from makoredis.cluster.log_size import LogSize
from makoredis.cluster.synced_index import SyncedIndex
from makoredis.consensus.core import Outgoing, ReadState, RoleChange
from makoredis.consensus.messages import Heartbeat, Message
from makoredis.consensus.raft import Raft
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import Entry, EntryKind, Role, SnapshotMetadata
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.storage.engine import Ops
from makoredis.storage.log import ShardLog, hard_state_op
from makoredis.txn.executor import Announcement, Executor
from makoredis.txn.gate import Gate

ENTRY_TRANSACTIONS_WAIT = 128
"""So many transactions don't wait for anything: what an entry costs beside them is small then, and execution should go
on while the entry before is written. An entry costs about as much as 50 SETs, over all nodes."""
BARE_ENTRY_BYTES = 64
"""What an entry without a payload counts for when the next checkpoint is due: a log witness has no others."""


def nothing() -> None:
    """Where something has to be called."""


def answer_at_once(flush_peers: Callable[[], None]) -> None:
    """Leaders wait for this node's answers; all else that a turn has to do, like applying what is chosen, can wait.

    Where there are more nodes than processors, the leader may have been woken on this one's processor. It goes first
    then: 4 to 7 % more SETs with three nodes on two processors.
    """
    flush_peers()
    os.sched_yield()


class Token(Protocol):
    """What the disk thread hands back when a write is on the disk."""

    def written(self) -> bool:
        """Tells who wrote it. Returns whether another node waits to hear of it."""
        ...


class EntriesWritten:
    """Token of entries and hard state: whose they were, and what was waiting for them."""

    def __init__(self, host: "LogOwner", last: Entry | None, messages: list[Outgoing]) -> None:
        self.host = host
        self.last = last
        self.messages = messages

    def written(self) -> bool:
        if self.last is not None:
            self.host.written(self.last)
        if self.messages:
            self.host.send(self.host.shard, self.messages)
        return bool(self.messages)


@record
class Written:
    """Token of anything else; `then` runs once it is on the disk."""

    then: Callable[[], None]

    def written(self) -> bool:
        self.then()
        return False


class Disk(Protocol):
    """Where writes go (`makoredis.storage.disk.DiskThread`)."""

    @property
    def queued_bytes(self) -> int: ...

    def submit(self, ops: Ops, token: Token) -> None: ...

    def write(self, ops: Ops, token: Token) -> bool:
        """Writes at once if that is quick. Returns whether it is on the disk; otherwise the token will come back."""
        ...


class SnapshotTransfer(Protocol):
    """Who sends and receives snapshots (`makoredis.cluster.snapshots`)."""

    def perform(self, ready: Ready) -> None: ...


class LogOwner:
    """One replica of one shard, as far as it concerns its log: carries out what the core asks of disk and peers."""

    def __init__(
        self,
        shard: ShardId,
        core: Raft,
        log: ShardLog,
        disk: Disk,
        send: Callable[[ShardId, list[Outgoing]], None],
    ) -> None:
        self.shard = shard
        self.core = core
        self.log = log
        self.disk = disk
        self.send = send
        self.flush_peers: Callable[[], None] = nothing
        """Has messages leave before the turn's end."""
        self.snapshots: SnapshotTransfer | None = None
        self.now: Callable[[], float] = time.monotonic
        self.term = Term(0)
        self.leader: NodeId | None = None
        self.is_leader = False
        self.elections_won = 0
        self.applied_index = Index(0)
        self.unwritten = 0
        """Batches with entries that are not on the disk yet."""
        self.synced = SyncedIndex()
        """Where writes are not synced at once."""
        self.log_size = LogSize()
        """Of what the last checkpoint does not hold."""
        self.writes_directly = False
        """Whether the loop may wait for its writes. Those of several shards are collected first (`joint_disk`)."""
        self.gathering = Gathering()
        self.distance = Distance()
        self.knows_early = False
        """Whether this follower may know what is chosen before its leader does (`consensus.support`)."""
        self.is_commit_deferred = False
        """Whether followers are not told yet what is chosen (`Raft.defer_commit`)."""
        self.is_overfull = False
        """Whether something was taken back since somebody looked, because it was more than one entry may have."""
        self.has_skipped = False
        """Whether a snapshot has replaced part of the log since somebody looked: that part is never announced."""
        self.read_barrier: ReadState | None = None
        """The last read index with a negative context, which is that of a `barrier`."""
        self._serves_from = Index(0)
        """Leader: nothing may run before everything up to here is applied."""

    def step(self, sender: NodeId, message: Message) -> None:
        """A replica of another node says something."""
        if type(message) is Heartbeat and message.supported:
            self.knows_early = True
        self.core.step(sender, message)

    def written(self, last: Entry) -> None:
        """The disk has another of the writes that were handed over, which ends with this entry."""
        self.unwritten -= 1
        self.core.persisted(last.index, last.term)
        if self.is_leader and last.index > self.applied_index:
            self.distance.written(last.index, self.now())

    def note_synced(self, last_number: int, synced_number: int) -> None:
        """Looks how much of the log is safe, by the numbers of the store's last batch and the last one synced."""
        status = self.core.status()
        self.synced.look(min(status.persisted_index, status.commit_index), last_number, synced_number)
        self.core.synced(Index(self.synced.index))

    def _measure(self) -> None:
        """To be called when what this leader has executed is chosen."""
        if self.distance.chosen(self.applied_index, self.now()):
            self.core.expect_far(self.distance.is_far)

    def note_log(self, entries: Sequence[Entry], checkpoint_index: Index) -> None:
        """What a start has found in the log, and where the checkpoint before it ends."""
        self._count(entries)
        self.log_size.cut(checkpoint_index)

    def _count(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self.log_size.add(entry.index, len(entry.payload) or BARE_ENTRY_BYTES)

    def _carry_out(self, ready: Ready) -> None:
        """Messages that may leave at once, then the write with what depends on it, then snapshots."""
        for state in ready.read_states:
            if state.context < 0:
                self.read_barrier = state
        if ready.messages:
            self.send(self.shard, list(ready.messages))
        if ready.must_sync:
            self._write(ready)
        elif ready.messages_after_persist:
            self._hand_over([], EntriesWritten(self, None, list(ready.messages_after_persist)))
        if ready.chunk_requests or ready.closed_transfers or ready.chunk_writes or ready.install is not None:
            assert self.snapshots is not None
            self.snapshots.perform(ready)

    def _write(self, ready: Ready) -> None:
        if self.writes_directly:
            self.flush_peers()  # they write while this node does
        ops: Ops = []
        if ready.hard_state is not None:
            ops.append(hard_state_op(self.shard, ready.hard_state))
        if ready.entries:
            ops += self.log.append_ops(ready.entries)
            self._count(ready.entries)
        last = ready.entries[-1] if ready.entries else None
        if last is not None:
            self.unwritten += 1
        self._hand_over(ops, EntriesWritten(self, last, list(ready.messages_after_persist)))

    def _hand_over(self, ops: Ops, token: EntriesWritten) -> None:
        if not self.writes_directly:
            self.disk.submit(ops, token)
            return
        if self.disk.write(ops, token) and token.written():
            answer_at_once(self.flush_peers)


class ShardHost(LogOwner):
    """Drives one shard. `executor` runs transactions while this replica leads; `space` is its state in memory."""

    def __init__(
        self,
        shard: ShardId,
        core: Raft,
        executor: Executor,
        log: ShardLog,
        disk: Disk,
        send: Callable[[ShardId, list[Outgoing]], None],
        rng: Random,
    ) -> None:
        super().__init__(shard, core, log, disk, send)
        self.executor = executor
        self.space: Keyspace = executor.space
        self.access = Access(executor.space, rng)
        self.leaders_seen = 0
        """Leaderships that this replica has heard of since start, its own included."""
        self.undone_gates: list[Gate] = []
        """Gates that will never open, because this replica lost the leadership; whoever waits there has to ask anew."""
        self.is_held = False
        """Whether the log takes no entries for a moment (a hand-over, no room); until the next tick."""
        self.serves_until = 0.0
        """Monotonic seconds up to which `serves` is known to be true. Whatever could make it untrue sets it to 0."""
        self.confirmed = 0
        """The last of this leader's quorum rounds (`confirm`) that was answered."""
        self._rounds = 0
        self._confirmations: list[ReadState] = []

    def step(self, sender: NodeId, message: Message) -> None:
        self.serves_until = 0.0
        super().step(sender, message)

    def serves(self, is_use: bool = True) -> bool:
        """Whether transactions may run here now: this replica leads, nobody else can, and all before it is applied.

        Args:
            is_use: whether any are to run, so that the shard must not fall silent (`Raft.lease_valid`).
        """
        return self.is_complete() and self.core.lease_valid(is_use)

    def is_complete(self) -> bool:
        """Whether transactions may run here whose effects are replicated before anybody sees them."""
        return self.is_settled() and not self.is_held and not self.core.is_transferring()

    def is_settled(self) -> bool:
        """Whether this replica leads, and everything from before its leadership is applied."""
        return self.is_leader and self.applied_index >= self._serves_from

    def transfer_leadership(self, node: NodeId) -> None:
        """Hands over. What was executed in this turn goes before; what comes now waits for the next leader.

        Raises: NotLeader, Busy, ClientError.
        """
        self.propose()
        self.serves_until = 0.0
        self.core.transfer_leadership(node)

    def confirm(self) -> int:
        """Asks a quorum whether this replica still leads, for want of a lease.

        Returns: the number that `confirmed` will reach; 0 if it cannot be asked now.
        """
        if not self.is_complete():
            return 0
        try:
            self.core.read_index(self._rounds + 1)
        except Retryable:
            return 0
        self._rounds += 1
        return self._rounds

    def may_propose(self) -> bool:
        """Whether there is something to be proposed, and no reason to let more come together first.

        While the disk writes this leader's last entry, it could not take the next one anyway. What waits becomes one
        entry: one write, one message, and one answer less on each of the others.
        """
        executor = self.executor
        if not executor.has_entry():
            return False
        waits = self.unwritten or self.gathering.is_on
        return not waits or executor.turn_count() >= ENTRY_TRANSACTIONS_WAIT

    def propose(self, *, even_if_empty: bool = False) -> None:
        """Turns what was executed since the last entry into one. What cannot be proposed is taken back."""
        if self.executor.has_entry() or even_if_empty:
            self.gathering.end()
            try:
                index = self.core.propose(self.executor.encode_entry(self.term))
            except (Retryable, ClientError) as error:
                self.is_held = True
                self.serves_until = 0.0
                self.undone_gates.append(self.executor.undo_turn())
                self.is_overfull |= isinstance(error, ClientError)
            else:
                self.executor.proposed(index)

    def perform(self) -> list[Announcement]:
        """Does everything that the core has ready. Returns what has become final and is to be announced."""
        announcements: list[Announcement] = []
        core = self.core
        if not self.executor.is_replicated:
            if self.writes_directly:
                announcements += self._write_alone()
            while core.has_ready():
                announcements += self._perform(core.take_ready())
            return announcements
        # Among several clients the next entry is near: followers hear with it what is chosen now.
        self.is_commit_deferred = self.is_commit_deferred or self.executor.pending_count > 1
        core.defer_commit(self.is_commit_deferred)
        while core.has_ready():
            announcements += self._perform(core.take_ready())
        if self.is_commit_deferred and not self.gathering.is_on and not self.executor.has_entry():
            self.is_commit_deferred = False
            core.defer_commit(False)
            while core.has_ready():
                announcements += self._perform(core.take_ready())
        return announcements

    def replay_some(self) -> None:
        """The same at a start, when nobody is there to hear, and only as much as the core hands out at a time."""
        if self.writes_directly:
            self._write_alone()
        if self.core.has_ready():
            self._perform(self.core.take_ready())

    def _write_alone(self) -> list[Announcement]:
        """Writes the turn's entry. With that it is chosen, unless the disk thread has to do it."""
        entry = self.core.take_alone()
        if entry is None:
            return []
        self.log_size.add(entry.index, len(entry.payload))
        self.unwritten += 1
        if not self.disk.write(self.log.append_ops((entry,)), EntriesWritten(self, entry, [])):
            return []
        self.unwritten -= 1
        self.core.written_alone(entry.index)
        self.applied_index = entry.index
        return self._chosen()

    def gather(self, now: float) -> None:
        """Ends the wait of the next entry if it has been long enough."""
        if self.gathering.is_on:
            self.gathering.look(self.executor.turn_count(), now)

    def is_gathering(self) -> bool:
        """Whether something waits for the next entry that no event may bring: turns have to go on."""
        return self.gathering.is_on and (self.is_commit_deferred or self.executor.has_entry())

    def _perform(self, ready: Ready) -> list[Announcement]:
        self.serves_until = 0.0
        if ready.role_change is not None:
            self._change_role(ready.role_change)
        self._carry_out(ready)
        if ready.read_states:
            self._confirmations += ready.read_states
        announcements = self._apply(ready)
        while self._confirmations and self._confirmations[0].index <= self.applied_index:
            self.confirmed = max(self.confirmed, self._confirmations.pop(0).context)
        return announcements

    def _change_role(self, change: RoleChange) -> None:
        was_leader, old_term = self.is_leader, self.term
        if change.leader is not None and (self.leader is None or change.term != old_term):
            self.leaders_seen += 1
        self.term = change.term
        self.leader = change.leader
        self.is_held = self.knows_early = False
        self.serves_until = 0.0
        self.is_leader = change.role is Role.LEADER
        if was_leader and (not self.is_leader or self.term != old_term):
            self.undone_gates += self.executor.undo_all()
        if self.is_leader and (not was_leader or self.term != old_term):
            # What is in its log already, the first entry of its own term included, comes before anything it executes.
            self._serves_from = self.core.status().last_index
            self.elections_won += 1

    def _apply(self, ready: Ready) -> list[Announcement]:
        if not ready.committed:
            return []
        executor = self.executor
        announcements: list[Announcement] = []
        for entry in ready.committed:
            if entry.kind == EntryKind.NORMAL and not executor.executed(entry.index):
                announcements += executor.apply_payload(entry.payload, entry.index)
        self.applied_index = ready.committed[-1].index
        self.core.applied(self.applied_index)
        if self.is_leader:
            self._measure()
        return announcements + self._chosen()

    def _chosen(self) -> list[Announcement]:
        """Has the executor let out what is applied."""
        executor = self.executor
        before = executor.pending_count
        announcements = executor.chosen(self.applied_index)
        answered = before - executor.pending_count
        if answered < ENTRY_TRANSACTIONS_WAIT:
            self.gathering.answered(answered, executor.turn_count())
        return announcements

    def is_consistent(self) -> bool:
        """Whether the state is that of one moment: everything is applied that rows of the checkpoint include."""
        executor = self.executor
        return self.applied_index >= executor.rows_until and self.applied_index >= executor.state_index

    # -- for checkpoints and snapshots

    def new_loader(self, metadata: SnapshotMetadata, blob: bytes) -> Loader:
        """For a snapshot that is received."""
        loader = Loader(Keyspace(len(self.space.by_id), self.space.config), metadata.index)
        loader.load_blob(blob)
        return loader

    def take_state(self, loader: Loader, metadata: SnapshotMetadata) -> None:
        """A snapshot of the leader takes the place of the state in memory; everybody holds the keyspace."""
        executor, space = self.executor, self.space
        assert not executor.pending_count, "only a follower gets a snapshot, and it has nothing pending"
        space.take(loader.space)
        loader.hand_over(executor)
        executor.dirty = [set() for _ in executor.dirty]
        executor.is_all_dirty = False
        executor.version += 1
        self.applied_index = metadata.index
        self.log_size.clear()
        self.has_skipped = True

    def last_index(self) -> Index:
        """The entry of the last transaction whose effects are in memory; nothing of this turn may have run yet."""
        assert not self.executor.has_entry()
        return Index(max(self.applied_index, self.executor.last_proposed))

    def chosen_index(self) -> Index:
        """Up to here nothing can be undone."""
        return self.applied_index

    def checkpoint_metadata(self, index: Index) -> SnapshotMetadata:
        """What a checkpoint up to a chosen index stands for."""
        return self.core.snapshot_metadata(index)

    def truncate_log(self, index: Index) -> Iterator[Ops]:
        """Forgets the log up to an index on the disk, by the operations returned.

        Memory keeps as much of it as the core's limits say, so that a replica which was away for a moment gets what it
        missed and not a snapshot. Where there are no others, nobody will ask.
        """
        if self.executor.is_replicated:
            self.core.checkpointed(index)
        else:
            self.core.compact(index)
        return self.log.truncate_prefix_ops(index)
