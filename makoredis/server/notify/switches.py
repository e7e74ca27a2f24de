"""Changes of the topology that clients watch: Sentinel's `+switch-master`, and a cluster's config epoch."""

from makoredis.base.ids import NodeId
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.notify.sentinel_channels import SentinelChannels
from makoredis.server.notify.sentinel_events import EVENTS, SentinelEvents, master_name
from makoredis.server.state.topology import ConfigEpoch, alive_nodes, named_master, sentinel_places, shows_cluster

CHANNEL = b"+switch-master"


class Switches:
    """Looks at who leads, also while nobody listens: a client may subscribe and cause a failover within one tick."""

    def __init__(self, node: Node, pubsub: PubSub, channels: SentinelChannels) -> None:
        self.node = node
        self.pubsub = pubsub
        self.epoch = ConfigEpoch(node)
        self._channels = channels
        self._events = SentinelEvents(node, pubsub.config, pubsub.say, is_sentinel_port=False)
        self._port_events = SentinelEvents(node, pubsub.config, channels.say, is_sentinel_port=True)
        self._alive_at: dict[NodeId | None, float] = {}
        """By node, when it was last seen alive. The entry of None says when there last was a master."""
        self._started_at = node.now()
        self._master: NodeId | None = None
        """The last one; None: none is known yet."""
        self._addresses: dict[bool, tuple[str, int]] = {}
        """Of that master, without and with TLS. It may have left the cluster when its successor is known."""

    def tick(self) -> None:
        """Says to this node's clients what has changed since the last time."""
        if not shows_cluster(self.node, self.pubsub.config):
            return
        self.epoch.tick()
        self._alive_at.update(dict.fromkeys(alive_nodes(self.node), self.node.now()))
        if self.node.shards.definitions.local[METADATA].space.config.is_standby:  # its promotion is the next switch
            self._master, self._addresses = NodeId(0), dict.fromkeys((False, True), ("?", 0))
            return
        self._switch()
        is_heard = bool(self.pubsub.patterns) or not self.pubsub.channels.keys().isdisjoint(EVENTS)
        self._events.tick(self._master if is_heard else None)
        self._port_events.tick(self._master if self._channels.sessions else None)

    def down_ms(self, node: NodeId | None) -> int:
        """Returns for how long a node that is down has been so. None stands for a missing master."""
        return round(1000 * (self.node.now() - self._alive_at.get(node, self._started_at)))

    def _switch(self) -> None:
        master = named_master(self.node)
        if master is not None:
            self._alive_at[None] = self.node.now()
        if master is None or master == self._master:
            return
        for has_tls in (False, True):
            addresses = sentinel_places(self.node, has_tls=has_tls)
            if master not in addresses:
                continue
            if self._master is not None and (old := addresses.get(self._master) or self._addresses.get(has_tls)):
                words = (master_name(self.node, self.pubsub.config), *old, *addresses[master])
                for say in (self.pubsub.say, self._channels.say):
                    say(CHANNEL, " ".join(map(str, words)).encode(), has_tls=has_tls)
            self._addresses[has_tls] = addresses[master]
        self._master = master
