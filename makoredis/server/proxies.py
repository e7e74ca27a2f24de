"""The serving half of forwarding: clients of other nodes, executed by the leader (docs/architecture.md).

The leader has a *proxy* for each such client: a session without a socket, so that transactions, WATCH and blocking
commands work as for a local client. An answer leaves when it is final.

Why a request that arrives twice is executed once:

* Within one leadership the proxy knows what it executes, and keeps each answer until the client is known to have it.
* Across leaderships the answer of everything that changed something is recorded in the log (`RequestTable`).
* An answer that changed nothing is in no log. So it counts only as long as no later leadership was asked.
* A connection delivers without gaps, and a new one ends those before it (`Transport`), so that nothing old arrives
  behind something new; and a request names the leadership it is meant for.

Losing the leadership forgets all proxies and tells those who wait to ask anew.
"""

import traceback
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError, Fatal
from makoredis.base.ids import NodeId
from makoredis.cluster.messages import Answers, Forward, Refused, SubmitSeries, Unblock
from makoredis.server.commands import transactions
from makoredis.server.divided import is_for_leader
from makoredis.server.equal_requests import Series, requests_in
from makoredis.server.request import INTERNAL_ERROR, ForwardKind, reply_count
from makoredis.server.routes import Route
from makoredis.server.scripting import OUT_OF_MEMORY
from makoredis.server.session import Session
from makoredis.server.waits import UNBLOCKED
from makoredis.txn.gate import Gate
from resp.encode import encode
from resp.replies import OK, Error, Raw

if TYPE_CHECKING:
    from makoredis.server.server import Server

KEPT_BYTES_MAX = 64 * 1024
"""A longer answer that changed nothing is not kept for a client that may not have it: it is executed again."""
ANSWERS_BYTES_MAX = 256 * 1024
"""Answers leave together up to this length."""


@dataclass(slots=True)
class Proxy:
    """What the leader knows of a client of another node."""

    node: NodeId
    incarnation: int
    session: int
    expected: deque[int]
    """Sequences being executed, in the order in which they will be answered."""
    backlog: deque[Forward]
    """What came behind a request that blocks."""
    answered: dict[int, bytes]
    """Answers that the client is not known to have."""
    term: int
    """The leadership that it asks."""
    acknowledged: int = 0
    """It has those up to here."""
    waited_ms: int = 0
    """How long the request that is executed had blocked the client before it came here."""

    def knows(self, sequence: int) -> bool:
        """Whether a request is being executed, waits, or was answered for good."""
        return (
            sequence <= self.acknowledged
            or sequence in self.expected
            or any(each.sequence == sequence for each in self.backlog)
        )

    def acknowledge(self, sequence: int) -> None:
        """The client has the answers up to this one."""
        if sequence > self.acknowledged:
            self.acknowledged = sequence
            for known in [known for known in self.answered if known <= sequence]:
                del self.answered[known]


