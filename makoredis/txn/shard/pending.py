"""What a shard's leader has executed and cannot vouch for yet: undo, finality, voiding (docs/protocol.md).

Invariants:
* `items` is in execution order, which is log order. Undone from the last to the first, they lead back to a state of
  transactions only that are final and that every snapshot of this node shows.
* `writers[(db, key)]` is the last transaction not yet final that wrote a key, after `_note_rest`.
* `readers[(db, key)]` are those that read it and wait for other shards. A writer of the key depends on them too.
  Otherwise its reply could leave before one of them has its place on another shard, and a request that follows that
  reply could be ordered ahead of it there (*timestamp inversion*; NCC, OSDI '23).
* A transaction's vector covers the open part of the vectors of all whose effects it saw, so whoever saw a void one is
  void too, and those after it in `items` that are not void did not see it: they can be applied again as they are.
* For the same reason a final one commutes with all before it that are not final, so it may leave `items` first.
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
    """One transaction in the leader's memory."""

    def __init__(self, record: TransactionRecord, vector: Vector, index: int = 0) -> None:
        """
        Args:
            record: what it did.
            index: its entry's place in the log; 0: not proposed yet.
        """
        self.record = record
        self.vector = vector
        self.awaited = to_wire(vector) if record.cross is None and vector else _dependencies_of(record)
        """Its dependencies, without some that are satisfied (`Knowledge.strike_satisfied`)."""
        self._shards: frozenset[int] | None = None
        self.index = index
        self.position = 0
        """Its place in the order of execution."""
        self.request_count = request_count(record)
        """How many clients' requests it was."""
        self.undo: list[Undo] = []
        self.is_final = False
        self.is_void = False
        self.gate: Gate | None = None
        """Opens when it is final; made when somebody waits there."""
        self.lock_owner: Hashable = None
        """Synchronous execution: who holds its locks until it is durable."""

    @property
    def shards(self) -> frozenset[int]:
        """Those in its vector."""
        shards = self._shards
        if shards is None:
            shards = self._shards = frozenset([shard for shard, _ in self.vector])
        return shards

    def reads(self) -> list[tuple[int, bytes]]:
        cross = self.record.cross
        reads = None if cross is None else cross.reads
        return NO_NAMES if reads is None else reads


