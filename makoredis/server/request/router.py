"""Sends each request to the place where it runs, and answers its client when the result is final.

`paths` chooses the place: one shard's leader, on this node or another; several leaders, through the scheduler; the
leader of the metadata group, which replicates users and functions; or this node's own replicas, for a READONLY client.
The choice depends on the commands and the session, never on how the commands arrived.

If nothing of a request has run, for example because its keys have moved, it is routed again. It then gets a new id,
because a leader may have logged the refusal under the old one. Every request ends in `Router.finish`.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from makoredis.base.ids import NodeId
from makoredis.cluster.net.batch_messages import BatchAnswered, BatchRecorded, Stop
from makoredis.cluster.node import Node
from makoredis.cluster.topology import shard_set
from makoredis.cluster.transactions.tickets import ANY_ATTEMPT, Logged, Ticket
from makoredis.server.crossshard.loan import Loan
from makoredis.server.crossshard.member import Group, Member
from makoredis.server.crossshard.scheduler import Scheduler
from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.execute.limits import COMMANDS_MAX, KEPT_REPLY_BYTES_MAX
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.lookup.reach import BLOCKING, EXEC, SCRIPT, SELECT, UNWATCH, WATCH
from makoredis.server.lookup.routes import NO_REPLY, Route
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.accounts import Accounts
from makoredis.server.request.homes import Homes
from makoredis.server.request.in_flight import PATIENCE_SECONDS, Requests
from makoredis.server.request.long_replies import LongReplies
from makoredis.server.request.metadata import Metadata
from makoredis.server.request.paths import Facts, after, choose
from makoredis.server.request.tries import awaits_tries
from makoredis.server.sessions.client_request import Asides, ClientRequest, Errand, State
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import SENDING
from makoredis.server.sessions.modes import ReplyMode
from makoredis.server.sessions.request import AT_SHARDS, BATCH, FETCH, METADATA, REFUSAL, SNAPSHOT
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.outage import UNKNOWN_OUTCOME
from makoredis.txn.coordinator.attempt import Finished, Verdict
from makoredis.txn.messages import Part
from makoredis.txn.shard.output import Reply
from makoredis.txn.shard.slot_routing import decode_moved, is_moved
from resp.decode import end_of_reply
from resp.encode import encode
from resp.replies import OK, Error

REDIRECTIONS_MAX: Final = 3
"""A request whose keys have moved is routed again at once this many times in a row. Then it waits for the next tick."""

_ON_CONNECTION: Final = SELECT | WATCH | UNWATCH


class Router:
    """Routes the requests of this node's clients, and turns their results into replies."""

    def __init__(
        self,
        node: Node,
        clients: ClientTable,
        conditions: Conditions,
        tracking: TrackingTable,
        accounts: Accounts,
        leader: Leader,
        snapshot: SnapshotReads,
        scheduler: Scheduler,
        requests: Requests,
        metadata: Metadata,
        long_replies: LongReplies,
    ) -> None:
        self.node = node
        self.clients = clients
        self.conditions = conditions
        self.tracking = tracking
        self.accounts = accounts
        self.leader = leader
        self.snapshot = snapshot
        self.scheduler = scheduler
        self.requests = requests
        self.metadata = metadata
        self.long_replies = long_replies
        self.shards = node.shards
        self.slots = node.shards.slots
        self.authority = node.shards.authority
        self.scripting = leader.handlers.scripting
        self.homes = Homes(node, scheduler.home_last)
        self.facts = Facts(node, conditions, snapshot, self.homes)
        self.hold: Callable[[Session], bool] | None = None
        """A hook for when values may be on disk only. It returns whether a READONLY session's request has to wait for a
        disk read. `resume` ends that wait."""
        self._now = 0.0
        """One reading of the clock that all replies share while a set of results is handed out, to save a reading for
        each; 0 at other times."""

    # -- routing

    def start(self, session: Session, least: int = BATCH) -> None:
        """Routes a session's request to where it runs. `least` is the cheapest path (`paths`) that it may take. The
        default lets it join its leader's batch; a retry passes a costlier one, such as locking or fetching its keys."""
        request = session.request
        request.limit_replies(session.reply_limit(self.conditions.reply_limit.step_bytes_max))
        self._begin(session, least)
        if (request.kinds & SCRIPT or len(request.watches) > 0) and not self.slots.table.sole_shard:
            self.homes.note(request.names())

    def start_command(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Starts a request that consists of one command, which MONITOR has already been shown."""
        session.request.take_shown(route, argv)
        self.start(session)

    def _begin(self, session: Session, least: int) -> None:
        """Gives a request a new id and routes it, unless it first waits for values from the disk."""
        request, hold = session.request, self.hold
        self.requests.begin(session)
        if request.authority != self.authority.valid and not self.requests.rechecks.renew(session):
            self._withhold(session, partial(self._begin, session, least))
            return
        if request.kinds & SCRIPT and not self.slots.table.sole_shard:
            request.draw_seed(self.node.rng)
        if session.reads_here and hold is not None and not request.kinds & BLOCKING and hold(session):
            request.take_path(SNAPSHOT, least)
            request.schedule()
        else:
            self._route(session, least)

    def resume(self, session: Session, sequence: int) -> None:
        """Routes a request that has waited for values from the disk, if its client still waits for it."""
        if session.request.state is State.SCHEDULED and session.request.sequence == sequence:
            session.request.take_back()
            is_current = session.request.authority == self.authority.valid
            (self._route if is_current else self._begin)(session, session.request.least)

    def _withhold(self, session: Session, again: Callable[[], None]) -> None:
        """Deals with a request that has not run, and that fails its new check after users or settings have changed.

        A request that was joined from a pipeline returns to the client's input, where its commands are checked one by
        one. Any other request gets an error if its user has lost the right, or else waits until CLIENT PAUSE ends. It
        cannot return, because MONITOR has shown it and its CLIENT REPLY SKIP is used up. `again` starts the request
        over.
        """
        request = session.request
        if self.authority.is_behind():
            self.retry_later(session, again)
        elif request.then is None and len(request.routes) > 0 and not request.is_shown:
            session.hand_back(0, is_lasting=False)
            request.clear()
            session.release_pushes()
            self.clients.release(session)
        elif (refusal := self.requests.rechecks.refusal(session)) is not None:
            self.requests.refuse(session, refusal)
        else:
            self.await_pause(session, again)
            if session.wait.job is not None:
                session.wait.job.on_pause()

    def _repeat_operation(self, session: Session, again: Callable[[], None]) -> None:
        """Repeats the work that a command such as FLUSHALL or KEYS asks of the leaders. A shard has refused that work
        because this node's users or settings were outdated. So the command is checked again, and is withheld if it
        fails."""
        self.requests.begin(session)
        if self.requests.rechecks.renew(session):
            again()
        else:
            self._withhold(session, partial(self._repeat_operation, session, again))

    def _route(self, session: Session, least: int) -> None:
        """Chooses where a request runs, such as at one leader, across shards or on this node's replicas, and sends it
        there. Commands at its end that cannot run the same way return to the client's input."""
        request = session.request
        path, shard, count = choose(session, least, self.facts)
        while count < len(request.routes):
            # The writes behind a READONLY session's first reads stay one request.
            session.hand_back(count, is_lasting=path != SNAPSHOT or not request.is_write)
            path, shard, count = choose(session, least, self.facts)
        request.take_path(path, least)
        if path == METADATA:
            self.metadata.run(session)
            return
        if path == REFUSAL:
            self._refuse(session)
            return
        if session.tracking is not None and request.owes_reads():
            self.tracking.asks_request(session)
        if path == SNAPSHOT:
            self.snapshot.read(shard, request)
            self.note_ts(session, self.shards.snapshot.ts)
            self.requests.end(session)
        elif path in (AT_SHARDS, FETCH):
            self.scheduler.add(session)
        else:
            self.requests.queue(session, shard)

    def _refuse(self, session: Session) -> None:
        """Answers a request of one command with an error, in place of running it."""
        request = session.request
        error = self.facts.refusal(session, request.routes[0], request.commands[0])
        assert error is not None
        self.requests.refuse(session, error)

    def coordinate(
        self,
        session: Session,
        parts: Mapping[int, Part],
        then: Callable[[Finished], None],
        again: Callable[[], None],
        *,
        is_read_only: bool,
    ) -> None:
        """Runs the shards' parts of a command without keys, such as FLUSHALL or KEYS, as one transaction while the
        client waits. `then` gets the result. `again` is called to start over, as when keys have moved to another
        shard."""
        self.requests.begin(session)
        if session.awaits_fence(parts):
            self.retry_later(session, again)
            return
        session.request.schedule()
        session.request.set_errand(None, Errand(then, again))
        ticket = Ticket(self.shards.node, self.shards.incarnation, session.id, session.request.sequence, 0)
        self.scheduler.coordinate(ticket, parts, session, is_read_only=is_read_only)

    # -- the one completion

    def finish(self, session: Session, ts: int) -> None:
        """Completes a request whose result is final as of timestamp `ts`. Sends its replies, or routes it again if
        nothing ran."""
        request = session.request
        request.finish(ts)
        is_void = not request.count and request.blocked_on is None and len(request.routes) > 0
        if is_void and request.part is None:
            if request.stop == Stop.INDEXING and session.closing_reason is None:
                session.wait.restart()
                self.retry_later(session, partial(self._start_again, session))
            else:
                self._start_again(session)
            return
        if request.notes is not None or request.then is not None:
            session.wait.restart()
        if len(request.replies) > KEPT_REPLY_BYTES_MAX and request.is_write and request.blocked_on is None:
            for local in self.shards.snapshot.local.values():  # this request is never sent again
                local.requests.drop_reply(self.shards.incarnation, session.id, request.sequence)
        if ts > session.seen_ts or session.tracking is not None:
            self.note_ts(session, ts)
        if request.observe is not None:
            request.observe(self.node.now() - session.wait.began)
        if request.notes is not None and (self.metadata.follows_up(session) or awaits_tries(self.requests, session)):
            return
        if request.then is not None and request.hand_over():
            return
        replies, count = request.replies, request.count
        if not request.is_refused():
            self.accounts.count_request(session, 0, count)
        if request.kinds & (_ON_CONNECTION | EXEC | SCRIPT) or len(self.conditions.monitors.sessions) > 0:
            self._follow(session)
        if count < len(request.commands):
            session.hand_back(count)
        if count:
            session.judge_answers(len(replies), count, COMMANDS_MAX)
        if request.asides is not None:
            replies = self._run_asides(session, request.asides)
        notes = request.notes
        if notes is not None and len(notes.long_ranges) > 0:
            self.long_replies.begin(session, replies, notes.long_ranges)
        else:
            self.clients.reply(session, replies, self._now)

    def _run_asides(self, session: Session, asides: Asides) -> bytes:
        """Runs the commands of a pipeline that were not sent to a leader with the rest, such as CLIENT REPLY, which
        concerns only the connection. Call it when the rest has been answered.

        Returns all replies in the order of the client's commands, without those that CLIENT REPLY has switched off.
        """
        wanted, replies = list[bytes](), session.request.replies
        left, start = len(asides), 0
        for at in range(session.request.count):
            for route, argv in asides.get(at, []):
                reply = OK if route.kind == WATCH else self.leader.handlers.call_own(session, route, argv)
                self.accounts.count(session, route, argv, 0)
                if reply is not NO_REPLY and not session.is_quiet():
                    wanted.append(encode(reply, session.protocol))
                session.end_command()
            left -= at in asides
            if not left and session.reply_mode is ReplyMode.ON:
                wanted.append(replies[start:])
                break
            end = end_of_reply(replies, start)
            if not session.is_quiet():
                wanted.append(replies[start:end])
            start = end
            session.end_command()
        if session.tracking is not None:
            session.tracking.end_caching()
        session.wait.unmute()
        return b"".join(wanted)

    def note_ts(self, session: Session, ts: int) -> None:
        """Records that a session has seen the data as of `ts`, so that its later reads are never older."""
        request = session.request
        session.see(ts)
        if session.tracking is not None:
            if request.attempt > 1 and request.is_write:  # a result from the deduplication table is older than `ts`
                self.tracking.tell(session, session.tracking.reading)
            self.tracking.answered(session, ts)

    def _follow(self, session: Session) -> None:
        """Applies the answered SELECT, WATCH, UNWATCH and EXEC commands to the session, and shows all commands to
        MONITOR."""
        request = session.request
        monitors, notes = self.conditions.monitors, request.notes
        is_shown = not monitors.sessions or request.is_shown
        if is_shown and not request.kinds & _ON_CONNECTION and not request.watches and session.tracking is None:
            return
        for at in range(request.count):
            for route, argv in [] if is_shown or request.asides is None else request.asides.get(at, []):
                monitors.feed(session, route.row, argv)
            route, argv = request.routes[at], request.commands[at]
            if route.kind == SELECT:
                session.select(request.context_at(at + 1)[0])
            elif route.kind & (EXEC | UNWATCH):
                session.unwatch()
            elif route.kind == WATCH and request.stop != Stop.FAILED:
                for name in [(session.database, key) for key in argv[1:]]:
                    is_dirty = notes is not None and name in notes.dirty
                    session.watch(name, 0 if is_dirty else request.result_ts)
            if not is_shown:
                monitors.feed(session, route.row, argv)
        if session.tracking is not None and request.is_noted and len(request.routes) == 1 and request.kinds & SCRIPT:
            self.tracking.script_ended(session)

    def _start_again(self, session: Session) -> None:
        """Routes a request again that came back without having run. The reason decides how it runs now, for example
        across shards if its script has needed another shard's key."""
        request = session.request
        if session.closing_reason is not None:
            self.clients.end(session, session.closing_reason)
            return
        if request.routes[0].kind == WATCH and not self.slots.table.shard_of_all(request.commands[0][1:]):
            self._watch_again(session)
            return
        least, count = after(request, request.path, request.stop, request.least, self.facts)
        session.hand_back(count)
        self._begin(session, least)

    def _watch_again(self, session: Session) -> None:
        """Restarts a WATCH whose keys have been moved apart since it was routed, so that it now asks each of their
        shards (`transactions`)."""
        session.request.set_replies(b"", 0)
        if not session.request.hand_over():
            session.hand_back(0)
            self.clients.reply(session, b"")

    # -- results

    def has_work(self) -> bool:
        requests, leader = self.requests, self.leader
        if len(requests.queued) > 0 or len(requests.ended) > 0 or len(leader.final) > 0:
            return True
        return self.shards.has_results() or self.scheduler.has_work() or leader.has_ready()

    def end_turn(self) -> None:
        """Sends this turn's requests and hands out results, until nothing is left to do."""
        shards, requests = self.shards, self.requests
        if len(self.clients.closing) > 0:
            self._recall_closing()
        if requests.queued:
            requests.flush()
        shards.gather(self.node.now)
        while True:
            if self.leader.has_ready():
                self.leader.serve_waiters()
            self.scheduler.begin()
            if not shards.is_at_rest():
                shards.end_turn()
                requests.follow_leaders()
            self._take_results()
            if not self.has_work() and not shards.coordinator.has_output():
                return
            requests.flush()

    def _recall_closing(self) -> None:
        """Closes at once each closing session whose cross-shard request has not taken effect and can still be dropped,
        so that it takes no effect after the close. The other closing sessions wait for their results."""
        closing = self.clients.closing
        closing[:] = [each for each in closing if each.closed_reason is None]
        scheduled = [each for each in closing if each.request.state is State.SCHEDULED]
        for session in self.scheduler.undecided(scheduled) if scheduled else []:
            self.clients.end(session, "closed")

    def _take_results(self) -> None:
        leader, requests, scheduler, shards = self.leader, self.requests, self.scheduler, self.shards
        has_others = shards.has_results() or len(requests.ended) > 0 or len(scheduler.ended) > 0
        if not leader.final and not has_others:
            return
        self._now = self.node.now()
        batches, leader.final = leader.final, []
        for batch in batches:
            self._take_batch(batch)
        if has_others:
            self._take_from_shards()
            members, scheduler.ended = scheduler.ended, []
            for member in members:
                self._take_member(member)
            ended, requests.ended = requests.ended, []
            for session in ended:
                if session.request.state is State.ENDED:
                    self.finish(session, 0)
        self._now = 0.0

    def _take_batch(self, batch: Batch) -> None:
        """Finishes the requests of a batch that this node's own leader has made final."""
        for request in batch.requests:
            if request.batch is not batch:
                continue
            request.set_batch(None)
            if isinstance(request, ClientRequest):
                if request.session is not None:
                    self.finish(request.session, batch.ts)
            elif session := self.requests.find(batch.incarnation, request.id, request.sequence, request.attempt):
                session.request.take_from(request)
                self.finish(session, batch.ts)

    def batch_answered(self, sender: NodeId, message: BatchAnswered) -> None:
        """Finishes the requests whose final results a leader on another node has sent."""
        incarnation, ts, results = message.incarnation, message.ts, message.results
        sequences, attempts = message.sequences, message.attempts
        self._now = self.node.now()
        for at, id in enumerate(message.sessions):
            session = self.requests.find(incarnation, id, sequences[at], attempts[at])
            if session is not None:
                session.request.take(results[at])
                self.finish(session, ts)
        self._now = 0.0

    def batch_recorded(self, sender: NodeId, vote: BatchRecorded) -> None:
        """Counts a replica's vote that it has recorded requests on the *fast path*, where they go to all replicas at
        once to save a round trip. Finishes the requests that now have enough votes."""
        for at, id in enumerate(vote.sessions):
            session = self.requests.find(vote.incarnation, id, vote.sequences[at], 1)
            outcome = None if session is None else self.requests.fast_path.count(session, sender, vote, at)
            if session is not None and outcome is not None:
                session.request.take(outcome[0])
                self.finish(session, outcome[1])

    def _take_from_shards(self) -> None:
        shards = self.shards
        self.leader.turn_away(shards.take_voided())
        for result in shards.take_results():
            if isinstance(result, Logged):  # this node's replica has them before their leader knows they are final
                answers = result.answers
                for id, sequence, reply in zip(answers.sessions, answers.sequences, answers.replies):
                    ticket = Ticket(shards.node, answers.incarnation, id, sequence, ANY_ATTEMPT)
                    self._take(Reply(ticket, reply, result.ts))
            elif isinstance(result, Finished) and isinstance(result.ticket, Group):
                self.scheduler.finished(result.ticket, result)
            elif isinstance(result, Finished) and isinstance(result.ticket, Loan):
                self.scheduler.home_last.finished(result.ticket, result)
            else:
                self._take(result)
        for ticket in shards.take_turned():
            session = self.requests.find(ticket.incarnation, ticket.session, ticket.sequence, ticket.attempt)
            if session is None:
                self.requests.fences.note_response(ticket, is_answered=False)
            elif session.request.state is not State.QUEUED:
                self.requests.turned_away(session)

    def _take(self, result: Reply | Finished) -> None:
        """Hands a result that did not come in a batch to its session. That answers the client, routes the request
        again, or continues the command that had asked the leaders for something, such as KEYS."""
        ticket = result.ticket
        assert isinstance(ticket, Ticket)
        session = self.requests.find(ticket.incarnation, ticket.session, ticket.sequence, ticket.attempt)
        if session is None:
            self.requests.fences.note_response(ticket, is_answered=True)
            return
        errand = session.request.errand
        if isinstance(result, Finished) and result.verdict is not Verdict.DONE:
            self._settle(session, result.verdict, result.results)
        elif isinstance(result, Reply) and is_moved(result.results):
            self._send_on(session, {session.request.shard: result.results})
        elif errand is None:
            assert isinstance(result, Reply)
            session.request.take_encoded(result.results)
            self.finish(session, result.ts)
        else:
            if isinstance(result, Finished) or session.request.shard != shard_set.METADATA:
                self.note_ts(session, result.ts)
            session.request.take_back()
            session.wait.restart()
            errand.then(result)

    def _take_member(self, member: Member) -> None:
        if member.is_live() and member.verdict is Verdict.DONE:
            member.session.request.take_from(member.request)
            self.finish(member.session, member.ts)
        elif member.is_live():
            self._settle(member.session, member.verdict, {})

    def _settle(self, session: Session, verdict: Verdict, results: Mapping[int, bytes]) -> None:
        """Handles a request whose cross-shard transaction is not known to have committed.

        It is retried if its keys have moved, or it was checked against outdated users, functions or settings. Otherwise
        it fails, with an error that says whether it may have run.
        """
        if verdict is Verdict.MOVED:
            self._send_on(session, results)
            return
        if verdict is Verdict.OUTDATED:
            self._renew(session)
            return
        leaderless = [str(shard) for shard in self.slots.shards if not self.shards.leaders.of(shard)[0]]
        reason = f"no leader was elected in time for shard {', '.join(leaderless)}"
        reason = reason if leaderless else "the shards' leaders did not agree in time"
        not_done = Error(f"CLUSTERDOWN {reason}; the command was not executed".encode())
        self.requests.fail(session, UNKNOWN_OUTCOME if verdict is Verdict.UNKNOWN else not_done)

    def _renew(self, session: Session) -> None:
        """Repeats a transaction that a shard has refused because this node had checked it against an outdated version
        of the users, functions or settings. Waits until this node has a newer version."""
        errand = session.request.take_back()
        again: Callable[[], None] = partial(self._start_again, session)
        if errand is not None:
            again = partial(self._repeat_operation, session, errand.again)
        if session.request.authority < self.authority.valid:
            again()
        else:
            self.retry_later(session, again)

    def _send_on(self, session: Session, results: Mapping[int, bytes]) -> None:
        """Routes a request again whose keys have moved to another shard, after updating the slot table from the shards'
        responses. Nothing of the request has run."""
        errand = session.request.take_back()
        session.request.note_redirection()
        for shard, moved in results.items():
            self.slots.follow_redirection(shard, decode_moved(moved))
        again: Callable[[], None] = partial(self._start_again, session) if errand is None else errand.again
        if session.request.redirections <= REDIRECTIONS_MAX:
            again()
        else:
            self.retry_later(session, again)

    # -- held requests

    def retry_later(self, session: Session, again: Callable[[], None]) -> None:
        """Suspends a request until the next tick, which calls `again` unless the client has left."""
        self.clients.waits.suspend(session, Wait.RETRY, again)

    def await_pause(self, session: Session, again: Callable[[], None]) -> None:
        """Suspends a request that has not run until CLIENT PAUSE ends. Then `again` is called, unless the client has
        left."""
        is_paused = self.conditions.is_paused() and session.closing_reason is None
        self.clients.waits.suspend(session, Wait.PAUSE if is_paused else Wait.RETRY, again)
        if session.request.before is None:  # else its block may have subscribed, and EXEC's reply goes first
            session.release_pushes()
        self.clients.resume(session)  # the reactor closes it if its input has ended

    def time_out_held(self, session: Session) -> None:
        """Answers a suspended request with a timeout error."""
        self.clients.waits.unsuspend(session)
        session.request.begin()  # no leader has it
        self.requests.time_out(session, session.request.count > 0)

    def _retry(self, session: Session) -> None:
        """Restarts a suspended request. If a part of it has taken effect, it is completed even for a client that is
        gone."""
        has_effect = session.request.count > 0
        if not has_effect and session.closing_reason is not None:
            self.clients.end(session, session.closing_reason)
        elif not has_effect and self._is_abandoned(session):
            session.connection.backlog.clear()
            self.time_out_held(session)
        else:
            self.clients.waits.unsuspend(session)()

    def _is_abandoned(self, session: Session) -> bool:
        """Returns whether a request can be dropped. Its client must have closed its end of the connection. And the
        request must either be a blocking command that has waited, or have had no result for `PATIENCE_SECONDS`."""
        if session.connection.peer is SENDING:
            return False
        job = session.wait.job
        return (job is not None and job.has_waited()) or self.node.now() - session.wait.since > PATIENCE_SECONDS

    def is_waiting(self) -> bool:
        """Whether any request waits for a retry or a timeout, so that the timer has to keep ticking."""
        is_held = self.clients.waits.count(Wait.RETRY) > 0 or len(self.scheduler.behind_indexes) > 0
        return is_held or self.requests.is_asking() or self.scheduler.home_last.has_guests()

    def tick(self) -> None:
        held = self.clients.waits.row(Wait.RETRY)
        self.requests.stalls.look(held, self.node.now())
        for session in held:
            if session.wait.reason is Wait.RETRY:
                self._retry(session)
        for session in self.requests.tick():
            self._send_on(session, {})
        self.scheduler.tick()
        if self.requests.fences.take_change():
            self.scheduler.pass_fences()
        self.requests.fast_path.tick()
        self.leader.tick()
