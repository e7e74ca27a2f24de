"""Pipelines of scripts, of MULTI … EXEC, of commands over several shards, and of all these among plain commands.

That is what a client sends that shares one connection among all its callers. Each of them would wait for the disks of
its shards before the next one is run, since a client has one request under way at a time. So those that follow each
other are one transaction, with a reply for each (docs/adr/0043). Should that touch many keys that they do not name,
each goes on by itself.
"""

from collections.abc import Sequence
from functools import partial

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.config import Config
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.operations import Ran
from makoredis.server.jobs.transactions import refusal_of_all
from makoredis.server.net.session import Session
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.reach import Reach
from makoredis.server.routes import Route, Routes
from resp.replies import OK, QUEUED

STEPS_MAX = 64
"""In one transaction."""
STEPS_FIRST = 16
"""In a session's first one; then twice as many, or as many as the last one had time for."""
BYTES_MAX = 256 * 1024
"""Of their arguments: every shard that takes part logs all that they write."""
_ECHOES = frozenset(("PING", "ECHO"))
"""They need no keys, and nothing of their connection."""
_MESSAGES = frozenset(("PUBLISH", "SPUBLISH"))
_OF_TRANSACTIONS = _MESSAGES | {"MULTI", "EXEC"}


class Step:
    """One command; or MULTI, commands, and EXEC."""

    def __init__(self, requests: Sequence[list[bytes]], commands: list[tuple[Route, list[bytes]]]) -> None:
        self.requests = requests
        self.commands = commands
        self.is_multi = len(requests) > 1
        self.first_replies = OK.encoded + QUEUED.encoded * len(commands) if self.is_multi else b""
        """To all requests but the last."""


