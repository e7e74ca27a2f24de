"""What a survivor's logs prove about the shards that have lost entries (docs/adr/0111).

A restarted node has forgotten the watermarks that it heard, and applies no entry until a leader says that it is
committed. Yet every entry, committed or not, shows what its leader knew of the other shards: where their epochs ended,
and which dependencies were satisfied. A recovery that contradicted that would leave a log that cannot be replayed.

`makoctl recover` and `--alone` are one mechanism: `gather_evidence`, `plan.order_for`, `closing_entry`. They differ in
where a `History` comes from, a running node or its disk, and in the members that the groups get.
"""

from collections.abc import Callable, Collection, Iterable, Reversible
from itertools import chain

from makoredis.base.ids import Index, Term
from makoredis.base.marks import rare_branch
from makoredis.base.record import record
from makoredis.cluster.changes.recovery_plan import Order
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import Entry, EntryKind
from makoredis.data.effects.slots import AssignSlots, PutSlotTable
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SlotTable
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import ClosedEpochs, EntryPayload, TransactionRecord, decode_payload
from makoredis.txn.replica.checkpoint import known_facts
from makoredis.txn.replica.stragglers import learn_omitted
from makoredis.txn.watermark.tracker import Knowledge

NO_EPOCH = 0
"""Stands in a watermark whose epoch is unknown."""


@record
class History:
    """One replica: its state at a committed index, and the log after that."""

    shard: int
    facts: Collection[ClosedEpochs]
    undecided: Iterable[TransactionRecord]
    rows_ts: int
    """The newest timestamp in its checkpoint, which has only what is committed."""
    entries: Iterable[Entry]


def gather_evidence(
    of_shards: Knowledge, of_metadata: Knowledge, histories: Iterable[History]
) -> tuple[dict[int, list[tuple[int, int]]], list[ClosedEpochs]]:
    """A `Survivor`'s `watermarks` and `facts`, from its two watermark trackers and its replicas."""
    watermarks: dict[int, list[tuple[int, int]]] = {}
    logged = Knowledge([])
    logged.learn(known_facts(of_shards))
    for history in histories:
        if history.shard != METADATA:
            _learn_from_log(logged, history)
        if history.rows_ts:
            watermarks.setdefault(history.shard, []).append((NO_EPOCH, history.rows_ts))
    for knowledge in (of_shards, of_metadata, logged):
        for shard, mark in knowledge.watermarks.items():
            watermarks.setdefault(shard, []).append(mark)
        for (shard, epoch), ts in knowledge.proven.items():
            watermarks.setdefault(shard, []).append((epoch, ts))
    return watermarks, [*known_facts(logged), *known_facts(of_metadata)]


def owned_runs(
    history: History, table: SlotTable, is_kept: Callable[[TransactionRecord], bool] = lambda record: True
) -> list[tuple[int, int]]:
    """Returns the runs of positions that a replica owns once its log is applied to its slot table."""
    space = Keyspace(1)
    space.slot_table = table
    logged = (decode_payload(each.payload).transactions for each in history.entries if each.kind == EntryKind.NORMAL)
    for each in chain(history.undecided, chain.from_iterable(logged)):
        for effect in each.effects:
            if isinstance(effect, PutSlotTable | AssignSlots) and is_kept(each):
                effect.apply(space)
    return [(first, last) for first, last, _ in space.slot_table.runs_of(history.shard)]


def closed_ts_of(log: Reversible[Entry], checkpoint_ts: int) -> int:
    """Up to where a log has all of its shard's transactions."""
    last = next((entry for entry in reversed(log) if entry.kind == EntryKind.NORMAL), None)
    return checkpoint_ts if last is None else decode_payload(last.payload).closed_ts


def closing_entry(order: Order, uncommitted: Iterable[Entry], last_index: Index, closed_ts: int) -> Entry:
    """Brings a log up to what the survivors know of it. It replaces the entries from its index on, if there are any."""
    wrong = _first_contradiction(uncommitted, order)
    if wrong is not None:
        rare_branch("recovery: a contradicting entry is dropped")
    payload = encode_payload(EntryPayload(order.term, max(order.final_ts, closed_ts), [], facts=order.facts))
    return Entry(Term(order.term), wrong or Index(last_index + 1), EntryKind.NORMAL, payload)


def _learn_from_log(knowledge: Knowledge, history: History) -> None:
    """Takes in one replica. How its entries close its own epochs is left out, because that may not be committed."""
    shard, facts = history.shard, history.facts
    knowledge.learn(facts)
    leaders, records = Knowledge([]), [*history.undecided]
    leaders.learn([*facts, *(fact for fact in known_facts(knowledge) if fact.shard != shard)])
    for entry in history.entries:
        if entry.kind == EntryKind.NORMAL:
            payload = decode_payload(entry.payload)
            leaders.learn(payload.facts)
            records += payload.transactions
    learn_omitted(records, leaders)
    knowledge.learn(fact for fact in known_facts(leaders) if fact.shard != shard)
    knowledge.prove(leaders.proven)


def _first_contradiction(entries: Iterable[Entry], order: Order) -> Index | None:
    """An uncommitted entry of a failed leader may close an epoch elsewhere than the group has closed it since."""
    watermarks = [(epoch, ts) for epoch, ts in order.watermarks if epoch != NO_EPOCH]
    for entry in entries:
        for fact in decode_payload(entry.payload).facts if entry.kind == EntryKind.NORMAL else ():
            if fact.shard != order.shard or fact in order.facts:
                continue
            overlaps = any(each.first <= fact.last and fact.first <= each.last for each in order.facts)
            if overlaps or any(fact.first <= epoch <= fact.last and ts > fact.final_ts for epoch, ts in watermarks):
                return entry.index
    return None
