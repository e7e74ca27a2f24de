"""INFO's and MAKO STATUS's lines on the shards: who leads each of them, how far everybody is, and how far the
snapshot is that followers read."""

from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.topology.members import notes_of
from makoredis.server.info.node_state import GroupState, MemberStatus, lag_us, watermark_lags_us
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
        "watermark_lag_us": lag_us(server, knowledge.global_ts, numbers),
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
        group = GroupState(server, shard)
        lines[f"shard{shard}"] = f"{_replica(group)},watermark={group.watermark_us}"
    return lines


def _replica(group: GroupState) -> str:
    replica, status = group.replica, group.status
    if replica is None or status is None:
        return f"role=none,leader={group.leader},term={group.term}"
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


def _shard_status(server: "Server", shard: ShardId, behind_us: int | None) -> Map:
    shards, group = server.node.shards, GroupState(server, shard)
    status, configuration = group.status, group.configuration()
    return Map(
        [
            (b"id", shard),
            (b"slots", [bound for run in shards.slots.slots_of(shard) for bound in run]),
            (b"answered_by", shards.node),
            (b"leader", group.leader or None),
            (b"term", group.term if status is None else status.term),
            (b"commit_index", applied_index(server.node, shard) if status is None else status.commit_index),
            (b"applied_index", applied_index(server.node, shard)),
            (b"epoch", group.epoch),
            (b"watermark_us", group.watermark_us),
            (b"watermark_lag_us", behind_us),
            (b"is_changing", int(group.is_changing())),
            (b"goal", notes_of(configuration).goal),
            (b"pinned", notes_of(shards.cluster() if status is None else configuration).pinned.get(shard)),
            (b"replicas", [_replica_status(node, member) for node, member in group.members().items()]),
        ]
    )


def _replica_status(node: NodeId, member: MemberStatus) -> Map:
    return Map([(b"node", node), *((name.encode(), value) for name, value in member._asdict().items())])
