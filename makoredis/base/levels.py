"""The table of feature levels (docs/adr/0058).

A program supports every level up to `LEVEL_MAX`, and always reads all their messages and stored forms. It sends and
writes only those of the cluster's active level (`cluster.identity.levels`), so that older programs can run beside it.
"""

from typing import Final

FIRST_LEVEL: Final = 1
"""The oldest program that can be upgraded without a stop has this one."""

ARCHIVE: Final = 2
"""Continuous backup."""
RETRIES: Final = 2
"""Idempotency keys, conditions and rollback in MULTI."""
WAKE_HINTS: Final = 2
"""A blocked client is told which key it is woken for."""

AGREED_ORDER: Final = 3
"""Shards take transactions in an agreed timestamp order."""
KEYED_GUARDS: Final = 3
"""The forms of the guards that cluster clients keep in one block."""
RESTORE: Final = 3
"""What a restore and an archiver need of a node beyond level 2."""
CHANGE_FEED: Final = 3
"""Consumers of the change feed."""
COLD_VALUES: Final = 3
"""A leader says why it cannot send a value."""

HOME_LAST: Final = 4
"""Shards lend keys to the leader that runs a script."""
SCRIPT_TIME: Final = 4
"""Shards and coordinators pass on the last microsecond that a script has seen."""
UNLOGGED_RESULTS: Final = 4
"""Coordinators confirm results that are longer than their commands, so these stay out of the log."""
CHAINED_TRIES: Final = 4
"""A blocked client that moves an element waits for the clients that it wakes."""
INTEREST: Final = 4
"""A node with readers or listeners has leaders send it each entry and commit at once."""
CLIENT_MEMORY: Final = 4
"""`maxmemory-clients`, and `cold-values` as a shared setting."""
COLD_PARTS: Final = 4
"""Lists and streams keep only their used parts in memory."""
STANDBY: Final = 4
"""A cluster follows another one."""
AUDIT: Final = 4
"""The audit log, and users that a certificate names."""

VITALS: Final = 5
"""Nodes ping each other, and report their sync time, errors and slow commands to the console."""
VERIFY: Final = 5
"""Replicas compare digests of their data."""
READ_FLOOR: Final = 5
"""WAIT has other nodes promise that their READONLY clients see a write."""
REPAIR: Final = 5
"""A damaged node reports to its peers, and the placement records its repair."""
HOLD_USERS: Final = 5
"""Nodes store and pass on which user an archive's or a consumer's hold belongs to."""
SWITCHOVER: Final = 5
"""A standby and its source exchange their roles, and compare their users."""
EVICTION_RANKS: Final = 5
"""Leaders tell each other how hot their shards' keys are."""
LOOKUP_COUNTS: Final = 5
"""A result says how many keys each command has found and missed."""
STAGED_EFFECTS: Final = 5
"""A slot migration copies a large collection that has no pages in steps."""

BLOCKS: Final = 6
"""Checkpoints, backups, restores, slot migrations and comparisons take small keys in blocks."""
MARKS: Final = 6
"""A damaged value is marked, definitions and users are compared, and keys that differ are repaired through the log."""
FORWARDED_CLIENTS: Final = 6
"""A forwarded request names its client, for the slow log of the node that executes it."""
AWAITED_INDEXES: Final = 6
"""A leader has a block or script sent again when its search indexes have caught up."""
STREAM_READERS: Final = 6
"""A stream is fetched for XREAD and XREADGROUP with only the groups and consumers that they name."""
USE_COUNTS: Final = 6
"""An LFU counter goes with a value that is fetched, and with one that is renamed or restored across shards."""

DELAYS: Final = 7
"""Nodes report how long they wait for their disk and for a CPU, so that a slow one gives up its leaderships."""
FIELD_COUNTS: Final = 7
"""A shard's summary counts expired fields, and the hashes that have deadlines of fields."""
PACKED_PUTS: Final = 7
"""RENAME, COPY and RESTORE log a packed collection as it is."""
FENCED_DEFINITIONS: Final = 7
"""A change of a standby's functions or indexes carries its writer's token."""
LEFT_OUT: Final = 7
"""A node remembers the shared parameters that its files no longer state."""
ORDINALS: Final = 7
"""A transaction on time series of several shards logs the order of its effects for the change feed."""

SEEN_DEFINITIONS: Final = 8
"""The second commit of a transaction names the version of the definitions that the transaction saw."""
TAKEOVER: Final = 8
"""A cluster records that it is taking over from a Redis."""
DISK_ROOM: Final = 8
"""Nodes report a shortage of disk space, so that a leader refuses the writes for which no majority has room."""
REPLAY_MARKS: Final = 8
"""A node stores how far the logs of the shards that it lacks are committed."""

ARRAYS: Final = 9
"""Redis's array type."""
BOUNDED_INCREMENTS: Final = 9
"""INCREX."""
STREAM_PRODUCERS: Final = 9
"""A stream remembers the idempotent ids of its producers."""
STREAM_NACKS: Final = 9
"""A pending entry of a stream may belong to no consumer."""
VALKEY_OPTIONS: Final = 9
"""HSETEX takes NX and XX, and GEOSEARCHSTORE a polygon."""
KEEPALIVES: Final = 9
"""A node reads keepalives. Its hello decides, not the active level: they need no other node and are not stored."""
SCRIPT_SEEDS: Final = 9
"""A request carries the seed of its scripts' random numbers."""
SHOWN_CLUSTER: Final = 9
"""The nodes share the parameter `shows-cluster`."""
LIBRARY_DIGEST: Final = 9
"""A request that calls functions carries one digest of all libraries."""
SHARD_LOOKS: Final = 9
"""The shards answer the searches, selections of time series, SCAN and RANDOMKEY of a block or script."""

LEVEL_MAX: Final = 10
"""CONTRIBUTING.md says how to add a level."""


def refusal_text(feature: str, level: int, active: int) -> str:
    """Returns the error for a command or option whose level is not active."""
    return (
        f"ERR {feature} needs feature level {level}, and this cluster is at level {active}; upgrade all nodes, then "
        "run `makoctl finalize`"
    )
