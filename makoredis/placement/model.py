"""The wanted placement of replicas and leaders: a value in the metadata group's configuration."""

from collections.abc import Callable, Collection, Sequence

from makoredis.base.record import Wire, changed, field

SETTABLE = ("replication_factor", "dead_after_ms", "leader_region", "preferred_leader")
"""The keys of the configuration file that a running cluster can change. `preferred_leader` is an id; 0: none."""


class Labels(Wire):
    """Where a node runs. An empty label is shared with no other node. Fields are a file format."""

    zone: str = ""
    machine: str = ""
    region: str = ""
    is_observer: bool = False
    """Whether the node's replicas have no vote."""


class Repair(Wire):
    """The decision to replace a damaged node's replicas. Fields are a file format."""

    directory: str
    """The id of the damaged data directory."""
    address: tuple[str, int]
    """Where the node listens for its peers."""


class Placement(Wire):
    """Fields are a file format: a new one goes last, with a default."""

    replication_factor: int = 0
    """Voting replicas per shard; 0: one on every node."""
    labels: dict[int, Labels] = field(default_factory=dict)
    """By node."""
    replicas: dict[int, list[int]] = field(default_factory=dict)
    """By group, the nodes that are to be its voters, ascending. A group that is not listed is on every node."""
    leaders: dict[int, int] = field(default_factory=dict)
    """By shard, the node that is to lead it."""
    leaving: list[int] = field(default_factory=list)
    """Nodes that are removed once their replicas have moved."""
    is_balancing: bool = True
    overrides: dict[str, int | str] = field(default_factory=dict)
    """By key of `SETTABLE`, the value that was set at run time. It takes precedence over the nodes' files."""
    repairs: dict[int, Repair] = field(default_factory=dict)
    """By node, from its removal until it votes again. It is not a member in between."""

    def among(self, nodes: Collection[int]) -> "Placement":
        """Without what it says of other nodes."""
        replicas = {shard: [node for node in listed if node in nodes] for shard, listed in self.replicas.items()}
        return changed(
            self,
            labels={node: each for node, each in sorted(self.labels.items()) if node in nodes},
            replicas={shard: listed for shard, listed in replicas.items() if listed},
            leaders={shard: node for shard, node in self.leaders.items() if node in nodes},
            leaving=[node for node in self.leaving if node in nodes],
        )

    def without_shards(self, is_removed: Callable[[int], bool]) -> "Placement":
        return changed(
            self,
            replicas={shard: listed for shard, listed in self.replicas.items() if not is_removed(shard)},
            leaders={shard: node for shard, node in self.leaders.items() if not is_removed(shard)},
        )

    def replacing(self, old: Sequence[int], new: Sequence[int]) -> "Placement":
        """With each new node in the place of an old one, in turn. Other nodes fill up a group that would shrink."""
        heirs = {node: new[number % len(new)] for number, node in enumerate(old)}
        gone = {*old, *self.leaving}
        staying = [node for node, each in self.labels.items() if not (each.is_observer or node in gone)]

        def inherited(listed: list[int]) -> list[int]:
            return sorted([*dict.fromkeys([*(heirs.get(n, n) for n in listed), *new, *staying])][: len(listed)])

        return changed(
            self,
            replicas={shard: inherited(listed) for shard, listed in self.replicas.items()},
            leaders={shard: heirs.get(node, node) for shard, node in self.leaders.items()},
        )
