"""Logs what a request waits for, once it has waited for longer than any election takes."""

from typing import Final

from makoredis.base import console
from makoredis.base.ids import ShardId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.shards import Shards
from makoredis.server.sessions.session import Session, State, Wait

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
            is_polling = session.errand is not None and session.shard == METADATA  # as MAKO REMOVE does, for minutes
            if session.blocked is Wait.REPLY and now - session.waits_since > STALL_SECONDS and not is_polling:
                count += 1
                oldest = session if oldest is None or session.waits_since < oldest.waits_since else oldest
        if oldest is not None:
            self._due = now + REPEAT_SECONDS
            name = oldest.routes[0].name if len(oldest.routes) > 0 else "a request"
            waited = f"{name} of client {oldest.id} has waited for {now - oldest.waits_since:.0f} s"
            console.log("warning", f"{waited}: {self._cause(oldest)}" + f" ({count} requests wait)" * (count > 1))

    def _cause(self, session: Session) -> str:
        shards = self._shards
        causes: list[str] = []
        if session.state is State.SCHEDULED:
            causes.append(shards.coordinator.describe_oldest() or "it is queued behind requests on the same keys")
        elif session.state is State.SENT:
            causes.append(f"node {session.leader} has not answered for shard {session.shard}")
        elif session.state is not State.IDLE:
            causes.append(f"no leader of shard {session.shard} has taken it")
        if session.redirections > 0:
            causes.append(f"it was redirected {session.redirections} times, because slots have moved")
        silent: list[ShardId] = sorted(shards.leaders.silent())
        if silent:
            causes.append(f"no leader is heard of shard {', '.join([str(shard) for shard in silent])}")
        return "; ".join(causes)
