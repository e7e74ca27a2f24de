"""Lowers the limits of a slot migration, so that collections change their shard in steps of a few elements."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from unittest.mock import patch

from makoredis.cluster.directory import journal_copy, large_keys
from makoredis.data import paging, parts, staging
from tests.sim.cluster.cold import everything_cold


@contextmanager
def small_steps(abandoned_ticks: int = 20, *, is_cold: bool = True) -> Iterator[None]:
    with (
        everything_cold() if is_cold else patch.multiple(parts, PART_LENGTH=8, PART_BYTES=300),
        nullcontext() if is_cold else patch.object(journal_copy, "STEP_SHARE", 1),
        patch.object(staging, "STEP_BYTES", 300),
        patch.object(paging, "SHARED_BYTES_MIN", 300),
        patch.object(large_keys, "ABANDONED_SECONDS", abandoned_ticks * 0.05),
    ):
        yield
