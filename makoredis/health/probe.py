"""Reads a running node's state for the console. Everything here runs on the node's loop, and wakes no group."""

from makoredis.base.addresses import address_text
from makoredis.base.ids import ShardId
from makoredis.base.latencies import Latencies
from makoredis.base.record import record
from makoredis.cluster.directory.slots import count_slots
from makoredis.cluster.topology.members import notes_of, placement_of, wanted_group
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import HASH_BITS
from makoredis.health.advice import Cause
from makoredis.health.events import Observation
from makoredis.health.reports import (
    HISTORY_SECONDS,
    ColdState,
    NodeState,
    ReplicaState,
    ShardState,
    SlotMove,
    SlowCommand,
    Vitals,
)
from makoredis.health.verdict import Layout, Member, ShardSlots
from makoredis.placement.model import Labels
from makoredis.server.info.node_state import GroupState, watermark_lags_us
from makoredis.server.info.versions import Versions
from makoredis.server.lookup.routes import FLUSHES
from makoredis.server.server import Server
from makoredis.server.state.takeovers import problem_of
from makoredis.server.state.topology import without_port
from makoredis.storage.layout import shard_range
from makoredis.txn.shard.slot_migration import runs_left
from makoredis.version import VERSION

_STATE_TABLES = (b"k", b"s", b"p", b"w", b"q")
"""Rows, their values, and pages (`storage.layout`)."""


@record
class Totals:
    """Counters that the request path keeps anyway."""

    commands: int
    retries: int
    latencies: Latencies
    errors: int
    syncs: Latencies


def totals(server: Server) -> Totals:
    coordinator = server.node.shards.coordinator
    latencies = list(server.clients.latencies)
    errors, syncs = sum(server.stats.errors.values()), list(server.node.disk.syncs.counts)
    return Totals(server.routes.call_count(), coordinator.attempts - coordinator.begun, latencies, errors, syncs)


def vitals(server: Server, sync_p99_us: int | None, errors_per_second: float) -> Vitals:
    slowest = server.slowlog.slowest(server.clock.now - HISTORY_SECONDS)
    own_names = {secret: name for name, secret in server.config.renamed.items()}  # the console needs no login
    typed = [name.upper().decode("latin-1") for _, _, name, _ in slowest]
    slow = [
        SlowCommand(at, own_names.get(name, name), duration_us, is_forwarded)
        for (duration_us, at, _, is_forwarded), name in zip(slowest, typed)
    ]
    limit = server.config.maxmemory_bytes
    counted = server.eviction.counted_bytes() if limit else 0
    return Vitals(counted, limit, sync_p99_us, errors_per_second, server.backups.last_ms(), slow)


def watermark_lag_us(server: Server) -> int:
    """Of the shard that is furthest behind."""
    return max(watermark_lags_us(server).values(), default=0)


def observation(server: Server) -> Observation:
    node, shards = server.node, server.node.shards
    statuses = {shard: core.status() for shard, core in node.cores().items()}
    flushes = [server.routes.by_name[name] for name in FLUSHES]
    placement, balancer = placement_of(statuses[METADATA].configuration), node.balancer
    dead = balancer.silence.at_least(balancer.dead_after_seconds(placement))
    return Observation(
        is_current=node.catching_up.is_over or not node.is_replicated,
        leaders={shard: (status.leader or 0, status.term) for shard, status in statuses.items()},
        members=frozenset(statuses[METADATA].configuration.members()),
        connected=frozenset(connected(server)),
        shards=frozenset(shards.slots.shards),
        slots=shards.slots.table.slot_runs(),
        moves=frozenset(
            (move.first, move.last, move.target)
            for shard, local in shards.snapshot.local.items()
            for move in _moves(shard, local.space)
        ),
        is_disk_full=node.full_disk.refusal is not None,
        flushes={route.name: route.calls - route.failed for route in flushes},
        wanted={shard: frozenset(nodes) for shard, nodes in placement.replicas.items()},
        voters={shard: frozenset(status.configuration.voters) for shard, status in statuses.items()},
        down=balancer.silence.at_least(0.0),
        dead=dead if placement.replication_factor else frozenset(),
    )


def connected(server: Server) -> list[int]:
    """The peers that this node has a connection to, and has heard lately."""
    transport = server.node.transport
    return [] if transport is None else [peer for peer in transport.links if transport.is_alive(peer)]


