"""The consensus core: a machine without clock, network or disk that a driver performs for.

The driver calls `tick`, `step`, `propose` … and then, as long as `has_ready()`, takes a `Ready` and performs it. No
call blocks, and none has an effect outside the machine. In one turn a driver should

1. `step` the messages that arrived, then `tick` for the time that passed, then propose and read;
2. take every `Ready` and perform it in the order its type states.

Calls raise `NotLeader` or `Busy` (see `base.errors`): a proposal is never dropped silently. A proposal that returned an
index can still be lost with its leadership; that it survived is known when an entry with its index *and term* shows up
in `Ready.committed`.

Sources: Ongaro & Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended version, the sections
cited as §), and Ongaro's thesis "Consensus: Bridging Theory and Practice" (cited as thesis §). What is where:
see `state.py`.

Cost per entry of 100 bytes, everything from proposal to applied (CPython 3.11, without network and disk): 8 µs for a
single voter, 28 µs for the leader of three, 11 µs for a follower.
"""

from collections.abc import Sequence
from random import Random
from typing import Any, Final

from makoredis.base.errors import Busy, NotLeader
from makoredis.base.ids import Index, NodeId, Term
from makoredis.consensus import (
    change,
    dispatch,
    election,
    heartbeat,
    quiesce,
    reads,
    replication,
    retention,
    snapshot,
    support,
    transfer,
)
from makoredis.consensus.core import CoreConfig, Outgoing, PeerStatus, Quiesced, RoleChange, Status
from makoredis.consensus.messages import AppendResponse, Message
from makoredis.consensus.progress import Progress
from makoredis.consensus.ready import Ready
from makoredis.consensus.state import QUICK_ELECTIONS, RaftState
from makoredis.consensus.types import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Role,
    SnapshotMetadata,
)

_NOTHING: Final[list[Any]] = []
"""In place of each empty list of a `Ready`. Nobody changes those."""
_FOLLOWER: Final = Role.FOLLOWER
_NORMAL: Final = EntryKind.NORMAL


