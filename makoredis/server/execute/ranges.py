"""Ordered ranges over all shards (docs/adr/0091).

A request that reads ranges locks all shards, and each sends its first rows of every range (`read_ranges`). The
coordinator merges them, and puts the keys that it has fetched, and perhaps changed, in their place (`merged_range`).

Like a key that was not fetched, a range that was not makes the run void, and the next run has it. That is how a script
reads one, and how a request gets more rows after it has deleted the first ones. A shard whose index is incomplete
builds one step of it per fetch, so the request that waits drives the build, and other clients run between its attempts.
"""

from collections.abc import Mapping, Sequence
from itertools import chain

from makoredis.base.record import changed
from makoredis.data.access import Access
from makoredis.data.key_order import KeyRange, Row
from makoredis.server.lookup.keys import Wanted

Rows = list[Row] | None
"""What one shard has of a range; None: its index is incomplete."""
Ranges = Mapping[Wanted, Sequence[Rows]]
"""What the shards have sent for the ranges of one request."""

LIMIT_GROWTH = 8
"""The factor by which a limit grows when the request's own deletions leave too few rows."""
LIMIT_MAX = 1 << 62


def read_ranges(access: Access, ranges: Sequence[Wanted]) -> list[Rows]:
    """One shard's rows of each range."""
    views = {number: access.in_database(number) for number, _ in ranges}
    is_ready = {number: view.build_key_order() for number, view in views.items()}
    return [views[number].key_range(wanted) if is_ready[number] else None for number, wanted in ranges]


def is_building(ranges: Ranges) -> bool:
    """Whether a shard's index is incomplete."""
    return any(None in by_shard for by_shard in ranges.values())


def merged_range(
    ranges: Ranges, database: int, wanted: KeyRange, own: Mapping[bytes, Row | None]
) -> list[Row] | Wanted:
    """The rows of a range, or else what has to be fetched for them.

    Args:
        own: the keys in the range that the request has fetched, as they are now; None for one that does not exist.
    """
    asked = wanted
    while (by_shard := ranges.get((database, asked))) is not None and None not in by_shard:
        sent = [rows or [] for rows in by_shard]
        merged = _merge(wanted, sent, own)
        if not asked.limit or all(_covers(asked, rows, merged, wanted.limit) for rows in sent):
            return merged
        asked = changed(asked, limit=min(LIMIT_GROWTH * asked.limit, LIMIT_MAX))
    return database, asked


def _merge(wanted: KeyRange, sent: list[list[Row]], own: Mapping[bytes, Row | None]) -> list[Row]:
    rows = [row for row in chain.from_iterable(sent) if row[0] not in own]
    rows += filter(None, own.values())
    rows.sort(reverse=wanted.is_reversed)  # keys are distinct, so values are never compared
    return rows[: wanted.limit]


def _covers(asked: KeyRange, rows: list[Row], merged: list[Row], limit: int | None) -> bool:
    """Whether none of the keys that a shard has left out belongs among the merged rows."""
    if len(rows) != asked.limit:
        return True
    if len(merged) != limit:
        return False
    return merged[-1][0] >= rows[-1][0] if asked.is_reversed else merged[-1][0] <= rows[-1][0]
