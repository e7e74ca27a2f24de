"""What a node measures, for Prometheus.

What Redis has too is named as by redis_exporter, the program that most people watch Redis with, so that dashboards and
alarms made for it show makoredis. The rest begins with `makoredis_`. Nearly all of it is what INFO says.
"""

from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import TYPE_CHECKING, Any, cast

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from makoredis.admin.web.overview import Facts
from makoredis.base.latencies import Histogram, Latencies, upper_us
from makoredis.server.info.causes import cpu_wait_seconds
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.sections import keyspace, section
from makoredis.server.info.shards import Lines, watermark_lags_us
from makoredis.server.info.versions import Versions

if TYPE_CHECKING:
    from makoredis.server.server import Server

FIELDS = {
    "server": {"uptime_in_seconds": "redis_uptime_in_seconds"},
    "clients": {
        "connected_clients": "redis_connected_clients",
        "blocked_clients": "redis_blocked_clients",
        "tracking_clients": "redis_tracking_clients",
        "maxclients": "redis_max_clients",
    },
    "memory": {
        "used_memory": "redis_memory_used_bytes",
        "used_memory_peak": "redis_memory_used_peak_bytes",
        "used_memory_rss": "redis_memory_used_rss_bytes",
        "maxmemory": "redis_memory_max_bytes",
        "mem_fragmentation_ratio": "redis_mem_fragmentation_ratio",
        "maxmemory_writes_refused": "makoredis_out_of_memory",
        "mem_unaccounted": "makoredis_memory_unaccounted_bytes",
        "values_in_memory": "makoredis_values_in_memory",
        "values_on_disk": "makoredis_values_on_disk",
        "values_on_disk_bytes": "makoredis_values_on_disk_bytes",
        "cold_reads": "makoredis_cold_reads_total",
        "cold_read_seconds": "makoredis_cold_read_seconds_total",
        "cold_writes_waiting": "makoredis_cold_writes_waiting",
    },
    "persistence": {
        "rdb_changes_since_last_save": "redis_rdb_changes_since_last_save",
        "rdb_last_save_time": "redis_rdb_last_save_timestamp_seconds",
        "disk_free_bytes": "makoredis_disk_free_bytes",
        "disk_queue_bytes": "makoredis_disk_queue_bytes",
        "disk_writes": "makoredis_disk_writes_total",
    },
    "stats": {
        "total_connections_received": "redis_connections_received_total",
        "rejected_connections": "redis_rejected_connections_total",
        "total_commands_processed": "redis_commands_processed_total",
        "total_net_input_bytes": "redis_net_input_bytes_total",
        "total_net_output_bytes": "redis_net_output_bytes_total",
        "keyspace_hits": "redis_keyspace_hits_total",
        "keyspace_misses": "redis_keyspace_misses_total",
        "expired_keys": "redis_expired_keys_total",
        "evicted_keys": "redis_evicted_keys_total",
        "evicted_clients": "redis_evicted_clients_total",
        "pubsub_channels": "redis_pubsub_channels",
        "pubsub_patterns": "redis_pubsub_patterns",
    },
    "replication": {"connected_slaves": "redis_connected_slaves", "master_repl_offset": "redis_master_repl_offset"},
    "cpu": {"used_cpu_sys": "redis_cpu_sys_seconds_total", "used_cpu_user": "redis_cpu_user_seconds_total"},
    "mako": {
        "executed_transactions": "makoredis_transactions_executed_total",
        "undone_transactions": "makoredis_transactions_undone_total",
        "pending_transactions": "makoredis_transactions_pending",
        "forwarded_requests": "makoredis_forwarded_requests_total",
        "waiting_for_leader": "makoredis_requests_waiting_for_leader",
        "dropped_messages": "makoredis_dropped_messages_total",
        "refused_clocks": "makoredis_refused_clocks",
        "snapshots_sent": "makoredis_snapshots_sent_total",
        "snapshots_installed": "makoredis_snapshots_installed_total",
        "checkpoints": "makoredis_checkpoints_total",
        "verified_keys": "makoredis_verified_keys_total",
        "differing_shards": "makoredis_differing_shards",
        "damaged_keys": "makoredis_damaged_keys",
        "verify_findings": "makoredis_verify_findings_total",
        "log_bytes_since_checkpoint": "makoredis_log_bytes_since_checkpoint",
        "store_disk_bytes": "makoredis_store_disk_bytes",
        "archive_kept_log_bytes": "makoredis_archive_kept_log_bytes",
        "feed_consumers": "makoredis_feed_consumers",
    },
}
"""By section of INFO: its fields, and the metrics that they are. Those whose names end with `_total` only grow."""

