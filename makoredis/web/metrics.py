"""What a node measures, for Prometheus.

What Redis has too is named as by redis_exporter, the program that most people watch Redis with, so that dashboards and
alarms made for it show makoredis. The rest begins with `makoredis_`. Nearly all of it is what INFO says.

The text is written directly: prometheus_client's objects and encoder would take the loop several milliseconds.
"""

from collections.abc import Iterator, Mapping
from functools import cache
from itertools import accumulate
from typing import TYPE_CHECKING, Any, cast

from makoredis.base.latencies import Histogram, upper_us
from makoredis.health.verdict import Facts
from makoredis.server.info.causes import cpu_wait_seconds
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.node_state import watermark_lags_us
from makoredis.server.info.sections import keyspace, section
from makoredis.server.info.shards import Lines
from makoredis.server.info.versions import Versions

if TYPE_CHECKING:
    from makoredis.server.server import Server

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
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
_LATENCY_LIMITS = tuple(f"{upper_us(bits):.0f}" for bits in LATENCY_BITS)
_TIME_LIMITS = tuple(f"{upper_us(bits) / 1e6:.6f}".rstrip("0") for bits in TIME_BITS)
_SHARD_METRICS = {
    "is_leader": "Whether this node leads a shard",
    "leader": "Id of the shard's leader; 0 if unknown",
    "term": "Current term of the shard",
    "commit_index": "Commit index of the shard's log",
    "applied_index": "Last log index applied on this node",
    "lag_entries": "Entries that the slowest replica lacks; reported by the leader",
}


def metrics_text(server: "Server", health: Facts) -> Iterator[str]:
    """Yields the text in parts, some of them empty. Each part is of one moment, and turns may come between two."""
    sections: dict[str, Lines] = {}
    for name, fields in FIELDS.items():
        lines = sections[name] = section(server, name)
        yield _section_form(name) % tuple([float(cast(float, lines[field])) for field in fields])
    yield "".join(_state(server, sections))
    yield "".join(_causes(server))
    yield from _commands(server)
    yield "".join((*_databases(server), *_peers(server), *_health(health)))
    yield "".join(_shards(server))


def _state(server: "Server", sections: dict[str, Lines]) -> Iterator[str]:
    mako = cast(dict[str, int], sections["mako"])
    yield _one("redis_up", 1.0)
    yield _one("makoredis_ready", not unserved_groups(server))
    yield _one("makoredis_watermark_lag_seconds", mako["watermark_lag_us"] / 1e6)
    yield _one("makoredis_snapshot_lag_seconds", mako["snapshot_lag_us"] / 1e6)
    yield _one("makoredis_disk_free_bytes_min", server.node.settings.disk_free_bytes_min, "Below it writes fail")
    text = "When a backup was last read to its end through this node; 0: never"
    yield _one("makoredis_last_backup_timestamp_seconds", server.backups.last_ms() / 1000, text)
    versions = Versions(server.node)
    yield _one("makoredis_feature_level", versions.active, "The active feature level")
    yield _one("makoredis_feature_level_max", server.node.levels.highest, "The highest that this node supports")
    yield _one("makoredis_finalize_pending", versions.is_finalize_pending, "1 if all nodes support a higher level")
    text = "Of the archive's newest restorable moment; 0 without an archive"
    yield _one("makoredis_archive_age_seconds", mako["archive_age_ms"] / 1000, text)
    text = "Of the named consumer of the change feed that is furthest behind; 0 without one"
    yield _one("makoredis_feed_lag_seconds", mako["feed_lag_ms"] / 1000, text)
    text = "Age of the moment up to which a standby has everything; 0 if the cluster is no standby"
    yield _one("makoredis_standby_lag_seconds", mako.get("standby_lag_ms", 0) / 1000, text)
    lags = {name: lag_ms / 1000 for name, lag_ms in server.archives.consumer_lags_ms().items()}
    yield _labelled("makoredis_consumer_lag_seconds", "Age of a consumer's position", "consumer", lags)
    memory, prefix = sections["memory"], "mem_account_"
    accounts = {field.removeprefix(prefix): size for field, size in memory.items() if field.startswith(prefix)}
    yield _labelled("makoredis_memory_account_bytes", "Memory by what holds it", "account", accounts)
    yield _instance(sections)


