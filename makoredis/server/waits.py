"""WAIT and WAITAOF: clients that want to know how far their writes have come.

A client hears of its own write only when it is on the disks of a majority. So there is nothing to wait for with less
than a majority in mind; more than that is what WAIT tells.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.server.session import Session
from makoredis.storage.disk import Durability
from resp.replies import Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

UNBLOCKED = ClientError("UNBLOCKED client unblocked via CLIENT UNBLOCK")
"""What CLIENT UNBLOCK with ERROR has anybody answered who waits."""


@dataclass(slots=True)
class Waiting:
    """One client."""

    session: Session
    replicas: int
    deadline_ms: int
    """0 = never."""
    disks: int | None
    """WAITAOF: how many disks of this node have to have it, 0 or 1; None: it is a WAIT."""
    needs_sync: bool
    """Whether what was acknowledged is not on the disks yet, and has to be."""
    question: int = 0
    """The number of what leaders are asked (`cluster.replicated`)."""
    known: int = 0
    """So many have it in any case."""


class Waits:
    """All clients of this node that wait for replicas."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.waiting: list[Waiting] = []
        self.replicated = server.node.shards.replicated

    def needs_sync(self, disks: int | None) -> bool:
        """See `Waiting`."""
        return disks is not None and self.server.node.durability is Durability.INTERVAL

    def majority(self, *, needs_sync: bool) -> int:
        """How many other replicas have whatever a client was told."""
        return 0 if needs_sync else len(self.server.node.metadata.core.status().configuration.voters) // 2

    def is_on_disk(self, waiting: Waiting) -> bool:
        """Whether this node's disk has what the client has written."""
        node = self.server.node
        if node.durability is not Durability.INTERVAL:
            return node.durability is not Durability.MEMORY
        if waiting.question:
            return self.replicated.is_synced_here(waiting.question)
        is_here = node.shards.snapshot.ts >= waiting.session.seen_ts
        return is_here and all(each.synced.index >= each.applied_index for each in node.shards.replicas.values())

    def reply(self, waiting: Waiting, count: int) -> Reply:
        """What a client is told that waits no longer."""
        return count if waiting.disks is None else [int(self.is_on_disk(waiting)), count]

    def park(self, session: Session, waiting: Waiting) -> None:
        """Makes a session wait; its further requests go to its backlog."""
        session.blocked = waiting
        session.refresh_special()
        self.waiting.append(waiting)
        waiting.question = self.replicated.begin(waiting.replicas, are_synced=waiting.needs_sync)
        if waiting.deadline_ms:
            self.server.timer.wake_at(waiting.deadline_ms)

    def end_turn(self) -> None:
        """Answers those who have waited enough: for replicas, or for their time."""
        now_ms = self.server.now_ms
        for waiting in self.waiting[:]:
            session = waiting.session
            count = self._count(waiting)
            is_over = bool(waiting.deadline_ms) and waiting.deadline_ms <= now_ms
            if session.closed_reason is not None or session.blocked is not waiting:
                self._forget(waiting)
            elif is_over or (count >= waiting.replicas and (not waiting.disks or self.is_on_disk(waiting))):
                self._finish(waiting, self.reply(waiting, count))

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait for replicas."""
        waiting = session.blocked
        if not isinstance(waiting, Waiting):
            return False
        reply = self.server.error_reply(UNBLOCKED) if with_error else self.reply(waiting, self._count(waiting))
        self._finish(waiting, reply)
        return True

    def _finish(self, waiting: Waiting, reply: Any) -> None:
        session = waiting.session
        self._forget(waiting)
        session.blocked = None
        session.refresh_special()
        self.server.dispatcher.answer_late(session, reply)
        self.server.reactor.resume(session)

    def _count(self, waiting: Waiting) -> int:
        if waiting.needs_sync:
            self.server.node.wake()  # followers that are silent do not say what they have synced
        return max(waiting.known, self.replicated.count(waiting.question))

    def _forget(self, waiting: Waiting) -> None:
        self.waiting.remove(waiting)
        if waiting.question:
            self.replicated.end(waiting.question)

    def next_deadline_ms(self) -> int | None:
        """When somebody's time is over."""
        return min((waiting.deadline_ms for waiting in self.waiting if waiting.deadline_ms), default=None)