LATENCY_BITS = range(3, 26, 2)
"""Which of the counts by powers of two are limits of the histogram: from 8 µs to 9 s."""
TIME_BITS = range(6, 25)
"""The histograms of syncs, turns and round trips have every limit from 66 µs to 17 s."""


class NodeMetrics:
    """A collector, in the sense of prometheus_client."""

    def __init__(self, server: "Server") -> None:
        self.server = server

    def collect(self) -> Iterator[Metric]:
        """Everything as it is now."""
        server = self.server
        sections = {name: section(server, name) for name in FIELDS}
        yield _one("redis_up", 1.0)
        yield _one("makoredis_ready", float(not unserved_groups(server)))
        yield _one("makoredis_watermark_lag_seconds", cast(int, sections["mako"]["watermark_lag_us"]) / 1e6)
        yield _one("makoredis_snapshot_lag_seconds", cast(int, sections["mako"]["snapshot_lag_us"]) / 1e6)
        for name, fields in FIELDS.items():
            for field, metric in fields.items():
                yield _one(metric, float(cast(float, sections[name][field])), f"`{field}` of INFO {name}")
        yield _one("makoredis_disk_free_bytes_min", server.node.settings.disk_free_bytes_min, "Below it writes fail")
        text = "When a backup was last read to its end through this node; 0: never"
        yield _one("makoredis_last_backup_timestamp_seconds", server.backups.last_ms() / 1000, text)
        versions = Versions(server.node)
        yield _one("makoredis_feature_level", versions.active, "The active feature level")
        yield _one("makoredis_feature_level_max", server.node.levels.highest, "The highest that this node supports")
        yield _one("makoredis_finalize_pending", versions.is_finalize_pending, "1 if all nodes support a higher level")
        text = "Of the archive's newest restorable moment; 0 without an archive"
        yield _one("makoredis_archive_age_seconds", cast(int, sections["mako"]["archive_age_ms"]) / 1000, text)
        text = "Of the named consumer of the change feed that is furthest behind; 0 without one"
        yield _one("makoredis_feed_lag_seconds", cast(int, sections["mako"]["feed_lag_ms"]) / 1000, text)
        text = "Age of the moment up to which a standby has everything; 0 if the cluster is no standby"
        yield _one("makoredis_standby_lag_seconds", cast(int, sections["mako"].get("standby_lag_ms", 0)) / 1000, text)
        lags = GaugeMetricFamily("makoredis_consumer_lag_seconds", "Age of a consumer's position", labels=["consumer"])
        for name, lag_ms in server.archives.consumer_lags_ms().items():
            lags.add_metric([name], lag_ms / 1000)
        yield lags
        yield _accounts(sections["memory"])
        yield _instance(sections)
        yield from self._times()
        yield from self._commands()
        yield from self._databases()
        yield from self._peers()
        yield from self._shards()

    def _times(self) -> Iterator[Metric]:
        """Yields what explains a client's latency, and the certificates' expiry."""
        node, causes = self.server.node, self.server.causes
        yield _times("makoredis_disk_sync_seconds", "Time of a sync and its write", [], {(): node.disk.syncs})
        yield _times("makoredis_turn_seconds", "Time of a turn of the event loop", [], {(): causes.turns})
        peers = {} if node.transport is None else node.transport.links
        trips = {(str(peer),): causes.round_trips[peer] for peer in peers}
        yield _times("makoredis_peer_round_trip_seconds", "Round trip to a peer's event loop", ["node"], trips)
        yield _one("makoredis_cpu_wait_seconds_total", cpu_wait_seconds(), "Time that the loop has waited for a CPU")
        text = "1 while this node is much slower than its peers, or its disk hangs"
        yield _one("makoredis_slow", bool(node.connectivity.slowness.problem()), text)
        jobs = CounterMetricFamily("makoredis_job_seconds_total", "Time in a background job", labels=["name"])
        for name, seconds in node.jobs.seconds.items():
            jobs.add_metric([name], seconds)
        yield jobs
        text = "When a loaded TLS certificate expires"
        expiries = GaugeMetricFamily("makoredis_certificate_expiry_timestamp_seconds", text, labels=["certificate"])
        text = "From when its renewal is overdue"
        warnings = GaugeMetricFamily("makoredis_certificate_warning_timestamp_seconds", text, labels=["certificate"])
        for name, expiry in self.server.config.tls.expiries.items():
            expiries.add_metric([name], expiry.at)
            warnings.add_metric([name], expiry.warning_at)
        yield from (expiries, warnings)

    def _commands(self) -> Iterator[Metric]:
        calls = CounterMetricFamily("redis_commands_total", "Calls of a command", labels=["cmd"])
        seconds = CounterMetricFamily("redis_commands_duration_seconds_total", "Time in a command", labels=["cmd"])
        failed = CounterMetricFamily("redis_commands_failed_calls_total", "Calls that failed", labels=["cmd"])
        taken = HistogramMetricFamily("redis_commands_latencies_usec", "Microseconds a call takes", labels=["cmd"])
        for route in self.server.routes.by_name.values():
            if route.calls:
                name = [route.name.lower()]
                calls.add_metric(name, route.calls)
                seconds.add_metric(name, route.seconds)
                failed.add_metric(name, route.failed)
                taken.add_metric(name, _buckets(route.latencies), route.seconds * 1e6)
        errors = CounterMetricFamily("redis_errors_total", "Error replies by their code", labels=["err"])
        for code, count in self.server.stats.errors.items():
            errors.add_metric([code], count)
        return iter((calls, seconds, failed, taken, errors))

    def _databases(self) -> Iterator[Metric]:
        keys = GaugeMetricFamily("redis_db_keys", "Keys of a database on this node", labels=["db"])
        expiring = GaugeMetricFamily("redis_db_keys_expiring", "Keys with a TTL", labels=["db"])
        shards = self.server.node.shards
        for name, text in keyspace(self.server, filter(shards.holds, shards.slots.shards)).items():
            facts = dict(fact.split("=") for fact in cast(str, text).split(","))
            keys.add_metric([name], int(facts["keys"]))
            expiring.add_metric([name], int(facts["expires"]))
        return iter((keys, expiring))

    def _peers(self) -> Iterator[Metric]:
        node = self.server.node
        up = GaugeMetricFamily("makoredis_peer_up", "Whether this node has a connection to another", labels=["node"])
        offsets = GaugeMetricFamily("makoredis_peer_clock_offset_seconds", "Clock offset of a peer", labels=["node"])
        for peer in node.transport.links if node.transport is not None else ():
            up.add_metric([str(peer)], node.is_connected(peer))
        for peer, offset_us in node.clocks.offsets_us.items():
            offsets.add_metric([str(peer)], offset_us / 1e6)
        return iter((up, offsets))

    def _shards(self) -> Iterator[Metric]:
        """Of each group of replicas that this node takes part in; 0 is the members' own, or the only one."""
        described = {
            "is_leader": "Whether this node leads a shard",
            "leader": "Id of the shard's leader; 0 if unknown",
            "term": "Current term of the shard",
            "commit_index": "Commit index of the shard's log",
            "applied_index": "Last log index applied on this node",
            "lag_entries": "Entries that the slowest replica lacks; reported by the leader",
        }
        families = {
            name: GaugeMetricFamily(f"makoredis_shard_{name}", text, labels=["shard"])
            for name, text in described.items()
        }
        for shard, group in self.server.node.shards.groups.items():
            status = group.core.status()
            lags = [max(0, status.commit_index - peer.match_index) for peer in status.peers.values()]
            values = {
                "is_leader": status.leader == status.node,
                "leader": status.leader or 0,
                "term": status.term,
                "commit_index": status.commit_index,
                "applied_index": status.applied_index,
                "lag_entries": max(lags, default=0),
            }
            for name, value in values.items():
                families[name].add_metric([str(shard)], value)
        text = "Age of the shard's watermark; 0 if all is final"
        behind = GaugeMetricFamily("makoredis_shard_watermark_lag_seconds", text, labels=["shard"])
        for shard, lag_us in watermark_lags_us(self.server).items():
            behind.add_metric([str(shard)], lag_us / 1e6)
        return iter((*families.values(), behind))


