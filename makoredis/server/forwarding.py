"""Clients of any node, executed by the leader, exactly once (docs/architecture.md): the asking half.

Every request of a local client that this node cannot execute itself is kept until its final answer is there. The leader
is asked, and asked again whenever it or the connection to it has changed. The serving half is in `proxies.py`.

Invariants:
* Requests of one client reach a leader in order: there is one connection per direction, and whenever something may have
  been lost, everything unanswered is asked again before anything new.
* A local client's request is executed here directly only while none of its earlier ones is being asked elsewhere.
* A reply that was taken back becomes a request again; it is never shown.
"""

from contextlib import suppress
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.cluster.batch_messages import BatchMessage
from makoredis.cluster.messages import (
    Answers,
    AskReplicas,
    Forward,
    Leads,
    Listeners,
    PeerMessage,
    Refused,
    ReplicaCount,
    SessionClosed,
    SubmitSeries,
    Unblock,
    WhoLeads,
)
from makoredis.data.access import Access
from makoredis.server.batching.batcher import Drain
from makoredis.server.divided import DividedTransaction
from makoredis.server.equal_requests import sessions_at
from makoredis.server.joint_forwards import JointForwards
from makoredis.server.outage import blocking_seconds, may_write, timeout_error
from makoredis.server.proxies import Proxies
from makoredis.server.request import ForwardKind, Request
from makoredis.server.routes import Route
from makoredis.server.session import Held, Session
from makoredis.txn.gate import Gate

if TYPE_CHECKING:
    from makoredis.server.server import Server

AHEAD_SECONDS_MAX = 5.0
"""So long after it was asked an answer waits for the nodes to have what it tells of."""
SENT_SCRIPTS_MAX = 10_000
"""Scripts that the leader is known to have. Beyond this they are forgotten, and EVALSHA carries the text."""


