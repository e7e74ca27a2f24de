"""The transactions that a shard's leader has executed but that can still be lost, and the means to roll them back.

Such a transaction is *pending*. It becomes *final* when its entry is committed and its vector is satisfied, and *void*
when a failover has lost something in its vector (docs/internals/protocol.md). Invariants:

* `items` is in execution order, which is log order. Undoing them from the last to the first leaves the state that this
  node's replica would have as a follower, with only final transactions.
* `writers[(db, key)]` is the last pending transaction that wrote a key. `_note_rest` fills it in when it is needed.
* `readers[(db, key)]` are those that read it and wait for other shards. A writer of the key depends on them too.
  Otherwise its reply could leave before one of them has been ordered on another shard, and a request that follows that
  reply could be ordered ahead of it there (*timestamp inversion*; NCC, OSDI '23).
* A transaction's vector includes the unsatisfied dependencies of all transactions that it saw. So a transaction that
  saw a void one is void too, and the later ones that are not void can be applied again unchanged.
* For the same reason a final transaction commutes with the pending ones before it, so it may leave `items` first.
"""

from collections import deque
from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Final

from makoredis.base.errors import BadValue
from makoredis.data.damage import mark_failed
from makoredis.data.effects import AssignSlots, Effect, Undo
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB, position_of
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.gate import Gate
from makoredis.txn.messages import KeyLock
from makoredis.txn.replica.dedup_table import RequestTable, answers_of, request_count
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import Vector, WireVector, join, to_wire

NO_SHARDS: Final[frozenset[int]] = frozenset()
NO_DEPENDENCIES: Final[WireVector] = []
NO_NAMES: Final[list[tuple[int, bytes]]] = []


class PendingTransaction:
    """A transaction that the leader has executed, with its dependencies and the inverses of its effects."""

    def __init__(self, record: TransactionRecord, vector: Vector, index: int = 0) -> None:
        """
        Args:
            record: the transaction's log record, with its timestamp and effects.
            index: the log index of its entry; 0 if it is not in an entry yet.
        """
        self.record = record
        self.vector = vector
        self.awaited = to_wire(vector) if record.cross is None and vector else _dependencies_of(record)
        """The part of the transaction's vector that it still waits for. Dependencies are removed as they are found to
        be durable (`Knowledge.strike_satisfied`)."""
        self._shards: frozenset[int] | None = None
        self.index = index
        self.position = 0
        """The transaction's number in the order of execution."""
        self.request_count = request_count(record)
        """The number of client requests in the transaction."""
        self.undo: list[Undo] = []
        self.is_final = False
        self.is_void = False
        self.gate: Gate | None = None
        """The gate that opens when the transaction is final. It is made when the first reply has to wait."""
        self.lock_owner: Hashable = None
        """With the setting `execution: synchronous`, a transaction keeps its keys locked until it is durable. This is
        the owner under which the lock table has those locks."""

    @property
    def shards(self) -> frozenset[int]:
        """The shards on which the transaction depends."""
        shards = self._shards
        if shards is None:
            shards = self._shards = frozenset([shard for shard, _ in self.vector])
        return shards

    def reads(self) -> list[tuple[int, bytes]]:
        cross = self.record.cross
        reads = None if cross is None else cross.reads
        return NO_NAMES if reads is None else reads


