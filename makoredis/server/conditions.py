"""The states of a node that refuse requests, or take them off the batched path.

A stage that changes one sets its field and calls `refresh`, so the request path reads one flag.
"""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import ShardId
from makoredis.cluster.node import Node
from makoredis.data import events
from makoredis.server.clock import TurnClock
from makoredis.server.config.config import Config
from makoredis.server.net.session import Session
from makoredis.server.notify.monitors import Monitors
from makoredis.server.request.oversize import Oversize
from makoredis.server.routes import Route
from makoredis.server.topology import live_peers

OUT_OF_MEMORY: Final = ClientError("OOM command not allowed when used memory > 'maxmemory'.")
NO_REPLICAS: Final = ClientError("NOREPLICAS Not enough good replicas to write.")


class Conditions:
    """Those of one node."""

    def __init__(self, node: Node, config: Config, clock: TurnClock, monitors: Monitors) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.monitors = monitors
        self.oversize = Oversize(node)
        self.is_out_of_memory = False
        """Whether `maxmemory` is reached and nothing may be evicted."""
        self.is_busy = False
        """Whether a script has run past `busy-reply-threshold`."""
        self.paused_until_ms = 0
        """The end of CLIENT PAUSE."""
        self.notes_new = False
        self.notes_misses = False
        """Whether any node's clients want notifications of new keys, and of reads of missing keys."""
        self.replicas_min = 0
        self.is_special = False
        """Whether every command has to pass the dispatcher's checks."""

    def refresh(self) -> None:
        """To be called after any change of a condition or of the configuration."""
        wanted = self.config.data.notify_events
        self.notes_misses = bool(wanted & events.KEY_MISS)
        self.notes_new = bool(wanted & events.NEW)
        self.replicas_min = self.config.replicas_min
        self.is_special = (
            self.is_paused()
            or self.is_out_of_memory
            or self.node.full_disk.refusal is not None
            or self.notes_misses
            or self.is_busy
            or self.oversize.is_measured()
        )

    def is_paused(self) -> bool:
        return self.paused_until_ms > self.clock.now_ms

    def may_delete(self) -> bool:
        """While nothing can or may be written, a key past its deadline is hidden instead of deleted."""
        return self.node.full_disk.refusal is None and not self.is_paused()

    def redirects(self, session: Session) -> bool:
        """Whether a client gets MOVED for keys that are led elsewhere. It keeps a cluster client's slot map current."""
        return session.is_cluster_client or self.node.settings.redirects

    def write_refusal(self, route: Route) -> ClientError | None:
        """Why nothing may be written now: the disk, missing replicas, or the memory limit."""
        if self.node.full_disk.refusal is not None and route.is_write and self._leads_all():
            return ClientError(self.node.full_disk.refusal)
        if route.is_write and self.lacks_replicas():
            return NO_REPLICAS
        if self.is_out_of_memory and "denyoom" in route.row.flags:
            return OUT_OF_MEMORY
        return None

    def leader_refusal(self) -> str | None:
        """Why the shards that are led here take no writes now, from any node's clients."""
        return self.node.full_disk.refusal or (NO_REPLICAS.text if self.lacks_replicas() else None)

    def lacks_replicas(self) -> bool:
        """Whether a shard that is led here has fewer live followers than `min-replicas-to-write` asks for."""
        if not self.replicas_min:
            return False
        led = [replica for replica in self.node.shards.replicas.values() if replica.is_leader]
        return any(live_peers(replica) < self.replicas_min for replica in led)

    def _leads_all(self) -> bool:
        """Whether every write is known to go to this node's disk. Otherwise the shards' leaders refuse it."""
        replica = self.node.shards.replicas.get(ShardId(self.node.shards.slots.sole_shard()))
        return replica is not None and replica.is_leader
