"""Sends each turn's requests to their leaders, one batch per shard, and has the one rule for retries.

A session has one request in flight, so its requests take effect in order whichever shards they go to. A request is
retried under the same id when its leader, or the connection to it, changes; the shard's deduplication table makes that
safe. A transaction over several shards is retried by the scheduler.

A request whose client has closed its connection is not retried once it has waited for a leader: the client has given up
on it, and may have sent it again.
"""

from collections.abc import Callable
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.tickets import ANY_ATTEMPT
from makoredis.server.config.config import Config
from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.execute.limits import REQUEST_BYTES_MAX
from makoredis.server.execute.locality import needs_connection
from makoredis.server.execute.operations import AWAIT_TRIES, WAS_IT_EXECUTED
from makoredis.server.execute.wire import message_of
from makoredis.server.lookup.keys import Name, shards_for
from makoredis.server.request.delays.fences import Fences
from makoredis.server.request.delays.rechecks import Rechecks
from makoredis.server.request.delays.stalls import StallLog
from makoredis.server.request.fast_path import FastPath
from makoredis.server.sessions.client_request import ClientRequest, Errand, State
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import SENDING
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.state.outage import ends_by_close, timeout_error
from makoredis.txn.messages import Part
from resp.encode import encode
from resp.replies import Error

SWEEP_SECONDS: Final = 1.0
"""While no leader changes, all requests in flight are checked for a needed retry only once in this many seconds."""
PATIENCE_SECONDS: Final = 0.25
"""If a client has closed its connection, its request waits this many seconds for a leader before it is dropped. A
planned leadership transfer takes less, and so drops nothing."""


