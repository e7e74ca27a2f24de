"""All groups of a node: drives their participants, the coordinator of its clients' transactions, and
what the node knows of everybody's logs (docs/internals/protocol.md).

The metadata group is driven like a shard. It has a watermark and a snapshot of its own, and takes no part in
transactions over several shards.

The pure machines in `makoredis.txn` say what to do; here it is done. Invariants:
* After `end_turn` no machine wants anything: what one of them says to another on this node has been heard.
* A request of a client is at most once in progress at a leader. That a later leader does not execute it again is the
  matter of the table of requests (`makoredis.txn.dedup.records`).
"""

from collections.abc import Callable
from random import Random
from typing import Any, Final

from makoredis.base.ids import NodeId, ShardId, Term
from makoredis.base.record import wire_encode
from makoredis.cluster.directory.leaders import SILENT_SECONDS_MIN, Leaders
from makoredis.cluster.directory.slot_migration import Mover, MoveTicket
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.fast_path import FastNode
from makoredis.cluster.group.replica import Roster, ShardReplica
from makoredis.cluster.log.batched_disk import JointDisk
from makoredis.cluster.net.batch_messages import FreezePool, PoolFrozen, RecordBatch
from makoredis.cluster.net.messages import (
    Advance,
    Announced,
    AskReplicas,
    CloseSessions,
    Consensus,
    Interest,
    LastPromise,
    PeerMessage,
    ReadFloor,
    ReplicaCount,
    SessionsClosed,
    ShardSetNews,
    Submitted,
    ToCoordinator,
    ToShard,
    TurnedAway,
)
from makoredis.cluster.sending.long_values import LongValues
from makoredis.cluster.topology.members import wanted_group
from makoredis.cluster.topology.shard_set import METADATA, ShardSet
from makoredis.cluster.transactions.announcer import Announcer
from makoredis.cluster.transactions.freshness import Freshness
from makoredis.cluster.transactions.in_doubt import end_epoch_if_in_doubt
from makoredis.cluster.transactions.replicated import Replicated
from makoredis.cluster.transactions.sessions import ClosedSessions
from makoredis.cluster.transactions.tickets import ANY_ATTEMPT, Logged, Ticket
from makoredis.consensus.messages import Wake, encode_message
from makoredis.consensus.quiesce import is_steady
from makoredis.consensus.types import Configuration
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SlotTable
from makoredis.fastpath.pool import Record
from makoredis.txn.coordinator.attempt import Finished
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.follower import Snapshot
from makoredis.txn.gate import Gate
from makoredis.txn.messages import (
    Answer,
    Commit,
    CoordinatorMessage,
    Fate,
    Part,
    Prepare,
    Query,
    Refusal,
    Refused,
    ShardMessage,
    decode_coordinator_message,
    decode_shard_message,
)
from makoredis.txn.shard.order import stride_for
from makoredis.txn.shard.output import Output, Reply, Turned
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.slot_routing import moved
from makoredis.txn.shard.state import RESOLVE_AFTER_US
from makoredis.txn.watermark.tracker import Knowledge

AUTHORS_KEEP_US = 1_000_000
"""The author of a transaction is known until the snapshot is so far past it: it has been reported by then."""

_WAKE: Final = encode_message(Wake(Term(0)))
"""Restarts the timers of a quiesced replica, in whatever term."""

Program = Callable[[Access], bytes]


class Outside:
    """What the shards need of their node."""

    def __init__(
        self,
        send: Callable[[NodeId, PeerMessage], None],
        receive: Callable[[NodeId, PeerMessage], None],
        flush: Callable[[], None],
        groups: dict[ShardId, ShardReplica],
        peers: Callable[[], list[NodeId]],
        is_connected: Callable[[NodeId], bool],
        disk: JointDisk,
        long_values: LongValues,
        replay: Callable[[Participant, list[Record]], int],
        refuses_writes: Callable[[Keyspace], bool],
        interested: dict[NodeId, float],
    ) -> None:
        self.send = send
        """Has a message sent to another node, or drops it."""
        self.receive = receive
        """Handles a message here."""
        self.flush = flush
        """Has messages leave before the turn's end."""
        self.groups = groups
        """The table of replicas, which the shards fill and the outbox reads."""
        self.peers = peers
        self.is_connected = is_connected
        self.disk = disk
        self.long_values = long_values
        self.replay = replay
        """See `FastNode`."""
        self.refuses_writes = refuses_writes
        """See `Participant.is_refusing`."""
        self.interested = interested
        """See `Outbox.interested`."""


