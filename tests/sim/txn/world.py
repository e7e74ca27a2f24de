"""Nodes, shards' logs, network and faults in one thread. Time is microseconds and jumps from event to event.

Replication is modelled, not run: a shard has one log; an entry is chosen some time after it was proposed, unless its
leader is cut off. When a leadership ends, an arbitrary part of what is not chosen survives, and is chosen with
the next election. A leader that is cut off goes on believing in itself without lease until it hears of its successor.
"""

import heapq
from collections.abc import Callable, Hashable
from random import Random
from typing import Any

from makoredis.base.record import wire_decoder, wire_encode
from makoredis.txn.coordinator.attempt import Finished
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.dedup.sessions import Interval, Intervals
from makoredis.txn.entries import decode_payload
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Aborted, Commit, Committed, Message, Part, Prepared, Proposed, Refused
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.output import Reply
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.state import RESOLVE_AFTER_US
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.txn.checkpoints import Capture, Saved
from tests.sim.txn.in_place import Waiter, ask_again, is_alone, run_elsewhere, run_in_place, run_together, wait_at
from tests.sim.txn.machines import Group, Machines
from tests.sim.txn.options import Options
from tests.sim.txn.workload import contents, independent, is_ring_whole, program, total

LEASE_US = 60_000
TICK_US = 5_000
ANNOUNCE_EVERY = 10
EPOCH_US = 1_000_000_000
"""Time begins here, so that clocks can be behind."""

_decode_message = wire_decoder(Message)


Gathered = tuple[Hashable, Part, RequestRecord]
"""A request that waits a moment, and its ticket."""


class Violation(Exception):
    """The protocol broke a promise."""


