"""What an entry of a shard's log carries: the transactions that were executed in one turn.

Fields are a file format: a new one goes last and has a default.
"""

from makoredis.base.record import Wire, field, wire_decoder
from makoredis.data.effects import Effect
from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.dedup.sessions import SessionRange


class CrossShard(Wire):
    """What a record says if the transaction depends on other shards, or is one of several records of one."""

    id: tuple[int, int] | None
    """Incarnation and number at its coordinator; None for a transaction of one shard."""
    dependencies: list[tuple[int, int, int]]
    """Its vector: shard, epoch, timestamp."""
    effects: list[tuple[int, list[Effect]]] = field(default_factory=list)
    """Not empty if its coordinator worked out the effects. It then names this shard, without any. Up to format 3 it had
    all participants' effects."""
    notices: list[tuple[int, bytes, bytes, int]] = field(default_factory=list)
    """Only up to format 3. The record of the lowest shard announces the notices of all."""
    reads: list[tuple[int, bytes]] | None = None
    """The database and key of what it has read and not written. None below feature level 3."""
    results: tuple[int, bytes] | None = None
    """Of an independent transaction: its coordinator's `Prepare.session`, and this shard's results."""


class ClosedEpochs(Wire):
    """The fact that all leaderships `first` … `last` of a shard are over, and where they ended.

    Of what they had promised with a timestamp above `final_ts`, nothing survives; of the rest, everything.
    """

    shard: int
    first: int
    last: int
    final_ts: int


class TransactionRecord(Wire):
    """One transaction as the log has it."""

    ts: int
    effects: list[Effect]
    request: RequestRecord | None = None
    """Which request it was and what was answered, where a request could be repeated."""
    notices: list[tuple[int, bytes, bytes, int]] = field(default_factory=list)
    """What all nodes have to tell their clients (`Access.notices`)."""
    messages: list[tuple[bytes, bytes, bool, int]] = field(default_factory=list)
    """Only in format 2; ignored."""
    cross: CrossShard | None = None
    others: JointAnswers | None = None
    """Requests of several clients, in place of `request` (`InPlace.commit`)."""


class EntryPayload(Wire):
    """The batch of one turn. `closed_ts`: no transaction with ts ≤ this will follow in this log."""

    epoch: int
    closed_ts: int
    transactions: list[TransactionRecord]
    closed_sessions: list[tuple[int, int]] = field(default_factory=list)
    """Only in format 2; ignored."""
    facts: list[ClosedEpochs] = field(default_factory=list)
    """What voids transactions of this log: known to the leader since this entry."""
    prepared: list[tuple[int, int]] = field(default_factory=list)
    """Synchronous execution: votes that are given when this entry is chosen. Whoever replays has no use for them."""
    requests: list[tuple[int, RequestRecord]] = field(default_factory=list)
    """Only in format 2; ignored."""
    closed_ranges: list[SessionRange] = field(default_factory=list)
    """Sessions that are gone."""
    authority_floor: int = 0
    """No request of a lower version follows in this log; 0: unchanged. From feature level 10 on."""


decode_payload = wire_decoder(EntryPayload)
