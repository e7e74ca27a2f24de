"""Blocking commands (BLPOP and its kin) on their client's node. The leader's side is `execute.waiters`.

A command is tried like any other. If all its keys are in one shard, the leader parks it and answers when it has served
it. Otherwise this node registers with the leaders of its keys, and tries again when one of them wakes it. Nothing is
polled.

A try over several shards is a transaction in all their logs. So a worker that had to wait, and asks for the same keys
again, only registers: the leaders wake it at once if they have something. It is tried before it may time out.

A pop never looks behind its first key with an element. So a try leaves out the keys behind one that probably has some,
which often leaves a single shard. If such a try finds nothing, the client registers for all its keys.

This node keeps the timeout. To end a parked request it retries it with an operation that does nothing: the leader
answers from its deduplication table if it has served the request, and never serves it afterwards. While no
leader answers, the command outlasts its timeout, because an element may have been popped for it.
"""

from collections.abc import Callable
from functools import partial
from heapq import heappop, heappush
from itertools import count

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.net.batch_messages import AwaitKeys, Blocked, ForgetWaiter, Stop, WakeWaiter
from makoredis.server.acl.control import AccessControl
from makoredis.server.execute.operations import WAS_IT_EXECUTED
from makoredis.server.execute.waiters import is_exact, queue_of
from makoredis.server.lookup.keys import Name, divide
from makoredis.server.lookup.routes import Route
from makoredis.server.request.router import Router
from makoredis.server.request.waits import UNBLOCKED
from makoredis.server.sessions.request import SIGNED
from makoredis.server.sessions.session import Session, State, Wait
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.outage import blocking_seconds, ends_by_close
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from makoredis.server.users.user import User
from resp.encode import encode

_PAUSED_MS = 100
"""A try that is due during CLIENT PAUSE is put off by so much."""
_AS_TIMEOUT = b"timeout"
"""For `BlockedClient.ends_with`, since the reply to a timeout is known only after the first try."""
_WITHDRAWN = b"withdrawn"
"""This value of `BlockedClient.ends_with` means that the command gets no reply (`Waiting.withdraw`)."""
_POPS = frozenset(("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"))
"""Their arguments are keys and a timeout."""


class BlockedClient:
    """A blocking command from its first try to its reply."""

    def __init__(
        self,
        session: Session,
        route: Route,
        asked: list[bytes],
        argv: list[bytes],
        began: float,
        is_silent: bool,
        is_caching: bool,
    ) -> None:
        self.session = session
        self.route = route
        self.asked = asked
        """As the client sent it."""
        self.argv = argv
        """For the next try."""
        self.began = began
        self.is_silent = is_silent
        self.is_caching = is_caching
        """Whether CLIENT CACHING was said of it."""
        self.blocked: Blocked | None = None
        """What the last try that found nothing has said."""
        self.deadline_ms = 0
        """0: never, or not known yet."""
        self.is_trying = False
        self.tried_at = 0.0
        """0: never."""
        self.is_woken = False
        self.woken_for: list[bytes] = []
        """The keys in which leaders have found an element since it registered."""
        self.is_shortened = False
        """Whether the last try has left out keys."""
        self.parked_attempt = 0
        """The attempt that its leader has parked; 0: none."""
        self.known_by: dict[int, tuple[int, int] | None] = {}
        """By shard, the leader and term that may have it in a queue; None: the leader still has to be told."""
        self.nanos = 0
        """Of all tries."""
        self.ends_with: bytes | None = None
        """The reply if the present try finds nothing."""

    def names(self) -> list[Name]:
        """The keys that it waits for."""
        keys = self.route.row.keys(self.argv) if self.blocked is None else self.blocked.keys
        return [(self.session.database, key) for key in keys]


