"""The second world: what drives the shards in the server, on real consensus cores, simulated disks and a bad network.

Nothing is modelled here but the network, the disks, and time: `cluster.shards.Shards` and
`cluster.replica.ShardReplica` are the server's own. A crash loses what was not synced; of a write under way all or
nothing is on the disk.
"""

from collections.abc import Callable
from random import Random
from typing import Any

from makoredis.base.clock import Skew
from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.base.levels import LEVEL_MAX
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.batched_disk import JointDisk
from makoredis.cluster.group.log_owner import Host, nothing
from makoredis.cluster.group.quiescence import Quiescence
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.batch_messages import BatchedRequest, RequestOptions, Submit
from makoredis.cluster.net.messages import (
    Announced,
    Clock,
    CloseSessions,
    Consensus,
    PeerMessage,
    decode_peer_message,
    encode_peer_message,
)
from makoredis.cluster.shards import Outside, Shards
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.loading import load_replica
from makoredis.cluster.tickets import ANY_ATTEMPT, Logged, Ticket
from makoredis.consensus.core import CoreConfig, Limits, Outgoing
from makoredis.consensus.messages import decode_message, encode_message
from makoredis.consensus.raft import Raft
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import Configuration, EntryKind, HardState, SnapshotMetadata
from makoredis.data.keyspace import Keyspace
from makoredis.storage.log import load_hard_states, load_log
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.entries import decode_payload
from makoredis.txn.messages import Part
from makoredis.txn.shard.output import Reply
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.replica import Replica as TxnReplica
from tests.sim.rows import Rows
from tests.sim.txn.disk import SimulatedDisk
from tests.sim.txn.in_place import ask_again
from tests.sim.txn.keepers import EarlyCheckpointer, Keeper, open_table, sweep
from tests.sim.txn.machines import Machines
from tests.sim.txn.workload import contents, program
from tests.sim.txn.world import EPOCH_US, Options, Violation, World

CLIENTS_INCARNATION = 1
"""See `Client._request`."""
CORE_TICK_US = 10_000
ELECTION_TICKS = 10
LIMITS = Limits(log_bytes_keep=2_000, log_bytes_max=100_000_000, snapshot_chunk_bytes=500)
"""Where there are checkpoints, little of the log stays in memory, so that those who were away need snapshots, and those
are in many pieces."""
STALENESS_SECONDS = 0.25
"""What statements on quiesced groups have to keep up with: one each 50 ms."""


class _Clock:
    """Simulated time as the disk wants it."""

    def __init__(self, world: World) -> None:
        self.world = world

    def after(self, delay_us: int, action: Callable[[], None]) -> None:
        self.world.at(delay_us, action)


