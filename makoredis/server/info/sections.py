"""INFO: sections of `name:value` lines with Redis's names, so that dashboards and exporters find what they need.

What has no counterpart here keeps its name and says 0, off, or what Redis says when the feature is not in use.
"""

import os
import platform
import resource
import sys
import time
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from makoredis.base.ids import ShardId
from makoredis.base.latencies import percentile
from makoredis.search.catalog import is_index_entry
from makoredis.server.info.cluster import mako, raft, replication
from makoredis.server.info.shards import Lines
from makoredis.server.memory.meter import resident_and_mapped_bytes
from makoredis.server.memory.policy import STARTUP_BYTES
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.wait import Wait
from makoredis.server.state.topology import covered_shards, shows_cluster
from makoredis.version import MODULES, VERSION, build_kind

if TYPE_CHECKING:
    from makoredis.server.server import Server

_BUILD: Final = build_kind()
_OS: Final = f"{platform.system()} {platform.release()} {platform.machine()}"
_PYTHON_VERSION: Final = platform.python_version()
_MODULE_LINES: Final = "\r\nmodule:".join(
    [f"name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]" for name, version in MODULES.items()]
)


@lru_cache(maxsize=64)
def human_bytes(size: float) -> str:
    """1536 → `1.50K`, as Redis writes sizes."""
    if size < 1024:
        return f"{int(size)}B"
    for unit in "KMGTP":
        size /= 1024
        if size < 1024 or unit == "P":
            return f"{size:.2f}{unit}"
    raise AssertionError("unreachable")


def _server(server: "Server") -> Lines:
    uptime = int(server.clock.steady - server.clock.started)
    return {
        "redis_version": server.config.redis_version,
        "redis_git_sha1": "00000000",
        "redis_git_dirty": 0,
        "redis_build_id": "0",
        "redis_mode": "cluster" if shows_cluster(server.node, server.config) else "standalone",
        "makoredis_version": VERSION,
        "makoredis_build": _BUILD,
        "makoredis_scripts": "plain",
        "os": _OS,
        "arch_bits": 64 if sys.maxsize > 2**32 else 32,
        "monotonic_clock": "POSIX clock_gettime",
        "multiplexing_api": "epoll",
        "atomicvar_api": "gil",
        "gcc_version": "0.0.0",
        "python_version": _PYTHON_VERSION,
        "process_id": os.getpid(),
        "process_supervised": "systemd" if os.environ.get("NOTIFY_SOCKET") else "no",
        "run_id": server.run_id,
        "tcp_port": server.listeners.bound_port() or server.listeners.bound_port(has_tls=True),
        "server_time_usec": server.clock.wall_us,
        "uptime_in_seconds": uptime,
        "uptime_in_days": uptime // 86400,
        "hz": server.config.table["hz"],
        "configured_hz": server.config.table["hz"],
        "lru_clock": int(server.clock.now) & 0xFFFFFF,
        "executable": sys.executable,
        "config_file": os.path.abspath(server.config.file) if server.config.file else "",
        "io_threads_active": 0,
        "availability_zone": server.node.zone_of(server.node.settings.id),
        **server.listeners.described(),
    }


def _clients(server: "Server") -> Lines:
    waiting, figures = server.waiting, server.census.clients()
    blocking_keys, blocking_keys_on_nokey = figures.blocking_keys
    return {
        "connected_clients": server.clients.connected_count(),
        "cluster_connections": 0,
        "maxclients": server.config.maxclients,
        "client_recent_max_input_buffer": figures.input_max,
        "client_recent_max_output_buffer": figures.output_max,
        "blocked_clients": waiting.blocked_count()
        + server.leader.remote_waiter_count()
        + server.pause.count()
        + server.clients.waits.count(Wait.REPLICAS),
        "tracking_clients": len(server.tracking.sessions),
        "clients_in_timeout_table": 0,
        "total_blocking_keys": blocking_keys,
        "total_blocking_keys_on_nokey": blocking_keys_on_nokey,
    }