def layout(server: Server) -> Layout:
    node, slots = server.node, server.node.shards.slots
    configuration = node.cores()[METADATA].status().configuration
    addresses, drained = node.client_addresses(), notes_of(configuration).drained
    if node.transport is None:
        addresses = {node.settings.id: server.listeners.bound_address()[:2]}
    placement, members = placement_of(configuration), []
    for id in sorted(configuration.members()):
        address = address_text(*addresses[id]) if id in addresses else None
        labels, is_leaving = placement.labels.get(id, Labels()), id in placement.leaving
        members.append(Member(id, node.zone_of(id), address, id in drained, labels, is_leaving))
    counts = dict.fromkeys(slots.set.replicated(), 0)
    for first, last, shard in slots.table.slot_runs():
        counts[ShardId(shard)] += last - first + 1
    phases = {slots.set.leaving: "removing", **dict.fromkeys(slots.set.founding, "starting")}
    shards = [ShardSlots(shard, count, phases.get(shard)) for shard, count in counts.items()]
    voters = {int(shard): [*map(int, wanted_group(configuration, shard).voters)] for shard in (METADATA, *counts)}
    machines = {member.labels.machine for member in members}
    return Layout(
        node.settings.cluster,
        node.settings.id,
        members,
        shards,
        voters,
        placement.replication_factor,
        placement.is_balancing,
        is_standalone=not node.is_replicated or (len(machines) == 1 and "" not in machines),
        problem=node.identity.problem(),
        refuses_writes=node.identity.refusal is not None,
        repairs=[*node.repairs.problems(), *node.verifier.problems()],
        feature_level=node.levels.active,
        upgrade_reminder=Versions(node).reminder(),
        standby_of="" if server.standby.mark is None else server.standby.mark.source,
        standby_problem=server.standby.problem(),
        takeovers=[*map(problem_of, server.conditions.copies())],
        out_of_memory=server.eviction.pressure.full_nodes(),
        clocks_behind=node.clocks.behind(node.now()),
        followers_min=server.config.replicas_min,
        awaiting=[*node.membership.awaiting],
        stalled_archives=server.archives.stalled(),
        lacks_archive=server.config.table["archive-expected"] == "yes" and not server.archives.can_restore(),
        missing_ports=_missing_ports(server, {member.id for member in members if not member.labels.is_observer}),
    )


def _missing_ports(server: Server, voters: set[int]) -> dict[str, list[int]]:
    node, missing = server.node, {}
    for name, has_tls in (("port", False), ("tls-port", True)):
        if node.is_replicated and node.sentinel_addresses(has_tls=has_tls):
            missing[name] = sorted(
                voters.intersection(without_port(node, has_tls=has_tls)) - {*node.settings.witnesses}
            )
    return {name: ids for name, ids in missing.items() if ids}


def node_state(server: Server, memory_bytes: int, watermark_lag_us: int, vitals: Vitals) -> NodeState:
    node, problems = server.node, _problems(server)
    return NodeState(
        node=node.settings.id,
        version=VERSION,
        uptime_seconds=int(server.clock.steady - server.clock.started),
        clients=server.clients.connected_count(),
        memory_bytes=memory_bytes,
        disk_free_bytes=node.store.space.free_bytes(),
        is_disk_full=node.full_disk.refusal is not None,
        watermark_lag_us=watermark_lag_us,
        connected=connected(server),
        refused_clocks=sorted(node.clocks.ahead),
        shards=[_shard_state(server, shard) for shard in node.cores()],
        cold=_cold_state(server),
        accounts=server.census.accounts(),
        snapshot_lag_us=node.shards.freshness.lag_us(node.now()),
        vitals=vitals,
        problems=[text for _, text in problems],
        is_slow=bool(node.connectivity.slowness.problem()),
        causes=[cause.name for cause, _ in problems],
        http_port=server.config.table.integer("http-port"),
    )


def _problems(server: Server) -> list[tuple[Cause, str]]:
    node, id = server.node, server.node.settings.id
    problems = [(Cause.NODE_PROBLEM, text) for text in node.keepers.problems()]
    if problem := node.connectivity.slowness.problem():
        problems.append((Cause.SLOW_NODE, f"node {id} is slow: {problem}"))
    expired = [name for name, expiry in server.config.tls.expiries.items() if expiry.at < server.clock.now]
    return problems + [(Cause.CERTIFICATE, f"the {name} certificate of node {id} has expired") for name in expired]


def _cold_state(server: Server) -> ColdState | None:
    cold, reads = server.eviction.cold, server.node.keepers.cold_reads
    state = ColdState(*cold.counts(), reads.count, reads.seconds)
    return state if cold.is_on or state.values_on_disk else None


def _shard_state(server: Server, shard: ShardId) -> ShardState:
    shards, store, group = server.node.shards, server.node.store, GroupState(server, shard)
    status = group.status
    assert status is not None, "a node reports only the groups that it has a replica of"
    replicas, report = [], server.node.balancer.groups().get(shard)
    copied = {} if report is None else report[1].percent_copied
    for node, member in group.members().items():
        is_live = None if member.live is None else bool(member.live)
        is_copying = member.state == b"snapshot"
        replicas.append(ReplicaState(node, member.role.decode(), is_live, is_copying, member.lag, copied.get(node)))
    if shard == METADATA:
        return ShardState(shard, status.leader or 0, status.term, replicas, 0, 0, [])
    space = shards.snapshot.local[shard].space
    keys = space.key_count()
    disk_bytes = shards.replicas[shard].log_size.bytes
    if store.is_open:
        disk_bytes += sum(store.engine.approximate_size(*shard_range(table, shard)) for table in _STATE_TABLES)
    return ShardState(shard, status.leader or 0, status.term, replicas, keys, disk_bytes, _moves(shard, space))


def _moves(shard: int, space: Keyspace) -> list[SlotMove]:
    moves = []
    for goal in () if space.slot_table is None else space.slot_table.goals:
        runs = [(first >> HASH_BITS, last >> HASH_BITS) for first, last, _ in runs_left(space, shard, goal)]
        if runs:
            moves.append(SlotMove(goal.first, goal.last, goal.shard, count_slots(runs)))
    return moves
