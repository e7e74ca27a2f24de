"""What clients of this node wait for: one request, or one batch (`direct`), per client at a time, so that a client's
requests take effect in its order however many shards they go to. What a client has sent behind it waits in its backlog.

Keys may be in another shard than this node believes. Then the shard that was asked says in which, nothing was done, and
the request begins anew (`again`); the client hears nothing of it.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.messages import Submit
from makoredis.cluster.shards import ANY_ATTEMPT, Logged, Shards, Ticket
from makoredis.server.outage import UNKNOWN_OUTCOME, timeout_error
from makoredis.server.request import Request
from makoredis.server.session import Held, Session
from makoredis.server.shards.accounts import Accounts
from makoredis.server.shards.bundles import Bundle, Bundles
from makoredis.server.shards.joint_requests import NO_ANSWER, JointRequest, JointRequests
from makoredis.server.shards.keys import Name, locks_on
from makoredis.server.shards.operations import WAS_IT_EXECUTED, Run, decode_ran
from makoredis.txn.coordinator import Finished, Verdict
from makoredis.txn.handover import decode_moved, is_moved
from makoredis.txn.messages import Part
from makoredis.txn.output import Reply
from resp.encode import encode
from resp.replies import Error

if TYPE_CHECKING:
    from makoredis.server.server import Server
    from makoredis.server.shards.direct import Direct

REDIRECTIONS_MAX = 3
"""So often in a row a request is sent on at once; then it waits for the next tick."""
JOINING_BYTES_MAX = 16 * 1024
"""Of the arguments of a pipeline that may become a job: what that writes is in the logs of all its shards."""

Again = Callable[[], None]
"""Starts a request anew whose keys are in other shards than was thought."""
Answered = Callable[[bytes, int], None]
"""Results of one shard and their timestamp."""
Settled = Callable[[Finished], None]


class Outstanding:
    """A request under way; `Session.blocked` while it is."""

    def __init__(
        self,
        session: Session,
        sequence: int,
        since: float,
        held: Held | None = None,
        *,
        is_silent: bool = False,
        shard: int = 0,
        part: Part | None = None,
    ) -> None:
        """
        Args:
            held: the place of the answer among the session's replies, if that goes on meanwhile; else it is blocked.
            is_silent: CLIENT REPLY OFF or SKIP: the answer is not shown.
            shard: which one is asked; 0: the coordinator.
        """
        self.session = session
        self.sequence = sequence
        self.since = since
        self.held = held
        self.is_silent = is_silent
        self.shard = shard
        self.part = part
        self.on_answer: Answered | None = None
        self.on_finished: Settled | None = None
        self.asked: tuple[int, int] | None = None
        """Leader and term; None: nobody, or in vain."""
        self.attempt = 0
        """How often it was asked. Answers to earlier attempts come too late: this one may already be under way, and
        must not be executed behind the client's next request."""
        self.again: Again | None = None
        self.is_unsent = False
        """Whether no leader can have seen it."""