class Forwarding:
    """What local clients wait for from the leader, which may be this node."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.waiting: dict[tuple[int, int], tuple[Request, Held]] = {}
        """Unanswered requests of local clients by session and sequence, oldest first."""
        self.joint = JointForwards(self)
        """Those that are asked together."""
        self.proxies = Proxies(server)
        self.forwarded_count = 0
        self._heard: tuple[int, int] = (0, 0)
        """The leader and its term that others told this node of."""
        self._asked: tuple[int, int] = (0, 0)
        """The leader that everything unanswered was asked, and its term."""
        self._is_asking_anew = False
        """Something may have been lost: all is asked again at this turn's end."""
        self._is_refused = False
        """The leader that this node knows does not lead: all is asked again at the next tick."""
        self._served_at = 0.0
        """When there was a leader last that knew of everything; monotonic seconds."""
        self._sent_scripts: set[bytes] = set()
        """The SHA1 of the scripts whose text the present leader was sent."""
        self._looked_to = 0
        """Up to here the log has been searched for answers."""
        self._ahead: list[tuple[int, int, bytes, int]] = []
        """Answers that wait until the nodes have what they tell of."""

    # -- asking

    def leadership(self) -> tuple[int, int]:
        """Whom to ask: the leader (0: unknown) and its term, as this replica or, if they know better, others know it.

        A node that is no member hears nothing of elections by itself.
        """
        host = self.server.node.host
        leader, term = self._heard
        if term > host.term or (term == host.term and host.leader is None):
            return leader, term
        return host.leader or 0, host.term

    def may_run_here(self, session: Session, is_use: bool = True) -> bool:
        """Whether this node executes the session's next request itself."""
        return session.proxy is not None or (not session.remote_count and self.server.node.serves(is_use))

    def defines(self, route: Route) -> bool:
        """See `Request.defines`. Such a command is submitted even if this node leads."""
        return self.server.router is not None and self.server.router.definitions.are_changed_by(route)

    def may_read_here(self, session: Session) -> bool:
        """Whether a READONLY session's read may be answered from this follower's state, which is always final.

        A witness has none.
        """
        host = self.server.node.host
        is_recent = host.applied_index >= session.seen_index and host.is_consistent()
        has_data = not self.server.node.settings.is_witness
        return has_data and not session.remote_count and is_recent and not self._is_old()

    def is_stale(self) -> bool:
        """Whether READONLY sessions get an error. A witness has nothing, and who is no member (yet, or any more)
        hears nothing: they ask the leader."""
        return self._is_old() and self.server.node.has_replica()

    def _is_old(self) -> bool:
        """Whether what is applied here may be older than `max_staleness_ms`."""
        node = self.server.node
        if node.host.is_leader:
            return False
        return node.now() - node.inbox.recency.at(node.host.applied_index) > node.settings.max_staleness_seconds

    def submit(
        self,
        session: Session,
        kind: ForwardKind,
        commands: list[list[bytes]],
        *,
        may_block: bool = False,
        is_silent: bool = False,
        defines: bool = False,
        guard_term: int = 0,
        divided: DividedTransaction | None = None,
    ) -> None:
        """Has a request executed by the leader; its answer takes its place among the session's replies."""
        session.sequence += 1
        request = Request(session.sequence, int(kind), session.database, session.protocol, commands)
        request.may_block = may_block
        request.is_silent = is_silent or session.reply_mode in ("off", "skip")
        request.defines = defines
        request.guard_term = guard_term
        request.divided = divided
        request.is_unsent = True
        self._wait(session, request, Gate(0))
        if self.is_in_touch():
            self._ask(session, request)

    def park(self, session: Session, argv: list[bytes]) -> None:
        """Keeps a request on the connection, and what follows it, until no other node waits for keys for this client:
        it would take effect before its turn."""
        session.blocked = self
        session.backlog.appendleft(argv)
        session.refresh_special()

    def is_in_touch(self) -> bool:
        """Whether the leader has been asked everything, as far as this node knows: what is new may follow."""
        return self._asked == self.leadership() and not self._is_asking_anew and not self._is_refused

    def is_waiting(self) -> bool:
        """Whether a local client waits for another node."""
        return bool(self.waiting or self.joint.under_way)

    def waiting_count(self) -> int:
        """For how many requests."""
        return len(self.waiting) + sum([request.left for request in self.joint.under_way])

    def await_answer(self, session: Session, request: Request, since: float) -> None:
        """Keeps a request that the leader has been asked already, since then (monotonic seconds)."""
        self._wait(session, request, Gate(0))
        request.asked_at = since

    def _wait(self, session: Session, request: Request, gate: Gate) -> None:
        held = session.hold_place(gate, request)
        session.remote_count += request.reply_count
        self.waiting[session.id, request.sequence] = (request, held)
        request.asked_at = self.server.node.now()

    def _ask(self, session: Session, request: Request) -> None:
        node = self.server.node
        leader, term = self.leadership()
        if not leader:
            return
        self.forwarded_count += 1
        request.is_unsent = False
        message = Forward(
            node.incarnation,
            session.id,
            request.sequence,
            session.acknowledged(),
            request.database,
            request.protocol,
            request.kind,
            request.commands,
            request.guard_term,
            term,
            b"" if session.user is None or session.user.is_unrestricted else session.user.permissions(),
            self._waited_ms(session, request),
            self._scripts_for(request),
        )
        node.host.core.wake()  # the leader may be gone, and nobody have noticed
        self.send(NodeId(leader), message)

    def _scripts_for(self, request: Request) -> list[bytes]:
        """The scripts that a request calls by SHA1 and the present leader may lack. This node caches those that its
        clients load, so they outlive the leader that they were loaded on."""
        scripts, texts = self.server.scripting.engine.scripts, []
        for argv in request.commands if request.kind in (ForwardKind.SINGLE, ForwardKind.TRANSACTION) else ():
            name = self.server.routes.find_any_arity(argv).name
            if name in ("EVALSHA", "EVALSHA_RO"):
                script = scripts.find(argv[1])
                if script is not None and script.sha not in self._sent_scripts:
                    texts.append(script.body)
            elif name == "SCRIPT|FLUSH" and [word.upper() for word in argv[2:]] in ([], [b"SYNC"], [b"ASYNC"]):
                scripts.flush()
            elif name in ("SCRIPT|LOAD", "EVAL", "EVAL_RO"):
                if len(self._sent_scripts) >= SENT_SCRIPTS_MAX:
                    self._sent_scripts.clear()
                with suppress(ClientError):  # the leader reports it
                    script = scripts.load(argv[2]) if name == "SCRIPT|LOAD" else scripts.evaluated(argv[1])
                    self._sent_scripts.add(script.sha)
        return texts

    def _waited_ms(self, session: Session, request: Request) -> int:
        """How much of a blocking request's time is over. It runs from when all before it is answered."""
        if not request.may_block or session.held[0].requests[0] is not request:
            return 0
        return max(0, int((self.server.node.now() - request.asked_at) * 1000))

    def send(self, node_id: NodeId, message: PeerMessage) -> None:
        """Says something to a node, or to this one itself."""
        node = self.server.node
        if node_id == node.settings.id:
            self.peer_message(node_id, message)
        elif node.transport is not None:
            node.transport.send(node_id, message)

    def end_turn(self) -> None:
        """Asks again where something may have been lost, and goes on with what had to wait."""
        leadership = self.leadership()
        if leadership != self._asked or self._is_asking_anew:
            self._asked = leadership
            self._is_asking_anew = self._is_refused = False
            self._ask_all()
        host = self.server.node.host
        if host.knows_early and host.applied_index > self._looked_to:
            self._looked_to = host.applied_index
            if not host.is_leader:
                self._answer_from_log()
        if self.server.router is not None:
            self.server.router.definitions.end_turn()
        ahead, self._ahead = self._ahead, []
        for answer in ahead:
            self._answered(*answer)
        self.proxies.serve_deferred()

    def _answer_from_log(self) -> None:
        """Hands out the answers that the log has. Where the leader is far away it is chosen here first, and what the
        leader answers later finds nobody who waits."""
        node = self.server.node
        requests = node.host.executor.requests
        for session, sequence in [*self.joint.waiting(), *self.waiting]:
            reply = requests.find(node.incarnation, session, sequence)
            if reply is not None:
                self._answered(session, sequence, reply, node.host.applied_index)

    def tick(self) -> None:
        """Asks again after a refusal, and gives up on what nobody answers."""
        self.joint.tick()
        if self.waiting:
            self._find_leader()
            is_served = self.is_served()
            if is_served:
                self._served_at = self.server.node.now()
            self._give_up(is_served)
        if self._is_refused:
            self._is_asking_anew = True
        if self.server.router is None:
            self.server.waits.replicated.tick()

    def _find_leader(self) -> None:
        """Asks everybody who leads, if this node does not know or cannot reach who does."""
        node = self.server.node
        leader = self.leadership()[0]
        if node.transport is None or leader == node.settings.id:
            return
        if self._is_refused or not leader or not node.transport.is_up(NodeId(leader)):
            for peer in node.transport.links:
                self.send(peer, WhoLeads())

    def _ask_all(self) -> None:
        self._sent_scripts.clear()
        self.joint.spread_all()
        for (session_id, _), (request, _) in list(self.waiting.items()):
            session = self.server.by_id.get(session_id)
            if session is not None:
                self._ask(session, request)

    def is_served(self) -> bool:
        """Whether the leader is there and knows of everything: however long it takes, it will answer."""
        node, leader = self.server.node, NodeId(self.leadership()[0])
        return self.is_in_touch() and (leader == node.settings.id or node.is_connected(leader))

    def _give_up(self, is_served: bool) -> None:
        now = self.server.node.now()
        for (session_id, sequence), (request, _) in list(self.waiting.items()):
            if not is_served and self._is_over(request, now):
                self.server.by_id[session_id].note_timeout()
                is_unknown = not request.is_unsent and self._may_write(request)
                self._answered(session_id, sequence, request.failed(timeout_error(may_have_effect=is_unknown)), 0)
            elif request.unblocked:
                self._unblock(session_id, request)

    def _is_over(self, request: Request, now: float) -> bool:
        """Whether a request has waited long enough for a missing leader."""
        server, argv = self.server, request.commands[0] if request.may_block else []
        unserved = now - max(request.asked_at, self._served_at)
        own = blocking_seconds(server.routes.find(argv).row, argv) if argv else None
        if own is None:
            return unserved >= server.config.request_timeout_seconds
        is_due = bool(request.unblocked) or 0 < own <= now - request.asked_at
        return is_due and unserved >= min(server.failover_seconds(), server.config.request_timeout_seconds)

    def _may_write(self, request: Request) -> bool:
        if request.kind in (ForwardKind.WATCH, ForwardKind.UNWATCH):
            return False
        return any(may_write(self.server.routes.find_any_arity(argv).row) for argv in request.commands)

    def _is_ahead(self, session_id: int, sequence: int, index: int) -> bool:
        """Whether an answer tells of functions or indexes that are not here yet, or not on other nodes.

        Where there are several shards a client's node uses its own: what was just loaded must not be missing. A node
        that is no member, or a witness, never gets them.
        """
        node, router = self.server.node, self.server.router
        found = None if router is None else self.waiting.get((session_id, sequence))
        if router is None or found is None or not found[0].defines:
            return False
        if node.now() - found[0].asked_at > AHEAD_SECONDS_MAX:
            return False
        return router.definitions.are_awaited(index) or (index > node.host.applied_index and node.has_replica())

    def _answered(self, session_id: int, sequence: int, reply: bytes, index: int) -> None:
        if self._is_ahead(session_id, sequence, index):
            self._ahead.append((session_id, sequence, reply, index))
            return
        session = self.server.by_id.get(session_id)
        if session is not None and self.joint.answer(session, sequence, reply, index):
            return
        found = self.waiting.pop((session_id, sequence), None)
        if found is None or session is None:
            return
        request, held = found
        if request.divided is not None:
            reply = request.divided.complete(session, reply)
        held.chunks[0] = b"" if request.is_silent else reply
        session.held_bytes += len(held.chunks[0])
        session.note_remote(len(reply), request.reply_count)
        session.seen_index = max(session.seen_index, index)
        assert held.gate is not None
        was_first = session.held[0] is held
        held.gate.open()
        session.release()
        if request.may_block and session.tracking is not None:
            self.server.tracking.has_waited(session, request.commands[0])
        if session.blocked is self and not session.may_wait_for_keys():
            session.blocked = None
            session.refresh_special()
        following = session.held[0].requests[0] if was_first and session.held else None
        if following is not None and following.may_block:
            following.asked_at = self.server.node.now()
        if session.backlog and session.blocked is None:
            self.server.reactor.resume(session)

    def leadership_lost(self, gates: list[Gate]) -> None:
        """This node's leadership ended: what was executed and not chosen is taken back, and is asked elsewhere."""
        sessions: dict[int, Session] = {}
        for gate in gates:
            for session in sessions_at(gate):
                if session.proxy is None:
                    sessions[session.id] = session
        for session in sessions.values():
            self._hold_anew(session)
        for session in list(self.server.by_id.values()):
            if self.server.blocking.is_parked(session):
                self._move_blocked(session)
        self.proxies.leadership_lost()
        self._is_asking_anew = True

    def _hold_anew(self, session: Session) -> None:
        """Every reply that is not final goes back to being a request; local replies between them keep their place."""
        old = list(session.held)
        session.held.clear()
        session.want_flush()
        session.held_bytes = 0
        for held in old:
            first = held.requests[0]
            if first is not None and (session.id, first.sequence) in self.waiting:
                session.held.append(held)  # with the local replies behind it
                session.held_bytes += sum(map(len, held.chunks))
                # Behind the earlier requests of this client that begin to wait only now.
                self.waiting[session.id, first.sequence] = self.waiting.pop((session.id, first.sequence))
                continue
            for chunk, request in zip(held.chunks, held.requests):
                if request is None:
                    session.send_bytes(chunk, None)
                else:
                    self._wait(session, request, Gate(0))
        if isinstance(session.blocked, Drain):
            session.blocked.release()

    def _move_blocked(self, session: Session) -> None:
        parked = self.server.blocking.parked(session)
        self.server.blocking.unpark(session)
        session.sequence += 1
        request = Request(session.sequence, 0, parked.database, session.protocol, [parked.argv], may_block=True)
        request.is_silent = session.reply_mode_waiting in ("off", "skip")
        self._wait(session, request, Gate(0))
        request.asked_at = self.server.node.now() - (self.server.now_ms - parked.since_ms) / 1000

    def session_closed(self, session: Session) -> None:
        """A local client is gone."""
        node = self.server.node
        self.joint.leave(session)
        if session.remote_count:
            for key in [key for key in self.waiting if key[0] == session.id]:
                del self.waiting[key]
        if session.sequence:
            message = SessionClosed(node.incarnation, session.id)
            for peer in node.transport.links if node.transport is not None else ():
                self.send(peer, message)
            self.peer_message(node.settings.id, message)

    def blocking_request(self, session: Session) -> Request | None:
        """What a local client waits for keys with on the leader, as far as this node knows."""
        request = session.held[0].requests[0] if session.held else None
        if request is None or not request.may_block or (session.id, request.sequence) not in self.waiting:
            return None
        return request

    def blocked_count(self) -> int:
        """How many local clients wait for keys on another node."""
        if self.server.node.host.is_leader:
            return 0
        waiting = {session_id for (session_id, _), (request, _) in self.waiting.items() if request.may_block}
        return len(waiting)

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK for a session whose blocking request waits on the leader. False if it has none.

        The leader hears of it until it has answered: it may be another one by then.
        """
        request = self.blocking_request(session)
        if request is None:
            return False
        request.unblocked = "ERROR" if with_error else "TIMEOUT"
        self._unblock(session.id, request)
        return True

    def _unblock(self, session_id: int, request: Request) -> None:
        leader = self.leadership()[0]
        if leader:
            with_error = request.unblocked == "ERROR"
            message = Unblock(self.server.node.incarnation, session_id, with_error, request.sequence)
            self.send(NodeId(leader), message)

    # -- several shards

    def run_part(self, access: Access, operation: bytes) -> bytes:
        """Runs what a shard led here has to do for a transaction."""
        assert self.server.router is not None
        return self.server.router.run_part(access, operation)

    # -- what peers say

    def peer_connected(self, node: NodeId) -> None:
        """What was said on the old connection may be lost."""
        self.server.pubsub.interests.peer_connected(node)
        if self.server.router is not None:
            self.server.router.requests.peer_connected(node)
            self.server.router.waiting.peer_connected(node)
            self.server.router.definitions.peer_connected(node)
        if node == self.leadership()[0]:
            self._is_asking_anew = True

    def peer_called(self, node: NodeId, incarnation: int) -> None:
        """A node has connected to this one: what it said before may be lost, answers for example."""
        self.peer_connected(node)
        self.proxies.node_called(node, incarnation)

    def peer_gone(self, node: NodeId) -> None:
        """Nothing is heard from a node any more."""
        self.server.pubsub.interests.peer_gone(node)
        self.proxies.node_gone(node)
        if self.server.router is not None:
            self.server.router.leader.peer_gone(node)

    def tell_leader(self, node: NodeId) -> None:
        """Answers `WhoLeads`."""
        leader, term = self.leadership()
        self.send(node, Leads(leader, term, self.server.node.host.applied_index))

    def peer_message(self, sender: NodeId, message: PeerMessage) -> None:
        if type(message) is Forward:
            self.proxies.serve(sender, message)
        elif type(message) is Answers:
            if message.incarnation == self.server.node.incarnation and message.term == self._asked[1]:
                for session, sequence, reply in zip(message.sessions, message.sequences, message.replies):
                    self._answered(session, sequence, reply, message.index)
        elif type(message) is Refused:
            self._is_refused = True
        elif type(message) is WhoLeads:
            if message.applied and self.server.router is not None:
                self.server.router.definitions.asked(sender, message.applied)
            elif self.leadership()[0]:
                self.tell_leader(sender)
        elif type(message) is Leads:
            if message.node:
                self._heard = max(self._heard, (message.node, message.term), key=lambda leadership: leadership[1])
            if self.server.router is not None:
                self.server.router.definitions.answered(sender, message.applied)
        elif type(message) is SessionClosed:
            self.proxies.session_closed(message.incarnation, message.session)
        elif type(message) is Unblock:
            self.proxies.unblock(message)
        elif type(message) is Listeners:
            self.server.pubsub.interests.learn(sender, message)
        elif type(message) is SubmitSeries:
            self.proxies.serve_series(sender, message)
        elif isinstance(message, BatchMessage):
            if self.server.router is not None:
                self.server.router.peer_message(sender, message)
        elif type(message) is AskReplicas:
            self.server.waits.replicated.asked(sender, message)
        elif type(message) is ReplicaCount:
            self.server.waits.replicated.answered(message)
