"""Function libraries and index definitions, which the metadata group replicates (docs/adr/0069).

Each node uses its own replica of them, so a change is answered when all nodes have it.
"""

from collections.abc import Callable

from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import AwaitDefinitions, HasDefinitions
from makoredis.cluster.node import Node
from makoredis.server.turn.agenda import DEFINITIONS, Agenda

PATIENCE_SECONDS = 1.0
"""How long another node is waited for. After that it is not waited for again until it has responded."""
WAIT_SECONDS_MAX = 5.0
"""How long a reply waits for this node's own replica."""


class Propagation:
    """Holds replies until all nodes show a change of the definitions."""

    def __init__(self, node: Node, agenda: Agenda) -> None:
        self._agenda = agenda
        self._node = node
        self.waiting: list[tuple[int, float, Callable[[], None]]] = []
        """The change's timestamp, the deadline in monotonic seconds, and what follows."""
        self._wanted_ts = 0
        self._shown: dict[NodeId, int] = {}
        self._awaited_since: dict[NodeId, float] = {}
        """The nodes that owe a response."""
        self._requests: dict[NodeId, int] = {}
        """The nodes that wait for this one, each with a timestamp."""

    def wait(self, ts: int, then: Callable[[], None]) -> None:
        """Calls `then` at the end of a turn, once the change with this timestamp is everywhere."""
        self.waiting.append((ts, self._node.now() + WAIT_SECONDS_MAX, then))
        self._agenda.announce(DEFINITIONS)
        self._wanted_ts = max(self._wanted_ts, ts)
        for peer in sorted(self._node.metadata.core.status().configuration.members()):
            self._request(peer)

    def _request(self, peer: NodeId) -> None:
        if self._node.is_connected(peer):
            self._awaited_since.setdefault(peer, self._node.now())
            self._node.outbox.send(peer, AwaitDefinitions(self._wanted_ts))

    def _has(self, ts: int) -> bool:
        return self._node.definitions_ts() >= ts

    def _is_everywhere(self, ts: int, now: float) -> bool:
        return self._has(ts) and not any(
            self._shown.get(peer, 0) < ts and now - since < PATIENCE_SECONDS
            for peer, since in self._awaited_since.items()
        )

    def is_waiting(self) -> bool:
        return bool(self._requests or self.waiting)

    def end_turn(self) -> None:
        """Responds to other nodes, and releases replies."""
        if not self._requests and not self.waiting:
            return
        for peer in [peer for peer, ts in self._requests.items() if self._has(ts)]:
            self._node.outbox.send(peer, HasDefinitions(self._requests.pop(peer)))
        now = self._node.now()
        waiting, self.waiting = self.waiting, []
        for ts, deadline, then in waiting:
            if now >= deadline or self._is_everywhere(ts, now):
                then()
            else:
                self.waiting.append((ts, deadline, then))

    def peer_message(self, peer: NodeId, message: AwaitDefinitions | HasDefinitions) -> None:
        if isinstance(message, AwaitDefinitions):
            self._requests[peer] = min(message.ts, self._requests.get(peer, message.ts))
        elif self._awaited_since.pop(peer, None) is not None:
            self._shown[peer] = max(message.ts, self._shown.get(peer, 0))
            if message.ts < self._wanted_ts:
                self._request(peer)

    def peer_connected(self, peer: NodeId) -> None:
        """Messages to or from a node may have been lost."""
        if peer in self._awaited_since:
            self._request(peer)
