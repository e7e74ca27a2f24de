"""Runs jobs: the requests that fit no batch.

* Keys of one shard: its leader runs the commands, here or on another node, as one transaction of its own.
* Keys of several shards, and commands that may touch more keys than they name: they run here, under locks
  (`combining`). A run that touches a key which was not locked changes nothing, and is repeated with it; after
  too many keys or runs, with locks on all shards (`escalation`).
* If one shard has all slots, its leader runs those in place too, under a lock on the whole shard.
* Function libraries and index definitions: the metadata group's leader (`definitions`).
* Keys that have moved: the shard that was asked says where they are, and the job starts over.
"""

from collections.abc import Callable
from functools import partial

from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.log_owner import nothing
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.server.batching.leader import message_alone
from makoredis.server.batching.request import Request
from makoredis.server.config.config import Config
from makoredis.server.crossshard.combining import Combining
from makoredis.server.crossshard.delta_fetch import Values
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.workspace import NAMES_MAX
from makoredis.server.jobs.definitions import Propagation
from makoredis.server.jobs.job import PIPELINE_NAMES_MAX, Job
from makoredis.server.jobs.operations import Administer, Log, RunOnAll, RunOnDefinitions, decode_ran
from makoredis.server.jobs.snapshot_reads import SnapshotReads
from makoredis.server.lookup.keys import MESSAGE_KEY, divide, lock_on_all, locks_on
from makoredis.server.lookup.reach import OTHER, SCRIPT
from makoredis.server.lookup.routes import Route
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Outstanding, Requests
from makoredis.server.scripts.bounds import attach_script, needs_caller
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.commit.messages import Part

RUNS_MAX = 32
"""How often a command is repeated because it touched keys that it had not named; then it locks whole shards."""
RUN_NAMES = 50
"""A run costs about as much as fetching so many keys, beside those that it locks."""
_NAMES_PER_TURN = 500
"""With more keys than this the next run waits for the next turn."""