class Requests:
    """Sends and retries the requests of this node's clients."""

    def __init__(
        self, node: Node, config: Config, clients: ClientTable, leader: Leader, fast_path: FastPath, rechecks: Rechecks
    ) -> None:
        self.node = node
        self.config = config
        self.clients = clients
        self.waits = clients.waits
        self.leader = leader
        self.fast_path = fast_path
        self.rechecks = rechecks
        self.shards = node.shards
        self.authority = node.shards.authority
        self.queued: list[Session] = []
        """The sessions whose requests leave at the end of this turn."""
        self.ended: list[Session] = []
        """The sessions whose requests have got their result without any leader, as from a timeout or a READONLY read of
        this node's replicas. The router sends their replies."""
        self.forwarded_count = 0
        self.fences = Fences(leader.handlers.scripting)
        self.stalls = StallLog(node.shards)
        self._leaders_version = -1
        self.parked_elsewhere: set[int] = set()
        """The ids of the sessions whose commands, such as BLPOP, are blocked at a leader on another node."""
        self._stalled: list[Session] = []
        """The sessions whose requests no leader has at present. The next tick retries them."""
        self._leaderless: set[int] = set()
        """The shards without a leader for which requests wait. Those requests are not checked until there is one."""
        self._leaderships: dict[int, tuple[int, int]] = {}
        """By shard, its reachable leader and that leader's term, as of the last tick at which requests were waiting. A
        change makes the tick check all requests."""
        self._shard_set_version = -1
        self._sweep_at = 0.0
        self.configure()

    def configure(self) -> None:
        """Applies `request-timeout-ms` to transactions over several shards."""
        self.shards.coordinator.timeouts.give_up_after_us = int(self.config.request_timeout_seconds * 1e6)

    def in_flight(self) -> list[Session]:
        return [session for session in self.waits.requesting() if session.request.state is not State.IDLE]

    def is_asking(self) -> bool:
        """Whether any client waits for a leader's answer. A client that is blocked on keys, as by BLPOP, does not
        count."""
        for session in self.waits.running:
            if session.request.state is not State.IDLE and session.request.state is not State.PARKED:
                return True
        return len(self.fences.open) > 0

    def remote_count(self) -> int:
        """Returns how many requests this node cannot finish alone: those sent to a leader on another node, those whose
        shard has no known leader, and those in a cross-shard transaction."""
        count = len(self.parked_elsewhere)
        for session in self.waits.running:
            request = session.request
            is_away = request.state is State.SENT and request.leader != self.shards.node
            is_waiting = is_away or request.state is State.UNSENT or request.state is State.SCHEDULED
            count += is_waiting and session.id not in self.parked_elsewhere
        return count

    # -- beginning

    def begin(self, session: Session) -> None:
        """Gives a session's request a new sequence number, and makes the session wait for its result."""
        session.request.begin()
        self.waits.hold(session, self.shards.turn_began)

    def queue(self, session: Session, shard: int) -> None:
        """Adds a request to the batch that goes to a shard's leader at the end of this turn."""
        request = session.request
        if request.state is not State.QUEUED:
            self.queued.append(session)
        request.queue(shard)

    def retry(self, session: Session) -> None:
        """Queues the next attempt of a request. If it was blocked on keys at its leader, its timeout starts again."""
        self.waits.start_deadline(session)
        self.queue(session, session.request.shard)

    def stall(self, session: Session) -> None:
        """Keeps a request that could not be sent, or that its leader has refused, until the next tick or a change of
        leaders retries it."""
        session.request.stall()
        self.waits.start_deadline(session)
        self._stalled.append(session)

    def turned_away(self, session: Session) -> None:
        """Retries a request that its leader has refused. It is sent at once if this node has learned a newer version of
        the users and settings since it was admitted, because the old one may have been the reason. Otherwise it waits
        for the next tick."""
        self.stall(session)
        self._retry_if_renewed(session)

    def retry_outdated(self) -> None:
        """Retries the waiting requests that were admitted under an older version of the users and settings than this
        node has now, if they pass the checks again."""
        for session in self._stalled[:]:
            self._retry_if_renewed(session)

    def _retry_if_renewed(self, session: Session) -> None:
        request = session.request
        if request.state is State.UNSENT and request.authority != self.authority.valid and self.rechecks.renew(session):
            self._retry_if_moved(session)

    def ask(
        self,
        session: Session,
        shard: int,
        part: Part,
        then: Callable[[Any], None],
        again: Callable[[], None],
        *,
        follows_commit: bool = False,
    ) -> None:
        """Asks one leader to do something for a client's command, such as to list keys or to store a user, while the
        client waits. `then` gets the reply, and `again` starts over if keys have moved. `follows_commit` means that the
        command has already taken effect in part, so the user's rights are not checked again."""
        self.begin(session)
        session.request.set_errand(part, Errand(then, again, follows_commit=follows_commit))
        self.queue(session, shard)

    def end(self, session: Session) -> None:
        """Marks a request as answered, so that the router finishes it before the turn ends."""
        if session.closed_reason is None and session.request.state is not State.ENDED:
            session.request.end()
            self.ended.append(session)

    # -- sending

    def flush(self) -> None:
        """Sends this turn's batches."""
        queued, self.queued = self.queued, []
        while queued:
            shard, members, others = queued[0].request.shard, list[Session](), list[Session]()
            for session in queued:
                if session.request.state is State.QUEUED:
                    (members if session.request.shard == shard else others).append(session)
            self._send(ShardId(shard), members)
            queued = others

    def _send(self, shard: ShardId, members: list[Session]) -> None:
        """Sends the requests of these sessions to a shard's leader as one batch. If no leader can be reached, they wait
        for a retry."""
        shards, requests, after_ts = self.shards, list[Request](), 0
        leader, term = shards.leaders.reachable(shard)
        for session in members:
            request = session.request
            if not leader:
                request.stall()
                self.waits.start_deadline(session)
                self._leaderless.add(shard)
            elif len(session.unfenced) > 0 and session.awaits_fence([shard]):
                self.stall(session)
            elif request.state is not State.QUEUED:
                continue
            elif request.authority != self.authority.valid and not self.rechecks.renew(session):
                requests += self._withhold(session, leader, term)
            else:
                request.send(leader, term)
                after_ts = max(after_ts, session.seen_ts)
                requests.append(request if leader == shards.node else self._to_forward(session))
        if not requests:
            return
        if leader == shards.node:
            batch = Batch(self.leader, leader, shards.incarnation, shard, requests)
            batch.ts, batch.authority = after_ts, self.authority.known
            self.leader.run(batch)
            return
        shards.wake(shard)  # the leader may be gone unnoticed
        if self.fast_path.is_on and (recorded := self.fast_path.choose(shard, term, requests)):
            if shards.roster.is_archived:  # a recovered request gets the lowest timestamp that it may have
                after_ts = max(after_ts, shards.wall_us)
            now_ms = self.fast_path.record(shard, recorded, leader, term, after_ts)
            self._forward(NodeId(leader), shard, term, recorded, after_ts, now_ms)
            requests = [each for each in requests if not (each.is_recorded and each.attempt == 1)]
        for portion in _portions(requests):
            self._forward(NodeId(leader), shard, term, portion, after_ts, 0)

    def _withhold(self, session: Session, leader: int, term: int) -> list[Request]:
        """Keeps a request from running, because its user may have lost the right to run it, or CLIENT PAUSE holds it.
        Returns what to send to the leader now, which may be nothing.

        An earlier attempt may have run already. So the leader is usually sent only a question for that attempt's
        result, which runs no command. If the leader has no result, the router refuses the commands, or holds them until
        the pause ends.
        """
        request = session.request
        if self.authority.is_behind():
            self.stall(session)
        elif _only_completes(request):
            request.send(leader, term)
            return [request]
        elif request.part is None:
            request.send(leader, term)
            return [request.as_inquiry(changed(WAS_IT_EXECUTED, is_logged=request.is_recorded))]
        elif (refusal := self.rechecks.refusal(session)) is None:
            session.wait.restart()  # a pause has no deadline
            self.stall(session)
        elif _may_have_effect(session):
            self.give_up(session)
        else:
            self.refuse(session, refusal)
        return []

    def _to_forward(self, session: Session) -> Request:
        """Returns what to send to a leader on another node: normally the request itself.

        Some requests can run only on their client's node, such as a MULTI block with a command on the connection. One
        of those gets here only if the leadership has moved since it was routed. The leader is then just asked for the
        result of an earlier attempt. If it has none, the request is routed again.
        """
        request = session.request
        if request.part is not None or not needs_connection(self.leader.conditions, session, request.path):
            return request
        return request.as_inquiry(WAS_IT_EXECUTED)

    def _forward(self, leader: NodeId, shard: int, term: int, requests: list[Request], ts: int, now_ms: int) -> None:
        self.shards.send(leader, message_of(self.leader.handlers.scripting, requests, shard, term, ts, now_ms))
        self.forwarded_count += 1

    def find(self, incarnation: int, id: int, sequence: int, attempt: int) -> Session | None:
        """Returns the session that still waits for the result of this attempt of a request, if any."""
        session = self.clients.by_id.get(id)
        if session is None or incarnation != self.shards.incarnation:
            return None
        request = session.request
        if request.sequence != sequence or request.state is State.IDLE or request.state is State.ENDED:
            return None
        is_logged = attempt == ANY_ATTEMPT and request.state is not State.SCHEDULED
        return session if is_logged or request.attempt == attempt else None

    # -- failing

    def is_overdue(self, session: Session, now: float) -> bool:
        """Returns whether a request's deadline has passed."""
        return 0 < session.wait.since <= now - self.config.request_timeout_seconds

    def time_out(self, session: Session, may_have_effect: bool) -> None:
        self.fail(session, timeout_error(may_have_effect=may_have_effect))

    def give_up(self, session: Session) -> None:
        """Stops waiting for a session's request, and answers with an error."""
        if session.request.state is not State.IDLE and session.request.state is not State.ENDED:
            self.time_out(session, _may_have_effect(session))

    def fail(self, session: Session, error: Error) -> None:
        """Ends a request with an error. The client's following commands then fail at once if they need the same missing
        leader."""
        request = session.request
        if request.state is not State.SCHEDULED and request.attempt > 0 and _may_have_effect(session):
            self.fences.add(session)
        at = _first_closing_step(request)
        if at == 0:
            self.clients.close_now(session, "no leader answered in time")
            return
        if at is not None:
            session.hand_back(at)
            self.clients.hang_up(session, "no leader answered in time")
        is_on_keys = request.part is None or request.shard != METADATA
        needed = shards_for(self.shards.slots, request.names()) if is_on_keys else []
        session.note_timeout([shard for shard in needed if not self.shards.leaders.answers(shard)] or needed)
        request.fail(encode(error, session.protocol))
        self.end(session)

    def refuse(self, session: Session, refusal: ClientError) -> None:
        """Ends a request of which nothing has run with an error."""
        session.request.fail(encode(self.leader.handlers.stats.error_reply(refusal), session.protocol))
        self.end(session)

    def drop_if_abandoned(self, session: Session) -> bool:
        """Drops the request and the further input of a client that has closed its side of the connection, if the
        request has waited too long. The client may have sent it again elsewhere. Returns whether it was dropped."""
        if session.connection.peer is SENDING or session.wait.reason is not Wait.REPLY:
            return False
        if self.node.now() - session.wait.began <= PATIENCE_SECONDS:
            return False
        if session.request.errand is not None and session.request.errand.follows_commit:
            return False
        session.connection.backlog.clear()
        self.give_up(session)
        return True

    # -- time, and what may be lost

    def follow_leaders(self) -> None:
        """Retries the requests whose leader has changed, if any has."""
        leaders = self.shards.leaders
        if leaders.version() == self._leaders_version:
            return
        self._leaders_version = leaders.version()
        for session in self.in_flight():
            if session.request.state is not State.SCHEDULED:
                self._retry_if_moved(session)
            elif session.connection.peer is not SENDING and not self.is_led(session.request.names()):
                self.drop_if_abandoned(session)

    def is_led(self, names: list[Name]) -> bool:
        """Returns whether the leaders of all these keys' shards are responding. The answer may be outdated, so it only
        helps to decide whether a request is worth waiting for. It never extends a request's timeout."""
        return all(self.shards.leaders.answers(shard) for shard in shards_for(self.shards.slots, names))

    def _is_cut_off(self, session: Session) -> bool:
        """Whether a request needs a leader that cannot be reached. A leader that is connected but silent does not
        count, because it may be running a long script."""
        slots, leaders = self.shards.slots, self.shards.leaders
        return not all(leaders.reachable(shard)[0] for shard in shards_for(slots, session.request.names()))

    def _retry_if_moved(self, session: Session) -> None:
        request = session.request
        state = request.state
        is_asked = state is State.SENT or state is State.PARKED
        has_moved = is_asked and (request.leader, request.term) != self.shards.leaders.of(ShardId(request.shard))
        if (has_moved or state is State.UNSENT) and not self.drop_if_abandoned(session):
            if session.closing_reason is not None:
                request.withdraw(WAS_IT_EXECUTED)  # its client may count on having been closed
            self.retry(session)

    def tick(self) -> list[Session]:
        """Retries the requests that were refused, or whose leader has changed.

        Returns: the sessions whose shard was removed before their request can have had an effect there.
        """
        shards, strays = self.shards, list[Session]()
        for session in self._due_sessions():
            request = session.request
            state = request.state
            if state is State.SCHEDULED:
                if session.connection.peer is not SENDING and self._is_cut_off(session):
                    self.drop_if_abandoned(session)
            elif state is State.IDLE or state is State.QUEUED or state is State.ENDED:
                continue
            elif request.shard != METADATA and shards.slots.set.is_removed(request.shard):
                if _may_have_effect(session):  # the deduplication table that could tell is gone
                    self.give_up(session)
                else:
                    strays.append(session)
            else:
                is_taken = state is not State.UNSENT and shards.leaders.is_there(session.request.leader)
                if is_taken or not self.drop_if_abandoned(session):
                    self._retry_if_moved(session)
        self.fences.tick()
        return strays

    def _due_sessions(self) -> list[Session]:
        """Returns the sessions whose requests this tick checks for a retry: all in flight if a leader has changed or
        `SWEEP_SECONDS` have passed, and otherwise mainly those that no leader has."""
        now, shards, waits = self.node.now(), self.shards, self.waits
        stalled, self._stalled = self._stalled, []
        if len(waits.running) == 0 and waits.count(Wait.KEYS) == 0:
            return []
        before, version = self._leaderships, shards.slots.set.version
        self._leaderships = {int(shard): shards.leaders.reachable(shard) for shard in (METADATA, *shards.slots.shards)}
        missing = {shard for shard, (leader, _) in self._leaderships.items() if not leader}
        if self._leaderships != before or version != self._shard_set_version or not self._leaderless <= missing:
            self._shard_set_version, self._leaderless = version, set()
            return self.in_flight()
        if now < self._sweep_at:
            return list(dict.fromkeys([*stalled, *self.clients.departed] if missing else stalled))
        self._sweep_at = now + SWEEP_SECONDS
        sessions = [session for session in waits.prune() if session.request.state is not State.IDLE]
        self.stalls.look(sessions, now)
        return sessions

    def peer_connected(self, node: int) -> None:
        """Retries the requests that were sent to a node which has reconnected, because messages to or from it may be
        lost."""
        self.fences.peer_connected(node)
        for session in self.in_flight():
            if session.request.state in (State.SENT, State.PARKED) and session.request.leader == node:
                self.stall(session)


