"""One shard on a node: the state that followers read from, checkpoints are made of, and leaders begin with.

A replica contains every transaction of its log up to `index` that is not void, except those with a timestamp above
`ts`: these wait in `undecided` until the node's snapshot gets there (`follower`). Transactions that conflict are in the
same order in the log and in time, so that is a state which can be gone on with. `recovery` makes a leader of it, which
gives it back when it steps down.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable, Mapping

from makoredis.base.record import record
from makoredis.data.effects import Delete
from makoredis.data.keyspace import Keyspace
from makoredis.txn.dedup.table import RequestTable
from makoredis.txn.entries import ClosedEpochs, EntryPayload, TransactionRecord
from makoredis.txn.shard.write_times import WriteTimes
from makoredis.txn.state.checkpoint import ShardCheckpoint
from makoredis.txn.state.rows import RowTimes, apply_unless_included
from makoredis.txn.watermark.tracker import FACTS_MAX, Knowledge
from makoredis.txn.watermark.vectors import Vector, from_wire

COMMITTED_KEEP_US = 40_000_000
"""How long it is remembered what was committed over several shards; longer than a coordinator asks."""
COMMITTED_MAX = 500_000
"""How much of it; beyond that the oldest goes first."""
STEP_EFFECTS = 1000
"""So many changes become visible in one step: it takes about a millisecond."""
STEP_SHARE = 8
"""But at least one in so many of the transactions that wait, since each step goes over all of them."""

@record
class LoggedTransaction:
    """One of a log's transactions, and where it is."""

    index: int
    record: TransactionRecord
    is_told: bool = False
    """Whether this node has reported it as final, when it led the shard."""


