"""Logs what a request waits for, once it has waited for longer than any election takes."""

from typing import Final

from makoredis.base import console
from makoredis.base.ids import ShardId
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.shards import Shards
from makoredis.server.sessions.client_request import State
from makoredis.server.sessions.session import Session

STALL_SECONDS: Final = 5.0
REPEAT_SECONDS: Final = 10.0
"""The pause between two lines, however many requests wait."""


class StallLog:
    """Watches the requests of one node."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._due = 0.0

    def look(self, sessions: list[Session], now: float) -> None:
        """Logs the oldest of these sessions' requests if it has stalled."""
        if now < self._due:
            return
        oldest: Session | None = None
        count = 0
        for session in sessions:
            request = session.request
            is_polling = request.errand is not None and request.shard == METADATA  # as MAKO REMOVE does, for minutes
            if session.wait.has_request() and now - session.wait.began > STALL_SECONDS and not is_polling:
                count += 1
                oldest = session if oldest is None or session.wait.began < oldest.wait.began else oldest
        if oldest is not None:
            self._due = now + REPEAT_SECONDS
            name = oldest.request.routes[0].name if len(oldest.request.routes) > 0 else "a request"
            waited = f"{name} of client {oldest.id} has waited for {now - oldest.wait.began:.0f} s"
            console.log("warning", f"{waited}: {self._cause(oldest)}" + f" ({count} requests wait)" * (count > 1))

    def _cause(self, session: Session) -> str:
        shards = self._shards
        causes: list[str] = []
        if session.request.state is State.SCHEDULED:
            causes.append(shards.coordinator.describe_oldest() or "it is queued behind requests on the same keys")
        elif session.request.state is State.SENT:
            causes.append(f"node {session.request.leader} has not answered for shard {session.request.shard}")
        elif session.request.state is not State.IDLE:
            causes.append(f"no leader of shard {session.request.shard} has taken it")
        if session.request.redirections > 0:
            causes.append(f"it was redirected {session.request.redirections} times, because slots have moved")
        silent: list[ShardId] = sorted(shards.leaders.silent())
        if silent:
            causes.append(f"no leader is heard of shard {', '.join([str(shard) for shard in silent])}")
        return "; ".join(causes)
