"""What coordinators and the leaders of shards say to each other about transactions over several shards.

All of it may be lost, late, repeated or reordered. Every message to a leader names the epoch it is meant for.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Union

from makoredis.base.record import Wire, field, wire_decoder
from makoredis.data.effects import Effect
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB, position_of
from makoredis.txn.watermark.vectors import WireVector

TransactionId = tuple[int, int]
"""Incarnation of the coordinating node, and a number; every attempt has its own."""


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
    names: list[tuple[int, bytes]] = field(default_factory=list)
    """Of an independent transaction, in place of `locks`: the database and key of all that it touches."""


class Way(IntEnum):
    """What a participant does with a `Prepare`."""

    QUEUE = 1
    """It gives the transaction a place in its order, and proposes a timestamp."""
    TRY = 2
    """It locks and votes at once if no other transaction wants the keys; otherwise as `QUEUE`."""
    READ = 3
    """It answers at once, and keeps nothing, if no key was written after `known_ts`; otherwise as `QUEUE`."""
    LEND = 4
    """It locks and votes without a place, when its keys are free. If it may not wait for that, it refuses."""


class Prepare(Wire, tag=1):
    """A shard's part of a transaction; nothing is replicated yet."""

    id: TransactionId
    coordinator: int
    epochs: list[tuple[int, int]]
    """Every participant's shard and the epoch it has to be in: a later leader does not know what an earlier one has
    refused, so it must not take part under the earlier one's name."""
    started_ts: int
    part: Part
    is_read_only: bool
    may_wait: bool
    """For `Way.LEND`: whether it waits for its keys."""
    patience_us: int = 0
    """Unused; it keeps the places of the later fields."""
    replaces: TransactionId | None = None
    """An attempt that its coordinator gives up for this one, which gets its locks ahead of those who wait for them."""
    earliest_ts: int = 0
    """Not 0 in a copy that only says that the coordinator is alive, and has this shard's response."""
    may_lack: bool = False
    """Unused; it keeps the places of the later fields."""
    set_version: int = 0
    """Of the shard set from which the participants were picked."""
    way: int = 0
    """A `Way`."""
    known_ts: int = 0
    """For `Way.READ`: the global watermark when the transaction began. With `replaces`: that attempt's agreed
    timestamp, if it has one."""
    is_independent: bool = False
    """Whether the outcome depends on no vote, so that each shard may run its part once, without locks."""
    is_wide: bool = False
    """Whether every shard takes part. Then a participant need not say on which ones its keys depend."""
    session: int = 0
    """Of an independent transaction that writes: under which number the deduplication table keeps its results."""
    confirms_results: bool = False
    """Unused; it keeps the places of the later fields."""
    wants_exposed: bool = False
    """Whether the response lists the *exposed* keys: those with pending work of a shard that does not take part."""
    authority: int = 0
    """The lowest version under which its requests were admitted (`authority`); from feature level 10 on."""


class Proposed(Wire, tag=10):
    """A shard has queued a transaction."""

    id: TransactionId
    shard: int
    epoch: int
    ts: int
    """0: it has no place yet, because a transaction without one holds a key. Another `Proposed` follows."""
    is_read_only: bool
    is_contended: bool = False
    """Whether other places have one of its keys; for a read, whether one is being written. Not said of a wide one."""
    vector: WireVector = field(default_factory=list)
    """What the pending transactions on its keys depend on."""
    origins: list[tuple[int, int]] = field(default_factory=list)
    """The shards and epochs on which those other places will depend."""
    must_lock: bool = False
    """Whether this shard may still have to vote no on an independent transaction."""
    blocked: list[tuple[int, bytes]] = field(default_factory=list)
    """Without a place: the keys that it waits for."""
    exposed: list[tuple[int, bytes]] = field(default_factory=list)
    """See `Prepare`."""


class Lock(Wire, tag=11):
    """The agreed timestamp of a transaction that locks and votes at its place."""

    id: TransactionId
    coordinator: int
    epoch: int
    ts: int


class Prepared(Wire, tag=2):
    """Yes: the locks are held."""

    id: TransactionId
    shard: int
    epoch: int
    proposal_ts: int
    """After a `Lock`, its timestamp. 0: nothing is held, and this answers a `Way.READ`."""
    vector: WireVector
    results: bytes
    lacking: list[KeyLock] = field(default_factory=list)
    """Always empty."""
    exposed: list[tuple[int, bytes]] = field(default_factory=list)
    """See `Prepare`."""


class Refused(Wire, tag=3):
    """No. `reason` is a `Refusal`; `epoch` is the one the shard is in."""

    id: TransactionId
    shard: int
    epoch: int
    reason: int
    moved: bytes = b""
    """For `MOVED`: where to (`handover.decode_moved`)."""
    blocked: list[KeyLock] = field(default_factory=list)
    """Unused; it keeps the places of the later fields."""


class Commit(Wire, tag=4):
    """The decision. An independent transaction that has not voted runs at its place. A read-only one that has voted is
    released."""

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
    session: int = 0
    """See `Prepare`."""
    shown_us: int = 0
    """The last time that TIME has given its scripts."""


class Committed(Wire, tag=5):
    """The record is appended (executed, not yet chosen), or the read locks were held until now."""

    id: TransactionId
    shard: int
    results: bytes | None = None
    """Of a transaction that has run without a vote; None if they are lost."""
    is_unlogged: bool = False
    """Whether they hold the watermark until `Received` comes."""


class Received(Wire, tag=12):
    """The coordinator has results that are long, or not in the log."""

    id: TransactionId


class Renew(Wire, tag=13):
    """The coordinator still wants a large attempt. From feature level 10 on, this replaces a copy of its prepare."""

    id: TransactionId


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
    shown_us: int = 0


class Refusal(IntEnum):
    """Why a shard does not take part."""

    NOT_SERVING = 0
    """Not the leader, or not yet."""
    EPOCH = 1
    """It is in another epoch."""
    CONFLICT = 2
    """Others have its keys; only for `Way.LEND`."""
    WATCH = 3
    """A watched key was written."""
    OVER = 4
    """This attempt is known to have failed."""
    MOVED = 5
    """Some of the keys belong to another shard now."""
    OUTDATED = 6
    """The transaction, or the leader's node, is below the shard's authority floor. From feature level 10 on."""


class Fate(IntEnum):
    """What a participant knows of a transaction."""

    COMMITTED = 0
    FROZEN = 1
    """Prepared, and it will not take a commit from the coordinator any more."""
    ABORTED = 2


FromCoordinator = Prepare | Lock | Commit | Received | Renew | Abort
ShardMessage = Union[Prepare, Lock, Commit, Received, Renew, Abort, Query, Answer]  # noqa: UP007 - msgspec
"""For a shard's leader."""
CoordinatorMessage = Union[Proposed, Prepared, Refused, Committed, Aborted]  # noqa: UP007
"""For the coordinator of a transaction."""
Message = Union[ShardMessage, CoordinatorMessage]  # noqa: UP007

decode_shard_message: Callable[[bytes], ShardMessage] = wire_decoder(ShardMessage)
decode_coordinator_message: Callable[[bytes], CoordinatorMessage] = wire_decoder(CoordinatorMessage)
