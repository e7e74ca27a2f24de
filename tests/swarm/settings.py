"""The table of settings. A row has the name of its key or parameter, its chance, and the values that it may take."""

from makoredis.data.eviction import POLICIES
from makoredis.server.memory.policy import STARTUP_BYTES
from tests.swarm.limits import LIMITS as PROTOCOL_LIMITS

DEPLOYMENTS = {
    "chase": (0.7, (3, 4, 6)),
    "nodes": (0.6, (*[3] * 9, 2, 4, 5)),
    "witness": (0.12, (True,)),
    "observer": (0.12, (True,)),
    "zone": (0.3, ("ab", "abc")),
    "workers": (0.25, (2,)),
    "redis.conf": (0.4, (True,)),
    "tls": (0.15, (True,)),
    "logins": (0.15, (True,)),
    "old-release": (0.15, (True,)),
    "listeners": (0.15, (True,)),
    "crowd": (0.35, (True,)),
    "queues": (0.2, (True,)),
    "subscribers": (0.15, (True,)),
    "lone-notifier": (0.4, (True,)),
    "leases": (0.12, (True,)),
    "census": (0.15, (True,)),
    "faulty-loads": (0.6, (True,)),
    "write-buffer": (0.6, (1 << 16, 1 << 16, 1 << 19)),
    "aging": (0.5, (True,)),
    "long-faults": (0.2, (8, 8, 8, 45)),
    "slow-checkpoints": (0.7, (3, 30, 30, 300, 1500)),
    "slow-migrations": (0.7, (True,)),
    "slow-sockets": (0.15, (True,)),
    "every-checkpoint": (0.03, (True,)),
    "repeats": (0.08, (True,)),
    "small-sizes": (0.5, (True,)),
}
"""A chase has its number of strikes, and a chance that gives it half of the CPU time.
A long fault has its seconds: 45 outlast a request's timeout, a replica's staleness, and the memory of committed
transactions. A slow checkpoint has the milliseconds of its longest pause. With a small write buffer, little data makes
LevelDB switch its logs and compact. A lone notifier is the only node whose file has `notify-keyspace-events`.
Slow sockets of clients often take and give only a few bytes.
With `every-checkpoint`, the check of checkpoints skips none to save time.
With `repeats`, one storm runs at least six times, and `remains` compares the rests.
With `small-sizes`, a few elements have the forms and the steps of many."""
FILE_KEYS = {
    "shards": (0.6, (2, 2, 2, 3, 3, 4)),
    "first_shards": (0.05, (1,)),
    "replication_factor": (0.25, (3,)),
    "dead_after_ms": (0.6, (1500, 4000)),
    "consensus": (0.3, ("paxos",)),
    "fast_path": (0.2, ("always", "adaptive")),
    "durability": (0.15, ("interval", "interval", "memory")),
    "execution": (0.1, ("synchronous",)),
    "redirect": (0.12, ("moved",)),
    "reads": (0.1, ("quorum",)),
    "quiesce_ms": (0.3, (0, 1000)),
    "prefer_spread_leaders": (0.3, (False,)),
    "checkpoint_log_bytes": (0.8, (4096, 10_000, 60_000, 400_000)),
    "log_keep_bytes": (0.6, (4096, 20_000)),
    "peer_delay_ms": (0.25, (2, 10, 10, 25)),
}
EDITABLE = ("consensus", "fast_path", "execution", "reads", "quiesce_ms", "checkpoint_log_bytes", "log_keep_bytes")
"""The action `edit-file` changes these keys, the durability and the following parameters between two starts."""
MUTABLE = {
    "cold-values": (0.4, ("always", "always", "yes", "no")),
    "maxmemory": (0.2, tuple(STARTUP_BYTES + room for room in (30_000, 200_000, 2_000_000))),
    "unpacked-keys": (0.3, (0, 0, 0, 10, 100_000)),
    "maxmemory-samples": (0.05, (1, 20)),
    "maxmemory-eviction-tenacity": (0.05, (0, 100)),
    "min-replicas-to-write": (0.03, (0, 1)),
    "notify-keyspace-events": (0.25, ("KEA", "KEA", "")),
    "request-timeout-ms": (0.45, (300, 1000, 5000)),
    "verify-period-seconds": (0.2, (2, 10)),
    "tracking-table-max-keys": (0.05, (1, 1000)),
    "save": (0.1, ("1 1", "")),
    "rdbcompression": (0.1, ("no", "yes")),
    "list-max-listpack-size": (0.1, (2, -1, 200)),
    "set-max-intset-entries": (0.1, (2, 2000)),
    **{
        f"{kind}-max-listpack-{of}": (0.05, (3, 2000))
        for kind in ("hash", "set", "zset")
        for of in ("entries", "value")
    },
    "stream-node-max-entries": (0.2, (1, 3)),
    "stream-node-max-bytes": (0.05, (100, 100_000)),
}
"""The action `config-set` also changes these in mid-run."""
FIXED = {
    "maxmemory-policy": (0.6, tuple(each for each in POLICIES if each != "noeviction")),
    "databases": (0.1, (4, 40)),
    "masterauth": (0.1, ("secret",)),
    "hll-sparse-max-bytes": (0.1, (30,)),
    "bf-initial-size": (0.05, (2,)),
    "cf-initial-size": (0.05, (16,)),
    "ts-duplicate-policy": (0.1, ("last",)),
    "ts-retention-policy": (0.05, (60,)),
}
LIMITS = PROTOCOL_LIMITS | {
    "write_times.WRITES_MAX": (0, 0, 0, 20),
    "blocks.BLOCK_KEYS": (1, 3, 8),
    "chunked_stream.AHEAD_BYTES": (100, 1500),
    "budget.CHANGED_BYTES_MAX": (0, 1000),
    "replay.PORTION_BYTES": (1, 2000),
    "checkpointer.CHANGED_KEYS_MAX": (5, 50),
    "checkpointer.RESTATED_FACTOR": (0,),
    "journal.BYTES_PER_EFFECT": (1,),
    "journal.EFFECTS_PER_PART_MIN": (1,),
    "resting.table.PAGE_KEYS_MAX": (2, 5),
    "compression.SAMPLE_COUNT": (10,),
    "database.SLOT_KEYS_MAX": (4,),
    "parts.PART_LENGTH": (4, 100),
    "sizes.LARGE_LENGTH": (3, 20),
    "state.CHECKPOINT_BATCH_BYTES": (100, 2000),
    "state.DELETE_ROWS": (2,),
    "state.READ_ROWS": (2,),
    "replay.PIECE_BYTES": (3000,),
    "replay.HELD_BLOCKS_MAX": (1,),
    "requests.PIECE_BYTES": (500,),
    "load.WHOLE_LENGTH_MAX": (5,),
    "backups.READ_BYTES": (3000,),
    "staging.STEP_BYTES": (200, 500, 2000),
    "parts.PART_BYTES": (300,),
    "paging.SHARED_BYTES_MIN": (300,),
    "journal_copy.STEP_SHARE": (1,),
    "large_keys.ABANDONED_SECONDS": (1, 5),
    "repair.BYTES_MAX": (50,),
    "slot_migration.BATCH_BYTES": (2000,),
    "snapshot.GIVE_UP_TIMEOUTS": (1,),
    "tracker.FACTS_MAX": (1,),
    "undecided.INQUIRIES_MAX": (1, 2),
}
"""These constants of the source may be much lower in a simulation, so that little data reaches them."""
OFTEN_LOW = ("blocks", "state", "sizes", "journal.", "parts.PART_LENGTH", "write_times")
OFTEN_LOW += ("chunked_stream.AHEAD", "replay.PORTION", "staging", "repair")
"""Real data is beyond these limits most of the time."""
SETTINGS = DEPLOYMENTS | FILE_KEYS | MUTABLE | FIXED
SETTINGS |= {name: (0.45 if name.startswith(OFTEN_LOW) else 0.08, values) for name, values in LIMITS.items()}