class Waiting:
    """All clients of this node that are in a blocking command."""

    def __init__(self, clock: TurnClock, timer: Timer, conditions: Conditions, router: Router) -> None:
        self.node = node = router.node
        self.clock = clock
        self.timer = timer
        self.conditions = conditions
        self.router = router
        self.stats = router.accounts.stats
        self.clients = router.clients
        self.tracking = router.tracking
        self.requests = router.requests
        self.shards = node.shards
        self.waiters: dict[int, BlockedClient] = {}
        """By session."""
        self.woken: list[BlockedClient] = []
        self._served: list[BlockedClient] = []
        """By their leaders. They end behind the turn's other results, which may hold the rest of the pusher's block."""
        self._idle: dict[int, tuple[BlockedClient, int]] = {}
        """By session, its last command and its protocol then, if that was a pop that waited for several shards."""
        self._blocked_ids: set[int] = set()
        """Those of `waiters` that have found nothing."""
        self._watches: list[tuple[list[BlockedClient], float, Callable[[], None]]] = []
        """Each call of `after_end` has the commands that may not have ended, its deadline, and its callback."""
        self._times: list[tuple[int, int, int]] = []
        """A heap of Unix milliseconds, a serial number and a session: when a client may have something due."""
        self._serials = count()
        self._leaders_version = -1
        """`Leaders.version` when all registrations were made; -1: some have to be repeated."""

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Tries a command; it waits if it has to."""
        # The leader answers a READONLY client that blocks, so a stale replica here is no reason to refuse it.
        may_be_stale = session.reads_here and ends_by_close(route.row, argv)
        refusal = None if may_be_stale else self.router.refusal(session, route, argv)
        if refusal is not None:
            session.answer(self.stats.error_reply(refusal))
            return
        is_silent = session.reply_mode in ("off", "skip")
        is_caching = session.tracking is not None and session.tracking.is_caching
        waiter = BlockedClient(session, route, argv, argv, self.node.now(), is_silent, is_caching)
        self.waiters[session.id] = waiter
        blocked = self._expected(waiter)
        if blocked is None:
            self._try(waiter)
        else:
            self.requests.begin(session)
            self._on_blocked(waiter, blocked)

    def _expected(self, waiter: BlockedClient) -> Blocked | None:
        """What a try would most likely say, if the command repeats a pop that had to wait; the keys in any order."""
        session, argv = waiter.session, waiter.argv
        idle = self._idle.pop(session.id, None)
        if idle is None or session.tracking is not None or session.has_ended or session.is_ahead:
            return None
        last, protocol = idle
        is_alike = last.route is waiter.route and protocol == session.protocol and last.asked[-1] == argv[-1]
        if not is_alike or set(last.asked[1:-1]) != set(argv[1:-1]) or not self.requests.is_led(waiter.names()):
            return None
        return None if last.blocked is None else changed(last.blocked, keys=argv[1:-1])

    # -- tries

    def _try(self, waiter: BlockedClient) -> None:
        session = waiter.session
        self._begin_try(waiter)
        waiter.is_woken = False
        if session.tracking is not None:
            # The client was told of the changes since the last try, and would be told of no more.
            session.tracking.is_caching = waiter.is_caching
            self.tracking.asks(session, [(waiter.route, waiter.argv)], is_retry=waiter.blocked is not None)
            session.tracking.is_caching = False
        session.clear()
        argv = self._shortened(waiter)
        waiter.is_shortened = argv is not waiter.argv
        session.set_commands([waiter.route], [argv])
        if waiter.is_shortened and session.shard_in(self.shards.slots.table):
            session.mode = SIGNED  # so that it is not parked
        session.then = partial(self._on_result, waiter)
        self.router.start(session)

    def _shortened(self, waiter: BlockedClient) -> list[bytes]:
        """A pop over several shards up to its first key that probably has an element; any other command as it is."""
        session, argv, table = waiter.session, waiter.argv, self.shards.slots.table
        if len(argv) <= 3 or table.sole_shard or waiter.route.name not in _POPS or session.tracking is not None:
            return argv
        if table.shard_of_all(argv[1:-1]) or self._needs_whole_try(waiter):
            return argv
        for end in range(2, len(argv) - 1):
            if waiter.blocked is not None:
                is_likely = argv[end - 1] in waiter.woken_for
            elif table.shard_of(argv[end - 1]) == table.shard_of(argv[1]):
                is_likely = self.router.snapshot.guess((session.database, argv[end - 1])) is not None
            else:
                break  # the replicas here may lag, and a spurious transaction over several shards is dear
            if is_likely:
                return [*argv[:end], argv[-1]]
        return argv

    @staticmethod
    def _needs_whole_try(waiter: BlockedClient) -> bool:
        """Whether the wait may end as soon as a try has found nothing."""
        return waiter.ends_with is not None or waiter.session.has_ended or waiter.session.is_ahead

    def _begin_try(self, waiter: BlockedClient) -> None:
        waiter.is_trying, waiter.tried_at = True, self.node.now()

    def _on_result(self, waiter: BlockedClient) -> None:
        """A try is over, or the leader has served the parked request."""
        session, blocked = waiter.session, waiter.session.blocked_on
        is_from_queue, waiter.parked_attempt = 0 < waiter.parked_attempt == session.attempt, 0
        waiter.is_trying = False
        waiter.nanos += sum([self.router.accounts.count_lookups(waiter.route, each) for each in session.nanos])
        if session.count:
            self.router.accounts.count_errors(session)
            if is_from_queue:
                waiter.known_by.pop(session.shard, None)
                waiter.is_trying = True  # nothing else may end it
                self._served.append(waiter)
            else:
                self._end(waiter, session.replies)
        elif waiter.is_shortened and (blocked is None or self._needs_whole_try(waiter)):
            self._try(waiter)
        elif waiter.is_shortened and blocked is not None:
            self._on_blocked(waiter, changed(blocked, keys=waiter.argv[1:-1]))
        elif blocked is not None:
            if session.stop == Stop.PARKED:
                waiter.parked_attempt = session.attempt
                waiter.known_by[session.shard] = (session.leader, session.term)
                session.part, session.then = WAS_IT_EXECUTED, partial(self._on_result, waiter)
            self._on_blocked(waiter, blocked)
        elif waiter.ends_with is not None and waiter.blocked is not None:
            self._give_up(waiter)
        else:
            self._try(waiter)

    def _on_blocked(self, waiter: BlockedClient, blocked: Blocked) -> None:
        session = waiter.session
        if waiter.blocked is None and blocked.timeout_ms:
            waiter.deadline_ms = self.clock.steady_ms + blocked.timeout_ms
            self._look_at(waiter, waiter.deadline_ms)
        if blocked.again_ms:  # a stream has named it by the wall clock
            blocked = changed(blocked, again_ms=blocked.again_ms + round(1000 * (self.clock.steady - self.clock.now)))
            self._look_at(waiter, blocked.again_ms)
        waiter.blocked, waiter.argv = blocked, blocked.words or waiter.argv
        if session.id in self.waiters:
            self._blocked_ids.add(session.id)
        waiter.woken_for.clear()
        session.block(Wait.KEYS)
        if waiter.ends_with is not None:
            self.finish(session, waiter.ends_with)
            return
        if not waiter.parked_attempt:
            self._register(waiter, is_renewal=False)
            waiter.is_woken = waiter.is_woken and not is_exact(waiter.route.row.group)
        if waiter.is_woken:
            self.woken.append(waiter)
        session.flush_late()
        if session.has_ended or session.is_ahead:
            self.clients.resume(session)  # to be closed if it is gone: it may never see what it waits for

    def _register(self, waiter: BlockedClient, *, is_renewal: bool) -> None:
        """Has the leaders of a client's keys wake it. A renewal leaves out those that know of it."""
        session = waiter.session
        queue = queue_of(waiter.route.row, waiter.argv)
        for shard, names in divide(self.shards.slots, waiter.names()).items():
            leader, term = self.shards.leaders.reachable(ShardId(shard))
            asked = (leader, term) if leader else None
            if asked is None:
                self._leaders_version = -1
            elif not is_renewal or waiter.known_by.get(shard) != asked:
                who, keys = (self.shards.incarnation, session.id, session.sequence), [key for _, key in names]
                self.shards.tell(NodeId(asked[0]), AwaitKeys(shard, asked[1], *who, session.database, keys, queue))
            waiter.known_by[shard] = asked

    # -- waking

    def wake(self, sender: NodeId, message: WakeWaiter) -> None:
        """A leader wakes a client."""
        incarnation, waiter = self.shards.incarnation, self.waiters.get(message.session)
        if message.incarnation != incarnation or waiter is None:
            session = self.clients.by_id.get(message.session) if message.incarnation == incarnation else None
            sequence = 1 << 62 if session is None else session.sequence
            self.shards.tell(sender, ForgetWaiter(message.shard, message.incarnation, message.session, sequence))
        else:
            if message.key is not None:
                waiter.woken_for.append(message.key)
            self._wake(waiter)

    def _wake(self, waiter: BlockedClient) -> None:
        if not waiter.is_woken and not waiter.is_trying:
            self.woken.append(waiter)
        waiter.is_woken = True

    def has_work(self) -> bool:
        return len(self.woken) > 0 or len(self._served) > 0 or len(self.router.leader.woken) > 0

    def serve(self) -> None:
        """Answers the clients that were served, and tries the commands of the woken ones."""
        served, self._served = self._served, []
        for waiter in served:
            if self.waiters.get(waiter.session.id) is waiter:
                self._end(waiter, waiter.session.replies)
        messages, self.router.leader.woken = self.router.leader.woken, []
        for message in messages:
            self.wake(self.shards.node, message)
        woken, self.woken = self.woken, []
        for waiter in woken:
            if self.waiters.get(waiter.session.id) is not waiter or waiter.is_trying:
                continue
            if not waiter.parked_attempt:
                self._try(waiter)
            else:
                self._recall(waiter)

    def _recall(self, waiter: BlockedClient) -> None:
        """Ends the wait of a parked request: its next attempt takes it out of the leader's queue."""
        self._begin_try(waiter)
        self.requests.queue(waiter.session, waiter.session.shard)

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
        while self._times and self._times[0][0] <= self.clock.steady_ms:
            when_ms, _, session_id = heappop(self._times)
            if self._is_awaited(when_ms, session_id):
                waiter = self.waiters[session_id]
                if when_ms == waiter.deadline_ms:
                    self.finish(waiter.session, _AS_TIMEOUT)
                elif self.conditions.is_paused():  # the try would write
                    assert waiter.blocked is not None
                    waiter.blocked = changed(waiter.blocked, again_ms=self.clock.steady_ms + _PAUSED_MS)
                    self._look_at(waiter, waiter.blocked.again_ms)
                else:
                    self._wake(waiter)
        if self._watches:
            self._check_watches()
        version = self.shards.leaders.version() + self.shards.slots.set.version
        if version != self._leaders_version:
            self._leaders_version = version
            for waiter in list(self.waiters.values()):
                if not waiter.parked_attempt and not waiter.is_trying:
                    self._register(waiter, is_renewal=True)

    # -- ends

    def finish(self, session: Session, reply: bytes) -> None:
        """Ends a client's wait with a reply, unless the present try, or the leader, still serves it."""
        waiter = self.waiters[session.id]
        waiter.ends_with = waiter.ends_with or reply
        if waiter.is_trying:
            return
        if (waiter.is_shortened or not waiter.tried_at) and waiter.ends_with is _AS_TIMEOUT:
            self._try(waiter)  # the reply says that all keys were empty at one moment
            return
        if not waiter.parked_attempt:
            self._give_up(waiter)
            return
        if session.leader == self.shards.node:  # what follows in this turn is not for it any more
            self.router.leader.forget(self.shards.node, self._farewell(session, session.shard))
        self._recall(waiter)

    def withdraw(self, session: Session) -> None:
        """Returns a blocking command to its session's input, unless a leader has served it. Then it is answered."""
        if session.id in self.waiters:
            self.finish(session, _WITHDRAWN)

    def after_end(self, sessions: list[Session], then: Callable[[], None]) -> bool:
        """Calls `then` when the blocking commands of these sessions have ended, and their replies have left.

        It waits for at most one election timeout, by which time a leader that does not hear this node pops nothing for
        it. Returns False, and calls nothing, if there is no such command.
        """
        waiters, settings = [self.waiters[each.id] for each in sessions if each.id in self.waiters], self.node.settings
        if waiters:
            self._watches.append((waiters, self.node.now() + settings.election_ticks * settings.tick_seconds, then))
        return len(waiters) > 0

    def _check_watches(self) -> None:
        watches, self._watches = self._watches, []
        for waiters, deadline, then in watches:
            while waiters and self.waiters.get(waiters[-1].session.id) is not waiters[-1]:
                waiters.pop()
            if waiters and self.node.now() < deadline:
                self._watches.append((waiters, deadline, then))
            else:
                self.clients.defer(then)

    def _farewell(self, session: Session, shard: int) -> ForgetWaiter:
        return ForgetWaiter(shard, self.shards.incarnation, session.id, session.sequence)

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
        if waiter.ends_with is _WITHDRAWN:
            self.forget(waiter.session)
            waiter.session.set_commands([waiter.route], [waiter.asked])
            waiter.session.hand_back(0)
            self.clients.reply(waiter.session, b"")
            return
        waiter.route.failed += waiter.ends_with.startswith(b"-")
        self._end(waiter, waiter.blocked.on_timeout if waiter.ends_with is _AS_TIMEOUT else waiter.ends_with)

    def _end(self, waiter: BlockedClient, reply: bytes) -> None:
        self.forget(waiter.session)
        has_waited = waiter.tried_at - waiter.began > self.node.now() - waiter.tried_at  # for longer than a try takes
        if len(waiter.known_by) > 1 and waiter.route.name in _POPS and (has_waited or waiter.ends_with is _AS_TIMEOUT):
            self._idle[waiter.session.id] = (waiter, waiter.session.protocol)
        self.router.accounts.count(waiter.session, waiter.route, waiter.asked, waiter.nanos)
        self.clients.reply(waiter.session, b"" if waiter.is_silent else reply)

    def forget(self, session: Session) -> None:
        """A client waits no longer, or is gone."""
        self._idle.pop(session.id, None)
        waiter = self.waiters.pop(session.id, None)
        if waiter is None:
            return
        if self._watches:
            self._check_watches()
        self._blocked_ids.discard(session.id)
        if session.state is State.SENT:
            waiter.known_by[session.shard] = (session.leader, session.term)  # it may be parked by now
        for shard, asked in waiter.known_by.items():
            if asked is not None:
                self.shards.tell(NodeId(asked[0]), self._farewell(session, shard))

    # -- INFO

    def blocked_count(self) -> int:
        """How many clients have found nothing."""
        return len(self._blocked_ids)

    def key_counts(self) -> tuple[int, int]:
        """How many keys are waited for, and how many by XREADGROUP, which also wants to hear that a key is gone."""
        blocked = [waiter for waiter in self.waiters.values() if waiter.blocked is not None]
        of_groups = {name for waiter in blocked if waiter.route.name == "XREADGROUP" for name in waiter.names()}
        return len({name for waiter in blocked for name in waiter.names()}), len(of_groups)
