"""The exact timestamp of each key's last write among a leader's pending transactions, for the rows of checkpoints.

`WriteTimes` cannot say that. It has an upper bound, which a rollback or a forgotten generation raises above the
timestamps of transactions that are still queued.
"""

from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.pending import PendingList, latest_ts


class LastWrites:
    """An index of a `PendingList` that is brought up to date when it is read, so that writes do not pay for it."""

    def __init__(self, pending: PendingList) -> None:
        self._pending = pending
        self._times: dict[Name, int] = {}
        self._whole_ts = 0
        """The timestamp of the last change of the shard as a whole."""
        self._position = 0
        """Transactions up to this position in the order of execution are indexed."""
        self._renew_ts = 0
        """The index is rebuilt when the snapshot has passed this, which bounds its size."""

    def of(self, db: int, key: bytes) -> int:
        """Returns the timestamp of a key's last write if that is above `kept_ts`, and otherwise at most `kept_ts`."""
        pending = self._pending
        if pending.kept_ts >= self._renew_ts:
            self.clear()
            self._renew_ts = latest_ts(pending.items)
        items = pending.items
        start = len(items)
        while start > 0 and items[start - 1].position > self._position:
            start -= 1
        for item in items[start:]:
            for effect in item.record.effects:
                written = effect.key
                if written is None:
                    self._whole_ts = item.record.ts
                else:
                    assert self._times.get((effect.db, written), 0) <= item.record.ts, "a key's writes are in order"
                    self._times[effect.db, written] = item.record.ts
        self._position = pending.last_position
        return max(self._times.get((db, key), 0), self._whole_ts)

    def clear(self) -> None:
        """Forgets the index. It has to follow every rollback."""
        self._times, self._whole_ts, self._position = {}, 0, 0
