"""Runs jobs: the commands that are no request of a batch.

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
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.log_owner import nothing
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.server.clock import TurnClock
from makoredis.server.conditions import Conditions
from makoredis.server.config.config import Config
from makoredis.server.crossshard.combining import Combining
from makoredis.server.crossshard.delta_fetch import Values
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.workspace import NAMES_MAX
from makoredis.server.jobs.definitions import Propagation
from makoredis.server.jobs.job import PIPELINE_NAMES_MAX, Job
from makoredis.server.jobs.operations import Administer, Log, Ran, Run, RunOnAll, RunOnDefinitions, decode_ran
from makoredis.server.jobs.snapshot_reads import SnapshotReads
from makoredis.server.net.clients import ClientTable
from makoredis.server.net.session import Session
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.keys import MESSAGE_KEY, divide, lock_on_all, locks_on
from makoredis.server.request.reach import Reach
from makoredis.server.routes import Route
from makoredis.server.scripts.bounds import library_digests, needs_caller, with_texts
from makoredis.txn.commit.messages import KeyLock, Part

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
        self, session: Session, route: Route, argv: list[bytes], finish: Callable[[Ran | None], None] | None = None
    ) -> Job:
        """One command as a job. Without `finish` its reply is sent to the client."""
        job = Job(session, finish or partial(self._reply, session, route, argv))
        job.add(route, argv, session.database, self.config.databases)
        return job

    def _reply(self, session: Session, route: Route, argv: list[bytes], ran: Ran | None) -> None:
        assert ran is not None
        if session.tracking is not None and route.runs_scripts:
            self.tracking.script_ended(session)
        self.requests.accounts.answered(session, route, argv, ran.replies[0], sum(ran.micros))
        self.requests.reply(session, ran.replies[0])

    # -- the metadata group

    def run_on_definitions(self, job: Job) -> None:
        def answered(results: bytes, ts: int) -> None:
            self._await_propagation(job.session, ts, partial(job.finish, decode_ran(results)))

        part = Part(wire_encode(RunOnDefinitions(job.run, self.shards.node)), lock_on_all(is_exclusive=True))
        self.requests.ask(job.session, METADATA, part, answered, nothing)

    def define(self, session: Session, changes: list[Effect], then: Callable[[], None]) -> None:
        """Commits changes of definitions that a transaction on keys has made, if there are any, and goes on."""
        if not changes:
            then()
            return
        part = Part(wire_encode(Log(changes, [])), lock_on_all(is_exclusive=True))
        outstanding = self.requests.ask(
            session, METADATA, part, lambda results, ts: self._await_propagation(session, ts, then), nothing
        )
        outstanding.follows_commit = True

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
    ) -> None:
        """Has the leader of a group run a MAKO subcommand. Its reply follows, or `then` unless it is an error."""

        def answered(results: bytes, ts: int) -> None:
            if then is None or results.startswith(b"-"):
                self.requests.reply(session, results)
            else:
                then()

        locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=is_change) if group == METADATA else []
        part = Part(wire_encode(Administer(session.protocol, argv)), locks)
        again = partial(self.administer, session, METADATA, argv, is_change=is_change, then=then)
        self.requests.ask(session, group, part, answered, again)

    # -- any commands

    def _reads_snapshot(self, job: Job) -> bool:
        is_allowed = job.run.is_read_only and not job.watches and self.snapshot.may_read(job.session)
        if not is_allowed or not self.snapshot.has(job.locked_names()):
            return False
        return job.walks is None or self.snapshot.has_all()

    def begin(self, job: Job) -> None:
        """Starts a job, or starts it again with more keys."""
        job.runs += 1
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
        elif len(divided) == 1 and job.refusal is None and (run := self._run_of_shard(job)) is not None:
            shard, names = next(iter(divided.items()))
            self._ask(job, shard, wire_encode(run), locks_on(names, is_exclusive=not run.is_read_only))
        else:
            self.combining.begin(job, divided)

    def _may_run_on_all(self, job: Job) -> bool:
        """Whether a job that may touch any key can run in place, because one shard has them all."""
        shard, session = ShardId(self.slots.sole_shard()), job.session
        if not shard or job.runs > 1 or not (job.is_open or job.walks is not None) or self._reads_snapshot(job):
            return False
        return self.shards.leaders.of(shard)[0] == self.shards.node or not needs_caller(self.scripting, session)

    def _run_on_all(self, job: Job) -> None:
        shard, session = self.slots.sole_shard(), job.session
        caller = (self.shards.incarnation, session.id) if needs_caller(self.scripting, session) else None
        has_calls = any(self.scripting.routes.find(argv).name.startswith("FCALL") for _, argv in job.run.commands)
        libraries = library_digests(self.node) if has_calls and self.node.is_member() else None
        operation = wire_encode(RunOnAll(with_texts(self.scripting, job.run), shard, caller, libraries))
        self._ask(job, shard, operation, lock_on_all(is_exclusive=not job.run.is_read_only))

    def _remote_key_count(self) -> int:
        """How many keys an escalation would copy. Without a replica to guess from, a script may find only one more key
        in each run; it goes on until its runs have cost as much as that copy."""
        shards = self.shards
        summaries = [self.node.summaries.of(shard) for shard in shards.slots.shards if not shards.holds(shard)]
        return sum([counts[0] for each in summaries if each is not None for counts in each.databases.values()])

    def _escalate(self, job: Job) -> None:
        """Has a job lock all shards whole from now on, as commands on all keys do."""
        job.is_escalated, job.walks = True, job.walks or set()

    def _run_of_shard(self, job: Job) -> Run | None:
        """What the leader of the only shard that a job names keys of can do for it; None: it may need others."""
        if not job.is_open:
            return job.run
        if not job.names or job.runs > 1 or needs_caller(self.scripting, job.session):
            return None
        for _, argv in job.run.commands:
            route = self.scripting.routes.find(argv)
            if route.name.startswith("FCALL"):
                return None  # whoever leads by then may not have heard of a library yet
            if not route.runs_scripts and route.reach not in (Reach.NAMED, Reach.MESSAGE):
                return None
        return changed(with_texts(self.scripting, job.run), has_scripts=True)

    def _ask(self, job: Job, shard: int, operation: bytes, locks: list[KeyLock]) -> None:
        """Has the leader of the shard that has all of a job's keys run it."""
        part = Part(operation, locks, job.watched(list(job.watches)), job.session.seen_ts)
        again = partial(self.again, job)
        self.requests.ask(job.session, shard, part, lambda results, ts: self._answered(job, results), again)

    def again(self, job: Job) -> None:
        """Some keys are in other shards than was thought. Nothing was done."""
        job.runs -= 1
        self.begin(job)

    def _answered(self, job: Job, results: bytes) -> None:
        ran = decode_ran(results) if results else None
        if ran is None or not ran.missing:
            self._finish(job, ran)
            return
        job.names += ran.missing
        job.run = changed(job.run, others=[*job.run.others, *ran.missing])
        self.begin(job)

    def complete(self, job: Job) -> None:
        """A run is over: answers, or begins anew with what it has lacked."""
        if not job.missing:
            self._finish(job, job.ran)
            return
        missing, job.missing = job.missing, Missing()
        job.names += missing.names
        if job.run_apart is not None and len(job.names) > PIPELINE_NAMES_MAX:
            job.run_apart()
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

    def _finish(self, job: Job, ran: Ran | None) -> None:
        """Logs what a job's transaction could not, and has it answered."""
        if ran is not None and ran.notices:
            locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=True)
            part = Part(wire_encode(Log([], ran.notices)), locks, after_ts=job.session.seen_ts)
            rest, again = changed(ran, notices=[]), partial(self._finish, job, ran)
            shard = self.slots.shard_of(MESSAGE_KEY)
            self.requests.ask(job.session, shard, part, lambda results, ts: self._finish(job, rest), again)
        else:
            self.define(job.session, [] if ran is None else ran.definitions, partial(job.finish, ran))

    def _run_here(self, job: Job) -> None:
        """Commands that name no keys: whether they get by without is seen by trying."""
        self.combining.run_alone(job, Values({}))
        self.complete(job)

    def _read_snapshot(self, job: Job) -> None:
        self.combining.run_alone(job, self.snapshot.values(job))
        self.requests.note_ts(job.session, self.shards.snapshot.ts)
        self.complete(job)
