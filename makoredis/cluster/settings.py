"""Which node this is, and how it works with the others: what the configuration says, as the cluster layer wants it."""

from collections.abc import Callable
from dataclasses import field
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.base.levels import LEVEL_MAX
from makoredis.base.ports import NO_PORTS, PORT_KINDS, Port, PortPair
from makoredis.base.record import record
from makoredis.base.tls import Tls
from makoredis.consensus.core import ElectionRule
from makoredis.placement.model import Labels
from makoredis.storage.engine import WRITE_BUFFER_BYTES
from makoredis.storage.space import BALLAST_BYTES, DISK_FREE_BYTES_MIN

LOG_BYTES_PER_CHECKPOINT = 64 * 1024 * 1024
"""A checkpoint begins when so much log was written since the last one; it bounds recovery."""
LOG_BYTES_KEEP = 64 * 1024 * 1024
"""Of the log in memory, for replicas that were away for a moment; one that misses more gets a snapshot."""

QUIESCE_STALENESS_SECONDS_MIN = 1.0


@record
class Announced:
    """What a node tells clients in place of the address that it listens on; empty or 0 where they are the same."""

    host: str = ""
    port: int = 0
    tls_port: int = 0
    others: dict[Port, PortPair] = field(default_factory=dict)


SharedKeys = dict[str, str | int | bool]
"""Keys of the configuration file that are the same on all nodes."""


@record
class Invitation:
    """What a node needs to let others join (`membership.joining`)."""

    keys: SharedKeys = field(default_factory=dict)
    secret: str = ""
    """The one that a standalone node will have as a member."""
    cluster_id: str = ""
    as_member: "Callable[[str, int], NodeSettings] | None" = None
    """Makes it durable that a standalone node is a member at this host and client port. Raises: ClientError."""


@record
class NodeSettings:
    """Which node this is, and whom it works with."""

    id: NodeId = NodeId(1)
    cluster: str = "makoredis"
    members: tuple[NodeId, ...] = (NodeId(1),)
    """The voters that a new cluster begins with; () on a node that will be added. They count at the first start only:
    from then on the membership is what the disk says."""
    witnesses: tuple[NodeId, ...] = ()
    founds_with_majority: bool = False
    """Whether an operator has said that the absent first members have no data."""
    awaited_voters: int = 0
    """The shards that this node founds take no write until they have had this many voters."""
    addresses: dict[NodeId, tuple[str, int]] = field(default_factory=dict)
    """Where each node is dialled by its peers."""
    clients: dict[NodeId, tuple[str, int]] = field(default_factory=dict)
    """Where clients reach each node."""
    tls_ports: dict[NodeId, int] = field(default_factory=dict)
    """The same for those who speak TLS."""
    ports: dict[tuple[Port, NodeId], PortPair] = field(default_factory=dict)
    """The same for the other kinds of port."""
    labels: dict[NodeId, Labels] = field(default_factory=dict)
    first_labels: dict[NodeId, Labels] | None = None
    """Those of the file, if a command line has changed this node's: all first members must place the shards alike."""
    replication_factor: int = 0
    """Voting replicas per shard; 0: one on every node."""
    dead_after_seconds: float = 300.0
    leader_region: str = ""
    preferred_leader: NodeId | None = None
    fast_path: str = "never"
    announced: Announced = field(default_factory=Announced)
    """Of this node, as far as the file says."""
    tls: Tls | None = None
    """How nodes speak TLS to each other; None: they do not."""
    is_tls_optional: bool = False
    """Whether they also speak without it to those who do not (yet)."""
    secret: bytes = b""
    """What a peer has to say."""
    redirects: bool = False
    """Whether a command for another leader is answered with MOVED instead of being forwarded."""
    shows_cluster: bool = True
    """Whether clients can see that there are other nodes. False: it looks like a single server, which is a master."""
    max_staleness_seconds: float = 10.0
    max_clock_offset_ms: int = 250
    """How far the clocks of two nodes may differ: a peer whose clock is further ahead is refused."""
    listen: tuple[str, int] | None = None
    """Where this node does; None: it has no peers."""
    tick_seconds: float = 0.1
    """One heartbeat."""
    election_ticks: int = 10
    quiesce_seconds: float = 0.0
    """After so long without use a group falls silent; 0: never."""
    election_rule: ElectionRule = ElectionRule.RAFT
    is_synchronous: bool = False
    """Whether transactions hold their locks until they are durable."""
    lease_reads: bool = True
    """Whether a leader's lease is enough to answer; else a quorum is asked first, once for all that came meanwhile."""
    shards: int = 1
    first_shards: int = 0
    """Among how many of them the slots are divided in the beginning; 0: all."""
    spreads_leaders: bool = False
    """Whether each of several shards prefers a leader of its own; otherwise all prefer the first member."""
    peer_delay_seconds: float = 0.0
    region_delay_seconds: dict[tuple[str, str], float] = field(default_factory=dict)
    """By pair of regions, in both orders."""
    log_bytes_per_checkpoint: int = LOG_BYTES_PER_CHECKPOINT
    log_bytes_keep: int = LOG_BYTES_KEEP
    disk_free_bytes_min: int = DISK_FREE_BYTES_MIN
    """With less free space writes are refused."""
    disk_ballast_bytes: int = BALLAST_BYTES
    """Reserved for the moment when there is none."""
    write_buffer_bytes: int = WRITE_BUFFER_BYTES
    """Of the storage engine."""
    has_joined: bool = False
    """Whether the node has its id and settings from another one, and not from a file."""
    invitation: Invitation = field(default_factory=Invitation)
    level_max: int = LEVEL_MAX
    """The highest feature level that the node supports; simulations lower it."""

    def hello_ports(self) -> dict[str, Any]:
        """Returns the fields of this node's `Hello` that announce its ports of the other kinds."""
        return {row.hello_field: self.ports.get((kind, self.id), NO_PORTS) for kind, row in PORT_KINDS.items()}

    @property
    def quiesce_ticks(self) -> int:
        """The same in heartbeats; 0 also where what followers answer must be newer than what is said of such groups."""
        if not self.quiesce_seconds or self.max_staleness_seconds < QUIESCE_STALENESS_SECONDS_MIN:
            return 0
        return max(2 * self.election_ticks, int(self.quiesce_seconds / self.tick_seconds))

    def delay_seconds_to(self, peer: NodeId) -> float:
        """The injected delay of what this node sends to a peer."""
        here, there = (self.labels.get(node, Labels()).region for node in (self.id, peer))
        return self.peer_delay_seconds + self.region_delay_seconds.get((here, there), 0.0)

    @property
    def peer_address(self) -> tuple[str, int] | None:
        """Where the other nodes dial this one, which behind NAT is not `listen`."""
        return self.listen and self.addresses.get(self.id, self.listen)

    @property
    def is_replicated(self) -> bool:
        """Whether there are other nodes, or may be."""
        return self.listen is not None

    @property
    def is_witness(self) -> bool:
        """Whether this node votes and keeps no data."""
        return self.id in self.witnesses
