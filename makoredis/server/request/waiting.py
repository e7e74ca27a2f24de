"""Blocking commands (BLPOP and its kin) on their client's node. The leader's side is `execute.waiters`.

A command is tried like any other. If all its keys are in one shard, the leader parks it and answers when it has served
it. Otherwise this node registers with the leaders of its keys, and tries again when one of them wakes it. Nothing is
polled.

A try over several shards is a transaction in all their logs. So a worker that had to wait, and asks for the same keys
again, only registers: the leaders wake it at once if they have something. It is tried before it may time out.

A client that a leader wakes behind others has that leader run its try, as its home, so that they are served in turn.
If it cannot have a home, it waits until it is woken as the first.

A pop never looks behind its first key with an element. So a try leaves out the keys behind one that probably has some,
which often leaves a single shard. If such a try finds nothing, the client registers for all its keys.

This node keeps the timeout. To end a parked request it retries it with an operation that does nothing: the leader
answers from its deduplication table if it has served the request, and never serves it afterwards. While no
leader answers, the command outlasts its timeout, because an element may have been popped for it. A try that a pause
holds has not run, so the timeout drops it.
"""

from collections.abc import Callable
from functools import partial

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.net.batch_messages import AwaitKeys, BackdateWaiter, Blocked, ForgetWaiter, Stop, WakeWaiter
from makoredis.server.acl.control import AccessControl
from makoredis.server.execute.operations import WAS_IT_EXECUTED
from makoredis.server.execute.waiters import is_exact, queue_of
from makoredis.server.lookup.keys import Name, divide
from makoredis.server.lookup.routes import Route
from makoredis.server.request.router import Router
from makoredis.server.request.waits import UNBLOCKED
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.connection import SENDING, Input
from makoredis.server.sessions.request import BATCH, HOME, SIGNED
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Job, Wait
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.outage import blocking_seconds, ends_by_close
from makoredis.server.turn.clock import TurnClock
from makoredis.server.users.user import User
from resp.encode import encode

_PAUSED_MS = 100
"""A try that is due during CLIENT PAUSE is put off by so much."""
_AS_TIMEOUT = b"timeout"
"""For `BlockedClient.ends_with`, since the reply to a timeout is known only after the first try."""
_WITHDRAWN = b"withdrawn"
"""This value of `BlockedClient.ends_with` takes the command from its leaders without a reply (`Waiting.withdraw`)."""
_POPS = frozenset(("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"))
"""Their arguments are keys and a timeout."""


class BlockedClient(Job):
    """A blocking command from its first try to its reply."""

    def __init__(
        self,
        owner: "Waiting",
        session: Session,
        route: Route,
        asked: list[bytes],
        argv: list[bytes],
        began: float,
        is_cached: bool,
    ) -> None:
        self.owner = owner
        self.session = session
        self.route = route
        self.asked = asked
        """As the client sent it."""
        self.argv = argv
        """For the next try."""
        self.began = began
        self.began_ms = owner.clock.steady_ms
        """The timeout counts from here, because the first try may wait for a failover."""
        self.is_cached = is_cached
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
        self.behind_on: bytes | None = None
        """The key for which it was woken behind other clients."""
        self.is_shortened = False
        """Whether the last try has left out keys."""
        self.has_seen_empty = False
        """Whether the last try that has run found all keys empty at one moment, which the reply to a timeout claims."""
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

    def recall(self) -> None:
        self.owner.withdraw(self.session)

    def forget(self) -> None:
        self.owner.forget(self.session)

    def has_waited(self) -> bool:
        return len(self.known_by) > 0

    def home_key(self) -> bytes | None:
        return self.behind_on

    def has_alarm(self, when_ms: int) -> bool:
        return when_ms == self.deadline_ms or (self.blocked is not None and when_ms == self.blocked.again_ms)

    def on_alarm(self, when_ms: int) -> None:
        self.owner.on_alarm(self, when_ms)

    def on_pause(self) -> None:
        self.owner.clients.defer(partial(self.owner.finish_if_due, self))


