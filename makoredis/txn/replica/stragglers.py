"""Committed transactions that a replica has gone past, because the shard that decides them is down (docs/adr/0101).

A transaction that touches a straggler's key has inherited its dependencies, so it is undecided too. Everything that is
decided therefore commutes with the stragglers before it, and may take effect first.
"""

from collections.abc import Iterable

from makoredis.base.marks import rare_branch
from makoredis.data.moves import Name
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import Vector, from_wire


def vector_of_record(record: TransactionRecord) -> Vector:
    """What a transaction of the log depends on."""
    return {} if record.cross is None else from_wire(record.cross.dependencies)


def is_decided(record: TransactionRecord, knowledge: Knowledge) -> bool:
    """Whether a committed transaction is known to be final or void."""
    return record.cross is None or knowledge.is_decided(record.ts, vector_of_record(record))


def learn_omitted(records: Iterable[TransactionRecord], knowledge: Knowledge) -> None:
    """Learns from a log what its leaders knew: a dependency that a key's next writer did not inherit was satisfied.

    This node may have missed that watermark, or lost it in a restart, and a shard that is down does not repeat it.
    A record without effects proves nothing: results that are logged late inherit no dependency.
    """
    last: dict[Name | None, Vector] = {}  # None: the shard as a whole
    for record in records:
        vector = vector_of_record(record)
        if not record.effects or not (last or vector) or knowledge.is_broken(vector):
            continue
        names = [None if effect.key is None else (effect.db, effect.key) for effect in record.effects]
        for name in list(last) if None in names else [None, *names]:
            for origin, ts in last.get(name, {}).items():
                if vector.get(origin, 0) < ts:
                    rare_branch("replica: the log proves a missed watermark")
                    knowledge.prove({origin: ts})
        open_part = knowledge.open_part(vector)
        if open_part:
            last.update(dict.fromkeys(names, open_part))


def passable_ts(undecided: Iterable[TransactionRecord], ts: int) -> int:
    """How far a replica may go past these on its way to `ts`: not past a change of whole databases."""
    for record in undecided:
        if any(effect.key is None for effect in record.effects):
            rare_branch("replica: an undecided flush holds back what follows")
            ts = min(ts, record.ts - 1)
    return ts


def first_writes(records: Iterable[TransactionRecord]) -> dict[Name, int]:
    """By key, the timestamp of the first of these that writes it."""
    found: dict[Name, int] = {}
    for record in records:
        for effect in record.effects:
            if effect.key is not None:
                found.setdefault((effect.db, effect.key), record.ts)
    return found
