"""The state of a shard's leader in one epoch, and the steps on it that all of its parts share.

`participant`, `in_place` and the files of `commit` work on this, and it knows none of them. What waits for a lock or a
place leaves a continuation here.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from random import Random

from makoredis.base.clock import HybridClock
from makoredis.base.marks import rare_branch
from makoredis.data.access import Access, note_change
from makoredis.data.effects import Effect, Undo
from makoredis.data.slot_table import SLOT_TABLE_DB, SlotTable
from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.gate import Gate
from makoredis.txn.messages import (
    Answer,
    Commit,
    CoordinatorMessage,
    KeyLock,
    Prepare,
    Refusal,
    Refused,
    TransactionId,
    WatchedKey,
)
from makoredis.txn.replica.dedup_table import AskedLast
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.awaited import AwaitedKeys
from makoredis.txn.shard.floor import Floor
from makoredis.txn.shard.held import Held
from makoredis.txn.shard.history import History
from makoredis.txn.shard.locks import LockTable, Name, elsewhere
from makoredis.txn.shard.long_responses import LongResponses
from makoredis.txn.shard.order import Order, Place, key_names
from makoredis.txn.shard.output import Output
from makoredis.txn.shard.pending import (
    NO_NAMES,
    PendingList,
    PendingTransaction,
    has_bound,
    latest_ts,
    only_read,
    vector_of,
)
from makoredis.txn.shard.proposals import Proposals
from makoredis.txn.shard.slot_migration import Program
from makoredis.txn.shard.slot_routing import moved
from makoredis.txn.shard.undecided import Refusals, Results, Undecided
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import to_wire

RESOLVE_AFTER_US = 300_000
"""A participant that has heard nothing for this long asks the others, and again after as long."""


class ShardState:
    """What a `Participant` has."""

    def __init__(self, replica: Replica, epoch: int, knowledge: Knowledge, program: Program, rng: Random) -> None:
        self.shard = replica.shard
        self.epoch = epoch
        self.knowledge = knowledge
        self.program = program
        self.replica = replica
        """Knows what is chosen; its keyspace is this leader's as long as it leads."""
        self.space = replica.space
        self.rng = rng
        self.clock = HybridClock()
        self.now_us = 0
        """Kept by the driver: a clock that nobody sets, for who waits so long for something."""
        self.wall_ahead_us = 0
        """Kept by the driver: by how much the wall clock is ahead of that one (or behind, if negative)."""
        self.has_lease = True
        """Kept by the driver: whether nobody else can have been elected."""
        self.is_serving = False
        self.is_synchronous = False
        """Kept by the driver: whether locks are held until what they are for is durable."""
        self.is_refusing = False
        """Kept by the driver: whether writes may be refused now, for a full disk for example."""
        self.first_table: SlotTable | None = None
        """Kept by the driver: how slots are divided as long as the log does not say it."""
        self.set_version = 0
        """Kept by the driver: of the latest shard set that is committed in this shard's log."""
        self.resolve_after_us = RESOLVE_AFTER_US
        self.opening_index = 0
        self.requests = replica.requests
        self.asked = AskedLast()
        self.pending = PendingList(self.space, self.requests, replica.ts)
        self.locks = LockTable()
        """Of the transactions that have no place in the order."""
        self.order = Order(self.shard, self.clock)
        self.prepared: dict[TransactionId, Undecided] = {}
        """The transactions over several shards that are neither committed nor aborted here."""
        self.postponed: dict[Undecided, Callable[[], None]] = {}
        """Those that wait for places to be fixed or to end, each with what checks whether it may go on."""
        self._check_count = 0
        """The number of calls of `check_postponed` that its loop has yet to serve."""
        self.outcomes: dict[TransactionId, PendingTransaction] = {}
        """Committed ones that somebody may still ask about: those that are neither final nor void."""
        self.decisions: dict[TransactionId, Commit | Answer] = {}
        """Of those outcomes whose effects the coordinator has worked out. They have all shards', and are not logged."""
        self.refused = Refusals()
        self.results: dict[TransactionId, Results] = {}
        self.long_responses = LongResponses()
        self.is_running_decided = False
        """Whether the program is running a part that is decided, and so cannot vote no."""
        self._when_granted: dict[Hashable, Callable[[], bool]] = {}
        """By waiter for `locks`, what goes on then, and returns whether it is done with them."""
        self._granted: list[Hashable] | None = None
        """The waiters that have got their locks, while `unlock` resumes them."""
        self.closed_ts = replica.closed_ts
        """Of the last entry proposed."""
        self.chosen_index = replica.index
        self.final_ts = 0
        """The highest timestamp of what has become final in this leadership."""
        self.executed_ts = 0
        """Of the transaction that was executed last."""
        self.voided_count = 0
        self.written = replica.written
        """When keys were last written or rolled back."""
        self.history = History()
        self.awaited = AwaitedKeys()
        self.proposals = Proposals(epoch)
        self.floor = Floor(knowledge.authority, self.proposals, replica.authority_floor)
        self.held = Held()
        self._wanted_ts = 0
        """Somebody waits for the watermark to get here."""
        self.output = Output()

    # -- time

    @property
    def wall_us(self) -> int:
        """The wall clock."""
        return self.now_us + self.wall_ahead_us

    def want(self, ts: int) -> None:
        """Somebody waits for the watermark to get to a timestamp."""
        self.clock.observe(ts)
        self._wanted_ts = max(self._wanted_ts, ts)

    def new_access(self) -> Access:
        """To run something on the keyspace now."""
        access = Access(self.space, self.rng)
        access.read_clock(self.clock, self.wall_us)
        return access

    # -- whether a transaction may run

    def is_stuck(self, locks: Sequence[KeyLock]) -> bool:
        """Whether these keys show a transaction that waits for a shard that is down."""
        return bool(self.pending.stuck) and self.pending.is_stuck(self.pending.seen_by(locks))

    def misrouted(self, prepare: Prepare) -> bytes:
        """What to answer a prepare whose participants have to be picked again; empty if they are right.

        A transaction on whole shards or on slot tables is right only for the shard set that it was made for.
        """
        locks = prepare.part.locks
        is_other_set = prepare.set_version != self.set_version
        if is_other_set and any(lock.key is None or lock.db == SLOT_TABLE_DB for lock in locks):
            return moved([])
        return elsewhere(self.space, self.shard, prepare.part.names or key_names(locks))

    def watches_hold(self, watches: Iterable[WatchedKey]) -> bool:
        """Whether none of these keys was written, or has expired, since."""
        space, now_ms = self.space, self.clock.read_ms(self.wall_us)
        return all(self.written.is_unchanged(watch.db, watch.key, watch.as_of, space, now_ms) for watch in watches)

    # -- running

    def reserve(self, place: Place, after_ts: int) -> None:
        """Queues a transaction of this shard alone, behind all places that are fixed by now."""
        place.is_fixed = True
        self.clock.observe(after_ts)
        self.order.add(place, self.wall_us, self.now_us)
        self.order.advance()

    def execute(
        self,
        access: Access,
        seen: Iterable[PendingTransaction],
        request: RequestRecord | None,
        others: JointAnswers | None = None,
        count: int = 0,
        ts: int = 0,
        names: list[Name] = NO_NAMES,
    ) -> PendingTransaction:
        """Makes a transaction of what was done on the keyspace, on top of what was seen there.

        Args:
            others, count: see `InPlace.commit`.
            ts: in place of the clock's, for the epoch's first entry and for late results; above `closed_ts`.
            names: the keys that it has touched; needed only while others are bound, or have places.
        """
        vector = vector_of(seen, self.knowledge) if self.pending.has_bound else {}
        cross = CrossShard(None, to_wire(vector), [], [], self.reads_of(names, access.effects)) if vector else None
        due = self.order.due
        if ts:
            self.clock.observe(ts)
        else:
            ts = self.clock.tick(self.wall_us) if due is None else due.ts
        self.note_used(names, [])
        record_ = TransactionRecord(ts, access.effects, request, access.notices, [], cross, others)
        item = PendingTransaction(record_, vector)
        item.request_count = count or item.request_count
        undo = access.undo
        access.effects, access.undo, access.notices = [], [], []
        return self.append(item, undo)

    def append(self, item: PendingTransaction, undo: list[Undo] | None = None) -> PendingTransaction:
        """Executes a transaction, unless that was done (`undo` given), and has it logged."""
        assert item.record.ts > self.closed_ts, "no transaction follows at or below a closed timestamp"
        self.pending.execute(item, undo)
        if undo is None and self.space.config.uses_are_changes:
            for effect in item.record.effects:
                note_change(self.space, effect, self.wall_us // 1000)
        self.proposals.add(item)
        self.history.note(item.record)
        self.executed_ts = item.record.ts
        self._wanted_ts = max(self._wanted_ts, item.record.ts)  # or no snapshot would ever show it
        self.note_written(item)
        return item

    def note_written(self, item: PendingTransaction) -> None:
        """For WATCH: its keys are as new as it is."""
        self._note(item.record.effects, item.record.ts)
        cross = item.record.cross
        if cross is not None and cross.id is not None:  # no WATCH runs in it, so all watches of its keys are older
            self.written.drop_failed_watches(item.record.effects)

    def _note(self, effects: list[Effect], ts: int) -> None:
        """They have been applied, or taken back."""
        self.written.note(effects, ts)
        if self.awaited.names:
            self.awaited.note(effects)
        if self.space.changes is not None:
            self.space.changes.note(effects)

    def reads_of(self, names: list[Name], effects: list[Effect]) -> list[Name]:
        """For the record of a transaction that depends on other shards."""
        return only_read(names, effects)

    def must_log(self, names: list[Name], seen: list[PendingTransaction]) -> bool:
        """Whether a read gets a record. If it shows a transaction that may lack its place on another shard, the next
        writers of its other keys have to wait for that one too (`PendingList.readers`)."""
        is_needed = has_bound(seen) and len(set(names)) > 1
        if is_needed:
            rare_branch("order: a read of several keys is logged")
        return is_needed

    def note_used(self, names: list[Name], locks: list[KeyLock]) -> None:
        """See `Order.note_used`."""
        order = self.order
        if len(order.places) > 0:
            order.note_used(names, locks, self.clock.last if order.due is None else order.due.ts)

    @staticmethod
    def gate_of_item(item: PendingTransaction) -> Gate:
        """The gate that opens when a transaction is final."""
        if item.gate is None:
            item.gate = Gate()
            if item.is_final:
                item.gate.open()
        return item.gate

    def ts_behind(self, seen: list[PendingTransaction]) -> int:
        """The timestamp of a reply that leaves when these are final.

        Not the clock, which may be ahead of the log: a later leader's begins above what is in that, and no higher if
        clocks were set back. So what is written later is later than this, whoever leads.
        """
        return max(self.settled_ts(), latest_ts(seen))

    def settled_ts(self) -> int:
        """The same for a reply that shows nothing pending. At a place, later places may still write its keys."""
        ts, due = max(self.final_ts, self.replica.closed_ts), self.order.due
        return ts if due is None else min(ts, due.ts)

    # -- locks

    def wait_for_locks(
        self, owner: Hashable, locks: list[KeyLock], then: Callable[[], bool], *, is_brief: bool = False
    ) -> None:
        """Queues for locks. `then` is called with them, and returns whether they are to be released."""
        self._when_granted[owner] = then
        self.locks.wait(owner, locks, is_brief=is_brief, now_us=self.now_us)

    def unlock(self, owner: Hashable) -> None:
        """Gives up locks, or a wait for them. Those that have waited go on."""
        if isinstance(owner, Place):
            self.order.remove(owner)
            self.order.advance()
            return
        self._when_granted.pop(owner, None)
        granted = self._release(owner)
        if self._granted is not None:  # a waiter gives its locks up at once, and recursion would limit the queue
            self._granted.extend(granted)
            return
        self._granted = granted
        try:
            for each in granted:  # it may grow meanwhile
                if self._resume(each):
                    granted.extend(self._release(each))
        finally:
            self._granted = None

    def _release(self, owner: Hashable) -> list[Hashable]:
        """Returns the next holders."""
        for brief in self.locks.release(owner):
            self._resume(brief)
        return self.locks.grant()

    def _resume(self, owner: Hashable) -> bool:
        then = self._when_granted.pop(owner, None)
        return then is not None and then()

    def advance_order(self) -> None:
        """A place was fixed or removed."""
        self.check_postponed()
        self.order.advance()
        self.check_postponed()

    def check_postponed(self) -> None:
        """Resumes the postponed transactions that may go on. A nested call only requests another pass."""
        if len(self.postponed) == 0:
            return
        self._check_count += 1
        if self._check_count > 1:  # each refusal leads here, and recursion would limit the queue
            return
        try:
            while self._check_count > 0:
                self._check_count = 1
                for transaction, check in list(self.postponed.items()):
                    if transaction in self.postponed:
                        check()
                self._check_count -= 1
        finally:
            self._check_count = 0

    # -- the end of a transaction over several shards

    def send(self, coordinator: int, response: CoordinatorMessage) -> None:
        self.output.to_nodes.append((coordinator, response))

    def deadline_us(self) -> int:
        """When a coordinator that is heard now counts as silent."""
        return self.now_us + self.resolve_after_us

    def has_committed(self, id: TransactionId) -> bool:
        return id in self.outcomes or id in self.replica.committed

    def may_commit(self, id: TransactionId, started_ts: int) -> bool:
        """Whether this leader has never said no to an attempt."""
        return id not in self.refused and started_ts > self.refused.floors.get(id[0], 0)

    def refuse(self, prepare: Prepare, reason: Refusal, moved: bytes = b"") -> None:
        """Says no to a coordinator."""
        self.send(prepare.coordinator, Refused(prepare.id, self.shard, self.epoch, reason, moved))

    def give_up(self, transaction: Undecided, reason: Refusal, moved: bytes = b"") -> None:
        """Says no to a transaction that has no promise of this shard, and aborts it."""
        self.refuse(transaction.prepare, reason, moved)
        self.abort(transaction.prepare.id, transaction.prepare.started_ts)

    def abort(self, id: TransactionId, started_ts: int) -> None:
        """This shard will never commit it."""
        assert id not in self.outcomes, "a shard does not deny its own commit"
        self.refused.add(id, started_ts)
        transaction = self.prepared.get(id)
        if transaction is not None:
            self.refused.ended.add(id)
            self.end(transaction)

    def end(self, transaction: Undecided) -> None:
        del self.prepared[transaction.prepare.id]
        self.let_go(transaction)

    def let_go(self, transaction: Undecided) -> None:
        """A transaction gives up its place or its locks, or its wait for them."""
        place, transaction.place = transaction.place, None
        self.postponed.pop(transaction, None)
        transaction.is_waiting = False
        if place is None:
            self.unlock(transaction.prepare.id)
        else:
            self.order.remove(place)
        self.advance_order()
