"""The latest changes of some keys, on their shard's leader.

Every node has a replica of every shard, a little behind its leader. So whoever needs a large value for a transaction
has nearly all of it, and is sent only the effects that lead from there to the present (docs/adr/0141).

Invariant: a key's `changes` are all effects on it with a timestamp above its `floor`, in the order of execution.
Anything may be forgotten at any time, at the price of a whole value that is sent.
"""

from collections import deque
from collections.abc import Iterable

from makoredis.data.effects import REPLACES_VALUE, Effect
from makoredis.txn.entries import TransactionRecord

KEYS_MAX = 1024
"""Beyond it the one goes that was not asked for for longest."""
CHANGES_MAX = 20_000
"""Of one key; beyond it the oldest goes."""
LAG_MAX_US = 500_000
"""A healthy node's snapshot is no further behind that of the leader's node. What is older is not kept."""
KEYS_KEEP_US = 60_000_000
"""After a key was asked for last."""

Change = tuple[int, Effect]
"""An effect, behind the timestamp of its transaction."""


class _Key:
    """The history of one."""

    def __init__(self, floor: int) -> None:
        self.floor = floor
        self.changes: deque[Change] = deque()
        self.asked_us = 0

    def note(self, ts: int, effect: Effect) -> None:
        if effect.key is None or type(effect) in REPLACES_VALUE:
            self.floor = max(self.floor, ts)  # what a replica has from before is of no use
            self.changes.clear()
            return
        self.changes.append((ts, effect))
        if len(self.changes) > CHANGES_MAX:
            self.drop_oldest()

    def drop_oldest(self) -> None:
        self.floor = max(self.floor, self.changes.popleft()[0])


class History:
    """Of the keys that were asked for lately, by database and key."""

    def __init__(self) -> None:
        self._keys: dict[tuple[int, bytes], _Key] = {}

    def has(self, name: tuple[int, bytes]) -> bool:
        """Whether a key's changes are kept."""
        return name in self._keys

    def begin(self, name: tuple[int, bytes], floor: int, records: Iterable[TransactionRecord]) -> None:
        """Keeps them from now on.

        Args:
            records: in the order of execution; among them is everything above `floor` that has changed the key.
        """
        if len(self._keys) >= KEYS_MAX:
            del self._keys[next(iter(self._keys))]
        kept = self._keys[name] = _Key(floor)
        for record in records:
            for effect in record.effects:
                if effect.key is None or (effect.key == name[1] and effect.db == name[0]):
                    kept.note(record.ts, effect)

    def note(self, record: TransactionRecord) -> None:
        """A transaction was executed."""
        if not self._keys:
            return
        for effect in record.effects:
            if effect.key is None:
                self.clear()
            elif (kept := self._keys.get((effect.db, effect.key))) is not None:
                kept.note(record.ts, effect)

    def since(self, name: tuple[int, bytes], ts: int, now_us: int) -> tuple[int, list[Change]]:
        """Of a key that is kept: `ts`, or a later timestamp if not all is known since then, and the changes above."""
        kept = self._keys[name] = self._keys.pop(name)
        kept.asked_us = now_us
        ts = max(ts, kept.floor)
        found: list[Change] = []
        for change in reversed(kept.changes):
            if change[0] <= ts:
                break
            found.append(change)
        found.reverse()
        return ts, found

    def forget(self, now_us: int, snapshot_ts: int) -> None:
        """Drops what is old."""
        for name, kept in list(self._keys.items()):
            if kept.asked_us < now_us - KEYS_KEEP_US:
                del self._keys[name]
            while kept.changes and kept.changes[0][0] < snapshot_ts - LAG_MAX_US:
                kept.drop_oldest()

    def clear(self) -> None:
        """Something was taken back, or whole databases have changed."""
        self._keys.clear()