class Pipelines:
    """Finds such steps, among requests that nothing refuses."""

    def __init__(
        self,
        config: Config,
        routes: Routes,
        acl: AccessControl,
        tracking: TrackingTable,
        requests: Requests,
        jobs: Jobs,
    ) -> None:
        self.config = config
        self.routes = routes
        self.acl = acl
        self.tracking = tracking
        self.requests = requests
        self.jobs = jobs
        self._alone: dict[int, int] = {}
        """By session, how many of its next steps are to be run by themselves."""
        self._most: dict[int, int] = {}
        """By session, how many may be run together."""

    def permitted(self, session: Session, requests: Sequence[list[bytes]], at: int) -> Sequence[list[bytes]]:
        """The requests up to the first from there on that the session's user may not run, or that may change who that
        is, or what it may."""
        if not session.is_restricted():
            return requests
        for end in range(at, len(requests)):
            route = self._route(requests[end])
            is_known = route is not None and (self._may_join(route) or route.name in _OF_TRANSACTIONS)
            if route is None or not is_known or not self.acl.permits(session, route.row, requests[end]):
                return requests[:end]
        return requests

    def begin(self, session: Session, requests: Sequence[list[bytes]], at: int, least: int) -> int:
        """Begins the requests from there on that can be run together. Returns how many; 0: nothing has happened.

        Args:
            least: so many steps would be one request of a batch; it has to be more, and more than one command.
        """
        if session.id in self._alone:
            left = self._alone.pop(session.id) - 1
            if left:
                self._alone[session.id] = left
            return 0
        if session.has_modes() and self._is_apart(session, requests[at]):
            return 0
        most = self._most.get(session.id, STEPS_FIRST)
        steps = self._gather(session, requests, at, most) if least < most else []
        if len(steps) <= least or (len(steps) == 1 and not steps[0].is_multi):
            return 0
        job = Job(session, partial(self._finish, session, steps))
        job.run_apart = partial(self._run_apart, session, steps)
        uncut: list[int] = []
        for step in steps:
            uncut += range(len(job.run.commands) + 1, len(job.run.commands) + len(step.commands))
            for route, argv in step.commands:
                job.add(route, argv, session.database, self.config.databases)
        job.run = changed(job.run, may_cut=not uncut, uncut=uncut)
        if session.tracking is not None:
            self.tracking.asks(session, [each for step in steps for each in step.commands if each[0].is_on_keys()])
        self.requests.expect(session, [step.first_replies for step in steps])
        self.jobs.begin(job)
        return sum([len(step.requests) for step in steps])

    def _finish(self, session: Session, steps: list[Step], ran: Ran | None) -> None:
        """Answers the steps that were run. Those for which there was no time are the session's next ones again."""
        assert ran is not None
        if ran.has_dropped_messages:
            self._run_apart(session, steps)  # nothing was written; a MULTI that is refused must not publish
            return
        answers: list[bytes] = []
        end = 0
        for step in steps:
            start, end = end, end + len(step.commands)
            if start < len(ran.replies):
                answers.append(self._answer(session, step, ran.replies[start:end], ran.micros[start:end]))
        count, data = len(answers), b"".join(answers)
        session.judge_answers(len(data), count)
        if count < len(steps):
            self._most[session.id] = max(count, 2)
            self.jobs.defer(session, partial(self._hand_back, session, steps[count:], data))
        else:
            self._most[session.id] = min(2 * self._most.get(session.id, STEPS_FIRST), STEPS_MAX)
            self.requests.reply(session, data)

    def _answer(self, session: Session, step: Step, replies: list[bytes], micros: list[int]) -> bytes:
        assert len(replies) == len(step.commands), "nothing is cut within a step"
        accounts, durations = self.requests.accounts, iter(micros)
        for (route, argv), reply in zip(step.commands, replies):
            accounts.answered(session, route, argv, reply, next(durations, 0))
        if not step.is_multi:
            return replies[0]
        for argv in (step.requests[0], step.requests[-1]):
            accounts.answered(session, self.routes.find(argv), argv, b"", 0)
        return step.first_replies + (refusal_of_all(replies) or b"*%d\r\n" % len(replies) + b"".join(replies))

    def _is_apart(self, session: Session, argv: list[bytes]) -> bool:
        """Whether a session's next request is run otherwise than those behind it: CLIENT CACHING was said of it, or the
        node's snapshot may answer it."""
        if session.tracking is not None and session.tracking.is_caching:
            return True
        route = self._route(argv)
        return session.reads_here and route is not None and "readonly" in route.row.flags

    def _gather(self, session: Session, requests: Sequence[list[bytes]], at: int, most: int) -> list[Step]:
        """The steps from there on; the first and the last are about keys."""
        steps: list[Step] = []
        size = count = 0
        while at < len(requests) and len(steps) < most:
            step = self._step(session, requests, at)
            if step is None:
                break
            size += sum([sum(map(len, argv)) for argv in step.requests])
            has_keys = any(route.is_on_keys() for route, _ in step.commands)
            if size > BYTES_MAX or not (steps or has_keys):
                break
            steps.append(step)
            at += len(step.requests)
            count = len(steps) if has_keys else count
        return steps[:count]

    def _step(self, session: Session, requests: Sequence[list[bytes]], at: int) -> Step | None:
        """The one that begins there, if all of it is here, and may be run with others."""
        route = self._route(requests[at])
        if route is not None and self._may_join(route):
            return Step([requests[at]], [(route, requests[at])])
        if route is None or route.name != "MULTI" or session.watch_marks:
            return None
        commands: list[tuple[Route, list[bytes]]] = []
        for end in range(at + 1, len(requests)):
            route = self._route(requests[end])
            if route is not None and route.name == "EXEC" and commands:
                return Step(requests[at : end + 1], commands)
            if route is None or not (self._may_join(route) or route.name in _MESSAGES):
                return None
            commands.append((route, requests[end]))
        return None

    def _route(self, argv: list[bytes]) -> Route | None:
        """None: it is an error."""
        try:
            route = self.routes.find_any_arity(argv)
        except ClientError:
            return None
        return route if route.row.accepts(len(argv)) else None

    def _may_join(self, route: Route) -> bool:
        is_on_keys = route.reach in (Reach.NAMED, Reach.OPEN, Reach.TIED)
        return (is_on_keys and route.row.flags.isdisjoint(("blocking", "no_multi"))) or route.name in _ECHOES

    def _run_apart(self, session: Session, steps: list[Step]) -> None:
        """Nothing was done: each of them begins anew."""
        self._alone[session.id] = len(steps)
        self.jobs.defer(session, partial(self._hand_back, session, steps, b""))

    def _hand_back(self, session: Session, steps: list[Step], data: bytes) -> None:
        """Has these run next, behind replies to those before."""
        session.backlog.extendleft(reversed([argv for step in steps for argv in step.requests]))
        self.requests.reply(session, data)

    def session_closed(self, session: Session) -> None:
        self._alone.pop(session.id, None)
        self._most.pop(session.id, None)
