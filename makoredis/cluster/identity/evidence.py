"""What a survivor's logs prove about the shards that have lost entries (docs/adr/0111).

A restarted node has forgotten the watermarks that it heard, and applies no entry until a leader says that it is
committed. Yet every entry, committed or not, shows what its leader knew of the other shards: where their epochs ended,
and which dependencies were satisfied. A recovery that contradicted that would leave a log that cannot be replayed.
"""

from collections.abc import Collection, Iterable

from makoredis.base.ids import Index
from makoredis.consensus.types import Entry, EntryKind
from makoredis.txn.entries import ClosedEpochs, TransactionRecord, decode_payload
from makoredis.txn.state.checkpoint import known_facts
from makoredis.txn.state.stragglers import learn_omitted
from makoredis.txn.watermark.tracker import Knowledge


def learn_from_log(
    knowledge: Knowledge,
    shard: int,
    facts: Collection[ClosedEpochs],
    undecided: Iterable[TransactionRecord],
    entries: Iterable[Entry],
) -> None:
    """Takes in one replica. How its entries close its own epochs is left out, because that may not be committed.

    Args:
        facts, undecided: of the committed log before `entries`.
    """
    knowledge.learn(facts)
    leaders, records = Knowledge([]), [*undecided]
    leaders.learn([*facts, *(fact for fact in known_facts(knowledge) if fact.shard != shard)])
    for entry in entries:
        if entry.kind == EntryKind.NORMAL:
            payload = decode_payload(entry.payload)
            leaders.learn(payload.facts)
            records += payload.transactions
    learn_omitted(records, leaders)
    knowledge.learn(fact for fact in known_facts(leaders) if fact.shard != shard)
    knowledge.prove(leaders.proven)


def first_contradiction(
    entries: Iterable[Entry], shard: int, facts: Collection[ClosedEpochs], watermarks: Collection[tuple[int, int]]
) -> Index | None:
    """An uncommitted entry of a failed leader may close an epoch elsewhere than the group has closed it since.

    Args:
        facts, watermarks: what is known of this shard; a watermark is an epoch and a timestamp.
    """
    for entry in entries:
        for fact in decode_payload(entry.payload).facts if entry.kind == EntryKind.NORMAL else ():
            if fact.shard != shard or fact in facts:
                continue
            overlaps = any(each.first <= fact.last and fact.first <= each.last for each in facts)
            is_passed = any(fact.first <= epoch <= fact.last and ts > fact.final_ts for epoch, ts in watermarks)
            if overlaps or (is_passed and fact.last):
                return entry.index
    return None
