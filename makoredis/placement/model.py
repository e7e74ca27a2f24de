"""The wanted placement of replicas and leaders: a value in the metadata group's configuration."""

from makoredis.base.record import Wire, field


class Labels(Wire):
    """Where a node runs. An empty label is shared with no other node. Fields are a file format."""

    zone: str = ""
    machine: str = ""
    region: str = ""
    is_observer: bool = False
    """Whether the node's replicas have no vote."""


class Placement(Wire):
    """Fields are a file format: a new one goes last, with a default."""

    replication_factor: int = 0
    """Voting replicas per shard; 0: one on every node."""
    labels: dict[int, Labels] = field(default_factory=dict)
    """By node."""
    replicas: dict[int, list[int]] = field(default_factory=dict)
    """By shard, the nodes that are to be its voters, ascending. A shard that is not listed is on every node."""
    leaders: dict[int, int] = field(default_factory=dict)
    """By shard, the node that is to lead it."""
    leaving: list[int] = field(default_factory=list)
    """Nodes that are removed once their replicas have moved."""
    is_balancing: bool = True
