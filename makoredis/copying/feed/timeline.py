"""Puts the transactions of all logs in timestamp order, and leaves out the void ones.

Conflicting transactions have different timestamps, and all records of one transaction have the same (protocol.md).
So everything with one timestamp is one item, and no transaction is split. An item is released when all logs are closed
up to it; the epoch ends that decide it are known by then.
"""

from bisect import bisect_right
from collections import deque
from itertools import groupby
from operator import itemgetter

from makoredis.base.marks import rare_branch
from makoredis.base.record import changed
from makoredis.copying.archive.format import Cursor, Position
from makoredis.data import events
from makoredis.data.effects import Effect, Published
from makoredis.data.effects.databases import EVERY_DATABASE
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.entries import ClosedEpochs, EntryPayload, TransactionRecord
from makoredis.txn.replica.stragglers import vector_of_record
from makoredis.txn.watermark.tracker import Knowledge

Item = tuple[int, dict[int, list[Effect]]]
"""A timestamp, and its effects by group."""
MESSAGES = -1
"""In place of a group: the published messages, as `Published` effects."""
_PUBLISH = {events.MESSAGE: b"PUBLISH", events.SHARD_MESSAGE: b"SPUBLISH"}
_TS = itemgetter(0)


class Timeline:
    def __init__(self, ts: int, cursor: Cursor, *, has_messages: bool = False) -> None:
        """
        Args:
            cursor: no entry up to it has a transaction above `ts`.
        """
        self.ts = ts
        """Everything up to here is released."""
        self.fetched = cursor
        self.waiting_bytes = 0
        self._has_messages = has_messages
        self._knowledge = Knowledge([])
        self._waiting: list[tuple[int, int, TransactionRecord, int]] = []
        """Timestamp, group, record and size."""
        self._highest_ts: dict[int, int] = {}
        self._marks = {shard: deque([(0, position)]) for shard, position in cursor.positions.items()}
        """By group, places in its log, each with the highest timestamp before it. The first is the resume point."""

    def learn(self, facts: list[ClosedEpochs]) -> None:
        self._knowledge.learn(facts)

    def take(self, shard: int, entry: EntryPayload, size: int) -> None:
        """The next entry of a log."""
        for record in entry.transactions:
            if record.ts > self.ts and (record.effects or (self._has_messages and record.notices)):
                share = 1 + size // len(entry.transactions)
                self._waiting.append((record.ts, shard, record, share))
                self.waiting_bytes += share
                self._highest_ts[shard] = max(record.ts, self._highest_ts.get(shard, 0))

    def advance(self, fetched: Cursor, end_ts: int) -> list[Item]:
        """All entries up to a cursor were taken, and they have every transaction up to `end_ts`."""
        for shard, position in fetched.positions.items():
            marks, highest_ts = self._marks.setdefault(shard, deque([(0, Position(0))])), self._highest_ts.get(shard, 0)
            if marks[-1][0] == highest_ts:
                marks.pop()
            marks.append((highest_ts, position))
        self.fetched, self.ts = fetched, max(self.ts, end_ts)
        self._waiting.sort(key=_TS)
        count = bisect_right(self._waiting, self.ts, key=_TS)
        due, self._waiting = self._waiting[:count], self._waiting[count:]
        items = []
        for ts, records in groupby(due, _TS):
            effects: dict[int, list[Effect]] = {}
            for _, shard, record, size in records:
                self.waiting_bytes -= size
                if self._is_change(record):
                    effects.setdefault(shard, []).extend(record.effects)
                    if self._has_messages and record.notices:
                        effects.setdefault(MESSAGES, []).extend(_messages(record))
            items.append((ts, effects))
        self._knowledge.raise_global(self.ts)
        self._knowledge.forget()
        return items

    def _is_change(self, record: TransactionRecord) -> bool:
        """Each record of a slot migration begins with its change of the slot table."""
        if record.cross is not None and self._knowledge.is_broken(vector_of_record(record)):
            rare_branch("feed: a void transaction is left out")
            return False
        return not (record.effects and record.effects[0].db == SLOT_TABLE_DB)

    def resume_point(self) -> Cursor:
        """All transactions above `ts` are behind it."""
        for shard, marks in list(self._marks.items()):
            while len(marks) > 1 and marks[1][0] <= self.ts:
                marks.popleft()
            if shard not in self.fetched.positions and self._highest_ts.get(shard, 0) <= self.ts:
                rare_branch("feed: a removed shard leaves the position")
                del self._marks[shard]
        return changed(self.fetched, positions={shard: marks[0][1] for shard, marks in self._marks.items()})


def _messages(record: TransactionRecord) -> list[Effect]:
    return [
        Published(EVERY_DATABASE, channel, [[_PUBLISH[kind], channel, text]])
        for kind, text, channel, _ in record.notices
        if kind in _PUBLISH
    ]
