"""With `cold-values` and an eviction policy, the disk is the cache's limit.

The store's *room* is its files and the space that may still be taken. The data may fill the room but for a margin,
which takes the log, deleted rows and compactions. Evicting frees nothing before a compaction, so keys are evicted by
the size of the data, never by the free space. When half of the margin is used, a reclaim is due. At three quarters,
writers wait for it.

A compaction writes its tables before it deletes the old ones, and may rewrite all of a small store. So the room leaves
half of a small disk free, even if `disk_free_bytes_min` and the ballast are set to less.

If others have taken so much of the disk that no room is left, evicting would not help, and writes are refused.
"""

from makoredis.cluster.node import Node
from makoredis.server.state.conditions import Conditions
from makoredis.storage.engine import WRITE_BUFFER_BYTES_MAX

MARGIN_SHARE = 5
MARGIN_BYTES_MIN = 512 << 20
"""The margin is one part in so many of the room, or this much, but at most half."""
ROOM_BYTES_MIN = 16 << 20
COMPACTION_BYTES_MAX = 12 * WRITE_BUFFER_BYTES_MAX
"""LevelDB stops writes at twelve tables in its first level, and compacts them together."""
LOOK_SECONDS = 0.02
MEASURE_SECONDS = 1.0
"""The room does not change by the node's own writes."""
RECLAIMS_MAX = 2
"""Writers wait for the one under way and the next. Then they get the error that says why there is no space."""
REOPEN_SECONDS = 5.0
"""So long they wait for a store that a compaction has run out of space in."""


class DiskBudget:
    """Of one node.

    Attributes:
        capacity: how many bytes of data the disk may hold; 0: it sets no limit.
        is_tight: whether a reclaim is due.
    """

    def __init__(self, node: Node, conditions: Conditions) -> None:
        self._node = node
        self._conditions = conditions
        self.capacity = 0
        self.is_tight = False
        self._margin = self._compaction_bytes = 0
        self._look_due = self._measure_due = self._writable_at = 0.0
        self._reclaims_waited = 0

    def look(self) -> bool:
        """Returns whether it was time for that. It always is while the node would refuse a write."""
        node, now = self._node, self._node.now()
        is_low = node.full_disk.refusal is not None
        if now < self._look_due and not is_low:
            return False
        self._look_due = now + LOOK_SECONDS
        if now >= self._measure_due:
            self._measure_due = now + MEASURE_SECONDS
            self._measure()
        spare = self._spare_bytes()
        is_short = is_low or spare < self._margin // 4
        if not is_short:
            self._reclaims_waited = 0
        if node.full_disk.takes_deletions():
            self._writable_at = now
        is_stuck = self._reclaims_waited >= RECLAIMS_MAX or now > self._writable_at + REOPEN_SECONDS
        may_help = self.capacity > 0 and not is_stuck
        self.is_tight = may_help and (is_short or spare < self._margin // 2)
        self._conditions.hold_writes("disk", is_short and self.is_tight)
        return True

    def _measure(self) -> None:
        store = self._node.store
        stored = store.disk_bytes()[0]
        usable = stored + store.space.free_bytes() + store.space.reserve_bytes()
        self._compaction_bytes = min(usable // 2, COMPACTION_BYTES_MAX)
        room = stored + self._spare_bytes()
        self._margin = min(room // 2, max(room // MARGIN_SHARE, MARGIN_BYTES_MIN))
        self.capacity = room - self._margin if room >= ROOM_BYTES_MIN else 0

    def _spare_bytes(self) -> int:
        space = self._node.store.space
        return min(space.spare_bytes(), space.free_bytes() + space.reserve_bytes() - self._compaction_bytes)

    def note_reclaim(self) -> None:
        """One has ended, or found no space to begin."""
        self._reclaims_waited += 1

    def release(self) -> None:
        """No key may be evicted, so the disk sets no limit."""
        self.capacity, self.is_tight, self._measure_due = 0, False, 0.0
        self._conditions.hold_writes("disk", False)