class Replica(ShardReplica):
    """With the machines under test."""

    def __init__(self, machines: Machines, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.machines = machines

    def _recover(self) -> Participant:
        wall_us = self._first_ts()
        machines, knowledge = self.machines, self.snapshot.knowledge
        leader = machines.participant
        return machines.recover(self._following(), self.term, knowledge, self.program, self.rng, wall_us, leader)

    def follow(self) -> bool:
        chosen, is_early = self._chosen, self.knows_early
        wants_more = super().follow()
        if self.machines.is_log_enough and is_early:
            payloads = [decode_payload(entry.payload) for entry in chosen if entry.kind == EntryKind.NORMAL]
            self.early = [each for payload in payloads for each in payload.transactions]
        return wants_more

    def _measure(self) -> None:
        """Whether nodes are far apart is the options' to say."""

    def _log(self, text: str) -> None:
        """Nobody reads it."""


NO_LONG_VALUES: Any = None
"""No value here is long enough to be sent ahead."""


class SimulatedShards(Shards):
    """Clients have the same names on all nodes, so that any node answers from a log whoever waits."""

    world: "ClusterWorld"

    def holders(self, shard: int) -> list[NodeId]:
        """There is no metadata group to say it."""
        return self.world.members(shard)

    def _follow(self) -> bool:
        """There are no jobs here, so slots move within the turn."""
        has_done = super()._follow()
        return self.mover.proceed(self.coordinator, LEVEL_MAX) or has_done

    def _answer_from_log(self, replica: ShardReplica) -> None:
        own, self.incarnation = self.incarnation, CLIENTS_INCARNATION
        super()._answer_from_log(replica)
        self.incarnation = own


class Process(Host):
    """One node's life: its shards, its disk, and turns whenever something has arrived."""

    def __init__(self, world: "ClusterWorld", id: int, skew_us: int) -> None:
        self.world = world
        self.id = id
        self.skew_us = skew_us
        self.slow_us = 0
        self.is_cut = False
        self.rng = Random(world.rng.random())
        self.keeping = Random(f"checkpoints of node {id}, {world.seed}")
        self.rows = Rows(f"node {id}")
        self.incarnation = 0
        self.start()

    # -- life

    def start(self) -> None:
        """The process begins, with what is on its disk."""
        world = self.world
        self.is_up = True
        self.is_stopped = False
        self.arrived: list[Callable[[], object]] = []
        """What has come while it was stopped."""
        self.stopped_at = 0.0
        """When it was, while it finds that."""
        self.incarnation += 1
        self.disk = SimulatedDisk(self)
        self.joint_disk = JointDisk(self.disk, nothing)
        self.core_ticked_us = world.now_us
        slots = SlotMap(world.options.shards)
        if not world.options.moves_slots:
            slots.first_table = None  # type: ignore[assignment]  # names of keys say their shard, whatever their slot
        incarnation = self.incarnation * 100 + self.id
        self.quiescence = Quiescence(NodeId(self.id), STALENESS_SECONDS)
        self.skipped_ticks = 0
        """In a row, for want of anything to do."""
        self.said = 0
        """Messages."""
        outside = Outside(
            self._send, self.receive, nothing, {},
            lambda: [NodeId(node.id) for node in world.nodes if node is not self],
            lambda node: True, self.joint_disk, NO_LONG_VALUES, lambda participant, records: 0,
            lambda space: world.is_refusing(), {},
        )  # fmt: skip
        self.shards = SimulatedShards(NodeId(self.id), incarnation, slots, outside, Random(0), uses_fast_path=False)
        self.shards.world = world
        self.shards.roster.reports_clocks = world.options.reports_clocks
        self.held = [shard for shard in slots.shards if self.id in world.members(shard)]
        self._use(world.machines)
        self.shards.resolve_after_us = world.options.resolve_after_us
        self.shards.sessions.tell_seconds = 0.05
        self.keepers: list[Keeper] = []
        for shard in self.held:
            self.shards.add(self._load(shard))
        self.shards.adopt(slots.set)
        self.set_time()

    def _use(self, machines: Machines) -> None:
        """Has the machines under test take the places of the server's own."""
        shards = self.shards
        knowledge = shards.knowledge = shards.announcer.knowledge = machines.knowledge(shards.slots.shards)
        knowledge.held = self.held  # type: ignore[attr-defined]  # for mutations
        shards.snapshot = machines.snapshot([TxnReplica(shard, Keyspace()) for shard in self.held], knowledge)
        shards.snapshot.patience_seconds = self.world.options.patience_seconds
        patience_us = shards.coordinator.timeouts.give_up_after_us
        shards.coordinator = machines.coordinator(self.id, shards.incarnation, knowledge, patience_us)

    def transfer_snapshots(self, shard: ShardId, ready: Ready) -> None:
        self.keepers[self.held.index(shard)].snapshots.perform(ready)

    def _load(self, shard: ShardId) -> ShardReplica:
        members = Configuration(voters=tuple(self.world.members(shard)))
        table = open_table(self.rows, shard, SnapshotMetadata(Index(0), Term(0), members))
        snapshot, knowledge = self.shards.snapshot, self.shards.knowledge
        snapshot.local[shard] = load_replica(self.rows, table, Keyspace(), knowledge, lambda text: None)
        sweep(self.rows, table)
        loaded = load_log(self.rows, shard)
        self.rows.write(loaded.sweep_ops)
        options = self.world.options
        config = CoreConfig(
            NodeId(self.id),
            members,
            election_rule=options.election_rule,
            election_ticks=ELECTION_TICKS,
            quiesce_ticks=options.quiesce_ticks,
            limits=LIMITS if options.checkpoints else Limits(),
        )
        hard_state = load_hard_states(self.rows).get(shard, HardState())
        core = Raft(config, Random(self.rng.random()), hard_state, loaded.entries, table.checkpoint.metadata)
        core.expect_far(options.is_far)
        offset_us = 2 * self.world.options.skew_us
        replica = Replica(
            self.world.machines,
            shard,
            core,
            loaded.log,
            self.joint_disk,
            self._send_consensus,
            self,
            self.shards.roster,
            self.shards.snapshot,
            program,
            Random(0),
        )
        replica.writes_directly, replica.clock_offset_us = True, offset_us
        replica.roster.skew = Skew(offset_us)
        replica.now = lambda: self.world.now_us / 1e6
        replica.succession.tick_seconds = CORE_TICK_US / 1e6
        replica.is_synchronous = self.world.options.is_synchronous
        for entry in loaded.entries:
            replica.log_size.count(entry)
        replica.log_size.cut(table.checkpoint.index)
        replica.applied_index = table.checkpoint.index
        kind = EarlyCheckpointer if self.world.machines.is_checkpoint_early else ShardCheckpointer
        self.keepers.append(Keeper(replica, self.rows, table, self.keeping, kind))
        return replica

    def crash(self) -> None:
        self.is_up = self.is_stopped = False
        self.arrived.clear()
        self.disk.crash()

    # -- what the simulation looks at

    @property
    def coordinator(self) -> Any:
        return self.shards.coordinator

    @property
    def snapshot(self) -> Any:
        return self.shards.snapshot

    @property
    def participants(self) -> dict[int, Participant]:
        return {
            shard: replica.participant
            for shard, replica in self.shards.replicas.items()
            if replica.participant is not None
        }

    def wall_us(self) -> int:
        return EPOCH_US + self.world.now_us + self.skew_us

    # -- turns

    def set_time(self) -> None:
        elapsed = (self.world.now_us - self.core_ticked_us) // CORE_TICK_US
        if elapsed:
            self.core_ticked_us += elapsed * CORE_TICK_US
            self.shards.tick_cores(elapsed)
        self.shards.set_time(self.wall_us(), self.world.now_us / 1e6)

    def tick(self) -> None:
        if self.is_stopped:
            return
        if self.shards.is_idle() and self.skipped_ticks < self.world.options.skipped_ticks:
            self.skipped_ticks += 1
            return
        self.skipped_ticks = 0
        self.set_time()
        self.shards.tick()
        self.world.count_many("straggler", sum(len(local.stragglers()) for local in self.snapshot.local.values()))
        for keeper in self.keepers:
            for event in keeper.tick(self.world.options.checkpoints):
                self.world.count(event)
        self._state()
        self.flush()

    # -- quiesced groups

    @property
    def cores(self) -> dict[ShardId, Raft]:
        return {shard: replica.core for shard, replica in self.shards.replicas.items()}

    def _state(self) -> None:
        now = self.world.now_us / 1e6
        if self.quiescence.is_due(now):
            quiesced = self.quiescence.state(self.cores, now)
            self.world.count_many("quiesced", len(quiesced))
            for peer in self.shards.peers() if quiesced else []:
                self._send(peer, Clock(self.wall_us(), quiesced))

    def came_since(self) -> float:
        """What is being received came after this."""
        return self.stopped_at or self.world.now_us / 1e6

    def stated(self, sender: NodeId, message: Clock) -> None:
        """A node says which groups are quiesced there."""
        self.shards.stir()
        now = self.world.now_us / 1e6
        for shard, at in self.quiescence.hear(sender, message.quiesced, self.cores, now, self.came_since()).items():
            self.shards.leaders.note_quiesced(shard, at)
            late_us = self.slow_us + 10 * self.world.options.delay_us  # what a message may take comes on top
            self.world.check_stated(self.shards.replicas[shard], at - late_us / 1e6)
        for group in message.quiesced:
            if group.leader == sender:
                self.shards.leaders.hear_quiesced(sender, group, self.came_since())

    def lost(self, node: "Process") -> None:
        """The connection to a node broke."""
        self.shards.stir()
        for core in self.cores.values():
            core.unreachable(NodeId(node.id))
            core.wake()

    def deliver(self, action: Callable[[], object]) -> None:
        """Has something done now, as a turn of its own, or when the process goes on."""
        if self.is_stopped:
            self.arrived.append(action)
        elif self.is_up:
            self.set_time()
            action()
            self.flush()

    def go_on(self) -> None:
        """The process was stopped, and finds what has come meanwhile, in any order."""
        self.is_stopped = False
        arrived, self.arrived = self.arrived, []
        self.rng.shuffle(arrived)
        for action in arrived:
            self.deliver(action)
        self.stopped_at = 0.0

    def wait_longer(self) -> None:
        """Participants have the patience that the options say."""
        self.shards.resolve_after_us = self.world.options.resolve_after_us

    def begin(self, ticket: Any, parts: dict[int, Part], **options: Any) -> None:
        """A client of this node begins a transaction over several shards."""
        self.deliver(lambda: self.world.coordinate(self, ticket, parts, **options))

    def flush(self) -> None:
        """The end of a turn."""
        before = self.snapshot.ts
        is_at_rest = self.shards.is_at_rest() and not self.shards.has_results()
        state = self._said_and_done() if is_at_rest else ()
        if is_at_rest:
            self.shards.stir()  # so a replica is found that has work and did not announce it
        self.shards.end_turn()
        results, turned, voided = self.shards.take_results(), self.shards.take_turned(), self.shards.take_voided()
        if is_at_rest:
            self.world.count("at rest")
            if results or turned or voided or self._said_and_done() != state:
                raise Violation(f"node {self.id}: the end of a turn is left out that is none")
        for result in results:
            for each in self._each_of(result) if isinstance(result, Logged) else [result]:
                self.world.result(self, each)
        ask_again(voided)
        if self.snapshot.ts != before:
            self.world.check_snapshot(self, before)
        self.world.check_knowledge(self, self.shards.knowledge)
        for replica in self.shards.replicas.values():
            self.world.check_replica(self, replica)

    def _each_of(self, found: Logged) -> list[Reply]:
        answers = found.answers
        return [
            Reply(Ticket(self.id, answers.incarnation, session, sequence, ANY_ATTEMPT), reply, found.ts)
            for session, sequence, reply in zip(answers.sessions, answers.sequences, answers.replies)
        ]

    def _said_and_done(self) -> tuple[int, ...]:
        """What the end of a turn may change."""
        replicas = self.shards.replicas.values()
        logs = [replica.core.state.log.last_index for replica in replicas]
        return self.said, self.snapshot.ts, *logs, *(replica.applied_index for replica in replicas)

    # -- network

    def _send(self, node: NodeId, message: PeerMessage) -> None:
        world = self.world
        self.said += 1
        receiver = world.node_of(node)
        world.transmit(self, receiver, self._receive, receiver, encode_peer_message(message))  # type: ignore[arg-type]

    def _send_consensus(self, shard: ShardId, messages: list[Outgoing]) -> None:
        for node, message in messages:
            self._send(node, Consensus(shard, encode_message(message)))

    def _receive(self, receiver: "Process", raw: bytes) -> None:
        message = decode_peer_message(raw)
        receiver.set_time()
        if isinstance(message, Consensus):
            replica = receiver.shards.replicas[ShardId(message.shard)]
            replica.step(NodeId(self.id), decode_message(message.encoded))
        elif isinstance(message, Clock):
            receiver.stated(NodeId(self.id), message)
        else:
            receiver.receive(NodeId(self.id), message)

    def receive(self, sender: NodeId, message: Any) -> None:
        """As the node's inbox and the server's leader do."""
        shards = self.shards
        if isinstance(message, Announced):
            shards.hear(sender, message, self.came_since())
        elif isinstance(message, Submit):
            [sent], replica = message.requests, shards.groups.get(message.shard)
            ticket = Ticket(sender, message.incarnation, sent.session, sent.sequence, sent.attempt)
            is_current = replica is not None and replica.term == message.term
            if not (is_current and shards.submit(message.shard, ticket, sent.options.part)):
                shards.turn_away(ticket)
        else:
            if isinstance(message, CloseSessions):
                shards.stir()
            shards.receivers()[type(message)](sender, message)


class ClusterWorld(World):
    """Processes instead of nodes; nobody but the cores decides who leads, and what is chosen."""

    nodes: list[Process]  # type: ignore[assignment]

    def __init__(self, seed: int, options: Options, machines: Machines) -> None:
        self.seed = seed
        self.clock = _Clock(self)
        self.node_ids = range(1, options.nodes + 1)
        self.asked: dict[tuple[int, int], int] = {}
        """Tickets by session and sequence."""
        self.terms: dict[tuple[int, int], int] = {}
        """Who led, by shard and term."""
        self.chosen: dict[tuple[int, int], int] = {}
        """The term of what was chosen, by shard and index."""
        self.led_us: dict[int, dict[int, int]] = {}
        """By shard and term, when it was seen to be led first."""
        self.chosen_us: dict[int, dict[int, int]] = {}
        """By shard and index, when it was seen to be chosen first."""
        self.breaks = Random(f"breaks {seed}")
        super().__init__(seed, options, machines)
        self.groups = {}
        if options.reconfigure_every_us:
            self._again(options.reconfigure_every_us, self._reconfigure)
        if options.hand_over_every_us:
            self._again(options.hand_over_every_us, self._hand_over)
        if options.stop_every_us:
            self._again(options.stop_every_us, self._stop)

    def make_node(self, id: int) -> Process:
        return Process(self, id + 1, self.rng.randint(-self.options.skew_us, self.options.skew_us))

    def members(self, shard: int) -> list[NodeId]:
        """The nodes that a shard begins on."""
        count, factor = self.options.nodes, self.options.factor or self.options.nodes
        return sorted(NodeId((shard * 2 + each) % count + 1) for each in range(factor))

    def node_of(self, id: int) -> Process:
        return self.nodes[id - 1]

    def _elect(self, group: Any) -> None:
        """The cores do."""

    def end_session(self, node: Any, session: int) -> None:
        """A client is gone: its node tells all shards, or the node's next process does."""
        self.count("session over")
        self._ended.add(session, session)
        node.deliver(lambda: node.shards.sessions.add(1, session, session))

    def _tell_all_ended(self) -> None:
        for node in self.nodes:
            self._tell_of(node)

    def _tell_of(self, node: Process) -> None:
        for first, last in self._ended:
            node.shards.sessions.add(1, first, last)

    # -- clients

    def submit(self, client: Any, ticket: Any, shard: int, part: Part, request: RequestRecord) -> None:
        process: Process = client
        self.asked[request.session, request.sequence] = ticket
        process.deliver(lambda: self._ask(process, shard, part, request))

    def _ask(self, process: Process, shard: int, part: Part, request: RequestRecord) -> None:
        leader, term = process.shards.leaders.of(ShardId(shard))
        is_first = self.is_first(request)
        name = (request.incarnation, request.session, request.sequence)
        number = self.asked[name[1:]]
        attempt = self.attempts.get(number, 0) + 1
        if leader == process.id:
            if is_first and self._gather(process, number, shard, part, request):
                self.count("gathered")
            elif is_first and self._in_place(process, number, shard, part, request):
                self.count("in place")
            else:
                self.attempts[number] = attempt
                process.shards.submit(ShardId(shard), Ticket(process.id, *name, attempt), part)
        elif leader:
            process.shards.wake(ShardId(shard))
            self.attempts[number] = attempt
            sent = BatchedRequest(*name[1:], attempt, 0, 2, [], RequestOptions([], None, 0, False, False, part))
            process._send(NodeId(leader), Submit(shard, term, name[0], 0, [sent]))

    def _run_gathered(self, node: Any, incarnation: int, shard: int) -> None:
        gathered = self._gathered.pop((node.id, incarnation, shard))
        if node.is_up and not node.is_stopped and node.incarnation == incarnation:
            node.deliver(lambda: self._together(node, shard, gathered))

    def _serving(self, node: Any, shard: int) -> Participant | None:
        process: Process = node
        return process.shards.serving(ShardId(shard))

    def result(self, process: Process, result: Any) -> None:
        if isinstance(result, Reply):
            ticket = result.ticket
            assert isinstance(ticket, Ticket)
            number = self.asked.get((ticket.session, ticket.sequence))
            if number is None or ticket.attempt not in (ANY_ATTEMPT, self.attempts.get(number)):
                return
            self.count_many("answered from a log", ticket.attempt == ANY_ATTEMPT and number in self.tickets)
            result = Reply(number, result.results, result.ts)
        if result.ticket in self.tickets:
            self.at(0, self._tell, result)

    def _tell(self, result: Any) -> None:
        if result.ticket in self.tickets:
            self.tickets[result.ticket](result)

    # -- faults

    def _kill(self, node: Any) -> None:
        if self.is_calm or not node.is_up:
            return
        self.count("crash")
        node.crash()
        for other in self.nodes:
            if other is not node and self.breaks.random() < 0.5:  # else nobody notices but by its silence
                self.at(self.breaks.randint(0, 5_000), other.deliver, lambda other=other: other.lost(node))
        self.at(self.rng.randint(10_000, 400_000), self._restart, node)

    def _stop(self) -> None:
        """A process is stopped for a while, longer than a lease or not."""
        if self.is_calm:
            return
        node = self.rng.choice(self.nodes)
        if node.is_up and not node.is_stopped:
            self.count("stop")
            node.is_stopped, node.stopped_at = True, self.now_us / 1e6
            self.at(self.rng.randint(10_000, 400_000), self._go_on, node)
        self._again(self.options.stop_every_us, self._stop)

    def _go_on(self, node: Process) -> None:
        if node.is_stopped:
            node.go_on()

    def _arrive(self, sender: Any, receiver: Any, incarnation: int, call: Any, arguments: tuple[Any, ...]) -> None:
        if receiver.is_stopped and receiver.incarnation == incarnation and self.hears(sender, receiver):
            receiver.deliver(lambda: call(*arguments))
        else:
            super()._arrive(sender, receiver, incarnation, call, arguments)

    def calm(self) -> None:
        for node in self.nodes:
            self._go_on(node)
        super().calm()

    def _restart(self, node: Any) -> None:
        if not node.is_up:
            node.start()
            self._tell_of(node)

    # -- members and leaders

    def _leading(self, shard: int) -> Replica | None:
        """Who believes that it leads a shard, in the latest term."""
        running = [node for node in self.holders(shard) if node.is_up and not node.is_stopped]
        replicas = [node.shards.replicas[ShardId(shard)] for node in running]
        leaders = [replica for replica in replicas if replica.is_leader]
        return max(leaders, key=lambda replica: replica.term, default=None)  # type: ignore[return-value]

    def _reconfigure(self) -> None:
        """A node loses its vote or its place in a shard, or gets one; the leader may be the one that goes."""
        shard = self.rng.choice(self.shards)
        leader = self._leading(shard)
        if leader is not None:
            configuration = leader.core.status().configuration
            target = self._everybody(configuration) if self.is_calm else self._drawn(configuration)
            if self._change(leader, configuration, target):
                self.count("change of members")
        self._again(50_000 if self.is_calm else self.options.reconfigure_every_us, self._reconfigure)

    def _change(self, leader: Replica, configuration: Configuration, target: Configuration) -> bool:
        """Has the leader change the members. Returns whether it does; somebody may not have caught up yet."""
        if target == configuration:
            return False
        try:
            leader.announce()
            leader.core.propose_configuration(target)
        except (Retryable, ClientError):
            return False
        return True

    def _drawn(self, configuration: Configuration) -> Configuration:
        """Each node goes up or down a step, or stays; a majority of all keeps its vote."""
        voters, learners = [], []
        for node in map(NodeId, self.rng.sample(self.node_ids, len(self.node_ids))):
            step = self.rng.choice([-2, -1, 0, 0, 0, 1, 1])
            rank = 2 if node in configuration.voters else 1 if node in configuration.learners else 0
            rank = min(2 if rank else 1, max(0, rank + step))
            if rank == 2:
                voters.append(node)
            elif rank == 1:
                learners.append(node)
        missing = self.options.nodes // 2 + 1 - len(voters)
        for node in [node for node in configuration.voters if node not in voters][: max(0, missing)]:
            voters.append(node)
            if node in learners:
                learners.remove(node)
        return Configuration(voters=tuple(sorted(voters)), learners=tuple(sorted(learners)))

    def _everybody(self, configuration: Configuration) -> Configuration:
        """On the way to all nodes having a vote again: learners first."""
        known = {*configuration.voters, *configuration.learners}
        strangers = [NodeId(node) for node in self.node_ids if node not in known]
        if strangers:
            return Configuration(configuration.voters, learners=tuple(sorted({*configuration.learners, *strangers})))
        if not configuration.learners:
            return configuration
        promoted = self.rng.choice(configuration.learners)
        learners = tuple(node for node in configuration.learners if node != promoted)
        return Configuration(tuple(sorted([*configuration.voters, promoted])), learners=learners)

    def _hand_over(self) -> None:
        """A leadership goes to another node in order."""
        leader = self._leading(self.rng.choice(self.shards))
        if leader is not None:
            voters = [node for node in leader.core.status().configuration.voters if node != leader.leader]
            if voters:
                try:
                    leader.announce()
                    leader.core.transfer_leadership(self.rng.choice(voters))
                    self.count("hand-over")
                except (Retryable, ClientError):
                    self.count("refused hand-over")
        if not self.is_calm:
            self._again(self.options.hand_over_every_us, self._hand_over)

    # -- checks

    def check_replica(self, process: Process, replica: ShardReplica) -> None:
        """One leader per term; everybody applies the same."""
        if replica.is_leader:
            self.led_us.setdefault(replica.shard, {}).setdefault(replica.term, self.now_us)
        if replica.is_leader and self.terms.setdefault((replica.shard, replica.term), process.id) != process.id:
            raise Violation(f"shard {replica.shard}: two leaders in term {replica.term}")
        index = replica.applied_index
        if index >= max(1, replica.log.base_index):  # below it while a snapshot is being installed
            self.chosen_us.setdefault(replica.shard, {}).setdefault(index, self.now_us)
            term = replica.log.terms.term_at(index)
            if self.chosen.setdefault((replica.shard, index), term) != term:
                raise Violation(f"shard {replica.shard}: two entries are chosen at {index}")

    def check_stated(self, replica: ShardReplica, at: float) -> None:
        """A quiesced follower has what was chosen when its leader is said to have led, and nobody else led then."""
        state = replica.core.quiesced()
        if state is None:
            return
        self.count("stated")
        later = [at_us for term, at_us in self.led_us.get(replica.shard, {}).items() if term > state.term]
        missed = [at_us for index, at_us in self.chosen_us[replica.shard].items() if index > state.last_index]
        if min([*later, *missed], default=self.now_us) < 1e6 * at - 1:
            raise Violation(f"shard {replica.shard}: node {replica.core.status().node} believes in a former leader")

    def leader_of(self, shard: int) -> Participant:
        leaders = [node for node in self.nodes if shard in node.participants]
        serving = [node.participants[shard] for node in leaders if node.participants[shard].is_serving]
        if len(leaders) != 1 or len(serving) != 1:
            raise Violation(f"shard {shard}: led by {[node.id for node in leaders]}")
        return serving[0]

    def check_rest(self) -> None:
        super().check_rest()
        for shard in self.shards:
            nodes = self.holders(shard)
            digests = {str(sorted(contents(node.snapshot.local[shard].space).items())) for node in nodes}
            assert len(digests) == 1