class Jobs:
    """Those of this node's clients."""

    def __init__(
        self,
        node: Node,
        config: Config,
        clock: TurnClock,
        clients: ClientTable,
        conditions: Conditions,
        handlers: Handlers,
        pubsub: PubSub,
        tracking: TrackingTable,
        requests: Requests,
        snapshot: SnapshotReads,
    ) -> None:
        self.node = node
        self.config = config
        self.clients = clients
        self.tracking = tracking
        self.requests = requests
        self.snapshot = snapshot
        self.scripting = handlers.scripting
        self.shards = node.shards
        self.slots = node.shards.slots
        self.propagation = Propagation(node)
        self.combining = Combining(self, node, clock, handlers, pubsub, conditions.oversize)

    def job_of(
        self, session: Session, route: Route, argv: list[bytes], finish: Callable[[Result], None] | None = None
    ) -> Job:
        """One command as a job. Without `finish` its reply is sent to the client."""
        request = Request.of_session(session, [(route, argv)])
        return Job(session, request, self.config.databases, finish or partial(self._reply, session, request))

    def _reply(self, session: Session, request: Request, result: Result) -> None:
        if session.tracking is not None and request.routes[0].runs_scripts:
            self.tracking.script_ended(session)
        self.requests.accounts.request_answered(session, request, result)
        self.requests.reply(session, result.replies)

    def own(self, job: Job, outstanding: Outstanding) -> None:
        """Has a job end with an error if what it waits for times out."""
        outstanding.request, outstanding.on_result = job.request, lambda outstanding, result, ts: job.finish(result)

    # -- the metadata group

    def run_on_definitions(self, job: Job) -> None:
        def answered(results: bytes, ts: int) -> None:
            result = job.request.answered(decode_ran(results).result)
            self._await_propagation(job.session, ts, partial(job.finish, result))

        operation = RunOnDefinitions(message_alone(self.node, job.request), self.shards.node)
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=True))
        self.own(job, self.requests.ask(job.session, METADATA, part, answered, nothing))

    def define(self, session: Session, changes: list[Effect], then: Callable[[], None], job: Job | None = None) -> None:
        """Commits changes of definitions that a transaction on keys has made, if there are any, and goes on."""
        if not changes:
            then()
            return
        part = Part(wire_encode(Log(changes, [])), lock_on_all(is_exclusive=True))
        outstanding = self.requests.ask(
            session, METADATA, part, lambda results, ts: self._await_propagation(session, ts, then), nothing
        )
        outstanding.follows_commit = True
        if job is not None:
            self.own(job, outstanding)

    def _await_propagation(self, session: Session, ts: int, then: Callable[[], None]) -> None:
        self.propagation.wait(ts, lambda: then() if session.closed_reason is None else None)

    def administer(
        self,
        session: Session,
        group: ShardId,
        argv: list[bytes],
        *,
        is_change: bool,
        then: Callable[[], None] | None = None,
        again: Callable[[], None] | None = None,
        is_final: Callable[[bytes], bool] | None = None,
    ) -> None:
        """Has the leader of a group run a MAKO subcommand. Its reply follows, or `then` unless it is an error.

        Args:
            again: called if the group is removed first; by default the metadata group's leader is asked.
            is_final: whether a reply goes to the client in spite of `then`.
        """

        def answered(results: bytes, ts: int) -> None:
            if then is None or results.startswith(b"-") or (is_final is not None and is_final(results)):
                self.requests.reply(session, results)
            else:
                then()

        locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=is_change) if group == METADATA else []
        part = Part(wire_encode(Administer(session.protocol, argv)), locks)
        fall_back = partial(self.administer, session, METADATA, argv, is_change=is_change, then=then)
        self.requests.ask(session, group, part, answered, fall_back if again is None else again)

    # -- any commands

    def _reads_snapshot(self, job: Job) -> bool:
        is_allowed = not job.request.is_write and not job.request.watches and self.snapshot.may_read(job.session)
        if not is_allowed or not self.snapshot.has(job.locked_names()):
            return False
        return job.walks is None or self.snapshot.has_all()

    def begin(self, job: Job) -> None:
        """Starts a job, or starts it again with more keys."""
        job.runs += 1
        job.notices, job.definitions = [], []
        if job.runs > RUNS_MAX and job.runs * (RUN_NAMES + len(job.names) // 2) > self._remote_key_count():
            self._escalate(job)
        if job.walks is not None and not job.seed:
            job.seed = self.node.rng.getrandbits(32)
        divided = divide(self.slots, job.locked_names())
        if self._may_run_on_all(job):
            self._run_on_all(job)
        elif not divided and job.walks is None:
            self._run_here(job)
        elif self._reads_snapshot(job):
            self._read_snapshot(job)
        elif job.walks is not None:
            self.combining.begin(job, {shard: divided.get(shard, []) for shard in map(int, self.slots.shards)})
        elif len(divided) == 1 and self._may_run_at_leader(job):
            self._attach_scripts(job.request)
            on_result = partial(self._on_result, job)
            self.requests.send(self.requests.track(job.session, job.request, next(iter(divided)), on_result))
        else:
            self.combining.begin(job, divided)

    def _may_run_on_all(self, job: Job) -> bool:
        """Whether a job that may touch any key can run in place, because one shard has them all."""
        shard, session = ShardId(self.slots.sole_shard()), job.session
        if not shard or job.runs > 1 or not (job.is_open or job.walks is not None) or self._reads_snapshot(job):
            return False
        return self.shards.leaders.of(shard)[0] == self.shards.node or not needs_caller(self.scripting, session)

    def _run_on_all(self, job: Job) -> None:
        def answered(results: bytes, ts: int) -> None:
            ran = decode_ran(results)
            job.definitions = ran.definitions
            self._answered(job, job.request.answered(ran.result))

        shard, session = self.slots.sole_shard(), job.session
        caller = (self.shards.incarnation, session.id) if needs_caller(self.scripting, session) else None
        self._attach_scripts(job.request)
        operation = wire_encode(RunOnAll(message_alone(self.node, job.request), shard, caller))
        part = Part(operation, lock_on_all(is_exclusive=job.request.is_write), after_ts=session.seen_ts)
        self.own(job, self.requests.ask(session, shard, part, answered, partial(self.again, job)))

    def _remote_key_count(self) -> int:
        """How many keys an escalation would copy. Without a replica to guess from, a script may find only one more key
        in each run; it goes on until its runs have cost as much as that copy."""
        shards = self.shards
        summaries = [self.node.summaries.of(shard) for shard in shards.slots.shards if not shards.holds(shard)]
        return sum([counts[0] for each in summaries if each is not None for counts in each.databases.values()])

    def _escalate(self, job: Job) -> None:
        """Has a job lock all shards whole from now on, as commands on all keys do."""
        job.is_escalated, job.walks = True, job.walks or set()

    def _may_run_at_leader(self, job: Job) -> bool:
        """Whether the leader of the only shard that a job names keys of is worth a try."""
        if job.runs > 1 or any(route.kind == OTHER for route in job.request.routes):
            return False
        return not (job.is_open and needs_caller(self.scripting, job.session))

    def _attach_scripts(self, request: Request) -> None:
        """Prepares a request for a leader, which may know other scripts than this node."""
        request.unknown_scripts = [
            at
            for at, (route, argv) in enumerate(zip(request.routes, request.commands))
            if route.kind == SCRIPT and not attach_script(self.scripting, request, route, argv)
        ]

    def again(self, job: Job) -> None:
        """Some keys are in other shards than was thought. Nothing was done."""
        job.runs -= 1
        self.begin(job)

    def _on_result(self, job: Job, outstanding: Outstanding, result: Result, ts: int) -> None:
        self._answered(job, result)

    def _answered(self, job: Job, result: Result) -> None:
        """A leader has run a job, or has done nothing."""
        if result.count or result.blocked is not None:
            job.result = result
            self._finish(job)
        elif result.stop == Stop.DECLINED:
            self.begin(job)
        else:
            self.again(job)

    def complete(self, job: Job) -> None:
        """A run is over: answers, or begins anew with what it has lacked."""
        if not job.missing:
            self._finish(job)
            return
        missing, job.missing = job.missing, Missing()
        job.names += missing.names
        if job.is_pipeline and len(job.names) > PIPELINE_NAMES_MAX:
            job.finish(Result(b"", 0, [], Stop.SPLIT))
            return
        if len(job.names) > NAMES_MAX:
            self._escalate(job)
        if missing.needs_all_shards():
            job.ranges.update(missing.ranges)
            job.walks = missing.walks | (job.walks or set())
        job.runs -= missing.is_building  # waiting for an index is no reason to escalate
        if len(job.names) > _NAMES_PER_TURN or missing.is_building:
            self.defer(job.session, partial(self.begin, job))
        else:
            self.begin(job)

    def defer(self, session: Session, then: Callable[[], None]) -> None:
        """Goes on with a session's request in the next turn, unless the client is gone by then."""
        self.requests.hold_up(session)  # nothing may have been asked yet
        self.clients.defer(lambda: then() if session.closed_reason is None else None)

    def _finish(self, job: Job) -> None:
        """Logs what a job's transaction could not, and has it answered."""
        if not job.notices:
            self.define(job.session, job.definitions, partial(job.finish, job.result), job)
            return

        def logged(results: bytes, ts: int) -> None:
            job.notices = []
            self._finish(job)

        locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=True)
        part = Part(wire_encode(Log([], job.notices)), locks, after_ts=job.session.seen_ts)
        shard = self.slots.shard_of(MESSAGE_KEY)
        self.own(job, self.requests.ask(job.session, shard, part, logged, partial(self._finish, job)))

    def _run_here(self, job: Job) -> None:
        """Commands that name no keys: whether they get by without is seen by trying."""
        self.combining.run_alone(job, Values({}))
        self.complete(job)

    def _read_snapshot(self, job: Job) -> None:
        self.combining.run_alone(job, self.snapshot.values(job))
        self.requests.note_ts(job.session, self.shards.snapshot.ts)
        self.complete(job)