class Requests:
    """Everything that clients of this node wait for."""

    def __init__(self, server: "Server", shards: Shards) -> None:
        self.server = server
        self.shards = shards
        self.accounts = Accounts(server)
        self.waiting: dict[tuple[int, int], Outstanding] = {}
        """By session and sequence."""
        self.joint = JointRequests(self)
        self._leaderships: list[tuple[int, int]] = []
        self._redirections: dict[int, int] = {}
        """By session, how often its request was sent on."""
        self._expected: dict[int, list[bytes]] = {}
        """By session, if what it waits for has several answers: see `expect`."""
        self._later: list[tuple[Session, Again]] = []
        self.configure()

    def configure(self) -> None:
        """Applies `request-timeout-ms` to transactions over several shards."""
        self.shards.coordinator.give_up_after_us = int(self.server.config.request_timeout_seconds * 1e6)

    def is_asking(self) -> bool:
        """Whether a client waits for an answer."""
        return bool(self.waiting or self.joint.under_way or self.joint.transactions)

    # -- asking

    def ask(
        self,
        session: Session,
        shard: int,
        part: Part,
        on_answer: Answered,
        again: Again,
        held: Held | None = None,
    ) -> None:
        """Has one shard do its part as a transaction of its own."""
        outstanding = self._hold(session, held)
        outstanding.again, outstanding.is_unsent = again, True
        outstanding.shard, outstanding.part, outstanding.on_answer = shard, part, on_answer
        self._send(outstanding)

    def ask_batch(self, session: Session, held: Held, shard: int, *, is_unsent: bool = False) -> None:
        """Has one shard run the commands of a request that has its place among the session's replies."""
        outstanding = self.await_batch(session, held, shard, self.server.node.now())
        outstanding.is_unsent = is_unsent
        self._send(outstanding)

    def await_batch(self, session: Session, held: Held, shard: int, since: float) -> Outstanding:
        """Waits for the answer to such a request, without asking."""
        request = held.requests[0]
        assert request is not None
        is_plain = all(argv[0] in self._direct().routes for argv in request.commands)
        part = self.part_of(request, request.commands, session.seen_ts) if is_plain else WAS_IT_EXECUTED
        outstanding = Outstanding(session, request.sequence, since, held, shard=shard, part=part)
        outstanding.again = partial(self._begin_anew, session, held)
        self.waiting[session.id, request.sequence] = outstanding
        return outstanding

    def coordinate_batch(
        self, session: Session, held: Held, shards: Sequence[int], *, has_met_locks: bool = False
    ) -> None:
        """Has several shards run theirs, as one transaction. A short one that writes does not queue up for locks by
        itself: it becomes a job, and goes with others (`bundles`).

        Args:
            shards: by command.
        """
        request = held.requests[0]
        assert request is not None
        run, names = self._run_of(request, request.commands)
        may_join = not run.is_read_only and sum([sum(map(len, argv)) for argv in request.commands]) <= JOINING_BYTES_MAX
        if may_join and (has_met_locks or self._bundles().rivals(names, is_read_only=False)):
            self._begin_anew(session, held, has_met_locks=True)
            return
        commands: dict[int, list[list[bytes]]] = {}
        for argv, shard in zip(request.commands, shards):
            commands.setdefault(shard, []).append(argv)
        # Nothing may be asked again where anything is written, in whichever shard.
        may_cut, seen_ts = run.is_read_only, session.seen_ts
        parts = {shard: self.part_of(request, each, seen_ts, may_cut=may_cut) for shard, each in commands.items()}
        outstanding = Outstanding(session, request.sequence, self.server.node.now(), held)

        def finished(result: Finished) -> None:
            if result.verdict is Verdict.DECLINED:
                self._begin_anew(session, held, has_met_locks=bool(result.blocked))
                return
            ran = {shard: decode_ran(each) for shard, each in result.results.items()}
            replies = {shard: iter(each.replies) for shard, each in ran.items()}
            micros = {shard: iter(each.micros) for shard, each in ran.items()}
            answered: list[bytes] = []
            for shard in shards:
                reply = next(replies[shard], None)
                if reply is None and ran[shard].is_cut:
                    break
                answered.append(NO_ANSWER if reply is None else reply)
            self._fill_up_to(session, held, answered, [next(micros[shard], 0) for shard in shards[: len(answered)]])

        outstanding.on_finished, outstanding.again = finished, partial(self._begin_anew, session, held)
        self.waiting[session.id, request.sequence] = outstanding
        ticket = self._ticket(outstanding)
        self.shards.coordinator.begin(ticket, parts, is_read_only=run.is_read_only, is_tentative=may_join)

    def _direct(self) -> "Direct":
        assert self.server.router is not None
        return self.server.router.direct

    def _bundles(self) -> Bundles:
        assert self.server.router is not None
        return self.server.router.combining.bundles

    def _begin_anew(self, session: Session, held: Held, *, has_met_locks: bool = False) -> None:
        """Runs what has its place among the session's replies in whichever shards its keys are by now."""
        request, router = held.requests[0], self.server.router
        assert request is not None and router is not None
        run, names = self._run_of(request, request.commands)
        router.begin_batch(session, held, run, names, has_met_locks=has_met_locks)

    def part_of(self, request: Request, commands: list[list[bytes]], after_ts: int, *, may_cut: bool = True) -> Part:
        """What a shard has to do for a session. If it only reads, long answers may be cut."""
        run, names = self._run_of(request, commands, may_cut=may_cut)
        locks = locks_on(names, is_exclusive=not run.is_read_only)
        return Part(wire_encode(run), locks, after_ts=after_ts)

    def _run_of(
        self, request: Request, commands: list[list[bytes]], *, may_cut: bool = False
    ) -> tuple[Run, list[Name]]:
        names: list[Name] = []
        is_read_only = True
        for argv in commands:
            row = self.server.routes.find(argv).row
            is_read_only = is_read_only and not row.is_write
            names += [(request.database, key) for key in row.keys(argv)]
        words = [(request.database, argv) for argv in commands]
        return Run(request.protocol, words, is_read_only, may_cut=may_cut and is_read_only), names

    def _fill_up_to(self, session: Session, held: Held, replies: list[bytes], micros: Sequence[int]) -> None:
        """Puts the first replies where they belong. The other commands only read, and were not run: they are the
        session's next ones again."""
        request = held.requests[0]
        assert request is not None
        rest = request.commands[len(replies) :]
        request.commands = request.commands[: len(replies)]
        for argv in rest:
            self.server.routes.find(argv).calls -= 1
        session.backlog.extendleft(reversed(rest))
        self.fill(session, held, replies, micros)
        if rest:
            self.server.reactor.resume(session)

    def fill(self, session: Session, held: Held, replies: list[bytes], micros: Sequence[int] = ()) -> None:
        """Puts replies where they belong."""
        assert held.requests[0] is not None and held.gate is not None
        self._redirections.pop(session.id, None)
        self.accounts.batch_answered(session, held.requests[0].commands, replies, micros)
        missing = len(held.requests[0].commands) - len(replies)
        held.chunks[0] = b"".join(replies) + b"".join(replies[-1:]) * missing
        session.held_bytes += len(held.chunks[0])
        session.judge_answers(len(held.chunks[0]), len(held.requests[0].commands))
        held.gate.open()

    def coordinate(
        self, session: Session, parts: dict[int, Part], on_finished: Settled, again: Again, *, is_read_only: bool
    ) -> None:
        """Has several shards do theirs, all or none."""
        ticket = self.await_outcome(session, on_finished, again, None)
        self.shards.coordinator.begin(ticket, parts, is_read_only=is_read_only)

    def await_outcome(self, session: Session, on_finished: Settled, again: Again, held: Held | None) -> Ticket:
        """Waits for a transaction over several shards, without beginning it. Returns what to call it."""
        outstanding = self._hold(session, held)
        outstanding.on_finished, outstanding.again = on_finished, again
        return self._ticket(outstanding)

    def _hold(self, session: Session, held: Held | None) -> Outstanding:
        session.sequence += 1
        if held is not None:
            outstanding = Outstanding(session, session.sequence, self.server.node.now(), held)
            self.waiting[session.id, session.sequence] = outstanding
            return outstanding
        outstanding = self.hold_up(session)
        self.waiting[session.id, session.sequence] = outstanding
        return outstanding

    def hold_up(self, session: Session) -> Outstanding:
        """Has a session wait until it gets its `reply`."""
        is_silent = session.reply_mode in ("off", "skip")
        earlier = session.blocked
        if isinstance(earlier, Outstanding):
            is_silent = earlier.is_silent
        outstanding = Outstanding(session, session.sequence, self.server.node.now(), is_silent=is_silent)
        session.blocked = outstanding
        session.refresh_special()
        if session.tracking is not None and session.late_pushes is None:
            session.late_pushes = []  # an invalidation must not overtake the value that it is about
        return outstanding

    def _ticket(self, outstanding: Outstanding, attempt: int = 0) -> Ticket:
        shards = self.shards
        name = (shards.incarnation, outstanding.session.id, outstanding.sequence)
        return Ticket(shards.node, *name, attempt)

    def _send(self, outstanding: Outstanding) -> None:
        shards, part = self.shards, outstanding.part
        assert part is not None
        shard = ShardId(outstanding.shard)
        leader, term = shards.leaders.of(shard)
        outstanding.asked = None
        attempt = outstanding.attempt + 1
        if leader == shards.node:
            if not shards.submit(shard, self._ticket(outstanding, attempt), part):
                return
        elif leader and self.server.node.is_connected(NodeId(leader)):
            name = (shards.incarnation, outstanding.session.id, outstanding.sequence)
            message = Submit(shard, term, *name, part, attempt)
            shards.replicas[shard].core.wake()  # it may be gone, and nobody have noticed
            shards.send(NodeId(leader), message)
            self.server.forwarding.forwarded_count += 1
        else:
            return
        outstanding.asked, outstanding.attempt, outstanding.is_unsent = (leader, term), attempt, False

    # -- answers

    def take(self) -> bool:
        """Hands over what has been answered since the last call. Returns whether there was anything."""
        results = self.shards.take_results()
        for result in results:
            if isinstance(result, Logged):
                self.joint.logged(result)
            elif isinstance(result.ticket, Bundle):
                assert isinstance(result, Finished)
                self._bundles().finished(result.ticket, result)
            else:
                self.answered(result)
        for ticket in self.shards.take_turned():
            outstanding = self._find(ticket)
            if outstanding is not None:
                outstanding.asked = None
        return bool(results)

    def answered(self, result: Reply | Finished) -> None:
        """Hands over one answer."""
        assert isinstance(result.ticket, Ticket)
        if isinstance(result, Finished) and self.joint.finished(result):
            return
        outstanding = self._find(result.ticket)
        if outstanding is not None:
            del self.waiting[outstanding.session.id, outstanding.sequence]
            if outstanding.session.closed_reason is None:
                self._handle(outstanding, result)

    def _find(self, ticket: Ticket) -> Outstanding | None:
        """Who waits for the answer to this attempt."""
        if ticket.incarnation != self.shards.incarnation:
            return None
        name = (ticket.session, ticket.sequence)
        if ticket.attempt == 1:
            self.joint.answered_apart(name)
        outstanding = self.waiting.get(name)
        if outstanding is None:
            session = self.server.by_id.get(ticket.session)
            if session is None or not isinstance(session.joint, JointRequest) or ticket.sequence != session.sequence:
                return None
            session.joint.take_out(session)  # asked together with others, it is answered by itself
            outstanding = self.waiting.get(name)
        if outstanding is None:
            return None
        is_logged = ticket.attempt == ANY_ATTEMPT and outstanding.shard != 0
        return outstanding if is_logged or outstanding.attempt == ticket.attempt else None

    def _handle(self, outstanding: Outstanding, result: Reply | Finished) -> None:
        session = outstanding.session
        if isinstance(result, Reply) and is_moved(result.results):
            self._send_on(outstanding, [result.results])
        elif isinstance(result, Reply):
            self.note_ts(session, result.ts)
            if outstanding.on_answer is not None:
                outstanding.on_answer(result.results, result.ts)
            else:
                assert outstanding.held is not None
                self._batch_answered(session, outstanding.held, result)
        elif result.verdict is Verdict.MOVED:
            self._send_on(outstanding, result.results.values())
        elif result.verdict is Verdict.UNKNOWN:
            self._fail(outstanding, UNKNOWN_OUTCOME)
        elif result.verdict is Verdict.NOT_DONE:
            self._fail(outstanding, self._not_done())
        else:
            self.note_ts(session, result.ts)
            assert outstanding.on_finished is not None
            outstanding.on_finished(result)

    def _batch_answered(self, session: Session, held: Held, result: Reply) -> None:
        request, mixed = held.requests[0], self._direct().mixed
        assert request is not None and held.gate is not None
        if not result.results:
            for argv in request.commands:
                self.server.routes.find(argv).calls -= 1
            mixed.hand_back(session, request.commands)
            del held.chunks[0], held.requests[0]  # nothing is sent in its place
            held.gate.open()
            return
        mixed.note_watched(session, request.commands, result.ts)
        ran = decode_ran(result.results)
        fill = self._fill_up_to if ran.is_cut else self.fill
        fill(session, held, ran.replies, ran.micros)

    def _not_done(self) -> Error:
        shards = self.shards
        leaderless = [str(shard) for shard in shards.slots.shards if not shards.leaders.of(shard)[0]]
        if leaderless:
            reason = f"no leader was elected in time for shard {', '.join(leaderless)}"
        else:
            reason = "the shards' leaders did not agree in time"
        return Error(f"CLUSTERDOWN {reason}; the command did not take place".encode())

    def give_up(self, session: Session) -> None:
        """Stops waiting for the request that blocks a session."""
        outstanding = self.waiting.pop((session.id, session.sequence), None)
        if outstanding is not None:
            self._time_out(outstanding)

    def _time_out(self, outstanding: Outstanding) -> None:
        part = outstanding.part
        may_write = part is None or part is WAS_IT_EXECUTED or any(lock.is_exclusive for lock in part.locks)
        self._fail(outstanding, timeout_error(may_have_effect=may_write and not outstanding.is_unsent))

    def _fail(self, outstanding: Outstanding, error: Error) -> None:
        session, data = outstanding.session, encode(error, outstanding.session.protocol)
        session.note_timeout()
        if outstanding.held is not None:
            request = outstanding.held.requests[0]
            assert request is not None
            self.fill(session, outstanding.held, self._direct().mixed.failed(request.commands, data))
        else:
            assert self.server.router is not None
            self.server.router.waiting.forget(session)  # if it was one that waits for keys
            self.reply(session, b"".join([before + data for before in self._expected.get(session.id, [b""])]))

    def _send_on(self, outstanding: Outstanding, results: Iterable[bytes]) -> None:
        """Some keys are in another shard."""
        session, again = outstanding.session, outstanding.again
        assert again is not None
        for each in results:
            self.shards.slots.learn(decode_moved(each))
        count = self._redirections[session.id] = self._redirections.get(session.id, 0) + 1
        if count <= REDIRECTIONS_MAX:
            again()
        else:
            self._later.append((session, again))

    def note_ts(self, session: Session, ts: int) -> None:
        """What a session is answered is as of this timestamp."""
        session.seen_ts = max(session.seen_ts, ts)
        if session.tracking is not None:
            self.server.tracking.answered(session, ts)

    @staticmethod
    def flush_late(session: Session) -> None:
        """Nothing goes behind a reply any more."""
        late, session.late_pushes = session.late_pushes, None
        for data in late or ():
            session.push(data)

    def expect(self, session: Session, before: list[bytes]) -> None:
        """What is asked for next has several answers, also if it fails; each behind these replies, which are known."""
        self._expected[session.id] = before

    def reply(self, session: Session, data: bytes) -> None:
        """Answers a client for good, and goes on with what it has sent meanwhile."""
        outstanding = session.blocked
        if isinstance(outstanding, Outstanding):
            is_silent = outstanding.is_silent
        else:
            is_silent = session.reply_mode in ("off", "skip")
        session.blocked = None
        if self._expected:
            self._expected.pop(session.id, None)
        if self._redirections:
            self._redirections.pop(session.id, None)
        session.refresh_special()
        if session.closed_reason is None and not is_silent:
            session.send_bytes(data, None)
            session.want_flush()
        if session.late_pushes is not None:
            self.flush_late(session)
        if session.backlog or session.has_ended:
            self.server.reactor.resume(session)

    # -- time, and what may be lost

    def end_turn(self) -> None:
        """Asks anew whom a change of leaders concerns."""
        if self.joint.under_way:
            self.joint.end_turn()
        if not self.waiting:
            return
        shards = self.shards
        leaderships = [shards.leaders.of(shard) for shard in shards.slots.shards]
        if leaderships != self._leaderships:
            self._leaderships = leaderships
            for outstanding in list(self.waiting.values()):
                if outstanding.part is not None and outstanding.asked != leaderships[outstanding.shard - 1]:
                    self._send(outstanding)

    def tick(self) -> None:
        """Asks again who was turned away, and gives up on what nobody answers."""
        later, self._later = self._later, []
        for session, again in later:
            if session.closed_reason is None:
                again()
        now = self.server.node.now()
        latest = now - self.server.config.request_timeout_seconds
        self.joint.tick(latest)
        for key, outstanding in list(self.waiting.items()):
            if outstanding.part is None:
                continue
            if outstanding.asked is not None and self._is_there(outstanding.asked[0]):
                outstanding.since = now  # however long it takes, it will answer
            elif outstanding.since <= latest:
                del self.waiting[key]
                self._time_out(outstanding)
            elif outstanding.asked is None:
                self._send(outstanding)

    def _is_there(self, node: int) -> bool:
        return node == self.shards.node or self.server.node.is_connected(NodeId(node))

    def peer_connected(self, node: int) -> None:
        """What was said to a node, or by it, may be lost."""
        self.joint.peer_connected(node)
        for outstanding in self.waiting.values():
            if outstanding.asked is not None and outstanding.asked[0] == node:
                outstanding.asked = None

    def session_closed(self, session: Session) -> None:
        """A client is gone."""
        self.joint.session_closed(session)
        for key in [key for key in self.waiting if key[0] == session.id]:
            del self.waiting[key]
        self._redirections.pop(session.id, None)
        self._expected.pop(session.id, None)
        self.shards.sessions.close(session.id)