def _memory(server: "Server") -> Lines:
    accounts, (resident, mapped) = server.census.accounts(), resident_and_mapped_bytes()
    counted, accounted = accounts["keys"] + accounts["values"], sum(accounts.values())
    used = accounted - accounts["interpreter"]
    peak, fragmentation = server.census.note_used(used), f"{resident / used:.2f}"
    dataset = used - STARTUP_BYTES
    total = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limit = server.config.maxmemory_bytes
    return {
        "used_memory": used,
        "used_memory_human": human_bytes(used),
        "used_memory_rss": resident,
        "used_memory_rss_human": human_bytes(resident),
        "used_memory_peak": peak,
        "used_memory_peak_human": human_bytes(peak),
        "used_memory_peak_perc": f"{100 * used / peak:.2f}%",
        "used_memory_overhead": STARTUP_BYTES,
        "used_memory_startup": STARTUP_BYTES,
        "used_memory_dataset": dataset,
        "used_memory_dataset_perc": f"{100 * dataset / used:.2f}%",
        "interpreter_memory": server.memory.interpreter_bytes,
        "total_system_memory": total,
        "total_system_memory_human": human_bytes(total),
        "maxmemory": limit,
        "maxmemory_human": human_bytes(limit),
        "maxmemory_policy": server.config.table["maxmemory-policy"],
        **{f"mem_account_{name}": size for name, size in accounts.items()},
        "mem_unaccounted": max(0, resident - mapped - accounted),  # with the heap's free space
        "maxmemory_writes_refused": int(server.conditions.is_out_of_memory),
        "unpacked_keys_max": server.config.data.unpacked_keys,
        "packed_keys": server.eviction.packer.packed_count(),
        **_cold_values(server),
        "mem_fragmentation_ratio": fragmentation,
        "mem_allocator": "python",
        "active_defrag_running": 0,
        "lazyfree_pending_objects": 0,
        "lazyfreed_objects": 0,
        "mem_total_replication_buffers": 0,
        "mem_clients_slaves": 0,
        "mem_clients_normal": server.census.clients().memory,
        "mem_cluster_links": 0,
        "mem_aof_buffer": server.node.disk.queued_bytes,
        "mem_replication_backlog": 0,
        "mem_not_counted_for_evict": used - counted,
        "mem_fragmentation_bytes": resident - used,
        "allocator_allocated": used,
        "allocator_active": used,
        "allocator_resident": used,
        "allocator_frag_ratio": "1.00",
        "allocator_frag_bytes": 0,
        "allocator_rss_ratio": "1.00",
        "allocator_rss_bytes": 0,
        "rss_overhead_ratio": fragmentation,
        "rss_overhead_bytes": resident - used,
        **_script_memory(server),
    }


def _cold_values(server: "Server") -> Lines:
    cold, reads = server.eviction.cold, server.node.keepers.cold_reads
    in_memory, on_disk, size = cold.counts()
    return {
        "cold_values": server.config.table["cold-values"],
        "values_in_memory": in_memory,
        "values_on_disk": on_disk,
        "values_on_disk_bytes": size,
        "cold_drops": cold.dropped_count,
        "cold_reads": reads.count,
        "cold_read_seconds": f"{reads.seconds:.6f}",
        "cold_reads_in_progress": server.prefetch.reading_count(),
        "cold_writes_waiting": int(server.conditions.holds_writes),
    }


def _script_memory(server: "Server") -> Lines:
    """One interpreter runs scripts and functions, and keeps their text too."""
    engine = server.scripting.engine
    if engine.libraries.is_partial and server.scripting.run_of_now is None:
        engine.synchronize(server.scripting.definitions_access())
    used = server.census.script_bytes.get()
    return {
        "used_memory_vm_eval": used,
        "used_memory_lua": used,
        "number_of_cached_scripts": len(engine.scripts),
        "number_of_functions": engine.libraries.function_count,
        "number_of_libraries": len(server.node.definitions().libraries),
        "used_memory_lua_human": human_bytes(used),
        "used_memory_vm_functions": 0,
        "used_memory_vm_total": used,
        "used_memory_vm_total_human": human_bytes(used),
        "used_memory_scripts_eval": 0,
        "used_memory_functions": 0,
        "used_memory_scripts": 0,
        "used_memory_scripts_human": human_bytes(0),
    }


def _persistence(server: "Server") -> Lines:
    node, saves = server.node, server.saves.info()
    checkpointers = node.keepers.checkpointers()
    is_running = int(any(checkpointer.is_running for checkpointer in checkpointers))
    last_seconds = [each.last_duration_seconds for each in checkpointers if each.last_success_at]
    failed = node.full_disk.refusal is not None
    return {
        "loading": 0,
        "async_loading": 0,
        "current_cow_peak": 0,
        "current_cow_size": 0,
        "current_cow_size_age": 0,
        "current_fork_perc": "0.00",
        "current_save_keys_processed": 0,
        "current_save_keys_total": 0,
        "rdb_changes_since_last_save": saves["rdb_changes_since_last_save"],
        "rdb_bgsave_in_progress": saves["rdb_bgsave_in_progress"],
        "rdb_last_save_time": saves["rdb_last_save_time"],
        "rdb_last_bgsave_status": "ok",
        "rdb_last_bgsave_time_sec": int(max(last_seconds, default=-1)),
        "rdb_current_bgsave_time_sec": -1,
        "rdb_saves": saves["rdb_saves"],
        "rdb_last_cow_size": 0,
        "rdb_last_load_keys_expired": 0,
        "rdb_last_load_keys_loaded": server.keys_loaded,
        "aof_enabled": int(node.durability.value != "memory"),
        "aof_rewrite_in_progress": is_running,
        "aof_rewrite_scheduled": int(any(checkpointer.is_requested for checkpointer in checkpointers)),
        "aof_last_rewrite_time_sec": -1,
        "aof_current_rewrite_time_sec": -1,
        "aof_last_bgrewrite_status": "ok",
        "aof_last_write_status": "err" if failed else "ok",
        "aof_last_cow_size": 0,
        "aof_rewrites": 0,
        "aof_rewrites_consecutive_failures": 0,
        "module_fork_in_progress": 0,
        "module_fork_last_cow_size": 0,
        "durability": node.effective_durability().value,
        "disk_queue_bytes": node.disk.queued_bytes,
        "disk_writes": node.disk.write_count,
        "disk_last_write_usec": int(node.disk.last_write_seconds * 1_000_000),
        "disk_free_bytes": node.store.space.free_bytes(),
        **saves,
    }