class PendingList:
    """The executed transactions of one shard, from the first that is not final or not in the node's snapshot."""

    def __init__(self, space: Keyspace, requests: RequestTable, kept_ts: int = 0) -> None:
        self.space = space
        self.requests = requests
        self.items: list[PendingTransaction] = []
        self.writers: dict[tuple[int, bytes], PendingTransaction] = {}
        self.readers: dict[tuple[int, bytes], list[PendingTransaction]] = {}
        self.barrier: PendingTransaction | None = None
        """The last that changed the shard as a whole."""
        self.handovers: list[PendingTransaction] = []
        """Those not final that moved keys between shards."""
        self.kept_ts = kept_ts
        """What is final up to here is never rolled back. The rest up to here are stragglers."""
        self.stuck: set[tuple[int, int]] = set()
        """Shard and epoch of the dependencies that stragglers wait for."""
        self.executed = 0
        """Clients' requests that were, since the leadership began."""
        self.last_position = 0
        self.request_count = 0
        """Clients' requests in those that are not final."""
        self._plain: deque[PendingTransaction] = deque()
        """Not final, and depends on nothing but its place in the log."""
        self._bound: list[PendingTransaction] = []
        """Not final, and depends on other shards."""
        self._origins: set[tuple[int, int]] = set()
        """At least the shards and epochs in their vectors."""
        self._unnoted_count = 0
        """So many were appended to `_plain` and are not among the writers. Most are final before anybody asks."""

    def __len__(self) -> int:
        """Transactions that are not final."""
        return len(self._plain) + len(self._bound)

    def is_settled(self) -> bool:
        """Whether all transactions are final."""
        return len(self._bound) == 0 and not self._plain

    def execute(self, transaction: PendingTransaction, undo: list[Undo] | None = None) -> None:
        """Appends a transaction. `undo` given: its effects are in the keyspace already."""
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
        """The transactions whose effects show on these keys and are not final; for keys alone, see `seen_on`."""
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
        """Whether a vector names every shard and epoch on which a transaction here depends."""
        if not self._origins.issubset(vector):
            self._origins = {origin for item in self._bound for origin in item.vector}
        return self._origins.issubset(vector)

    @property
    def has_bound(self) -> bool:
        """Whether anything that is not final depends on other shards."""
        return bool(self._bound)

    def seen_on(self, names: Sequence[tuple[int, bytes]], *, is_write: bool = False) -> list[PendingTransaction]:
        """The same for keys alone, as whoever runs in place names them. Of those that depend on nothing but their place
        in the log, the last stands for all. A write also follows the keys' `readers`."""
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
        """Whether a transaction that saw these would wait for a shard that is down. Such must not pile up."""
        return any(origin in self.stuck for item in seen for origin in item.vector)

    def shows_on(self, names: list[tuple[int, bytes]]) -> bool:
        """Whether `seen_on` would find anything."""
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
        """Of those keys on which something shows that depends on other shards, on which."""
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
        """By which some of these keys came here or left."""
        positions = [position_of(key) for key in keys]
        return [
            item
            for item in self.handovers
            for effect in item.record.effects
            if type(effect) is AssignSlots and any(effect.first <= position <= effect.last for position in positions)
        ]

    def of_request(self, name: tuple[int, int, int]) -> PendingTransaction | None:
        """The transaction of a request that is not final, itself or with a later request of its session."""
        for item in reversed(self.items):
            answers = None if item.is_final else answers_of(item.record)
            if answers is not None and answers.has(*name):
                return item
        return None

    def settle(self, knowledge: Knowledge, chosen_index: int) -> list[PendingTransaction]:
        """Marks what has become final. Returns it, in order. To be called behind `void`.

        Below `W` everything is decided, and what was void is gone. A node that was started again may know `W` from its
        checkpoint, and not the watermarks that made it.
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
        """What is final up to `ts` stays for good.

        After a start that may be behind what the leadership began with: another shard of the node may lack its log.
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
        """Those up to a timestamp that wait for other shards."""
        return [item.record for item in self._bound if item.record.ts <= ts]

    def set_aside(self) -> list[PendingTransaction]:
        """Takes all that are not final out of the keyspace, and returns them. Nothing may run before `put_back`."""
        items = sorted([*self._plain, *self._bound], key=_position)
        self._undo(items)
        return items

    def put_back(self, items: Iterable[PendingTransaction]) -> None:
        """Applies again what was set aside."""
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
        """What a checkpoint has to say beside the rows: with the index of each one's entry."""
        return [
            (item.index, item.record)
            for item in self.items
            if 0 < item.index <= chosen_index and (item.record.ts > self.kept_ts or not item.is_final)
        ]

    def void(self, knowledge: Knowledge) -> list[PendingTransaction]:
        """Takes back what can never become final, and nothing else. Returns it, in order."""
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
        """Ends with the leadership: only what the snapshot shows stays. Returns what is chosen of the rest, in order.

        Call `settle` before: what the snapshot shows has to be known as final.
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
        """Applies effects that were not computed on this keyspace, so a key may not fit its effect."""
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
        """Records what clients were answered, and what takes that back."""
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
    """What a transaction depends on that saw these."""
    return join(knowledge.open_part(item.vector) for item in seen)


def has_bound(seen: list[PendingTransaction]) -> bool:
    """Whether any of them waits for other shards."""
    return any(len(item.vector) > 0 for item in seen)


def only_read(names: Sequence[tuple[int, bytes]], effects: list[Effect]) -> list[tuple[int, bytes]]:
    """Those of a transaction's keys that it has not written, each once."""
    reads: dict[Any, None] = dict.fromkeys(names)
    for effect in effects:
        reads.pop((effect.db, effect.key), None)
    return list(reads)


def latest_ts(seen: list[PendingTransaction]) -> int:
    """The highest timestamp among them; 0 if none."""
    ts = 0
    for item in seen:
        ts = max(ts, item.record.ts)
    return ts
