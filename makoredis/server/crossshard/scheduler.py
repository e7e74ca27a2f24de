"""Starts the cross-shard transactions of this node's clients at the coordinator, and takes their outcomes.

A request whose commands each stay in one shard executes at the shards (`at_shards`). Any other has the shards lock its
keys and send their values, and runs on this node (`fetching`). To save messages, the requests of several clients share
one transaction: they are *members* of a *group*. The module `contention` forms the groups, and `window` limits how many
are in flight.

* A group of several clients has a single attempt. If that fails, nothing has happened, and they are grouped again.
* If a shard refuses its part, for a full disk for example, the members fetch instead. Then only the writes get errors.
* A script may compute a key's name from a value, and so touch a key that was not fetched. The run is then discarded and
  the group *grows*: a new group with that key too takes over the locks, so the next run computes the same name.
* If some members' watches fail at the shards, those are answered, and a group of the others takes over the locks.
"""

from collections.abc import Callable, Collection, Hashable, Mapping
from functools import partial
from typing import Final

from makoredis.base.marks import rare_branch
from makoredis.cluster.net.batch_messages import Stop
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.server.crossshard.at_shards import Division, is_independent_request, place, uses_time
from makoredis.server.crossshard.contention import Contention
from makoredis.server.crossshard.fetching import Fetching
from makoredis.server.crossshard.home_last import HomeLast
from makoredis.server.crossshard.member import NAMES_MAX, Group, Member
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.window import Entry, Window
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.execute.leader import Leader
from makoredis.server.lookup.keys import Name
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.request import FETCH, NO_NANOS
from makoredis.server.sessions.session import Session
from makoredis.txn.coordinator.attempt import Finished, Plan, Verdict
from makoredis.txn.messages import Part, TransactionId, WatchedKey
from makoredis.txn.shard.slot_routing import decode_moved

SECONDS_MAX = 0.04
"""When this node has spent this many seconds running a group commit's requests on fetched values, the remaining
requests go to a later group."""
GROWTHS_MAX: Final = 3
"""A group commit that finds it needs more keys, or whose WATCH fails for some requests, is replaced by a new one that
takes over its locks. That happens at most this many times in a row, because other transactions wait for the locks."""
PIPELINE_NAMES_MAX: Final = 2000
"""If a pipeline that runs on fetched values turns out to need more keys than this, it is split into smaller
requests."""
NAMES_PER_TURN: Final = 500
"""A request that has touched keys which were not fetched has to run again. With more keys than this, that run waits for
the next turn of the event loop, so that other clients are served in between."""

Effects = dict[int, list[Effect]] | None
"""By shard, the effects that it has to commit; None if the transaction is to be aborted (`Combine`)."""


class Operation(Entry):
    """An internal transaction on whole shards, such as a change of their slots, that has not begun yet. It waits in a
    queue (`Window`), because only a limited number of cross-shard transactions may run at once."""

    def __init__(
        self, ticket: Hashable, parts: Mapping[int, Part], session: Session, is_read_only: bool, set_version: int
    ) -> None:
        self.ticket = ticket
        self.parts = parts
        self.session = session
        self.sequence = session.request.sequence
        self.is_read_only = is_read_only
        self.set_version = set_version

    def is_live(self) -> bool:
        return self.session.request.state is State.SCHEDULED and self.session.request.sequence == self.sequence

    def shards(self) -> Collection[int]:
        return self.parts if self.is_live() else ()


