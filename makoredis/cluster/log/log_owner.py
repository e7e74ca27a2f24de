"""The log of one replica: performs the writes and sends that its consensus core asks for.

This is the only place where a `Ready` meets the disk. Order, as the type of `Ready` states it: the role first, messages
that may leave at once, then the write, and what depends on the write when the disk thread reports it.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.record import changed
from makoredis.base.uptime import monotonic
from makoredis.cluster.log.commit_delay import Gathering
from makoredis.cluster.log.distance import UNSUPPORTED_MAX, Distance
from makoredis.cluster.log.log_size import LogSize
from makoredis.cluster.log.synced_index import SyncedIndex
from makoredis.consensus.core import Outgoing
from makoredis.consensus.messages import AppendRequest, Heartbeat, Message
from makoredis.consensus.raft import Raft
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import Entry, HardState
from makoredis.storage.engine import Ops
from makoredis.storage.log import ShardLog, hard_state_op

ENTRY_TRANSACTIONS_WAIT: Final = 128
"""So many transactions don't wait for anything: what an entry costs beside them is small then, and execution should go
on while the entry before is written. An entry costs about as much as 50 SETs, over all nodes."""


def nothing() -> None:
    """Where something has to be called."""


class Written:
    """What the disk thread hands back for one write; `then` runs once it is on the disk."""

    def __init__(self, then: Callable[[], None], is_awaited: bool = False, is_log: bool = False) -> None:
        self.then = then
        self.is_awaited = is_awaited
        """Whether `then` sends what another node waits for."""
        self.is_log = is_log
        """Whether it is a write of logs, whose replicas announce themselves. Any other may concern any replica."""

    def written(self) -> None:
        self.then()


class Disk(Protocol):
    """Where writes go (`makoredis.storage.disk.DiskThread`)."""

    @property
    def queued_bytes(self) -> int: ...

    def submit(self, ops: Ops, token: Written) -> None: ...

    def write(self, ops: Ops, token: Written) -> bool:
        """Writes at once if that is quick. Returns whether it is on the disk; otherwise the token will come back."""
        ...


class Host:
    """The events of a replica that concern its node."""

    def before_sync(self, shard: ShardId) -> None:
        """A leader is about to write to its log."""

    def before_term(self) -> None:
        """A replica is about to write a term or a vote, which has to be synced with every durability."""

    def after_term(self) -> None:
        """That write is on the disk."""

    def transfer_snapshots(self, shard: ShardId, ready: Ready) -> None:
        """A core wants a snapshot sent, written or installed."""
        raise TypeError("only a node transfers snapshots")


class LogOwner:
    """One replica of one shard, as far as it concerns its log: carries out what the core asks of disk and peers."""

    def __init__(
        self,
        shard: ShardId,
        core: Raft,
        log: ShardLog,
        disk: Disk,
        send: Callable[[ShardId, list[Outgoing]], None],
        host: Host,
    ) -> None:
        self.shard = shard
        self.core = core
        self.log = log
        self.disk = disk
        self.send = send
        self.host = host
        self.now: Callable[[], float] = monotonic
        self.term = Term(0)
        self.leader: NodeId | None = None
        self.is_leader = False
        self.elections_won = 0
        self.leaders_seen = 0
        """Leaderships that this replica has heard of since start, its own included."""
        self.applied_index = Index(0)
        self.unwritten = 0
        """Batches with entries that are not on the disk yet."""
        self.synced = SyncedIndex()
        """Where writes are not synced at once."""
        self._unsynced_until = 0
        """The last entry that may have been acknowledged without a sync."""
        self._synced_all = False
        self.log_size = LogSize()
        """Of what the last checkpoint does not hold."""
        self.gathering = Gathering()
        self.distance = Distance()
        self.knows_early = False
        """Whether this follower may know what is chosen before its leader does (`consensus.support`)."""
        self._unsupported_count = 0
        """This many appends have come since the leader last said how far its own disk is."""
        self.is_commit_deferred = False
        """Whether followers are not told yet what is chosen (`Raft.defer_commit`)."""
        self.is_overfull = False
        """Whether something was taken back since somebody looked, because it was more than one entry may have."""
        self.commit_age_seconds = 0.0
        """Writes of entries store a commit index of this age, so that a start can apply its log; 0: they do not."""
        self._aging_commit, self._aging_since = core.state.log.commit_index, 0.0
        self._stored = HardState(core.state.term, core.state.vote, Index(0), core.state.forgotten_index)
        self._waiting: list[Outgoing] | None = None
        """The messages that wait for the latest write; None once that is on the disk."""
        self._serves_from = Index(0)
        """Leader: nothing may run before everything up to here is applied."""

    def step(self, sender: NodeId, message: Message) -> None:
        """A replica of another node says something."""
        if type(message) is Heartbeat and message.supported:
            self.knows_early, self._unsupported_count = True, 0
        elif self.knows_early and type(message) is AppendRequest:
            self._unsupported_count += 1
            self.knows_early = self._unsupported_count < UNSUPPORTED_MAX
        self.core.step(sender, message)

    def _written(self, last: Entry | None, cut_count: int, messages: list[Outgoing]) -> None:
        """The disk has another write, which ends with this entry, and for which these messages have waited."""
        if messages is self._waiting:
            self._waiting = None
        if last is not None:
            self.unwritten -= 1
            index = last.index
            self.core.persisted(index, last.term, cut_count)
            if self.is_leader and index > self.applied_index and len(self.core.state.peers) > 0:
                self.distance.written(index, self.now())
        if messages:
            self.send(self.shard, messages)

    def note_synced(self, last_number: int, synced_number: int, *, syncs_all: bool) -> None:
        """Looks how much of the log is safe, by the numbers of the store's last batch and the last one synced.

        Args:
            syncs_all: whether the node syncs every write at present, in spite of `durability: interval`.
        """
        status = self.core.status()
        self.synced.look(min(status.persisted_index, status.commit_index), last_number, synced_number)
        if not (syncs_all and self._synced_all):  # the disk's mode changes only now, behind the last tick's entries
            self._unsynced_until = self.core.state.log.last_index
        self._synced_all = syncs_all
        is_whole = syncs_all and self.synced.index >= self._unsynced_until
        self.core.synced(None if is_whole else Index(self.synced.index))

    def commit_ops(self, commit: Index) -> Ops:
        """Returns the write of a commit index, with the term and the vote that the disk was given last."""
        return [hard_state_op(self.shard, changed(self._stored, commit=commit))]

    def _measure(self) -> None:
        """To be called when what this leader has executed is chosen."""
        if len(self.core.state.peers) > 0 and self.distance.chosen(self.applied_index, self.now()):
            self.core.expect_far(self.distance.is_far)

    def _carry_out(self, ready: Ready) -> None:
        """Messages that may leave at once, then the write with what depends on it, then snapshots."""
        if len(ready.messages) > 0:
            self.send(self.shard, ready.messages)
        if ready.must_sync or ready.messages_after_persist:
            waiting = self._waiting
            if ready.must_sync or waiting is None:
                self._write(ready)
            else:  # behind a hung disk, each heartbeat would add the same acknowledgement to the queue
                waiting.extend([each for each in ready.messages_after_persist if each not in waiting])
        if ready.chunk_requests or ready.closed_transfers or ready.chunk_writes or ready.install is not None:
            self.host.transfer_snapshots(self.shard, ready)

    def _write(self, ready: Ready) -> None:
        if ready.must_sync and self.is_leader:
            self.host.before_sync(self.shard)
        ops: Ops = []
        last, messages = None, ready.messages_after_persist or []
        self._waiting = messages
        if ready.hard_state is not None:
            ops.append(hard_state_op(self.shard, ready.hard_state))
            self._stored = ready.hard_state
            self._aging_commit, self._aging_since = ready.hard_state.commit, self.now()
        elif ready.entries and 0 < self.commit_age_seconds < self.now() - self._aging_since:
            state = self.core.state
            aged = HardState(state.term, state.vote, self._aging_commit, state.forgotten_index)
            ops.append(hard_state_op(self.shard, aged))
            self._aging_commit, self._aging_since = state.log.commit_index, self.now()
        if ready.entries:
            ops += self.log.append_ops(ready.entries)
            for entry in ready.entries:
                self.log_size.count(entry)
            last = ready.entries[-1]
            self.unwritten += 1
        then: Callable[[], None] = partial(self._written, last, ready.cut_count, messages)
        if ready.hard_state is not None:
            self.host.before_term()
            then = partial(self._term_written, then)
        self.disk.write(ops, Written(then, bool(messages), True))

    def _term_written(self, then: Callable[[], None]) -> None:
        self.host.after_term()
        then()
