"""The in-flight table: what each client of this node waits for from the shards, and the one rule for retries.

A client has one request in flight at a time, so its requests take effect in order whichever shards they go to. A
request for one shard is retried under the same id when the leader, or the connection to it, changes; the shard's
deduplication table makes that safe. A transaction over several shards is retried by its coordinator.

Keys may be in another shard than this node believes. That shard says where they are and does nothing, and the request
starts over (`Outstanding.again`).
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.net.batch_messages import BatchAnswered, Result
from makoredis.cluster.net.messages import Submit
from makoredis.cluster.node import Node
from makoredis.cluster.shards import ANY_ATTEMPT, Logged, Ticket
from makoredis.fastpath.quorum import Tally
from makoredis.server.batching.leader import part_of
from makoredis.server.batching.request import PARKED, Request
from makoredis.server.config.config import Config
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.accounts import Accounts
from makoredis.server.request.outage import UNKNOWN_OUTCOME, timeout_error
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session, Wait
from makoredis.server.stats.latencies import no_latencies, record_latency
from makoredis.txn.commit.coordinator import Finished, Verdict
from makoredis.txn.commit.messages import Part
from makoredis.txn.shard.output import Reply
from makoredis.txn.shard.slot_migration import decode_moved, is_moved
from resp.encode import encode
from resp.replies import Error

SEVERAL: Final = -1
"""In place of a shard: the coordinator has the request."""
REDIRECTIONS_MAX = 3
"""So often in a row a request is sent on at once; then it waits for the next tick."""

Again = Callable[[], None]
"""Starts a request over whose keys are in other shards than was thought."""
Answered = Callable[[bytes, int], None]
"""Results of one shard and their timestamp."""
Settled = Callable[[Finished], None]


class SharedTicket:
    """Names a transaction of several clients at the coordinator."""

    def __init__(self, on_finished: Settled) -> None:
        self.on_finished = on_finished


class Outstanding:
    """A request in flight."""

    def __init__(self, session: Session, since: float) -> None:
        self.session = session
        self.sequence = session.sequence
        self.since = since
        """When a leader was last there for it, monotonic seconds."""
        self.shard = SEVERAL
        self.part: Part | None = None
        """What the shard is sent; of a batch's request it is made for the first retry."""
        self.request: Request | None = None
        self.on_result: Callable[[Outstanding, Result, int], None] | None = None
        """With `request`: gets its result and timestamp; only a timeout's if one of the next two is set."""
        self.on_answer: Answered | None = None
        self.on_finished: Settled | None = None
        self.again: Again | None = None
        self.asked: tuple[int, int] | None = None
        """Leader and term of the present attempt; None: it has to be sent."""
        self.attempt = 0
        """Only the result of the latest attempt counts: that one may still run, and must not do so behind the client's
        next request."""
        self.is_unsent = True
        """Whether no leader can have seen it."""
        self.follows_commit = False
        """Whether an earlier step of the same command has taken effect."""
        self.is_parked = False
        """Whether it waits for keys at its leader."""
        self.tally: Tally[tuple[Result, int]] | None = None
        """On the fast path: the votes for its first attempt."""

    def own_request(self) -> Request:
        """`request`, where it is known to have one."""
        assert self.request is not None
        return self.request

    def may_have_effect(self) -> bool:
        """Whether it may have changed something."""
        if self.is_unsent or self.follows_commit:
            return self.follows_commit
        if self.part is None:
            return self.request is None or self.request.is_write
        is_write = self.request is not None and self.request.is_write
        return is_write or any(lock.is_exclusive for lock in self.part.locks)


