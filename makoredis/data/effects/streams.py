"""Effects on streams. Ids travel as 16 bytes, big-endian, so that they also sort as such.

What is relative to the clock or approximate has been decided before: a trim says how many entries go, a delivery says
when it was.
"""

from makoredis.data.effects.declaring import CoreEffect


class StreamAdd(CoreEffect, tag=60):
    """Appends an entry, whose id is above all that the stream ever had; creates the stream."""

    db: int
    key: bytes
    id: bytes
    fields: tuple[bytes, ...]
    """Field, value, field, value …"""


class StreamTrim(CoreEffect, tag=61):
    """Removes the oldest entries; there are as many."""

    db: int
    key: bytes
    count: int


class StreamDelete(CoreEffect, tag=62):
    """Removes entries, all of which exist, in the given order."""

    db: int
    key: bytes
    ids: list[bytes]


class StreamPutInfo(CoreEffect, tag=63):
    """Sets what a stream says of its past (XSETID); creates an empty stream (XGROUP CREATE … MKSTREAM)."""

    db: int
    key: bytes
    last_id: bytes
    entries_added: int
    max_deleted_id: bytes


class StreamPutGroup(CoreEffect, tag=64):
    """Sets how far a group has read; creates the group."""

    db: int
    key: bytes
    group: bytes
    last_id: bytes
    entries_read: int


class StreamDeleteGroup(CoreEffect, tag=65):
    """Removes a group, which exists, with its consumers and all that is pending."""

    db: int
    key: bytes
    group: bytes


class StreamPutConsumer(CoreEffect, tag=66):
    """Sets when a consumer last asked for and last got something, Unix milliseconds; creates the consumer."""

    db: int
    key: bytes
    group: bytes
    consumer: bytes
    seen_ms: int
    active_ms: int


class StreamDeleteConsumer(CoreEffect, tag=67):
    """Removes a consumer, which exists, with what is pending for it."""

    db: int
    key: bytes
    group: bytes
    consumer: bytes


class StreamPutPending(CoreEffect, tag=68):
    """Makes entries pending for a consumer, which exists, whosever they were before."""

    db: int
    key: bytes
    group: bytes
    consumer: bytes
    ids: list[bytes]
    delivered_ms: int
    delivery_counts: list[int]
    """One for each id; a single one if it is the same for all."""


class StreamDeletePending(CoreEffect, tag=69):
    """Removes entries from what is pending (XACK); those that are not there are passed over."""

    db: int
    key: bytes
    group: bytes
    ids: list[bytes]


class StreamRelease(CoreEffect, tag=134):
    """Makes entries pending for no consumer (XNACK)."""

    db: int
    key: bytes
    group: bytes
    ids: list[bytes]
    delivery_counts: list[int]
    first_release: int
    """The `Pending.release` of the first id; the others follow it."""
