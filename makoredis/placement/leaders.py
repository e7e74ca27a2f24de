"""Which replica leads each shard: the same number of shards for every node, as far as the replicas allow.

A node may have to pass a shard to a second node so that this one can pass another to a third. So leaders are evened
out along augmenting paths, which gives an optimal semi-matching. Each path lowers the sum of the squared counts,
so the assignment comes to rest.
"""

from collections import defaultdict, deque
from collections.abc import Mapping, Sequence


def assign_leaders(
    candidates: Mapping[int, Sequence[int]], current: Mapping[int, int], paths_max: int
) -> dict[int, int]:
    """By shard, its leader. A shard without candidates has none.

    Args:
        candidates: by shard, the nodes that are equally fit to lead it.
        current: a leader that is a candidate stays, unless one of at most `paths_max` paths moves it.
    """
    leaders = {shard: current[shard] for shard, nodes in candidates.items() if current.get(shard) in nodes}
    led: dict[int, list[int]] = defaultdict(list)
    for shard, node in leaders.items():
        led[node].append(shard)
    for shard, nodes in candidates.items():
        if nodes and shard not in leaders:
            _, leaders[shard] = min((len(led[node]), node) for node in nodes)
            led[leaders[shard]].append(shard)
    for _ in range(paths_max):
        path = _path(candidates, led)
        if not path:
            break
        for shard, node in path:
            led[leaders[shard]].remove(shard)
            led[node].append(shard)
            leaders[shard] = node
    return dict(sorted(leaders.items()))


def _path(candidates: Mapping[int, Sequence[int]], led: dict[int, list[int]]) -> list[tuple[int, int]]:
    """Transfers (shard, to node) that take one shard from a node and give one to a node with at least two fewer."""
    seen: set[int] = set()  # nodes that cannot relieve a busier node cannot relieve this one
    for _, start in sorted((-len(shards), node) for node, shards in led.items()):
        if start in seen:
            continue
        seen.add(start)
        queue: deque[tuple[int, list[tuple[int, int]]]] = deque([(start, [])])
        while queue:
            node, path = queue.popleft()
            if len(led[node]) <= len(led[start]) - 2:
                return path
            for shard in led[node]:
                for other in candidates[shard]:
                    if other not in seen:
                        seen.add(other)
                        queue.append((other, [*path, (shard, other)]))
    return []
