"""The table of this node's sessions, their one close, and the work that stages hand back to the reactor."""

from collections.abc import Callable
from functools import partial
from typing import Final

import trio

from makoredis.base import console
from makoredis.base.latencies import no_latencies, record_latency
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.connection import OPEN, SENDING
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import REPLY, RULES, Wait, WaitTable
from makoredis.server.turn.clock import TurnClock

CLIENT_IDS_PER_NODE: Final = 10**12
"""Each node numbers its clients in a range of its own, so that an id names one client in the cluster."""


class ClientTable:
    """All open sessions."""

    def __init__(
        self,
        clock: TurnClock,
        now: Callable[[], float],
        wake_at: Callable[[int], None],
        on_end: Callable[[Session], None],
    ) -> None:
        """
        Args:
            on_end: has the stages forget a session.
        """
        self._clock = clock
        self._now = now
        self._on_end = on_end
        self.by_id: dict[int, Session] = {}
        self._delivering: dict[int, Session] = {}
        """By id, the sessions that have ended while their sockets are open."""
        self.waits = WaitTable(self.by_id, now, wake_at)
        self.read_ahead_bytes = 0
        """While a client's request runs, input beyond this stays in its socket; 0: only commands are counted."""
        self.closing: list[Session] = []
        """The sessions whose close waits for a request. The router drops those that it can still recall."""
        self.departed: dict[Session, None] = {}
        """The clients of these sessions have shut down their side, and their commands still run."""
        self.resumed: list[Session] = []
        self.deferred: list[Callable[[], None]] = []
        self.held_replies: list[tuple[Session, bytes, float]] = []
        """Those of caching clients that wait for the invalidations of their own writes, and since when."""
        self.sleep: trio.CancelScope | None = None
        """While the reactor waits for a descriptor."""
        self.latencies = no_latencies()
        """From a request's start to its reply; without those that waited for keys."""

    def connected(self) -> list[Session]:
        """Returns the sessions that limits and statistics count: the open ones, and ended ones with unsent replies."""
        return [*self.by_id.values(), *self._owed()]

    def connected_count(self) -> int:
        return len(self.by_id) + len(self._owed())

    def _owed(self) -> list[Session]:
        return [session for session in self._delivering.values() if session.connection.has_output()]

    def resume(self, session: Session) -> None:
        """Continues with a session's backlog in this turn or the next."""
        self.resumed.append(session)
        self.wake()

    def release(self, session: Session) -> None:
        """Ends a wait whose command has not run or has been answered, and resumes the session or its held request."""
        if session.wait.again is not None:
            self.waits.suspend(session, Wait.RETRY, session.wait.again)
            self.defer(partial(self._start_over, session))  # the caller may be a command within a transaction
            return
        self.waits.leave(session, session.wait.since)
        self.resume(session)

    def _start_over(self, session: Session) -> None:
        if session.wait.reason is Wait.RETRY and session.closing_reason is None:
            self.waits.unsuspend(session)()

    def reply(self, session: Session, data: bytes, now: float = 0.0) -> None:
        """Ends a client's wait with replies, forgets its request, and goes on with what it has sent meanwhile."""
        wait, connection = session.wait, session.connection
        session.request.clear()
        if session.on_reply is not None:
            session.show_reply(data)
        if session.tracking is not None and session.tracking.awaited_ts:
            self.held_replies.append((session, data, self._now()))
            return
        if data:
            if wait.reason is REPLY:
                record_latency(self.latencies, int(((now or self._now()) - wait.began) * 1e9))
            is_silent = session.is_quiet() if wait.reason is None else wait.is_silent
            if not is_silent and session.closed_reason is None:
                connection.send(data)
        self.waits.leave(session)
        if session.late_pushes is not None:
            session.release_pushes()
        if session.after_reply is not None:
            session.run_after_reply()
        if connection.peer is not SENDING or connection.phase is not OPEN or connection.backlog:
            self.resume(session)

    def defer(self, work: Callable[[], None]) -> None:
        """Runs something in the next turn, so that other clients are served in between."""
        self.deferred.append(work)
        self.wake()

    def wake(self) -> None:
        """Has the reactor look for work that no descriptor announces."""
        if self.sleep is not None:  # this is a turn of the timer, and no event may follow
            self.sleep.cancel()

    # -- closing

    def hang_up(self, session: Session, reason: str | None = None) -> None:
        """Stops a session's input. The reactor closes it behind the replies of its present command.

        Args:
            reason: None if the client has chosen the end, as by QUIT. Then it may take any time to read its replies.
        """
        session.stop_input(reason, self._clock.steady)
        self.resume(session)

    def close(self, session: Session, reason: str) -> None:
        """Stops a session's input, finishes or recalls its request, sends what is owed, and closes the connection.

        Every ending that the server chooses comes here. The reactor enforces the deadline (`reactor.CLOSE_SECONDS`).
        """
        if session.closed_reason is not None:
            return
        self.hang_up(session, reason)
        wait = session.wait
        if wait.reason is None or not RULES[wait.reason].owes_reply or session.request.has_never_left():
            self.end(session, reason)
            return
        self.closing.append(session)
        if wait.job is not None:
            wait.job.recall()

    def close_now(self, session: Session, reason: str) -> None:
        """Closes a session whose request has timed out or must not be retried. Only a known result is still sent."""
        request = session.request
        if request.state is State.IDLE and request.count > 0:
            self.close(session, reason)
        else:
            self.hang_up(session, reason)
            self.end(session, reason)

    def close_unread(self, session: Session, reason: str) -> None:
        """The same for a client whose unread replies exceed a limit. They are dropped."""
        session.connection.lose()
        self.hang_up(session, reason)
        self.end(session, reason)

    def end(self, session: Session, reason: str) -> None:
        """Has the stages forget a session that is owed nothing but the output that its connection has."""
        if session.closed_reason is not None:
            return
        self.by_id.pop(session.id, None)
        self.departed.pop(session, None)
        self._delivering[session.id] = session
        if session.tracking is not None and session.tracking.awaited_ts:
            self._send_held_reply(session)
        job = session.wait.job
        if job is not None:
            job.forget()
        self.waits.leave(session)
        session.end(reason)
        self._on_end(session)

    def _send_held_reply(self, session: Session) -> None:
        """Sends a reply without its invalidations. A caching client forgets everything when its connection ends."""
        for holder, data, _ in self.held_replies:
            if holder is session and not session.wait.is_silent:
                session.connection.send(data)

    def remove(self, session: Session, reason: str) -> None:
        """Forgets a session whose socket is closed."""
        self.end(session, reason)
        del self._delivering[session.id]

    def close_listeners(self, reason: str, is_concerned: Callable[[Session], bool]) -> None:
        """Closes the subscribers or caching clients that may have missed something."""
        sessions = list(filter(is_concerned, self.by_id.values()))
        for session in sessions:
            self.close(session, reason)
        if sessions:
            console.log("warning", f"closed {len(sessions)} subscribed or caching connections: {reason}")
