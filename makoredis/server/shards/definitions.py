"""A change of function libraries or indexes is answered when all nodes have it (docs/adr/0069).

They are in the log of the group of all nodes, and each node uses its own replica of them for its clients' requests. So
the node that has the answer to such a change asks the others to say when they have applied it.
"""

from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId
from makoredis.cluster.messages import WhoLeads
from makoredis.server.routes import Route

if TYPE_CHECKING:
    from makoredis.server.shards.router import Router

PATIENCE_SECONDS = 1.0
"""So long another node is waited for, and after that not again until it has answered."""


class Definitions:
    """How far the other nodes have applied that log."""

    def __init__(self, router: "Router") -> None:
        self.router = router
        self.node = router.server.node
        self._wanted = 0
        """The highest index that the others were asked for."""
        self._applied: dict[NodeId, int] = {}
        self._awaited_since: dict[NodeId, float] = {}
        """Who owes an answer; monotonic seconds."""
        self._questions: dict[NodeId, int] = {}
        """Who waits for this node to get to which index."""

    def are_changed_by(self, route: Route) -> bool:
        """Whether a command writes, and not to keys."""
        return route.is_data and route.is_write and not self.router.takes(route)

    def are_awaited(self, index: int) -> bool:
        """Whether another node is still to say that it has applied an entry."""
        if index > self._wanted:
            self._wanted = index
            for peer in sorted(self.node.host.core.status().configuration.members()):
                self._ask(peer)
        now = self.node.now()
        return any(
            self._applied.get(peer, 0) < index and now - since < PATIENCE_SECONDS
            for peer, since in self._awaited_since.items()
        )

    def _ask(self, peer: NodeId) -> None:
        if self.node.is_connected(peer):
            self._awaited_since.setdefault(peer, self.node.now())
            self.node.outbox.send(peer, WhoLeads(self._wanted))

    def answered(self, peer: NodeId, applied: int | None) -> None:
        """Another node says how far it is. None: it cannot, and is not waited for."""
        if self._awaited_since.pop(peer, None) is not None and applied is not None:
            self._applied[peer] = applied
            if applied < self._wanted:
                self._ask(peer)

    def asked(self, peer: NodeId, index: int) -> None:
        """Another node waits for this one."""
        self._questions[peer] = min(index, self._questions.get(peer, index))

    def end_turn(self) -> None:
        """Answers the questions for what is applied by now."""
        applied = self.node.host.applied_index
        for peer in [peer for peer, index in self._questions.items() if index <= applied]:
            del self._questions[peer]
            self.router.server.forwarding.tell_leader(peer)

    def peer_connected(self, peer: NodeId) -> None:
        """What was said to a node, or by it, may be lost."""
        if peer in self._awaited_since:
            self._ask(peer)
