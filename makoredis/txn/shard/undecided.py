"""What a shard's leader keeps of a transaction over several shards until it has committed or aborted it."""

from collections import OrderedDict
from collections.abc import Callable
from enum import IntEnum
from typing import Final

from makoredis.data.effects import Effect
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.messages import Committed, KeyLock, Prepare, TransactionId, Way
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.order import Passes, Place, key_names
from makoredis.txn.timing import is_long
from makoredis.txn.watermark.vectors import Vector, WireVector

INQUIRIES_MAX: Final = 5
"""A transaction that is undecided after so many is in doubt. That is three election timeouts: more than a failover."""
REFUSED_MAX = 100_000
"""Refused attempts that are remembered. Beyond it the oldest goes, and everything that started before it is refused."""


class Stage(IntEnum):
    """How far a transaction has got on one shard. A frozen one takes a commit only from another participant.

    WAITING ──▶ PROPOSED ──Lock──▶ PLACED ──at its place──▶ VOTED ──Commit──▶ a record
       ▲         │  └────Commit──▶ DECIDED ──at its place──▶ a record
       │         └──an inquiry──▶ FROZEN_PROPOSAL ──Answer──▶ DECIDED
       └── a VOTED try, when another shard has queued the transaction
    VOTED ──an inquiry──▶ FROZEN_VOTE ──Answer──▶ a record
    """

    ABSENT = 0
    """It has not arrived, or is over."""
    WAITING = 1
    """For a transaction without a place to release a key, or for the places that it must not pass."""
    PROPOSED = 2
    PLACED = 3
    DECIDED = 4
    VOTED = 5
    FROZEN_PROPOSAL = 6
    FROZEN_VOTE = 7


class Undecided:
    """One attempt on one shard."""

    def __init__(self, prepare: Prepare, deadline_us: int) -> None:
        self.prepare = prepare
        self.deadline_us = deadline_us
        """When its coordinator counts as silent."""
        self.stage = Stage.WAITING
        self.place: Place | None = None
        """None: it is waiting, or has voted without a place."""
        self.future_place: Place | None = None
        """Of a slot migration that is postponed."""
        self.passes: Passes | None = None
        """A loan has these once it has waited for places."""
        self.exposed: list[Name] = []
        """For its vote (`Prepare.wants_exposed`)."""
        self.is_waiting = False
        """Whether its place is due, and it waits for earlier transactions to be decided."""
        self.is_tried = False
        """Whether it has voted without having been queued."""
        self.must_lock = False
        self.proposal_ts = 0
        """Of its vote: its timestamp will be no lower."""
        self.vector: Vector = {}
        """What its vote has seen; when it is DECIDED, the whole transaction's."""
        self.dependencies: WireVector = []
        """The latter as the decision had it."""
        self.results = b""
        self.effects: list[Effect] = []
        self.notices: list[tuple[int, bytes, bytes, int]] = []
        """Of its own effects (`Access.notices`)."""
        self.unfrozen: set[int] = set()
        """When it is frozen: the other participants that are not known to be."""
        self.inquiry_count = 0
        self.may_vote = True
        """Synchronous execution: whether the vote is durable."""
        self._locks = prepare.part.locks

    @property
    def locks(self) -> list[KeyLock]:
        if len(self._locks) == 0:
            is_exclusive = not self.prepare.is_read_only
            self._locks = [KeyLock(db, key, is_exclusive) for db, key in self.prepare.part.names]
        return self._locks

    def names(self) -> list[Name]:
        part = self.prepare.part
        return part.names or key_names(part.locks)

    def has_area(self) -> bool:
        """Whether it locks more than keys."""
        return any(lock.key is None for lock in self.prepare.part.locks)

    def moves_slots(self) -> bool:
        locks = self.prepare.part.locks
        return self.has_area() and any(lock.db == SLOT_TABLE_DB and lock.is_exclusive for lock in locks)

    def is_ordered(self) -> bool:
        """Whether it takes a place if it cannot vote at once."""
        return self.prepare.way != Way.LEND

    def new_place(self, when_due: Callable[[], None]) -> Place:
        prepare = self.prepare
        place = Place(prepare.part.names, prepare.part.locks, when_due, self)
        place.origins, place.may_log = prepare.epochs, prepare.is_independent or not prepare.is_read_only
        place.spans_shards = True
        return place

    def has_voted(self) -> bool:
        return self.stage is Stage.VOTED or self.stage is Stage.FROZEN_VOTE

    def is_bound(self) -> bool:
        """Whether another shard may have committed it on this one's word, so that it must not abort alone."""
        if self.prepare.is_read_only:
            return False
        if self.stage is Stage.PROPOSED:
            return self.prepare.is_independent
        return self.stage >= Stage.DECIDED


def only_reads(place: Place) -> bool:
    """Returns whether a place belongs to a read over several shards."""
    owner = place.owner
    return isinstance(owner, Undecided) and owner.prepare.is_read_only


class Results:
    """Those of an independent transaction, while its coordinator may lack them."""

    def __init__(self, node: int, message: Committed, ts: int, size: int, session: int) -> None:
        self.node = node
        self.message = message
        self.ts = ts
        self.size = size
        self.is_long = message.is_unlogged or is_long(size)
        """Whether they are kept until the coordinator confirms them."""
        self.unlogged_session = session if self.is_long else 0
        """The `Prepare.session` of a write whose results are not in the log. They hold the watermark."""
        self.deadline_us = 0
        """When the coordinator counts as silent."""


class Refusals:
    """Attempts that a shard has said no to, and says no to for ever."""

    def __init__(self) -> None:
        self.floors: dict[int, int] = {}
        """By coordinator, since the time is its own: what has started before is refused, remembered or not."""
        self.ended: set[TransactionId] = set()
        """The attempts that were undecided here when they were refused. Any other may be a forgotten commit."""
        self._started: OrderedDict[TransactionId, int] = OrderedDict()

    def __contains__(self, id: TransactionId) -> bool:
        return id in self._started

    def add(self, id: TransactionId, started_ts: int) -> None:
        """Remembers one, in place of the oldest if there are too many."""
        self._started[id] = started_ts
        if len(self._started) > REFUSED_MAX:
            oldest, oldest_ts = self._started.popitem(last=False)
            self.ended.discard(oldest)
            self.floors[oldest[0]] = max(self.floors.get(oldest[0], 0), oldest_ts)