def _stats(server: "Server") -> Lines:
    stats, eviction = server.stats, server.eviction
    exceeding = eviction.exceeding_seconds()
    ops, input_kbps, output_kbps = server.rates.per_second()
    spaces, elsewhere = list(server.node.spaces()), server.node.summaries
    return {
        "total_connections_received": stats.connections_received,
        "total_commands_processed": server.routes.call_count(),
        "instantaneous_ops_per_sec": int(ops),
        "total_net_input_bytes": stats.input_bytes,
        "total_net_output_bytes": stats.output_bytes,
        "total_net_repl_input_bytes": 0,
        "total_net_repl_output_bytes": 0,
        "instantaneous_input_kbps": f"{input_kbps:.2f}",
        "instantaneous_output_kbps": f"{output_kbps:.2f}",
        "instantaneous_input_repl_kbps": "0.00",
        "instantaneous_output_repl_kbps": "0.00",
        "rejected_connections": stats.rejected_connections,
        "sync_full": 0,
        "sync_partial_ok": 0,
        "sync_partial_err": 0,
        "expired_subkeys": sum(space.expired_field_count for space in spaces) + elsewhere.expired_field_count,
        "expired_keys": sum(space.expired_count for space in spaces) + elsewhere.expired_count,
        "expired_stale_perc": "0.00",
        "expired_time_cap_reached_count": 0,
        "expire_cycle_cpu_milliseconds": int(1000 * stats.expiry_seconds),
        "evicted_keys": eviction.evicted_count,
        "evicted_clients": eviction.client_limit.evicted_count,
        "total_eviction_exceeded_time": int(1000 * (eviction.exceeded_seconds + exceeding)),
        "current_eviction_exceeded_time": int(1000 * exceeding),
        "keyspace_hits": stats.hits,
        "keyspace_misses": stats.misses,
        "pubsub_channels": len(server.pubsub.channels),
        "pubsub_patterns": len(server.pubsub.patterns),
        "pubsubshard_channels": len(server.pubsub.shard_channels),
        "latest_fork_usec": 0,
        "total_forks": 0,
        "migrate_cached_sockets": 0,
        "slave_expires_tracked_keys": 0,
        "active_defrag_hits": 0,
        "active_defrag_misses": 0,
        "active_defrag_key_hits": 0,
        "active_defrag_key_misses": 0,
        "total_active_defrag_time": 0,
        "current_active_defrag_time": 0,
        "tracking_total_keys": len(server.tracking.keys),
        "tracking_total_items": server.tracking.item_count,
        "tracking_total_prefixes": len(server.tracking.prefixes),
        "unexpected_error_replies": 0,
        "total_error_replies": sum(stats.errors.values()),
        "dump_payload_sanitizations": 0,
        "total_reads_processed": stats.turns,
        "total_writes_processed": stats.turns,
        "io_threaded_reads_processed": 0,
        "io_threaded_writes_processed": 0,
        "reply_buffer_shrinks": 0,
        "reply_buffer_expands": 0,
        "eventloop_cycles": stats.turns,
        "eventloop_duration_sum": 0,
        "eventloop_duration_cmd_sum": 0,
        "instantaneous_eventloop_cycles_per_sec": 0,
        "instantaneous_eventloop_duration_usec": 0,
        "acl_access_denied_auth": stats.denied.get("auth", 0),
        "acl_access_denied_cmd": stats.denied.get("command", 0),
        "acl_access_denied_key": stats.denied.get("key", 0),
        "acl_access_denied_channel": stats.denied.get("channel", 0),
        "turns": stats.turns,
    }


def _cpu(server: "Server") -> Lines:
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    main = resource.getrusage(resource.RUSAGE_THREAD)
    return {
        "used_cpu_sys": f"{own.ru_stime:.6f}",
        "used_cpu_user": f"{own.ru_utime:.6f}",
        "used_cpu_sys_children": f"{children.ru_stime:.6f}",
        "used_cpu_user_children": f"{children.ru_utime:.6f}",
        "used_cpu_sys_main_thread": f"{main.ru_stime:.6f}",
        "used_cpu_user_main_thread": f"{main.ru_utime:.6f}",
    }