class Node:
    """What one process has in memory."""

    def __init__(self, world: "World", id: int, skew_us: int) -> None:
        self.world = world
        self.id = id
        self.skew_us = skew_us
        self.is_up = False
        self.is_cut = False
        self.slow_us = 0
        """How much later than others it handles what arrives."""
        self.incarnation = 0
        self.disk = {shard: Saved() for shard in world.shards}
        self.captures: dict[int, Capture] = {}
        self.start()

    def start(self) -> None:
        world = self.world
        self.is_up = True
        self.incarnation += 1
        self.ticks = 0
        self.knowledge = world.machines.knowledge(world.shards)
        replicas = [saved.load(shard, self.knowledge) for shard, saved in self.disk.items()]
        self.snapshot = world.machines.snapshot(replicas, self.knowledge)
        self.snapshot.patience_seconds = world.options.patience_seconds
        self.captures.clear()
        self.participants: dict[int, Participant] = {}
        self.watermarks: dict[int, Any] = {}
        self.coordinator = world.machines.coordinator(self.id, self.incarnation * 100 + self.id, self.knowledge)
        self.coordinator.tick(self.wall_us())

    def wall_us(self) -> int:
        return EPOCH_US + self.world.now_us + self.skew_us

    def tick(self) -> None:
        self.ticks += 1
        for shard, participant in self.participants.items():
            participant.has_lease = self.world.has_lease(shard, self)
            participant.tick(self.wall_us())
            if self.ticks % ANNOUNCE_EVERY == 0 and shard in self.watermarks:
                self.world.announce(self, self.watermarks[shard])
            if self.world.is_calm and participant.two_phase.is_in_doubt():
                self.world.end_epoch(shard, participant.epoch)
        self.coordinator.tick(self.wall_us())
        self.snapshot.tick(self.world.now_us / 1e6)
        self.checkpoint()
        self.flush()

    def begin(self, ticket: Hashable, parts: dict[int, Part], **options: Any) -> None:
        """A client of this node begins a transaction over several shards."""
        self.coordinator.now_us = self.wall_us()
        self.world.coordinate(self, ticket, parts, **options)
        self.flush()

    def wait_longer(self) -> None:
        """Participants have the patience that the options say."""
        for participant in self.participants.values():
            participant.resolve_after_us = self.world.options.resolve_after_us

    def lead(self, shard: int, epoch: int, log: list[bytes]) -> None:
        """This node is elected, and has had this log chosen."""
        self.step_down(shard)
        self.feed(shard, log, len(log))
        world = self.world
        replica = self.snapshot.local[shard]
        participant = world.machines.recover(
            replica, epoch, self.knowledge, program, Random(0), self.wall_us(), world.machines.participant
        )
        participant.is_synchronous = world.options.is_synchronous
        participant.resolve_after_us = world.options.resolve_after_us
        self.participants[shard] = self.snapshot.local[shard] = participant
        self.flush()

    def step_down(self, shard: int) -> None:
        """This node hears that it does not lead any more."""
        participant = self.participants.pop(shard, None)
        if participant is not None:
            self.snapshot.local[shard], _ = participant.step_down()
            ask_again(participant.take_output().voided)
            self.watermarks.pop(shard, None)

    def feed(self, shard: int, log: list[bytes], chosen: int) -> None:
        """A follower hears what is chosen."""
        replica = self.snapshot.local[shard]
        assert isinstance(replica, Replica)
        for index in range(replica.index + 1, chosen + 1):
            replica.take(index, decode_payload(log[index - 1]), self.knowledge)
        self.flush()

    def checkpoint(self) -> None:
        """Goes on with checkpoints under way, and now and then begins one."""
        rng = self.world.rng
        for shard, local in self.snapshot.local.items():
            capture = self.captures.get(shard)
            self.world.count_many("straggler", len(local.stragglers()))
            if capture is None:
                if rng.random() < self.world.options.checkpoints and local.is_whole:
                    self.captures[shard] = Capture(shard, local, self.disk[shard])
            elif capture.is_over(local):
                del self.captures[shard]
            elif self._proceed(capture):
                self.world.count("checkpoint" if capture.before is None else "increment")
                del self.captures[shard]

    def _proceed(self, capture: Capture) -> bool:
        is_done = capture.proceed(self.world.rng)
        if not is_done and self.world.rng.random() < 0.3:
            capture.write_some(self.disk[capture.shard], self._known(capture))
        return is_done and capture.write(self.disk[capture.shard], self._known(capture))

    def _known(self, capture: Capture) -> Knowledge:
        """What a checkpoint may count as known."""
        knowledge = self.knowledge
        if self.world.machines.is_checkpoint_early:
            knowledge = Knowledge(self.world.shards)
            knowledge.learn([fact for facts in self.knowledge.closed.values() for fact in facts])
            knowledge.raise_global(capture.rows_ts)
            capture.is_early = True
        return knowledge

    def flush(self) -> None:
        """Performs what the machines want until none wants anything."""
        for participant in self.participants.values():
            participant.settle()
        self.coordinator.settle()
        for shard, participant in self.participants.items():
            participant.now_us = self.wall_us()
            payload = participant.take_entry()
            if payload is not None:
                participant.proposed(self.world.propose(self, shard, participant.epoch, payload))
            if participant.held.is_wanted:
                self.world.confirm(self, participant, participant.held.ask())
            output = participant.take_output()
            for node, answer in output.to_nodes:
                self.world.send(self, node, answer)
            for target, query in output.to_shards:
                self.world.send_to_leader(self, target, query)
            for reply in output.replies:
                self.world.answered(self, reply)
            ask_again(output.voided)
            if output.watermark is not None:
                self.watermarks[shard] = output.watermark
                self.world.announce(self, output.watermark)
        self.world.want(self, self.coordinator.wanted, 1 << 62)
        messages, finished = self.coordinator.take_output()
        for shard, message in messages:
            if type(message) is Commit:
                self.world.want(self, message.vector, message.ts)
            self.world.send_to_leader(self, shard, message)
        for result in finished:
            self.world.finished(result)
        before = self.snapshot.ts
        if self.snapshot.advance():
            self.world.check_snapshot(self, before)
        self.world.check_knowledge(self, self.knowledge)


