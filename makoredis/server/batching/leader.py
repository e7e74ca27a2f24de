"""A shard's leader takes batches, from its own node and from others, and answers when the results are final.

A batch falls into transactions so that no request waits on another's account:

* Reads of keys on which nothing is pending are answered at once.
* The other reads, and the writes, are one transaction each for every set of shards whose pending work they see.
* A request that meets a lock, or keys that have moved, is submitted alone, like a retry or a job
  for this shard (`makoredis.server.jobs.performing`).
* Requests on the fast path that depend on nothing pending are one transaction, ahead of the others.
"""

from collections.abc import Callable, Mapping
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.net.batch_messages import (
    AwaitKeys,
    BatchAnswered,
    BatchMessage,
    ForgetWaiter,
    Result,
    Stop,
    SubmitBatch,
    WakeWaiter,
)
from makoredis.cluster.node import Node
from makoredis.cluster.shards import Shards, Ticket
from makoredis.server.batching.execute import Execution
from makoredis.server.batching.replayable import is_independent, is_whole, record_of
from makoredis.server.batching.request import Request
from makoredis.server.batching.waiters import Waiter, Waiters, queue_of
from makoredis.server.jobs.operations import RunRequest
from makoredis.server.lookup.keys import Name, locks_on
from makoredis.server.lookup.reach import SCRIPT
from makoredis.server.lookup.routes import Routes
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.request.accounts import Accounts
from makoredis.server.request.handlers import Handlers
from makoredis.server.scripts.bounds import library_digests
from makoredis.server.state.conditions import Conditions
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.commit.messages import Part
from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.gate import Gate, JointGate
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import NO_SHARDS

VECTOR_SLOW_SECONDS_MIN: Final = 0.001
"""Equal commands are timed together, so a lower threshold of the slow log needs them one by one."""

Send = Callable[[NodeId, BatchMessage], None]
"""To any node, this one included."""


class Batch:
    """Requests of one node's clients for one shard."""

    def __init__(self, node: NodeId, incarnation: int, shard: ShardId, requests: list[Request], after_ts: int) -> None:
        self.node = node
        self.incarnation = incarnation
        self.shard = shard
        self.requests = requests
        self.after_ts = after_ts
        self.now_ms = 0
        """See `SubmitBatch`."""


def message_of(node: Node, batch: Batch, term: int) -> SubmitBatch:
    """A batch as it travels."""
    scripts: dict[bytes, bytes] = {}
    has_functions = False
    for request in batch.requests:
        if request.scripts:
            scripts.update(request.scripts)
        for route in request.routes:
            has_functions = has_functions or (route.kind == SCRIPT and route.name.startswith("FCALL"))
    requests = [request.to_message() for request in batch.requests]
    # A node without libraries may rely on the leader's only if no call can fall back to running here.
    is_compared = has_functions and (node.is_member() or not node.shards.slots.sole_shard())
    libraries = library_digests(node) if is_compared else None
    return SubmitBatch(batch.shard, term, batch.incarnation, batch.after_ts, requests, scripts, libraries, batch.now_ms)


def message_alone(node: Node, request: Request) -> SubmitBatch:
    """A request as it travels in an operation."""
    return message_of(node, Batch(NodeId(0), 0, ShardId(0), [request], 0), 0)


def requests_in(node: Node, routes: Routes, message: SubmitBatch) -> list[Request]:
    """The inverse of `message_of`. Requests that call functions are declined if the libraries differ."""
    requests = [Request.of_message(each, routes) for each in message.requests]
    is_outdated = message.libraries is not None and message.libraries != library_digests(node)
    for request in requests if message.scripts or is_outdated else ():
        request.scripts = message.scripts
        if is_outdated and any(route.name.startswith("FCALL") for route in request.routes):
            request.routes = []
    return requests


