"""Brings the metadata group's state to all nodes: definitions (functions, indexes) and settings (docs/adr/0069).

Each node uses its own copy, so a change is answered when every connected node has confirmed it. The leader sends each
peer what its log does not give it: the settings to all, and the definitions to a witness or a node that is no member.
Either is sent whole.
"""

from collections.abc import Callable

from makoredis.base.ids import NodeId
from makoredis.base.record import wire_encode
from makoredis.cluster.net.feed_messages import Definitions
from makoredis.cluster.net.messages import AwaitMetadata, HasMetadata, SettingsNews
from makoredis.cluster.node import Node
from makoredis.server.settings.local import LocalSettings
from makoredis.server.turn.agenda import SETTINGS, Agenda

PATIENCE_SECONDS = 1.0
"""How long another node is waited for. After that it is not waited for again until it has responded."""
WAIT_SECONDS_MAX = 5.0
"""How long a reply waits for this node's own replica."""
_NOTHING = HasMetadata(0, 0)


def _covers(has: HasMetadata, wanted: AwaitMetadata) -> bool:
    return has.ts >= wanted.ts and has.version >= wanted.version


class Propagation:
    """Holds replies until all nodes have a change, and sends the leader's copies."""

    def __init__(self, node: Node, agenda: Agenda, local: LocalSettings) -> None:
        self._agenda = agenda
        self._node = node
        self._local = local
        self.waiting: list[tuple[AwaitMetadata, float, Callable[[], None]]] = []
        """The change, the deadline in monotonic seconds, and what follows."""
        self._wanted = AwaitMetadata(0, 0)
        self._confirmed: dict[NodeId, HasMetadata] = {}
        self._awaited_since: dict[NodeId, float] = {}
        """The nodes that owe a response."""
        self._requests: dict[NodeId, AwaitMetadata] = {}
        """The nodes that wait for this one."""
        self._copied: dict[NodeId, int] = {}
        """At the leader: the timestamp of the definitions that each peer was sent."""

    # -- the client's node

    def wait(self, then: Callable[[], None], *, ts: int = 0, version: int = 0) -> None:
        """Calls `then` at the end of a turn, once all nodes have the definitions of `ts` and settings of `version`."""
        self.waiting.append((AwaitMetadata(ts, version), self._node.now() + WAIT_SECONDS_MAX, then))
        self._agenda.announce(SETTINGS)
        if version > self._wanted.version:
            self.send_settings()  # a peer may not reach the leader
        self._wanted = AwaitMetadata(max(self._wanted.ts, ts), max(self._wanted.version, version))
        for peer in self._peers():
            self._request(peer)

    def _peers(self) -> list[NodeId]:
        return [peer for peer in self._node.shards.peers() if self._node.is_connected(peer)]

    def _request(self, peer: NodeId) -> None:
        self._awaited_since.setdefault(peer, self._node.now())
        self._node.outbox.send(peer, self._wanted)

    def _here(self) -> HasMetadata:
        return HasMetadata(self._node.definitions_ts(), self._local.committed.version)

    def _is_everywhere(self, change: AwaitMetadata, now: float) -> bool:
        return _covers(self._here(), change) and all(
            _covers(self._confirmed.get(peer, _NOTHING), change) or now - since >= PATIENCE_SECONDS
            for peer, since in self._awaited_since.items()
        )

    # -- the leader

    def send_settings(self) -> None:
        """Sends all peers the committed version."""
        news = SettingsNews(wire_encode(self._local.committed))
        for peer in self._peers():
            self._node.outbox.send(peer, news)

    def _send_definitions(self) -> None:
        node, ts = self._node, self._node.shards.definitions.ts
        configuration = node.metadata.core.state.configuration
        have_log = configuration.members() - set(configuration.witnesses)
        for peer in self._peers():
            if peer not in have_log and self._copied.get(peer, 0) < ts:
                self._copied[peer], space = ts, node.definitions()
                node.outbox.send(peer, Definitions(ts, space.libraries, space.catalog))

    # -- the turn

    def is_waiting(self) -> bool:
        return bool(self._requests or self.waiting)

    def end_turn(self) -> None:
        """Sends copies, responds to other nodes, and releases replies."""
        if self._node.metadata.is_settled():
            self._send_definitions()
        here = self._here()
        for peer in [peer for peer, wanted in self._requests.items() if _covers(here, wanted)]:
            del self._requests[peer]
            self._node.outbox.send(peer, here)
        now = self._node.now()
        waiting, self.waiting = self.waiting, []
        for change, deadline, then in waiting:
            if now >= deadline or self._is_everywhere(change, now):
                then()
            else:
                self.waiting.append((change, deadline, then))

    def peer_message(self, peer: NodeId, message: AwaitMetadata | HasMetadata | Definitions) -> None:
        if isinstance(message, Definitions):
            if message.ts > self._node.definitions_ts():
                self._node.adopt_definitions(message)
        elif isinstance(message, AwaitMetadata):
            self._requests.setdefault(peer, message)  # the sender asks again for more
        elif self._awaited_since.pop(peer, None) is not None:
            self._confirmed[peer] = message
            if not _covers(message, self._wanted):
                self._request(peer)

    def peer_connected(self, peer: NodeId) -> None:
        """Messages to or from a node may have been lost, and it may have restarted."""
        self._copied.pop(peer, None)
        if peer in self._awaited_since:
            self._request(peer)
