"""A shard's leader runs each turn's batch of requests, and answers them when their results are final.

Requests share a transaction, and so one log record and one wait. They are kept apart where sharing would make one
client wait for something that only another needs:

* Reads of keys without a pending write are answered at once.
* The other reads, and the writes, are one transaction each for every set of shards whose pending work they see.
* A transaction with nothing but PUBLISH is not logged if no other node and no change feed could read the messages.
* Requests on Jetpack's fast path, which their node has also sent to the followers, are one transaction ahead of the
  others, provided that they depend on nothing pending.
* Requests whose keys are reserved by the same cross-shard transactions wait for those, and then run together.
* A request over several shards, such as a script, may be sent to the leader of its hottest key. It waits there as a
  *guest* until the other shards have lent it their keys (`crossshard.home_last`).
* A request that has to wait for a lock or a lease, or that cannot share a transaction, runs later and alone
  (`performing`).
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.marks import rare_branch
from makoredis.cluster.net.batch_messages import (
    AwaitKeys,
    BackdateWaiter,
    BatchAnswered,
    ForgetWaiter,
    Stop,
    Submit,
    WakeWaiter,
)
from makoredis.cluster.node import Node
from makoredis.cluster.transactions.shards import Shards
from makoredis.cluster.transactions.tickets import Ticket
from makoredis.data.events import MESSAGE, SHARD_MESSAGE
from makoredis.server.execute import limits
from makoredis.server.execute.handlers import Handlers
from makoredis.server.execute.loop import Execution
from makoredis.server.execute.operations import AWAIT_TRIES
from makoredis.server.execute.performing import Performer
from makoredis.server.execute.replayable import is_independent, is_whole, record_of
from makoredis.server.execute.waiters import Try, Waiter, Waiters, queue_of
from makoredis.server.execute.wire import requests_in
from makoredis.server.lookup.keys import Name, lock_on_all, locks_on
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.stream import ChangeStream, Unlogged
from makoredis.server.sessions.request import BATCH, HOME, NO_NANOS, NO_STOP, SIGNED, WHOLE, Request
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.peer_leases import PeerLeases
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.gate import Gate, JointGate
from makoredis.txn.gate import Waiter as AtGate
from makoredis.txn.messages import Part
from makoredis.txn.shard.order import Place
from makoredis.txn.shard.output import Reply
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import NO_SHARDS

CLOCK_SECONDS: Final = 0.0005
"""The transactions of a turn start from one reading of the wall clock. If the turn has lasted more than this many
seconds when a batch begins, the clock is read again."""


class Batch(AtGate):
    """Requests of one node's clients for one shard. Once they have run, it holds their results at their gate."""

    def __init__(self, leader: "Leader", node: int, incarnation: int, shard: ShardId, requests: list[Request]) -> None:
        self.leader = leader
        self.node = node
        self.incarnation = incarnation
        self.shard = shard
        self.requests = requests
        self.ts = 0
        """Before the run, the highest timestamp that the clients have seen; then that of the results."""
        self.now_ms = 0
        self.authority = 0
        """The version of the users, functions and settings against which the clients' node has checked the requests.
        The leader refuses a batch whose version is too old."""

    def of(self, requests: list[Request]) -> "Batch":
        """Returns a batch with only these requests, which is this batch itself if none is left out."""
        return self if len(requests) == len(self.requests) else self.with_requests(requests)

    def with_requests(self, requests: list[Request]) -> "Batch":
        """Returns a new batch with these requests, for the same node and shard."""
        part = Batch(self.leader, self.node, self.incarnation, self.shard, requests)
        part.ts, part.now_ms, part.authority = self.ts, self.now_ms, self.authority
        return part

    def refuse(self) -> None:
        """Tells the clients' node that these requests have not run, so that it retries them."""
        for request in self.requests:
            self.leader.shards.turn_away(self.ticket(request))

    def ticket(self, request: Request) -> Ticket:
        return Ticket(self.node, self.incarnation, request.id, request.sequence, request.attempt)

    def wait_at(self, gate: Gate | None, ts: int) -> None:
        self.ts = ts
        if self.node == self.leader.shards.node:
            for request in self.requests:
                request.set_batch(self)
        if gate is None or gate.is_open:
            self.release()
        else:
            gate.waiters.append(self)

    def release(self) -> None:
        """Hands the batch's results, which are now final, to the node of its clients."""
        shards, requests = self.leader.shards, self.requests
        if self.node == shards.node:
            self.leader.final.append(self)
            return
        sessions, sequences = [each.id for each in requests], [each.sequence for each in requests]
        attempts, results = [each.attempt for each in requests], [each.result() for each in requests]
        shards.send(NodeId(self.node), BatchAnswered(self.incarnation, self.ts, sessions, sequences, attempts, results))

    def turn_away(self) -> None:
        """Tells the clients' node to send the batch's requests again, because this leader has rolled them back or has
        lost its leadership. A new leader may still commit them, and then answers the retries with their logged
        replies."""
        for request in self.requests:
            if self.node != self.leader.shards.node or request.batch is self:
                request.set_batch(None)
                self.leader.shards.turn_away(self.ticket(request))


