"""What a shard's leader keeps of a transaction over several shards until it has committed or aborted it."""

from enum import IntEnum
from typing import Final

from makoredis.data.effects import Effect
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.commit.messages import KeyLock, Prepare, Way
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.order import Place, key_names
from makoredis.txn.watermark.vectors import Vector, WireVector

INQUIRIES_MAX: Final = 5
"""A transaction that is undecided after so many is in doubt. That is three election timeouts: more than a failover."""


class Stage(IntEnum):
    """How far a transaction has got on one shard.

        WAITING ──▶ PROPOSED ──Lock──▶ PLACED ──its turn──▶ VOTED ──Commit──▶ a record
           ▲            └────Commit──▶ DECIDED ──its turn──▶ a record
           └── a VOTED try, when another shard has queued the transaction
    """

    WAITING = 0
    """For a transaction without a place to release a key, or for the places that it must not pass."""
    PROPOSED = 1
    PLACED = 2
    DECIDED = 3
    VOTED = 4


class Undecided:
    """One attempt on one shard."""

    def __init__(self, prepare: Prepare, deadline_us: int) -> None:
        self.prepare = prepare
        self.deadline_us = deadline_us
        """When its coordinator counts as silent."""
        self.stage = Stage.WAITING
        self.place: Place | None = None
        """None: it is waiting, or has voted without a place."""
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
        self.inquiry: set[int] | None = None
        """Set when it is frozen: the other participants that are not known to be."""
        self.inquiry_count = 0
        self.may_vote = True
        """Synchronous execution: whether the vote is durable."""
        self.repeat_us = 0
        """When a copy of the prepare is answered again. A long vote is still on its way before."""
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
        """Whether its coordinator is at feature level 3."""
        return self.prepare.way != Way.SHARD_ORDER

    def is_bound(self) -> bool:
        """Whether another shard may have committed it on this one's word, so that it must not abort alone."""
        if self.prepare.is_read_only:
            return False
        if self.stage is Stage.PROPOSED:
            return self.prepare.is_independent
        return self.stage is Stage.VOTED or self.stage is Stage.DECIDED