class HealthMetrics:
    """A collector for the verdict on the whole cluster, as this node has judged it. Shard 0 counts as a shard."""

    def __init__(self, health: Facts) -> None:
        self._health = health

    def collect(self) -> Iterator[Metric]:
        health = self._health
        verdicts = GaugeMetricFamily("makoredis_health", "1 for the cluster's present verdict", labels=["verdict"])
        for verdict in ("healthy", "degraded", "unavailable"):
            verdicts.add_metric([verdict], verdict == health["verdict"])
        yield verdicts
        for name in ("nodes_down", "shards_unavailable", "shards_under_replicated"):
            yield _one(f"makoredis_{name}", len(health[name]))
        yield _one("makoredis_replica_moves", health["replica_moves"], "Shards whose replicas are moving")
        yield _one("makoredis_slots_migrating", health["slots_migrating"], "Slots that have yet to reach their shard")


def _buckets(latencies: Latencies) -> list[tuple[str, float]]:
    """How many calls took no longer than each limit. The limits are always the same, as Prometheus wants them."""
    limits: list[tuple[str, float]] = [(f"{upper_us(bits):.0f}", sum(latencies[: bits + 1])) for bits in LATENCY_BITS]
    return [*limits, ("+Inf", sum(latencies))]


def _times(name: str, text: str, labels: list[str], series: Mapping[Any, Histogram]) -> Metric:
    """Returns histograms in seconds; `series` has them by the values of their labels."""
    family = HistogramMetricFamily(name, text, labels=labels)
    for values, each in series.items():
        totals = list(accumulate(each.counts))
        limits = [(f"{upper_us(bits) / 1e6:.6f}".rstrip("0"), totals[bits]) for bits in TIME_BITS]
        family.add_metric(values, [*limits, ("+Inf", totals[-1])], each.seconds)
    return family


def _one(name: str, value: float, text: str = "") -> Metric:
    """A metric without labels."""
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    return kind(name, text or name.replace("_", " "), value=value)


def _accounts(memory: Lines) -> Metric:
    family = GaugeMetricFamily("makoredis_memory_account_bytes", "Memory by what holds it", labels=["account"])
    for field, size in memory.items():
        if field.startswith("mem_account_"):
            family.add_metric([field.removeprefix("mem_account_")], cast(int, size))
    return family


def _instance(sections: dict[str, Lines]) -> Metric:
    """What does not change while the node runs, but for its role."""
    facts = {
        "role": sections["replication"]["role"],
        **{name: sections["server"][name] for name in ("redis_version", "redis_mode", "os", "tcp_port", "run_id")},
        "makoredis_version": sections["server"]["makoredis_version"],
        "node": sections["mako"]["node_id"],
    }
    family = GaugeMetricFamily("redis_instance_info", "What runs here", labels=list(facts))
    family.add_metric([str(fact) for fact in facts.values()], 1)
    return family
