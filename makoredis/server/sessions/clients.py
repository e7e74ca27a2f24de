"""The table of this node's sessions, and the work that stages hand back to the reactor."""

from collections.abc import Callable

import trio

from makoredis.base import console
from makoredis.server.sessions.session import Session


class ClientTable:
    """All open sessions."""

    def __init__(self, close: Callable[[Session, str], None]) -> None:
        """
        Args:
            close: ends a connection, with a reason (`Reactor.close`).
        """
        self.close = close
        self.by_id: dict[int, Session] = {}
        self.resumed: list[Session] = []
        self.deferred: list[Callable[[], None]] = []
        self.sleep: trio.CancelScope | None = None
        """While the reactor waits for a descriptor."""

    def resume(self, session: Session) -> None:
        """Continues with a session's backlog in this turn or the next."""
        self.resumed.append(session)
        self._wake()

    def release(self, session: Session) -> None:
        """Ends a session's wait and resumes it."""
        session.unblock()
        self.resume(session)

    def defer(self, work: Callable[[], None]) -> None:
        """Runs something in the next turn, so that other clients are served in between."""
        self.deferred.append(work)
        self._wake()

    def _wake(self) -> None:
        if self.sleep is not None:  # this is a turn of the timer, and no event may follow
            self.sleep.cancel()

    def close_listeners(self, reason: str, is_concerned: Callable[[Session], bool]) -> None:
        """Closes the subscribers or caching clients that may have missed something."""
        sessions = list(filter(is_concerned, self.by_id.values()))
        for session in sessions:
            self.close(session, reason)
        if sessions:
            console.log("warning", f"closed {len(sessions)} subscribed or caching connections: {reason}")
