"""The table of this node's sessions, and the work that stages hand back to the reactor."""

from collections.abc import Callable

import trio

from makoredis.base import console
from makoredis.base.latencies import no_latencies, record_latency
from makoredis.server.sessions.session import Session, Wait


class ClientTable:
    """All open sessions."""

    def __init__(self, close: Callable[[Session, str], None], now: Callable[[], float]) -> None:
        """
        Args:
            close: ends a connection, with a reason (`Reactor.close`).
        """
        self.close = close
        self._now = now
        self.by_id: dict[int, Session] = {}
        self.read_ahead_bytes = 0
        """While a client's request runs, input beyond this stays in its socket; 0: only commands are counted."""
        self.parked: dict[Session, Wait] = {}
        """The sessions that were parked. Some may have been released since the last tick."""
        self.resumed: list[Session] = []
        self.deferred: list[Callable[[], None]] = []
        self.held_replies: list[tuple[Session, bytes, float]] = []
        """Those of caching clients that wait for the invalidations of their own writes, and since when."""
        self.sleep: trio.CancelScope | None = None
        """While the reactor waits for a descriptor."""
        self.latencies = no_latencies()
        """From a request's start to its reply; without those that waited for keys."""

    def resume(self, session: Session) -> None:
        """Continues with a session's backlog in this turn or the next."""
        self.resumed.append(session)
        self.wake()

    def park(self, session: Session, wait: Wait) -> None:
        """Has the first command of a session's backlog wait until it is released, or its deadline passes."""
        session.blocked, session.since = wait, session.since or self._now()
        self.parked[session] = wait

    def release(self, session: Session) -> None:
        """Ends a session's wait and resumes it."""
        session.unblock()
        self.resume(session)

    def hold(self, session: Session, now: float = 0.0) -> None:
        """Has a session wait until it gets its `reply`. A caller that knows the monotonic time passes it."""
        if session.blocked is not Wait.REPLY:
            session.blocked, session.waits_since = Wait.REPLY, now or self._now()
            session.is_silent = session.is_special and session.reply_mode in ("off", "skip")
        if session.tracking is not None and session.late_pushes is None:
            session.late_pushes = []  # an invalidation must not overtake the value that it is about

    def reply(self, session: Session, data: bytes, now: float = 0.0) -> None:
        """Ends a client's wait with replies, forgets its request, and goes on with what it has sent meanwhile."""
        session.clear()
        if session.on_reply is not None:
            session.show_reply(data)
        if session.tracking is not None and session.tracking.awaited_ts:
            self.held_replies.append((session, data, self._now()))
            return
        if session.blocked is Wait.REPLY:
            is_silent = session.is_silent
            if data:
                record_latency(self.latencies, int(((now or self._now()) - session.waits_since) * 1e9))
        else:
            is_silent = session.reply_mode in ("off", "skip")
        session.blocked = None
        if data and not is_silent and session.closed_reason is None:
            session.out.append(data)
            session.want_flush()
        if session.late_pushes is not None:
            session.flush_late()
        if session.has_ended or session.backlog:
            self.resume(session)

    def hang_up(self, session: Session) -> None:
        """Closes a connection behind the replies of its present request. Its further commands do not run."""
        session.drop_input()
        session.close_after_reply = True
        session.refresh_special()
        session.want_flush()

    def defer(self, work: Callable[[], None]) -> None:
        """Runs something in the next turn, so that other clients are served in between."""
        self.deferred.append(work)
        self.wake()

    def wake(self) -> None:
        """Has the reactor look for work that no descriptor announces."""
        if self.sleep is not None:  # this is a turn of the timer, and no event may follow
            self.sleep.cancel()

    def close_listeners(self, reason: str, is_concerned: Callable[[Session], bool]) -> None:
        """Closes the subscribers or caching clients that may have missed something."""
        sessions = list(filter(is_concerned, self.by_id.values()))
        for session in sessions:
            self.close(session, reason)
        if sessions:
            console.log("warning", f"closed {len(sessions)} subscribed or caching connections: {reason}")
