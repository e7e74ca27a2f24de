"""Closes the clients of a stopping node, each between two of its requests.

A busy connection is closed right behind a reply, so its library sees the end before it sends the next request. An idle
one is closed once it has been quiet for a moment. What is left at the cut-off loses its further input, none of which
has run. In each case `ClientTable.close` answers the request in flight.

While the cluster goes on, the listeners stay open a little longer than the clients. A Sentinel or cluster client asks
the node that it knows best where to go, and that is often this one.
"""

from math import inf

from makoredis.server.net.reactor import Reactor
from makoredis.server.request.in_flight import Requests
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait

IDLE_SECONDS = 0.25
"""A client that has been quiet for this long is not expected to send a request soon."""
RECONNECT_SECONDS = 0.25
"""The listeners stay open for this long after the last of the earlier clients was closed."""
CUT_OFF_SECONDS = 1.0
"""A client that is never between two requests, such as one with an endless pipeline, is served for this long."""
_REASON = "shutdown"


class Departure:
    """Ends the sessions of one node. The client that has sent SHUTDOWN stays until the process ends."""

    def __init__(self, reactor: Reactor, requests: Requests, election_seconds: float) -> None:
        self._reactor = reactor
        self._clients = reactor.clients
        self._clock = reactor.clock
        self._requests = requests
        self._election_seconds = election_seconds
        self._cut_off_at = inf
        self._listens_until = -inf
        self._last_due_id: float = -1
        """The sessions up to this id are to be closed: first the earlier clients, and then all."""
        self._led_at = self._clock.steady

    def advance(self, *, has_refuge: bool, is_urgent: bool, is_late: bool) -> None:
        """Closes what is due.

        Args:
            has_refuge: whether the clients can go on at another node.
            is_urgent: whether no further command may begin.
            is_late: whether the stop's deadline has passed, so that no request is waited for.
        """
        now, sessions = self._clock.steady, self._sessions()
        if self._cut_off_at == inf:
            self._cut_off_at = now + CUT_OFF_SECONDS
            self._last_due_id = max([each.id for each in sessions], default=0)
            self._reactor.watch_output(self._close_if_answered)
        is_cut_off = is_urgent or is_late or now >= self._cut_off_at
        has_earlier = any(map(self._is_due, sessions))
        if is_cut_off or not has_refuge or not (has_earlier or now < self._listens_until):
            self._reactor.doors.close()
            self._last_due_id = inf
        is_leaderless = self._is_leaderless()
        for session in sessions:
            if is_late or (is_cut_off and is_leaderless and not self._is_led(session)):
                self._clients.close_now(session, _REASON)
            elif self._is_due(session) and (is_cut_off or self._is_idle(session, IDLE_SECONDS if has_refuge else 0)):
                self._close(session)
        for session in self._reactor.sessions.values():
            session.connection.want_flush()  # its client may have acknowledged the last reply
        self._reactor.flush()

    def has_requests(self) -> bool:
        """Returns whether a request is in flight that can still end."""
        is_leaderless = self._is_leaderless()
        return any(not is_leaderless or self._is_led(each) for each in self._clients.waits.requesting())

    def has_answered(self) -> bool:
        """Returns whether no request is in flight, and none can follow."""
        return self._last_due_id == inf and not self._sessions()

    def is_over(self) -> bool:
        """Returns whether all clients have their replies too."""
        return self._last_due_id == inf and all(map(_awaits_exit, self._reactor.sessions.values()))

    def _sessions(self) -> list[Session]:
        return [session for session in self._clients.by_id.values() if not _awaits_exit(session)]

    def _is_leaderless(self) -> bool:
        """Returns whether a shard has had no leader for an election timeout."""
        if not self._reactor.node.shards.leaders.silent():
            self._led_at = self._clock.steady
        return self._clock.steady >= self._led_at + self._election_seconds

    def _is_led(self, session: Session) -> bool:
        return self._requests.is_led(session.request.names())

    def _is_due(self, session: Session) -> bool:
        return session.id <= self._last_due_id and session.closing_reason is None

    def _is_idle(self, session: Session, seconds: float) -> bool:
        connection, wait = session.connection, session.wait
        is_waiting = wait.ends_with_input() or (wait.reason is None and not connection.backlog)
        return is_waiting and self._clock.steady >= connection.last_active + seconds

    def _close_if_answered(self, session: Session) -> None:
        """Closes a client whose last reply is about to leave, unless it is within a pipeline or a transaction."""
        is_within = session.wait.reason is not None or session.multi is not None or session.watch_marks
        if self._is_due(session) and not is_within and not session.connection.has_input():
            session.connection.cork()
            self._close(session)

    def _close(self, session: Session) -> None:
        self._listens_until = self._clock.steady + RECONNECT_SECONDS
        self._clients.close(session, _REASON)


def _awaits_exit(session: Session) -> bool:
    return session.wait.reason is Wait.SHUTDOWN and not session.connection.has_output()
