"""Cuts what clients have sent into requests, and sends each turn's requests off in batches, one per shard.

A session has one request in flight, so its commands take effect in order whichever shards they go to. What it sends
meanwhile waits in its backlog. A pipeline whose steps fit no batch is one job, since each would otherwise wait for the
disks before the next one runs. Any other command goes to the dispatcher, and from there to the router.
"""

from collections.abc import Callable, Sequence
from functools import partial
from math import inf
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.server.batching import request as limits
from makoredis.server.batching.fast_path import FastPath
from makoredis.server.batching.leader import Batch, Leader, message_of
from makoredis.server.batching.multi_shard import MultiShard
from makoredis.server.batching.request import COMMANDS_MAX, REQUEST_BYTES_MAX, Request
from makoredis.server.config.config import Config
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.lookup.keys import MESSAGE_KEY
from makoredis.server.lookup.reach import BLOCKING, EXEC, KEYLESS, MESSAGE, MULTI, OTHER, PLAIN, SCRIPT, WATCH, Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.in_flight import SEVERAL, Outstanding, Requests
from makoredis.server.scripts.bounds import attach_script
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.txn.commit.messages import WatchedKey

CAUTION_SECONDS = 1.0
"""For this long after a step was declined, the client's scripts are jobs; after a pipeline was split, its requests keep
to one shard. The next ones would most likely fare the same."""

_NO_KEYS: Final[list[bytes]] = []
_Step = list[tuple[Route, list[bytes]]]


def may_join(route: Route | None) -> bool:
    """Whether a command may be in a pipeline that is a job. None of these changes its connection."""
    if route is None or route.kind in (BLOCKING, WATCH):
        return False
    return route.kind != OTHER or route.reach is Reach.OPEN


