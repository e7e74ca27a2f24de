"""Announces the watermarks of the shards that a node leads.

One is announced as soon as it has moved, if others may wait for it or no other will follow soon; else not more often
than every `PAUSE_SECONDS`, since hearing of it costs a node as much as some ten requests. It is announced again every
`REPEAT_SECONDS`, because frames may be lost, and because that says that the leader is there; if the shard is quiesced,
`quiescence` does.
"""

from collections.abc import Callable, Mapping
from math import inf

from makoredis.base.ids import ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.txn.commit.messages import Watermark

REPEAT_SECONDS = 0.1
"""How often a watermark is announced that has not moved."""
QUIESCED_REPEAT_SECONDS = 0.9
"""The same of a shard that is quiesced: with each statement of `quiescence`."""
PAUSE_SECONDS = 0.05
"""How often one is announced that moves all the time, and that nobody waits for but readers of snapshots."""


class Announcer:
    """What a node has to say of its shards' logs."""

    def __init__(self, replicas: Mapping[ShardId, ShardReplica], tell: Callable[[Watermark, bool], None]) -> None:
        """
        Args:
            tell: has a watermark sent to all other nodes; the flag says whether it may leave with something else.
        """
        self.due = inf
        """When one is to be announced that has moved, monotonic seconds."""
        self._replicas = replicas
        self._tell = tell
        self._watermarks: dict[ShardId, Watermark] = {}
        """The last one of each shard that is led here."""
        self._told: dict[ShardId, tuple[int, float]] = {}
        """By shard, the timestamp that was announced last, and when."""

    def note(self, shard: ShardId, watermark: Watermark) -> None:
        """A watermark has moved."""
        self._watermarks[shard] = watermark

    def forget(self, shard: ShardId) -> None:
        """A shard has no replica here any more."""
        self._watermarks.pop(shard, None)
        self._told.pop(shard, None)

    def tick(self, now: float) -> None:
        """Repeats what was announced, now and then."""
        for shard, watermark in list(self._watermarks.items()):
            replica = self._replicas[shard]
            if not replica.is_leader:
                del self._watermarks[shard]
                continue
            _, told_at = self._told.get(shard, (0, 0.0))
            pause = REPEAT_SECONDS if replica.core.quiesced() is None else QUIESCED_REPEAT_SECONDS
            if now - told_at >= pause:
                self._announce(shard, watermark, now, may_wait=False)

    def end_turn(self, now: float) -> None:
        """Announces what has moved and may be waited for, or was not told for long enough."""
        self.due = inf
        for shard, watermark in self._watermarks.items():
            told_ts, told_at = self._told.get(shard, (0, 0.0))
            replica = self._replicas[shard]
            participant = replica.participant
            if watermark.ts == told_ts or participant is None or participant.epoch != watermark.epoch:
                continue
            is_last = not (participant.is_busy() or replica.is_commit_deferred)
            if is_last or told_ts < participant.shared_ts:
                self._announce(shard, watermark, now, may_wait=False)
            elif now - told_at >= PAUSE_SECONDS:
                self._announce(shard, watermark, now, may_wait=True)  # the next entry is near
            else:
                self.due = min(self.due, told_at + PAUSE_SECONDS)

    def _announce(self, shard: ShardId, watermark: Watermark, now: float, *, may_wait: bool) -> None:
        self._told[shard] = (watermark.ts, now)
        self._tell(watermark, may_wait)
