"""Where the replicas of a new cluster, and those of a new shard, begin. Every node computes the same."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from makoredis.base.record import changed
from makoredis.placement.leaders import assign_leaders
from makoredis.placement.model import Labels, Placement
from makoredis.placement.spread import METADATA, NO_PREFERENCE, Domains, Preference, voter_count


def first_placement(
    labels: Mapping[int, Labels],
    shards: Iterable[int],
    replication_factor: int,
    preference: Preference = NO_PREFERENCE,
) -> Placement:
    """The placement of a new cluster. With a factor it lists every shard, and the metadata group's voters as shard 0.

    Args:
        labels: of every node that stores data, observers included.
    """
    empty = Placement(replication_factor, dict(sorted(labels.items())))
    return with_new_shards(empty, [METADATA, *shards], preference=preference)


def with_new_shards(
    placement: Placement, shards: Iterable[int], avoided: Collection[int] = (), preference: Preference = NO_PREFERENCE
) -> Placement:
    """With voters and a leader for these shards, on the nodes that have the fewest. Without a factor nothing is listed.

    Args:
        avoided: nodes that are down. They are used only if the others are too few.
    """
    if not placement.replication_factor:
        return placement
    domains = Domains(placement.labels, preference)
    staying = [node for node, each in placement.labels.items() if not (each.is_observer or node in placement.leaving)]
    usable = [node for node in staying if node not in avoided] or staying
    replicas = dict(placement.replicas)
    counts = Counter(node for shard, nodes in replicas.items() if shard != METADATA for node in nodes)
    new = sorted({*shards} - {*replicas})
    for shard in new:
        count = voter_count(shard, placement.replication_factor)
        replicas[shard] = domains.choose(count, staying, counts, domains.choose(count, usable, counts))
        if shard != METADATA:
            counts.update(replicas[shard])
    candidates = {shard: [node] for shard, node in placement.leaders.items() if shard != METADATA}
    if len(replicas.keys() - {METADATA}) > 1:  # a lone shard is led where it is elected
        candidates.update({shard: domains.best_leaders(replicas[shard]) for shard in new if shard != METADATA})
    leaders = {**placement.leaders, **assign_leaders(candidates, placement.leaders, len(new))}
    return changed(placement, replicas=dict(sorted(replicas.items())), leaders=dict(sorted(leaders.items())))
