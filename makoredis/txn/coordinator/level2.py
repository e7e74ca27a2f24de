"""How a coordinator takes locks below feature level 3, where nodes of version 0.2 may take part.

An attempt tries its locks at all shards at once. After a conflict the next one takes them shard by shard and waits for
them, so there is no deadlock.

This module, its counterpart at the shards and `Way.SHARD_ORDER` can go once a rolling upgrade from 0.2 is no longer
supported.
"""

from makoredis.txn.coordinator.attempt import Attempt
from makoredis.txn.messages import Way


def waits_in_shard_order(attempt: Attempt) -> bool:
    return attempt.plan.conflict_count > 0 and attempt.way is Way.SHARD_ORDER and not attempt.asked_first


def next_to_prepare(attempt: Attempt, missing: list[int]) -> list[int]:
    """Which of the shards that have not voted, in ascending order, are asked now."""
    return missing[:1] if waits_in_shard_order(attempt) else missing


def may_await(attempt: Attempt) -> bool:
    """Whether a reader may keep its locks until what it saw is final. Without an agreed order that could deadlock."""
    return attempt.way is not Way.SHARD_ORDER