class Raft:
    """One replica of one group."""

    def __init__(
        self,
        config: CoreConfig,
        rng: Random,
        hard_state: HardState | None = None,
        entries: Sequence[Entry] = (),
        snapshot: SnapshotMetadata | None = None,
    ) -> None:
        """Begins, or begins again with what was found on disk.

        Args:
            hard_state: None: never ran before.
            entries: the log behind the last checkpoint, complete.
            snapshot: what the last checkpoint or installed snapshot stands for; its state counts as applied.
        Raises: Fatal if these don't fit together.
        """
        self.state = RaftState(config, rng, hard_state or HardState(), entries, snapshot)
        self._announced: tuple[Role, Term, NodeId | None] | None = None

    # ----- inputs -----

    def tick(self, elapsed: int = 1) -> None:
        """Time has passed: `elapsed` units since the last call.

        A leader counts them all, so that it mistrusts its lease after a pause. Others count one, so that a node which
        was stopped reads its messages before it campaigns.
        """
        state = self.state
        if not state.is_leader:
            state.now += 1
            if not state.is_quiesced:
                election.tick_election(state)
            return
        state.now += elapsed
        if state.is_quiesced:
            return
        if elapsed > 1:
            heartbeat.forgive_pause(state, elapsed - 1)
        if not heartbeat.has_live_quorum(state):
            state.become_follower(state.term, None)
            return
        if state.config.quiesce_ticks and quiesce.tick(state):
            return
        state.heartbeat_elapsed += elapsed
        if state.heartbeat_elapsed >= state.config.heartbeat_ticks:
            heartbeat.broadcast(state)
        replication.tick(state)
        transfer.tick(state)
        change.tick(state)
        snapshot.tick(state)

    def note_alive(self, node: NodeId, is_working: bool = False) -> None:
        """Counts a node as heard: a long message to or from it is under way, or it `is_working` on something long."""
        heartbeat.note_alive(self.state, node, is_working)

    def signs_of_life(self) -> list[Outgoing]:
        """What a leader says to its followers while its node is busy with something else. Nobody answers."""
        return heartbeat.signs_of_life(self.state)

    def step(self, sender: NodeId, message: Message) -> None:
        """A message arrived. Late, repeated or reordered ones are harmless.

        Raises: Fatal if the protocol's invariants are broken (this replica lost its disk, or two leaders in a term).
        """
        dispatch.step(self.state, sender, message)

    def campaign(self) -> None:
        """Stand for election now instead of at the next timeout; no effect on one that leads or may not lead."""
        if not self.state.is_leader:
            quiesce.wake(self.state)
            election.campaign(self.state)

    @property
    def entry_bytes_max(self) -> int:
        """What `propose` takes."""
        return self.state.limits.entry_bytes_max

    def propose(self, payload: bytes) -> Index:
        """Appends an entry to the leader's log.

        Returns: the index it will have if it gets committed in this term.
        Raises: NotLeader, Busy (log in memory full, or leadership being handed over), ClientError (too large).
        """
        state = self.state
        if not state.is_leader:
            raise NotLeader(state.leader)
        if state.transfer_to is not None:
            raise Busy(f"leadership is being transferred to node {state.transfer_to}")
        retention.check_room(state, len(payload))
        if state.is_quiesced:
            quiesce.rouse(state)
        state.active_at = state.now
        return state.append(_NORMAL, payload)

    def propose_configuration(self, target: Configuration) -> Index:
        """Starts the change to `target`: in one step if at most one voter differs, else through a joint phase.

        A new voter that keeps data must be a caught-up learner, so that the change cannot stall the group.

        Raises: NotLeader, ChangeRefused, ClientError (a target that can never be).
        """
        quiesce.wake(self.state)
        return change.propose(self.state, target)

    def hold_changes(self, is_held: bool) -> None:
        """Whether `propose_configuration` refuses, because the driver has something to propose before any change."""
        self.state.are_changes_held = is_held

    def plain_voters(self) -> tuple[NodeId, ...]:
        """The voters, unless the configuration is joint or has log witnesses."""
        configuration = self.state.configuration
        return () if configuration.outgoing or configuration.witnesses else configuration.voters

    def is_changing(self) -> bool:
        """Whether the configuration in force is not known to be committed."""
        return self.state.membership.index > self.state.log.commit_index

    def read_index(self, context: int, late_ticks: int = 0) -> None:
        """Asks for a linearizable read; `Ready.read_states` or `Ready.failed_reads` answers with the context.

        On a follower the leader is asked, and a lost message is not noticed: the driver has its own time limit.

        Raises: NotLeader (no leader known), Busy.
        """
        quiesce.wake(self.state)
        reads.begin(self.state, context, late_ticks)

    def lease_valid(self, is_use: bool = True, late_ticks: int = 0) -> bool:
        """Whether this replica leads and nobody else can have been elected: its state may be read as it is.

        `late_ticks` is the time that has passed since the last `tick`. Asking counts as use, unless somebody only
        wants to know: it keeps the group awake.
        """
        state = self.state
        if is_use:
            state.active_at = state.now
            if state.is_quiesced:
                quiesce.wake(state)
        return reads.is_lease_valid(state, late_ticks)

    def transfer_leadership(self, node: NodeId) -> None:
        """Starts a hand-over; given up after an election timeout. Proposals are refused (Busy) in between.

        Raises: NotLeader, Busy (one is under way), ClientError (a node that may not lead).
        """
        quiesce.wake(self.state)
        transfer.begin(self.state, node)

    def needs_reelection(self) -> bool:
        """Whether a failed hand-over has left this leader without a lease, which only a new term gives back."""
        state = self.state
        return state.is_lease_spoiled and state.config.lease_reads and state.transfer_to is None and state.may_campaign

    def reelect(self) -> None:
        """If it `needs_reelection`: campaigns at once. The group has no leader until a quorum has written its votes."""
        if self.needs_reelection():
            election.reelect(self.state)

    def give_up(self) -> None:
        """Ends this leadership, for the driver has executed what cannot be proposed. Somebody will be elected."""
        if self.state.is_leader:
            quiesce.wake(self.state)
            self.state.become_follower(self.state.term, None)

    def synced(self, index: Index | None) -> None:
        """Says up to where a power cut would leave the log. None: it would leave all that was `persisted`."""
        state = self.state
        if index is not None and state.synced_index is None and state.durable_index is None:
            state.durable_index = Index(0)  # until a leader has said more
        state.synced_index = index

    def is_durable(self, index: int) -> bool:
        """Returns whether a committed entry is known to survive a power cut of all members."""
        durable = self.state.durable_index
        return durable is None or index <= durable or self.state.is_only_voter

    def prefer(self, node: NodeId | None) -> None:
        """Who is to lead from now on whenever it can (`CoreConfig.preferred`)."""
        if node != self.state.preferred:
            self.state.preferred = node
            self.wake()  # a quiesced leader would never hand over

    def defer_commit(self, is_deferred: bool) -> None:
        """Whether followers need not hear of the commit index by a message of its own, because the driver will propose
        within a moment: the next entries say it too. Heartbeats say it in any case; so does the end of the deferral.
        """
        state = self.state
        if state.is_commit_untold and not is_deferred:
            state.replicate_pending = True
        state.is_commit_deferred = is_deferred

    def expect_far(self, is_far: bool) -> None:
        """Whether a majority's answers take far longer than this leader's own disk: then followers are told what lets
        them know by themselves what is chosen, by one more message for each entry (`support`).
        """
        self.state.is_far = is_far

    def spares(self, preferred: int = 0) -> list[NodeId]:
        """Followers whose entries may be late: a majority has answered all that was sent before, so it will be enough.

        What is sent to the others may be kept back for a moment and sent together, in order.
        """
        return replication.spares(self.state, preferred) if self.state.is_leader else []

    def is_transferring(self) -> bool:
        """Whether this leader hands over at the moment, so that a proposal would be refused."""
        return self.state.transfer_to is not None

    def has_tried_transfer(self) -> bool:
        """Returns whether this leader has begun a leadership transfer in its term."""
        return self.state.transfer_since > 0

    def wake(self) -> None:
        """Somebody wants this group: ends a quiesced state, here and on the peers."""
        if self.state.is_quiesced:
            quiesce.wake(self.state)

    def quiesced(self) -> Quiesced | None:
        """In what state the group is quiesced, as far as this replica knows; None: it is awake."""
        state = self.state
        if not state.is_quiesced or state.leader is None:
            return None
        return Quiesced(state.leader, state.term, state.log.last_index)

    def end_back_off(self) -> None:
        """A peer has connected again, or the candidate is gone. Elections may succeed in time now."""
        if self.state.leaderless_terms > QUICK_ELECTIONS:
            self.state.leaderless_terms = 0
            self.state.draw_election_timeout()

    def unreachable(self, node: NodeId) -> None:
        """The connection to this node broke: what was in flight is probably lost. Wakes the group that needs it."""
        if self.state.is_leader:
            if node in self.state.peers:
                quiesce.wake(self.state)
            replication.unreachable(self.state, node)
        elif node == self.state.leader:
            quiesce.wake(self.state)
        elif node == self.state.vote:
            self.end_back_off()

    def forget_progress(self, node: NodeId) -> None:
        """A node has another disk now: what it has acknowledged says nothing about its log any more."""
        state = self.state
        old = state.peers.get(node)
        if old is not None:
            state.close_transfer(old)
            new = state.peers[node] = Progress(Index(state.log.last_index + 1), state.now, old.is_witness)
            new.heard_at, new.is_leaving, new.fill_mark = old.heard_at, old.is_leaving, min(old.fill_mark, 0)

    # ----- output -----

    def has_ready(self) -> bool:
        """Whether `take_ready` would have something."""
        state = self.state
        log = state.log
        return bool(
            log.handed_index < log.last_index
            or state.replicate_pending
            or state.outbox
            or state.outbox_synced
            or (log.committed_handed < log.commit_index and state.installing is None)
            or state.acknowledge_index is not None
            or state.is_hard_state_changed
            or state.is_role_changed
            or state.read_states
            or state.failed_reads
            or (state.pending_reads and state.has_committed_in_term)
            or state.chunk_requests
            or state.closed_transfers
            or state.chunk_writes
            or (state.installing is not None and not state.is_install_handed)
        )

    def take_ready(self) -> Ready:
        """What to do now. May be called again before the writes of earlier ones are done."""
        state = self.state
        log = state.log
        if state.is_leader:
            if state.pending_reads:
                reads.start_round(state)
            if state.replicate_pending:
                replication.replicate(state)
        if state.acknowledge_index is not None:
            self._acknowledge()
        has_committed = log.committed_handed < log.commit_index and state.installing is None
        ready = Ready(
            hard_state=self._hard_state() if state.is_hard_state_changed else None,
            entries=log.take_unhanded() if log.handed_index < log.last_index else _NOTHING,
            messages=state.outbox or _NOTHING,
            messages_after_persist=state.outbox_synced or _NOTHING,
            committed=log.take_committed(state.limits.committed_bytes_max) if has_committed else _NOTHING,
            role_change=self._take_role_change() if state.is_role_changed else None,
            read_states=state.read_states or _NOTHING,
            failed_reads=state.failed_reads or _NOTHING,
            chunk_requests=state.chunk_requests or _NOTHING,
            closed_transfers=state.closed_transfers or _NOTHING,
            chunk_writes=state.chunk_writes or _NOTHING,
            install=self._take_install() if state.installing is not None else None,
            cut_count=log.cut_count,
        )
        state.clear_handed()
        return ready

    # ----- reports on what was taken -----

    def persisted(self, index: Index, term: Term, cut_count: int) -> None:
        """The entries of a Ready are synced; `index` and `term` are those of its last entry.

        Args:
            cut_count: the Ready's. After a later cut, a queued write replaces entries on the disk, even if the log has
                the same ones again. The report of that write or of the next one counts instead.
        """
        state = self.state
        log = state.log
        if cut_count != log.cut_count:
            return
        if index > log.persisted_index:
            log.persisted_index = index
        if state.is_leader:
            replication.persisted(state, index, term)
        elif state.supported_index > log.commit_index:
            support.count(state)

    def applied(self, index: Index) -> None:
        """Everything up to `index` is applied."""
        log = self.state.log
        if index > log.applied_index:
            log.applied_index = index
            self._applied()

    def _applied(self) -> None:
        if self.state.log.bytes > self.state.crowded_bytes:
            retention.drop_old_entries(self.state)

    def snapshot_metadata(self, index: Index) -> SnapshotMetadata:
        """Describes the state after applying up to `index` (an applied one in memory, or the last compacted one)."""
        return retention.snapshot_metadata(self.state, index)

    def configuration_at(self, index: Index) -> Configuration:
        """The configuration in force at an index; where the log that is left begins later, the one in force there."""
        return self.state.membership.at(index)

    def checkpointed(self, index: Index) -> None:
        """A snapshot from the disk can cover the log up to here: memory need not keep it for voters that are away."""
        retention.checkpointed(self.state, index)

    def keep_at_most(self, keep_bytes: int) -> None:
        """Keeps no more than this of the applied log in memory, except what followers still need."""
        retention.keep_at_most(self.state, keep_bytes)

    def retain(self, index: Index | None) -> None:
        """Keeps the entries behind `index` in memory for a reader, within the limit for followers; None: no reader."""
        retention.retain(self.state, index)

    def compact(self, index: Index) -> None:
        """Forgets applied entries up to `index`: a checkpoint covers them. Followers that miss them get a snapshot."""
        retention.compact(self.state, index)

    def supply_chunk(
        self, transfer: int, metadata: SnapshotMetadata, at: int, data: bytes, is_last: bool, keeps_log: bool = False
    ) -> None:
        """Answers a `ChunkRequest`; ignored if the transfer is over. With `keeps_log`, entries may be requested too."""
        snapshot.supply_chunk(self.state, transfer, metadata, at, data, is_last, keeps_log)

    def supply_entries(self, transfer: int, previous_term: Term, entries: list[Entry]) -> None:
        """Answers a `ChunkRequest` for the log, with at least one committed entry."""
        snapshot.supply_entries(self.state, transfer, previous_term, entries)

    def chunks_unavailable(self, transfer: int) -> None:
        """The snapshot of a transfer cannot be read (any more): it starts again with another one."""
        snapshot.chunks_unavailable(self.state, transfer)

    def chunk_stored(self, receipt: int, received: int) -> None:
        """A `ChunkWrite` is kept, or there was no room for it; the snapshot's first `received` bytes are there."""
        snapshot.chunk_stored(self.state, receipt, received)

    def wants_snapshot(self) -> bool:
        """Returns False once the log or a new term has overtaken the chunks that were kept, so they may be deleted."""
        return snapshot.is_wanted(self.state)

    def snapshot_installed(self, metadata: SnapshotMetadata) -> None:
        """`Ready.install` is done and synced."""
        snapshot.installed(self.state, metadata)

    def snapshot_rejected(self, metadata: SnapshotMetadata) -> None:
        """What arrived is damaged: nothing was installed, the leader has to start again."""
        snapshot.rejected(self.state, metadata)

    def status(self) -> Status:
        """A look inside."""
        state = self.state
        log = state.log
        ticks = state.config.election_ticks
        return Status(
            node=state.node,
            role=state.role,
            term=state.term,
            leader=state.leader,
            vote=state.vote,
            first_index=log.first_index,
            last_index=log.last_index,
            persisted_index=log.persisted_index,
            commit_index=log.commit_index,
            applied_index=log.applied_index,
            log_bytes=log.bytes,
            configuration=state.configuration,
            configuration_index=state.membership.index,
            transferring_to=state.transfer_to,
            is_quiesced=state.is_quiesced,
            peers={
                node: PeerStatus(
                    match_index=progress.match_index,
                    synced_index=progress.match_index if progress.synced_index is None else progress.synced_index,
                    next_index=progress.next_index,
                    state=progress.state.name.lower(),
                    is_live=state.is_quiesced or progress.is_live(state.now, ticks),
                    is_caught_up=state.is_quiesced or progress.is_caught_up(state.now, ticks),
                )
                for node, progress in state.peers.items()
            },
        )

    # ----- parts of a Ready -----

    def _hard_state(self) -> HardState:
        state = self.state
        return HardState(state.term, state.vote, state.log.commit_index, state.forgotten_index)

    def _take_role_change(self) -> RoleChange | None:
        state = self.state
        now = (state.role, state.term, state.leader)
        if now == self._announced:
            return None
        self._announced = now
        return RoleChange(*now)

    def _take_install(self) -> SnapshotMetadata | None:
        state = self.state
        if state.is_install_handed:
            return None
        state.is_install_handed = True
        return state.installing

    def _acknowledge(self) -> None:
        state = self.state
        if state.role is _FOLLOWER and state.leader is not None and state.acknowledge_index is not None:
            index, commit = state.acknowledge_index, state.log.commit_index
            hint = commit if commit > index else Index(0)
            state.send_synced(state.leader, AppendResponse(state.term, True, index, hint))
        state.acknowledge_index = None