class Proxies:
    """All clients of other nodes that this leader serves, and its own ones' while it cannot serve them directly."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.by_origin: dict[tuple[int, int], Session] = {}
        """By incarnation and session."""
        self._next_id = -1
        self._deferred: list[tuple[NodeId, Forward]] = []
        """What came while this leader may not read its own state."""
        self._refused: dict[tuple[int, int], int] = {}
        """By incarnation and session, the first request that was refused in this term (`_refused_in`)."""
        self._refused_term = 0
        self._confirming: tuple[int, int] | None = None
        """Number of the quorum round under way, and how many of the deferred requests it is for."""
        self._answers: dict[tuple[NodeId, int, int], list[tuple[int, int, bytes]]] = {}
        """By node, incarnation and term: sessions, sequences and replies that leave at the end of the turn."""

    # -- requests

    def serve(self, sender: NodeId, message: Forward) -> None:
        """Executes a request, now or when it may be; answers it again if it was."""
        node = self.server.node
        host = node.host
        if not host.is_leader or message.term != host.term or self._misses_one(message):
            self._refuse(sender, message.incarnation, message.session, message.sequence)
        elif self._deferred or not node.serves():
            self._deferred.append((sender, message))
        else:
            self._execute_or_queue(sender, message)

    def serve_series(self, sender: NodeId, message: SubmitSeries) -> None:
        """Executes equal requests of several clients, together if none has to be looked at by itself."""
        if not self._serve_together(sender, message):
            for forward in _apart(message):
                self.serve(sender, forward)

    def _serve_together(self, sender: NodeId, message: SubmitSeries) -> bool:
        """Returns whether it has; if not, nothing has happened."""
        server, node = self.server, self.server.node
        route = server.series.routes.get(message.name)
        if route is None or not node.host.is_leader or message.term != node.host.term:
            return False
        refused = self._refused_in(message.term)
        if refused and any((message.incarnation, number) in refused for number in message.sessions):
            return False
        if self._deferred or not node.serves() or not server.series.is_calm():
            return False
        try:
            self._check_room([route])
        except ClientError:
            return False
        sessions: list[Session] = []
        for number, sequence in zip(message.sessions, message.sequences):
            session = self._proxy(sender, message.incarnation, number, message.term)
            proxy = _proxy_of(session)
            if session.is_special or session.blocked is not None or proxy.expected or proxy.backlog:
                return False
            proxy.acknowledge(sequence - 1)
            if sequence in proxy.answered or proxy.knows(sequence):
                return False
            session.database, session.protocol = message.database, message.protocol
            sessions.append(session)
        series = Series(message.name, sessions, message.counts, message.columns)
        series.origin = (message.incarnation, message.sessions, message.sequences)
        for session, sequence in zip(sessions, message.sequences):
            _proxy_of(session).expected.append(sequence)
        is_done = server.series.run_series(route, series)
        if not is_done:
            for session in sessions:
                _proxy_of(session).expected.clear()
        return is_done

    def _refused_in(self, term: int) -> dict[tuple[int, int], int]:
        """By incarnation and session, the first request that was refused in the present term, perhaps after it had run.

        Those behind it that are under way have to wait until it has come again: a leader that cannot propose takes back
        what it has executed, and leads on. Of another term, they are refused for that.
        """
        if term != self._refused_term:
            self._refused_term, self._refused = term, {}
        return self._refused

    def _misses_one(self, message: Forward) -> bool:
        """Whether a request of the same client that was refused has to come before this one."""
        name = (message.incarnation, message.session)
        all_refused = self._refused_in(message.term)
        refused = all_refused.get(name)
        if refused is None:
            return False
        if message.acknowledged < refused < message.sequence:
            return True
        del all_refused[name]
        return False

    def _refuse(self, sender: NodeId, incarnation: int, session: int, sequence: int) -> None:
        host = self.server.node.host
        name, refused = (incarnation, session), self._refused_in(host.term)
        refused[name] = min(sequence, refused.get(name, sequence))
        self.server.forwarding.send(sender, Refused(incarnation, session, sequence, host.leader or 0))

    def serve_deferred(self) -> None:
        """Goes on with what was deferred: with a lease at once, else after a quorum has confirmed the leadership."""
        if not self._deferred:
            return
        node = self.server.node
        if node.serves():
            self._confirming = None
            self._execute_deferred(len(self._deferred))
        elif self._confirming is None:
            round_ = node.host.confirm()
            if round_:
                self._confirming = (round_, len(self._deferred))
        elif node.host.confirmed >= self._confirming[0]:
            count, self._confirming = self._confirming[1], None
            self._execute_deferred(count)

    def _execute_deferred(self, count: int) -> None:
        ready, self._deferred = self._deferred[:count], self._deferred[count:]
        for sender, message in ready:
            self._execute_or_queue(sender, message)

    def _execute_or_queue(self, sender: NodeId, message: Forward) -> None:
        session = self._proxy(sender, message.incarnation, message.session, message.term)
        proxy = _proxy_of(session)
        proxy.acknowledge(message.acknowledged)
        answer = proxy.answered.get(message.sequence)
        if answer is not None:
            self._answer(proxy, message.sequence, answer)
        elif proxy.knows(message.sequence):
            return
        elif session.blocked is not None or proxy.backlog:
            proxy.backlog.append(message)
        else:
            self._execute(session, message)

    def _proxy(self, sender: NodeId, incarnation: int, number: int, term: int) -> Session:
        key = (incarnation, number)
        session = self.by_origin.get(key)
        if session is None:
            session = Session(self._next_id, None, f"node {sender}", "", self.server.now)
            self._next_id -= 1
            session.proxy = Proxy(sender, incarnation, number, deque(), deque(), {}, term)
            session.flush_queue = self.server.reactor.flush_queue
            self.by_origin[key] = session
        return session

    def _execute(self, session: Session, message: Forward) -> None:
        server = self.server
        _proxy_of(session).expected.append(message.sequence)
        session.want_flush()
        executor = server.node.host.executor
        known = executor.requests.find(message.incarnation, message.session, message.sequence)
        if known is not None:
            session.send_bytes(known, executor.gate_of_everything())
            return
        session.database, session.protocol = message.database, message.protocol
        _proxy_of(session).waited_ms = message.waited_ms
        session.request_id = (message.incarnation, message.session, message.sequence, message.acknowledged)
        try:
            session.user = server.acl.user_elsewhere(message.user) if message.user else None
            session.refresh_special()
            for text in message.scripts:
                server.scripting.engine.scripts.evaluated(text)
            self._dispatch(session, message)
        except ClientError as error:
            self._fail(session, message, server.error_reply(error))
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end one node after the other
            server.log("error", f"a command of a client of {session.address} failed:\n{traceback.format_exc()}")
            server.node.host.access.rollback()
            self._fail(session, message, INTERNAL_ERROR)

    @staticmethod
    def _fail(session: Session, message: Forward, error: Error) -> None:
        """Answers a request that was not executed; each one of a series."""
        session.send_bytes(encode(error, message.protocol) * reply_count(message.kind, message.commands))

    def _dispatch(self, session: Session, message: Forward) -> None:
        server = self.server
        if message.kind == ForwardKind.SINGLE:
            argv = message.commands[0]
            route = server.routes.find(argv)
            self._check_room([route])
            server.dispatcher.call(session, route, argv)
        elif message.kind == ForwardKind.TRANSACTION:
            queued: list[tuple[Route, list[bytes]]] = [(server.routes.find(argv), argv) for argv in message.commands]
            self._check_room([route for route, _ in queued])
            for route, _ in queued:
                if not (route.is_data or is_for_leader(route)):
                    raise ClientError(f"ERR {route.name.replace('|', ' ')} must run on the client's own node")
            transactions.run(server, session, queued, message.guard_term)
            server.blocking.serve()
        elif message.kind == ForwardKind.SERIES:
            self._run_series(session, message.commands)
        elif message.kind == ForwardKind.WATCH:
            for key in message.commands[0]:
                server.watches.watch(server, session, key)
            session.send_reply(OK)
        else:
            server.watches.forget(session)
            session.send_reply(OK)

    def _run_series(self, session: Session, commands: list[list[bytes]]) -> None:
        """Executes plain commands as one transaction, and answers them together."""
        server, dispatcher = self.server, self.server.dispatcher
        requests = [(server.routes.find(argv), argv) for argv in commands]
        self._check_room([route for route, _ in requests])
        access = dispatcher.begin(session)
        chunks = []
        for route, argv in requests:
            started = perf_counter()
            reply = dispatcher.invoke(access, route, argv)
            if reply is None:
                route.missed += 1
            chunks.append(encode(reply, session.protocol))
            dispatcher.count(session, route, argv, perf_counter() - started)
            if server.monitors.sessions:
                server.monitors.feed(session, route.row, argv)
        if not any(route.is_write for route, _ in requests):
            access.rollback()  # deletions of what has expired: the log would keep what all were answered
        answer = Raw(b"".join(chunks))
        server.oversize.check(access, answer)
        session.send_reply(answer, dispatcher.finish(session, access, requests, answer))
        server.blocking.serve()

    def _check_room(self, routes: list[Route]) -> None:
        """Only the leader knows whether it has disk and memory for more; whatever else a request can be refused for,
        the client's own node has looked at.

        Raises: ClientError MISCONF or OOM.
        """
        if self.server.node.full_disk.refusal is not None and any(route.is_write for route in routes):
            raise ClientError(self.server.node.full_disk.refusal)
        if self.server.eviction.is_refusing and any("denyoom" in route.row.flags for route in routes):
            raise OUT_OF_MEMORY

    def resume(self, session: Session) -> None:
        """A proxy is not blocked any more."""
        proxy = _proxy_of(session)
        while proxy.backlog and session.blocked is None:
            if self._deferred or not self.server.node.serves():
                # It came before all that is deferred: so it goes before what the client has sent since.
                self._deferred[:0] = [(proxy.node, message) for message in proxy.backlog]
                if self._confirming is not None:
                    self._confirming = (self._confirming[0], self._confirming[1] + len(proxy.backlog))
                proxy.backlog.clear()
            else:
                self._execute(session, proxy.backlog.popleft())

    # -- answers

    def flush(self, session: Session) -> None:
        """Has a proxy's final replies sent to where its client is."""
        proxy = _proxy_of(session)
        replies, session.out[:] = session.out[:], []
        for reply in replies:
            if not proxy.expected:
                self.server.log("error", f"dropped a spurious reply for a client of {session.address}: {reply[:64]!r}")
                return
            sequence = proxy.expected.popleft()
            if len(reply) <= KEPT_BYTES_MAX:
                proxy.answered[sequence] = reply
            self._answer(proxy, sequence, reply)

    def _answer(self, proxy: Proxy, sequence: int, reply: bytes) -> None:
        asker = (proxy.node, proxy.incarnation, proxy.term)
        self._answers.setdefault(asker, []).append((proxy.session, sequence, reply))

    def send_answers(self) -> None:
        """At the end of the turn: what goes to the same node leaves together."""
        if not self._answers:
            return
        answers, self._answers = self._answers, {}
        index = self.server.node.host.applied_index
        for (node, incarnation, term), own in answers.items():
            for portion in _portions(own):
                sessions, sequences, replies = zip(*portion)
                message = Answers(incarnation, list(sessions), list(sequences), list(replies), index, term)
                self.server.forwarding.send(node, message)

    def log_read(self, session: Session, reply: Any, gate: Gate) -> None:
        """A client has read what the next entry writes. Where nodes are far apart, that entry has the answer as well:
        then the client's node knows a trip before this leader that it is final."""
        host = self.server.node.host
        if host.distance.is_far and host.executor.is_next(gate):
            data = encode(reply, session.protocol)
            if len(data) <= KEPT_BYTES_MAX:
                host.executor.answered(self.server.dispatcher.record(session, data))

    def unrecorded(self, session: Session) -> list[tuple[int, bytes]]:
        """Sequences and replies that the client may not have and that are not in the log."""
        proxy = _proxy_of(session)
        found = [each for each in proxy.answered.items() if each[0] > session.recorded_to]
        sequences = reversed(proxy.expected)
        next(sequences)  # the present request
        waiting = chain(*(reversed(held.chunks) for held in reversed(session.held)), reversed(session.out))
        for sequence, reply in zip(sequences, waiting):
            if sequence <= session.recorded_to:
                break
            found.append((sequence, reply))
        if proxy.incarnation == self.server.node.incarnation:
            # A client of this node. What was executed before without a proxy may still wait for the log.
            local, asked = self.server.by_id.get(proxy.session), self.server.forwarding.waiting
            if local is not None:
                found += [each for each in local.unrecorded() if (local.id, each[0]) not in asked]
        return found

    # -- ends

    def unblock(self, message: Unblock) -> None:
        """CLIENT UNBLOCK, for a client of another node."""
        session = self.by_origin.get((message.incarnation, message.session))
        if session is not None and self.server.blocking.is_parked(session):
            proxy = _proxy_of(session)
            if message.sequence and message.sequence != proxy.expected[-1]:
                return
            reply = self.server.blocking.parked(session).block.on_timeout
            if message.with_error:
                reply = self.server.error_reply(UNBLOCKED)
            self.server.blocking.finish(session, reply)

    def session_closed(self, incarnation: int, session_id: int) -> None:
        """A client is gone for good."""
        self._refused.pop((incarnation, session_id), None)
        self._deferred = [
            each for each in self._deferred if (each[1].incarnation, each[1].session) != (incarnation, session_id)
        ]
        self._confirming = None
        session = self.by_origin.get((incarnation, session_id))
        if session is not None:
            self._forget(session)
        if self.server.node.host.is_leader:
            self.server.node.host.executor.closed_sessions.append((incarnation, session_id))

    def node_called(self, node: NodeId, incarnation: int) -> None:
        """A node has connected: the clients of an earlier life of it are gone."""
        for session in list(self.by_origin.values()):
            proxy = _proxy_of(session)
            if proxy.node == node and proxy.incarnation != incarnation:
                self.session_closed(proxy.incarnation, proxy.session)

    def node_gone(self, node: NodeId) -> None:
        """A node is unreachable: nothing may be taken from a list for a client that may be gone. If it is not, its
        node asks again as soon as it is back: everything, so what is deferred must not run ahead of the rest."""
        self._deferred = [each for each in self._deferred if each[0] != node]
        self._confirming = None
        for session in list(self.by_origin.values()):
            proxy = _proxy_of(session)
            if proxy.node == node and self.server.blocking.is_parked(session):
                proxy.expected.pop()
                proxy.backlog.clear()
                self.server.blocking.unpark(session)

    def leadership_lost(self) -> None:
        """Forgets everybody; who waits will ask the next leader, or this one again."""
        self._confirming = None
        deferred, self._deferred = self._deferred, []
        for sender, message in deferred:
            self._refuse(sender, message.incarnation, message.session, message.sequence)
        for session in list(self.by_origin.values()):
            proxy = _proxy_of(session)
            if proxy.expected:
                self._refuse(proxy.node, proxy.incarnation, proxy.session, proxy.expected[0])
            self._forget(session)

    def _forget(self, session: Session) -> None:
        proxy = _proxy_of(session)
        self.by_origin.pop((proxy.incarnation, proxy.session), None)
        session.closed_reason = "gone"
        if self.server.blocking.is_parked(session):
            self.server.blocking.unpark(session)
        self.server.watches.forget(session)


def _proxy_of(session: Session) -> Proxy:
    """What is kept of the other node's client, for a session of this file."""
    proxy = session.proxy
    assert proxy is not None
    return proxy


def _portions(answers: list[tuple[int, int, bytes]]) -> Iterator[list[tuple[int, int, bytes]]]:
    """Sessions, sequences and replies that leave together. A long one leaves alone: the others would wait for it."""
    portion: list[tuple[int, int, bytes]] = []
    size = 0
    for answer in answers:
        if len(answer[2]) > ANSWERS_BYTES_MAX:
            yield [answer]
            continue
        portion.append(answer)
        size += len(answer[2])
        if size > ANSWERS_BYTES_MAX:
            yield portion
            portion, size = [], 0
    if portion:
        yield portion


def _apart(message: SubmitSeries) -> Iterator[Forward]:
    """The requests in a series, as if each had been asked by itself."""
    for session, sequence, commands in requests_in(message):
        kind = ForwardKind.SINGLE if len(commands) == 1 else ForwardKind.SERIES
        described = (message.database, message.protocol, kind, commands)
        yield Forward(message.incarnation, session, sequence, sequence - 1, *described, term=message.term)
