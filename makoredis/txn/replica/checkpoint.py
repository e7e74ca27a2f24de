"""A checkpoint of one shard on a node.

It is `ShardCheckpoint` and the rows of the keyspace. Rows are written while transactions go on, so they may be newer;
each says up to which timestamp it goes. To write one:

1. `checkpoint(...)` of the replica or of the leader: the state it begins from, and the answers to requests by then.
2. Every key that has changed since the last one (`written.take_changed`), with `row_ts`. Nothing of it may be on disk
   before it `is_settled` up to `rows_ts`, the highest timestamp that can show in a row: until then it may be void. If
   the leader takes anything back in between (`voided_count`, stepping down), begin anew. Where rows are written over
   those of the last one, before this one is complete, `finish` the last one again with the new `rows_ts` first.
3. `finish(...)` sets `rows_ts` and what is known of other shards by then. The log up to `index` may go.

No row shows a straggler or what follows it: a leader sets these aside while rows are captured. When a leader gets its
first straggler, begin again; when one of the checkpoint's is decided, with all keys.

Loaded, it is no state that ever was before the log has been taken in to `rows_ts` (`is_whole`).
"""

from collections.abc import Callable

from makoredis.base.record import Wire, changed, field, wire_decoder
from makoredis.txn.dedup.sessions import SessionRange
from makoredis.txn.entries import ClosedEpochs, TransactionRecord
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import WireVector, from_wire, to_wire


class ShardCheckpoint(Wire):
    """What a shard's checkpoint says beside its rows. Fields are a file format: a new one goes last, with a default."""

    index: int
    """Entries up to here are in the rows or in `undecided`; the log goes on behind it."""
    ts: int
    """Up to here all of them are in the rows, except stragglers."""
    rows_ts: int
    """The highest timestamp that may show in a row or in `requests`. All that shows there is final."""
    closed_ts: int
    """Of the entry at `index`."""
    clock_ts: int
    """The highest timestamp that occurs in the log up to `index`, or in a row."""
    undecided: list[tuple[int, TransactionRecord]]
    """Chosen transactions above `ts` and stragglers, with the index of their entry."""
    facts: list[ClosedEpochs]
    """Those in the log up to `index`."""
    known: list[ClosedEpochs]
    """What decides about everything up to `rows_ts`, in this log or not."""
    requests: list[tuple[int, int, dict[int, bytes]]]
    """`RequestTable.dump`; like the rows it may be newer."""
    closed_sessions: list[tuple[int, int, int]]
    """Always empty. Before there was `gone`: timestamp, incarnation and session of clients."""
    committed: list[tuple[int, int, int]] = field(default_factory=list)
    """What was committed over several shards up to `ts`: both parts of the id, and the timestamp."""
    committed_floor: int = 0
    """Since when."""
    gone: list[SessionRange] = field(default_factory=list)
    """Clients that are gone."""
    libraries: dict[bytes, bytes] = field(default_factory=dict)
    catalog: dict[bytes, bytes] = field(default_factory=dict)
    """Of the metadata group, as of `ts`."""
    databases: int = 0
    """How many the node had; 0: unknown."""
    global_ts: int | None = None
    """`W`, where it had not reached `rows_ts`."""
    satisfied: WireVector = field(default_factory=list)
    """Then these and `known` decide all that the rows show."""
    stored_ids: dict[int, int] = field(default_factory=dict)
    """By database as of `ts`, the id in its rows, where that is another one. Empty below feature level 6."""
    authority_floor: int = 0
    """The last one in the log up to `index`; from feature level 10 on."""
    packed: dict[int, tuple[int, bytes]] = field(default_factory=dict)
    """`Keyspace.packed`; from feature level 10 on. No row depends on it."""


decode_checkpoint: Callable[[bytes], ShardCheckpoint] = wire_decoder(ShardCheckpoint)


def is_settled(rows_ts: int, ts: int, complete_to: int, knowledge: Knowledge) -> bool:
    """Whether nothing can be void any more that shows in rows up to `rows_ts`.

    That `W` is there is not enough for a leader that has lost its leadership without hearing of it: it may have `W`
    from its successor, and may have executed what is in nobody's log.

    Args:
        ts, complete_to: of the replica or leader that the rows are from.
    """
    return min(max(knowledge.global_ts, ts), complete_to) >= rows_ts


def keeps_stragglers(saved: ShardCheckpoint, stragglers: list[TransactionRecord]) -> bool:
    """Whether all stragglers of a checkpoint are still among these, so that none has changed a row."""
    return sum(each.ts <= saved.ts for _, each in saved.undecided) == sum(each.ts <= saved.ts for each in stragglers)


def finish(saved: ShardCheckpoint, rows_ts: int, knowledge: Knowledge) -> ShardCheckpoint:
    """The checkpoint as it is written, when all rows are captured and what they show `is_settled`."""
    assert rows_ts >= saved.rows_ts
    is_ahead = rows_ts > knowledge.global_ts
    return changed(
        saved,
        rows_ts=rows_ts,
        clock_ts=max(saved.clock_ts, rows_ts),
        known=known_facts(knowledge),
        global_ts=knowledge.global_ts if is_ahead else None,
        satisfied=to_wire(knowledge.satisfied()) if is_ahead else [],
    )


def tell_known(saved: ShardCheckpoint, knowledge: Knowledge) -> None:
    """What a checkpoint proves about all shards: for the node that has loaded it."""
    knowledge.learn(saved.known)
    knowledge.authority.raise_floor(saved.authority_floor)
    knowledge.prove(from_wire(saved.satisfied))
    knowledge.raise_global(saved.rows_ts if saved.global_ts is None else saved.global_ts)


def known_facts(knowledge: Knowledge) -> list[ClosedEpochs]:
    """All that a node knows of how epochs ended."""
    return [fact for facts in knowledge.closed.values() for fact in facts]
