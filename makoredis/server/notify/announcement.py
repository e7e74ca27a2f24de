"""What the change feed carries."""

from collections.abc import Sequence

from makoredis.base.record import record
from makoredis.data.effects import Effect
from makoredis.txn.dedup.records import RequestRecord

Notices = list[tuple[int, bytes, bytes, int]]
"""See `Access.notices`."""


@record
class Announcement:
    """What one final transaction tells the world outside the keyspace."""

    effects: Sequence[Effect]
    notices: Notices
    origin: int
    """The client whose transaction it was, if that is a client of this node and known; else 0."""
    version: int
    """Its timestamp: what was read at a lower one did not see its effects."""
    request: RequestRecord | None