class Shards:
    """The shards of one node."""

    def __init__(
        self, node: NodeId, incarnation: int, slots: SlotMap, outside: Outside, rng: Random, *, uses_fast_path: bool
    ) -> None:
        self.node = node
        self.incarnation = incarnation
        self.slots = slots
        self.send = send = outside.send
        self.peers = outside.peers
        self._outside = outside
        self.rng = rng
        self.knowledge = Knowledge(slots.shards)
        self.authority = self.knowledge.authority
        self.snapshot = Snapshot([], self.knowledge)
        self.definitions = Snapshot([], Knowledge([METADATA], self.authority))
        """Of the metadata group alone."""
        self.coordinator = Coordinator(node, incarnation, self.knowledge)
        self.replicas: dict[ShardId, ShardReplica] = {}
        """Of the shards with keys that are placed on this node."""
        self.groups = outside.groups
        """These and the metadata group's."""
        self.roster = Roster(send)
        self._active: list[ShardReplica] = []
        """Those that have had work since the last turn's end. The rounds of `end_turn` go over these only."""
        self.leaders = Leaders(node, self.groups, self.roster, outside.is_connected)
        self.announcer = Announcer(self.leaders, self.knowledge, outside.peers, send)
        self.mover = Mover(self.replicas, self.submit_own, slots, outside.long_values)
        self.replicated = Replicated(node, self.replicas, self._held, self.leaders.of, send, rng)
        self.sessions = ClosedSessions(self)
        self.fast_path = FastNode(node, self.tell, outside.replay, is_used=uses_fast_path)
        self.freshness = Freshness(self, outside.interested)
        self.set_news: dict[NodeId, ShardSetNews] = {}
        """The last from each peer, for `resizing`."""
        self._removed_versions = 0
        """What replicas that are gone have added to `version`."""
        self.resolve_after_us = RESOLVE_AFTER_US
        """For the participants of this node."""
        self.hold: Callable[[Participant, Prepare], bool] | None = None
        """While values may be on disk: whether a transaction has to wait for some, until `deliver`."""
        self.turn_began = 0.0
        """Monotonic seconds."""
        self._started_us = 0
        """What the wall clock showed when the monotonic one showed 0."""
        self._results: list[Reply | Finished | Logged] = []
        self._turned: list[Ticket] = []
        self._voided: list[Gate] = []
        self.is_round_delayed = False
        """Kept by the scheduler: whether its next group commits wait for clients."""
        self._is_stirred = True
        """Whether another node has said something since the last turn's end, or time has passed."""
        self._ticked_us = 0
        self._facts_seen = 0
        self._has_written = False  # logs, since the last time that everything was performed

    def add(self, replica: ShardReplica) -> None:
        """A group's replica is loaded."""
        self.groups[replica.shard] = replica
        replica.announce()
        if replica.shard != METADATA:
            self.replicas[replica.shard] = replica
            replica.gathering.keeps_clients = len(self.slots.shards) == 1
        self._note_group(replica.shard)
        self._is_stirred = True

    def _note_group(self, shard: ShardId) -> None:
        if shard not in self.leaders.groups:
            self.leaders.groups.add(shard)
            self.sessions.add_shard(shard)

    def remove(self, shard: ShardId) -> None:
        """Stops a shard's replica and forgets it."""
        replica = self.replicas.pop(shard)
        del self.groups[shard]
        self._active = [each for each in self._active if each is not replica]
        replica.stop()
        replica.is_listed = True  # so it is never listed again
        self.roster.replicas = [each for each in self.roster.replicas if each is not replica]
        self._take_ended(replica)
        local = self.snapshot.local.pop(shard)
        self._removed_versions += local.version
        local.space.release()
        self.leaders.quiesced.discard(shard)
        self.announcer.forget(shard)
        self.slots.forget(shard)
        self._is_stirred = True

    def adopt(self, new: ShardSet) -> None:
        """Uses another shard set from now on. The replicas have to be in line with it."""
        snapshot = self.snapshot
        for tombstone in new.tombstones:
            if tombstone.watermark is not None:
                self.knowledge.hear(tombstone.watermark)
                snapshot.floor_ts = max(snapshot.floor_ts, tombstone.watermark.ts)
        self.slots.adopt(new)
        for shard in self.leaders.groups.difference(self.groups, new.replicated()):
            self.leaders.groups.remove(shard)
            self.sessions.forget(shard)
        for shard in new.replicated():
            self._note_group(shard)
        for replica in self.replicas.values():
            replica.gathering.keeps_clients = len(new.shards) == 1
        self._outside.disk.has_several_shards = len(new.shards) > 1
        self.knowledge.change_shards(new.replicated(), new.version)
        self._is_stirred = True

    # -- the directory

    def all_groups(self) -> list[ShardId]:
        """The metadata group and every shard that has replicas, on this node or on others."""
        return sorted(self.leaders.groups)

    def cluster(self) -> Configuration:
        """The committed configuration of the metadata group, whose notes have the placement."""
        metadata = self.groups[METADATA]
        return metadata.core.configuration_at(metadata.applied_index)

    def holds(self, shard: int) -> bool:
        """Whether this node has a shard's data: as a member that is no witness, and not still being filled."""
        return self.snapshot.has(shard) and self._is_data_member(ShardId(shard))

    def _is_data_member(self, shard: ShardId) -> bool:
        members, node = self.replicas[shard].core.state.configuration, self.node
        return node not in members.witnesses and node in members.voters + members.outgoing + members.learners

    def _held(self) -> dict[ShardId, bool]:
        return {shard: self.holds(shard) for shard in self.slots.shards}

    def holders(self, shard: int) -> list[NodeId]:
        """The nodes with a shard's data, ascending. While a replica moves, its target may be among them too early."""
        members = self.members_of(ShardId(shard))
        return sorted(members.members().difference(members.witnesses))

    def members_of(self, shard: ShardId) -> Configuration:
        """A group's members: by its own log if this node holds the data, else by the placement."""
        if self.holds(shard):
            return self.replicas[shard].core.state.configuration
        return wanted_group(self.cluster(), shard)

    def wake(self, shard: ShardId) -> None:
        """A group is about to be used. If it is quiesced, its leader may have gone unnoticed."""
        replica = self.groups.get(shard)
        if replica is not None:
            if replica.core.quiesced() is not None:
                replica.announce()
            replica.core.wake()
        elif self.leaders.rouse(shard):
            for node in self.holders(shard):
                self.send(node, Consensus(shard, _WAKE))

    # -- time

    def set_patience(self, heartbeat_us: int, election_us: int) -> None:
        """Whoever waits for another node waits as long as befits the network that these times were chosen for."""
        self.coordinator.timeouts.resend_after_us = heartbeat_us
        self.coordinator.timeouts.prepare_timeout_us = election_us // 2
        self.resolve_after_us = election_us * 3 // 5
        self.leaders.silent_seconds = max(SILENT_SECONDS_MIN, 4e-6 * heartbeat_us)

    def set_time(self, wall_us: int, now: float) -> None:
        """A turn begins."""
        if not self.time_us:
            self._started_us = wall_us - int(now * 1e6)
        roster = self.roster
        self.turn_began = now
        self.leaders.set_time(now)
        roster.wall_us = wall_us
        roster.time_us = self.coordinator.now_us = self._started_us + int(now * 1e6)
        for replica in roster.replicas:
            replica.set_time()

    @property
    def time_us(self) -> int:
        return self.roster.time_us

    @property
    def wall_us(self) -> int:
        return self.roster.wall_us

    def stir(self) -> None:
        """Has the end of this turn look at every group. For rare events, which may concern any."""
        self._is_stirred = True
        for replica in self.groups.values():
            replica.announce()

    def _refresh(self, replica: ShardReplica) -> None:
        replica.announce()
        replica.set_time()
        participant = replica.participant
        if participant is not None:
            participant.has_lease = replica.has_lease()
            participant.resolve_after_us = self.resolve_after_us
            participant.first_table = self._first_table(replica)
            participant.order.stride = stride_for(self.slots.set.last)

    def _first_table(self, replica: ShardReplica) -> SlotTable | None:
        return None if replica.shard == METADATA else self.slots.first_table

    def tick_cores(self, elapsed: int) -> None:
        self._is_stirred = True
        for replica in self.groups.values():
            if elapsed > 1 and not replica.is_leader and 0 < replica.core.state.election_elapsed <= 4:
                replica.tick(1)  # a quiet node sleeps for two ticks, and both came after the leader was last heard
            replica.tick(elapsed)
        self.announcer.tick(self.turn_began)  # leaves with the heartbeats

    def tick(self) -> None:
        """One heartbeat has passed. If it is much more, this node has not listened, so that is no peer's silence."""
        pause_us = max(0, self.time_us - self._ticked_us - 2 * self.coordinator.timeouts.resend_after_us)
        self._ticked_us = self.time_us
        self.stir()
        self.roster.skew.observe(self.snapshot.ts, self.wall_us)
        for replica in self.groups.values():
            participant = replica.participant
            if participant is not None:
                # Its lease is not looked at for this: that would count as use, and no group would ever fall silent.
                participant.resolve_after_us = self.resolve_after_us
                participant.first_table = self._first_table(replica)
                participant.tick(self.time_us, pause_us)
                participant.clock.notice_set_back(self.wall_us)
                end_epoch_if_in_doubt(replica)
            self.leaders.tick(replica)
        self.leaders.forgive_pause(pause_us / 1e6)
        self.coordinator.suspect(self.leaders.unready())
        self.coordinator.tick(self.time_us, pause_us)
        self.coordinator.forget_authors(self.snapshot.ts - AUTHORS_KEEP_US)
        self.snapshot.absent = {shard for shard in self.replicas if not self._is_data_member(shard)}
        self.snapshot.tick(self.turn_began)
        self.freshness.tick(self.turn_began)
        self.mover.tick()
        if self.mover.wanted_ts > self.knowledge.global_ts:
            self.freshness.want(self.mover.wanted_ts)
        self.replicated.tick()
        self.sessions.tick(self.turn_began)
        self.knowledge.forget()
        self.definitions.knowledge.forget()

    # -- requests of clients

    def submit(self, shard: ShardId, ticket: Ticket, part: Part, program: Program | None = None) -> bool:
        """A transaction of one shard that is led here. False: it is not, or not yet; nothing was done.

        The answer follows in `take_results`, or the ticket in `take_turned`.
        """
        replica = self.groups.get(shard)
        participant = None if replica is None else replica.participant
        if replica is None or participant is None or not replica.is_serving():
            return False
        self._refresh(replica)
        request = RequestRecord(ticket.incarnation, ticket.session, ticket.sequence, ticket.sequence - 1, b"")
        participant.submit(ticket, part, request, ticket.attempt, program)
        return True

    def serving(self, shard: ShardId) -> Participant | None:
        """Who runs transactions of a shard in place; None: it is not led here, or must not now.

        A gate that it hands out may be among `take_voided`; whoever waits there has to ask by `submit` then. The
        answer holds for the requests that have arrived by now.
        """
        replica = self.replicas.get(shard)
        if replica is None:
            return None
        replica.announce()
        return replica.look()

    def leading(self, shard: ShardId) -> Participant | None:
        """The same for what is always logged, and so needs no lease."""
        replica = self.replicas.get(shard)
        if replica is None or not replica.is_serving() or replica.core.is_transferring():
            return None
        replica.announce()
        return replica.participant

    def leader_on(self, space: Keyspace) -> Participant:
        """The participant of this node that executes on a keyspace."""
        for replica in self.groups.values():
            if replica.participant is not None and replica.participant.space is space:
                return replica.participant
        raise AssertionError("the keyspace is not a leader's")

    def take_voided(self) -> list[Gate]:
        """Gates that never open: what was run in place and waits there was taken back, or saw what was."""
        voided, self._voided = self._voided, []
        return voided

    def submit_own(self, shard: ShardId, part: Part) -> None:
        """A transaction of the node itself, which nobody waits for."""
        replica = self.replicas[shard]
        if replica.participant is not None and replica.is_serving():
            replica.announce()
            replica.participant.submit(None, part)

    def has_results(self) -> bool:
        """Whether `take_results`, `take_turned` or `take_voided` has anything."""
        return len(self._results) > 0 or len(self._turned) > 0 or len(self._voided) > 0

    def take_results(self) -> list[Reply | Finished | Logged]:
        """Answers for clients of this node."""
        results, self._results = self._results, []
        return results

    def take_turned(self) -> list[Ticket]:
        """Requests of clients of this node that have to be asked again."""
        turned, self._turned = self._turned, []
        return turned

    # -- peers

    def tell(self, node: NodeId, message: PeerMessage) -> None:
        """Sends to any node. For this one it is a call."""
        if node == self.node:
            self._outside.receive(node, message)
        else:
            self.send(node, message)

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """By type of message, what handles it. `Announced` goes to `hear`."""
        return {
            ToShard: self._to_shard,
            ToCoordinator: self._from_shard,
            Advance: self._advance,
            Interest: self.freshness.register,
            ReadFloor: self.freshness.take_floor,
            LastPromise: self._note_promise,
            AskReplicas: self.replicated.asked,
            ReplicaCount: lambda sender, message: self.replicated.answered(message),
            CloseSessions: self.sessions.asked,
            SessionsClosed: lambda sender, message: self.sessions.answered(message),
            ShardSetNews: self._note_set,
            Submitted: self._submitted,
            TurnedAway: self._turned_away,
            **dict.fromkeys((RecordBatch, FreezePool, PoolFrozen), self._to_pool),
        }

    def _to_shard(self, sender: NodeId, message: ToShard) -> None:
        self.deliver(ShardId(message.shard), decode_shard_message(message.encoded))

    def deliver(self, shard: ShardId, message: ShardMessage) -> None:
        """A message for a shard's leader, of another node or one that was held."""
        self._is_stirred = True
        self._for_shard(shard, message)

    def _from_shard(self, sender: NodeId, message: ToCoordinator) -> None:
        self.coordinator.step(decode_coordinator_message(message.encoded))

    def _advance(self, sender: NodeId, message: Advance) -> None:
        self._is_stirred = True
        self.announcer.asked(sender, message)

    def _note_promise(self, sender: NodeId, message: LastPromise) -> None:
        replica = self.groups.get(ShardId(message.shard))
        if replica is not None:
            replica.succession.hear(sender, message, self.time_us)

    def _note_set(self, sender: NodeId, message: ShardSetNews) -> None:
        self.set_news[sender] = message

    def _submitted(self, sender: NodeId, message: Submitted) -> None:
        ticket = Ticket(self.node, message.incarnation, message.session, message.sequence, message.attempt)
        self._results.append(Reply(ticket, message.results, message.ts))

    def _turned_away(self, sender: NodeId, message: TurnedAway) -> None:
        self._turned.append(Ticket(self.node, message.incarnation, message.session, message.sequence, message.attempt))

    def _to_pool(self, sender: NodeId, message: RecordBatch | FreezePool | PoolFrozen) -> None:
        replica = self.replicas.get(ShardId(message.shard))
        if replica is not None and replica.fast is not None and not replica.is_silent:
            replica.announce()
            replica.fast.step(sender, message)

    def keep_locks(self, now: float) -> None:
        """The coordinator is in the middle of a long run: tells the leaders on other nodes to keep its locks."""
        for number, renewal in self.coordinator.prolong(self._started_us + int(now * 1e6)):
            if self.leaders.of(ShardId(number))[0] != self.node:
                self._to_leader(ShardId(number), renewal)
                self._outside.flush()

    def note_alive(self, node: NodeId) -> None:
        """Another node is working, or a long message of it is under way, so nothing else can come from there."""
        self.coordinator.wait_for(self.leaders.note_alive(node))

    def hear(self, sender: NodeId, message: Announced, since: float) -> None:
        """Takes in watermarks, which came after `since` in monotonic seconds."""
        self._is_stirred = True
        self.knowledge.note_version(message.set_version)
        self.authority.raise_floor(message.authority_floor)
        highest_ts = 0
        for watermark in message.watermarks:
            if watermark.shard not in self.leaders.groups:
                continue  # of a shard that this node has not heard of yet, or knows to be removed
            if watermark.shard == METADATA:
                self.definitions.knowledge.hear(watermark)
            elif self.knowledge.hear(watermark):
                highest_ts = max(highest_ts, watermark.ts)
            self.leaders.hear(sender, watermark, since, is_quiesced=watermark.shard in message.quiesced)
        if highest_ts:
            self._wake_behind(highest_ts)

    def _wake_behind(self, ts: int) -> None:
        """The leaders of shards whose watermark is below another's have to follow it, and show that they are there."""
        for shard in self.leaders.quiesced:
            if shard != METADATA and self.knowledge.watermarks.get(shard, (0, 0))[1] < ts:
                self.wake(shard)

    def turn_away(self, ticket: Ticket) -> None:
        """Has a request asked again, here or elsewhere."""
        self.tell(NodeId(ticket.node), TurnedAway(ticket.incarnation, ticket.session, ticket.sequence, ticket.attempt))

    # -- the turn

    def is_at_rest(self) -> bool:
        """Whether a turn may end without `end_turn` and what follows it: clients have read what was final, if anything.

        It has to be false whenever a machine wants something. Should it ever not be, the next tick makes up for it.
        """
        if self._is_stirred:
            return False
        for replica in self.roster.replicas:
            if not replica.is_at_rest():
                return False
        return not self.coordinator.has_output()

    def end_turn(self) -> None:
        """Performs what the machines want until none of them wants anything."""
        self._find_work()
        for replica in self._active:
            replica.defer_commit()
        self._perform_all()
        while self._find_work():
            self._perform_all()
        if self.freshness.has_readers and self.freshness.keep_up(self.knowledge.logged_ts):
            self._find_work()
            self._perform_all()
        if self._tell_commits():
            self._perform_all()
        for replica in self._active:
            replica.is_active = False
        self._active.clear()
        self._drop_idle()
        self.announcer.flush()
        self._is_stirred = self.snapshot.is_behind or self.definitions.is_behind

    def _drop_idle(self) -> None:
        listed = self.roster.replicas
        for at in range(len(listed) - 1, -1, -1):
            if listed[at].is_idle():
                listed.pop(at).is_listed = False

    def _find_work(self) -> bool:
        """Activates the other replicas that have work by now. Returns whether there are any."""
        if self.knowledge.facts_version != self._facts_seen:  # every leader logs the end of an epoch
            self._facts_seen = self.knowledge.facts_version
            self.stir()
        count = len(self._active)
        for replica in self.roster.replicas:
            if not replica.is_active and not replica.settle_idle():
                self._activate(replica)
        return len(self._active) > count

    def _activate(self, replica: ShardReplica) -> None:
        if not replica.is_active:
            replica.is_active = True
            self._active.append(replica)

    def _perform_all(self) -> None:
        while True:
            while self._perform():
                continue
            # Leaders wait for what is written here, and nobody for what is shown here.
            has_written = self._outside.disk.write_all() or self._has_written
            self._has_written = False
            if not self._follow() and not (has_written and any(replica.has_work() for replica in self._active)):
                return

    def _perform(self) -> bool:
        """One round: what the cores have ready, then what follows from it.

        Returns: whether there has to be another one: a core was given something, or one machine has told another.
        """
        has_done = False
        for replica in self._active:
            had = replica.participant
            replica.perform()
            if replica.participant is not had:
                self._refresh(replica)
            self._take_ended(replica)
        if not any(replica.has_entry() for replica in self._active) and not self.coordinator.has_output():
            # Nothing more of this turn will join what is to be written, and others wait for that.
            self._has_written |= self._outside.disk.write_all()
        for replica in self._active:
            if replica.participant is not None:
                replica.participant.settle()
        self.coordinator.settle()
        for replica in self._active:
            if replica.participant is not None:
                has_done |= replica.propose()
                has_done |= replica.confirm()
                has_done |= self._route(replica, replica.participant.take_output())
        for wanted, _, ts in self.coordinator.wanted:
            self.announcer.want(wanted, ts)
        messages, finished = self.coordinator.take_output()
        depended: object = None
        for number, message in messages:
            if type(message) is Commit and message.vector is not depended:
                depended = message.vector
                self.announcer.depend(message)
            self._to_leader(ShardId(number), message)
        for result in finished:
            if isinstance(result.ticket, MoveTicket):
                self.mover.finished(result)
            else:
                self._results.append(result)
        return has_done or bool(messages)

    def _take_ended(self, replica: ShardReplica) -> None:
        """Takes over what the end of a leadership has left."""
        left = replica.left
        if left is not None:
            replica.left = None
            self._route(replica, left)

    def _follow(self) -> bool:
        """Has the replicas here take in what is chosen elsewhere, and the snapshot show what it may.

        Returns: whether there has to be another round.
        """
        version, has_done = self.knowledge.version, False
        for replica in self._active:
            has_done |= replica.follow()
            if replica.early:
                self._answer_from_log(replica)
        self.snapshot.advance()
        if self.definitions.advance():
            self.authority.note_metadata()
        for shard in self.replicas:  # also while the snapshot stands still, because a shard is down
            self.slots.follow(shard, self.snapshot.local[shard].space)
        return has_done or self.knowledge.version != version

    def _answer_from_log(self, replica: ShardReplica) -> None:
        """Hands out answers to clients of this node that a log has, before its leader knows that they are final."""
        early, replica.early = replica.early, []
        for record_ in early:
            request, others = record_.request, record_.others
            if request is not None and request.incarnation == self.incarnation:
                ticket = Ticket(self.node, self.incarnation, request.session, request.sequence, ANY_ATTEMPT)
                self._results.append(Reply(ticket, request.reply, record_.ts))
            if others is not None and others.incarnation == self.incarnation:
                self._results.append(Logged(others, record_.ts))

    def _tell_commits(self) -> bool:
        has_news = False
        for replica in self._active:
            has_news |= replica.tell_commit()
        return has_news

    def _route(self, replica: ShardReplica, output: Output) -> bool:
        self._voided += output.voided
        for node, answer in output.to_nodes:
            self._to_coordinator(node, answer)
        for target, query in output.to_shards:
            self._to_leader(ShardId(target), query)
        for reply in output.replies:
            if isinstance(reply.ticket, Ticket):
                self.reply(reply.ticket, reply)
        if output.watermark is not None:
            self.announcer.note(output.watermark)
            self.leaders.note(replica.shard, 0.0)  # the tick says whether that is still the latest one
        return bool(output.to_nodes or output.to_shards)

    def reply(self, ticket: Ticket, reply: Reply | Turned) -> None:
        """Hands the answer to a request to its client's node."""
        if not isinstance(reply, Reply):
            self.turn_away(ticket)
        elif ticket.node == self.node:
            self._results.append(reply)
        else:
            name = (ticket.incarnation, ticket.session, ticket.sequence)
            self.send(NodeId(ticket.node), Submitted(*name, reply.results, reply.ts, ticket.attempt))

    def _to_coordinator(self, node: int, answer: CoordinatorMessage) -> None:
        if node == self.node:
            self.coordinator.step(answer)
        else:
            self.send(NodeId(node), ToCoordinator(wire_encode(answer)))

    def _to_leader(self, shard: ShardId, message: ShardMessage) -> None:
        leader, _ = self.leaders.of(shard)
        if shard not in self.replicas and self.slots.set.is_removed(shard):
            self._answer_for_removed(shard, message)
        elif leader == self.node:
            self._for_shard(shard, message)
        elif leader:
            is_sent = type(message) is not Prepare or self.leaders.is_audible(shard)
            self.wake(shard)  # else a quiesced group would not replace a leader that hangs
            if is_sent:
                self.send(NodeId(leader), ToShard(shard, wire_encode(message)))

    def _answer_for_removed(self, shard: ShardId, message: ShardMessage) -> None:
        """All that a removed shard has committed is below `W`, so nobody is undecided about it."""
        if isinstance(message, Prepare):
            self._to_coordinator(message.coordinator, Refused(message.id, shard, 0, Refusal.MOVED, moved([])))
        elif isinstance(message, Query):
            self._for_shard(ShardId(message.shard), Answer(message.id, shard, Fate.ABORTED, 0, [], []))

    def _for_shard(self, shard: ShardId, message: ShardMessage) -> None:
        replica = self.replicas.get(shard)
        participant = None if replica is None else replica.participant
        if replica is not None and participant is not None:
            hold = self.hold
            if hold is not None and type(message) is Prepare and hold(participant, message):
                return
            self._refresh(replica)
            self._activate(replica)  # now, so that its entry is written together with those of the other participants
            if type(message) is Prepare and message.is_independent:
                participant.is_refusing = self._outside.refuses_writes(participant.space)
            participant.step(message)
            if type(message) is Commit:
                self.announcer.participating(shard, message)
        elif isinstance(message, Prepare):
            self._to_coordinator(message.coordinator, Refused(message.id, shard, 0, Refusal.NOT_SERVING))

    # -- what is to be known of it

    def version(self) -> int:
        """Counts transactions that changed something here, in all shards."""
        return self._removed_versions + sum(local.version for local in self.snapshot.local.values())

    def is_gathering(self) -> bool:
        """Whether an entry of a shard, or a round, waits for something that no event may end."""
        return any(replica.is_gathering() for replica in self.roster.replicas) or self.is_round_delayed

    def gather(self, now: Callable[[], float]) -> None:
        """Ends the wait of entries that have waited for long enough."""
        for replica in self.roster.replicas:
            if replica.gathering.is_on:
                replica.gather(now())

    def is_idle(self) -> bool:
        """Whether all shards are quiesced, and nothing here waits for time to pass."""
        return len(self.leaders.quiesced) >= len(self.groups) and self.is_steady()

    def progress_mark(self) -> int:
        """Returns a number that changes when a log grows, here or elsewhere, or a role changes."""
        mark = self.knowledge.highest_ts + self.roster.role_changes
        for replica in self.groups.values():
            mark += replica.core.state.log.last_index
        return mark

    def is_steady(self) -> bool:
        """Whether each group is quiesced or only exchanges heartbeats, and nothing here waits for time to pass."""
        if len(self.coordinator) or self.sessions.untold_count():
            return False
        for replica in self.groups.values():
            participant, state = replica.participant, replica.core.state
            if state.is_quiesced != (replica.shard in self.leaders.quiesced) or not is_steady(state):
                return False
            if participant is not None and (
                participant.owes_answers()
                or participant.is_busy()
                or participant.prepared
                or participant.has_entry()
                or participant.waiting_count()
            ):
                return False
        return self.snapshot.ts >= self.knowledge.global_ts
