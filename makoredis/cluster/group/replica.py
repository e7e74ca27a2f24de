"""One replica of a shard or of the metadata group: its consensus core, its log, and, while it leads, the
participant that executes (`makoredis.txn.shard.participant`).

While another node leads, what is chosen goes to the shard's replica in the node's snapshot
(`makoredis.txn.follower`). A leadership takes that replica's place there, runs ahead of the snapshot on the same
keyspace, and in the end takes back what the snapshot does not show.
"""

from collections.abc import Callable
from math import inf
from random import Random
from typing import Final

from makoredis.base import console
from makoredis.base.clock import Skew
from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.uptime import uptime_seconds
from makoredis.cluster.group.fast_path import FastReplica
from makoredis.cluster.group.succession import Succession
from makoredis.cluster.log.log_owner import ENTRY_TRANSACTIONS_WAIT, Disk, Host, LogOwner
from makoredis.cluster.net.messages import PeerMessage
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.cluster.stored.page_store import PageStore
from makoredis.cluster.topology.members import set_version_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import Outgoing, RoleChange
from makoredis.consensus.messages import AppendRequest, Message
from makoredis.consensus.raft import Raft
from makoredis.consensus.reads import has_recent_quorum
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import Configuration, Entry, EntryKind, Role, SnapshotMetadata, decode_configuration
from makoredis.data.keyspace import Database
from makoredis.storage.log import ShardLog
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import EntryPayload, TransactionRecord, decode_payload
from makoredis.txn.follower import Snapshot
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.output import Output, Turned
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.recovery import recover
from makoredis.txn.shard.slot_migration import Program
from makoredis.txn.shard.slot_routing import with_handovers

HOLD_FACTOR: Final = 2
"""An entry waits for places to be fixed for so many times as long as that usually takes."""
HOLD_US_MAX: Final = 8000
"""But no longer: it may have writes of this shard alone."""
ENTRIES_PER_SECOND: Final = 3000
WINDOW_ENTRIES_MAX: Final = 16
"""With a slow disk, a node's shards together may propose at that rate during one sync, because each entry costs CPU
time. But at most this many entries of a shard wait for the disks."""
UNWRITTEN_ENTRIES_MAX: Final = 4096
UNWRITTEN_BYTES_MAX: Final = 32 * 1024 * 1024
"""A leader's own disk may lag this far behind the entries that its followers commit. Then it proposes no more."""
_NORMAL: Final = EntryKind.NORMAL
_CONFIGURATION: Final = EntryKind.CONFIGURATION


class Roster:
    """The replicas of one node that may have work. A turn looks at these and no others."""

    def __init__(self, send: Callable[[NodeId, PeerMessage], None]) -> None:
        self.send = send
        self.replicas: list[ShardReplica] = []
        self.time_us = 0
        """The wall clock as it would be had nobody set it since the start."""
        self.wall_us = 0
        self.skew = Skew()
        self.role_changes = 0
        """Of all replicas, since the start."""
        self.is_archived = False
        """Whether timestamps have to follow real time closely."""
        self.slow_sync_seconds = 0.0
        """The time of the last write if the node's disk is slow, and otherwise 0."""
        self.take_over_us = 0
        """The `time_us` at which a new leader that waits may take over."""
        self.now: Callable[[], float] = uptime_seconds
        self.tick_seconds = inf
        self.tick_due = inf
        """When the cores have to be told of the time again, by `now`. The node keeps these three fields."""

    def late_ticks(self) -> int:
        """Reads the clock, and returns how many ticks have passed that the cores do not know of."""
        late = self.now() - self.tick_due
        return 0 if late < 0 else 1 + int(late / self.tick_seconds)

    def advance_wall(self, wall_us: int) -> None:
        """Within a turn: a request that came after its start must not get an earlier timestamp."""
        self.wall_us = wall_us
        for replica in self.replicas:
            participant = replica.participant
            if participant is not None:
                participant.wall_ahead_us = wall_us - participant.now_us


