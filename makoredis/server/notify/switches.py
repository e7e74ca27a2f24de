"""Tells clients of a Redis Sentinel that another node leads: they listen to `+switch-master`."""

from makoredis.base.ids import NodeId
from makoredis.cluster.node import Node
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.state.topology import shown_leader, shows_cluster

CHANNEL = b"+switch-master"


class Switches:
    """Looks at who leads, also while nobody listens: a client may subscribe and cause a failover within one tick."""

    def __init__(self, node: Node, pubsub: PubSub) -> None:
        self.node = node
        self.pubsub = pubsub
        self._leader: NodeId | None = None
        """Who was a leader last; None: none is known yet."""

    def tick(self) -> None:
        """Says to this node's clients what has changed since the last time."""
        if not shows_cluster(self.node):
            return
        old, leader = self._leader, shown_leader(self.node)
        if leader is None or leader == old:
            return
        self._leader = leader
        for has_tls in (False, True):
            addresses = self.node.client_addresses(has_tls=has_tls)
            if old in addresses and leader in addresses:
                words = (self.node.settings.cluster, *addresses[old], *addresses[leader])
                self.pubsub.say(CHANNEL, " ".join(map(str, words)).encode(), has_tls=has_tls)
