"""Measures the round trip to each peer, through both nodes' event loops. An idle cluster sends no pings."""

from collections.abc import Callable
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import Ping, Pong
from makoredis.server.server import Server


class Pings:
    """Lives on the node's loop."""

    def __init__(self, server: Server) -> None:
        self._node = server.node
        self._round_trips = server.causes.round_trips

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """Returns its entries in the table of peer messages."""
        return {Ping: self._respond, Pong: self._record}

    def send(self) -> None:
        """Pings every connected peer, and forgets the round trips of nodes that have left."""
        node = self._node
        if node.transport is None:
            return
        for peer in self._round_trips.keys() - node.transport.links.keys():
            del self._round_trips[peer]
        if not node.shards.is_idle():
            for peer in node.transport.connected():
                node.outbox.send(peer, Ping(node.incarnation, int(node.now() * 1e6)))
            node.outbox.flush()

    def _respond(self, peer: NodeId, ping: Ping) -> None:
        self._node.outbox.send(peer, Pong(ping.incarnation, ping.sent_us))

    def _record(self, peer: NodeId, pong: Pong) -> None:
        if pong.incarnation == self._node.incarnation:
            self._round_trips[peer].add(max(0.0, self._node.now() - pong.sent_us / 1e6))
