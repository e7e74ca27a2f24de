"""Judges the cluster from the states that its nodes have reported. Pure.

* A node is *up* if it has reported, *unreachable* if it has not but other nodes work with it, and otherwise *down*.
* A shard is *unavailable* without a leader, without a majority of its voters, when no replica has disk space, or
  while a script blocks its leader.
  The cluster is also unavailable while a shard refuses writes for `min-replicas-to-write`.
  It is *under-replicated* while a voter is down or lacks its data, or while it has fewer voters than it should.
* The cluster is *unavailable* if any shard is, and *degraded* if anything else is wrong.

A shard's replicas are those of its own configuration. Nothing assumes that every node has every shard.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from itertools import zip_longest
from typing import Any

from makoredis.base.record import fields_of, record
from makoredis.cluster.net.messages import RunsScript
from makoredis.health.advice import Cause
from makoredis.health.reports import NodeState, ReplicaState, ShardState
from makoredis.placement.model import Labels

NAMES_MAX = 6
"""Of shards or nodes in one reason."""
STALLED_US = 5_000_000
"""A watermark that is older holds up replies for longer than any election does."""
_ALL_WELL = "all nodes are up, and every shard has a leader and all its replicas"
_BLOCKED = "a script blocks its leader"
_OUTAGES = {
    "no majority": (Cause.NO_MAJORITY, "no majority of replicas is up"),
    "no leader": (Cause.NO_LEADER, "there is no leader"),
    "no disk space": (Cause.NO_DISK_SPACE, "no replica has disk space to write"),
}

Facts = dict[str, Any]
States = Mapping[int, NodeState]
Reasons = Iterator[tuple[Cause, str]]


@record
class Member:
    """A node of the cluster."""

    id: int
    zone: str
    address: str | None
    is_drained: bool
    labels: Labels = field(default_factory=Labels)
    is_leaving: bool = False


@record
class ShardSlots:
    """A shard of the cluster."""

    id: int
    slots: int
    phase: str | None
    """`starting` or `removing`, while it is."""


@record
class Layout:
    """Which nodes and shards there are, as the node that serves the console knows."""

    cluster: str
    node: int
    members: list[Member]
    shards: list[ShardSlots]
    voters: dict[int, list[int]] = field(default_factory=dict)
    """By group, the voters that it is to have."""
    replication_factor: int = 0
    is_balancing: bool = True
    is_standalone: bool = False
    """Whether it is one server, with or without workers. Its replication factor waits for other machines."""
    problem: str = ""
    """Why this node does not vote, or takes no writes."""
    refuses_writes: bool = False
    feature_level: int = 1
    upgrade_reminder: str = ""
    out_of_memory: list[int] = field(default_factory=list)
    """The nodes that are at `maxmemory` and can evict nothing."""
    repairs: list[str] = field(default_factory=list)
    """A sentence on each node that is damaged or being repaired, and on each shard whose copies differ."""
    standby_of: str = ""
    standby_problem: str = ""
    clocks_behind: list[int] = field(default_factory=list)
    """The nodes whose clocks look too far behind this one's. A delayed message looks the same."""
    takeovers: list[str] = field(default_factory=list)
    """Each unfinished takeover from Redis has a sentence here."""
    followers_min: int = 0
    """This is `min-replicas-to-write`."""
    awaiting: list[int] = field(default_factory=list)
    """These shards of a new cluster have never had their replicas."""
    stalled_archives: dict[str, int] = field(default_factory=dict)
    """By an archive's id, the seconds for which it has not advanced."""
    lacks_archive: bool = False
    """The cluster was set up with an archive, and none can restore."""
    missing_ports: dict[str, list[int]] = field(default_factory=dict)
    """By `port` and `tls-port`, the nodes that may lead and lack it, although Sentinel ports serve its clients."""
    scripts: dict[int, RunsScript] = field(default_factory=dict)
    """By node, the script that keeps it busy."""
    working: set[int] = field(default_factory=set)
    """These nodes show signs of life from within one long command or message."""

    def voters_wanted(self, shard: int) -> int:
        if shard and self.replication_factor and not self.is_standalone:
            return self.replication_factor
        return len(self.voters.get(shard, ()))


