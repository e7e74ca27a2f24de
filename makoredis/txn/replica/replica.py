"""One shard on a node: the state that followers read from, checkpoints are made of, and leaders begin with.

A replica contains every transaction of its log up to `index` that is not void, except those with a timestamp above
`ts`: these wait in `undecided` until the node's snapshot gets there (`follower`). Transactions that conflict are in the
same order in the log and in time, so that is a state which can be gone on with. `recovery` makes a leader of it, which
gives it back when it steps down.

When the snapshot stands still, `ts` goes on without it. What is undecided then stays in `undecided` (`stragglers`).
"""

from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Final

from makoredis.base.marks import rare_branch
from makoredis.data.damage import mark_failed
from makoredis.data.effects import Delete, Effect, HashDelete
from makoredis.data.keyspace import Keyspace
from makoredis.txn.entries import ClosedEpochs, EntryPayload, TransactionRecord
from makoredis.txn.replica.checkpoint import ShardCheckpoint
from makoredis.txn.replica.dedup_table import RequestTable, answers_of, request_count
from makoredis.txn.replica.rows import NO_BLOCKS, RowTimes, apply_unless_included
from makoredis.txn.replica.stragglers import is_decided, learn_omitted, passable_ts
from makoredis.txn.replica.write_times import WriteTimes
from makoredis.txn.watermark.tracker import FACTS_MAX, Knowledge

COMMITTED_KEEP_US: Final = 40_000_000
"""How long it is remembered what was committed over several shards; longer than a coordinator asks."""
COMMITTED_MAX: Final = 500_000
"""How much of it; beyond that the oldest goes first."""
STEP_EFFECTS: Final = 1000
"""So many changes become visible in one step: it takes about a millisecond."""
STEP_SHARE: Final = 8
"""But at least one in so many of the transactions that wait, since each step goes over all of them."""


