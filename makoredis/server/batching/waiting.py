"""Blocking commands (BLPOP and its kin) on their client's node. The leader's side is `batching.waiters`.

A command is tried like any other. If all its keys are in one shard, the leader parks it and answers when it has served
it. Otherwise this node registers with the leaders of its keys, and tries again when one of them wakes it. Nothing is
polled.

This node keeps the timeout. To end a parked request it retries it with an operation that does nothing: the leader
answers from its deduplication table if it has served the request, and never serves it afterwards.
"""

from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count
from math import ceil

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.net.batch_messages import AwaitKeys, Blocked, ForgetWaiter, Result, Stop, WakeWaiter
from makoredis.cluster.node import Node
from makoredis.server.acl.control import AccessControl
from makoredis.server.batching.batcher import Batcher
from makoredis.server.batching.leader import Send
from makoredis.server.batching.waiters import is_exact, queue_of
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.operations import WAS_IT_EXECUTED
from makoredis.server.lookup.keys import Name, divide, lacks_leader
from makoredis.server.lookup.routes import Route
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.in_flight import Outstanding, Requests
from makoredis.server.request.outage import blocking_seconds, failover_seconds
from makoredis.server.request.waits import UNBLOCKED
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session, Wait
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from makoredis.server.users.user import User
from resp.encode import encode

_PAUSED_MS = 100
"""A try that is due during CLIENT PAUSE is put off by so much."""
_AS_TIMEOUT = b"timeout"
"""For `BlockedClient.ends_with`, since the reply to a timeout is known only after the first try."""


@dataclass(slots=True, eq=False)
class BlockedClient:
    """A blocking command from its first try to its reply."""

    session: Session
    route: Route
    asked: list[bytes]
    """As the client sent it."""
    argv: list[bytes]
    """For the next try."""
    began: float
    is_silent: bool
    is_caching: bool
    """Whether CLIENT CACHING was said of it."""
    blocked: Blocked | None = None
    """What the last try that found nothing has said."""
    deadline_ms: int = 0
    """0: never, or not known yet."""
    is_trying: bool = False
    tried_at: float = 0.0
    needs_job: bool = False
    is_woken: bool = False
    parked: Outstanding | None = None
    known_by: dict[int, tuple[int, int] | None] = field(default_factory=dict)
    """By shard, the leader and term that may have it in a queue; None: the leader still has to be told."""
    micros: int = 0
    """Of all tries."""
    ends_with: bytes | None = None
    """The reply if the present try finds nothing."""

    def names(self) -> list[Name]:
        """The keys that it waits for."""
        keys = self.route.row.keys(self.argv) if self.blocked is None else self.blocked.keys
        return [(self.session.database, key) for key in keys]


