"""Tells clients of a Redis Sentinel that another node leads: they listen to `+switch-master`."""

from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId
from makoredis.server.info_cluster import shown_leader, shows_cluster

if TYPE_CHECKING:
    from makoredis.server.server import Server

CHANNEL = b"+switch-master"


class Switches:
    """Looks at who leads, also while nobody listens: a client may subscribe and cause a failover within one tick."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self._leader: NodeId | None = None
        """Who was a leader last; None: none is known yet."""

    def tick(self) -> None:
        """Says to this node's clients what has changed since the last time."""
        server = self.server
        if not shows_cluster(server):
            return
        old, leader = self._leader, shown_leader(server)
        if leader is None or leader == old:
            return
        self._leader = leader
        for has_tls in (False, True):
            addresses = server.node.client_addresses(has_tls=has_tls)
            if old in addresses and leader in addresses:
                words = (server.node.settings.cluster, *addresses[old], *addresses[leader])
                server.pubsub.say(CHANNEL, " ".join(map(str, words)).encode(), has_tls=has_tls)
