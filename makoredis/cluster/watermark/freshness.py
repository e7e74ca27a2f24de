"""How new a node's snapshot of all shards is.

It shows what the watermarks of *all* shards cover, and that of an idle shard stands still. So these are asked to follow
the others, as often as somebody looks at the snapshot or waits for it.
"""

from math import inf
from typing import TYPE_CHECKING

from makoredis.base.ids import ShardId
from makoredis.cluster.watermark.recency import Recency

if TYPE_CHECKING:
    from makoredis.cluster.shards import Shards

FOLLOW_SECONDS = 0.25
"""How old the snapshot may be while somebody looks at it: as often idle shards are asked to let it go on."""
HURRY_SECONDS = 0.02
"""The same while transactions have to make up for what it lacks."""
KEEP_UP_SECONDS = 0.005
"""The same while clients get invalidations or notifications. Each time may cost every idle shard an entry."""
WATCHED_SECONDS = 2.0
"""So long after a client has read it, others are expected to."""


class Freshness:
    """Of one node's snapshot. Times are monotonic seconds."""

    def __init__(self, shards: "Shards") -> None:
        self.shards = shards
        self.read_at = -inf
        """When a client last read it, or listened for what it shows."""
        self._recency = Recency()
        self._wanted_ts = 0
        self._followed_at = 0.0
        """When idle shards were last asked to follow."""

    def at(self) -> float:
        """The snapshot has everything that was final then."""
        return self._recency.at(self.shards.snapshot.ts)

    def tick(self, now: float) -> None:
        """One heartbeat has passed."""
        shards = self.shards
        snapshot, knowledge = shards.snapshot, shards.knowledge
        earliest = now - max(FOLLOW_SECONDS, shards.leaders.announce_seconds)
        if self._followed_at <= earliest and now - self.read_at < WATCHED_SECONDS:
            self._have_followed(now)
        self._recency.hear(knowledge.global_ts, shards.leaders.all_known_at(), snapshot.ts)

    def hurry(self, now: float) -> None:
        """A transaction had much to make up for."""
        if now - self._followed_at >= HURRY_SECONDS:
            self._have_followed(now)

    def keep_up(self, now: float, waiting_ts: int) -> float | None:
        """Has the snapshot follow the latest watermark closely, since clients are told of what it shows.

        Args:
            waiting_ts: of the latest change that waits for the snapshot; its watermark may not have been heard yet.
        Returns: in how many seconds to call again; 0 if the shards were asked now; None if there is nothing to ask.
        """
        knowledge = self.shards.knowledge
        highest = max(knowledge.highest_ts, waiting_ts)
        if highest <= knowledge.global_ts or knowledge.global_ts < self._wanted_ts:
            return None
        if now < self._followed_at + KEEP_UP_SECONDS:
            return self._followed_at + KEEP_UP_SECONDS - now
        self._have_followed(now, highest)
        return 0.0

    def _have_followed(self, now: float, ts: int = 0) -> None:
        """Has the shards go on whose watermarks hold up the others'."""
        self._followed_at = now
        self._wanted_ts = max(ts, self.shards.knowledge.highest_ts)
        self.want(self._wanted_ts)

    def want(self, ts: int) -> None:
        """Has the watermarks of all shards get to a timestamp, however idle they are."""
        shards = self.shards
        for shard in shards.knowledge.shards:
            if shards.knowledge.watermarks.get(shard, (0, 0))[1] < ts:
                shards.wake(ShardId(shard))
                shards.announcer.want(shard, ts)
        shards.announcer.flush()
