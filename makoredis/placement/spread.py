"""Failure domains: which sets of nodes may hold a shard, and which of two sets is the better one."""

from collections.abc import Collection, Iterable, Mapping

from makoredis.base.record import record
from makoredis.placement.model import Labels

METADATA = 0
"""The metadata group is placed like a shard that has no data."""

Cost = tuple[int, int, int, int]
"""Pairs of replicas on one machine, in one region and in one zone; then the best leader's rank. Less is better."""


@record
class Preference:
    """Where leaders belong. A node goes before a region."""

    region: str = ""
    node: int = 0


NO_PREFERENCE = Preference()
NO_RANK = 2


def voter_count(shard: int, replication_factor: int) -> int:
    """How many voters a group has where there are enough machines."""
    if shard == METADATA:
        return 3 if replication_factor <= 3 else 5
    return replication_factor


class Domains:
    """The machines, regions and zones of some nodes."""

    def __init__(self, labels: Mapping[int, Labels], preference: Preference = NO_PREFERENCE) -> None:
        self._machine = {node: each.machine or node for node, each in labels.items()}
        self._region = {node: each.region or node for node, each in labels.items()}
        self._zone = {node: (each.region, each.zone or node) for node, each in labels.items()}
        self.rank = {node: _rank(node, each, preference) for node, each in labels.items()}
        """By node, as a leader: 0 for the preferred node, 1 in the preferred region, else `NO_RANK`."""
        self._costs: dict[frozenset[int], Cost] = {}

    def machine_count(self, nodes: Iterable[int]) -> int:
        return len({self._machine[node] for node in nodes})

    def best_leaders(self, nodes: Collection[int]) -> list[int]:
        """Those of these nodes that have the best rank."""
        best = min((self.rank[node] for node in nodes), default=0)
        return [node for node in nodes if self.rank[node] == best]

    def cost(self, nodes: Collection[int]) -> Cost:
        """How badly replicas on these nodes are placed."""
        key = frozenset(nodes)
        cost = self._costs.get(key)
        if cost is None:
            cost = self._costs[key] = (
                _pairs([self._machine[node] for node in key]),
                _pairs([self._region[node] for node in key]),
                _pairs([self._zone[node] for node in key]),
                min((self.rank[node] for node in key), default=0),
            )
        return cost

    def choose(
        self, count: int, candidates: Collection[int], loads: Mapping[int, int], chosen: Iterable[int] = ()
    ) -> list[int]:
        """The best nodes for so many replicas, or for one on each machine; of equally good ones the least loaded."""
        nodes = list(chosen)
        for _ in range(len(nodes), min(count, self.machine_count(candidates))):
            nodes.append(min((cost, loads[node], node) for cost, node in self.additions(nodes, candidates))[-1])
        return sorted(nodes)

    def additions(self, nodes: Collection[int], candidates: Iterable[int]) -> list[tuple[Cost, int]]:
        """The candidates that may hold a replica beside these nodes, each with the cost of the larger set."""
        machines = {self._machine[node] for node in nodes}
        regions = [self._region[node] for node in nodes]
        zones = [self._zone[node] for node in nodes]
        in_machine, in_region, in_zone, rank = self.cost(nodes) if nodes else (0, 0, 0, NO_RANK)
        return [
            (
                (
                    in_machine,
                    in_region + regions.count(self._region[node]),
                    in_zone + zones.count(self._zone[node]),
                    min(rank, self.rank[node]),
                ),
                node,
            )
            for node in candidates
            if self._machine[node] not in machines
        ]


def _rank(node: int, labels: Labels, preference: Preference) -> int:
    if node == preference.node:
        return 0
    return 1 if preference.region and labels.region == preference.region else NO_RANK


def _pairs(domains: list[object]) -> int:
    return (sum(domains.count(each) for each in domains) - len(domains)) // 2