class PendingList:
    """The transactions that a shard's leader has executed and can still roll back: those that are not final, or are not
    yet in the snapshot that this node's READONLY clients read."""

    def __init__(self, space: Keyspace, requests: RequestTable, kept_ts: int = 0) -> None:
        self.space = space
        self.requests = requests
        self.items: list[PendingTransaction] = []
        self.writers: dict[tuple[int, bytes], PendingTransaction] = {}
        self.readers: dict[tuple[int, bytes], list[PendingTransaction]] = {}
        self.barrier: PendingTransaction | None = None
        """The last pending transaction that changed more than single keys, as FLUSHDB does. Every reply has to wait for
        it."""
        self.handovers: list[PendingTransaction] = []
        """The pending transactions that have moved slots between shards."""
        self.kept_ts = kept_ts
        """The timestamp up to which final transactions have dropped their inverse effects. Newer ones keep them: a
        follower shows all its shards as of one timestamp, so a leader that steps down has to undo what lies above it,
        and applies that again later. A transaction up to this timestamp that is still pending is called a
        *straggler*."""
        self.stuck: set[tuple[int, int]] = set()
        """The shards, each with its epoch, that are probably down: transactions have waited for their watermarks so
        long that this node's replicas have stopped waiting and applied later ones."""
        self.executed = 0
        """The number of client requests that have been executed since this leadership began."""
        self.last_position = 0
        self.request_count = 0
        """The number of client requests in the transactions that are not final."""
        self._plain: deque[PendingTransaction] = deque()
        """The pending transactions that wait only for this shard's log."""
        self._bound: list[PendingTransaction] = []
        """The pending transactions that also wait for other shards."""
        self._origins: set[tuple[int, int]] = set()
        """The shards and epochs on which the pending transactions depend, and perhaps some on which they no longer
        do."""
        self._unnoted_count = 0
        """This many of the latest transactions that wait only for this shard's log are not yet in `writers`, the index
        by key. It is filled lazily, because most become final before a request looks there."""

    def __len__(self) -> int:
        """Returns the number of transactions that are not final."""
        return len(self._plain) + len(self._bound)

    def is_settled(self) -> bool:
        """Whether all transactions are final."""
        return len(self._bound) == 0 and not self._plain

    def execute(self, transaction: PendingTransaction, undo: list[Undo] | None = None) -> None:
        """Appends a transaction and applies its effects. If `undo` is given, the effects have been applied already."""
        if undo is None:
            undo = self._apply(transaction.record.effects)
        transaction.undo = undo
        self._note_answers(transaction, is_late=transaction.record.ts <= self.kept_ts)
        self.executed += transaction.request_count
        self.request_count += transaction.request_count
        self.last_position += 1
        transaction.position = self.last_position
        self.items.append(transaction)
        if transaction.vector:
            self._bound.append(transaction)
            self._origins.update(transaction.vector)
            self._note_rest()
            self._note(transaction)
        else:
            self._plain.append(transaction)
            self._unnoted_count += 1

    def _note_rest(self) -> None:
        count, self._unnoted_count = self._unnoted_count, 0
        if count:
            for at in range(-min(count, len(self._plain)), 0):
                self._note(self._plain[at])

    def _note(self, transaction: PendingTransaction) -> None:
        for effect in transaction.record.effects:
            key = effect.key
            if key is None:
                self.barrier = transaction
            else:
                db = effect.db
                self.writers[db, key] = transaction
                if db == SLOT_TABLE_DB and type(effect) is AssignSlots:
                    self.handovers.append(transaction)
        reads: list[Any] = transaction.reads()  # so compiled code leaves each tuple as it is
        for name in reads:
            others = self.readers.get(name)
            if others is None:
                self.readers[name] = [transaction]
            else:
                others.append(transaction)

    def seen_by(self, locks: Sequence[KeyLock]) -> list[PendingTransaction]:
        """Returns the pending transactions on which a transaction with these locks would depend. A lock on a range of
        keys depends on all. `seen_on` does the same for a list of keys."""
        if not self._plain and not self._bound:
            return []
        names: list[tuple[int, bytes]] = []
        for lock in locks:
            key = lock.key
            if key is None:
                return [*self._plain, *self._bound]
            names.append((lock.db, key))
        return self.seen_on(names, is_write=any(lock.is_exclusive for lock in locks))

    def depends_within(self, vector: Vector) -> bool:
        """Whether a vector names every shard and epoch on which any of this shard's pending transactions depends."""
        if not self._origins.issubset(vector):
            self._origins = {origin for item in self._bound for origin in item.vector}
        return self._origins.issubset(vector)

    @property
    def has_bound(self) -> bool:
        """Whether anything that is not final depends on other shards."""
        return bool(self._bound)

    def seen_on(self, names: Sequence[tuple[int, bytes]], *, is_write: bool = False) -> list[PendingTransaction]:
        """Returns the pending transactions that a request on these keys depends on. Those are the last writer of each
        key and, for a write, the cross-shard transactions that have read the keys. Of those that wait only for this
        shard's log, only the last is returned, because the log commits in order."""
        if not self._plain and not self._bound:
            return []
        self._note_rest()
        writers = self.writers
        seen = {} if self.barrier is None else {self.barrier.position: self.barrier}
        boxed: Sequence[Any] = names  # so compiled code leaves each tuple as it is
        for name in boxed:
            item = writers.get(name)
            if item is not None:
                seen[item.position] = item
        if is_write and len(self.readers) > 0:
            for name in boxed:
                for reader in self.readers.get(name) or ():
                    seen[reader.position] = reader
        if self.handovers:
            seen.update((item.position, item) for item in self._handovers_of(key for _, key in names))
        if len(seen) < 2:
            return list(seen.values())
        plain = max((position for position, item in seen.items() if not item.vector), default=0)
        return [item for position, item in sorted(seen.items()) if item.vector or position == plain]

    def is_stuck(self, seen: Iterable[PendingTransaction]) -> bool:
        """Whether a transaction that depends on these pending ones would wait for a shard that is down. It is then
        refused, so that such work does not pile up."""
        return any(origin in self.stuck for item in seen for origin in item.vector)

    def shows_on(self, names: list[tuple[int, bytes]]) -> bool:
        """Whether a read of these keys would see a pending transaction."""
        self._note_rest()
        if self.barrier is not None or self.handovers:
            return bool(self.seen_on(names))
        writers = self.writers
        if len(writers) > 0:
            for name in names:
                if name in writers:
                    return True
        return False

    def awaited_shards(
        self, names: Sequence[tuple[int, bytes]], *, is_write: bool
    ) -> dict[tuple[int, bytes], frozenset[int]]:
        """Maps each of these keys whose pending work depends on other shards to those shards."""
        found: dict[tuple[int, bytes], frozenset[int]] = {}
        self._note_rest()
        is_keyed = self.barrier is None and not self.handovers
        boxed: Sequence[Any] = names  # so compiled code leaves each tuple as it is
        for name in boxed:
            if is_keyed:
                writer = self.writers.get(name)
                shards = NO_SHARDS if writer is None or not writer.vector else writer.shards
                readers = self.readers.get(name) if is_write else None
                if readers is not None:
                    shards = shards.union(*[reader.shards for reader in readers])
            else:
                shards = NO_SHARDS.union(*[item.shards for item in self.seen_on([name], is_write=is_write)])
            if shards:
                found[name] = shards
        return found

    def _handovers_of(self, keys: Iterable[bytes]) -> list[PendingTransaction]:
        """Returns the pending slot migrations that have moved one of these keys into or out of this shard."""
        positions = [position_of(key) for key in keys]
        return [
            item
            for item in self.handovers
            for effect in item.record.effects
            if type(effect) is AssignSlots and any(effect.first <= position <= effect.last for position in positions)
        ]

    def of_request(self, name: tuple[int, int, int]) -> PendingTransaction | None:
        """Returns the pending transaction that has the reply to a request, or to a later request of its session."""
        for item in reversed(self.items):
            answers = None if item.is_final else answers_of(item.record)
            if answers is not None and answers.has(*name):
                return item
        return None

    def settle(self, knowledge: Knowledge, chosen_index: int) -> list[PendingTransaction]:
        """Marks the transactions that have become final, and returns them in order. Call `void` first. `chosen_index`
        is the log's commit index.

        A committed transaction is final if its vector is satisfied, or if the lowest watermark of all shards has passed
        it. A restarted node may know that lowest watermark from its checkpoint, without knowing each shard's own.
        """
        done: list[PendingTransaction] = []
        plain = self._plain
        while plain and 0 < plain[0].index <= chosen_index:
            done.append(plain.popleft())
        if self._bound or self.stuck:
            open_ones: list[PendingTransaction] = []
            self.stuck = set()
            for item in self._bound:
                is_final = 0 < item.index <= chosen_index and (
                    item.record.ts <= knowledge.global_ts or knowledge.strike_satisfied(item.awaited)
                )
                (done if is_final else open_ones).append(item)
                if not is_final and item.record.ts <= self.kept_ts:
                    self.stuck.update(knowledge.open_part(item.vector))
            self._bound = open_ones
            done.sort(key=_position)
        is_all = not plain and not self._bound
        for item in done:
            item.is_final = True
            self.request_count -= item.request_count
            if not is_all:
                self._forget(item)
        if is_all and done:
            self._clear_writers()
        self._trim()
        return done

    def keep(self, ts: int) -> None:
        """Drops the inverse effects of the final transactions up to `ts`, because they will never be rolled back.

        A `ts` below an earlier one changes nothing. That happens after a start, while another shard of the node catches
        up.
        """
        self.kept_ts = max(self.kept_ts, ts)
        self._trim()

    def _trim(self) -> None:
        items, kept_ts = self.items, self.kept_ts
        count = 0
        for item in items:
            if item.record.ts > kept_ts:
                break
            count += 1
        if count:
            items[:count] = [item for item in items[:count] if not item.is_final]

    def bound_to(self, ts: int) -> list[TransactionRecord]:
        """Returns the records of the pending transactions up to `ts` that wait for other shards."""
        return [item.record for item in self._bound if item.record.ts <= ts]

    def set_aside(self) -> list[PendingTransaction]:
        """Rolls back all pending transactions for a moment, so that a checkpoint can read the data without them.
        Returns them for `put_back`, before which nothing may run."""
        items = sorted([*self._plain, *self._bound], key=_position)
        self._undo(items)
        return items

    def put_back(self, items: Iterable[PendingTransaction]) -> None:
        """Applies the transactions again that `set_aside` has rolled back."""
        for item in items:
            self._redo(item)

    def _forget(self, item: PendingTransaction) -> None:
        if self.barrier is item:
            self.barrier = None
        if item in self.handovers:
            self.handovers.remove(item)
        for effect in item.record.effects if self.writers else []:
            key = effect.key
            if key is not None:
                name = (effect.db, key)
                if self.writers.get(name) is item:
                    del self.writers[name]
        reads: list[Any] = item.reads()
        for read in reads:
            others = self.readers[read]
            if len(others) > 1:
                others.remove(item)
            else:
                del self.readers[read]

    def chosen_above_snapshot(self, chosen_index: int) -> list[tuple[int, TransactionRecord]]:
        """Returns the committed transactions that a checkpoint's data lacks, each with its log index, so that the
        checkpoint can list them. They are those that are not final yet, and those that are newer than the timestamp
        which the node's replicas have in common."""
        return [
            (item.index, item.record)
            for item in self.items
            if 0 < item.index <= chosen_index and (item.record.ts > self.kept_ts or not item.is_final)
        ]

    def void(self, knowledge: Knowledge) -> list[PendingTransaction]:
        """Rolls back the transactions that depend on work which a failover has lost, and returns them in order. All
        others keep their effects."""
        voided = [item for item in self._bound if knowledge.is_broken(item.vector)]
        if not voided:
            return []
        for item in voided:
            item.is_void = True
            self.request_count -= item.request_count
        self._bound = [item for item in self._bound if not item.is_void]
        first = self.items.index(voided[0])
        tail = self.items[first:]
        self._undo(tail)
        del self.items[first:]
        for item in tail:
            if not item.is_void:
                self._apply_again(item)
        self._rebuild_writers()
        return voided

    def take_back(self, chosen_index: int) -> list[PendingTransaction]:
        """Rolls the keyspace back to the node's snapshot, where a follower's data stands, when the leadership ends.
        Returns the committed transactions that this has undone, in order, so that they can be applied again later.

        Call `settle` first, so that the transactions in the snapshot are marked as final.
        """
        items, self.items = self.items, []
        self._undo(items)
        later: list[PendingTransaction] = []
        for item in items:
            if item.is_final and item.record.ts <= self.kept_ts:
                self._apply_again(item)
            elif 0 < item.index <= chosen_index:
                later.append(item)
        self.items.clear()
        self._plain.clear()
        self._bound.clear()
        self.request_count = 0
        self._rebuild_writers()
        return later

    def _undo(self, items: Sequence[PendingTransaction]) -> None:
        for item in reversed(items):
            for undo in reversed(item.undo):
                try:
                    undo.apply(self.space)
                except BadValue:  # a later effect has marked the key
                    continue

    def _apply(self, effects: list[Effect]) -> list[Undo]:
        """Applies logged effects, and returns their inverses. Another leader computed them, so one can fail here, as
        when a list operation meets a string. Its key is then marked as damaged, and commands on that key get an
        error."""
        undo: list[Undo] = []
        for effect in effects:
            try:
                undo.append(effect.apply(self.space))
            except Exception as error:  # noqa: BLE001 - it costs the effect's key, or is raised again
                mark_failed(effect, self.space, error)
        return undo

    def _apply_again(self, item: PendingTransaction) -> None:
        self._redo(item)
        self.items.append(item)

    def _redo(self, item: PendingTransaction) -> None:
        item.undo = self._apply(item.record.effects)
        self._note_answers(item, is_late=True)

    def _note_answers(self, item: PendingTransaction, *, is_late: bool) -> None:
        """Adds a transaction's replies to the deduplication table, and the inverse of that to its undo list."""
        answers = answers_of(item.record)
        if answers is not None:
            item.undo.append(self.requests.add(answers, is_late=is_late))

    def _clear_writers(self) -> None:
        self.writers.clear()
        self.readers.clear()
        self.barrier = None
        self.handovers.clear()
        self._unnoted_count = 0

    def _rebuild_writers(self) -> None:
        self._clear_writers()
        for item in self.items:
            if not item.is_final:
                self._note(item)


def _dependencies_of(record: TransactionRecord) -> WireVector:
    cross = record.cross
    return NO_DEPENDENCIES if cross is None else list(cross.dependencies)


def _position(item: PendingTransaction) -> int:
    return item.position


def vector_of(seen: Iterable[PendingTransaction], knowledge: Knowledge) -> Vector:
    """Returns the vector that a transaction inherits from the pending transactions that it saw."""
    return join(knowledge.open_part(item.vector) for item in seen)


def has_bound(seen: list[PendingTransaction]) -> bool:
    """Whether any of these transactions waits for other shards."""
    return any(len(item.vector) > 0 for item in seen)


def only_read(names: Sequence[tuple[int, bytes]], effects: list[Effect]) -> list[tuple[int, bytes]]:
    """Returns those of a transaction's keys that it has not written, each once."""
    reads: dict[Any, None] = dict.fromkeys(names)
    for effect in effects:
        reads.pop((effect.db, effect.key), None)
    return list(reads)


def latest_ts(seen: list[PendingTransaction]) -> int:
    """Returns the highest timestamp of these transactions; 0 if there are none."""
    ts = 0
    for item in seen:
        ts = max(ts, item.record.ts)
    return ts
