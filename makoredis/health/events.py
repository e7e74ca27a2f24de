"""Derives events from the difference between two observations of a node, so the code that causes them pays nothing."""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import field, replace
from math import inf

from makoredis.base.ids import ShardId
from makoredis.base.record import record
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.slot_table import Run

Finding = tuple[str, str]
"""Kind and text of an event."""
REACHABLE, UNREACHABLE = "became reachable", "became unreachable"
HANG_SECONDS = 3.0
"""Observations are a second apart. A longer gap than this means that the node itself has hung."""
RECONNECT_SECONDS = 5.0
"""After its own hang, a node has this time to hear from its peers before it calls them unreachable."""


@record
class Observation:
    """What can change between two looks."""

    is_current: bool
    """False until the node has caught up after its start: until then it replays changes that are long past."""
    leaders: dict[int, tuple[int, int]]
    """By shard, its leader (0: unknown) and term."""
    members: frozenset[int]
    connected: frozenset[int]
    shards: frozenset[int]
    slots: list[Run]
    moves: frozenset[Run]
    """First slot, last slot and target of the migrations in progress."""
    is_disk_full: bool
    flushes: dict[str, int]
    """By command, its successful calls by this node's clients."""
    wanted: dict[int, frozenset[int]] = field(default_factory=dict)
    """By group, the nodes that the placement assigns to it."""
    voters: dict[int, frozenset[int]] = field(default_factory=dict)
    """Of the groups that have a replica here."""
    down: frozenset[int] = frozenset()
    dead: frozenset[int] = frozenset()
    """Silent nodes, and those of them whose replicas are rebuilt. Only a voter of the metadata group knows any."""


class Observer:
    """Remembers the last observation of one node."""

    def __init__(self, node: int) -> None:
        self._node = node
        self._last = Observation(False, {}, frozenset(), frozenset(), frozenset(), [], frozenset(), False, {})
        self._settled_slots: list[Run] = []
        """The slots when no migration was in progress last."""
        self._observed_at = inf
        self._woke_at = -inf

    def observe(self, now: Observation, at: float) -> list[Finding]:
        """Returns what has happened since the last call. `at` is the monotonic time, in seconds."""
        if at - self._observed_at > HANG_SECONDS:
            self._woke_at = at
        self._observed_at = at
        if at - self._woke_at < RECONNECT_SECONDS:
            now = replace(now, connected=now.connected | self._last.connected)
        before, self._last = self._last, now
        found = [*self._elections(before, now), *self._local(before, now)]
        if before.is_current:
            return [*found, *_membership(before, now), *self._moves(before, now), *self._replica_moves(before, now)]
        self._settled_slots = now.slots
        return found

    def _elections(self, before: Observation, now: Observation) -> Iterator[Finding]:
        for shard, (leader, term) in now.leaders.items():
            is_news = leader == self._node or (before.is_current and leader != 0)
            if is_news and before.leaders.get(shard) != (leader, term):
                yield "election", f"node {leader} leads {group_name(ShardId(shard))} (term {term})"

    def _local(self, before: Observation, now: Observation) -> Iterator[Finding]:
        if now.is_disk_full and not before.is_disk_full:
            yield "disk", f"the disk of node {self._node} is full"
        elif before.is_disk_full and not now.is_disk_full:
            yield "disk", f"the disk of node {self._node} has space again"
        for node in sorted((before.connected - now.connected) & now.members):
            yield "link", f"node {node} {UNREACHABLE}"
        for node in sorted((now.connected - before.connected) & before.members) if before.is_current else ():
            yield "link", f"node {node} {REACHABLE}"
        for command, calls in now.flushes.items():
            if growth(before.flushes.get(command, 0), calls):
                yield "flush", f"a client of node {self._node} ran {command}"

    def _moves(self, before: Observation, now: Observation) -> Iterator[Finding]:
        for first, last, target in sorted(now.moves - before.moves):
            yield "move", f"slots {first}-{last} began to move to shard {target}"
        if not now.moves and now.slots == before.slots != self._settled_slots:
            for (source, target), count in sorted(_moved(self._settled_slots, now.slots).items()):
                yield "move", f"{count} slot{'s' * (count != 1)} moved from shard {source} to shard {target}"
            self._settled_slots = now.slots

    def _replica_moves(self, before: Observation, now: Observation) -> Iterator[Finding]:
        """The metadata leader reports what its planner orders, and each group's leader the completion."""
        is_planner = now.leaders.get(METADATA, (0, 0))[0] == self._node
        for node in sorted(now.dead - before.dead) if is_planner else ():
            yield "heal", f"node {node} counts as dead"
        for shard, wanted in now.wanted.items() if is_planner else ():
            if (old := before.wanted.get(shard, wanted)) != wanted:
                kind, text = _replica_order(old - wanted, wanted - old, now.down | before.down)
                yield kind, f"{group_name(ShardId(shard))}: {text}"
        for shard, voters in now.voters.items():
            if voters != before.voters.get(shard, voters) and self._node == now.leaders[shard][0]:
                yield "replicas", f"{group_name(ShardId(shard))} now has its voters on {_nodes(voters)}"


def _replica_order(sources: frozenset[int], targets: frozenset[int], down: frozenset[int]) -> Finding:
    if not targets:
        return "replicas", f"removing the replica on {_nodes(sources)}"
    if not sources:
        return "replicas", f"adding a replica on {_nodes(targets)}"
    if sources <= down:
        return "heal", f"rebuilding the replica of {_nodes(sources)} on {_nodes(targets)}"
    return "replicas", f"moving the replica on {_nodes(sources)} to {_nodes(targets)}"


def _nodes(ids: Iterable[int]) -> str:
    words = [str(id) for id in sorted(ids)]
    return f"node{'s' * (len(words) > 1)} {', '.join(words)}"


def _membership(before: Observation, now: Observation) -> Iterator[Finding]:
    for node in sorted(before.members ^ now.members):
        yield "member", f"node {node} {'joined' if node in now.members else 'left'} the cluster"
    for shard in sorted(before.shards ^ now.shards):
        yield "shard", f"shard {shard} was {'added' if shard in now.shards else 'removed'}"


def _moved(old: list[Run], new: list[Run]) -> Counter[tuple[int, int]]:
    """By source and target, how many slots have changed their shard."""
    owners = ([shard for first, last, shard in runs for _ in range(first, last + 1)] for runs in (old, new))
    return Counter((source, target) for source, target in zip(*owners) if source != target)


def growth(before: int, now: int) -> int:
    """Of a counter that CONFIG RESETSTAT may have reset in between."""
    return now - before if now >= before else now