def _causes(server: "Server") -> Iterator[str]:
    """Yields what explains a client's latency, and the certificates' expiry."""
    node, causes = server.node, server.causes
    yield _times("makoredis_disk_sync_seconds", "Time of a sync and its write", {"": node.disk.syncs})
    yield _times("makoredis_turn_seconds", "Time of a turn of the event loop", {"": causes.turns})
    peers = {} if node.transport is None else node.transport.links
    trips = {f'node="{peer}"': causes.round_trips[peer] for peer in peers}
    yield _times("makoredis_peer_round_trip_seconds", "Round trip to a peer's event loop", trips)
    yield _one("makoredis_cpu_wait_seconds_total", cpu_wait_seconds(), "Time that the loop has waited for a CPU")
    text = "1 while this node is much slower than its peers, or its disk hangs"
    yield _one("makoredis_slow", bool(node.connectivity.slowness.problem()), text)
    yield _labelled("makoredis_job_seconds_total", "Time in a background job", "name", node.jobs.seconds)
    expiries = server.config.tls.expiries.items()
    text, moments = "When a loaded TLS certificate expires", {name: each.at for name, each in expiries}
    yield _labelled("makoredis_certificate_expiry_timestamp_seconds", text, "certificate", moments)
    text, moments = "From when its renewal is overdue", {name: each.warning_at for name, each in expiries}
    yield _labelled("makoredis_certificate_warning_timestamp_seconds", text, "certificate", moments)


def _commands(server: "Server") -> Iterator[str]:
    used = {route.name.lower(): route for route in server.routes.used()}
    calls = {cmd: each.calls for cmd, each in used.items()}
    yield _labelled("redis_commands_total", "Calls of a command", "cmd", calls)
    seconds = {cmd: each.seconds for cmd, each in used.items()}
    yield _labelled("redis_commands_duration_seconds_total", "Time in a command", "cmd", seconds)
    failed = {cmd: each.failed for cmd, each in used.items()}
    yield _labelled("redis_commands_failed_calls_total", "Calls that failed", "cmd", failed)
    name = "redis_commands_latencies_usec"
    yield _head(name, "Microseconds a call takes", "histogram")
    for cmd, route in used.items():
        form = _histogram_form(name, f'cmd="{cmd}"', _LATENCY_LIMITS)
        yield _filled(form, route.latencies, LATENCY_BITS, route.seconds * 1e6)
    yield _labelled("redis_errors_total", "Error replies by their code", "err", server.stats.errors)


def _databases(server: "Server") -> Iterator[str]:
    shards = server.node.shards
    lines = keyspace(server, filter(shards.holds, shards.slots.shards))
    facts = {name: dict(fact.split("=") for fact in cast(str, text).split(",")) for name, text in lines.items()}
    keys, expiring = ({name: each[field] for name, each in facts.items()} for field in ("keys", "expires"))
    yield _labelled("redis_db_keys", "Keys of a database on this node", "db", keys)
    yield _labelled("redis_db_keys_expiring", "Keys with a TTL", "db", expiring)


def _peers(server: "Server") -> Iterator[str]:
    node = server.node
    up = {peer: node.is_connected(peer) for peer in (node.transport.links if node.transport is not None else ())}
    yield _labelled("makoredis_peer_up", "Whether this node has a connection to another", "node", up)
    offsets = {peer: offset_us / 1e6 for peer, offset_us in node.clocks.offsets_us.items()}
    yield _labelled("makoredis_peer_clock_offset_seconds", "Clock offset of a peer", "node", offsets)


def _shards(server: "Server") -> Iterator[str]:
    """Describes each group of replicas that this node takes part in; 0 is the members' own, or the only one."""
    values: dict[int, dict[str, int]] = {}
    for shard, group in server.node.shards.groups.items():
        status = group.core.status()
        lags = [max(0, status.commit_index - peer.match_index) for peer in status.peers.values()]
        values[shard] = {
            "is_leader": status.leader == status.node,
            "leader": status.leader or 0,
            "term": status.term,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "lag_entries": max(lags, default=0),
        }
    for name, text in _SHARD_METRICS.items():
        yield _labelled(f"makoredis_shard_{name}", text, "shard", {shard: each[name] for shard, each in values.items()})
    text = "Age of the shard's watermark; 0 if all is final"
    behind = {shard: lag_us / 1e6 for shard, lag_us in watermark_lags_us(server).items()}
    yield _labelled("makoredis_shard_watermark_lag_seconds", text, "shard", behind)