class World:
    """Everything, and the queue of what happens next."""

    def __init__(self, seed: int, options: Options, machines: Machines) -> None:
        self.rng = Random(seed)
        self.options = options
        self.machines = machines
        self.now_us = 0
        self.is_calm = False
        self.statistics: dict[str, int] = {}
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._sequence = 0
        self.tickets: dict[Hashable, Callable[[Any], None]] = {}
        self._known: dict[tuple[tuple[int, int], int], tuple[int, int]] = {}
        self.attempts: dict[Hashable, int] = {}
        """How often each ticket's request was asked: the answer to the last attempt counts."""
        self._asked: dict[int, int] = {}
        self._gathered: dict[tuple[int, int, int], list[Gathered]] = {}
        """Writes that wait to be run together, by node, its incarnation and shard."""
        self._joined: dict[tuple[int, int, int, bool], list[Gathered]] = {}
        """The same for leaders on other nodes, reads and writes apart."""
        self.joins = Random(f"joins {seed}")
        self.choices = Random(f"choices {seed}")
        self._session = 0
        self._ended = Intervals()
        """Sessions that are over."""
        self._told: set[tuple[int, int]] = set()
        """By shard, those of which it keeps nothing."""
        self.deaf: set[tuple[int, int]] = set()
        """(from, to): nothing arrives."""
        self.shards = range(1, options.shards + 1)
        self.groups = {shard: Group(shard) for shard in self.shards}
        self.nodes = [
            Node(self, id, self.rng.randint(-options.skew_us, options.skew_us)) for id in range(options.nodes)
        ]
        for node in self.nodes:
            self.at(self.rng.randint(0, TICK_US), self._tick, node)
        for group in self.groups.values():
            self.at(0, self._elect, group)
        if options.crash_every_us:
            self._again(options.crash_every_us, self._crash)
        if options.cut_every_us:
            self._again(options.cut_every_us, self._cut)
        if options.deafen_every_us:
            self._again(options.deafen_every_us, self._deafen)
        if options.jump_every_us and options.skew_us:
            self._again(options.jump_every_us, self._jump)
        self.rng.choice(self.nodes).slow_us = options.slow_us

    # -- time

    def at(self, delay_us: int, call: Callable[..., None], *arguments: Any) -> None:
        self._sequence += 1
        heapq.heappush(self._queue, (self.now_us + delay_us, self._sequence, call, arguments))

    def run_until(self, until_us: int) -> None:
        while self._queue and self._queue[0][0] <= until_us:
            self.now_us, _, call, arguments = heapq.heappop(self._queue)
            call(*arguments)
        self.now_us = until_us

    def count(self, name: str) -> None:
        self.statistics[name] = self.statistics.get(name, 0) + 1

    def count_many(self, name: str, many: int) -> None:
        self.statistics[name] = self.statistics.get(name, 0) + many

    def _tick(self, node: Node) -> None:
        if node.is_up:
            node.tick()
        self.at(TICK_US, self._tick, node)

    # -- network

    def _delay(self) -> int:
        return 100 + int(self.rng.expovariate(1 / self.options.delay_us))

    def transmit(self, sender: Node, receiver: Node, call: Callable[..., None], *arguments: Any) -> None:
        """Calls at the receiver: later, twice, or never."""
        copies = 1
        if sender is not receiver and not self.is_calm:
            if self.rng.random() < self.options.loss:
                return
            copies += self.rng.random() < self.options.duplication
        for _ in range(copies):
            late_us = self.rng.randint(0, receiver.slow_us) if receiver.slow_us and not self.is_calm else 0
            self.at(self._delay() + late_us, self._arrive, sender, receiver, receiver.incarnation, call, arguments)

    def _arrive(
        self, sender: Node, receiver: Node, incarnation: int, call: Callable[..., None], arguments: tuple[Any, ...]
    ) -> None:
        is_cut = sender is not receiver and not self.hears(sender, receiver)
        if receiver.is_up and receiver.incarnation == incarnation and not is_cut:
            call(*arguments)
            receiver.flush()

    def hears(self, sender: Node, receiver: Node) -> bool:
        """Whether what one sends arrives at the other."""
        return not (sender.is_cut or receiver.is_cut or (sender.id, receiver.id) in self.deaf)

    def send(self, sender: Node, node: int, message: Any) -> None:
        self.transmit(sender, self.nodes[node], self._deliver, self.nodes[node], None, wire_encode(message))

    def send_to_leader(self, sender: Node, shard: int, message: Any) -> None:
        is_computed = self.options.misses_commits and type(message) is Commit and bool(message.effects)
        if is_computed and shard == message.effects[-1][0] and not self.is_calm:
            return
        group = self.groups[shard]
        believed = [node.id for node in self.nodes if shard in node.participants]
        target = group.leader
        if believed and (target is None or self.rng.random() < 0.2):
            target = self.rng.choice(believed)
        if target is not None:
            receiver = self.nodes[target]
            sent = (sender, receiver, self._deliver, receiver, shard, wire_encode(message))
            if type(message) is Commit and self.options.commit_delay_us and self.choices.random() < 0.3:
                self.at(self.choices.randint(0, self.options.commit_delay_us), self.transmit, *sent)
            else:
                self.transmit(*sent)

    def _deliver(self, node: Node, shard: int | None, raw: bytes) -> None:
        message = _decode_message(raw)
        if shard is None:
            if message.id[0] % 100 == node.id:
                assert isinstance(message, Proposed | Prepared | Refused | Committed | Aborted)
                node.coordinator.step(message)
        elif shard in node.participants:
            participant = node.participants[shard]
            participant.now_us = node.wall_us()
            participant.has_lease = self.has_lease(shard, node)
            participant.is_refusing = self.is_refusing()
            participant.step(message)

    def is_refusing(self) -> bool:
        return self.choices.random() < self.options.refusals

    def want(self, sender: Node, dependencies: list[tuple[int, int, int]], below_ts: int) -> None:
        """Has the shards that do not take part in a transaction get to the timestamps that it waits for."""
        for shard, epoch, ts in dependencies:
            leader = self.groups[shard].leader
            if ts < below_ts and leader is not None and not sender.knowledge.is_durable(shard, epoch, ts):
                self.transmit(sender, self.nodes[leader], self._want, self.nodes[leader], shard, ts)

    def _want(self, node: Node, shard: int, ts: int) -> None:
        participant = node.participants.get(shard)
        if participant is not None and participant.is_serving:
            participant.want(ts)

    def coordinate(self, node: Any, ticket: Hashable, parts: dict[int, Part], **options: Any) -> None:
        """Begins a transaction, as an independent one if it is that, mostly, and the options do not say."""
        coordinator = node.coordinator
        coordinator.are_shards_near = self.options.widens
        needs_votes = "combine" in options or any(part.watches for part in parts.values())
        is_independent = options.get("is_independent")
        if is_independent is None:
            is_independent = not needs_votes and self.choices.random() < 0.8
        if is_independent:
            parts = {shard: independent(part) for shard, part in parts.items()}
            options |= {"is_independent": True, "is_mixed": options.get("is_tentative", False)}
        coordinator.begin(ticket, parts, **options)

    def announce(self, sender: Node, watermark: Any) -> None:
        for node in self.nodes:
            if node is not sender:
                self.transmit(sender, node, node.knowledge.hear, watermark)

    # -- clients

    def submit(self, client: Node, ticket: Hashable, shard: int, part: Part, request: RequestRecord) -> None:
        group = self.groups[shard]
        is_first = self.is_first(request)
        may_run_here = is_first and group.leader == client.id
        may_join = is_first and group.leader not in (None, client.id)
        if may_join and self._join(client, ticket, shard, part, request):
            self.count("joined")
        elif may_run_here and self._gather(client, ticket, shard, part, request):
            self.count("gathered")
        elif may_run_here and self._in_place(client, ticket, shard, part, request):
            self.count("in place")
            client.flush()
        elif group.leader is not None:
            leader = self.nodes[group.leader]
            attempt = self.attempts[ticket] = self.attempts.get(ticket, 0) + 1
            self.transmit(client, leader, self._submit, leader, group.term, (ticket, attempt), shard, part, request)

    def next_session(self) -> int:
        """The number of another connection."""
        self._session += 1
        return self._session

    def end_session(self, node: Any, session: int) -> None:
        """A client is gone: its node tells all shards."""
        self.count("session over")
        self._ended.add(session, session)
        for shard in self.shards:
            self._tell_ended(node, shard, session)

    def _tell_ended(self, node: Node, shard: int, session: int) -> None:
        """Says so again and again, until there is nothing left of it. Anything said before may arrive later."""
        leader = self.groups[shard].leader
        if (shard, session) not in self._told:
            if leader is not None:
                receiver = self.nodes[leader]
                around = self._ended.around(session)
                self.transmit(node, receiver, self._close_session, receiver, shard, session, around)
            self.at(50_000, self._tell_ended, node, shard, session)

    def _tell_all_ended(self) -> None:
        """Once more, when nothing is late any more."""
        self._told.clear()
        for first, last in self._ended:
            for session in range(first, last + 1):
                for shard in self.shards:
                    self._tell_ended(self.nodes[0], shard, session)

    def _close_session(self, node: Node, shard: int, session: int, around: Interval) -> None:
        participant = node.participants.get(shard)
        is_serving = participant is not None and participant.is_serving
        if is_serving and participant.close_sessions(1, [(session, session)], [around]):
            self._told.add((shard, session))

    def is_first(self, request: RequestRecord) -> bool:
        """Whether a request was never asked before, and is to be run in place if it can."""
        is_new = request.sequence > self._asked.get(request.session, 0)
        if not is_new:
            for gathered in self._gathered.values():  # it is under way already in another way
                gathered[:] = [each for each in gathered if each[2] != request]
        self._asked[request.session] = max(request.sequence, self._asked.get(request.session, 0))
        return is_new and self.rng.random() < 0.7

    def _gather(self, node: Any, ticket: Hashable, shard: int, part: Part, request: RequestRecord) -> bool:
        """Has a write wait a moment for others, as if one turn had read them."""
        if is_alone(part) or self.rng.random() >= self.options.gathers:
            return False
        key = (node.id, node.incarnation, shard)
        if key not in self._gathered:
            self._gathered[key] = []
            self.at(self.rng.randint(0, self.options.gather_us), self._run_gathered, node, node.incarnation, shard)
        self._gathered[key].append((ticket, part, request))
        return True

    def _run_gathered(self, node: Any, incarnation: int, shard: int) -> None:
        """Runs what has come together. Whoever gets no answer asks again."""
        gathered = self._gathered.pop((node.id, incarnation, shard))
        if node.is_up and node.incarnation == incarnation:
            self._together(node, shard, gathered)
            node.flush()

    def _join(self, node: Any, ticket: Hashable, shard: int, part: Part, request: RequestRecord) -> bool:
        """The same for a leader on another node, which is sent all in one message."""
        if part.watches or self.joins.random() >= self.options.gathers:
            return False
        is_write = any(lock.is_exclusive for lock in part.locks)
        key = (node.id, node.incarnation, shard, is_write)
        if key not in self._joined:
            self._joined[key] = []
            self.at(self.joins.randint(0, self.options.gather_us), self._ask_joined, node, key)
        self._joined[key].append((ticket, part, request))
        return True

    def _ask_joined(self, node: Any, key: tuple[int, int, int, bool]) -> None:
        joined, group = self._joined.pop(key), self.groups[key[2]]
        # Whoever has lost patience meanwhile has asked alone.
        joined = [each for each in joined if each[0] not in self.attempts]
        if node.is_up and node.incarnation == key[1] and joined and group.leader is not None:
            for ticket, _, _ in joined:
                self.attempts[ticket] = 1
            leader = self.nodes[group.leader]
            self.transmit(node, leader, self._submit_joined, leader, group.term, key[2], joined)

    def _submit_joined(self, node: Any, term: int, shard: int, joined: list[Gathered]) -> None:
        participant = self._serving(node, shard)
        ran = None
        if participant is not None and participant.epoch == term:
            ran = run_elsewhere(participant, [each[1:] for each in joined])
        if participant is None or ran is None:
            for ticket, part, request in joined:
                self._submit(node, term, (ticket, 1), shard, part, request)
            return
        self.count_many("joined together", len(joined))
        ts = participant.clock.last
        replies = [Reply((each[0], 1), results, ts) for each, results in zip(joined, ran[0]) if results is not None]
        # If the gate is void they ask again, each by itself.
        wait_at(ran[1], Waiter(lambda: [self.answered(node, reply) for reply in replies], lambda: None))

    def _together(self, node: Any, shard: int, gathered: list[Gathered]) -> None:
        participant = self._serving(node, shard)
        ran = None if participant is None else run_together(participant, [each[1:] for each in gathered])
        if participant is None or ran is None:
            for ticket, part, request in gathered:
                if not self._in_place(node, ticket, shard, part, request):
                    self.at(0, self.submit, node, ticket, shard, part, request)
            return
        self.count_many("together", len(gathered))
        for (ticket, part, request), results in zip(gathered, ran[0]):
            self._wait(node, Reply(ticket, results, participant.clock.last), ran[1], shard, part, request)

    def _in_place(self, node: Any, ticket: Hashable, shard: int, part: Part, request: RequestRecord) -> bool:
        participant = self._serving(node, shard)
        ran = None if participant is None else run_in_place(participant, part, request)
        if participant is None or ran is None:
            return False
        self._wait(node, Reply(ticket, ran[0], participant.clock.last), ran[1], shard, part, request)
        return True

    def _serving(self, node: Any, shard: int) -> Participant | None:
        """Who may run something in place now."""
        participant: Participant | None = node.participants.get(shard)
        if participant is None or not participant.is_serving:
            return None
        if not self.has_lease(shard, node):
            return None
        participant.now_us = node.wall_us()
        return participant

    def _wait(self, node: Any, reply: Reply, gate: Gate | None, shard: int, part: Part, request: RequestRecord) -> None:
        """Shows a reply when its gate opens. If that is void, the request is asked as others are."""
        wait_at(
            gate,
            Waiter(lambda: self.answered(node, reply), lambda: self.submit(node, reply.ticket, shard, part, request)),
        )

    def _submit(
        self, node: Node, term: int, ticket: tuple[Hashable, int], shard: int, part: Part, request: RequestRecord
    ) -> None:
        participant = node.participants.get(shard)
        if participant is not None and participant.epoch == term:  # else the client will ask again
            participant.now_us = node.wall_us()
            participant.has_lease = self.has_lease(shard, node)
            participant.submit(ticket, part, request, ticket[1])

    def answered(self, node: Node, reply: Any) -> None:
        """A leader answers: to an attempt, or to what was run in place."""
        if isinstance(reply, Reply):
            self.at(self._delay(), self._answer, reply)

    def _answer(self, reply: Reply) -> None:
        ticket, attempt = reply.ticket if isinstance(reply.ticket, tuple) else (reply.ticket, 0)
        if ticket in self.tickets and attempt == self.attempts.get(ticket, 0):
            self.tickets[ticket](reply)

    def finished(self, result: Finished) -> None:
        if result.ticket in self.tickets:
            self.tickets[result.ticket](result)

    # -- replication

    def has_lease(self, shard: int, node: Node) -> bool:
        group = self.groups[shard]
        if group.leader != node.id or group.term != node.participants[shard].epoch:
            return False
        return group.cut_since_us is None or self.now_us < group.cut_since_us + LEASE_US

    def confirm(self, node: Node, participant: Participant, round_: int) -> None:
        """A leader without lease asks a quorum whether it still leads."""
        self.at(self._delay(), self._confirmed, node, participant, round_)

    def _confirmed(self, node: Node, participant: Participant, round_: int) -> None:
        if self.groups[participant.shard].term != participant.epoch:
            return
        if node.is_cut:
            self.at(10_000, self._confirmed, node, participant, round_)
            return
        self.count("confirmed")
        participant.confirmed(round_)
        node.flush()

    def propose(self, node: Node, shard: int, term: int, payload: bytes) -> int:
        group = self.groups[shard]
        if group.term != term or group.leader != node.id:
            return len(group.log) + 1_000_000  # a deposed leader's: never chosen
        group.log.append(payload)
        delay = int(self.rng.expovariate(1 / self.options.chosen_us)) + 200
        group.last_chosen_us = max(group.last_chosen_us, self.now_us + delay)
        self.at(group.last_chosen_us - self.now_us, self._choose, group, term, len(group.log))
        return len(group.log)

    def _choose(self, group: Group, term: int, index: int) -> None:
        if group.term != term or group.leader is None:
            return
        node = self.nodes[group.leader]
        if node.is_cut:
            self.at(10_000, self._choose, group, term, index)
            return
        group.chosen = max(group.chosen, index)
        participant = node.participants[group.shard]
        participant.has_lease = self.has_lease(group.shard, node)
        participant.chosen(index)
        node.flush()
        for follower in self.nodes:
            self.at(self._delay(), self._feed, follower, group)

    def _feed(self, node: Node, group: Group) -> None:
        if not node.is_up or group.leader == node.id:
            return
        if node.is_cut:
            self.at(20_000, self._feed, node, group)
            return
        node.step_down(group.shard)
        node.feed(group.shard, group.log, group.chosen)

    def _elect(self, group: Group) -> None:
        candidates = [node for node in self.nodes if node.is_up and not node.is_cut]
        if not candidates:
            self.at(50_000, self._elect, group)
            return
        group.term += self.rng.choice([1, 1, 2])
        node = self.rng.choice(candidates)
        group.leader, group.cut_since_us, group.last_chosen_us = node.id, None, self.now_us
        group.chosen = len(group.log)
        node.lead(group.shard, group.term, group.log)
        self.count("election")
        if self.options.crash_every_us and self.rng.random() < 0.3:  # a second failure, during the recovery
            self.at(int(self.rng.expovariate(1 / self.options.chosen_us)), self._kill, node)

    def _depose(self, group: Group, delay_us: int) -> None:
        """Ends a leadership: an arbitrary part of what is not chosen survives."""
        keep = self.rng.randint(group.chosen, len(group.log))
        del group.log[keep:]
        group.term += 1
        group.leader = None
        self.at(delay_us, self._elect, group)

    def end_epoch(self, shard: int, epoch: int) -> None:
        """For a leader that is in doubt. While there are faults, these end its epoch."""
        group = self.groups[shard]
        if group.term == epoch and group.leader is not None:
            node = self.nodes[group.leader]
            self._depose(group, 1000)
            self.at(0, self._notice, node, group, node.incarnation)
            self.count("in doubt")

    # -- faults

    def _again(self, mean_us: int, call: Callable[[], None]) -> None:
        self.at(int(self.rng.expovariate(1 / mean_us)), call)

    def _crash(self) -> None:
        if self.is_calm:
            return
        self._kill(self.rng.choice([node for node in self.nodes if not node.is_cut] or self.nodes))
        self._again(self.options.crash_every_us, self._crash)

    def _kill(self, node: Node) -> None:
        if self.is_calm or not node.is_up:
            return
        self.count("crash")
        node.is_up = False
        node.participants = {}
        for group in self.groups.values():
            if group.leader == node.id:
                self._depose(group, LEASE_US + 2 * self.options.skew_us + self.rng.randint(0, 50_000))
        self.at(self.rng.randint(10_000, 300_000), self._restart, node)

    def _restart(self, node: Node) -> None:
        if node.is_up:
            return
        node.start()
        for group in self.groups.values():
            self._feed(node, group)

    def _cut(self) -> None:
        if self.is_calm:
            return
        node = self.rng.choice(self.nodes)
        if not any(other.is_cut for other in self.nodes):
            self.count("cut")
            node.is_cut = True
            for group in self.groups.values():
                if group.leader == node.id:
                    group.cut_since_us = self.now_us
                    patience = LEASE_US + 2 * self.options.skew_us + self.rng.randint(0, 50_000)
                    self.at(patience, self._replace, group, group.term)
            self.at(self.rng.randint(10_000, 400_000), self._heal, node)
        self._again(self.options.cut_every_us, self._cut)

    def _deafen(self) -> None:
        """One node does not hear another for a while, though the other hears it."""
        if self.is_calm:
            return
        sender, receiver = self.rng.sample(self.nodes, 2)
        self.count("one-way cut")
        self.deaf.add((sender.id, receiver.id))
        self.at(self.rng.randint(10_000, 300_000), self.deaf.discard, (sender.id, receiver.id))
        self._again(self.options.deafen_every_us, self._deafen)

    def _jump(self) -> None:
        """A clock is set. No two are ever further apart than is allowed."""
        if self.is_calm:
            return
        self.count("clock jump")
        self.rng.choice(self.nodes).skew_us = self.rng.randint(-self.options.skew_us, self.options.skew_us)
        self._again(self.options.jump_every_us, self._jump)

    def _replace(self, group: Group, term: int) -> None:
        if group.term == term and group.cut_since_us is not None:
            self._depose(group, 0)

    def _heal(self, node: Node) -> None:
        node.is_cut = False
        for group in self.groups.values():
            if group.leader == node.id:
                group.cut_since_us = None
            elif group.shard in node.participants:
                self.at(self.rng.randint(0, 100_000), self._notice, node, group, node.incarnation)

    def _notice(self, node: Node, group: Group, incarnation: int) -> None:
        """A deposed leader hears of its successor, and becomes a follower."""
        if node.incarnation == incarnation and group.leader != node.id:
            node.step_down(group.shard)
            self._feed(node, group)

    def calm(self) -> None:
        """The end of all faults, and of impatience: some messages take longer than some draws let participants wait."""
        self.is_calm = True
        self.deaf.clear()
        self.options.resolve_after_us = RESOLVE_AFTER_US
        for node in self.nodes:
            if node.is_cut:
                self._heal(node)
            if not node.is_up:
                self._restart(node)
            node.wait_longer()
        self.at(1_000_000, self._tell_all_ended)

    # -- checks

    def check_knowledge(self, node: Any, knowledge: Knowledge) -> None:
        """Nothing that a node knows of watermarks ever goes back, as long as it is up."""
        life = (node.id, node.incarnation)
        for shard, known in [*knowledge.watermarks.items(), (0, (0, knowledge.global_ts))]:
            if known < self._known.get((life, shard), (0, 0)):
                raise Violation(f"node {node.id}: the watermark of shard {shard} (0: global) went back to {known}")
            self._known[life, shard] = known

    def check_snapshot(self, node: Node, before: int) -> None:
        if node.snapshot.ts < before:
            raise Violation(f"node {node.id}: snapshot went back from {before} to {node.snapshot.ts}")
        expected = self.options.shards * 2 * 100
        sum_here = total(node.snapshot) if node.snapshot.is_whole else None
        if sum_here is not None and sum_here != expected:
            raise Violation(f"node {node.id}: the accounts sum up to {sum_here} at {node.snapshot.ts}")
        if self.options.others and node.snapshot.is_whole and not is_ring_whole(node.snapshot):
            raise Violation(f"node {node.id}: the ring is broken at {node.snapshot.ts}")

    def leader_of(self, shard: int) -> Participant:
        """The one that leads. Raises: Violation if there is not exactly one."""
        leaders = [node for node in self.nodes if shard in node.participants]
        if [node.id for node in leaders] != [self.groups[shard].leader]:
            raise Violation(f"shard {shard}: leaders {[node.id for node in leaders]}")
        return leaders[0].participants[shard]

    def check_rest(self) -> None:
        """After the calm: nothing unfinished, all replicas alike, the watermark has moved."""
        for shard in self.shards:
            participant = self.leader_of(shard)
            status = participant.status()
            left = {name: status[name] for name in ("pending", "prepared", "locks", "waiting", "outcomes")}
            if any(left.values()):
                raise Violation(f"shard {shard}: left over {left}")
            expected = contents(participant.space)
            self._check_sessions(shard)
            for node in self.nodes:
                if contents(node.snapshot.local[shard].space) != expected:
                    raise Violation(f"shard {shard}: node {node.id} differs from the leader")
        self._check_coordinators()

    def _check_sessions(self, shard: int) -> None:
        """Nothing is kept of the sessions that are over."""
        for node in self.nodes:
            left = [origin for origin in node.snapshot.local[shard].requests.sessions if origin[1] in self._ended]
            if left:
                raise Violation(f"shard {shard}: node {node.id} keeps answers of sessions {left} that are over")

    def _check_coordinators(self) -> None:
        for node in self.nodes:
            waiting = [shard for shard, local in node.snapshot.local.items() if getattr(local, "undecided", None)]
            if len(node.coordinator) or waiting:
                raise Violation(f"node {node.id}: unfinished coordinator, or snapshot of shards {waiting}")
