"""The entries that a leader proposes: what the next one says, the one that was just taken, and those on their way.

An entry is taken, then `proposed`; those proposed are chosen in order. What the core does not take yet, the driver
keeps.
"""

from collections import deque
from collections.abc import Iterable

from makoredis.txn.dedup.sessions import SessionRange
from makoredis.txn.entries import ClosedEpochs, EntryPayload
from makoredis.txn.messages import TransactionId
from makoredis.txn.shard.pending import PendingTransaction
from makoredis.txn.watermark.tracker import Knowledge


class Proposed:
    """An entry on its way."""

    def __init__(self, payload: EntryPayload, transactions: list[PendingTransaction]) -> None:
        self.payload = payload
        self.transactions = transactions
        self.index = 0
        """Its place in the log; 0: it has none yet."""


class Proposals:
    """What one leadership has to say in its log."""

    __slots__ = (
        "_entries", "_floor", "_logged", "_taken", "closed_sessions", "epoch", "facts", "request_count", "turn", "votes"
    )  # fmt: skip

    def __init__(self, epoch: int) -> None:
        self.epoch = epoch
        self.turn: list[PendingTransaction] = []
        """Executed since the last entry, in order."""
        self.request_count = 0
        """Clients' requests in them."""
        self.facts: list[ClosedEpochs] = []
        """For the next entry."""
        self.closed_sessions: list[SessionRange] = []
        """Clients that are gone, for the next entry."""
        self.votes: list[TransactionId] = []
        """Synchronous execution: those that the next entry makes durable."""
        self._floor = 0
        """The next entry has this authority floor; 0: none."""
        self._logged: set[tuple[int, int]] = set()
        """Shard and first epoch of the facts that are in the log or in `facts`."""
        self._entries: deque[Proposed] = deque()
        """On their way."""
        self._taken: Proposed | None = None

    # -- what the next entry says

    def open_with(self, fact: ClosedEpochs, logged: Iterable[ClosedEpochs]) -> None:
        """Sets what the first entry says, and what the log says already."""
        self.facts = [fact]
        self._logged.update((each.shard, each.first) for each in (*logged, fact))

    def note_facts(self, knowledge: Knowledge) -> None:
        """The next entry says what is known of closed epochs and not in the log."""
        known = {(fact.shard, fact.first): fact for facts in knowledge.closed.values() for fact in facts}
        self.facts += [fact for name, fact in known.items() if name not in self._logged]
        self._logged = set(known)  # so it forgets what the node has forgotten

    def add(self, item: PendingTransaction) -> None:
        """A transaction was executed."""
        self.turn.append(item)
        self.request_count += item.request_count

    def log_floor(self, version: int) -> None:
        """Has an authority floor logged behind all that was executed so far."""
        self._floor = version

    def drop_void(self) -> None:
        """Void transactions are not logged."""
        self.turn = [item for item in self.turn if not item.is_void]
        self.request_count = sum([item.request_count for item in self.turn])

    def has_content(self) -> bool:
        """Whether the next entry has anything to say but its closed timestamp."""
        return bool(self.turn or self.facts or self.closed_sessions or self.votes) or self._floor > 0

    def has_entries(self) -> bool:
        """Whether an entry is still to be chosen."""
        return bool(self._entries)

    def entry_count(self) -> int:
        """Returns how many entries are proposed and not committed."""
        return len(self._entries)

    def has_uncommitted_facts(self) -> bool:
        """Whether a successor might not know of an epoch's end, and so keep a transaction that is void here."""
        return bool(self.facts) or any(entry.payload.facts for entry in self._entries)

    def is_under_way(self) -> bool:
        """Whether there is more to be chosen."""
        return bool(self._entries or self.turn)

    # -- one entry after the other

    def take(self, closed_ts: int) -> EntryPayload:
        """The payload of the next entry; `proposed` has to follow."""
        records = [item.record for item in self.turn]
        payload = EntryPayload(
            self.epoch, closed_ts, records, [], self.facts, self.votes, [], self.closed_sessions, self._floor
        )
        self._taken = Proposed(payload, self.turn)
        self.turn, self.facts, self.closed_sessions, self.votes = [], [], [], []
        self.request_count = self._floor = 0
        return payload

    def take_first(self, closed_ts: int) -> EntryPayload:
        """The same with only the first transaction, and the facts. All else waits for a later entry."""
        first = self.turn.pop(0)
        self.request_count -= first.request_count
        payload = EntryPayload(self.epoch, closed_ts, [first.record], [], self.facts)
        self._taken, self.facts = Proposed(payload, [first]), []
        return payload

    def proposed(self, index: int) -> None:
        """The entry just taken has its place in the log."""
        taken, self._taken = self._taken, None
        assert taken is not None
        for item in taken.transactions:
            item.index = index
        taken.index = index
        self._entries.append(taken)

    def take_chosen(self, index: int) -> Proposed | None:
        """The first entry on its way, if everything up to `index` is chosen and it is among that."""
        entries = self._entries
        return entries.popleft() if entries and entries[0].index <= index else None