class Scheduler:
    """Schedules those requests of this node's clients that no single leader can run."""

    def __init__(self, node: Node, clients: ClientTable, leader: Leader, fetching: Fetching) -> None:
        self.node = node
        self.clients = clients
        self.scripting = fetching.scripting
        self.fetching = fetching
        self.shards = node.shards
        self.coordinator = node.shards.coordinator
        self.window = Window(self.coordinator)
        self.contention = Contention(node, self.window)
        self.home_last = HomeLast(leader, fetching)
        self.ended: list[Member] = []
        """The requests whose cross-shard transactions have ended, each with its outcome and any result. The router
        takes them and answers their clients."""
        self.committed_groups = 0
        self.committed_requests = 0
        """The number of requests that have committed as part of a group commit."""
        self._divisions: dict[Group, Division] = {}
        self._behind_fences: list[Member] = []
        self.behind_indexes: list[Member] = []
        """The searches that found an index still being built. They start again at the next tick."""
        self._begun: dict[Group, None] = {}
        """The groups of requests whose transactions the coordinator is running, until their outcomes are taken."""
        self._operations: set[Operation] = set()
        """The transactions of commands without keys, such as FLUSHALL or KEYS, that wait to begin because too many
        cross-shard transactions are in flight."""

    # -- arriving

    def add(self, session: Session) -> None:
        """Schedules a session's request that needs several shards. Either each shard runs its own commands (the path
        AT_SHARDS), or this node fetches the values and runs all commands itself (FETCH)."""
        member = Member(session)
        if session.request.path == FETCH:
            self.fetching.survey(member)
        else:
            place(member, self.shards.slots.table)
        session.request.schedule()
        member.since_us = self._as_us(session.wait.since)
        self._start(member)

    def coordinate(self, ticket: Hashable, parts: Mapping[int, Part], session: Session, *, is_read_only: bool) -> None:
        """Schedules the transaction of a command without keys, such as FLUSHALL or KEYS, given each shard's part. It is
        never shared with other clients, and its outcome goes to the router under `ticket`."""
        operation = Operation(ticket, parts, session, is_read_only, self.shards.knowledge.set_version)
        self._operations.add(operation)
        self.window.add(operation)

    def _begin_operation(self, operation: Operation) -> None:
        self._operations.remove(operation)
        if operation.is_live():
            self.coordinator.begin(
                operation.ticket,
                operation.parts,
                is_read_only=operation.is_read_only,
                author=operation.session.id,
                since_us=self._as_us(operation.session.wait.since),
                set_version=operation.set_version,
                authority=operation.session.request.authority,
            )

    def _as_us(self, at: float) -> int:
        """Converts a past reading of the node's clock to the coordinator's clock, in microseconds."""
        return self.coordinator.now_us - int(1e6 * (self.shards.turn_began - at))

    def _start(self, member: Member) -> None:
        """Queues a cross-shard request for a transaction, for the first time or again with keys that its last run
        lacked. Two kinds of request need no transaction and run here at once: one without keys, and a read that this
        node's own replicas can answer."""
        if not member.is_live():
            return
        if member.needs is not None and not self.fetching.needs_shards(member):
            self._ran(member)
            return
        self._enter(member)

    def _enter(self, member: Member) -> None:
        if len(member.session.unfenced) > 0 and member.session.awaits_fence(member.divided):
            self._behind_fences.append(member)
            return
        member.may_join, member.setbacks = member.can_share(), 0
        self.contention.add(member)

    def has_work(self) -> bool:
        is_waiting = self.contention.has_work() or self.window.has_work()
        return len(self.ended) > 0 or is_waiting or self.home_last.has_work()

    def tick(self) -> None:
        self.contention.tick()
        members, self.behind_indexes = self.behind_indexes, []
        for member in members:
            self._start(member)

    def pass_fences(self) -> None:
        """Starts the requests that were held back behind a timed-out write of the same client, once that write can no
        longer take effect after them. The others go on waiting."""
        members, self._behind_fences = self._behind_fences, []
        for member in members:
            if member.is_live():
                self._enter(member)

    def postpone(self, delays_us: dict[int, int]) -> None:
        """Extends the transactions' timeouts by time that must not count against them, as when a leader reports
        progress on a long command. `delays_us` has that time by session id. A shared transaction gets the longest of
        its clients'."""

        def delay_us(plan: Plan) -> int:
            ticket = plan.ticket
            ids = [member.session.id for member in ticket.members] if isinstance(ticket, Group) else [plan.author]
            return max([delays_us.get(id, 0) for id in ids], default=0)

        self.coordinator.postpone(delay_us)

    def give_up(self, overdue: list[Session], end: Callable[[Session, bool], None]) -> None:
        """Calls `end` for timed-out requests, with whether they may have taken effect. It does so for a request whose
        transaction has not begun, and for one in a group commit that only reads or is already committed.

        The others end soon by themselves. The coordinator times out a transaction of a single request at the same
        moment, and a group commit has only one attempt.
        """
        if not overdue:
            return
        begun = {each.session: (each, group) for group in self._begun for each in group.members if each.is_live()}
        decided = self.coordinator.decided_tickets()
        queued = {each.session for each in self._operations if each.is_live()}
        for session in overdue:
            if session in begun:
                member, group = begun[session]
                member.is_overdue = True
                if group.is_shared and (group.is_read_only or group in decided):
                    end(session, not group.is_read_only)
            elif session.request.errand is None or session in queued:
                end(session, False)

    def undecided(self, sessions: list[Session]) -> list[Session]:
        """Returns those of these sessions whose requests certainly have no effect if the sessions end now."""
        plans = [each.plan for each in self.coordinator.in_flight() if not each.may_have_written()]
        own = {plan.ticket for plan in plans if not plan.is_independent}  # only these still have to pass `_combine`
        bound = [each for group in self._begun if group.is_shared or group not in own for each in group.members]
        kept = {each.session for each in (*bound, *self.ended) if each.is_live()}
        return [each for each in sessions if each not in kept and each.request.errand is None]

    # -- one group

    def begin(self) -> None:
        """Begins waiting cross-shard transactions, as far as the limits on those in flight allow: groups of requests,
        internal operations, and requests that borrow other shards' keys."""
        if self.home_last.has_work() or self.home_last.has_guests():
            self.home_last.begin()
        if self.contention.has_work() or self.shards.is_round_delayed:
            self.contention.queue_rounds()
        while (entry := self.window.take()) is not None:
            if isinstance(entry, Operation):
                self._begin_operation(entry)
                continue
            for group in self.contention.groups_of(entry):
                self._prepare(group, None)

    def _prepare(self, group: Group, replaces: TransactionId | None) -> None:
        first, is_alone, is_independent = group.members[0], not group.is_shared, False
        if group.is_fetched:
            group.is_read_only = group.is_read_only and not first.own_needs().is_escalated
            group.runs_unlocked = self.fetching.runs_unlocked(first)
            parts = self.fetching.parts(group)
        else:
            division = self._divisions[group] = Division(group, is_notifying=self._is_notifying())
            is_independent = is_independent_request(first.request)
            parts = division.parts(self.scripting, self.scripting.clock.now_ms, is_independent=is_independent)
        self._begun[group], group.leaders_version = None, self.shards.leaders.version()
        self.coordinator.begin(
            group,
            parts,
            is_read_only=group.is_read_only,
            combine=None if group.runs_unlocked else partial(self._combine, group),
            is_tentative=group.is_shared,
            is_independent=is_independent,
            is_mixed=group.is_mixed,
            replaces=replaces,
            is_large=is_alone and group.is_fetched and self.fetching.is_large(first),
            since_us=self._as_us(first.session.wait.since) if is_alone else 0,
            author=first.session.id if is_alone else 0,
            blocked=first.blocked_shards() if is_alone else (),
            uses_time=not group.is_fetched and (group.is_read_only or not is_independent) and uses_time(group),
            wants_exposed=group.is_shared and not first.is_roaming,
            avoids_exposed=len(group.members) > 1 and not self.contention.is_exposed(group),
            set_version=None if first.needs is None else first.needs.set_version,
            authority=min([member.authority for member in group.members]),
        )

    def _is_notifying(self) -> bool:
        return self.scripting.conditions.config.data.notify_events != 0

    def _combine(self, group: Group, results: Mapping[int, bytes]) -> Effects:
        """Decides a group commit or a single request's transaction once all shards have voted. If values were fetched,
        the requests run on them here. Returns the effects to commit, or None to abort."""
        self.contention.has_votes(group)
        if not group.is_shared and not group.members[0].is_live():
            return None
        if not group.is_fetched:
            return self._count_votes(group, results)
        if not group.is_shared and self._has_run_out(group.members[0]):
            group.members[0].is_overdue = True
            return None
        return self.fetching.combine(group, results, self.coordinator.combined_ts(), partial(self._run, group))

    def _has_run_out(self, member: Member) -> bool:
        """Returns whether a request has spent its whole timeout on runs that were discarded because they touched keys
        that were not fetched. Its ordinary deadline does not count that time."""
        return 1e6 * member.own_needs().seconds >= self.coordinator.timeouts.give_up_after_us

    def _count_votes(self, group: Group, results: Mapping[int, bytes]) -> Effects:
        """Decides a transaction whose commands the shards have run under locks. Returns {} to commit it. Returns None
        to abort if a shard votes no, a WATCH fails, or a pipeline would overtake a blocked client that it wakes."""
        division = self._divisions[group]
        if not division.take_votes(results):
            self._fetch_instead(group)
            return None
        if len(division.changed) > 0:
            self._fail_watches(group, division.changed)
            return None
        if len(division.postponed) > 0:
            rare_branch("watch: a block waits for the next group")
            postponed = set(division.postponed)
            group.members = [each for each in group.members if each not in postponed]
            self.contention.put_back(division.postponed)
        overtakers = division.overtakers()
        for member in overtakers:
            group.members.remove(member)
            self._split(member)
        group.may_repeat = bool(overtakers)
        return None if overtakers else {}

    def _fail_watches(self, group: Group, changed: set[WatchedKey]) -> None:
        """Answers the requests of a group commit whose watched keys have changed. The others go on as a new group that
        takes over the locks, so that no write can fail their WATCH in between."""
        members, group.members, group.may_repeat = group.members, [], True
        for member in members:
            if changed.isdisjoint(member.request.watches):
                group.members.append(member)
            else:
                member.request.fail_watch()
                self._end(member, Verdict.DONE)
        if len(group.members) > 0 and group.growths < GROWTHS_MAX:
            rare_branch("watch: a group goes on without its failed blocks")
            self._replace(group, {name: group.owners[name] for each in group.members for name in each.names})

    def _fetch_instead(self, group: Group) -> None:
        members, group.members = group.members, []
        for member in members:
            self.fetching.survey(member)
            self.clients.defer(partial(self._start, member))

    def _run(self, group: Group, scratch: Scratch) -> None:
        """Runs a group commit's requests on this node, on the values fetched from the shards. Requests for which no
        time is left go to a later group."""
        now, missing, members = self.node.now, scratch.missing, group.members
        latest = now() + SECONDS_MAX
        for count, member in enumerate(members, 1):
            if group.is_shared and len(member.request.watches) > 0 and not scratch.watches_hold(member.request.watches):
                member.request.fail_watch()
            else:
                self.fetching.run(member, scratch)
            if count > 1 and member.request.stop == Stop.DECLINED and not member.request.count and not missing:
                count -= 1  # those before it have used up an excerpt
                self.contention.put_back(members[count:])
            elif count < len(members) and now() > latest:
                self.contention.put_back(members[count:])
            elif missing.needs_all_shards():
                for each in members[count:]:
                    self.contention.add(each)
            else:
                continue
            group.members = members[:count]
            break
        if missing and group.is_shared:
            group.may_repeat = True
            self._grow(group, missing)

    def _grow(self, group: Group, missing: Missing) -> None:
        """Replaces a group commit whose scripts have touched keys that it had not fetched by one that fetches those
        too, and takes over its locks. It does nothing if the keys are too many, one of their shards does not respond,
        or the group has been replaced too often. The requests are then grouped again without the locks."""
        more = {name: int(self.shards.slots.shard_of(name[1])) for name in missing.names}
        is_much = missing.needs_all_shards() or len(more) > NAMES_MAX
        if is_much or group.growths >= GROWTHS_MAX or not self.coordinator.liveness.hears(more.values()):
            return
        self._replace(group, group.owners | more)

    def _replace(self, group: Group, owners: dict[Name, int]) -> None:
        """Begins a new group commit on the keys in `owners`. It takes over the requests and the locks of `group`, which
        has all its votes and is about to be aborted."""
        heir = Group(group.members[0])
        heir.members, group.members = group.members, []
        heir.owners, heir.growths, heir.is_mixed = owners, group.growths + 1, group.is_mixed
        if group.rounds is not None:
            group.rounds.join(heir)
        self._prepare(heir, self.coordinator.combined)

    # -- verdicts

    def finished(self, group: Group, result: Finished) -> None:
        """Takes the coordinator's outcome for a group of requests, and answers or restarts each request."""
        del self._begun[group]
        self.contention.ended(group, is_answered=result.verdict is Verdict.DONE)
        self.contention.expose(result.exposed, result.further)
        members, verdict, division = group.members, result.verdict, self._divisions.pop(group, None)
        if verdict is Verdict.DECLINED:
            self._declined(group, result)
            return
        if verdict is Verdict.MOVED:
            for shard, moved in result.results.items():
                self.shards.slots.follow_redirection(shard, decode_moved(moved))
        elif verdict is Verdict.DONE and division is not None:
            if not division.take_votes(result.results):
                self._fetch_instead(group)  # only a read can fail here
                return
            division.answer()
        if group.is_shared and verdict in (Verdict.DONE, Verdict.UNKNOWN):
            self.committed_groups += 1
            self.committed_requests += len(members)
        for member in members:
            member.ts = result.ts
            if verdict is Verdict.WATCH_FAILED:
                member.request.fail_watch()
                self._end(member, Verdict.DONE)
            elif verdict is Verdict.DONE and member.needs is not None:
                member.needs.missing = None  # its group may have grown by that
                if group.runs_unlocked:
                    self.fetching.combine(group, result.results, result.ts, partial(self.fetching.run, member))
                self._ran(member)
            else:
                self._end(member, verdict)

    def _declined(self, group: Group, result: Finished) -> None:
        """Restarts or fails the requests of a group whose transaction was given up without any effect."""
        others: list[Member] = []
        for member in group.members:
            if member.needs is not None and member.needs.missing is not None:
                self._ran(member)
            elif member.is_overdue:
                self._end(member, Verdict.NOT_DONE)
            elif not group.is_shared:
                self._start(member)
            else:
                others.append(member)
        group.may_repeat = group.may_repeat or result.is_late or len(result.exposed) > 0
        self.contention.declined(group, others, set(result.blocked))

    def _ran(self, member: Member) -> None:
        """Ends a request that has run on fetched values. If it has touched keys that were not fetched, starts it again
        with those too."""
        missing, request = member.own_needs().missing, member.request
        if missing is None:
            self._end(member, Verdict.DONE)
            return
        self.fetching.widen(member, missing)
        if member.is_live():
            member.session.wait.restart(self.node.now())  # to find more keys is progress
            member.is_overdue = False
        if len(member.names) > PIPELINE_NAMES_MAX and request.step_end(0) < len(request.routes):
            self._split(member)
        elif missing.is_building and missing.lacks_answers:  # a job builds it, whereas runs build an ordered index
            self.behind_indexes.append(member)
        elif len(member.names) > NAMES_PER_TURN or missing.is_building:
            self.clients.defer(partial(self._start, member))
        else:
            self._start(member)

    def _split(self, member: Member) -> None:
        """Returns a pipeline that has had no effect to the router, which runs it in smaller pieces."""
        member.request.set_result(b"", 0, NO_NANOS, Stop.SPLIT)
        self._end(member, Verdict.DONE)

    def _end(self, member: Member, verdict: Verdict) -> None:
        member.verdict = verdict
        self.ended.append(member)
