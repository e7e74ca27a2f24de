"""Messages by which a node follows a group whose data it does not hold (docs/adr/0072).

They belong to `messages.PeerMessage`, and the same rule holds: append fields, never reuse a tag.
"""

from makoredis.base.record import Wire

Notices = list[tuple[int, bytes, bytes, int]]
"""See `Access.notices`."""

KEYS, NOTICES = 1, 2
"""The bits of a mask that says which fields of a `Change` are wanted."""
FROM_NOW = -1
"""In place of a log index: the last committed entry."""


class Change(Wire):
    """What one transaction means for subscribers and caching clients."""

    ts: int
    keys: list[bytes | None]
    """The changed keys; None stands for a whole database."""
    notices: Notices
    request: tuple[int, int] | None
    """Incarnation and session of its client, if the log has them."""
    id: tuple[int, int] | None
    """Of a transaction over several shards."""
    dependencies: list[tuple[int, int, int]]
    """Its vector, which decides whether it is void."""


class FetchChanges(Wire, tag=80):
    """A long poll at a shard's leader. It replaces the sender's earlier one."""

    shard: int
    after_index: int
    wants: int


class Changes(Wire, tag=81):
    """The committed transactions in the entries behind `after_index`, up to `last_index`."""

    shard: int
    after_index: int
    wants: int
    last_index: int
    closed_ts: int
    """No transaction up to this timestamp follows."""
    changes: list[Change]
    has_gap: bool = False
    """Whether the log no longer reaches back to `after_index`. The response is then the one to `FROM_NOW`."""


class BarrierRequest(Wire, tag=82):
    """Asks a shard's leader for a timestamp that no acknowledged transaction of the shard is above."""

    shard: int
    number: int


class BarrierResponse(Wire, tag=83):
    """The response."""

    shard: int
    number: int
    ts: int
    set_version: int
    """Of the newest shard set that the sender knows to exist."""


class Definitions(Wire, tag=85):
    """All of them, for a node whose log lacks them."""

    ts: int
    libraries: dict[bytes, bytes]
    catalog: dict[bytes, bytes]
    settings_version: int = 0
    """The settings had this version at `ts`. It is used from feature level 10 on."""


FeedMessage = FetchChanges | Changes | BarrierRequest | BarrierResponse | Definitions