class Replica:
    """One shard's state on a node that does not lead it."""

    def __init__(self, shard: int, space: Keyspace) -> None:
        self.shard = shard
        self.space = space
        self.requests = RequestTable()
        self.written = WriteTimes()
        self.index = 0
        """Of the last entry taken in; the next one has to be behind it."""
        self.ts = 0
        self.closed_ts = 0
        self.clock_ts = 0
        self.undecided: deque[LoggedTransaction] = deque()
        self.facts: list[ClosedEpochs] = []
        self.committed: OrderedDict[tuple[int, int], int] = OrderedDict()
        """Timestamps of what was committed over several shards, visible here and later than `committed_floor`. Not a
        plain dict: to find the first of one, Python goes over all that were removed before it."""
        self.committed_floor = 0
        self.version = 0
        """Counts transactions that became visible here, or were executed by a leader here."""
        self.rows_ts = 0
        self.rows: RowTimes = {}
        """Rows that are newer than `ts`."""
        self.reports = False
        """Whether `applied` is collected. Somebody has to empty it."""
        self.applied: list[TransactionRecord] = []
        """What became visible, in order."""

    # -- following

    def take(self, index: int, entry: EntryPayload, knowledge: Knowledge) -> None:
        """The next chosen entry of the log."""
        for transaction in entry.transactions:
            self.undecided.append(LoggedTransaction(index, transaction))
            self.clock_ts = max(self.clock_ts, transaction.ts)
        self.note_entry(index, entry.closed_ts, entry.facts, knowledge)
        for sessions in entry.closed_ranges:
            self.requests.close_range(*sessions)

    def note_entry(self, index: int, closed_ts: int, facts: Iterable[ClosedEpochs], knowledge: Knowledge) -> None:
        """An entry is chosen; its transactions are somebody else's business."""
        self.index = index
        self.closed_ts = max(self.closed_ts, closed_ts)
        self.clock_ts = max(self.clock_ts, closed_ts)
        knowledge.learn(facts)
        self.facts.extend(facts)
        if len(self.facts) > FACTS_MAX:
            self.facts = knowledge.still_needed(self.facts)

    @property
    def complete_to(self) -> int:
        """Every transaction of this shard up to here is in this replica."""
        return self.closed_ts

    @property
    def is_whole(self) -> bool:
        """Whether the keyspace is a state of one moment."""
        return self.ts >= self.rows_ts

    def step_to(self, ts: int) -> int:
        """Up to where to go in one step on the way to `ts`: whom this node serves does not wait for all of it."""
        effects, least = 0, len(self.undecided) // STEP_SHARE
        for number, transaction in enumerate(self.undecided):
            effects += len(transaction.record.effects)
            if effects >= STEP_EFFECTS and number >= least:
                return min(ts, transaction.record.ts)
        return ts

    def advance_to(self, ts: int, knowledge: Knowledge) -> None:
        """Makes visible what is not void up to `ts`, at most `W` and at most `complete_to`."""
        if ts <= self.ts:
            return
        later: deque[LoggedTransaction] = deque()
        for transaction in self.undecided:
            if transaction.record.ts > ts:
                later.append(transaction)
            elif transaction.record.cross is None or not knowledge.is_broken(vector_of_record(transaction.record)):
                self._apply(transaction.record)
                if self.reports and not transaction.is_told:
                    self.applied.append(transaction.record)
        self.undecided = later
        self.ts = ts
        self.forget_committed(ts)
        if ts >= self.rows_ts:
            self.rows = {}

    def _apply(self, transaction: TransactionRecord) -> None:
        ts = transaction.ts
        self.version += transaction.request_count()
        if len(transaction.effects) > STEP_EFFECTS:
            self.space.begins_long(len(transaction.effects))
        for effect in transaction.effects:
            if self.rows or ts <= self.rows_ts:
                apply_unless_included(self.space, effect, ts, self.rows, self.rows_ts)
            else:
                if type(effect) is Delete and self.space.by_id[effect.db].is_expired(effect.key, ts // 1000):
                    self.space.expired_count += 1  # the log does not say why a key was deleted
                effect.apply(self.space)
        self.written.note(transaction.effects, ts)
        if self.space.changes is not None:
            self.space.changes.note(transaction.effects)
        if transaction.cross is not None and transaction.cross.id is not None:
            self.committed[transaction.cross.id] = ts
        if transaction.request is not None:
            self.requests.record(transaction.request)
        if transaction.others is not None:
            self.requests.record_all(transaction.others)

    def forget_committed(self, ts: int) -> None:
        """Nobody asks any more about what is much older than `ts`."""
        limit = ts - COMMITTED_KEEP_US
        committed = self.committed
        while committed:
            id = next(iter(committed))
            if committed[id] > limit and len(committed) <= COMMITTED_MAX:
                return
            self.committed_floor = max(self.committed_floor, committed.pop(id))

    def shows(self, db: int, key: bytes, ts: int) -> bool:
        """Whether the keyspace has a key as of `ts`, the node's snapshot."""
        return True

    def shows_all(self) -> bool:
        """Whether that holds for every key."""
        return True

    def waiting_count(self) -> int:
        """Transactions that are chosen and not visible."""
        return len(self.undecided)

    # -- checkpoints

    def row_ts(self, db: int, key: bytes) -> int:
        """Up to which timestamp a key's row goes that is captured now."""
        return self.ts

    def checkpoint_index(self) -> int:
        """`checkpoint().index`, without the rest."""
        return self.index

    def checkpoint(self) -> ShardCheckpoint:
        """What the rows captured from now on are based on."""
        undecided = [(item.index, item.record) for item in self.undecided]
        return self.describe(undecided, self.ts, self.ts, self.clock_ts)

    def describe(
        self, undecided: list[tuple[int, TransactionRecord]], ts: int, requests_ts: int, clock_ts: int
    ) -> ShardCheckpoint:
        """A checkpoint of these chosen transactions above `ts`, and everything else up to `index` in the rows.

        Args:
            requests_ts: the highest timestamp of a transaction that has an answer among the requests.
        """
        return ShardCheckpoint(
            self.index,
            ts,
            max(ts, requests_ts),
            self.closed_ts,
            clock_ts,
            undecided,
            list(self.facts),
            [],
            self.requests.dump(),
            [],
            [(*id, committed_ts) for id, committed_ts in self.committed.items()],
            self.committed_floor,
            self.requests.gone.dump(),
            dict(self.space.libraries),
            dict(self.space.catalog),
            len(self.space.by_id),
        )

    @classmethod
    def load(
        cls, shard: int, space: Keyspace, saved: ShardCheckpoint, rows: Mapping[tuple[int, bytes], int]
    ) -> "Replica":
        """The replica of a checkpoint. `tell_known` has to follow.

        Args:
            space: holds the rows.
            rows: by database id and key, timestamps of rows that are newer than the checkpoint's `ts`.
        """
        replica = cls(shard, space)
        replica.index, replica.ts, replica.rows_ts = saved.index, saved.ts, saved.rows_ts
        replica.closed_ts, replica.clock_ts = saved.closed_ts, saved.clock_ts
        replica.rows = dict(rows)
        space.libraries.update(saved.libraries)
        space.catalog.update(saved.catalog)
        replica.undecided.extend(LoggedTransaction(index, record_) for index, record_ in saved.undecided)
        replica.facts = list(saved.facts)
        replica.requests.load(saved.requests, saved.gone)
        replica.committed = OrderedDict([((incarnation, number), ts) for incarnation, number, ts in saved.committed])
        replica.committed_floor = saved.committed_floor
        replica.written = WriteTimes(saved.clock_ts)
        return replica


def vector_of_record(record_: TransactionRecord) -> Vector:
    """What a transaction of the log depends on."""
    return {} if record_.cross is None else from_wire(record_.cross.dependencies)