def _modules(server: "Server") -> Lines:
    return {"module": _MODULE_LINES}


def _search(server: "Server") -> Lines:
    return {"search_number_of_indexes": sum(map(is_index_entry, server.node.definitions().catalog))}


def _commandstats(server: "Server") -> Lines:
    lines: Lines = {}
    for route in server.routes.by_name.values():
        if route.calls or route.rejected or route.failed:
            each = route.seconds * 1e6 / route.calls if route.calls else 0.0
            lines[f"cmdstat_{route.name.lower()}"] = (
                f"calls={route.calls},usec={int(route.seconds * 1e6)},usec_per_call={each:.2f},"
                f"rejected_calls={route.rejected},failed_calls={route.failed}"
            )
    return lines


_SAFE = str.maketrans("#:\r\n", "____")
"""What a code that a script made up must not have in INFO."""


def _errorstats(server: "Server") -> Lines:
    errors = sorted(server.stats.errors.items())
    return {f"errorstat_{code.translate(_SAFE)}": f"count={count}" for code, count in errors}


def _latencystats(server: "Server") -> Lines:
    lines: Lines = {}
    table = server.config.table
    if table["latency-tracking"] == "yes":
        percents = [(word, float(word)) for word in table["latency-tracking-info-percentiles"].split()]
        for route in server.routes.by_name.values():
            if any(route.latencies):
                values = [f"p{word}={percentile(route.latencies, percent):.3f}" for word, percent in percents]
                lines[f"latency_percentiles_usec_{route.name.lower()}"] = ",".join(values)
    return lines


def _cluster(server: "Server") -> Lines:
    return {"cluster_enabled": int(shows_cluster(server.node, server.config))}


def _keyspace(server: "Server") -> Lines:
    return keyspace(server, server.node.shards.slots.shards)


def keyspace(server: "Server", covered: Iterable[ShardId]) -> Lines:
    """The section `keyspace` of some shards. `avg_ttl` is an estimate, as Redis's is."""
    shards = [summary for shard in covered if (summary := server.node.summaries.of(shard))]
    lines: Lines = {}
    for number in sorted({number for each in shards for number in each.databases}):
        counts = [each.databases[number] for each in shards if number in each.databases]
        keys, expires = sum(each[0] for each in counts), sum(each[1] for each in counts)
        deadline = sum(count * mean for _, count, mean in counts) // max(1, expires)
        ttl_ms = max(0, deadline - int(time.time() * 1000))
        hashes = sum(each.volatile_hashes.get(number, 0) for each in shards)
        lines[f"db{number}"] = f"keys={keys},expires={expires},avg_ttl={ttl_ms},subexpiry={hashes}"
    return lines


_SECTIONS: dict[str, tuple[str, Callable[["Server"], Lines]]] = {
    "server": ("Server", _server),
    "clients": ("Clients", _clients),
    "memory": ("Memory", _memory),
    "persistence": ("Persistence", _persistence),
    "stats": ("Stats", _stats),
    "replication": ("Replication", replication),
    "raft": ("Raft", raft),
    "mako": ("Mako", mako),
    "cpu": ("CPU", _cpu),
    "modules": ("Modules", _modules),
    "search": ("search_indexes", _search),
    "commandstats": ("Commandstats", _commandstats),
    "errorstats": ("Errorstats", _errorstats),
    "latencystats": ("Latencystats", _latencystats),
    "cluster": ("Cluster", _cluster),
    "keyspace": ("Keyspace", _keyspace),
}
_GROUPS = {
    "everything": _SECTIONS.keys(),
    "all": _SECTIONS.keys() - {"search"},
    "default": _SECTIONS.keys() - {"commandstats", "latencystats", "search"},
    "modules": {"modules", "search"},
    "search_indexes": {"search"},
}


def section(server: "Server", name: str) -> Lines:
    """The fields of one section."""
    return _SECTIONS[name][1](server)


def info_text(server: "Server", names: list[str], session: Client) -> str:
    """The text of INFO for these sections; none = the default ones. Unknown sections are left out."""
    wanted = {each for name in names for each in _GROUPS.get(name, [name])} if names else _GROUPS["default"]
    parts = []
    for name in names:
        server.census.forget(name)
    for section, (title, lines) in _SECTIONS.items():
        if section in wanted:
            if section == "replication":
                fields = replication(server, session)
            elif section == "keyspace":
                fields = keyspace(server, covered_shards(server.node, session))
            else:
                fields = lines(server)
            parts.append(server.census.text_of(title).of(fields))
    return "\r\n".join(parts)