class ShardReplica(LogOwner):
    """Drives one shard's core."""

    def __init__(
        self,
        shard: ShardId,
        core: Raft,
        log: ShardLog,
        disk: Disk,
        send: Callable[[ShardId, list[Outgoing]], None],
        host: Host,
        roster: Roster,
        snapshot: Snapshot,
        program: Program,
        rng: Random,
        make_fast: Callable[[LogOwner], FastReplica] | None = None,
        pages: PageStore | None = None,
    ) -> None:
        super().__init__(shard, core, log, disk, send, host)
        self.roster = roster
        self.is_listed = False
        """Whether it is on the roster."""
        self.snapshot = snapshot
        self.program = with_handovers(program)
        self.rng = rng
        self.clock_offset_us = 0
        """Two nodes' clocks may differ by this much. A new leader waits up to so long (`succession`)."""
        self.succession = Succession(roster.send)
        self.is_synchronous = False
        self.logs_singly = False
        """Whether each transaction gets an entry of its own, because several were too large for one lately."""
        self.is_volatile = False
        """Durability `memory`: transactions are final without an entry."""
        self.participant: Participant | None = None
        self.fast: FastReplica | None = None
        """None in the metadata group, and after `stop`."""
        self.left: Output | None = None
        """What the end of a leadership has left: gates that never open, and tickets that it will not answer."""
        self.early: list[TransactionRecord] = []
        """What is chosen and depends on no other shard, where this replica may be the first to know."""
        self.undone_count = 0
        """Requests that were rolled back because a leadership ended."""
        self.reads_by_quorum = False
        """Whether a lease is never enough to answer."""
        self.set_version = 0
        """Of the latest shard set that is committed in this log."""
        self.is_silent = False
        """Whether it ignores its group: it is stopped, or must not take part yet (`hosting`)."""
        self.is_unreplayed = False
        """Whether the start has left out the replay of its log. It then votes, but takes no new entry, and only
        `hosting.replay` applies the old ones."""
        self.is_active = False
        """Whether the end of this turn includes it (`Shards.end_turn`)."""
        self.pages = pages
        self._held_since_us = 0
        """When the next entry began to wait for places that are not fixed; 0: it does not."""
        self._refused_us = 0
        """It is the turn in which the log refused the next entry, when all earlier ones were committed."""
        self._rounds: dict[int, tuple[Participant, int]] = {}
        """By number, whose rounds a quorum was asked for (`makoredis.txn.shard.held`)."""
        self._round_count = 0
        self._payload: bytes | None = None
        """An entry that the core would not take yet."""
        self._chosen: list[Entry] = []
        """What a follower is still to take in."""
        if make_fast is not None:
            self.fast = make_fast(self)

    def announce(self) -> None:
        """Puts it on the roster. To be called before anything is asked of its core or its participant."""
        if not self.is_listed:
            self.is_listed = True
            self.roster.replicas.append(self)
            self.set_time()

    def set_time(self) -> None:
        """Gives its participant the time of the turn."""
        participant, roster = self.participant, self.roster
        if participant is not None:
            participant.now_us, participant.wall_ahead_us = roster.time_us, roster.wall_us - roster.time_us
            # Whoever waits there for something may run at any time; whoever asks anew has this looked at.
            participant.has_lease = participant.owes_answers() and self.has_lease()

    def is_idle(self) -> bool:
        """Behind a turn's end: whether nothing can happen here before it is announced again."""
        participant = self.participant
        if self.unwritten or self.gathering.is_on or not self.is_at_rest():
            return False
        if participant is None:
            return not self.is_leader
        return participant.pending.is_settled() and not participant.owes_answers() and not participant.has_entry()

    def _written(self, last: Entry | None, cut_count: int, messages: list[Outgoing]) -> None:
        self.announce()
        super()._written(last, cut_count, messages)

    def note_configuration(self, committed: Configuration) -> None:
        """Takes note of the shard set in a configuration, before anything that follows it in the log takes effect."""
        version = set_version_of(committed)
        if self.shard != METADATA and version > self.set_version:
            self.set_version = version
            self.snapshot.knowledge.note_version(version)
            if self.participant is not None:
                self.participant.set_version = version

    def is_blank(self) -> bool:
        """Whether it knows no members and has never taken part in its group."""
        status = self.core.status()
        return not status.term and not status.configuration.members()

    def stop(self) -> None:
        """The replica is being destroyed. Whoever waits for its leader is in `left`."""
        self._stand_down()
        self.is_leader, self.is_silent = False, True
        self.fast = None  # it refers to this replica, and the cycle would keep the log in memory

    def new_loader(self, metadata: SnapshotMetadata, blob: bytes) -> ShardLoader:
        """For a checkpoint that the leader sends."""
        space = self.snapshot.local[self.shard].space
        return ShardLoader(self.shard, space.empty_like(), blob, metadata.index)

    def give_up_state(self) -> list[Database]:
        """Leaves this replica without keys and behind the node's snapshot, so that nothing reads it. Returns the keys.

        `take_state` has to follow.
        """
        old, contents = self._following(), list[Database]()
        empty = Replica(self.shard, old.space.empty_like())
        empty.space.note_uses_like(old.space)
        empty.index, empty.version = old.index, old.version
        self.snapshot.local[self.shard] = empty
        for database in old.space.by_id:
            if database.size:
                contents.append(Database(database.id))
                database.exchange(contents[-1])
        old.space.release()
        return contents

    def take_state(self, loader: ShardLoader, metadata: SnapshotMetadata) -> None:
        """Such a checkpoint takes the place of what is here."""
        self.note_configuration(metadata.configuration)
        old = self._following()
        new = loader.replica(self.snapshot.knowledge)
        new.space.note_uses_like(old.space)
        new.version += old.version
        # A checkpoint may begin before what this node's other shards show, and hold the rest in undecided transactions.
        new.advance_to(self.snapshot.ts, self.snapshot.knowledge)
        self.snapshot.local[self.shard] = new
        old.space.release()
        self.applied_index, self.is_unreplayed = metadata.index, False
        self.log_size.clear()
        self._log(f"installed a snapshot from the leader, up to entry {metadata.index}")

    def _log(self, text: str) -> None:
        console.log("info", f"shard {self.shard}: {text}")

    def is_witness(self) -> bool:
        """Whether this replica votes and keeps no data."""
        status = self.core.status()
        return status.node in status.configuration.witnesses

    def is_serving(self) -> bool:
        """Whether transactions may begin here now."""
        participant = self.participant
        return participant is not None and participant.is_serving and self._payload is None

    def is_settled(self) -> bool:
        """Whether this replica leads, and a majority has the first entry of its leadership.

        The core is asked too: after it has stepped down, the participant remains until the next `perform`.
        """
        state = self.core.state
        is_leading = state.role is Role.LEADER and state.term == self.term
        return is_leading and self.participant is not None and self.participant.is_serving

    def transfer_leadership(self, node: NodeId) -> None:
        """Hands over. What was executed in this turn goes before.

        Raises: NotLeader, Busy, ClientError.
        """
        self.propose()
        self.core.transfer_leadership(node)

    def is_unchosen(self) -> bool:
        """Whether an entry of this leader is still to be chosen."""
        return self.participant is not None and self.participant.proposals.has_entries()

    def is_confirmed(self) -> bool:
        """Whether its watermark is the shard's latest. That of a new leader is not yet, nor of one that has hung."""
        return self.is_settled() and has_recent_quorum(self.core.state)

    def has_lease(self) -> bool:
        """Returns whether no other node can lead at this moment. Every lease read is granted here.

        It reads the clock, so the answer holds for every request that has arrived, even after a pause within a turn.
        """
        core = self.core
        late_ticks = 0 if core.state.is_only_voter else self.roster.late_ticks()
        return core.lease_valid(True, late_ticks) and not core.is_transferring()

    def is_leaseless(self) -> bool:
        """Whether waiting for a lease is futile: leases are off, shorter than a tick, or ended by a failed transfer."""
        is_off = self.reads_by_quorum or self.core.state.promise_ticks <= 1
        return is_off or (self.core.state.is_lease_spoiled and not self.core.is_transferring())

    def step(self, sender: NodeId, message: Message) -> None:
        self.announce()
        if not self.is_silent and not (self.is_unreplayed and self._may_extend_log(message)):
            super().step(sender, message)

    def _may_extend_log(self, message: Message) -> bool:
        """With new entries, a replica that has yet to replay would fill its memory, and might be handed the lead."""
        return type(message) is AppendRequest and message.previous_index <= self.core.state.log.last_index

    def tick(self, elapsed: int) -> None:
        """So many ticks of the core have passed."""
        self.announce()
        state = self.core.state
        if state.heard_at >= state.now or not state.now:
            self.succession.silent_since = self.now()
        self.core.tick(elapsed)
        if self.fast is not None:
            self.fast.tick()

    def look(self) -> Participant | None:
        """The participant if transactions may run in place now: nobody else can have been elected."""
        return self.participant if self.is_serving() and self.has_lease() else None

    def is_gathering(self) -> bool:
        """Whether an entry waits for something that no event may end: turns have to go on."""
        if self._held_since_us:
            return True
        if not self.gathering.is_on or self.participant is None:
            return False
        return self.is_commit_deferred or self.participant.has_entry()

    def gather(self, now: float) -> None:
        """Ends the wait of the next entry if it has been long enough. A follower has none."""
        if self.participant is None:
            self.gathering.end()
        elif self.gathering.is_on:
            self.gathering.look(self.participant.turn_count(), now)

    def has_entry(self) -> bool:
        """Whether there is something to be proposed, now or later."""
        return self.participant is not None and self.participant.has_entry()

    def has_work(self) -> bool:
        """Whether there is something to be performed or proposed."""
        return self.core.has_ready() or self.has_entry()

    def is_at_rest(self) -> bool:
        """Whether neither the core nor the participant wants anything, or not yet."""
        if self.core.has_ready() or (self.fast is not None and self.fast.is_stirred):
            return False
        participant = self.participant
        if participant is None:
            return not self.is_commit_deferred and not self.is_leader
        if participant.held.is_wanted or not participant.output.is_empty():
            return False
        if self.gathering.is_on:
            return participant.turn_count() < ENTRY_TRANSACTIONS_WAIT
        if self._payload is not None or participant.has_entry():
            return self._is_window_full(participant)
        return not self.is_commit_deferred

    def settle_idle(self) -> bool:
        """Does what a turn's end has to do for a replica with nothing under way. Returns whether that was all."""
        participant = self.participant
        if self.unwritten or self.gathering.is_on:
            return False
        if participant is None:
            return not self.is_leader and self.is_at_rest()
        if participant.pending.request_count:
            return False
        participant.settle()
        return self.is_at_rest()

    def perform(self) -> None:
        """Does everything that the core has ready."""
        while self.core.has_ready():
            self._perform(self.core.take_ready())
        fast = self.fast
        if fast is not None:
            fast.is_stirred = False
        is_due = self.is_leader and self.participant is None and self.applied_index >= self._serves_from
        if is_due and not self.is_unreplayed and (fast is None or fast.is_prepared()) and self._may_take_over():
            self._take_over()

    def _may_take_over(self) -> bool:
        roster = self.roster
        due_us = self.succession.due_us(self, self._following(), self.clock_offset_us)
        if due_us > roster.time_us and not roster.time_us < roster.take_over_us < due_us:
            roster.take_over_us = due_us
        return due_us <= roster.time_us

    def defer_commit(self) -> None:
        """At the end of a turn, before anything else: among several clients the next entry is near, and followers hear
        with it what is chosen now."""
        if not self.is_commit_deferred and self.participant is not None and self.participant.pending.request_count > 1:
            self.is_commit_deferred = True
            self.core.defer_commit(True)

    def tell_commit(self) -> bool:
        """Behind everything else: if no entry is near after all, followers hear of it by itself. Returns whether there
        is anything to tell."""
        if not self.is_commit_deferred or self.gathering.is_on:
            return False
        if self.participant is not None and self.participant.has_entry():
            return False
        self.is_commit_deferred = False
        self.core.defer_commit(False)
        return self.core.has_ready()

    def propose(self) -> bool:
        """Has what was executed since the last call written to the log. Returns whether there was anything."""
        participant = self.participant
        if self.is_volatile and participant is not None and participant.is_serving:
            has_entry = participant.has_entry()
            if has_entry:
                participant.finalise_unlogged()
            return has_entry
        if participant is None or self._is_window_full(participant):
            return False
        if self.gathering.is_on and participant.turn_count() < ENTRY_TRANSACTIONS_WAIT:
            return False
        if (participant.order.unfixed_count or self._held_since_us) and self._holds_entry(participant):
            return False
        try:
            if self._payload is None:
                self._payload = participant.take_entry(self.logs_singly)
                if self._payload is None:
                    return False
            index = self.core.propose(self._payload)
        except Retryable:
            return False  # again in the next turn, unless the leadership is lost until then
        except ClientError:
            if self._awaits_answers(participant):
                return False
            # Other shards may depend on what was executed. It is void when the leadership is over, and only then.
            self.is_overfull = True
            self.core.give_up()
            return True
        self._payload = None
        self.gathering.end()
        participant.proposed(index)
        if self.fast is not None and self.fast.executed:
            self.fast.proposed()
        return True

    def _awaits_answers(self, participant: Participant) -> bool:
        """Returns whether a group's only voter stays its leader for now, although its log has refused an entry.

        A retry would repeat a write whose reply is not logged. Such writes are answered in the turn of their commit.
        """
        if not self.core.state.is_only_voter:
            return False
        now_us = self.roster.time_us
        self._refused_us = 0 if participant.proposals.has_entries() else self._refused_us or now_us
        return self._refused_us in (0, now_us)

    def _is_window_full(self, participant: Participant) -> bool:
        """Returns whether the next entry waits, and so grows, until this disk or a majority has an earlier one."""
        if self.unwritten == 0:
            return False
        if self.unwritten >= UNWRITTEN_ENTRIES_MAX or self.disk.queued_bytes > UNWRITTEN_BYTES_MAX:
            return True
        return min(self.unwritten, participant.proposals.entry_count()) >= self._window()

    def _window(self) -> int:
        """Returns how many entries may wait for the disks. More than one pays where a missed sync costs much time.

        The only replica of an only shard begins all syncs itself, so it misses none.
        """
        seconds = self.roster.slow_sync_seconds
        if not seconds or (self.gathering.keeps_clients and self.core.state.is_only_voter):
            return 1
        return max(2, min(WINDOW_ENTRIES_MAX, int(seconds * ENTRIES_PER_SECOND) // len(self.snapshot.local)))

    def _holds_entry(self, participant: Participant) -> bool:
        """Whether the next entry waits for transactions that are about to get their timestamps, so that a round of
        all coordinators shares one entry. It does not wait for coordinators that are far away."""
        order, now_us = participant.order, self.roster.time_us
        if order.unfixed_count and order.agreement_us < HOLD_US_MAX and participant.has_entry():
            self._held_since_us = self._held_since_us or now_us
            if now_us - self._held_since_us < min(HOLD_FACTOR * order.agreement_us, HOLD_US_MAX):
                return True
        self._held_since_us = 0
        return False

    def propose_empty(self) -> None:
        """Appends an entry that changes nothing, unless the log has uncommitted entries."""
        participant = self.participant
        if participant is not None and participant.is_serving and self.applied_index == self.core.status().last_index:
            self.core.propose(encode_payload(EntryPayload(participant.epoch, participant.closed_ts, [])))

    def confirm(self) -> bool:
        """Asks a quorum whether this replica still leads, if somebody waits for that. Returns whether it was asked."""
        participant = self.participant
        if participant is None or not participant.held.is_wanted:
            return False
        try:
            self.core.read_index(self._round_count + 1, self.roster.late_ticks())
        except Retryable:
            return False  # again in the next turn, unless the leadership is lost until then
        self._round_count += 1
        self._rounds[self._round_count] = (participant, participant.held.ask())
        return True

    def _confirmed(self, ready: Ready) -> None:
        """Hands on what a quorum has said."""
        for context in ready.failed_reads:
            self._rounds.pop(context)[0].held.is_wanted = True
        for state in ready.read_states:
            participant, number = self._rounds.pop(state.context)
            if participant is self.participant:
                participant.confirmed(number)

    def _perform(self, ready: Ready) -> None:
        if ready.role_change is not None or ready.install is not None:
            self.follow()
        if ready.role_change is not None:
            self._change_role(ready.role_change)
        self._carry_out(ready)
        if ready.committed and not self.is_unreplayed:
            self.take_committed(ready.committed)
        if ready.read_states or ready.failed_reads:
            self._confirmed(ready)

    def _change_role(self, change: RoleChange) -> None:
        was_leader, old_term = self.is_leader, self.term
        self.roster.role_changes += 1
        if change.leader is not None and (self.leader is None or change.term != old_term):
            self.leaders_seen += 1
        self.term = change.term
        self.leader = change.leader
        self.knows_early = False
        self.is_leader = change.role is Role.LEADER
        if was_leader and (not self.is_leader or self.term != old_term):
            self._stand_down()
        if self.is_leader and (not was_leader or self.term != old_term):
            self._serves_from = self.core.status().last_index
            self.elections_won += 1
            self.succession.elected_us = self.roster.time_us
        if was_leader or self.term != old_term:
            self.succession.report(self, self.clock_offset_us, self.roster.time_us)
        if self.fast is not None:
            self.fast.change_role()

    def _stand_down(self) -> None:
        """What was executed and not chosen is forgotten; whether it is chosen after all, the next leader finds out."""
        if self.participant is not None:
            self.succession.led = (self.participant.epoch, self.participant.clock.last)
            self.undone_count += self.participant.pending.request_count
            self.snapshot.local[self.shard], tickets = self.participant.step_down()
            output, left = self.participant.take_output(), self.left or Output()
            left.voided += output.voided
            left.replies += [Turned(ticket) for ticket in tickets]
            self.left = left
        self.participant = None
        self._payload, self._held_since_us, self._refused_us = None, 0, 0

    def _first_ts(self) -> int:
        """For a new leader's clock: at least what its predecessors have promised."""
        return max(self.roster.wall_us, self.succession.clock_ts())

    def _recover(self) -> Participant:
        knowledge = self.snapshot.knowledge
        return recover(self._following(), self.term, knowledge, self.program, self.rng, self._first_ts())

    def _take_over(self) -> None:
        participant = self._recover()
        participant.clock.skew = self.roster.skew
        participant.is_synchronous = self.is_synchronous
        participant.set_version = self.set_version
        self.participant = self.snapshot.local[self.shard] = participant
        if self.fast is not None:
            self.fast.repropose(participant)

    def _following(self) -> Replica:
        replica = self.snapshot.local[self.shard]
        assert isinstance(replica, Replica)
        return replica

    def take_committed(self, entries: list[Entry]) -> None:
        """Takes the next committed entries. A follower applies them in `follow`."""
        for entry in entries:
            if entry.kind == _CONFIGURATION:
                self.note_configuration(decode_configuration(entry.payload))
        participant = self.participant
        if participant is None:
            self._chosen += entries
            if self.is_leader:
                self.follow()  # to take over
            return
        self.applied_index = entries[-1].index
        before = participant.pending.request_count
        participant.chosen(self.applied_index)
        if self.fast is not None:
            self.fast.applied(entries, is_serving=participant.is_serving)
        answered = before - participant.pending.request_count
        if len(participant.order.places) == 0 and self._window() == 1:  # an entry waits for places anyway
            self.gathering.answered(answered, participant.turn_count())
        self.core.applied(self.applied_index)
        self._measure()

    def follow(self) -> bool:
        """Takes in what another leader had chosen. That can wait until what the leader waits for is written.

        Returns: whether the core wants anything then.
        """
        if not self._chosen:
            return False
        chosen, self._chosen = self._chosen, []
        replica = self._following()
        for entry in chosen:
            if entry.kind == _NORMAL:
                payload = decode_payload(entry.payload)
                replica.take(entry.index, payload, self.snapshot.knowledge)
                if self.fast is not None and self.fast.pool.records:
                    self.fast.committed(payload)
                if self.knows_early:
                    self.early += [each for each in payload.transactions if each.cross is None]
                self.snapshot.knowledge.advance(self.shard, payload.epoch, payload.closed_ts)
        replica.index = self.applied_index = chosen[-1].index
        self.core.applied(self.applied_index)
        return self.core.has_ready()