def _first_closing_step(request: Request) -> int | None:
    """Returns the position of the first command outside MULTI that blocks or subscribes. In an outage, its connection
    is closed instead of getting an error."""
    at = 0
    while at < len(request.routes):
        if ends_by_close(request.routes[at].row, request.commands[at]):
            return at
        at = request.step_end(at)
    return None


def _only_completes(request: ClientRequest) -> bool:
    """Returns whether a message to a leader needs no check of the user's rights, because it only completes or reports a
    command that has already run. An example is the question whether an earlier attempt has a result."""
    part, errand = request.part, request.errand
    if errand is not None and errand.follows_commit:
        return True
    return part is not None and part.operation in (WAS_IT_EXECUTED.operation, AWAIT_TRIES)


def _may_have_effect(session: Session) -> bool:
    """Whether a request may have changed something."""
    request = session.request
    if request.errand is not None and request.errand.follows_commit:
        return True
    if request.state is State.SCHEDULED:
        return request.is_write or request.errand is not None
    part = request.part
    is_write = request.is_write or (part is not None and any(lock.is_exclusive for lock in part.locks))
    return is_write and request.attempt > 0


def _portions(requests: list[Request]) -> list[list[Request]]:
    """Divides requests into messages of limited size, so that a long request does not delay the short ones."""
    if len(requests) <= 1:
        return [requests] if requests else []
    portions: list[list[Request]] = [[]]
    size = 0
    for request in requests:
        own = request.size()
        size += own
        if size > REQUEST_BYTES_MAX and portions[-1]:
            portions.append([])
            size = own
        portions[-1].append(request)
    return portions