NOT_DRAWN = {
    "The driver sets it, as a name, an address or a place.": """
        cluster parameters id host port bind dir previous_dir join *_port *-port announce_* *-announce-* unixsocket*
        pidfile logfile dbfilename appenddirname appendfilename availability-zone machine disk_*
    """,
    "The row `tls` sets what it needs of these.": "tls-*",
    "The row `redis.conf` sets these to choose its durability.": "appendonly appendfsync",
    "The action `set` changes the placement in mid-run.": "preferred_leader leader_region region region_delay_ms",
    "The oracle's bounds on time assume the default.": "heartbeat_ms election_ms max_staleness_ms max_clock_offset_ms",
    "It changes only what clients are told about the nodes.": "shows_cluster shows-cluster sentinel-master-name",
    "It closes or refuses connections, as the fault `disconnect` does.": """
        client-*-limit maxclients maxmemory-clients timeout tcp-* proto-max-bulk-len protected-mode
        busy-reply-threshold
    """,
    "The row `logins` changes it.": "requirepass",
    "The model has no rights; tests/cluster/security has them.": """
        acl* sentinel-user sentinel-pass audit-log enable-*
    """,
    "It changes only reports, or how the process runs.": """
        latency-* slowlog-* loglevel redis-version daemonize server_cpulist http_api http-api aof-load-truncated
        archive-expected
    """,
    "It is an argument's default, which the model would get from the same code.": """
        bf-* cf-* ts-* search-* stream-idmp-*
    """,
}


def chosen(plan, *tables):
    return {name: plan[name] for table in tables for name in table if name in plan}


def parameters(plan):
    return {name: str(value) for name, value in chosen(plan, MUTABLE, FIXED).items()}


def roles(plan):
    """Returns the role of each first node."""
    voters = ["voter"] * ((plan["nodes"] or 1) - ("witness" in plan))
    return [*voters, *["witness"] * ("witness" in plan), *["observer"] * ("observer" in plan)]


def zone_of(plan, node):
    return plan["zone"][node % len(plan["zone"])] if "zone" in plan else ""