def _may_be_gone(session: Session) -> bool:
    return session.connection.peer is not SENDING or session.connection.input is Input.PAUSED


def _has_ended(session: Session, job: Job | None) -> bool:
    if session.closing_reason is not None:
        return session.closed_reason is not None
    return job is None or session.wait.job is not job


def waiter_of(session: Session) -> BlockedClient | None:
    """Returns the blocking command that a session is in."""
    job = session.wait.job
    return job if isinstance(job, BlockedClient) else None


class Waiting:
    """Runs the blocking commands of this node's clients. Each is the job of its session's wait."""

    def __init__(self, clock: TurnClock, conditions: Conditions, router: Router) -> None:
        self.node = node = router.node
        self.clock = clock
        self.conditions = conditions
        self.router = router
        self.stats = router.accounts.stats
        self.clients = router.clients
        self.tracking = router.tracking
        self.requests = router.requests
        self.shards = node.shards
        self.waits = router.clients.waits
        self.woken: list[BlockedClient] = []
        self._served: list[BlockedClient] = []
        """By their leaders. They end behind the turn's other results, which may hold the rest of the pusher's block."""
        self._idle: dict[int, tuple[BlockedClient, int]] = {}
        """By session, its last command and its protocol then, if that was a pop that waited for several shards."""
        self._crossing: dict[BlockedClient, None] = {}
        """These commands were woken, and their tries over several shards are under way."""
        self._blocked_count = 0
        """How many commands have found nothing, and have not ended."""
        self._watches: list[tuple[list[tuple[Session, Job | None]], float, Callable[[], None]]] = []
        """Each call of `after_end` has the commands that may not have ended, its deadline, and its callback."""
        self._leaders_version = -1
        """`Leaders.version` when all registrations were made."""
        self._leaderless: set[ShardId] = set()
        """Registrations at these shards have to be repeated when they have a leader."""

    def waiters(self) -> list[BlockedClient]:
        sessions = self.waits.requesting() + self.waits.row(Wait.PAUSE)
        return [waiter for waiter in map(waiter_of, sessions) if waiter is not None]

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Tries a command; it waits if it has to."""
        # The leader answers a READONLY client that blocks, so a stale replica here is no reason to refuse it.
        may_be_stale = session.reads_here and ends_by_close(route.row, argv)
        refusal = None if may_be_stale else self.router.facts.refusal(session, route, argv)
        if refusal is not None:
            session.answer(self.stats.error_reply(refusal))
            return
        is_cached = session.tracking is not None and session.tracking.caches()
        waiter = BlockedClient(self, session, route, argv, argv, self.node.now(), is_cached)
        session.wait.set_job(waiter)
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
        if idle is None or session.tracking is not None or _may_be_gone(session):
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
            commands = [(waiter.route, waiter.argv)]
            self.tracking.asks(session, commands, [waiter.is_cached], is_retry=waiter.blocked is not None)
        session.request.clear()
        session.wait.restart()
        argv = self._shortened(waiter)
        waiter.is_shortened = argv is not waiter.argv
        session.request.set_commands([waiter.route], [argv])
        if session.reads_here and blocking_seconds(waiter.route.row, argv) is not None:
            session.request.require_leader()  # a snapshot may lack what its leader has woken it for
        session.request.continue_with(partial(self._on_result, waiter))
        if waiter.behind_on is not None:  # two clients must not wait for each other in the queues of two shards
            self._leave_queues(waiter, but=self.shards.slots.shard_of(waiter.behind_on))
        # A shortened try must not be parked, even if its slots move to one shard.
        self.router.start(session, HOME if waiter.behind_on is not None else SIGNED if waiter.is_shortened else BATCH)
        if waiter.known_by and (session.request.state is State.SCHEDULED or session.request.path == HOME):
            self._crossing[waiter] = None
            self._leave_queues_if_stalled(waiter)

    def _leave_queues_if_stalled(self, waiter: BlockedClient) -> None:
        """Releases the pusher and the waiters behind a try that needs a silent or late shard."""
        liveness, session = self.shards.coordinator.liveness, waiter.session
        if liveness.has_stalled() and liveness.stalled_among(divide(self.shards.slots, session.request.names())):
            del self._crossing[waiter]
            self._leave_queues(waiter)

    def _leave_queues(self, waiter: BlockedClient, but: int = 0) -> None:
        for shard, asked in waiter.known_by.items():
            if asked is not None and shard != but:
                self.shards.tell(NodeId(asked[0]), self._farewell(waiter.session, shard))
                waiter.known_by[shard] = None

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
        return waiter.ends_with is not None or _may_be_gone(waiter.session)

    def _begin_try(self, waiter: BlockedClient) -> None:
        waiter.is_trying, waiter.tried_at = True, self.node.now()

    def _on_result(self, waiter: BlockedClient) -> None:
        """A try is over, or the leader has served the parked request."""
        session, request, blocked = waiter.session, waiter.session.request, waiter.session.request.blocked_on
        is_from_queue, waiter.parked_attempt = 0 < waiter.parked_attempt == session.request.attempt, 0
        waiter.is_trying, waiter.has_seen_empty = False, not waiter.is_shortened
        self.requests.parked_elsewhere.discard(session.id)
        self._crossing.pop(waiter, None)
        waiter.nanos += sum([self.router.accounts.count_lookups(waiter.route, each) for each in request.nanos])
        if session.request.count:
            self.router.accounts.count_errors(session)
            if is_from_queue:
                waiter.known_by.pop(session.request.shard, None)
                waiter.is_trying = True  # nothing else may end it
                self._served.append(waiter)
            else:
                self._end(waiter, session.request.replies)
        elif waiter.is_shortened and (blocked is None or self._needs_whole_try(waiter)):
            self._try(waiter)
        elif waiter.is_shortened and blocked is not None:
            self._on_blocked(waiter, changed(blocked, keys=waiter.argv[1:-1]))
        elif blocked is not None:
            if session.request.stop == Stop.PARKED:
                waiter.parked_attempt = request.attempt
                if request.leader != self.shards.node:
                    self.requests.parked_elsewhere.add(session.id)
                waiter.known_by[session.request.shard] = (session.request.leader, session.request.term)
                self._backdate(waiter, request.shard, request.leader)
                session.request.withdraw(WAS_IT_EXECUTED)
                session.request.continue_with(partial(self._on_result, waiter))
            self._on_blocked(waiter, blocked)
        elif waiter.ends_with is not None and waiter.blocked is not None:
            self._give_up(waiter)
        else:
            self._try(waiter)

    def _on_blocked(self, waiter: BlockedClient, blocked: Blocked) -> None:
        session = waiter.session
        if waiter.blocked is None and blocked.timeout_ms:
            waiter.deadline_ms = waiter.began_ms + blocked.timeout_ms
            self.waits.set_alarm(waiter.session, waiter.deadline_ms)
        if blocked.again_ms:  # a stream has named it by the wall clock
            blocked = changed(blocked, again_ms=blocked.again_ms + round(1000 * (self.clock.steady - self.clock.now)))
            self.waits.set_alarm(waiter.session, blocked.again_ms)
        self._blocked_count += waiter.blocked is None
        waiter.blocked, waiter.argv = blocked, blocked.words or waiter.argv
        waiter.woken_for, waiter.behind_on = [], None
        self.waits.enter(session, Wait.KEYS, waiter)
        if waiter.ends_with is not None:
            self.finish(session, waiter.ends_with)
            return
        if not waiter.parked_attempt:
            self._register(waiter, is_renewal=False)
            waiter.is_woken = waiter.is_woken and not is_exact(waiter.route.row.group)
        if waiter.is_woken:
            self.woken.append(waiter)
        session.release_pushes()
        if _may_be_gone(session):
            self.clients.resume(session)  # to be closed if it is gone: it may never see what it waits for

    def _register(self, waiter: BlockedClient, *, is_renewal: bool) -> None:
        """Has the leaders of a client's keys wake it. A renewal leaves out those that know of it."""
        session = waiter.session
        queue = queue_of(waiter.route.row, waiter.argv)
        for shard, names in divide(self.shards.slots, waiter.names()).items():
            leader, term = self.shards.leaders.reachable(ShardId(shard))
            asked = (leader, term) if leader else None
            if asked is None:
                self._leaderless.add(ShardId(shard))
            elif not is_renewal or waiter.known_by.get(shard) != asked:
                who, keys = (self.shards.incarnation, session.id, session.request.sequence), [key for _, key in names]
                self.shards.tell(NodeId(asked[0]), AwaitKeys(shard, asked[1], *who, session.database, keys, queue))
                self._backdate(waiter, shard, leader)
            waiter.known_by[shard] = asked

    def _backdate(self, waiter: BlockedClient, shard: int, leader: int) -> None:
        """Gives a client that enters a leader's queues late, or again, the place of its arrival at this node.

        The message has a duration, so the order does not depend on the nodes' clocks.
        """
        node, session = self.node, waiter.session
        waited = node.now() - waiter.began
        if waited > node.settings.tick_seconds:
            who = (self.shards.incarnation, session.id, session.request.sequence)
            self.shards.tell(NodeId(leader), BackdateWaiter(shard, *who, int(1e6 * waited)))

    # -- waking

    def wake(self, sender: NodeId, message: WakeWaiter) -> None:
        """A leader wakes a client."""
        session = self.clients.by_id.get(message.session) if message.incarnation == self.shards.incarnation else None
        waiter = None if session is None else waiter_of(session)
        if waiter is None:
            sequence = 1 << 62 if session is None else session.request.sequence
            self.shards.tell(sender, ForgetWaiter(message.shard, message.incarnation, message.session, sequence))
        elif not message.is_behind or self._may_be_guest(waiter.session):
            if message.key is not None:
                waiter.woken_for.append(message.key)
            waiter.behind_on = message.key if message.is_behind else None
            self._wake(waiter)

    def _may_be_guest(self, session: Session) -> bool:
        return self.router.homes.may_leave(session) and not self.conditions.notes_misses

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
            if waiter.session.wait.job is waiter:
                self._end(waiter, waiter.session.request.replies)
        messages, self.router.leader.woken = self.router.leader.woken, []
        for message in messages:
            self.wake(self.shards.node, message)
        woken, self.woken = self.woken, []
        for waiter in woken:
            if waiter.session.wait.job is not waiter or waiter.is_trying:
                continue
            if not waiter.parked_attempt:
                self._try(waiter)
            else:
                self._recall(waiter)

    def _recall(self, waiter: BlockedClient) -> None:
        """Ends the wait of a parked request: its next attempt takes it out of the leader's queue."""
        self._begin_try(waiter)
        if waiter.session.request.part is not None:  # else it has failed or was routed again, and its result follows
            self.requests.retry(waiter.session)

    def peer_connected(self, node: int) -> None:
        """Messages to and from a node may have been lost."""
        for waiter in self.waiters():
            if any(asked is not None and asked[0] == node for asked in waiter.known_by.values()):
                self._wake(waiter)

    def on_alarm(self, waiter: BlockedClient, when_ms: int) -> None:
        """A command's timeout has come, or the time for which a stream has asked."""
        if when_ms == waiter.deadline_ms:
            self.finish(waiter.session, _AS_TIMEOUT)
        elif self.conditions.is_paused():  # the try would write
            assert waiter.blocked is not None
            waiter.blocked = changed(waiter.blocked, again_ms=self.clock.steady_ms + _PAUSED_MS)
            self.waits.set_alarm(waiter.session, waiter.blocked.again_ms)
        else:
            self._wake(waiter)

    def tick(self) -> None:
        """Registers with new leaders."""
        if self._watches:
            self._check_watches()
        for waiter in list(self._crossing) if self.shards.coordinator.liveness.has_stalled() else ():
            self._leave_queues_if_stalled(waiter)
        version = self.shards.leaders.version() + self.shards.slots.set.version
        if version != self._leaders_version or any(self.shards.leaders.reachable(each)[0] for each in self._leaderless):
            self._leaders_version, self._leaderless = version, set()
            for waiter in self.waiters():
                if not waiter.parked_attempt and not waiter.is_trying:
                    self._register(waiter, is_renewal=True)

    # -- ends

    def finish(self, session: Session, reply: bytes) -> None:
        """Ends a client's wait with a reply, unless the present try, or the leader, still serves it."""
        waiter = waiter_of(session)
        assert waiter is not None
        waiter.ends_with = waiter.ends_with or reply
        if session.wait.again is not None and waiter.blocked is not None and not session.request.count:
            session.request.clear()  # its try is held, and has not run
            waiter.is_trying, waiter.parked_attempt = False, 0
            self.waits.enter(session, Wait.KEYS, waiter)
        if waiter.is_trying:
            return
        if not waiter.has_seen_empty and waiter.ends_with is _AS_TIMEOUT:
            (self._look if self.conditions.is_paused() else self._try)(waiter)
            return
        if not waiter.parked_attempt:
            self._give_up(waiter)
            return
        if session.request.leader == self.shards.node:  # what follows in this turn is not for it any more
            self.router.leader.forget(self.shards.node, self._farewell(session, session.request.shard))
        self._recall(waiter)

    def finish_if_due(self, waiter: BlockedClient) -> None:
        """Ends a command whose end came while its try was on the way into a pause."""
        if waiter.session.wait.job is waiter and waiter.ends_with is not None:
            self.finish(waiter.session, waiter.ends_with)

    def _look(self, waiter: BlockedClient) -> None:
        """Finds out with a read whether a pop may time out, because its try is a write, which the pause would hold."""
        session, request = waiter.session, waiter.session.request
        authority = request.authority

        def answered() -> None:
            request.admit(authority)  # the pop has not passed the newer check
            if request.replies == b":0\r\n":
                self._give_up(waiter)
            else:
                self._hold(waiter)

        self._begin_try(waiter)
        request.clear()
        request.set_commands([self.router.leader.handlers.routes.by_name["EXISTS"]], [[b"EXISTS", *waiter.argv[1:-1]]])
        request.require_leader()
        request.admit(self.shards.authority.known)  # the client needs no right to EXISTS, which it has not sent
        request.continue_with(answered)
        self.router.start(session)

    def _hold(self, waiter: BlockedClient) -> None:
        """Puts off a command's next try until no pause is on. It keeps its timeout and what `$` has stood for."""
        self._leave_queues(waiter)
        waiter.is_trying = True
        waiter.session.request.clear()
        self.router.await_pause(waiter.session, partial(self._try, waiter))

    def withdraw(self, session: Session) -> None:
        """Takes a blocking command from its leaders for a close or a stop. One that they have served is answered."""
        if waiter_of(session) is not None:
            self.finish(session, _WITHDRAWN)

    def after_end(self, sessions: list[Session], then: Callable[[], None]) -> bool:
        """Calls `then` when these sessions are closed or their blocking commands have ended, and the replies have left.

        It waits for at most one election timeout, by which time a leader that does not hear this node pops nothing for
        it. Returns False, and calls nothing, if there is nothing to wait for.
        """
        pending = [(each, each.wait.job) for each in sessions if not _has_ended(each, each.wait.job)]
        if pending:
            settings = self.node.settings
            self._watches.append((pending, self.node.now() + settings.election_ticks * settings.tick_seconds, then))
        return len(pending) > 0

    def _check_watches(self) -> None:
        watches, self._watches = self._watches, []
        for pending, deadline, then in watches:
            while pending and _has_ended(pending[-1][0], pending[-1][1]):
                pending.pop()
            if pending and self.node.now() < deadline:
                self._watches.append((pending, deadline, then))
            else:
                self.clients.defer(then)

    def _farewell(self, session: Session, shard: int) -> ForgetWaiter:
        return ForgetWaiter(shard, self.shards.incarnation, session.id, session.request.sequence)

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait."""
        waiter = waiter_of(session)
        if waiter is None or waiter.ends_with is not None or blocking_seconds(waiter.route.row, waiter.asked) is None:
            return False
        if waiter.blocked is None and session.wait.reason is Wait.PAUSE:
            return False  # it has not begun
        error = encode(self.stats.error_reply(UNBLOCKED), session.protocol) if with_error else None
        self.finish(session, error or _AS_TIMEOUT)
        return True

    def refuse_forbidden(self, user: User, acl: AccessControl) -> None:
        """Ends the waits of a user's clients for keys that the user has lost.

        Redis lets them wait, and refuses when there is something for them. Here the leader serves them, and it does
        not know the user.
        """
        for waiter in [waiter for waiter in self.waiters() if waiter.session.user is user]:
            refusal = acl.refusal(waiter.session, waiter.route.row, waiter.asked)
            if refusal is not None:
                self.finish(waiter.session, encode(self.stats.error_reply(refusal), waiter.session.protocol))

    def _give_up(self, waiter: BlockedClient) -> None:
        assert waiter.ends_with is not None and waiter.blocked is not None
        if waiter.ends_with is not _WITHDRAWN:
            waiter.route.failed += waiter.ends_with.startswith(b"-")
            self._end(waiter, waiter.blocked.on_timeout if waiter.ends_with is _AS_TIMEOUT else waiter.ends_with)
        elif waiter.session.closing_reason is not None:
            self.forget(waiter.session)
            self.clients.reply(waiter.session, b"")
        else:  # the stop may fail
            waiter.ends_with = None
            self._hold(waiter)
            if waiter.deadline_ms:  # its alarm may have rung meanwhile
                self.waits.set_alarm(waiter.session, waiter.deadline_ms)

    def _end(self, waiter: BlockedClient, reply: bytes) -> None:
        self.forget(waiter.session)
        has_waited = waiter.tried_at - waiter.began > self.node.now() - waiter.tried_at  # for longer than a try takes
        if len(waiter.known_by) > 1 and waiter.route.name in _POPS and (has_waited or waiter.ends_with is _AS_TIMEOUT):
            self._idle[waiter.session.id] = (waiter, waiter.session.protocol)
        self.router.accounts.count(waiter.session, waiter.route, waiter.asked, waiter.nanos)
        self.clients.reply(waiter.session, reply)

    def forget(self, session: Session) -> None:
        """A client waits no longer, or is gone."""
        self._idle.pop(session.id, None)
        waiter = waiter_of(session)
        session.wait.set_job(None)
        if self._watches:
            self._check_watches()
        if waiter is None:
            return
        self.requests.parked_elsewhere.discard(session.id)
        self._blocked_count -= waiter.blocked is not None
        request = session.request
        if request.state is State.SENT:
            waiter.known_by[request.shard] = (request.leader, request.term)  # it may be parked by now
        self._crossing.pop(waiter, None)
        self._leave_queues(waiter)

    # -- INFO

    def blocked_count(self) -> int:
        """How many clients have found nothing. `Pause.count` has those whose tries it holds."""
        paused = map(waiter_of, self.waits.row(Wait.PAUSE))
        return self._blocked_count - sum([each is not None and each.blocked is not None for each in paused])

    def key_counts(self) -> tuple[int, int]:
        """How many keys are waited for, and how many by XREADGROUP, which also wants to hear that a key is gone."""
        blocked = [waiter for waiter in self.waiters() if waiter.blocked is not None]
        of_groups = {name for waiter in blocked if waiter.route.name == "XREADGROUP" for name in waiter.names()}
        return len({name for waiter in blocked for name in waiter.names()}), len(of_groups)
