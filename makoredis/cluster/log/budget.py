"""How much memory a node spends on history: everything that records writes and is not the data (docs/adr/0150)."""

from collections.abc import Collection, Iterable
from itertools import islice

from makoredis.base.record import record

UNLIMITED = 1 << 60
HISTORY_SHARE = 4
"""The logs, and the write times for WATCH, each get one part in so many of `maxmemory`."""
BUFFER_SHARE = 8
"""So do the storage engine's write buffer and the rows that checkpoints have captured."""
COLD_SHARE = 4
"""With values on disk, those shares are of one part in so many."""
GROUP_BYTES_MIN = 512 << 10
ALONE_LOG_BYTES = 32 << 10
"""The log in memory of a group with one member. Its size is only estimated, and the error counts as data."""
BUFFER_BYTES_MIN = 2 << 20
CHANGED_KEY_BYTES = 100
"""What one key takes in the set of keys that the next checkpoint has to write, beside its name."""
CHANGED_BYTES_MAX = 12 << 20
"""The rows of more changed keys, about 100,000, cost more than their log's share of a full checkpoint."""
LOG_SHARE = 2
"""A full checkpoint is due when the log reaches the shard's memory divided by this, like an AOF rewrite."""
SPARE_FACTOR = 2
"""That holds while this multiple of the node's data is free on the disk."""
_SAMPLES = 16


@record
class Budget:
    """Upper bounds that apply in addition to the configured ones."""

    group_bytes: int = UNLIMITED
    """For each group: its log in memory, its log between two checkpoints, and its write times."""
    buffer_bytes: int = UNLIMITED
    """For the write buffer, and for captured rows."""
    changed_bytes: int = UNLIMITED
    """When its changed keys take more a group forgets which they are, and its next checkpoint is a full one."""
    has_long_logs: bool = False
    """Whether a full checkpoint is due in proportion to the data."""


def budget_for(
    memory_limit: int, data_bytes: int, group_count: int, spare_bytes: int = 0, *, has_cold: bool = False
) -> Budget:
    """The budget of a node.

    Args:
        memory_limit: `maxmemory`; 0 for none.
        group_count: the groups that hold keys.
        spare_bytes: how much the disk can still take.
        has_cold: values may be on disk only. Then history counts against the limit, and a full checkpoint is too dear
            to save memory by: the log's limit bounds the changed keys.
    """
    changed_bytes = max(GROUP_BYTES_MIN, data_bytes // HISTORY_SHARE)
    has_long_logs = not has_cold and spare_bytes > SPARE_FACTOR * data_bytes
    if has_long_logs:
        changed_bytes = min(changed_bytes, CHANGED_BYTES_MAX)
    if has_cold:
        changed_bytes, memory_limit = UNLIMITED, memory_limit // COLD_SHARE
    if not memory_limit:
        return Budget(changed_bytes=changed_bytes, has_long_logs=has_long_logs)
    group_bytes = max(GROUP_BYTES_MIN, memory_limit // HISTORY_SHARE // max(group_count, 1))
    return Budget(group_bytes, max(BUFFER_BYTES_MIN, memory_limit // BUFFER_SHARE), changed_bytes, has_long_logs)


def key_set_bytes(key_sets: Iterable[Collection[bytes]]) -> int:
    """About how much memory sets of changed keys take, judged by a few names of each."""
    size = 0
    for keys in key_sets:
        if keys:
            lengths = [len(key) for key in islice(keys, _SAMPLES)]
            size += len(keys) * (CHANGED_KEY_BYTES + sum(lengths) // len(lengths))
    return size
