"""What coordinators and the leaders of shards say to each other about transactions over several shards.

All of it may be lost, late, repeated or reordered. Every message to a leader names the epoch it is meant for.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Union

from makoredis.base.record import Wire, field, wire_decoder
from makoredis.data.effects import Effect
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB, position_of
from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.watermark.vectors import WireVector

TransactionId = tuple[int, int]
"""Incarnation of the coordinating node, and a number; every attempt has its own."""


class Watermark(Wire):
    """A leader's announcement: everything of its log up to `ts` is chosen, and how its earlier epochs ended."""

    shard: int
    epoch: int
    ts: int
    closed: list[ClosedEpochs]


class KeyLock(Wire):
    """A key that a transaction touches. Keys stand for themselves per database; `key` None: all keys of a run of
    positions, by default the shard as a whole."""

    db: int
    key: bytes | None
    is_exclusive: bool
    first: int = 0
    last: int = POSITION_MAX

    def covers(self, db: int, key: bytes) -> bool:
        """Whether this key is meant too."""
        if self.key is not None:
            return self.key == key and self.db == db
        if self.first == 0 and self.last == POSITION_MAX:
            return True
        return db != SLOT_TABLE_DB and self.first <= position_of(key) <= self.last


class WatchedKey(Wire):
    """A key that must not have been written since `as_of`, a timestamp of its shard's leader."""

    db: int
    key: bytes
    as_of: int


class Part(Wire):
    """What one shard has to do for a transaction."""

    operation: bytes
    """Opaque here; the participant's `Program` runs it."""
    locks: list[KeyLock]
    watches: list[WatchedKey] = field(default_factory=list)
    after_ts: int = 0
    """The client has seen what has this timestamp, in whichever shard: what it does now gets a higher one."""
    is_logged: bool = False
    """Whether its result is logged even if nothing changes: the fast path's recovery must not run it again."""


class Prepare(Wire, tag=1):
    """Lock, run, propose a timestamp; nothing is replicated yet."""

    id: TransactionId
    coordinator: int
    epochs: list[tuple[int, int]]
    """Every participant's shard and the epoch it has to be in: a later leader does not know what an earlier one has
    refused, so it must not take part under the earlier one's name."""
    started_ts: int
    part: Part
    is_read_only: bool
    may_wait: bool
    patience_us: int = 0
    """So much later than it does else a participant gives up a coordinator that it hears no more."""
    replaces: TransactionId | None = None
    """An attempt that its coordinator gives up for this one, which gets its locks ahead of those who wait for them."""
    earliest_ts: int = 0
    """In a copy for who has voted: the timestamp will be no lower, so the shard's watermark may go on up to it."""
    may_lack: bool = False
    """Whether it does without those of its locks that are not to be had. Only for an operation that changes nothing."""
    set_version: int = 0
    """Of the shard set from which the participants were picked."""


class Prepared(Wire, tag=2):
    """Yes: the locks are held."""

    id: TransactionId
    shard: int
    epoch: int
    proposal_ts: int
    vector: WireVector
    results: bytes
    lacking: list[KeyLock] = field(default_factory=list)
    """But for these (`Prepare.may_lack`). What the results say of their keys is of no use."""


class Refused(Wire, tag=3):
    """No. `reason` is a `Refusal`; `epoch` is the one the shard is in."""

    id: TransactionId
    shard: int
    epoch: int
    reason: int
    moved: bytes = b""
    """For `MOVED`: where to (`handover.decode_moved`)."""
    blocked: list[KeyLock] = field(default_factory=list)
    """For `CONFLICT`: which of the locks others hold, or wait for."""


class Commit(Wire, tag=4):
    """All are prepared. For a read-only transaction: the release."""

    id: TransactionId
    coordinator: int
    epoch: int
    ts: int
    vector: WireVector
    effects: list[tuple[int, list[Effect]]]
    """By shard, if the coordinator worked them out from the results; empty: those of the prepared operations. All
    shards', so that a participant can tell another its part when the coordinator is dead."""
    notices: list[tuple[int, bytes, bytes, int]] = field(default_factory=list)
    """Those of all these effects (`Access.notices`)."""


class Committed(Wire, tag=5):
    """The record is appended (executed, not yet chosen), or the read locks were held until now."""

    id: TransactionId
    shard: int


class Aborted(Wire, tag=6):
    """This shard has not committed the transaction and never will, or what it commits is void."""

    id: TransactionId
    shard: int


class Abort(Wire, tag=7):
    """The coordinator gives up an attempt that it has not committed anywhere."""

    id: TransactionId
    started_ts: int


class Query(Wire, tag=8):
    """A participant that has heard nothing asks another: what became of it? Asking freezes the answerer's vote."""

    id: TransactionId
    shard: int
    """Who asks."""
    epoch: int
    """The one that the asked shard was expected to be in."""
    started_ts: int


class Answer(Wire, tag=9):
    """To a query. `state` is a `Fate`; the rest, as in `Commit`, only if the transaction is committed."""

    id: TransactionId
    shard: int
    state: int
    ts: int
    vector: WireVector
    effects: list[tuple[int, list[Effect]]]
    notices: list[tuple[int, bytes, bytes, int]] = field(default_factory=list)


class Refusal(IntEnum):
    """Why a shard does not take part."""

    NOT_SERVING = 0
    """Not the leader, or not yet."""
    EPOCH = 1
    """It is in another epoch."""
    CONFLICT = 2
    """Somebody holds a lock."""
    WATCH = 3
    """A watched key was written."""
    OVER = 4
    """This attempt is known to have failed."""
    MOVED = 5
    """Some of the keys belong to another shard now."""


class Fate(IntEnum):
    """What a participant knows of a transaction."""

    COMMITTED = 0
    FROZEN = 1
    """Prepared, and it will not take a commit from the coordinator any more."""
    ABORTED = 2


ShardMessage = Union[Prepare, Commit, Abort, Query, Answer]  # noqa: UP007 - msgspec
"""For a shard's leader."""
CoordinatorMessage = Union[Prepared, Refused, Committed, Aborted]  # noqa: UP007
"""For the coordinator of a transaction."""
Message = Union[ShardMessage, CoordinatorMessage]  # noqa: UP007

decode_shard_message: Callable[[bytes], ShardMessage] = wire_decoder(ShardMessage)
decode_coordinator_message: Callable[[bytes], CoordinatorMessage] = wire_decoder(CoordinatorMessage)
