"""Decides from a node's counts what to drop or evict, and whether writes wait or are refused.

Everything here is a function of its arguments. Only the keys' account and the disk ever cost a key.
"""

from math import ceil

from makoredis.base.ids import ShardId
from makoredis.base.record import record
from makoredis.data.eviction import Order
from makoredis.data.uses import INITIAL

STARTUP_BYTES = 1 << 20
"""What an empty server counts: about what an empty redis-server uses."""
TARGET_SHARE = 0.9
"""Values are dropped down to this share of the limit."""
LITTLE_SHARE = 64
"""Less than 1/64 of the limit is not worth a sweep, a checkpoint or a wait."""
SLACK_SHARE = 1024
"""An eviction frees 1/1024 of the limit beyond the excess, so that not every turn has to evict."""


@record
class Counts:
    """A node's memory in bytes. Without cold values, all data is in `keys` and the other counts are 0."""

    keys: int
    """The keys, the indexes and the values that have to stay in memory."""
    values: int = 0
    """The values that may be dropped."""
    spared: int = 0
    """The part of `values` that stays for now, because it is large and in use."""
    buffers: int = 0
    """The log and the storage engine's buffers."""
    cold: int = 0
    """The rows of the values that are only on disk."""


@record
class Decision:
    drop_bytes: int = 0
    evict_bytes: int = 0
    evict_disk_bytes: int = 0
    holds_writes: bool = False
    """Whether writers wait until values have been dropped."""
    refuses_writes: bool = False


def decide(counts: Counts, limit: int, disk_capacity: int, *, can_evict: bool) -> Decision:
    """Returns what brings a node within `maxmemory`, and within the data that its disk may hold (0: any amount)."""
    excess, used = counts.keys - limit, counts.keys + counts.values + counts.buffers
    droppable = counts.values - counts.spared
    if droppable * LITTLE_SHARE < limit:
        droppable = 0
    disk_excess = counts.keys + counts.values + counts.cold - disk_capacity
    return Decision(
        drop_bytes=max(0, min(droppable, used - int(TARGET_SHARE * limit))),
        evict_bytes=excess + limit // SLACK_SHARE if excess > 0 and can_evict else 0,
        evict_disk_bytes=max(0, disk_excess) if disk_capacity and can_evict else 0,
        holds_writes=droppable > 0 and used > limit and (excess <= 0 or can_evict),
        refuses_writes=excess > 0 and not can_evict,
    )


def value_bytes_max(limit: int) -> int:
    """How large a value may grow that has to be in memory whole. The log, buffers and the reply need the rest."""
    return max(2 << 20, limit * 3 // 4)


def rank_max(order: Order, lowest_rank: int, now_ms: int) -> int:
    """The highest rank of a key that may go while another shard has keys of `lowest_rank`; 0: any key may.

    A key stays if it has been idle half as long as those, is used more often, or has twice their time to live.
    """
    if order is Order.USE:
        return (lowest_rank + now_ms) // 2
    if order is Order.FREQUENCY:
        return max(lowest_rank, INITIAL) + 1
    return lowest_rank + max(0, lowest_rank - now_ms) if order is Order.DEADLINE else 0


def shares_of(missing: int, keys: dict[ShardId, tuple[int, int]], chance: float) -> dict[ShardId, int]:
    """Divides bytes among shards, so that each loses the same part of its data.

    A share below one key becomes one key or none, by `chance`. The largest shard always gets its share.

    Args:
        keys: the count and the mean bytes of each shard's evictable keys.
        chance: a random number from 0 to 1.
    """
    sizes = {shard: count * mean for shard, (count, mean) in keys.items()}
    total, largest = sum(sizes.values()), max(sizes.values(), default=0)
    shares: dict[ShardId, int] = {}
    for shard, size in sizes.items():
        share, mean = missing * size / total, keys[shard][1]
        if share >= mean or size == largest:
            shares[shard] = ceil(share)
        elif chance < share / mean:
            shares[shard] = mean
    return shares