def overview(layout: Layout, states: States) -> Facts:
    """The verdict, the nodes and the shards; the metadata group is shard 0."""
    best = _best_views(states)
    health = {member.id: _node_health(member.id, states, best) for member in layout.members}
    groups = (ShardSlots(0, 0, None), *layout.shards)
    shards = [_shard(each, best.get(each.id), layout, health, states) for each in groups]
    nodes = [_node(member, health[member.id], states, shards) for member in layout.members]
    for node in nodes:
        node["is_out_of_memory"] = node["id"] in layout.out_of_memory
    outages = list(_outages(layout, shards))
    reasons = [*outages, *_defects(layout, nodes, shards, states)]
    verdict = "unavailable" if outages else "degraded" if reasons else "healthy"
    return {
        "cluster": layout.cluster,
        "node": layout.node,
        "replication_factor": layout.replication_factor,
        "is_balancing": layout.is_balancing,
        "feature_level": layout.feature_level,
        "upgrade_reminder": layout.upgrade_reminder,
        "standby_of": layout.standby_of,
        "verdict": verdict,
        "reasons": [text for _, text in reasons] or [_ALL_WELL],
        "advice": [cause.facts() for cause, _ in reasons],
        "nodes": nodes,
        "shards": shards,
    }


def summary(facts: Facts) -> Facts:
    """What MAKO HEALTH, `/health` and the metrics show of an overview."""
    shards = facts["shards"]
    unwell = [shard for shard in shards if shard["health"] != "healthy"]
    return {
        "verdict": facts["verdict"],
        "reasons": facts["reasons"],
        "advice": facts["advice"],
        "answered_by": facts["node"],
        "nodes_down": [node["id"] for node in facts["nodes"] if node["health"] == "down"],
        "shards_unavailable": [shard["id"] for shard in shards if shard["outage"]],
        "shards_under_replicated": [shard["id"] for shard in unwell if shard["voters_up"] < shard["voters_wanted"]],
        "replica_moves": sum(bool(shard["incoming"] or shard["outgoing"]) for shard in shards),
        "slots_migrating": sum(move["slots_left"] for shard in shards for move in shard["moves"]),
    }


def _best_views(states: States) -> dict[int, ShardState]:
    """By shard, the view of the latest term: its leader's if there is one, which alone knows the other replicas."""

    def rank(node: int, view: ShardState) -> tuple[int, bool, bool, int]:
        follows = view.leader in states[node].connected and view.leader not in states
        return view.term, view.leader == node, follows, view.keys

    ranked = [(rank(node, view), view) for node, state in states.items() for view in state.shards]
    return {view.shard: view for _, view in sorted(ranked, key=lambda pair: pair[0])}


def _node_health(node: int, states: States, best: Mapping[int, ShardState]) -> str:
    if node in states:
        return "up"
    if not any(node in state.connected for state in states.values()):
        return "down"
    # A hung process keeps its connections; leaders miss it, and followers elect another node.
    for view in best.values():
        if view.leader == node or any(each.node == node and each.is_live for each in view.replicas):
            return "unreachable"
    return "down"


def _node(member: Member, health: str, states: States, shards: list[Facts]) -> Facts:
    state = states.get(member.id)
    facts: Facts = {
        "id": member.id,
        "zone": member.zone,
        "region": member.labels.region,
        "machine": member.labels.machine,
        "is_observer": member.labels.is_observer,
        "is_leaving": member.is_leaving,
        "address": member.address,
        "is_drained": member.is_drained,
        "health": health,
        "leads": sum(shard["leader"] == member.id for shard in shards if shard["id"]),
        "replicas": sum(each["node"] == member.id for shard in shards if shard["id"] for each in shard["replicas"]),
    }
    for name in ("version", "uptime_seconds", "clients", "memory_bytes", "disk_free_bytes", "is_disk_full"):
        facts[name] = getattr(state, name, None)
    for name in ("accounts", "snapshot_lag_us", "is_slow"):
        facts[name] = getattr(state, name, None)
    has_console = state is not None and state.http_port and member.address
    facts["console"] = f"{facts['address'].rpartition(':')[0]}:{states[member.id].http_port}" if has_console else None
    facts["cold"] = None if state is None or state.cold is None else fields_of(state.cold)
    vitals = None if state is None else state.vitals
    facts["vitals"] = vitals and {name: value for name, value in fields_of(vitals).items() if name != "slow_commands"}
    return facts