class Requests:
    """Everything that clients of this node wait for."""

    def __init__(
        self, node: Node, config: Config, clients: ClientTable, tracking: TrackingTable, accounts: Accounts
    ) -> None:
        self.node = node
        self.config = config
        self.clients = clients
        self.tracking = tracking
        self.accounts = accounts
        self.shards = node.shards
        self.waiting: dict[int, Outstanding] = {}
        """By session."""
        self.latencies = no_latencies()
        """From a request's start to its reply; without those that waited for keys."""
        self._leaderships: list[tuple[int, int]] = []
        self._redirections: dict[int, int] = {}
        """By session, how often its request was sent on."""
        self._later: list[tuple[Session, Again]] = []
        self._answered_at = 0.0
        """While a batch's results are handed out: the time, which is read once for all of them."""
        self.forwarded_count = 0
        self.configure()

    def configure(self) -> None:
        """Applies `request-timeout-ms` to transactions over several shards."""
        self.shards.coordinator.give_up_after_us = int(self.config.request_timeout_seconds * 1e6)

    def is_asking(self) -> bool:
        """Whether a client waits for an answer, other than for keys."""
        return any(not each.is_parked or each.asked is None for each in self.waiting.values())

    def remote_count(self) -> int:
        """How many requests wait for another node, or for a leader."""
        return sum(each.asked is None or each.asked[0] != self.shards.node for each in self.waiting.values())

    # -- beginning

    def track(
        self, session: Session, request: Request, shard: int, on_result: Callable[[Outstanding, Result, int], None]
    ) -> Outstanding:
        """Numbers a request and waits for it. The caller makes the first attempt."""
        outstanding = self._enter(session)
        request.sequence = outstanding.sequence
        outstanding.shard, outstanding.request, outstanding.on_result = shard, request, on_result
        return outstanding

    def ask(self, session: Session, shard: int, part: Part, on_answer: Answered, again: Again) -> Outstanding:
        """Has one shard, or the metadata group, do its part as a transaction of its own."""
        outstanding = self._enter(session)
        outstanding.shard, outstanding.part, outstanding.on_answer, outstanding.again = shard, part, on_answer, again
        self.send(outstanding)
        return outstanding

    def coordinate(
        self, session: Session, parts: dict[int, Part], on_finished: Settled, again: Again, *, is_read_only: bool
    ) -> None:
        """Has several shards do theirs, all or none."""
        ticket = self.ticket(self.await_outcome(session, on_finished, again), 0)
        self.shards.coordinator.begin(ticket, parts, is_read_only=is_read_only)

    def await_outcome(self, session: Session, on_finished: Settled, again: Again) -> Outstanding:
        """Waits for a transaction over several shards, without beginning it."""
        outstanding = self._enter(session)
        outstanding.on_finished, outstanding.again, outstanding.is_unsent = on_finished, again, False
        return outstanding

    def _enter(self, session: Session) -> Outstanding:
        session.sequence += 1
        outstanding = self.waiting[session.id] = Outstanding(session, self.shards.turn_began)
        self._block(session, outstanding.since)
        return outstanding

    def hold_up(self, session: Session) -> None:
        """Has a session wait until it gets its `reply`."""
        self._block(session, self.node.now())

    def _block(self, session: Session, now: float) -> None:
        if session.blocked is not Wait.REPLY:
            session.is_silent, session.waits_since = _is_silent(session), now
            session.block(Wait.REPLY)
        if session.tracking is not None and session.late_pushes is None:
            session.late_pushes = []  # an invalidation must not overtake the value that it is about

    def ticket(self, outstanding: Outstanding, attempt: int) -> Ticket:
        shards = self.shards
        return Ticket(shards.node, shards.incarnation, outstanding.session.id, outstanding.sequence, attempt)

    def is_unsent(self, outstanding: Outstanding) -> bool:
        """Whether a request is still in flight, and has had no attempt."""
        return not outstanding.attempt and self.waiting.get(outstanding.session.id) is outstanding

    def reachable_leader(self, shard: ShardId) -> tuple[int, int] | None:
        """A shard's leader and its term, if a message would reach it."""
        leader, term = self.shards.leaders.of(shard)
        return (leader, term) if leader and self._is_there(leader) else None

    def send(self, outstanding: Outstanding) -> None:
        """Makes the next attempt of a request for one shard, if its leader can be reached."""
        shards, shard = self.shards, ShardId(outstanding.shard)
        outstanding.asked = None
        asked = self.reachable_leader(shard)
        if asked is None:
            return
        part = outstanding.part or part_of(self.node, outstanding.own_request(), outstanding.session.seen_ts)
        ticket = self.ticket(outstanding, outstanding.attempt + 1)
        if asked[0] != shards.node:
            name = (ticket.incarnation, ticket.session, ticket.sequence)
            shards.wake(shard)  # the leader may be gone unnoticed
            shards.send(NodeId(asked[0]), Submit(shard, asked[1], *name, part, ticket.attempt))
            self.forwarded_count += 1
        elif not shards.submit(shard, ticket, part):
            return
        outstanding.part, outstanding.asked, outstanding.attempt = part, asked, ticket.attempt
        outstanding.is_unsent = outstanding.is_parked = False

    def recall(self, outstanding: Outstanding) -> None:
        """Ends the wait of a parked request: its next attempt takes it out of the leader's queue."""
        outstanding.is_parked = False
        self.send(outstanding)

    # -- results

    def take(self) -> bool:
        """Hands over what has been answered since the last call. Returns whether there was anything."""
        results = self.shards.take_results()
        for result in results:
            if isinstance(result, Logged):
                self._logged(result)
            elif isinstance(result.ticket, SharedTicket):
                assert isinstance(result, Finished)
                result.ticket.on_finished(result)
            else:
                self.answered(result)
        for ticket in self.shards.take_turned():
            outstanding = self.find(ticket.incarnation, ticket.session, ticket.sequence, ticket.attempt)
            if outstanding is not None:
                outstanding.asked = None
        return bool(results)

    def find(self, incarnation: int, session: int, sequence: int, attempt: int) -> Outstanding | None:
        """The request that waits for the result of this attempt."""
        outstanding = self.waiting.get(session)
        if outstanding is None or outstanding.sequence != sequence or incarnation != self.shards.incarnation:
            return None
        is_logged = attempt == ANY_ATTEMPT and outstanding.shard != SEVERAL
        return outstanding if is_logged or outstanding.attempt == attempt else None

    def batch_answered(self, message: BatchAnswered) -> None:
        """A leader has the results of first attempts."""
        incarnation, ts, sequences, results = message.incarnation, message.ts, message.sequences, message.results
        self._answered_at = self.node.now()
        for at, session in enumerate(message.sessions):
            outstanding = self.find(incarnation, session, sequences[at], 1)
            if outstanding is not None:
                self.resolve(outstanding, results[at], ts)
        self._answered_at = 0.0

    def _logged(self, found: Logged) -> None:
        """This node's replica has results before their leader knows that they are final."""
        answers, node = found.answers, self.shards.node
        for session, sequence, reply in zip(answers.sessions, answers.sequences, answers.replies):
            self.answered(Reply(Ticket(node, answers.incarnation, session, sequence, ANY_ATTEMPT), reply, found.ts))

    def resolve(self, outstanding: Outstanding, result: Result, ts: int) -> None:
        """A request of a batch has a result."""
        session, on_result = outstanding.session, outstanding.on_result
        if self.waiting.get(session.id) is not outstanding:
            return
        outstanding.is_parked = result.stop == PARKED
        if not outstanding.is_parked:
            del self.waiting[session.id]
        self.note_ts(session, ts)
        assert on_result is not None
        on_result(outstanding, result, ts)

    def answered(self, result: Reply | Finished) -> None:
        """Hands over one answer."""
        ticket = result.ticket
        assert isinstance(ticket, Ticket)
        outstanding = self.find(ticket.incarnation, ticket.session, ticket.sequence, ticket.attempt)
        if outstanding is None:
            return
        if isinstance(result, Finished):
            self.settle(outstanding, result)
        elif is_moved(result.results):
            self._send_on(outstanding, [result.results])
        elif outstanding.on_answer is None:
            self.resolve(outstanding, outstanding.own_request().decode(result.results), result.ts)
        else:
            del self.waiting[ticket.session]
            if outstanding.shard != METADATA:
                self.note_ts(outstanding.session, result.ts)
            outstanding.on_answer(result.results, result.ts)

    def settle(self, outstanding: Outstanding, result: Finished) -> None:
        """A transaction over several shards is over."""
        if self.waiting.get(outstanding.session.id) is not outstanding:
            return
        if result.verdict is Verdict.MOVED:
            self._send_on(outstanding, result.results.values())
        elif result.verdict is Verdict.UNKNOWN:
            self._fail(outstanding, UNKNOWN_OUTCOME)
        elif result.verdict is Verdict.NOT_DONE:
            self._fail(outstanding, self._not_done())
        else:
            del self.waiting[outstanding.session.id]
            self.note_ts(outstanding.session, result.ts)
            assert outstanding.on_finished is not None
            outstanding.on_finished(result)

    def _not_done(self) -> Error:
        shards = self.shards
        leaderless = [str(shard) for shard in shards.slots.shards if not shards.leaders.of(shard)[0]]
        if leaderless:
            reason = f"no leader was elected in time for shard {', '.join(leaderless)}"
        else:
            reason = "the shards' leaders did not agree in time"
        return Error(f"CLUSTERDOWN {reason}; the command was not executed".encode())

    def give_up(self, session: Session) -> None:
        """Stops waiting for a session's request, and answers with an error."""
        outstanding = self.waiting.get(session.id)
        if outstanding is not None:
            self._fail(outstanding, timeout_error(may_have_effect=outstanding.may_have_effect()))

    def _fail(self, outstanding: Outstanding, error: Error) -> None:
        session, data = outstanding.session, encode(error, outstanding.session.protocol)
        session.note_timeout()
        if outstanding.request is not None:
            outstanding.part = None
            self.resolve(outstanding, outstanding.request.failed(data), 0)
        else:
            del self.waiting[session.id]
            self.reply(session, data)

    def _send_on(self, outstanding: Outstanding, results: Iterable[bytes]) -> None:
        """Some keys are in another shard."""
        session, again = outstanding.session, outstanding.again
        del self.waiting[session.id]
        if again is None:
            assert outstanding.on_result is not None
            again = partial(outstanding.on_result, outstanding, Result(b"", 0, []), 0)
        for each in results:
            self.shards.slots.learn(decode_moved(each))
        count = self._redirections[session.id] = self._redirections.get(session.id, 0) + 1
        if count <= REDIRECTIONS_MAX:
            again()
        else:
            self._later.append((session, again))

    def note_ts(self, session: Session, ts: int) -> None:
        """What a session is answered is as of this timestamp."""
        if ts > session.seen_ts:
            session.seen_ts = ts
        if session.tracking is not None:
            self.tracking.answered(session, ts)

    @staticmethod
    def flush_late(session: Session) -> None:
        """Nothing goes behind a reply any more."""
        late, session.late_pushes = session.late_pushes, None
        for data in late or ():
            session.push(data)

    def reply(self, session: Session, data: bytes) -> None:
        """Ends a client's wait with replies, and goes on with what it has sent meanwhile."""
        is_silent = _is_silent(session)
        if session.blocked is Wait.REPLY and data:
            record_latency(self.latencies, (self._answered_at or self.node.now()) - session.waits_since)
        session.unblock()
        if self._redirections and data:
            self._redirections.pop(session.id, None)
        if data and session.closed_reason is None and not is_silent:
            session.out.append(data)
            session.want_flush()
        if session.late_pushes is not None:
            self.flush_late(session)
        if session.backlog or session.has_ended:
            self.clients.resume(session)

    # -- time, and what may be lost

    def end_turn(self) -> None:
        """Retries the requests whose leader has changed."""
        if not self.waiting:
            return
        shards = self.shards
        leaderships = shards.leaders.leaderships()
        if leaderships != self._leaderships:
            self._leaderships = leaderships
            for outstanding in list(self.waiting.values()):
                shard = ShardId(outstanding.shard)
                if shard != SEVERAL and outstanding.asked != shards.leaders.of(shard):
                    self.send(outstanding)

    def tick(self) -> None:
        """Retries what was turned away, and gives up on what no leader answers."""
        later, self._later = self._later, []
        for session, again in later:
            if session.closed_reason is None:
                again()
        now = self.node.now()
        latest = now - self.config.request_timeout_seconds
        for outstanding in list(self.waiting.values()):
            if outstanding.shard == SEVERAL:
                continue
            if outstanding.shard != METADATA and self.shards.slots.set.is_removed(outstanding.shard):
                self._leave_removed(outstanding)
            elif outstanding.asked is not None and self._is_there(outstanding.asked[0]):
                outstanding.since = now  # however long it takes, it will answer
            elif outstanding.since <= latest:
                self.give_up(outstanding.session)
            elif outstanding.asked is None:
                self.send(outstanding)

    def _leave_removed(self, outstanding: Outstanding) -> None:
        """A request's shard is gone, and with it the deduplication table that could say whether it was executed."""
        if outstanding.may_have_effect():
            self.give_up(outstanding.session)
        else:
            self._send_on(outstanding, ())

    def _is_there(self, node: int) -> bool:
        return node == self.shards.node or self.node.is_connected(NodeId(node))

    def peer_connected(self, node: int) -> None:
        """What was said to a node, or by it, may be lost."""
        for outstanding in self.waiting.values():
            if outstanding.asked is not None and outstanding.asked[0] == node:
                outstanding.asked = None

    def session_closed(self, session: Session) -> None:
        """A client is gone."""
        self.waiting.pop(session.id, None)
        self._redirections.pop(session.id, None)
        self.shards.sessions.close(session.id)


def _is_silent(session: Session) -> bool:
    if session.blocked is Wait.REPLY:
        return session.is_silent
    return bool(session.reply_mode) and session.reply_mode in ("off", "skip")