class Deferred(AtGate):
    """Requests that wait in the shard's queue behind cross-shard transactions on their keys. They run when they reach
    its front."""

    def __init__(self, participant: Participant, batch: Batch) -> None:
        self.participant = participant
        self.batch = batch

    def release(self) -> None:
        self.batch.leader.run_at_place(self.participant, self.batch)


class EmptyReply(AtGate):
    """Waits at a gate for another node, and sends that node an empty reply when the gate opens. The node needs no
    result, and only has to know that the wait is over."""

    def __init__(self, shards: Shards, ticket: Ticket) -> None:
        self.shards = shards
        self.ticket = ticket

    def release(self) -> None:
        self.shards.reply(self.ticket, Reply(self.ticket, b"", 0))


class Leader:
    """Executes batches of requests on all shards that this node leads."""

    def __init__(
        self,
        node: Node,
        clock: TurnClock,
        conditions: Conditions,
        handlers: Handlers,
        performer: Performer,
        pubsub: PubSub,
        stream: ChangeStream,
        leases: PeerLeases,
    ) -> None:
        self.node = node
        self.clock = clock
        self.conditions = conditions
        self.handlers = handlers
        self.performer = performer
        self.leases = leases
        self.shards = node.shards
        self.final: list[Batch] = []
        """Batches of this node's clients whose results may leave. The router takes them."""
        self.woken: list[WakeWaiter] = []
        """The blocked clients of this node whose keys have changed, so that their commands should be tried again."""
        self.guests: list[tuple[Participant, Batch]] = []
        """The requests, such as scripts, that run at a leader on this node but have to borrow keys of other shards,
        each with that leader. The scheduler takes them, and borrows the keys."""
        self.waiters: dict[int, Waiters] = {}
        """By shard, the clients that are blocked on its keys. `tick` drops those of a leadership that has ended."""
        self.hold: Callable[[Batch], Batch] | None = None
        """A hook for when values may be on disk only. It holds back the requests of a batch that need a disk read, to
        `run` them later, and returns the others."""
        self.throttle: Callable[[Batch], Batch] | None = None
        """A hook for search indexes. While the indexing lags, it holds back the requests of a batch that write indexed
        keys (`indexing`), and returns the others."""
        self.is_stopping = False
        """Whether this node is shutting down. It then refuses other nodes' requests, because their results might not
        leave any more."""
        self._count_receivers = pubsub.count_receivers
        self._stream = stream
        self._is_clock_fresh = False
        """Whether the clock reading from the start of the turn is recent enough for the next transaction."""

    def serving(self, shard: int) -> Participant | None:
        """Returns the object that runs a shard's transactions (`Participant`), if this node leads the shard and holds
        the leader's lease, so that no other node can be leading it. Otherwise returns None."""
        self._is_clock_fresh = self.node.now() - self.shards.turn_began < CLOCK_SECONDS
        return self.shards.serving(ShardId(shard))

    # -- batches

    def take(self, sender: NodeId, message: Submit) -> None:
        """Runs another node's requests."""
        shard = ShardId(message.shard)
        batch = Batch(self, sender, message.incarnation, shard, requests_in(self.handlers.scripting, message))
        batch.ts, batch.now_ms, batch.authority = message.after_ts, message.now_ms, message.authority
        replica = self.shards.groups.get(shard)
        if replica is not None and replica.term == message.term and not self.is_stopping:
            self.run(batch)
        else:
            batch.turn_away()

    def run(self, batch: Batch) -> None:
        """Runs a batch. Each request gets a result, now or later, or is returned to its node for a retry.

        A late duplicate is dropped.
        """
        if self._is_outdated(batch):
            rare_branch("authority: a batch is outdated")
            batch.refuse()
            return
        hold = self.hold
        if hold is not None:
            batch = hold(batch)
        throttle = self.throttle
        if throttle is not None:
            batch = throttle(batch)
        if len(batch.requests) == 0:
            return
        participant = self.serving(batch.shard)
        if participant is None or self.needs_checks(participant) or (batch.now_ms and participant.is_synchronous):
            self._submit(batch, batch.requests)
            return
        if len(participant.awaited.ready) > 0:
            self._serve_waiters(participant)
        in_place, pending = participant.in_place, participant.pending
        is_clear, is_settled = in_place.is_clear(), pending.is_settled()
        settled: list[Request] = []
        writes: list[Request] = []
        others: list[Request] = []
        for request in self._run_fast(participant, batch) if batch.now_ms else batch.requests:
            is_rare = request.path != BATCH or request.attempt > 1 or request.part is not None
            if is_rare or not (is_clear or in_place.is_plain(request.names(), is_exclusive=request.is_write)):
                others.append(request)
            elif request.is_write:
                writes.append(request)
            elif is_settled or not pending.shows_on(request.names()):
                settled.append(request)
            else:
                others.append(request)
        if settled:
            self._run_group(participant, batch.of(settled), is_write=False)
        if others:
            self._run_others(participant, batch, others, writes)
        elif writes:
            self._run_group(participant, batch.of(writes), is_write=True)

    def _is_outdated(self, batch: Batch) -> bool:
        authority = self.shards.authority
        if batch.authority >= authority.floor and not authority.is_behind():  # no leader's floor is above its node's
            return False
        replica = self.shards.groups.get(batch.shard)
        participant = None if replica is None else replica.participant
        return participant is not None and participant.floor.refuses(batch.authority)

    def _run_others(self, participant: Participant, batch: Batch, others: list[Request], writes: list[Request]) -> None:
        """Runs what is left of a batch after the reads that wait for nothing.

        Those are the plain `writes`, and the `others`, which may have to wait for a pending write, a lock, a queued
        transaction or another shard. Requests share a transaction only if they wait for the same things.
        """
        in_place, order = participant.in_place, participant.order
        alone: list[Request] = []
        shared: list[Request] = []
        for request in others:
            (alone if _is_apart(participant, batch, request) else shared).append(request)
        if alone:  # first, since one may be slow: the others' deadlines count from behind it
            self._submit(batch, alone)
            self._is_clock_fresh = False
            if len(order.places) > 0:  # they may have taken places on the others' keys
                shared, writes = writes + shared, []
        groups: dict[tuple[bool, frozenset[int], int], list[Request]] = {(True, NO_SHARDS, 0): writes} if writes else {}
        later: dict[tuple[Place, ...], list[Request]] = {}
        for request in shared:
            if order.covers(request.names()):
                later.setdefault(tuple(order.places_on(request.names())), []).append(request)
            else:
                awaited = in_place.awaited_shards(request.names(), is_write=request.is_write)
                author = request.id if request.path == SIGNED and request.is_write else 0
                groups.setdefault((request.is_write, NO_SHARDS.union(*awaited.values()), author), []).append(request)
        for key in sorted(groups, key=_order):
            self._run_group(participant, batch.of(groups[key]), is_write=key[0], awaited=key[1])
        for requests in later.values():
            self._defer(participant, batch, requests)

    def _defer(self, participant: Participant, batch: Batch, requests: list[Request]) -> None:
        """Queues requests behind the cross-shard transactions that are queued for their keys. They share one entry in
        the shard's queue, except those that need a transaction of their own."""
        in_place, names = participant.in_place, list[Name]()
        copies: list[Request] = []
        for request in requests:
            is_plain = request.path == BATCH and request.attempt == 1 and not request.is_recorded
            if not is_plain or participant.is_synchronous:
                self._submit(batch, [request])
            elif in_place.admit(batch.incarnation, request.id, request.sequence, request.attempt):
                copies.append(request.copy() if batch.node == self.shards.node else request)
                names += request.names()
        if copies:
            deferred = Batch(self, batch.node, batch.incarnation, batch.shard, copies)
            deferred.ts, deferred.authority = batch.ts, batch.authority
            in_place.wait_for_place(names, batch.ts, Deferred(participant, deferred))

    def run_at_place(self, participant: Participant, batch: Batch) -> None:
        """Runs requests that have waited behind cross-shard transactions and reached the front of the shard's queue.
        They have one timestamp, so all writes are one transaction, and the reads follow."""
        in_place, may_run = participant.in_place, participant.has_lease and not self.needs_checks(participant)
        writes: list[Request] = []
        reads: list[Request] = []
        returned: list[Request] = []
        for request in batch.requests:
            if not participant.asked.is_last(batch.incarnation, request.id, request.sequence, request.attempt):
                continue
            if may_run and in_place.may_queue(request.names(), is_exclusive=request.is_write):
                (writes if request.is_write else reads).append(request)
            else:
                returned.append(request)
        self._is_clock_fresh = False
        if writes:
            self._run_admitted(participant, batch.of(writes), is_write=True)
        if reads:
            self._run_admitted(participant, batch.of(reads), is_write=False)
        if returned:
            _hand_back(batch.of(returned))

    def _run_fast(self, participant: Participant, batch: Batch) -> list[Request]:
        """Runs requests of the *fast path*, which their node has sent to all replicas at once to save a round trip.

        A request qualifies only if a new leader could repeat it with the same result, so no pending write, blocked
        client or earlier request of this batch may use its keys. Returns the others, for the normal path.
        """
        if participant.proposals.has_uncommitted_facts() or participant.space.config.notify_events:
            return batch.requests
        execution = self._begin(participant, is_write=True)
        execution.access.now_ms, after_ts = batch.now_ms, batch.ts
        participant.clock.observe(1000 * batch.now_ms)
        requests: list[Request] = []
        others: list[Request] = []
        touched: set[Name] = set()
        for request in batch.requests:
            is_full, names = bool(requests) and execution.is_full(), request.names()
            if is_full or not touched.isdisjoint(names) or not is_independent(participant, names):
                others.append(request)
            elif participant.in_place.admit(batch.incarnation, request.id, request.sequence, request.attempt):
                touched.update(names)
                requests.append(request)
                execution.run(request)
        if requests:
            self._commit(execution, batch.of(requests))
            replica = self.shards.replicas[batch.shard]
            assert replica.fast is not None
            incarnation, epoch = batch.incarnation, participant.epoch
            votes = [
                (record_of(request, incarnation, epoch, after_ts, batch.now_ms, batch.authority), request.result())
                for request in requests
                if is_whole(request)
            ]
            replica.fast.executed.append((NodeId(batch.node), participant.clock.last, votes))
            replica.gathering.end()  # the votes wait for the entry
        return others

    def needs_checks(self, participant: Participant) -> bool:
        """Whether requests must run one by one instead of in a shared transaction. That holds while writes are refused,
        while key misses cause notifications, and for a while after a transaction was too large for a log entry."""
        return (
            self.conditions.leader_refusal(participant.space) is not None
            or self.conditions.notes_misses
            or self.conditions.oversize.is_measured()
        )

    def _submit(self, batch: Batch, requests: list[Request]) -> None:
        """Queues each request at the shard as a transaction of its own, which runs when it has locked its keys. This is
        the slow way, for requests that cannot run at once with their batch."""
        for each in requests:
            ticket, part, program = batch.ticket(each), each.part, None
            if part is not None and part.operation == AWAIT_TRIES:
                self._await_tries(batch.shard, ticket, part)
                continue
            if part is None and each.path == HOME and self._takes_guest(batch, each):
                continue
            if part is None:
                request, is_write = each.copy(), each.is_write
                locks = lock_on_all(is_exclusive=is_write) if each.path == WHOLE else []
                locks = locks or locks_on(each.names(), is_exclusive=is_write)
                part = Part(b"", locks, after_ts=batch.ts, is_logged=each.is_recorded)
                program = partial(self.performer.run_request, request, batch.shard)
            if not self.shards.submit(batch.shard, ticket, part, program):
                self.shards.turn_away(ticket)

    def _takes_guest(self, batch: Batch, request: Request) -> bool:
        """Accepts a request, such as a script, that is to run at this leader on keys borrowed from other shards.
        Returns False if the shard is not led here, or has answered the request before."""
        participant = self.shards.leading(batch.shard)
        if participant is None or participant.in_place.has_answered(batch.incarnation, request.id, request.sequence):
            return False
        if participant.in_place.admit(batch.incarnation, request.id, request.sequence, request.attempt):
            own = Batch(self, batch.node, batch.incarnation, batch.shard, [request.copy()])
            own.ts, own.authority = batch.ts, batch.authority
            self.guests.append((participant, own))
        return True

    def _run_group(
        self, participant: Participant, batch: Batch, *, is_write: bool, awaited: frozenset[int] = NO_SHARDS
    ) -> None:
        """Runs the reads or the writes of a batch in as few transactions as their size allows. The caller has grouped
        the requests so that all their replies wait for the same other shards, which it passes as `awaited`."""
        # Only the network makes a copy late. But a parked request is served only while it is its session's last one.
        if batch.node != self.shards.node or participant.is_synchronous or len(participant.awaited.names) > 0:
            batch = batch.of(self._admit(participant, batch))
        self._run_admitted(participant, batch, is_write=is_write, awaited=awaited)
        if len(participant.awaited.ready) > 0 and not self.needs_checks(participant):  # behind a SIGNED request
            self._serve_waiters(participant)

    def _run_admitted(
        self, participant: Participant, batch: Batch, *, is_write: bool, awaited: frozenset[int] = NO_SHARDS
    ) -> None:
        while batch.requests:
            requests = batch.requests
            execution = self._begin(participant, is_write=is_write)
            execution.awaited_shards = awaited if len(requests) > 1 else None
            count, is_slow = 0, False
            self.node.note_local_command(is_running=True)
            for request in requests:
                execution.run(request)
                if request.blocked_on is not None:
                    self._park(participant, batch, request)
                    execution.waiters = self._waiters_of(participant)
                count += 1
                is_slow = request.stop != NO_STOP and self._was_slow(request)
                if is_slow or execution.is_full():
                    break
            self.node.note_local_command(is_running=False)
            if is_slow:  # it runs again, and the others start again behind it
                for request in requests[count:]:
                    request.set_result(b"", 0, NO_NANOS, NO_STOP)
            if is_slow or count == len(requests):
                self._commit(execution, batch)
                return
            self._commit(execution, batch.of(requests[:count]))
            batch = batch.of(requests[count:])
            if is_write and (participant.is_synchronous or participant.order.due is not None):
                _hand_back(batch)  # their keys may be locked now, or the place's timestamp is used up
                return

    def _was_slow(self, request: Request) -> bool:
        return request.stop == Stop.DECLINED and self.node.now() - self.shards.turn_began > limits.PIPELINE_SECONDS_MAX

    def _admit(self, participant: Participant, batch: Batch) -> list[Request]:
        """Returns the requests of a batch that may run now. A late duplicate of a request is dropped.

        By default, no key stays locked after a write. With the setting `execution: synchronous`, it does until the
        write is committed, and a request on such a key is queued for the lock.
        """
        in_place, requests = participant.in_place, batch.requests
        while participant.is_synchronous:  # those that queue for locks may stand in the way of further ones
            locked = [each for each in requests if in_place.locked(each.names(), is_exclusive=each.is_write)]
            if not locked:
                break
            self._submit(batch, locked)
            requests = [each for each in requests if each not in locked]
        return [each for each in requests if in_place.admit(batch.incarnation, each.id, each.sequence, each.attempt)]

    def _begin(self, participant: Participant, *, is_write: bool) -> Execution:
        access = participant.in_place.access
        if not self._is_clock_fresh:
            self.clock.advance()
        self._is_clock_fresh = False
        access.notes_absent = is_write
        access.read_clock(participant.clock, self.clock.wall_us)
        access.notes_new, access.notes_misses = self.conditions.notes_new, False
        access.count_receivers = self._count_receivers
        # A read deletes what has expired only if no other transaction can be reading it.
        is_unlocked = participant.locks.is_empty() and len(participant.order.places) == 0
        access.is_replica = not is_write and not (is_unlocked and self.conditions.may_delete())
        execution = Execution(self.handlers, access, participant, is_write=is_write, is_shared=True)
        if len(participant.awaited.names) > 0:
            execution.waiters = self._waiters_of(participant)
        return execution

    def _commit(self, execution: Execution, batch: Batch) -> None:
        """Logs a transaction if it needs a record, and makes its batch wait until the results are final."""
        participant, access = execution.leader(), execution.access
        in_place, pending = participant.in_place, participant.pending
        if execution.watching is not None:
            execution.watching.end()
        gate: Gate | None = None
        is_logged = len(access.effects) > 0 or len(access.notices) > 0 or batch.now_ms != 0
        if len(access.effects) == 0 and len(access.notices) > 0 and self._needs_no_log(participant, access.notices):
            gate, ts = self._publish(execution, batch), participant.ts_behind(pending.items[-1:])
        elif is_logged or (pending.has_bound and _must_log(execution, batch)):
            participant.clock.observe(batch.ts)
            gate, ts = self._log(execution, batch), participant.executed_ts
        elif pending.is_settled() and len(participant.order.places) == 0:
            ts = participant.settled_ts()
        else:
            names = _names(execution, batch)
            gate, ts = in_place.gate_of(names), in_place.ts_of(names)
        batch.wait_at(gate, ts)
        if execution.tries is not None:
            for tried in execution.tries:
                tried.woken_ts = max(tried.woken_ts, ts)
        if execution.served is None:
            return
        for waiter in execution.served:
            served = waiter.request
            assert served is not None
            if served.is_write and gate is not None:
                in_place.add_answer(RequestRecord(*waiter.origin, waiter.sequence, waiter.sequence - 1, served.replies))
            Batch(self, waiter.node, waiter.origin[0], batch.shard, [served]).wait_at(gate, ts)

    def _needs_no_log(self, participant: Participant, notices: list[tuple[int, bytes, bytes, int]]) -> bool:
        """Returns whether a transaction without writes can skip the log: it has only published pub/sub messages, no
        replica or change feed reads the log, and no lock or cross-shard work could affect their order."""
        if self.node.is_replicated or participant.space.config.is_followed:
            return False
        for notice in notices:
            if notice[0] != MESSAGE and notice[0] != SHARD_MESSAGE:
                return False
        return not participant.pending.has_bound and len(participant.order.places) == 0 and participant.locks.is_empty()

    def _publish(self, execution: Execution, batch: Batch) -> Gate | None:
        """Delivers pub/sub messages without logging them, once the shard's pending writes are final. Returns the gate
        of the last such write, or None if there is none.

        If that gate is void, the messages are dropped with it, and the retry publishes them.
        """
        participant, access = execution.leader(), execution.access
        pending, clock = participant.pending, participant.clock
        after_ts = max(self.shards.knowledge.logged_ts, participant.executed_ts)
        clock.observe(max(after_ts, batch.ts))
        messages = Unlogged(self._stream, access.notices, after_ts, clock.tick(participant.wall_us))
        access.notices = []
        gate = None if pending.is_settled() else participant.gate_of_item(pending.items[-1])
        if gate is None or gate.is_open:
            messages.release()
        else:
            gate.waiters.append(messages)
        return gate

    def _log(self, execution: Execution, batch: Batch) -> Gate:
        participant, requests = execution.leader(), batch.requests
        in_place, has_bound = participant.in_place, participant.pending.has_bound
        needs_names = has_bound or participant.is_synchronous or len(participant.order.places) > 0
        names = _names(execution, batch) if needs_names else []
        if len(requests) == 1 and requests[0].path == SIGNED and requests[0].count and execution.is_write:
            one = requests[0]
            return in_place.commit(names, RequestRecord(batch.incarnation, one.id, one.sequence, 0, one.logged()))
        # A standalone node's single shard never retries a write whose reply waits only for its own entry. One of
        # several may end its epoch (`in_doubt`).
        is_alone = not self.node.is_replicated and len(self.shards.replicas) == 1
        may_retry = execution.is_write and (has_bound or not is_alone)
        return in_place.commit(names, None, _logged(batch) if may_retry else None, len(requests))

    def turn_away(self, gates: list[Gate]) -> None:
        """Has the clients' nodes retry the requests that wait at these gates, which a rollback has made void."""
        for gate in gates:
            waiters, gate.waiters = gate.waiters, []
            for waiter in waiters:
                if isinstance(waiter, Batch):
                    waiter.turn_away()
                elif isinstance(waiter, Deferred):
                    waiter.batch.refuse()

    # -- clients that wait for keys

    def _wake(self, node: NodeId, message: WakeWaiter) -> None:
        if node == self.shards.node:
            self.woken.append(message)
        else:
            self.shards.send(node, message)

    def _waiters_of(self, participant: Participant) -> Waiters:
        waiters = self.waiters.get(participant.shard)
        if waiters is None or waiters.participant is not participant:
            if waiters is not None:
                waiters.close()
            waiters = self.waiters[participant.shard] = Waiters(participant, self.leases, self._wake)
        return waiters

    def _park(self, participant: Participant, batch: Batch, request: Request) -> None:
        """Keeps a blocked request, such as a BLPOP, at this leader, which runs it again when its keys change. The
        request of a client with CLIENT TRACKING waits on the client's node instead, because that node has to note each
        read."""
        blocked = request.blocked_on
        if blocked is None or request.path == SIGNED:
            return
        argv, parked = blocked.words or request.commands[0], request.copy()
        parked.set_commands(request.routes[:1], [argv])
        names = [(request.database, key) for key in dict.fromkeys(blocked.keys)]
        origin, queue = (batch.incarnation, request.id), queue_of(request.routes[0].row, argv)
        participant.asked.note(*origin, request.sequence, request.attempt)
        waiter = Waiter(NodeId(batch.node), origin, request.sequence, names, queue, parked)
        waiter.authority = batch.authority
        if blocked.timeout_ms:
            waiter.deadline = self.shards.turn_began + blocked.timeout_ms / 1000
        self._waiters_of(participant).add(waiter)
        request.note_parked()

    def _await_tries(self, shard: int, ticket: Ticket, part: Part) -> None:
        waiters, answer = self.waiters.get(shard), EmptyReply(self.shards, ticket)
        if waiters is not None:
            waiters.note_run((ticket.incarnation, ticket.session))
        gates = [] if waiters is None else waiters.tries_on(part.names, part.after_ts)
        if gates:
            JointGate(gates).waiters.append(answer)
        else:
            answer.release()

    def register(self, sender: NodeId, message: AwaitKeys) -> None:
        """Registers a node's blocked client, so that the node is told when one of the client's keys changes."""
        replica = self.shards.replicas.get(ShardId(message.shard))
        participant = None if replica is None or replica.term != message.term else replica.participant
        if participant is None:
            self._wake(sender, WakeWaiter(message.shard, message.incarnation, message.session))
            return
        origin, names = (message.incarnation, message.session), [(message.database, key) for key in message.keys]
        self._waiters_of(participant).add(Waiter(sender, origin, message.sequence, names, message.queue, None))

    def forget(self, sender: NodeId, message: ForgetWaiter) -> None:
        waiters = self.waiters.get(message.shard)
        if waiters is not None:
            waiters.forget((message.incarnation, message.session), message.sequence)

    def backdate(self, sender: NodeId, message: BackdateWaiter) -> None:
        waiters = self.waiters.get(message.shard)
        if waiters is not None:
            waiters.backdate((message.incarnation, message.session), message.sequence, message.waited_us)

    def peer_gone(self, node: NodeId) -> None:
        """Dismisses the blocked clients of a node that has gone silent, so that no element is popped for them."""
        for waiters in self.waiters.values():
            waiters.dismiss_node(node)

    def remote_waiter_count(self) -> int:
        """Returns how many clients of other nodes are blocked at this node's leaders."""
        counts = [each for waiters in self.waiters.values() for each in waiters.count_by_node.items()]
        return sum([count for node, count in counts if node != self.shards.node])

    def has_ready(self) -> bool:
        """Whether any blocked client, such as one in BLPOP, needs attention from `serve_waiters`, as after a change of
        its keys."""
        return len(self.waiters) > 0 and any(waiters.has_work() for waiters in self.waiters.values())

    def serve_waiters(self) -> None:
        """Serves the blocked clients whose keys were changed outside a batch, as by a cross-shard transaction."""
        for shard, waiters in list(self.waiters.items()):
            participant = waiters.participant
            if participant.awaited.ready and self.serving(shard) is participant and not self.needs_checks(participant):
                self._serve_waiters(participant)
            tries: list[Try] = []
            while participant.awaited.ready:
                ready, participant.awaited.ready = participant.awaited.ready, {}
                for name in ready:
                    tries += waiters.serve(name, _decline)
            waiters.follow_ended(tries)

    def _serve_waiters(self, participant: Participant) -> None:
        execution = self._begin(participant, is_write=True)
        waiters = execution.waiters = self._waiters_of(participant)
        execution.serve_waiters()
        self._commit(execution, Batch(self, self.shards.node, 0, ShardId(participant.shard), []))
        waiters.follow_ended(execution.tries or [])

    def tick(self) -> None:
        """Drops the queues of blocked clients that are empty or whose leadership has ended. Also stops waiting for
        clients that were woken to retry their commands, but have not done so in time."""
        for shard, waiters in list(self.waiters.items()):
            replica = self.shards.replicas.get(ShardId(shard))
            if replica is None or replica.participant is not waiters.participant or not waiters.by_origin:
                waiters.close()
                waiters.participant.awaited.ready.clear()
                del self.waiters[shard]
            else:
                waiters.tick()


