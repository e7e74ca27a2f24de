"""Routes the commands that are no request of a batch (docs/architecture.md).

* Keys of one shard: its leader runs the commands, here or on another node, as one transaction of its own.
* Keys of several shards, and commands that may touch more keys than they name: they run here, under locks
  (`combining`). A run that touches a key which was not locked changes nothing, and is repeated with it; after
  too many keys or runs, with locks on all shards (`escalation`).
* If one shard has all slots, its leader runs those in place too, under a lock on the whole shard.
* Function libraries and index definitions: the metadata group's leader (`definitions`).
* Keys that have moved: who is asked in vain says where they are, and the job begins anew.
"""

import traceback
from collections.abc import Callable
from functools import partial
from math import ceil
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.batch_messages import (
    AwaitKeys,
    BatchAnswered,
    BatchMessage,
    ForgetWaiter,
    SubmitBatch,
    WakeWaiter,
)
from makoredis.cluster.host import nothing
from makoredis.cluster.messages import AwaitDefinitions, HasDefinitions, Listeners, PeerMessage
from makoredis.cluster.shard_set import METADATA
from makoredis.cluster.shards import Shards
from makoredis.commands.search.questions import QUESTIONS
from makoredis.data.access import Access
from makoredis.data.effects import Effect
from makoredis.data.slots import slot_of
from makoredis.server.announcement import Announcement
from makoredis.server.batching.batcher import Batcher
from makoredis.server.batching.leader import Leader, part_of
from makoredis.server.batching.request import batchable_commands
from makoredis.server.commands.cluster import moved
from makoredis.server.routes import Route
from makoredis.server.scripting import ServerStops
from makoredis.server.session import Session
from makoredis.server.shards import everything, pipelines, scripts, searching
from makoredis.server.shards.borrowing import Values
from makoredis.server.shards.combining import Combining
from makoredis.server.shards.definitions import Propagation
from makoredis.server.shards.exec import QueuedCommands
from makoredis.server.shards.job import Job
from makoredis.server.shards.keys import (
    MESSAGE_KEY,
    Name,
    Reach,
    divide,
    is_on_keys,
    lock_on_all,
    locks_on,
    names_of,
    reach_of,
    wants_names,
)
from makoredis.server.shards.libraries import SameLibraries
from makoredis.server.shards.operations import (
    Administer,
    Announce,
    Define,
    Expire,
    Nothing,
    Ran,
    Run,
    RunOnAll,
    RunOnDefinitions,
    decode_ran,
)
from makoredis.server.shards.parts import Missing
from makoredis.server.shards.performing import failed, perform
from makoredis.server.shards.pipelines import Pipelines, Together
from makoredis.server.shards.ranges import ranges_of
from makoredis.server.shards.requests import Outstanding, Requests
from makoredis.server.shards.scratch import NAMES_MAX
from makoredis.server.shards.shares import Shares
from makoredis.server.shards.snapshot_reads import SnapshotReads
from makoredis.server.shards.waiting import Waiting
from makoredis.txn.messages import Part, WatchedKey
from resp.replies import OK

if TYPE_CHECKING:
    from makoredis.server.server import Server

RUNS_MAX = 32
"""How often a command is repeated because it touched keys that it had not named; then it locks whole shards."""
_NAMES_PER_TURN = 500
"""With more keys than this the next run waits for the next turn."""
EXPIRE_KEYS_PER_TICK = 2000
"""Per database, over all shards."""


