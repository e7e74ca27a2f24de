"""Changes of the topology that clients watch: Sentinel's `+switch-master`, and a cluster's config epoch."""

from makoredis.base.ids import NodeId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.node import Node
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.sentinel_events import SentinelEvents
from makoredis.server.state.topology import ConfigEpoch, named_master, shows_cluster

CHANNEL = b"+switch-master"


class Switches:
    """Looks at who leads, also while nobody listens: a client may subscribe and cause a failover within one tick."""

    def __init__(self, node: Node, pubsub: PubSub) -> None:
        self.node = node
        self.pubsub = pubsub
        self.epoch = ConfigEpoch(node)
        self._events = SentinelEvents(node, pubsub)
        self._master: NodeId | None = None
        """The last one; None: none is known yet."""
        self._addresses: dict[bool, tuple[str, int]] = {}
        """Of that master, without and with TLS. It may have left the cluster when its successor is known."""

    def tick(self) -> None:
        """Says to this node's clients what has changed since the last time."""
        if not shows_cluster(self.node, self.pubsub.config):
            return
        self.epoch.tick()
        if self.node.shards.definitions.local[METADATA].space.config.is_standby:  # its promotion is the next switch
            self._master, self._addresses = NodeId(0), dict.fromkeys((False, True), ("?", 0))
            return
        self._switch()
        self._events.tick(self._master)

    def _switch(self) -> None:
        master = named_master(self.node)
        if master is None or master == self._master:
            return
        for has_tls in (False, True):
            addresses = self.node.client_addresses(has_tls=has_tls)
            if master not in addresses:
                continue
            if self._master is not None and (old := addresses.get(self._master) or self._addresses.get(has_tls)):
                words = (self.node.settings.cluster, *old, *addresses[master])
                self.pubsub.say(CHANNEL, " ".join(map(str, words)).encode(), has_tls=has_tls)
            self._addresses[has_tls] = addresses[master]
        self._master = master