def _health(health: Facts) -> Iterator[str]:
    """Yields the verdict on the whole cluster, as this node has judged it. Shard 0 counts as a shard."""
    verdicts = {verdict: verdict == health["verdict"] for verdict in ("healthy", "degraded", "unavailable")}
    yield _labelled("makoredis_health", "1 for the cluster's present verdict", "verdict", verdicts)
    yield _head("makoredis_health_reason", "1 for each kind of reason that the verdict has")
    for labels in {",".join(f'{name}="{_escaped(text)}"' for name, text in each.items()) for each in health["advice"]}:
        yield f"makoredis_health_reason{{{labels}}} 1.0\n"
    for name in ("nodes_down", "shards_unavailable", "shards_under_replicated"):
        yield _one(f"makoredis_{name}", len(health[name]))
    yield _one("makoredis_replica_moves", health["replica_moves"], "Shards whose replicas are moving")
    yield _one("makoredis_slots_migrating", health["slots_migrating"], "Slots that have yet to reach their shard")


def _instance(sections: dict[str, Lines]) -> str:
    """What does not change while the node runs, but for its role."""
    facts = {
        "role": sections["replication"]["role"],
        **{name: sections["server"][name] for name in ("redis_version", "redis_mode", "os", "tcp_port", "run_id")},
        "makoredis_version": sections["server"]["makoredis_version"],
        "node": sections["mako"]["node_id"],
    }
    labels = ",".join([f'{name}="{_escaped(fact)}"' for name, fact in sorted(facts.items())])
    return f"{_head('redis_instance_info', 'What runs here')}redis_instance_info{{{labels}}} 1.0\n"


# -- the text format


@cache
def _head(name: str, text: str, kind: str = "") -> str:
    kind = kind or ("counter" if name.endswith("_total") else "gauge")
    return f"# HELP {name} {text or name.replace('_', ' ')}\n# TYPE {name} {kind}\n"


def _escaped(value: object) -> str:
    return str(value).replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')


def _one(name: str, value: float, text: str = "") -> str:
    """Returns a metric without labels."""
    return f"{_head(name, text)}{name} {float(value)}\n"


def _labelled(name: str, text: str, label: str, values: Mapping[Any, Any]) -> str:
    """Returns a metric with one label; `values` has the numbers by the values of that label."""
    lines = [f'{name}{{{label}="{_escaped(each)}"}} {float(value)}\n' for each, value in values.items()]
    return _head(name, text) + "".join(lines)


@cache
def _section_form(name: str) -> str:
    """Returns the metrics of a section of INFO, with `%s` for each value."""
    metrics = FIELDS[name].items()
    return "".join(_head(metric, f"`{field}` of INFO {name}") + f"{metric} %s\n" for field, metric in metrics)


@cache
def _histogram_form(name: str, label: str, limits: tuple[str, ...]) -> str:
    """Returns the lines of a histogram, with placeholders for its buckets, its count and its sum."""
    others, alone = (f"{label},", f"{{{label}}}") if label else ("", "")
    buckets = "".join(f'{name}_bucket{{{others}le="{limit}"}} %d.0\n' for limit in (*limits, "+Inf"))
    return f"{buckets}{name}_count{alone} %d.0\n{name}_sum{alone} %s\n"


def _filled(form: str, counts: list[int], bits: range, total: float) -> str:
    """The limits are always the same, as Prometheus wants them."""
    below = list(accumulate(counts))
    return form % (*below[bits.start : bits.stop : bits.step], below[-1], below[-1], total)


def _times(name: str, text: str, series: Mapping[str, Histogram]) -> str:
    """Returns histograms in seconds; `series` has them by their label and its value."""
    forms = [(_histogram_form(name, label, _TIME_LIMITS), each) for label, each in series.items()]
    lines = [_filled(form, each.counts, TIME_BITS, each.seconds) for form, each in forms]
    return _head(name, text, "histogram") + "".join(lines)