def _shard(
    shard: ShardSlots, view: ShardState | None, layout: Layout, health: Mapping[int, str], states: States
) -> Facts:
    wanted = layout.voters.get(shard.id)
    view = view or ShardState(shard.id, 0, 0, [], 0, 0, [])
    is_led = view.leader in states and any(
        own.shard == shard.id and own.leader == view.leader for own in states[view.leader].shards
    )
    leader = view.leader if is_led or health.get(view.leader) == "unreachable" else None
    replicas = [_replica(each, leader, health.get(each.node, "down")) for each in view.replicas]
    voters = [each for each in replicas if each["role"] != "learner"]
    unwanted = [each["node"] for each in replicas if wanted and each["node"] not in wanted]
    alive = [each for each in voters if each["health"] != "down"]
    writers = [states.get(each["node"]) for each in alive if each["role"] != "witness"]
    if shard.phase == "starting":
        outage = None
    elif voters and 2 * len(alive) <= len(voters):
        outage = "no majority"
    elif leader is None:
        outage = "no leader"
    elif leader in layout.scripts:
        outage = _BLOCKED
    else:
        outage = "no disk space" if all(state is not None and state.is_disk_full for state in writers) else None
    complete = sum(each["health"] == "up" for each in voters)
    voters_wanted = max(len(voters), layout.voters_wanted(shard.id))
    is_short = complete < voters_wanted and shard.phase != "starting"
    return {
        "id": shard.id,
        "health": "unavailable" if outage else "under-replicated" if is_short else "healthy",
        "outage": outage,
        "phase": shard.phase,
        "leader": leader,
        "term": view.term,
        "slots": shard.slots,
        "keys": view.keys,
        "disk_bytes": view.disk_bytes,
        "voters": len(voters),
        "voters_up": complete,
        "voters_wanted": voters_wanted,
        "replicas": replicas,
        "standing": [each["node"] for each in replicas if each["node"] in unwanted and each not in voters],
        "outgoing": [each["node"] for each in voters if each["node"] in unwanted],
        "incoming": [
            {"node": each.node, "percent": each.percent_copied or 0}
            for each in view.replicas
            if each.role == "learner" and each.node not in unwanted
        ],
        "moves": [
            {"first": move.first, "last": move.last, "to": move.target, "slots_left": move.slots_left}
            for move in view.moves
        ],
    }


def _replica(replica: ReplicaState, leader: int | None, node_health: str) -> Facts:
    if node_health == "down":
        health = "down"
    else:
        health = "copying" if replica.is_copying else "behind" if replica.is_live is False else "up"
    role = "voter" if replica.role == "leader" and replica.node != leader else replica.role
    return {"node": replica.node, "role": role, "health": health, "lag": replica.lag}


def _outages(layout: Layout, shards: list[Facts]) -> Reasons:
    if all(member.id != layout.node for member in layout.members):
        yield Cause.NO_MEMBER, f"node {layout.node} is not a member of a cluster"
        return
    if layout.refuses_writes:
        yield Cause.NODE_REFUSES, f"node {layout.node}: {layout.problem}"
    for outage, (cause, text) in _OUTAGES.items():
        if ids := [shard["id"] for shard in shards if shard["outage"] == outage]:
            yield cause, f"{text} for {shard_names(ids)}"
    if layout.awaiting:
        yield Cause.NEW_CLUSTER, f"writes to {shard_names(layout.awaiting)} are refused until all replicas have joined"
    for node in sorted(layout.scripts):
        if ids := _blocked_by(node, shards):
            yield Cause.BLOCKING_SCRIPT, f"there are no replies from {shard_names(ids)}: {_script_text(layout, node)}"
    serving = [shard for shard in shards if shard["id"] and not shard["outage"] and shard["phase"] != "starting"]
    if ids := [shard["id"] for shard in serving if _followers(shard) < layout.followers_min]:
        lack = f"fewer followers with data are up than min-replicas-to-write ({layout.followers_min})"
        yield Cause.FEW_FOLLOWERS, f"writes to {shard_names(ids)} are refused, because {lack}"


def _blocked_by(node: int, shards: list[Facts]) -> list[int]:
    return [shard["id"] for shard in shards if shard["outage"] == _BLOCKED and shard["leader"] == node]


def _script_text(layout: Layout, node: int) -> str:
    script = layout.scripts[node]
    kind = "function" if script.is_function else "script"
    kill = f"{kind.upper()} KILL"
    remedy = f"it has written, so {kill} cannot end it" if script.has_written else f"{kill} there ends it"
    return f"node {node} has been running the {kind} {script.name} for {script.seconds} s; {remedy}"


def _silent_nodes(layout: Layout, nodes: list[Facts], shards: list[Facts]) -> Reasons:
    """Names the nodes that have not reported. `_outages` has the scripts that block a shard."""
    down = Cause.NODE_MISSING if any(shard["outage"] for shard in shards) else Cause.NODE_DOWN
    others = [node for node in nodes if node["id"] not in layout.scripts]
    unreachable = [node["id"] for node in others if node["health"] == "unreachable"]
    for ids, cause, text in (
        ([node["id"] for node in others if node["health"] == "down"], down, "down"),
        ([id for id in unreachable if id not in layout.working], Cause.NODE_UNREACHABLE, "not responding to this node"),
        ([id for id in unreachable if id in layout.working], Cause.NODE_WORKING, "busy with a long command"),
    ):
        if ids:
            yield cause, f"{_names('node', ids)} {'is' if len(ids) == 1 else 'are'} {text}"
    for node in sorted(layout.scripts):
        if not _blocked_by(node, shards):
            yield Cause.BLOCKING_SCRIPT, _script_text(layout, node)