def part_of(node: Node, request: Request, after_ts: int) -> Part:
    """A request as a transaction of its own."""
    operation = RunRequest(message_alone(node, request))
    locks = locks_on(request.names, is_exclusive=request.is_write)
    return Part(wire_encode(operation), locks, after_ts=after_ts, is_logged=request.is_recorded)


class Answer:
    """Results that wait at a gate."""

    def __init__(self, send: Send, node: NodeId, message: BatchAnswered) -> None:
        self.send = send
        self.node = node
        self.message = message

    def wait_at(self, gate: Gate | None) -> None:
        if gate is None or gate.is_open:
            self.release()
        else:
            gate.waiters.append(self)

    def release(self) -> None:
        self.send(self.node, self.message)

    def turn_away(self, shards: Shards) -> None:
        """The gate never opens. The retries find out whether the requests were executed."""
        message = self.message
        for session, sequence in zip(message.sessions, message.sequences):
            shards.turn_away(Ticket(self.node, message.incarnation, session, sequence))


class Leader:
    """The shards that this node leads."""

    def __init__(
        self,
        node: Node,
        clock: TurnClock,
        conditions: Conditions,
        handlers: Handlers,
        accounts: Accounts,
        pubsub: PubSub,
        send: Send,
    ) -> None:
        self.node = node
        self.clock = clock
        self.conditions = conditions
        self.handlers = handlers
        self.accounts = accounts
        self.pubsub = pubsub
        self.shards = node.shards
        self.send = send
        self.waiters: dict[int, Waiters] = {}
        """By shard. The leadership of each may be over (`tick`)."""

    def serving(self, shard: int) -> Participant | None:
        """The shard's leader if it is on this node and has its lease."""
        node = self.node
        if node.now() >= self.shards.tick_due:
            node.account_time()
        return self.shards.serving(ShardId(shard)) if shard in self.shards.replicas else None

    # -- batches

    def take(self, sender: NodeId, message: SubmitBatch) -> None:
        """Runs another node's batch."""
        shard = ShardId(message.shard)
        requests = requests_in(self.node, self.handlers.routes, message)
        batch = Batch(sender, message.incarnation, shard, requests, message.after_ts)
        batch.now_ms = message.now_ms
        for request in batch.requests if batch.now_ms else ():
            request.is_recorded = request.is_write = True  # also if this node knows none of its commands
        replica = self.shards.replicas.get(shard)
        if replica is not None and replica.term == message.term:
            self.run(batch)
            return
        for request in batch.requests:
            self.shards.turn_away(_ticket(batch, request))

    def run(self, batch: Batch) -> None:
        """Runs a batch. Each request gets a result, or is turned away."""
        participant = self.serving(batch.shard)
        if participant is None or self._needs_checks(participant) or (batch.now_ms and participant.is_synchronous):
            self._submit(batch, batch.requests)
            return
        if participant.awaited.ready:
            self._serve_waiters(participant)
        in_place, pending = participant.in_place, participant.pending
        settled: list[Request] = []
        groups: dict[tuple[bool, frozenset[int]], list[Request]] = {}
        alone: list[Request] = []
        reads: list[Request] = []
        writes: list[Request] = []
        for request in self._run_fast(participant, batch) if batch.now_ms else batch.requests:
            if not in_place.is_free(request.names, is_exclusive=request.is_write):
                alone.append(request)
            elif not request.is_write and not pending.shows_on(request.names):
                settled.append(request)
            elif pending.has_bound and (awaited := in_place.awaited_shards(request.names)):
                groups.setdefault((request.is_write, NO_SHARDS.union(*awaited.values())), []).append(request)
            elif request.is_write:
                writes.append(request)
            else:
                reads.append(request)
        if reads:
            groups[False, NO_SHARDS] = reads
        if writes:
            groups[True, NO_SHARDS] = writes
        if settled:
            self._run_group(participant, batch, settled, alone, is_write=False)
        for is_write, shards in sorted(groups, key=_order):
            self._run_group(participant, batch, groups[is_write, shards], alone, is_write=is_write)
        if alone:
            self._submit(batch, alone)

    def _run_fast(self, participant: Participant, batch: Batch) -> list[Request]:
        """Runs the recorded requests that a successor would repeat exactly, and votes for them. Returns the others."""
        if participant.proposals.has_uncommitted_facts() or participant.space.config.notify_events:
            return batch.requests
        execution = self._begin(participant, is_write=True)
        execution.access.now_ms = batch.now_ms
        requests: list[Request] = []
        results: list[Result] = []
        others: list[Request] = []
        touched: set[Name] = set()
        for request in batch.requests:
            is_full = bool(requests) and execution.is_full()
            if is_full or not touched.isdisjoint(request.names) or not is_independent(participant, request.names):
                others.append(request)
            elif participant.in_place.admit(batch.incarnation, request.session, request.sequence):
                touched.update(request.names)
                requests.append(request)
                results.append(execution.run(request))
        if requests:
            self._commit(execution, batch, requests, results, {})
            replica = self.shards.replicas[batch.shard]
            assert replica.fast is not None
            votes = [
                (record_of(request, batch.incarnation, participant.epoch, batch.after_ts, batch.now_ms), result)
                for request, result in zip(requests, results)
                if is_whole(request, result)
            ]
            replica.fast.executed.append((batch.node, participant.clock.last, votes))
            replica.gathering.end()  # the votes wait for the entry
        return others

    def _needs_checks(self, participant: Participant) -> bool:
        """Whether each command needs a look of its own: for refused writes, its size, or notifications of misses."""
        return (
            self.conditions.leader_refusal(participant.space) is not None
            or self.conditions.notes_misses
            or self.conditions.oversize.is_measured()
        )

    def _submit(self, batch: Batch, requests: list[Request]) -> None:
        for request in requests:
            ticket = _ticket(batch, request)
            if not self.shards.submit(batch.shard, ticket, part_of(self.node, request, batch.after_ts)):
                self.shards.turn_away(ticket)

    def _run_group(
        self, participant: Participant, batch: Batch, requests: list[Request], alone: list[Request], *, is_write: bool
    ) -> None:
        """Runs requests in as few transactions as their size allows."""
        requests = self._admit(participant, batch, requests, alone)
        while requests:
            requests = requests[self._run_some(participant, batch, requests, is_write=is_write) :]
            if requests and is_write and participant.is_synchronous:  # their keys may be locked now
                self._answer(batch.node, batch.incarnation, requests, [Result(b"", 0, [])] * len(requests), 0, None)
                return

    def _run_some(self, participant: Participant, batch: Batch, requests: list[Request], *, is_write: bool) -> int:
        """Runs the first requests as one transaction. Returns how many."""
        execution = self._begin(participant, is_write=is_write)
        results = execution.run_equal(requests) if self.accounts.slow_seconds >= VECTOR_SLOW_SECONDS_MIN else None
        tries: dict[int, list[Gate]] = {}
        if results is None:
            results = []
            for request in requests:
                result = execution.run(request)
                if result.blocked is not None:
                    result = self._park(participant, batch, request, result)
                    execution.waiters = self._waiters_of(participant)
                if execution.tries:
                    tries[len(results)] = execution.tries
                results.append(result)
                if execution.is_full():
                    break
        self._commit(execution, batch, requests[: len(results)], results, tries)
        return len(results)

    def _admit(
        self, participant: Participant, batch: Batch, requests: list[Request], alone: list[Request]
    ) -> list[Request]:
        """Drops late copies. With synchronous execution an earlier group may have locked keys of this one."""
        # Only the network makes a copy late. But a parked request is served only while it is its session's last one.
        if batch.node == self.shards.node and not participant.is_synchronous and not participant.awaited.names:
            return requests
        admitted: list[Request] = []
        for request in requests:
            if participant.is_synchronous and participant.in_place.locked(request.names, is_exclusive=request.is_write):
                alone.append(request)
            elif participant.in_place.admit(batch.incarnation, request.session, request.sequence):
                admitted.append(request)
        return admitted

    def _begin(self, participant: Participant, *, is_write: bool) -> Execution:
        access = participant.in_place.access
        self.clock.advance()
        access.now_ms = self.clock.now_ms
        access.notes_new = self.conditions.notes_new
        access.count_receivers = self.pubsub.count_receivers
        # A read deletes what has expired only if no other transaction can be reading it.
        access.is_replica = not is_write and (bool(participant.locks) or not self.conditions.may_delete())
        execution = Execution(self.handlers, access, participant, is_write=is_write, is_shared=True)
        execution.waiters = self._waiters_of(participant) if participant.awaited.names else None
        return execution

    def _commit(
        self,
        execution: Execution,
        batch: Batch,
        requests: list[Request],
        results: list[Result],
        tries: Mapping[int, list[Gate]],
    ) -> None:
        """Logs a transaction with its results, and has them wait until they are final.

        Args:
            tries: by position, what else a result waits for (`Execution.tries`).
        """
        participant = execution.leader()
        in_place, names = participant.in_place, execution.names
        gate: Gate | None
        if execution.access.effects or execution.access.notices or batch.now_ms:
            participant.clock.observe(batch.after_ts)
            # On a standalone node a transaction that depends on no other shard is committed or not, and never retried.
            may_retry = execution.is_write and (self.node.is_replicated or participant.pending.has_bound)
            gate = in_place.commit(names, None, _logged(batch, requests, results) if may_retry else None, len(requests))
            ts = participant.clock.last
        elif participant.pending.shows_on(names):
            gate, ts = in_place.gate_of(names), in_place.ts_of(names)
        else:
            gate, ts = None, participant.ts_behind([])
        for at, gates in tries.items():
            closed = [each for each in (gate, *gates) if each is not None and not each.is_open]
            held = JointGate(closed) if closed else None
            self._answer(batch.node, batch.incarnation, [requests[at]], [results[at]], ts, held)
        if tries:
            requests = [request for at, request in enumerate(requests) if at not in tries]
            results = [result for at, result in enumerate(results) if at not in tries]
        if requests:
            self._answer(batch.node, batch.incarnation, requests, results, ts, gate)
        for waiter, result in execution.served:
            assert waiter.request is not None
            if waiter.request.is_write and gate is not None:
                in_place.add_answer(RequestRecord(*waiter.origin, waiter.sequence, waiter.sequence - 1, result.replies))
            self._answer(waiter.node, waiter.origin[0], [waiter.request], [result], ts, gate)

    def _answer(
        self, node: NodeId, incarnation: int, requests: list[Request], results: list[Result], ts: int, gate: Gate | None
    ) -> None:
        sessions, sequences = [each.session for each in requests], [each.sequence for each in requests]
        Answer(self.send, node, BatchAnswered(incarnation, ts, sessions, sequences, results)).wait_at(gate)

    def turn_away(self, gates: list[Gate]) -> None:
        """These gates never open."""
        for gate in gates:
            for waiter in gate.waiters:
                if isinstance(waiter, Answer):
                    waiter.turn_away(self.shards)

    # -- clients that wait for keys

    def _waiters_of(self, participant: Participant) -> Waiters:
        waiters = self.waiters.get(participant.shard)
        if waiters is None or waiters.participant is not participant:
            if waiters is not None:
                waiters.dismiss(list(waiters.by_origin.values()))
            waiters = self.waiters[participant.shard] = Waiters(participant, self.send)
        return waiters

    def _park(self, participant: Participant, batch: Batch, request: Request, result: Result) -> Result:
        blocked = result.blocked
        assert blocked is not None
        argv = request.commands[0] = blocked.words or request.commands[0]
        names = [(request.database, key) for key in dict.fromkeys(blocked.keys)]
        origin, queue = (batch.incarnation, request.session), queue_of(request.routes[0].row, argv)
        participant.asked.note(*origin, request.sequence, 1)
        self._waiters_of(participant).add(Waiter(batch.node, origin, request.sequence, names, queue, request))
        return changed(result, stop=Stop.PARKED)

    def register(self, sender: NodeId, message: AwaitKeys) -> None:
        """A node wants to be woken."""
        replica = self.shards.replicas.get(ShardId(message.shard))
        participant = None if replica is None or replica.term != message.term else replica.participant
        if participant is None:
            self.send(sender, WakeWaiter(message.shard, message.incarnation, message.session))
            return
        origin, names = (message.incarnation, message.session), [(message.database, key) for key in message.keys]
        self._waiters_of(participant).add(Waiter(sender, origin, message.sequence, names, message.queue, None))

    def forget(self, message: ForgetWaiter) -> None:
        waiters = self.waiters.get(message.shard)
        if waiters is not None:
            waiters.forget((message.incarnation, message.session), message.sequence)

    def peer_gone(self, node: NodeId) -> None:
        """A node's clients may be gone, and must not get elements."""
        for waiters in self.waiters.values():
            waiters.dismiss([waiter for waiter in waiters.by_origin.values() if waiter.node == node])

    def remote_waiter_count(self) -> int:
        """How many clients of other nodes wait here."""
        everybody = (waiter for waiters in self.waiters.values() for waiter in waiters.by_origin.values())
        return sum(waiter.node != self.shards.node for waiter in everybody)

    def has_ready(self) -> bool:
        """Whether `serve_waiters` has something to do."""
        return bool(self.waiters) and any(waiters.participant.awaited.ready for waiters in self.waiters.values())

    def serve_waiters(self) -> None:
        """Serves the clients whose keys were changed outside a batch."""
        for shard, waiters in list(self.waiters.items()):
            participant = waiters.participant
            if not participant.awaited.ready:
                continue
            if self.serving(shard) is participant and not self._needs_checks(participant):
                self._serve_waiters(participant)
                continue
            while participant.awaited.ready:
                ready, participant.awaited.ready = participant.awaited.ready, {}
                for name in ready:
                    waiters.serve(name, _decline)

    def _serve_waiters(self, participant: Participant) -> None:
        execution = self._begin(participant, is_write=True)
        execution.waiters = self._waiters_of(participant)
        execution.serve_waiters()
        self._commit(execution, Batch(NodeId(0), 0, ShardId(participant.shard), [], 0), [], [], {})

    def tick(self) -> None:
        """Ends the queues of leaderships that are over, and the tries that take too long."""
        for shard, waiters in list(self.waiters.items()):
            replica = self.shards.replicas.get(ShardId(shard))
            if replica is None or replica.participant is not waiters.participant:
                waiters.dismiss(list(waiters.by_origin.values()))
                del self.waiters[shard]
            else:
                waiters.tick()


def _ticket(batch: Batch, request: Request) -> Ticket:
    return Ticket(batch.node, batch.incarnation, request.session, request.sequence)


def _order(group: tuple[bool, frozenset[int]]) -> tuple[bool, int]:
    """Reads go before writes, and what waits for fewer shards goes first: later groups see what earlier ones do."""
    return group[0], len(group[1])


def _decline(waiter: Waiter, request: Request) -> Stop:
    return Stop.DECLINED


def _logged(batch: Batch, requests: list[Request], results: list[Result]) -> JointAnswers | None:
    """What the deduplication table keeps. A request of which nothing has run may run on a retry."""
    sessions: list[int] = []
    sequences: list[int] = []
    replies: list[bytes] = []
    for request, result in zip(requests, results):
        if result.count or request.is_recorded:
            sessions.append(request.session)
            sequences.append(request.sequence)
            replies.append(request.logged(result))
    return JointAnswers(batch.incarnation, sessions, sequences, replies) if sessions else None