class LoggedTransaction:
    """One of a log's transactions, and where it is. No `@record`, whose constructor is not compiled."""

    def __init__(self, index: int, record: TransactionRecord) -> None:
        self.index = index
        self.record = record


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
        self.undecided: list[LoggedTransaction] = []
        self.has_stragglers = False
        """Whether any of them is at or below `ts`."""
        self.facts: list[ClosedEpochs] = []
        self.authority_floor = 0
        """This is the last one that is committed in the log."""
        self.committed: OrderedDict[tuple[int, int], int] = OrderedDict()
        """Timestamps of what was committed over several shards, visible here and later than `committed_floor`. Not a
        plain dict: to find the first of one, Python goes over all that were removed before it."""
        self.committed_floor = 0
        self._first_committed_ts = 0
        """Of the first of them when `forget_committed` last looked."""
        self.version = 0
        """Counts transactions that became visible here, or were executed by a leader here."""
        self.rows_ts = 0
        self.rows: RowTimes = {}
        self.blocks = NO_BLOCKS
        """Rows and blocks that are newer than `ts`, and the rows over those blocks."""
        self.before_apply: Callable[[TransactionRecord], None] | None = None
        """Sees each transaction just before it takes effect (`samples`)."""
        self.reported: list[TransactionRecord] | None = None
        """Collects the transactions of each entry that is chosen, void ones too. Whoever sets it has to empty it."""

    # -- following

    def take(self, index: int, entry: EntryPayload, knowledge: Knowledge) -> None:
        """The next chosen entry of the log."""
        assert index > self.index, "an entry is applied once"
        for transaction in entry.transactions:
            self.undecided.append(LoggedTransaction(index, transaction))
            self.clock_ts = max(self.clock_ts, transaction.ts)
        self.note_entry(index, entry, knowledge)

    def defer(self, transaction: LoggedTransaction) -> None:
        """Takes over a chosen transaction that is not in the keyspace, from a checkpoint or a leader."""
        self.undecided.append(transaction)
        self.has_stragglers |= transaction.record.ts <= self.ts

    def note_entry(self, index: int, entry: EntryPayload, knowledge: Knowledge) -> None:
        """An entry is chosen; its transactions are somebody else's business."""
        if self.reported is not None:
            self.reported += entry.transactions
        if len(entry.transactions) > 0:
            knowledge.logged_ts = max(knowledge.logged_ts, entry.closed_ts, entry.transactions[-1].ts)
        self.index = index
        self.closed_ts = max(self.closed_ts, entry.closed_ts)
        self.clock_ts = max(self.clock_ts, self.closed_ts)
        for sessions in entry.closed_ranges:
            self.requests.close_range(*sessions)
        if entry.authority_floor > self.authority_floor:
            self.authority_floor = entry.authority_floor
            knowledge.authority.note_logged(entry.authority_floor)
        if not entry.facts:
            return
        knowledge.learn(entry.facts)
        self.facts.extend(entry.facts)
        if len(self.facts) > FACTS_MAX:
            rare_branch("replica: old epoch ends are forgotten")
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
            if effects >= STEP_EFFECTS and number >= least and transaction.record.ts > self.ts:
                return min(ts, transaction.record.ts)
        return ts

    def advance_to(self, ts: int, knowledge: Knowledge) -> None:
        """Makes visible what is not void up to `ts`, which is at most `W`, as far as the log here goes."""
        ts = min(ts, self.closed_ts)
        if ts > self.ts or self.has_stragglers:
            self._apply_to(ts, knowledge, is_all_decided=True)

    def pass_to(self, ts: int, knowledge: Knowledge) -> None:
        """The same for a `ts` that may be above `W`: what is undecided is left out."""
        ts = max(self.ts, min(ts, self.closed_ts))
        passed = [each.record for each in self.undecided if each.record.ts <= ts]
        if not all(is_decided(each, knowledge) for each in passed):
            rare_branch("replica: undecided transactions are passed")
            learn_omitted([each.record for each in self.undecided], knowledge)
            ts = passable_ts([each for each in passed if not is_decided(each, knowledge)], ts)
        self._apply_to(ts, knowledge, is_all_decided=False)

    def _decidable_ts(self, ts: int, knowledge: Knowledge) -> int:
        """Lowers a timestamp below the transactions that depend on an epoch whose end this log has yet to bring.

        `W` does not decide those, because the peers have forgotten that end. Every leader logs the ends that it knows.
        """
        for each in self.undecided:
            record_ = each.record
            for shard, epoch, _ in record_.cross.dependencies if record_.cross is not None and record_.ts <= ts else ():
                if knowledge.lacks_end(shard, epoch) and not self._has_logged_end(shard, epoch):
                    ts = record_.ts - 1
        return ts

    def _has_logged_end(self, shard: int, epoch: int) -> bool:
        """Returns whether this log has had the end of an epoch, or of a later one."""
        return any(fact.shard == shard and fact.last >= epoch for fact in self.facts)

    def _apply_to(self, ts: int, knowledge: Knowledge, *, is_all_decided: bool) -> None:
        if knowledge.may_lack_ends:
            ts = self._decidable_ts(ts, knowledge)
        later: list[LoggedTransaction] = []
        new_ts, self.has_stragglers = max(self.ts, ts), False
        for transaction in self.undecided:
            record_ = transaction.record
            if record_.ts > ts or not (is_all_decided or is_decided(record_, knowledge)):
                later.append(transaction)
                self.has_stragglers |= record_.ts <= new_ts
            elif record_.cross is None or not knowledge.any_broken(record_.cross.dependencies):
                self._apply(record_)
        self.undecided = later
        self.ts = new_ts
        self.forget_committed(new_ts)
        if new_ts >= self.rows_ts:
            self.rows, self.blocks = {}, NO_BLOCKS

    def _apply(self, transaction: TransactionRecord) -> None:
        if self.before_apply is not None:
            self.before_apply(transaction)
        ts = transaction.ts
        self.version += request_count(transaction)
        for effect in transaction.effects:
            try:
                self._apply_effect(effect, ts)
            except Exception as error:  # noqa: BLE001 - it costs the effect's key, or is raised again
                rare_branch("replica: an effect that cannot be applied marks its key")
                mark_failed(effect, self.space, error)
        self.written.note(transaction.effects, ts)
        if self.space.changes is not None:
            self.space.changes.note(transaction.effects)
        if transaction.cross is not None and transaction.cross.id is not None:
            self.committed[transaction.cross.id] = ts
        answers = answers_of(transaction)
        if answers is not None:
            self.requests.record(answers, is_late=ts <= self.ts)

    def _apply_effect(self, effect: Effect, ts: int) -> None:
        if self.rows or ts <= self.rows_ts:
            apply_unless_included(self.space, effect, ts, self.rows, self.rows_ts, self.blocks)
        else:
            if type(effect) is Delete:
                self.space.count_expired(effect.db, effect.key, None, ts // 1000)
            elif type(effect) is HashDelete:
                self.space.count_expired(effect.db, effect.key, effect.fields, ts // 1000)
            effect.apply(self.space)

    def forget_committed(self, ts: int) -> None:
        """Nobody asks any more about what is much older than `ts`."""
        limit = ts - COMMITTED_KEEP_US
        committed = self.committed
        if self._first_committed_ts > limit and len(committed) <= COMMITTED_MAX:
            return
        while committed:
            id = next(iter(committed))
            if committed[id] > limit and len(committed) <= COMMITTED_MAX:
                self._first_committed_ts = committed[id]
                return
            self.committed_floor = max(self.committed_floor, committed.pop(id))

    def shows(self, db: int, key: bytes, ts: int) -> bool:
        """Whether the keyspace has a key as of `ts`, the node's snapshot."""
        return self.ts <= ts or self.written.of(db, key) <= ts

    def shows_all(self) -> bool:
        """Whether nothing above its own `ts` is in the keyspace."""
        return True

    def unsettled(self) -> list[TransactionRecord]:
        """The chosen transactions that have not taken effect here."""
        return [each.record for each in self.undecided]

    def waiting_count(self) -> int:
        """Transactions that are chosen and not visible."""
        return len(self.undecided)

    # -- checkpoints

    def stragglers(self) -> list[TransactionRecord]:
        """The undecided transactions that `ts` has passed."""
        return [each.record for each in self.undecided if each.record.ts <= self.ts] if self.has_stragglers else []

    def row_ts(self, db: int, key: bytes) -> int:
        """Up to which timestamp a key's row goes that is captured now."""
        return self.ts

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
            stored_ids=dict(self.space.stored_ids.by_db),
            authority_floor=self.authority_floor,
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
        for index, record_ in saved.undecided:
            replica.defer(LoggedTransaction(index, record_))
        replica.facts, replica.authority_floor = list(saved.facts), saved.authority_floor
        replica.requests.load(saved.requests, saved.gone)
        replica.committed = OrderedDict([((incarnation, number), ts) for incarnation, number, ts in saved.committed])
        replica.committed_floor = saved.committed_floor
        replica.written = WriteTimes(saved.clock_ts)
        return replica