def _order(group: tuple[bool, frozenset[int], int]) -> tuple[bool, int]:
    """The sort key for the transactions of a batch: reads before writes, and then those that wait for fewer other
    shards first, because a later transaction may inherit the waits of an earlier one."""
    return group[0], len(group[1])


def _is_apart(participant: Participant, batch: Batch, request: Request) -> bool:
    """Whether a request needs a transaction of its own instead of its batch's: for example because it is an internal
    operation, a retry that may have run already, or on a locked key."""
    in_place = participant.in_place
    if request.path > SIGNED or request.part is not None:
        return True
    is_known = request.attempt > 1 and (
        request.is_recorded or in_place.has_answered(batch.incarnation, request.id, request.sequence)
    )
    return is_known or not in_place.may_queue(request.names(), is_exclusive=request.is_write)


def _hand_back(batch: Batch) -> None:
    """Answers that none of a batch's requests has run, so that their node routes them again."""
    for request in batch.requests:
        request.set_result(b"", 0, NO_NANOS, NO_STOP)
    batch.wait_at(None, 0)


def _must_log(execution: Execution, batch: Batch) -> bool:
    """Whether a transaction that has only read still needs a log record: a request has read several keys, and has seen
    pending work that depends on other shards (`InPlace.must_log`)."""
    in_place, unnamed = execution.leader().in_place, execution.unnamed or []
    return any(in_place.must_log(request.names() + unnamed) for request in batch.requests)


def _decline(waiter: Waiter, request: Request) -> Stop:
    return Stop.DECLINED


def _names(execution: Execution, batch: Batch) -> list[Name]:
    """All keys that a transaction has touched."""
    names = list(execution.unnamed or ())
    for request in batch.requests:
        names += request.names()
    for waiter in execution.served or ():
        assert waiter.request is not None
        names += waiter.request.names()
    return names


def _logged(batch: Batch) -> JointAnswers | None:
    """Returns a batch's replies for the deduplication table. A request that has not run is left out, so that a retry
    runs it."""
    sessions: list[int] = []
    sequences: list[int] = []
    replies: list[bytes] = []
    for request in batch.requests:
        if request.count or request.is_recorded:
            sessions.append(request.id)
            sequences.append(request.sequence)
            replies.append(request.logged())
    return JointAnswers(batch.incarnation, sessions, sequences, replies) if sessions else None