class Router:
    """Where the requests of this node's clients go."""

    def __init__(self, server: "Server", shards: Shards) -> None:
        self.server = server
        self.shards = shards
        self.slots = shards.slots
        self.requests = Requests(server, shards, partial(part_of, server))
        self.snapshot = SnapshotReads(server, shards)
        self.shares = Shares(server, shards)
        self.waiting = Waiting(server, self)
        self.reaches = {name: reach_of(route) for name, route in server.routes.by_name.items()}
        self.combining = Combining(self)
        self.pipelines = Pipelines(self)
        self.leader = Leader(server, shards, batchable_commands(server.routes, self.reaches), self.send)
        self.batcher = Batcher(server, self.leader, self.requests, self.pipelines)
        self._is_due = False
        """Whether `_keep_up` waits for its time."""
        self._inbox: list[BatchMessage] = []
        """From this node to itself."""
        self.libraries = SameLibraries(server)
        self.propagation = Propagation(server.node)
        self.unknown: list[searching.Unknown] = []

    def takes(self, route: Route) -> bool:
        """Whether a command is about keys."""
        return is_on_keys(self.reaches[route.name])

    def is_routed(self, route: Route) -> bool:
        """Whether a command is for `start`. The others need nothing but this node."""
        reach = self.reaches[route.name]
        if reach is Reach.DEFINITIONS:
            return route.is_write or not self.server.node.has_replica()
        return reach is not Reach.ELSEWHERE

    def lacks_leader(self, names: list[Name]) -> bool:
        """Whether a shard of these keys, or without keys any shard, has no leader that answers."""
        silent = self.shards.leaders.silent()
        return any(shard in silent for shard in divide(self.slots, names)) if names else bool(silent)

    def has_more(self, session: Session) -> bool:
        """Whether something is to be done for a client that has shut down its side, other than to wait for keys."""
        return isinstance(session.blocked, Outstanding) or (session.blocked is None and bool(session.backlog))

    # -- one command

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs a command; its reply follows when it is final."""
        if self.server.monitors.sessions:
            self.server.monitors.feed(session, route.row, argv)
        redirection = self._redirection(session, route, argv)
        if redirection is not None:
            self.server.dispatcher.answer(session, self.server.error_reply(redirection))
            return
        if self.reaches[route.name] is Reach.DEFINITIONS:
            self._run_on_definitions(self.job_of(session, route, argv, partial(self._reply, session, route, argv)))
            return
        if session.reads_here and "readonly" in route.row.flags:
            if self._read_in_place(session, route, argv):
                return
            stale = self.snapshot.refusal()
            if stale is not None:
                self.server.dispatcher.answer(session, self.server.error_reply(stale))
                return
        if session.tracking is not None:
            self.server.tracking.asks(session, [(route, argv)])
        if self.reaches[route.name] is Reach.EVERYTHING:
            self._start_on_all(session, route, argv)
        elif "blocking" in route.row.flags:
            self.waiting.start(session, route, argv)
        else:
            self.begin(self.job_of(session, route, argv, partial(self._reply, session, route, argv)))

    def _start_on_all(self, session: Session, route: Route, argv: list[bytes]) -> None:
        lacks_definitions = route.row.group == "search" and not self.server.node.has_replica()
        if route.name == "FT._DROPINDEXIFX" or (lacks_definitions and self.slots.sole_shard()):
            self.begin_on_all(session, route, argv)
        elif route.name in ("FT.DROPINDEX", "FT.DROP"):
            searching.drop(self, session, route, argv)
        elif route.name == "FT.CURSOR":
            searching.read_cursor(self, session, route, argv)
        elif route.name in QUESTIONS:
            searching.start(self, session, route, argv)
        else:
            everything.start(self, session, route, argv)

    def _read_in_place(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Answers a plain read of a READONLY session from one replica, without a job. Returns whether it has."""
        is_watched = session.tracking is not None or session.no_touch or self.server.notes_misses
        shard = 0 if is_watched or "blocking" in route.row.flags else self.batcher.shard_of(argv)
        data = self.snapshot.read(session, shard, route, argv) if shard else None
        if data is not None:
            self.requests.reply(session, data)
        return data is not None

    def _redirection(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        """Where a client is sent that follows redirections, if all keys are led elsewhere."""
        if not self.server.redirects(session) or session.reads_here or session.is_internal:
            return None
        divided = divide(self.slots, names_of(route, argv, session.database, self.server.config.databases))
        if len(divided) != 1:
            return None
        shard, names = next(iter(divided.items()))
        if self.shards.leaders.of(ShardId(shard))[0] in (0, self.shards.node):
            return None
        return moved(self.server, session, slot_of(names[0][1]))

    def job_of(self, session: Session, route: Route, argv: list[bytes], finish: Callable[[Ran | None], None]) -> Job:
        """One command as a job."""
        is_read_only = "readonly" in route.row.flags
        run = Run(session.protocol, [(session.database, argv)], is_read_only, no_touch=session.no_touch)
        names = names_of(route, argv, session.database, self.server.config.databases)
        return Job(session, run, names, finish, self.reaches[route.name] is Reach.OPEN)

    def begin_on_all(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs a command on all keys that needs values of several shards at once."""
        job = self.job_of(session, route, argv, lambda ran: self._reply(session, route, argv, ran))
        job.walks = {session.database} if wants_names(route) else set()
        job.ranges = dict.fromkeys(ranges_of(route.row, argv, session.database))
        job.seed = self.server.node.rng.getrandbits(32)
        self.begin(job)

    def _reply(self, session: Session, route: Route, argv: list[bytes], ran: Ran | None) -> None:
        assert ran is not None
        if session.tracking is not None and route.runs_scripts:
            self.server.tracking.script_ended(session)
        self.requests.accounts.answered(session, route, argv, ran.replies[0], sum(ran.micros))
        self.requests.reply(session, ran.replies[0])

    # -- the metadata group

    def _run_on_definitions(self, job: Job) -> None:
        def answered(results: bytes, ts: int) -> None:
            self._await_propagation(job.session, ts, partial(job.finish, decode_ran(results)))

        part = Part(wire_encode(RunOnDefinitions(job.run, self.shards.node)), lock_on_all(is_exclusive=True))
        self.requests.ask(job.session, METADATA, part, answered, nothing)

    def define(self, session: Session, changes: list[Effect], then: Callable[[], None]) -> None:
        """Commits changes of definitions that a transaction on keys has made, if there are any, and goes on."""
        if not changes:
            then()
            return
        part = Part(wire_encode(Define(changes)), lock_on_all(is_exclusive=True))
        outstanding = self.requests.ask(
            session, METADATA, part, lambda results, ts: self._await_propagation(session, ts, then), nothing
        )
        outstanding.follows_commit = True

    def _await_propagation(self, session: Session, ts: int, then: Callable[[], None]) -> None:
        self.propagation.wait(ts, lambda: then() if session.closed_reason is None else None)

    def administer(self, session: Session, group: ShardId, argv: list[bytes], *, is_change: bool) -> None:
        """Has the leader of a group run a MAKO subcommand; the reply follows."""
        locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=is_change) if group == METADATA else []
        part = Part(wire_encode(Administer(session.protocol, argv)), locks)
        again = partial(self.administer, session, METADATA, argv, is_change=is_change)
        self.requests.ask(session, group, part, lambda results, ts: self.requests.reply(session, results), again)

    # -- any commands

    def _reads_snapshot(self, job: Job) -> bool:
        is_allowed = job.run.is_read_only and not job.watches and self.snapshot.may_read(job.session)
        if not is_allowed or not self.snapshot.has(job.locked_names()):
            return False
        return job.walks is None or self.snapshot.has_all()

    def begin(self, job: Job) -> None:
        """Starts a job, or starts it again with more keys."""
        job.runs += 1
        if job.runs > RUNS_MAX:
            self._escalate(job)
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
            self._ask(job, run, shard, names)
        else:
            self.combining.begin(job, divided)

    def _may_run_on_all(self, job: Job) -> bool:
        """Whether a job that may touch any key can run in place, because one shard has them all."""
        shard, session = ShardId(self.slots.sole_shard()), job.session
        if not shard or job.runs > 1 or not (job.is_open or job.walks is not None) or self._reads_snapshot(job):
            return False
        return self.shards.leaders.of(shard)[0] == self.shards.node or not scripts.needs_caller(self.server, session)

    def _run_on_all(self, job: Job) -> None:
        shard, session = self.slots.sole_shard(), job.session
        caller = (self.shards.incarnation, session.id) if scripts.needs_caller(self.server, session) else None
        operation = wire_encode(RunOnAll(scripts.with_texts(self.server, job.run), shard, caller))
        locks = lock_on_all(is_exclusive=not job.run.is_read_only)
        part = Part(operation, locks, job.watched(list(job.watches)), session.seen_ts)
        again = partial(self.again, job)
        self.requests.ask(session, shard, part, lambda results, ts: self._answered(job, results), again)

    def _escalate(self, job: Job) -> None:
        """Has a job lock all shards whole from now on, as commands on all keys do."""
        job.is_escalated, job.walks = True, job.walks or set()
        job.seed = job.seed or self.server.node.rng.getrandbits(32)

    def _run_of_shard(self, job: Job) -> Run | None:
        """What the leader of the only shard that a job names keys of can do for it; None: it may need others."""
        return scripts.for_leader(self, job) if job.is_open else job.run

    def begin_together(self, together: Together) -> None:
        """Several requests of one client, as one transaction."""
        session = together.session
        if session.tracking is not None:
            self.server.tracking.asks(session, [each for each in together.commands if self.takes(each[0])])
        job = Job(session, together.run, together.names, together.finish, together.is_open, together=together)
        self.requests.expect(session, [step.first_replies for step in together.steps])
        self.begin(job)

    def _ask(self, job: Job, run: Run, shard: int, names: list[Name]) -> None:
        locks = locks_on(names, is_exclusive=not job.run.is_read_only)
        part = Part(wire_encode(run), locks, job.watched(names), job.session.seen_ts)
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
        missing, job.missing = job.missing, Missing()
        if missing:
            job.names += missing.names
            if job.together is not None and len(job.names) > pipelines.NAMES_MAX:
                self.pipelines.run_apart(job.together)
                return
            if len(job.names) > NAMES_MAX:
                self._escalate(job)
            if missing.needs_all_shards():
                job.ranges.update(missing.ranges)
                job.walks = missing.walks | (job.walks or set())
                job.seed = job.seed or self.server.node.rng.getrandbits(32)
            job.runs -= missing.is_building  # waiting for an index is no reason to escalate
            if len(job.names) > _NAMES_PER_TURN or missing.is_building:
                self.requests.hold_up(job.session)  # nothing may have been asked yet
                self.server.reactor.defer(partial(self._go_on, job))
            else:
                self.begin(job)
        else:
            self._finish(job, job.ran)

    def _finish(self, job: Job, ran: Ran | None) -> None:
        """Logs what a job's transaction could not, and has it answered."""
        if ran is not None and ran.notices:
            locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=True)
            part = Part(wire_encode(Announce(ran.notices)), locks, after_ts=job.session.seen_ts)
            rest, again = changed(ran, notices=[]), partial(self._finish, job, ran)
            shard = self.slots.shard_of(MESSAGE_KEY)
            self.requests.ask(job.session, shard, part, lambda results, ts: self._finish(job, rest), again)
        else:
            self.define(job.session, [] if ran is None else ran.definitions, partial(job.finish, ran))

    def _go_on(self, job: Job) -> None:
        if job.session.closed_reason is None:
            self.begin(job)

    def _run_here(self, job: Job) -> None:
        """Commands that name no keys: whether they get by without is seen by trying."""
        self.combining.run_alone(job, Values([]))
        self.complete(job)

    def _read_snapshot(self, job: Job) -> None:
        surveys = () if job.walks is None else self.snapshot.survey(job.walks, list(job.ranges))
        values = Values(self.snapshot.values(job.locked_names()))
        if job.is_escalated:
            values.read_other = self.snapshot.read_any
        self.combining.run_alone(job, values, surveys)
        self.requests.note_ts(job.session, self.shards.snapshot.ts)
        self.complete(job)

    # -- transactions

    def watch(self, session: Session, keys: list[bytes]) -> None:
        """Remembers when the keys were last written, as far as their leaders know."""
        names = [(session.database, key) for key in keys if (session.database, key) not in session.watch_marks]
        self._watch(session, list(divide(self.slots, names).items()))

    def has_dirty_watch(self, session: Session) -> bool:
        """Whether a watched key is known to have been written, in a shard that is led here."""
        for (number, key), ts in session.watch_marks.items():
            participant = self.shards.replicas[self.slots.shard_of(key)].participant
            if participant is not None and not participant.watches_hold([WatchedKey(number, key, ts)]):
                return True
        return False

    def _watch(self, session: Session, left: list[tuple[int, list[Name]]]) -> None:
        if not left:
            self.requests.reply(session, OK.encoded)
            return
        (shard, names), *others = left

        def answered(results: bytes, ts: int) -> None:
            session.watch_marks.update(dict.fromkeys(names, ts))
            self._watch(session, others)

        def again() -> None:
            left_names = [name for _, each in left for name in each]
            self._watch(session, list(divide(self.slots, left_names).items()))

        part = Part(wire_encode(Nothing()), locks_on(names, is_exclusive=False))
        self.requests.ask(session, shard, part, answered, again)

    def execute(self, session: Session, queued: list[tuple[Route, list[bytes]]]) -> None:
        """EXEC; the reply follows."""
        watches = dict(session.watch_marks)
        self.server.leave_transaction(session)
        transaction = QueuedCommands(self, session, queued)
        for route, argv in queued:
            if self.server.monitors.sessions:
                self.server.monitors.feed(session, route.row, argv)
        if session.tracking is not None:
            self.server.tracking.asks(session, [each for each in queued if self.takes(each[0])])
        commands = transaction.commands
        run = Run(session.protocol, commands, transaction.is_read_only, no_touch=session.no_touch)
        job = Job(session, run, transaction.names, transaction.finish, transaction.is_open, watches)
        if transaction.walks is not None:
            job.walks, job.seed = transaction.walks, self.server.node.rng.getrandbits(32)
            job.ranges = dict.fromkeys(transaction.ranges)
        if watches or not transaction.is_on_definitions:
            self.begin(job)
        elif commands:
            self._run_on_definitions(job)
        else:
            transaction.finish(Ran([]))

    # -- what participants ask for

    def run_part(self, access: Access, operation: bytes) -> bytes:
        """Does a shard's part of a transaction."""
        access.count_receivers = self.server.pubsub.count_receivers
        try:
            results = perform(self.server, access, operation)
            self.server.oversize.check(access, results)
            return results
        except Fatal:
            raise
        except ServerStops:
            access.rollback()
            return failed(operation)
        except ClientError as error:  # too large; or a command that a newer version knows, and this does not
            access.rollback()
            return failed(operation, self.server.error_reply(error))
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            self.server.log("error", f"a command failed:\n{traceback.format_exc()}")
            access.rollback()
            return failed(operation)

    # -- peers

    def send(self, node: NodeId, message: BatchMessage) -> None:
        """Sends to any node. What this one says to itself is heard before the turn ends."""
        if node == self.shards.node:
            self._inbox.append(message)
        else:
            self.shards.send(node, message)

    def peer_message(self, sender: NodeId, message: PeerMessage) -> None:
        if type(message) is BatchAnswered:
            self.requests.batch_answered(message)
        elif type(message) is SubmitBatch:
            self.leader.take(sender, message)
        elif type(message) is AwaitKeys:
            self.leader.register(sender, message)
        elif type(message) is WakeWaiter:
            self.waiting.wake(sender, message)
        elif type(message) is ForgetWaiter:
            self.leader.forget(message)
        elif isinstance(message, AwaitDefinitions | HasDefinitions):
            self.propagation.peer_message(sender, message)
        elif type(message) is Listeners:
            self.server.pubsub.interests.learn(sender, message)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        self.server.pubsub.interests.peer_connected(node)
        self.requests.peer_connected(node)
        self.waiting.peer_connected(node)
        self.propagation.peer_connected(node)

    def peer_gone(self, node: NodeId) -> None:
        """Nothing is heard from a node any more."""
        self.server.pubsub.interests.peer_gone(node)
        self.leader.peer_gone(node)

    # -- the turn

    def _has_work(self) -> bool:
        is_waiting = self._inbox or self.batcher.batches or self.waiting.woken
        return bool(is_waiting) or self.leader.has_ready() or self.combining.bundles.has_work()

    def end_turn(self) -> None:
        """Hands out answers and asks anew, until nothing is left to do; then tells the world what has become final."""
        if not self.shards.is_at_rest() or self._has_work() or self._is_due:
            self._settle()
        self.propagation.end_turn()

    def _settle(self) -> None:
        tracking, pubsub = self.server.tracking, self.server.pubsub
        self.shards.set_reports(bool(tracking.sessions or pubsub.channels or pubsub.patterns or pubsub.shard_channels))
        self._end_turn()
        announcements = []
        for final in self.shards.take_final():
            record = final.record
            origin = final.origin or self.shards.author_of(record)
            announcements.append(Announcement(record.effects, record.notices, origin, record.ts, record.request))
        self.server.feed.merge(announcements, self.shards.snapshot.ts)
        self._is_due = False
        if tracking.sessions or self.server.feed.has_unordered() or self.shards.has_unshown_notices():
            self._keep_up()
        if self.shards.snapshot.is_behind or self.shards.definitions.is_behind:
            self.server.reactor.defer(nothing)  # the next turn goes on with it

    def _keep_up(self) -> None:
        seconds = self.shards.freshness.keep_up(self.server.node.now())
        if seconds:
            self.server.timer.wake_at(self.server.now_ms + ceil(1000 * seconds))
        elif seconds is not None:
            self.server.reactor.defer(nothing)  # a shard that is led here may have to propose
        self._is_due = bool(seconds)

    def _end_turn(self) -> None:
        self.requests.end_turn()
        bundles = self.combining.bundles
        while True:
            self._hear_own()
            if bundles.has_work():
                bundles.begin()
            self.shards.end_turn()
            self.leader.turn_away(self.shards.take_voided())
            if not self.requests.take() and not self._has_work():
                return

    def _hear_own(self) -> None:
        """Hands on this node's own messages, and runs what follows from them."""
        while True:
            inbox, self._inbox = self._inbox, []
            for message in inbox:
                self.peer_message(self.shards.node, message)
            self.leader.serve_waiters()
            self.waiting.serve()
            self.batcher.flush()
            if not self._inbox:
                return

    def tick(self) -> None:
        """A heartbeat has passed."""
        self.server.oversize.look()
        self.requests.tick()
        self.combining.bundles.tick()
        self.batcher.multi_shard.begin_due()
        self.leader.tick()
        self.waiting.tick()
        if self.unknown:
            searching.look_again(self)

    def expire_keys(self) -> None:
        """Deletes keys past their deadline in the shards that are led here."""
        count = ceil(EXPIRE_KEYS_PER_TICK / len(self.shards.replicas))
        for shard, replica in self.shards.replicas.items():
            participant = replica.participant
            if participant is None or not replica.is_serving():
                continue
            due_at = participant.space.next_due()
            if due_at is None or due_at > self.server.now_ms:
                continue  # the lease is not looked at for nothing: that would count as use
            if not (replica.has_lease() or replica.reads_by_quorum):
                continue
            for database in participant.space.by_id:
                if not database.expires and not database.hash_deadlines.by_name:
                    continue
                due = database.take_due(self.server.now_ms, count)
                due += database.take_due_hashes(self.server.now_ms, count)
                names = [(database.id, key) for key in due]
                if names:
                    part = Part(wire_encode(Expire(names)), locks_on(names, is_exclusive=True))
                    self.shards.submit_own(shard, part)

    def session_closed(self, session: Session) -> None:
        self.waiting.forget(session)
        self.pipelines.session_closed(session)
        self.batcher.session_closed(session)
        self.requests.session_closed(session)
