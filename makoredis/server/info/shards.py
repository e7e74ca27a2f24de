"""INFO's and MAKO STATUS's lines on the shards: who leads each of them, how far everybody is, and how far the
snapshot is that followers read."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.topology.members import notes_of, wanted_group
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration
from makoredis.server.state.topology import applied_index
from resp.replies import Map

if TYPE_CHECKING:
    from makoredis.server.server import Server

Lines = dict[str, object]


def shards(server: "Server") -> Lines:
    """The lines of INFO mako."""
    router = server.router
    shards, borrowing = router.shards, router.scheduler.fetching.borrowing
    knowledge, snapshot, coordinator = shards.knowledge, shards.snapshot, shards.coordinator
    numbers = shards.slots.set.replicated()
    lines: Lines = {
        "shards": len(numbers),
        "shards_held": sum(map(shards.holds, numbers)),
        "shards_led": sum(replica.is_leader for replica in shards.replicas.values()),
        "watermark_us": knowledge.global_ts,
        "watermark_lag_us": _lag_us(server, knowledge.global_ts, numbers),
        "snapshot_ts_us": snapshot.ts,
        "snapshot_lag_us": shards.freshness.lag_us(server.node.now()),
        "snapshot_waiting_transactions": snapshot.waiting_count(),
        "coordinated_transactions": coordinator.begun,
        "coordinated_attempts": coordinator.attempts,
        "coordinated_conflicts": coordinator.conflicts,
        "home_last_transactions": server.scheduler.home_last.committed_loans,
        "home_last_requests": server.scheduler.home_last.committed_requests,
        "bundles_committed": router.scheduler.committed_groups,
        "bundled_requests": router.scheduler.committed_requests,
        "large_values_borrowed": borrowing.borrowed,
        "large_values_copied": borrowing.copied,
        "fast_path": server.node.settings.fast_path,
        "fast_path_attempts": router.requests.fast_path.attempt_count,
        "fast_path_successes": router.requests.fast_path.success_count,
        "fast_path_records": sum(len(each.fast.pool.records) for each in shards.replicas.values() if each.fast),
        "jetpack_recoveries": shards.fast_path.recovery_count,
        "jetpack_recovered_requests": shards.fast_path.replayed_count,
        "jetpack_last_recovery_ms": round(1000 * shards.fast_path.last_recovery_seconds),
    }
    for shard in numbers:
        replica, (leader, term) = shards.replicas.get(shard), shards.leaders.of(shard)
        facts = f"role=none,leader={leader},term={term}" if replica is None else _replica(replica)
        lines[f"shard{shard}"] = f"{facts},watermark={knowledge.watermarks.get(shard, (0, 0))[1]}"
    return lines


def _lag_us(server: "Server", watermark: int, shards: Iterable[ShardId]) -> int:
    """How old what is final is; 0 while all that this node knows of these shards is final."""
    known, replicas = server.node.shards.knowledge.watermarks, server.node.shards.replicas
    is_behind = any(
        known.get(shard, (0, 0))[1] > watermark or (shard in replicas and _has_open_work(replicas[shard]))
        for shard in shards
    )
    return max(0, server.clock.wall_us - watermark) if is_behind else 0


def _has_open_work(replica: ShardReplica) -> bool:
    status, participant = replica.core.status(), replica.participant
    return status.last_index > status.commit_index or (participant is not None and bool(participant.prepared))


def watermark_lags_us(server: "Server") -> dict[ShardId, int]:
    """By shard with a replica here, how old what is final of it is, as this node has heard."""
    shards = server.node.shards
    known = {shard: shards.knowledge.watermarks.get(shard, (0, 0))[1] for shard in shards.replicas}
    return {shard: _lag_us(server, ts, (shard,)) for shard, ts in known.items() if ts}


def _replica(replica: ShardReplica) -> str:
    status = replica.core.status()
    lags = [max(0, status.commit_index - peer.match_index) for peer in status.peers.values()]
    participant = replica.participant
    return (
        f"role={'leader' if replica.is_leader else 'follower'},leader={replica.leader or 0},term={replica.term},"
        f"first={status.first_index},commit={status.commit_index},applied={replica.applied_index},last={status.last_index},"
        f"lag={max(lags, default=0)},log_bytes={replica.log_size.bytes},elections_won={replica.elections_won},"
        f"prepared={len(participant.prepared) if participant else 0},"
        f"voided={participant.voided_count if participant else 0},"
        f"sessions={replica.snapshot.local[replica.shard].requests.client_count()}"
    )


def shards_status(server: "Server") -> list[Map]:
    """Each shard as this node knows it; how far the other nodes are, its leader alone knows."""
    shards = server.node.shards
    lags_us = watermark_lags_us(server)
    return [_shard_status(server, shard, lags_us.get(shard)) for shard in shards.slots.set.replicated()]


def _shard_status(server: "Server", shard: ShardId, lag_us: int | None) -> Map:
    """Without a replica here, the members are those that the placement wants."""
    shards = server.node.shards
    replica, (leader, term) = shards.replicas.get(shard), shards.leaders.of(shard)
    status = None if replica is None else replica.core.status()
    configuration = wanted_group(shards.cluster(), shard) if status is None else status.configuration
    is_changing = configuration.is_joint or (status is not None and status.configuration_index > status.commit_index)
    members = {
        node: _unknown(configuration, leader, node) if status is None else member_status(status, node)
        for node in sorted(configuration.members())
    }
    epoch, watermark = shards.knowledge.watermarks.get(shard, (0, 0))
    return Map(
        [
            (b"id", shard),
            (b"slots", [bound for run in shards.slots.slots_of(shard) for bound in run]),
            (b"answered_by", shards.node),
            (b"leader", leader or None),
            (b"term", term if status is None else status.term),
            (b"commit_index", applied_index(server.node, shard) if status is None else status.commit_index),
            (b"applied_index", applied_index(server.node, shard)),
            (b"epoch", epoch),
            (b"watermark_us", watermark),
            (b"watermark_lag_us", lag_us),
            (b"is_changing", int(is_changing)),
            (b"goal", notes_of(configuration).goal),
            (b"pinned", notes_of(shards.cluster() if status is None else configuration).pinned.get(shard)),
            (b"replicas", [_replica_status(node, member) for node, member in members.items()]),
        ]
    )


def _replica_status(node: NodeId, member: "MemberStatus") -> Map:
    return Map([(b"node", node), *((name.encode(), value) for name, value in member._asdict().items())])


class MemberStatus(NamedTuple):
    """How far one member of a group is; None where this node does not know."""

    role: bytes
    state: bytes
    live: int | None
    match_index: int | None
    lag: int | None


def member_status(status: Status, node: NodeId) -> MemberStatus:
    """One member's, from the status of its group here."""
    if node == status.node:
        state, live, match = b"self", 1, int(status.persisted_index)
    elif (peer := status.peers.get(node)) is not None:
        state, live, match = peer.state.encode(), int(peer.is_live), int(peer.match_index)
    else:
        return _unknown(status.configuration, status.leader, node)
    role = _role(status.configuration, status.leader, node).encode()
    return MemberStatus(role, state, live, match, max(0, status.commit_index - match))


def _unknown(configuration: Configuration, leader: int | None, node: NodeId) -> MemberStatus:
    return MemberStatus(_role(configuration, leader, node).encode(), b"unknown", None, None, None)


def _role(configuration: Configuration, leader: int | None, node: NodeId) -> str:
    if node == leader:
        return "leader"
    if node in configuration.learners:
        return "learner"
    if node in configuration.witnesses:
        return "witness"
    return "voter" if node in configuration.voters else "leaving"