class Waiting:
    """All clients of this node that are in a blocking command."""

    def __init__(
        self,
        node: Node,
        clock: TurnClock,
        timer: Timer,
        stats: Stats,
        conditions: Conditions,
        clients: ClientTable,
        tracking: TrackingTable,
        requests: Requests,
        jobs: Jobs,
        batcher: Batcher,
        send: Send,
    ) -> None:
        self.node = node
        self.clock = clock
        self.timer = timer
        self.stats = stats
        self.conditions = conditions
        self.clients = clients
        self.tracking = tracking
        self.requests = requests
        self.jobs = jobs
        self.batcher = batcher
        self.send = send
        self.shards = node.shards
        self.waiters: dict[int, BlockedClient] = {}
        """By session."""
        self.woken: list[BlockedClient] = []
        self._trying: dict[int, BlockedClient] = {}
        self._times: list[tuple[int, int, int]] = []
        """A heap of Unix milliseconds, a serial number and a session: when a client may have something due."""
        self._serials = count()
        self._leaderships: list[tuple[int, int]] = []
        """Those with which all registrations were made; empty: some have to be repeated."""

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Tries a command; it waits if it has to."""
        is_silent = session.reply_mode in ("off", "skip")
        is_caching = session.tracking is not None and session.tracking.is_caching
        waiter = BlockedClient(session, route, argv, argv, self.node.now(), is_silent, is_caching)
        self.waiters[session.id] = waiter
        self._try(waiter)

    # -- tries

    def _try(self, waiter: BlockedClient) -> None:
        session = waiter.session
        self._begin_try(waiter)
        waiter.is_woken = False
        if waiter.blocked is not None and session.tracking is not None:
            # The client was told of the changes since the last try, and would be told of no more.
            session.tracking.is_caching = waiter.is_caching
            self.tracking.asks(session, [(waiter.route, waiter.argv)], is_retry=True)
            session.tracking.is_caching = False
        if waiter.needs_job or not self.batcher.add_blocking(session, waiter.route, waiter.argv, self._on_result):
            job = self.jobs.job_of(session, waiter.route, waiter.argv, partial(self._on_ran, waiter))
            job.request.is_write = True  # also XREAD: a snapshot may lack what its leader has woken it for
            self.jobs.begin(job)

    def _begin_try(self, waiter: BlockedClient) -> None:
        waiter.is_trying, waiter.tried_at = True, self.node.now()
        self._trying[waiter.session.id] = waiter

    def _end_try(self, waiter: BlockedClient, result: Result) -> None:
        waiter.is_trying, waiter.parked = False, None
        waiter.micros += ceil(sum(max(each, ~each) for each in result.nanos) / 1000)
        self._trying.pop(waiter.session.id, None)

    def _on_ran(self, waiter: BlockedClient, result: Result) -> None:
        self._end_try(waiter, result)
        if result.blocked is None:
            self._end(waiter, result.replies)
        else:
            self._on_blocked(waiter, result.blocked)

    def _on_result(self, outstanding: Outstanding, result: Result, ts: int) -> None:
        waiter = self.waiters[outstanding.session.id]
        self._end_try(waiter, result)
        if result.count:
            if outstanding.part is WAS_IT_EXECUTED and outstanding.attempt == 1:
                waiter.known_by.pop(outstanding.shard, None)  # the leader has served it from its queue
            self._end(waiter, result.replies)
        elif result.blocked is not None:
            if result.stop == Stop.PARKED:
                waiter.parked, outstanding.part = outstanding, WAS_IT_EXECUTED
                waiter.known_by[outstanding.shard] = outstanding.asked
            self._on_blocked(waiter, result.blocked)
        elif waiter.ends_with is not None and waiter.blocked is not None:
            self._give_up(waiter)
        else:
            waiter.needs_job = result.stop == Stop.DECLINED
            self._try(waiter)

    def _on_blocked(self, waiter: BlockedClient, blocked: Blocked) -> None:
        session = waiter.session
        if waiter.blocked is None and blocked.timeout_ms:
            waiter.deadline_ms = self.clock.now_ms + blocked.timeout_ms
            self._look_at(waiter, waiter.deadline_ms)
        if blocked.again_ms:
            self._look_at(waiter, blocked.again_ms)
        waiter.blocked, waiter.argv = blocked, blocked.words or waiter.argv
        session.block(Wait.KEYS)
        if waiter.ends_with is not None:
            self.finish(session, waiter.ends_with)
            return
        if waiter.parked is None:
            self._register(waiter, is_renewal=False)
            waiter.is_woken = waiter.is_woken and not is_exact(waiter.route.row.group)
        if waiter.is_woken:
            self.woken.append(waiter)
        self.requests.flush_late(session)
        if session.has_ended or session.is_ahead:
            self.clients.resume(session)  # to be closed if it is gone: it may never see what it waits for

    def _register(self, waiter: BlockedClient, *, is_renewal: bool) -> None:
        """Has the leaders of a client's keys wake it. A renewal leaves out those that know of it."""
        session = waiter.session
        queue = queue_of(waiter.route.row, waiter.argv)
        for shard, names in divide(self.shards.slots, waiter.names()).items():
            asked = self.requests.reachable_leader(ShardId(shard))
            if asked is None:
                self._leaderships = []
            elif not is_renewal or waiter.known_by.get(shard) != asked:
                who, keys = (self.shards.incarnation, session.id, session.sequence), [key for _, key in names]
                self.send(NodeId(asked[0]), AwaitKeys(shard, asked[1], *who, session.database, keys, queue))
            waiter.known_by[shard] = asked

    # -- waking

    def wake(self, sender: NodeId, message: WakeWaiter) -> None:
        """A leader wakes a client."""
        incarnation, waiter = self.shards.incarnation, self.waiters.get(message.session)
        if message.incarnation != incarnation or waiter is None:
            session = self.clients.by_id.get(message.session) if message.incarnation == incarnation else None
            sequence = 1 << 62 if session is None else session.sequence
            self.send(sender, ForgetWaiter(message.shard, message.incarnation, message.session, sequence))
        else:
            self._wake(waiter)

    def _wake(self, waiter: BlockedClient) -> None:
        if not waiter.is_woken and not waiter.is_trying:
            self.woken.append(waiter)
        waiter.is_woken = True

    def serve(self) -> None:
        """Tries the commands of the woken clients."""
        woken, self.woken = self.woken, []
        for waiter in woken:
            if self.waiters.get(waiter.session.id) is not waiter or waiter.is_trying:
                continue
            if waiter.parked is None:
                self._try(waiter)
            else:
                self._recall(waiter, waiter.parked)

    def _recall(self, waiter: BlockedClient, parked: Outstanding) -> None:
        """Takes a parked request back from its leader."""
        self._begin_try(waiter)
        self.requests.recall(parked)

    def peer_connected(self, node: int) -> None:
        """Messages to and from a node may have been lost."""
        for waiter in self.waiters.values():
            if any(asked is not None and asked[0] == node for asked in waiter.known_by.values()):
                self._wake(waiter)

    def _look_at(self, waiter: BlockedClient, when_ms: int) -> None:
        if len(self._times) > 2 * len(self.waiters) + 1000:
            self._times = sorted(each for each in self._times if self._is_awaited(each[0], each[2]))
        heappush(self._times, (when_ms, next(self._serials), waiter.session.id))
        self.timer.wake_at(when_ms)

    def _is_awaited(self, when_ms: int, session_id: int) -> bool:
        waiter = self.waiters.get(session_id)
        if waiter is None:
            return False
        return when_ms == waiter.deadline_ms or (waiter.blocked is not None and when_ms == waiter.blocked.again_ms)

    def next_deadline_ms(self) -> int | None:
        """When `tick` may have something to do."""
        return self._times[0][0] if self._times else None

    def tick(self) -> None:
        """Ends what has waited long enough, and registers with new leaders."""
        while self._times and self._times[0][0] <= self.clock.now_ms:
            when_ms, _, session_id = heappop(self._times)
            if self._is_awaited(when_ms, session_id):
                waiter = self.waiters[session_id]
                if when_ms == waiter.deadline_ms:
                    self.finish(waiter.session, _AS_TIMEOUT)
                elif self.conditions.is_paused():  # the try would write
                    assert waiter.blocked is not None
                    waiter.blocked = changed(waiter.blocked, again_ms=self.clock.now_ms + _PAUSED_MS)
                    self._look_at(waiter, waiter.blocked.again_ms)
                else:
                    self._wake(waiter)
        for waiter in [waiter for waiter in self._trying.values() if self._has_timed_out(waiter)]:
            self.requests.give_up(waiter.session)
        shards = self.shards
        leaderships = shards.leaders.leaderships() if self.waiters else []
        if leaderships != self._leaderships:
            self._leaderships = leaderships
            for waiter in list(self.waiters.values()):
                if waiter.parked is None and not waiter.is_trying:
                    self._register(waiter, is_renewal=True)

    def _has_timed_out(self, waiter: BlockedClient) -> bool:
        """Whether a try outlasts the command's own timeout because a leader is missing."""
        now = self.node.now()
        if now - waiter.tried_at < failover_seconds(self.node.settings):
            return False
        own = blocking_seconds(waiter.route.row, waiter.asked)
        is_due = waiter.ends_with is not None or (own is not None and 0 < own <= now - waiter.began)
        return is_due and lacks_leader(self.shards, waiter.names())

    # -- ends

    def finish(self, session: Session, reply: bytes) -> None:
        """Ends a client's wait with a reply, unless the present try, or the leader, still serves it."""
        waiter = self.waiters[session.id]
        waiter.ends_with = waiter.ends_with or reply
        if waiter.is_trying:
            return
        if waiter.parked is None:
            self._give_up(waiter)
        else:
            self._recall(waiter, waiter.parked)

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait."""
        waiter = self.waiters.get(session.id)
        if waiter is None or waiter.ends_with is not None or blocking_seconds(waiter.route.row, waiter.asked) is None:
            return False
        error = encode(self.stats.error_reply(UNBLOCKED), session.protocol) if with_error else None
        self.finish(session, error or _AS_TIMEOUT)
        return True

    def refuse_forbidden(self, user: User, acl: AccessControl) -> None:
        """Ends the waits of a user's clients for keys that the user has lost.

        Redis lets them wait, and refuses when there is something for them. Here the leader serves them, and it does
        not know the user.
        """
        for waiter in [waiter for waiter in self.waiters.values() if waiter.session.user is user]:
            refusal = acl.refusal(waiter.session, waiter.route.row, waiter.asked)
            if refusal is not None:
                self.finish(waiter.session, encode(self.stats.error_reply(refusal), waiter.session.protocol))

    def _give_up(self, waiter: BlockedClient) -> None:
        assert waiter.ends_with is not None and waiter.blocked is not None
        self._end(waiter, waiter.blocked.on_timeout if waiter.ends_with is _AS_TIMEOUT else waiter.ends_with)

    def _end(self, waiter: BlockedClient, reply: bytes) -> None:
        self.forget(waiter.session)
        self.requests.accounts.answered(waiter.session, waiter.route, waiter.asked, reply, waiter.micros)
        self.requests.reply(waiter.session, b"" if waiter.is_silent else reply)

    def forget(self, session: Session) -> None:
        """A client waits no longer, or is gone."""
        waiter = self.waiters.pop(session.id, None)
        if waiter is None:
            return
        self._trying.pop(session.id, None)
        outstanding = self.requests.waiting.get(session.id)
        if outstanding is not None and outstanding.asked is not None:
            waiter.known_by[outstanding.shard] = outstanding.asked  # it may be parked by now
        incarnation = self.shards.incarnation
        for shard, asked in waiter.known_by.items():
            if asked is not None:
                self.send(NodeId(asked[0]), ForgetWaiter(shard, incarnation, session.id, session.sequence))

    # -- INFO

    def blocked_count(self) -> int:
        """How many clients have found nothing."""
        return sum(waiter.blocked is not None for waiter in self.waiters.values())

    def key_counts(self) -> tuple[int, int]:
        """How many keys are waited for, and how many by XREADGROUP, which also wants to hear that a key is gone."""
        blocked = [waiter for waiter in self.waiters.values() if waiter.blocked is not None]
        of_groups = {name for waiter in blocked if waiter.route.name == "XREADGROUP" for name in waiter.names()}
        return len({name for waiter in blocked for name in waiter.names()}), len(of_groups)