class Batcher:
    """The requests of this node's clients."""

    def __init__(
        self,
        node: Node,
        config: Config,
        conditions: Conditions,
        scripting: Scripting,
        tracking: TrackingTable,
        leader: Leader,
        requests: Requests,
        jobs: Jobs,
    ) -> None:
        self.node = node
        self.config = config
        self.conditions = conditions
        self.scripting = scripting
        self.shards = leader.shards
        self.routes = scripting.routes
        self.tracking = tracking
        self.leader = leader
        self.requests = requests
        self.jobs = jobs
        self.multi_shard = MultiShard(node, requests)
        self.fast_path = FastPath(node, conditions, requests, leader.send)
        self.batches: dict[int, list[Outstanding]] = {}
        """This turn's requests by shard."""
        self._on_result: Callable[[Outstanding, Result, int], None] = self._answered
        self._declined: set[int] = set()
        """Sessions whose next step is a job."""
        self._cautions: dict[int, tuple[int, float]] = {}
        """By session, the last `Stop` and until when it counts, monotonic seconds."""
        self._job_steps: dict[int, int] = {}
        """By session, how many steps its next job may have."""

    # -- cutting

    def begin(self, session: Session, commands: Sequence[list[bytes]], at: int) -> int:
        """Begins commands that nothing refuses. Returns how many; 0: the first is for the dispatcher."""
        shards: list[int] = []
        request = Request(session.id, session.database, session.protocol)
        step_count, caution = 0, self._caution_of(session) if self._cautions else 0
        redirects = self.conditions.redirects(session)
        if self._declined and session.id in self._declined:
            self._declined.remove(session.id)
        elif not (session.is_special and session.has_modes()):
            step_count = self._measure(session, commands, at, caution, request, shards)
        elif session.reads_here and session.tracking is None and self._read_snapshot(session, commands, at, request):
            return len(request.commands)
        if at + max(len(shards), 1) < len(commands):
            is_apart = redirects or caution == Stop.SPLIT or self.conditions.monitors.sessions
            count = 0 if is_apart else self._begin_job(session, commands, at, step_count)
            if count:
                return count
        if not shards or (redirects and self.shards.leaders.of(ShardId(shards[0]))[0] != self.shards.node):
            return 0
        if len(request.commands) > len(shards):
            request = self._cut(session, request, len(shards))
        request.name_message_key()
        for shard in shards:
            if shard != shards[0]:
                request.shards = shards
                break
        self.add(session, request, shards[0] if request.shards is None else SEVERAL, self._on_result)
        return len(shards)

    def _measure(
        self,
        session: Session,
        commands: Sequence[list[bytes]],
        at: int,
        caution: int,
        request: Request,
        shards: list[int],
    ) -> int:
        """Finds the steps from a command on that can be one request. Returns how many they are.

        A request is any steps for one shard, or plain commands that are for one shard each. WATCH is followed by reads
        only, since its keys' version is that of the whole request.

        Args:
            request: gets their commands, and those of an incomplete step behind them.
            shards: gets the shard of each of their commands.
        """
        table = self.shards.slots.table
        may_spread = not table.sole_shard and self._may_spread(session, caution)
        is_spread = is_in_multi = is_watch = False
        shard = size = step_count = whole = 0
        name, size_max = b"", REQUEST_BYTES_MAX
        each: Route | None = None
        for place in range(at, min(at + COMMANDS_MAX, len(commands))):
            argv = commands[place]
            if argv[0] != name:  # comparing is cheaper than hashing
                name, each = argv[0], self.routes.direct.get(argv[0])
            if each is None or not each.is_batchable or not each.accepts(len(argv)):
                break
            for word in argv:
                size += len(word)
            if step_count and size > size_max:
                break
            kind, own, keys = each.kind, shard, _NO_KEYS
            if kind == MESSAGE:
                own = shard or table.shard_of(MESSAGE_KEY)
            elif each.only_key:
                own = table.shard_of(argv[each.only_key])
            elif kind not in (KEYLESS, MULTI, EXEC):
                keys = each.keys(argv)
                own = table.shard_of_all(keys)
            if kind not in (PLAIN, KEYLESS):
                if is_spread or not self._may_follow(session, kind, place - at, is_in_multi, caution):
                    break
                if kind == SCRIPT and not attach_script(self.scripting, request, each, argv):
                    break
                if kind == EXEC and not self._are_watches_in(session, shard):
                    break
                may_spread, is_watch = False, is_watch or kind == WATCH
                is_in_multi = kind == MULTI or (is_in_multi and kind != EXEC)
            if not own and not (is_in_multi and kind in (MULTI, KEYLESS)):
                break
            if (is_watch and (each.may_change or kind == MULTI)) or (shard and own != shard and not may_spread):
                break
            is_spread = is_spread or 0 < shard != own
            shard = own
            shards.append(own)
            self._append(session, request, each, argv, keys)
            if not is_in_multi and kind != KEYLESS:
                step_count, whole = step_count + 1, len(shards)
        if whole < len(shards):
            del shards[whole:]
        for place in range(whole):
            if shards[place]:
                break
            shards[place] = shards[-1]  # MULTI came first
        return step_count

    def _may_spread(self, session: Session, caution: int) -> bool:
        """The notifications of one transaction over several shards would be announced shard by shard."""
        return not (caution == Stop.SPLIT or self.conditions.redirects(session) or self.config.data.notify_events)

    def _may_follow(self, session: Session, kind: int, place: int, is_in_multi: bool, caution: int) -> bool:
        """Whether a command that is not plain may stand at a place of a request."""
        if kind == SCRIPT:
            is_declined = caution != 0 and caution == Stop.DECLINED
            return not (is_declined or session.is_restricted() or self.conditions.monitors.sessions)
        if kind == BLOCKING:  # at the front it is `Waiting`'s; elsewhere the request stops before it if it blocks
            return place > 0
        if kind in (MULTI, EXEC):
            return is_in_multi == (kind == EXEC)
        return kind != WATCH or place == 0

    def _are_watches_in(self, session: Session, shard: int) -> bool:
        marks, slots = session.watch_marks, self.shards.slots
        return not marks or (len(marks) <= limits.WATCHES_MAX and all(slots.shard_of(key) == shard for _, key in marks))

    def _caution_of(self, session: Session) -> int:
        """The `Stop` that a session has met lately; 0 if none."""
        stop, until = self._cautions.get(session.id, (0, inf))
        if until <= self.node.now():
            del self._cautions[session.id]
            return 0
        return stop

    def _cut(self, session: Session, whole: Request, count: int) -> Request:
        """A request's first commands."""
        request = Request(session.id, session.database, session.protocol)
        request.scripts = whole.scripts
        for route, argv in zip(whole.routes[:count], whole.commands):
            self._append(session, request, route, argv, route.keys(argv))
        return request

    def _append(self, session: Session, request: Request, route: Route, argv: list[bytes], keys: list[bytes]) -> None:
        request.add(route, argv, keys)
        if route.kind == EXEC and session.watch_marks and not request.watches:
            request.watch([WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()])

    def add_blocking(
        self, session: Session, route: Route, argv: list[bytes], on_result: Callable[[Outstanding, Result, int], None]
    ) -> bool:
        """Makes a blocking command a request that may be parked. False: it has to be a job."""
        shard = 0 if session.has_modes() else self.shards.slots.table.shard_of_all(route.keys(argv))
        if shard:
            self.add(session, Request.of_session(session, [(route, argv)]), shard, on_result)
        return bool(shard)

    def _read_snapshot(self, session: Session, commands: Sequence[list[bytes]], at: int, request: Request) -> bool:
        """Answers a READONLY session's plain reads of one shard from the snapshot. Returns whether it has.

        Args:
            request: gets the commands that were answered.
        """
        snapshot, shard = self.jobs.snapshot, 0
        for place in range(at, min(at + COMMANDS_MAX, len(commands))):
            argv = commands[place]
            route = self.routes.direct.get(argv[0])
            if route is None or route.kind != PLAIN or route.may_change or not route.accepts(len(argv)):
                break
            keys = route.keys(argv)
            own = self.shards.slots.table.shard_of_all(keys)
            if not own or (own != shard if shard else not snapshot.may_read(session)):
                break
            if not snapshot.has([(request.database, key) for key in keys]):
                break
            shard = own
            request.add(route, argv, keys)
        if not shard:
            return False
        request.no_touch = session.no_touch
        result = snapshot.read(shard, request)
        del request.commands[result.count :]
        self.requests.note_ts(session, self.shards.snapshot.ts)
        self._finish(session, request, result, 0)
        return True

    # -- pipelines that fit no batch

    def _begin_job(self, session: Session, commands: Sequence[list[bytes]], at: int, least: int) -> int:
        """Begins the commands from there on as one job. Returns how many; 0: nothing has happened.

        Args:
            least: so many steps would be one request of a batch; it has to be more, and more than one command.
        """
        most = self._job_steps.get(session.id, limits.JOB_STEPS_FIRST)
        if least >= most or (session.has_modes() and self._is_apart(session, commands[at])):
            return 0
        steps = self._steps_of_job(session, commands, at, most)
        taken = [command for step in steps for command in step]
        if len(steps) <= least or len(taken) == 1:
            return 0
        request = Request.of_session(session, taken)
        job = Job(session, request, self.config.databases, partial(self._job_answered, session, request))
        job.is_pipeline = True
        if session.tracking is not None:
            self.tracking.asks(session, [each for each in taken if each[0].is_on_keys()])
        self.jobs.begin(job)
        return len(taken)

    def _is_apart(self, session: Session, argv: list[bytes]) -> bool:
        """Whether a session's next command is run otherwise than those behind it: CLIENT CACHING was said of it, or the
        node's snapshot may answer it."""
        if session.tracking is not None and session.tracking.is_caching:
            return True
        route = self.routes.find_valid(argv)
        return session.reads_here and route is not None and "readonly" in route.row.flags

    def _steps_of_job(self, session: Session, commands: Sequence[list[bytes]], at: int, most: int) -> list[_Step]:
        """The complete steps from a command on that can be one job. The first and the last are about keys."""
        steps: list[_Step] = []
        step: _Step = []
        size = count = 0
        for place in range(at, len(commands)):
            argv = commands[place]
            route = self.routes.find_valid(argv)
            size += sum(map(len, argv))
            if route is None or not may_join(route) or size > REQUEST_BYTES_MAX or len(steps) == most:
                break
            if route.kind in (MESSAGE, EXEC) and not step:
                break
            if route.kind == MULTI and (step or session.watch_marks):
                break
            step.append((route, argv))
            if step[0][0].kind != MULTI or route.kind == EXEC:
                has_keys = any(each.is_on_keys() for each, _ in step)
                if not steps and not has_keys:
                    break
                steps.append(step)
                step, count = [], len(steps) if has_keys else count
        return steps[:count]

    def _job_answered(self, session: Session, request: Request, result: Result) -> None:
        """The next job has twice as many steps, or as many as this one had time for."""
        most = self._job_steps.get(session.id, limits.JOB_STEPS_FIRST)
        if result.count == len(request.commands):
            self._job_steps[session.id] = min(2 * most, limits.JOB_STEPS_MAX)
            self._finish(session, request, result, 0)
            return
        self._job_steps[session.id] = max(min(result.count, most), 2)
        # It may have ended while the dispatcher still holds the commands behind it.
        self.jobs.defer(session, partial(self._finish, session, request, result, 0))

    # -- sending

    def add(
        self, session: Session, request: Request, shard: int, on_result: Callable[[Outstanding, Result, int], None]
    ) -> None:
        """Puts a request into this turn's batch for a shard."""
        outstanding = self.requests.track(session, request, shard, on_result)
        members = self.batches.get(shard)
        if members is None:
            self.batches[shard] = [outstanding]
        else:
            members.append(outstanding)

    def flush(self) -> None:
        """Sends this turn's batches to their leaders."""
        batches, self.batches = self.batches, {}
        for shard, members in batches.items():
            members = [each for each in members if self.requests.is_unsent(each)]
            if shard == SEVERAL:
                self.multi_shard.add(members)
            elif members:
                self._send(ShardId(shard), members)

    def _send(self, shard: ShardId, members: list[Outstanding]) -> None:
        """Without a leader the requests wait, and `Requests` sends each when there is one."""
        shards = self.shards
        asked = self.requests.reachable_leader(shard)
        if asked is None:
            return
        leader, term = asked
        if leader == shards.node:
            self.leader.run(self._batch_of(shard, members, asked))
            return
        shards.wake(shard)  # the leader may be gone unnoticed
        if self.fast_path.is_on and (recorded := self.fast_path.choose(shard, term, members)):
            batch = self._batch_of(shard, recorded, asked)
            self.fast_path.record(batch, leader, term)
            shards.send(NodeId(leader), message_of(self.node, batch, term))
            self.requests.forwarded_count += 1
            members = [each for each in members if each.tally is None]
        portions: list[list[Outstanding]] = [[]]
        size = 0
        for outstanding in members:
            own = outstanding.own_request().size()
            if own > REQUEST_BYTES_MAX:
                self.requests.send(outstanding)  # a long message may be overtaken, which must delay nobody else
                continue
            size += own
            if size > REQUEST_BYTES_MAX:
                portions.append([])
                size = own
            portions[-1].append(outstanding)
        for portion in filter(None, portions):
            shards.send(NodeId(leader), message_of(self.node, self._batch_of(shard, portion, asked), term))
            self.requests.forwarded_count += 1

    def _batch_of(self, shard: ShardId, members: list[Outstanding], asked: tuple[int, int]) -> Batch:
        """The first attempt of requests."""
        after_ts = 0
        for outstanding in members:
            outstanding.asked, outstanding.attempt, outstanding.is_unsent = asked, 1, False
            after_ts = max(after_ts, outstanding.session.seen_ts)
        requests = [outstanding.own_request() for outstanding in members]
        return Batch(self.shards.node, self.shards.incarnation, shard, requests, after_ts)

    # -- results

    def _answered(self, outstanding: Outstanding, result: Result, ts: int) -> None:
        self._finish(outstanding.session, outstanding.own_request(), result, ts)

    def _finish(self, session: Session, request: Request, result: Result, ts: int) -> None:
        """Sends the replies. The commands that have not run are the session's next ones."""
        count, commands = result.count, request.commands
        self.requests.accounts.request_answered(session, request, result)
        if self.conditions.monitors.sessions:
            for at in range(count):
                self.conditions.monitors.feed(session, request.routes[at].row, commands[at])
        if request.watches and any(each.kind == EXEC for each in request.routes[:count]):
            session.watch_marks.clear()
        elif count and request.routes[0].kind == WATCH and result.replies[:1] == b"+":
            for key in commands[0][1:]:
                session.watch_marks.setdefault((request.database, key), ts)
        if count < len(commands):
            session.backlog.extendleft(reversed(commands[count:]))
            if result.stop == Stop.DECLINED:
                self._declined.add(session.id)
            if result.stop != Stop.NONE:
                self._cautions[session.id] = (result.stop, self.node.now() + CAUTION_SECONDS)
        replies = result.replies
        if count:
            session.judge_answers(len(replies), count)
        self.requests.reply(session, replies)

    def session_closed(self, session: Session) -> None:
        self._declined.discard(session.id)
        self._cautions.pop(session.id, None)
        self._job_steps.pop(session.id, None)