def _followers(shard: Facts) -> int:
    """Returns how many of a shard's replicas count for `min-replicas-to-write`."""
    others = [each for each in shard["replicas"] if each["node"] != shard["leader"] and each["role"] != "witness"]
    return sum(each["health"] not in ("down", "behind") for each in others)


def _defects(layout: Layout, nodes: list[Facts], shards: list[Facts], states: States) -> Reasons:
    yield from _silent_nodes(layout, nodes, shards)
    if layout.problem and not layout.refuses_writes:
        yield Cause.NODE_NOT_VOTING, f"node {layout.node}: {layout.problem}"
    yield from ((Cause.DAMAGE, text) for text in layout.repairs)
    for state in states.values():
        for text, name in zip_longest(state.problems or (), state.causes or ()):
            yield Cause.__members__.get(name, Cause.NODE_PROBLEM), text
    if ids := [node["id"] for node in nodes if node["is_disk_full"]]:
        yield Cause.DISK_FULL, f"the disk is full on {_names('node', ids)}"
    if layout.standby_problem:
        yield Cause.STANDBY, layout.standby_problem
    yield from ((Cause.UNFINISHED_COPY, text) for text in layout.takeovers)
    if layout.out_of_memory and not layout.standby_of:
        full = _names("node", layout.out_of_memory)
        yield Cause.OUT_OF_MEMORY, f"writes are refused, because the data is at maxmemory on {full}"
    yield from _wrong_clocks(layout, states)
    if (lag_us := min(state.watermark_lag_us for state in states.values())) > STALLED_US:
        yield Cause.STALLED_WRITES, f"writes have not become final for {lag_us // 1_000_000} s"
    if ids := [shard["id"] for shard in shards if shard["health"] == "under-replicated"]:
        yield Cause.UNDER_REPLICATED, f"{shard_names(ids)} {'is' if len(ids) == 1 else 'are'} under-replicated"
    yield from _lack_of_machines(layout, nodes)
    for name, ids in layout.missing_ports.items():
        yield Cause.MISSING_PORT, f"Sentinel clients need a {name}, which is closed on {_names('node', ids)}"
    if layout.lacks_archive:
        yield Cause.NO_ARCHIVE, "an archive is expected, and none has a restorable moment yet"
    for archive, seconds in sorted(layout.stalled_archives.items()):
        yield Cause.STALLED_ARCHIVE, f"the archive {archive} has been stalled for {seconds} s"


def _wrong_clocks(layout: Layout, states: States) -> Reasons:
    """Nodes whose clocks differ do not exchange reports. The minority is taken to be wrong."""
    ahead = {node for state in states.values() for node in state.refused_clocks}
    for nodes, way, opposite in ((ahead, "ahead", "behind"), ({*layout.clocks_behind}, "behind", "ahead")):
        ids = sorted((nodes & {member.id for member in layout.members}) - states.keys())
        if 2 * len(ids) > len(layout.members):
            yield Cause.CLOCK, f"the clock is too far {opposite} on {_names('node', sorted(states))}"
        elif ids:
            yield Cause.CLOCK, f"the clock is too far {way} on {_names('node', ids)}"


def _lack_of_machines(layout: Layout, nodes: list[Facts]) -> Reasons:
    machines = len({node["machine"] or node["id"] for node in nodes if not (node["is_observer"] or node["is_leaving"])})
    if 0 < machines < layout.replication_factor and not layout.is_standalone:
        factor = layout.replication_factor
        yield Cause.FEW_MACHINES, f"replication factor {factor} needs as many machines, and the cluster has {machines}"


def shard_names(ids: list[int]) -> str:
    """Such as `shards 1, 2 and the metadata group`."""
    shards = [id for id in ids if id]
    parts = [_names("shard", shards)] if shards else []
    return " and ".join([*parts, "the metadata group"] if 0 in ids else parts)


def _names(noun: str, ids: Iterable[int]) -> str:
    """`node 1`, or `nodes 1, 2`."""
    words = [str(id) for id in ids]
    more = f" and {len(words) - NAMES_MAX} more" if len(words) > NAMES_MAX else ""
    return f"{noun}{'s' * (len(words) > 1)} {', '.join(words[:NAMES_MAX])}{more}"
