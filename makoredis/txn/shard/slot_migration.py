"""Moving keys from shard to shard: what the shards are asked to do, and what they answer whoever asks the wrong one.

A *batch* is a transaction over two shards, like any other: the source sends the values of a run of positions, both note
whose the run is from now on (`makoredis.data.slot_table`), the source deletes the keys and the target puts them. So a
batch happens as a whole or not at all, at both or at neither, survives whoever coordinates it, and is taken back with
what it depended on. For its duration it locks the run, and the two tables of slots.

A large collection is *staged* at the target before its batch (`makoredis.data.staging`). Each step of that is a
transaction of the target alone, which takes effect only on the stamp of the step before. So does the batch.

A *goal* says which slots are to go where. It is part of the tables of slots too; whoever leads a shard that has one
sees to it (`makoredis.cluster.directory.slot_migration`). Goals are set for all shards in one transaction.

A request for keys that are not here is answered with where they went.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from heapq import merge
from zlib import crc32

from makoredis.base.errors import Unreadable
from makoredis.base.ids import SLOT_COUNT
from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.data import blocks, paging, staging
from makoredis.data.access import Access
from makoredis.data.effects import AssignSlots, Delete, Effect, MoveValue, PutSlotTable, PutValue, StageValue
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.moves import Name
from makoredis.data.slot_goals import Goal
from makoredis.data.slot_table import (
    HASH_BITS,
    HASH_MAX,
    SLOT_TABLE_DB,
    SLOT_TABLE_KEY,
    Run,
)
from makoredis.data.staging import Copy, Stamp, stamp_key
from makoredis.txn.messages import KeyLock, Part

Program = Callable[[Access, bytes], bytes]
"""Runs an operation on one shard's keyspace and returns its results; a function of both, and of the access's time."""

SCAN_KEYS = 64
"""Keys of a slot with many that are put in order at once."""

HANDOVER = b"\xc1"
"""Begins these operations: no MessagePack and no JSON begins like this."""
LOST, BUSY = b"lost", b"busy"
"""Results: the staged value is not the expected one; too much of it is not on the disk yet."""
UNWRITTEN_STEPS = 4

Stamps = list[tuple[bytes, Stamp]]
"""By the name of a staged value."""


class Leave(Wire, tag=1):
    """Sends all keys of a run that is to go from one shard to another. Results: `Left`."""

    shard: int
    first: int
    last: int
    target: int
    staged: Stamps = field(default_factory=list)
    is_packed: bool = False
    """Unused; it keeps the places of the later fields."""


class Arrive(Wire, tag=2):
    """Locks the place of what will arrive. Results: nothing, or `LOST`."""

    staged: Stamps = field(default_factory=list)


class Stage(Wire, tag=6):
    """One step of a copy. Results: nothing if the target has it, now or from before; `LOST`; or `BUSY`."""

    name: bytes
    stamp: Stamp
    effects: list[Effect]


class Drop(Wire, tag=7):
    """Deletes staged values."""

    names: list[bytes]


class Aim(Wire, tag=3):
    """Notes that slots are to be moved, as far as they are here. Shard 0: nothing of them is to be moved any more.
    Forgets goals for which nothing is left to do; without a goal that is all it does."""

    shard: int
    goal: Goal | None


class Describe(Wire, tag=5):
    """Says whose slots are whose, and what is to be moved. Results: `Described`."""

    shard: int
    has_notes: bool = False
    """Unused; it keeps the places of the later fields."""


class Described(Wire):
    """A shard's table, its keys, and by goal how many of its positions' slots and keys are still here."""

    table: bytes
    keys: int
    left: list[tuple[int, int]]
    notes: list[tuple[int, bytes, str, int]] = field(default_factory=list)
    """See `Outgoing.notes`."""


Left = list[Effect] | None
"""What goes, as the target puts it. None: the run is not the shard's any more, or cannot go there now."""
Operation = Leave | Arrive | Stage | Drop | Aim | Describe
_decode: Callable[[bytes], Operation] = wire_decoder(Operation)
decode_described: Callable[[bytes], Described] = wire_decoder(Described)
_decode_left: Callable[[bytes], Left] = wire_decoder(Left)


# -- moving


def table_lock() -> KeyLock:
    """On a shard's table of slots."""
    return KeyLock(SLOT_TABLE_DB, SLOT_TABLE_KEY, True)


def batch(source: int, target: int, first: int, last: int, copies: Iterable[Copy] = ()) -> dict[int, Part]:
    """What two shards have to do for a run to go from one to the other."""
    locks = [table_lock(), KeyLock(0, None, True, first, last)]
    staged = [(copy.name, copy.stamp) for copy in copies]
    return {
        source: Part(HANDOVER + wire_encode(Leave(source, first, last, target, staged)), locks),
        target: Part(HANDOVER + wire_encode(Arrive(staged)), locks + _staged_locks(name for name, _ in staged)),
    }


def stage(copy: Copy) -> Part:
    """What the target has to do for the step that is due."""
    return Part(HANDOVER + wire_encode(Stage(copy.name, copy.stamp, copy.unconfirmed)), _staged_locks([copy.name]))


def drop_staged(names: list[bytes]) -> Part:
    return Part(HANDOVER + wire_encode(Drop(names)), _staged_locks(names))


def _staged_locks(names: Iterable[bytes]) -> list[KeyLock]:
    return [KeyLock(SLOT_TABLE_DB, key, True) for name in names for key in (name, stamp_key(name))]


def batch_effects(
    source: int, target: int, first: int, last: int, results: Mapping[int, bytes]
) -> dict[int, list[Effect]]:
    """What happens at both; nothing if the run is not to go any more."""
    left = _decode_left(results[source])
    if left is None or results[target] == LOST:
        return {}
    assignment = AssignSlots(first, last, target)
    return {
        source: [assignment, *(Delete(item.db, item.key) for item in left if isinstance(item, (PutValue, MoveValue)))],
        target: [assignment, *left],
    }


def aim(shards: Iterable[int], goal: Goal | None) -> dict[int, Part]:
    """What all shards have to do for slots to be moved, wherever they are."""
    return {shard: Part(HANDOVER + wire_encode(Aim(shard, goal)), [table_lock()]) for shard in shards}


def describe(shards: Iterable[int]) -> dict[int, Part]:
    """What all shards have to do to say at one moment whose slots are whose."""
    lock = KeyLock(SLOT_TABLE_DB, SLOT_TABLE_KEY, False)
    return {shard: Part(HANDOVER + wire_encode(Describe(shard)), [lock]) for shard in shards}


def perform(access: Access, encoded: bytes) -> bytes:
    """Runs an operation that begins with `HANDOVER`."""
    operation = _decode(encoded[1:])
    if type(operation) is Leave:
        try:
            return wire_encode(_leave(access.space, operation))
        except Unreadable:  # the mover meets it too, and reports it
            return wire_encode(None)
    if type(operation) is Arrive:
        return b"" if all(_has_stamp(access.space, *each) for each in operation.staged) else LOST
    if type(operation) is Stage:
        return _stage(access, operation)
    if type(operation) is Describe:
        return wire_encode(_describe(access.space, operation))
    if type(operation) is Aim:
        _set_goals(access, operation.shard, operation.goal)
    for name in operation.names if type(operation) is Drop else ():
        for effect in staging.dropped(name):
            access.apply(effect)
    return b""


def _has_stamp(space: Keyspace, name: bytes, stamp: Stamp) -> bool:
    return space.database(SLOT_TABLE_DB).get(stamp_key(name)) == wire_encode(stamp)


def _stage(access: Access, step: Stage) -> bytes:
    space, (process, number, count) = access.space, step.stamp
    if _has_stamp(space, step.name, step.stamp):
        return b""
    if count > 1:
        if not _has_stamp(space, step.name, (process, number, count - 1)):
            return LOST
        value, bytes_max = space.database(SLOT_TABLE_DB).get(step.name), UNWRITTEN_STEPS * staging.STEP_BYTES
        if space.config.cold_values and isinstance(value, paging.Paged) and value.resident_bytes >= bytes_max:
            return BUSY
    try:
        for effect in [*step.effects, StageValue(stamp_key(step.name), encode_value(wire_encode(step.stamp)))]:
            access.apply(effect)
    except Unreadable:
        access.rollback()
        return LOST
    return b""


def _leave(space: Keyspace, operation: Leave) -> Left:
    table, first, last = space.slot_table, operation.first, operation.last
    if table is None or not table.owns(operation.shard, first, last):
        return None
    slots = (first >> HASH_BITS, last >> HASH_BITS)
    if not any(
        goal.first <= slots[0] and slots[1] <= goal.last and goal.shard == operation.target for goal in table.goals
    ):
        return None
    copies = staging.outgoing(space).copies if operation.staged else []
    if [(copy.name, copy.stamp) for copy in copies] != operation.staged:
        return None
    by_name = {(copy.db, copy.key): copy for copy in copies}
    left, others = _small_keys(space, first, last, is_packed=not copies)
    for db, key in others:
        database, copy = space.by_id[db], by_name.get((db, key))
        if copy is None and not paging.exceeds_memory(database.stored(key)):
            left.append(PutValue(db, key, *content(space, db, key)))
        elif copy is not None and (rest := copy.last_step(database.stored(key), database.deadline(key))):
            left += rest
        else:
            return None
    return left + [effect for copy in copies for effect in staging.dropped(copy.name)]


def _small_keys(space: Keyspace, first: int, last: int, *, is_packed: bool) -> tuple[list[Effect], list[Name]]:
    """Returns the effects that put a run's small keys, if those go packed, and the names of the other keys."""
    effects: list[Effect] = []
    others: list[Name] = []
    for database in space.used():
        position = first
        while database.size and position <= last:
            found = blocks.cut(database, position, last, is_packed)
            effects += blocks.put_effects(database.id, blocks.capture(database, found, {}))
            others += [(database.id, key) for key in found.others]
            position = found.last + 1
    return effects, others


def content(space: Keyspace, db: int, key: bytes) -> tuple[bytes, int]:
    """A key's encoded value and its deadline; 0: none."""
    database = space.by_id[db]
    value = database.get(key)
    assert value is not None
    return encode_value(value), database.deadline(key)


def keys_in(space: Keyspace, first: int, last: int) -> Iterator[tuple[int, int, bytes]]:
    """Position, database and key of all in a run of positions, in order. Costs what is taken of it."""
    slot = first >> HASH_BITS
    while slot <= last >> HASH_BITS:
        slot = min((each.first_slot_used(slot) for each in space.used()), default=SLOT_COUNT)
        if slot > last >> HASH_BITS:
            return
        start = slot << HASH_BITS
        low, high = max(first - start, 0), min(last - start, HASH_MAX)
        used = [database for database in space.used() if database.slot_size(slot)]
        for hashed, db, key in merge(*[_keys_of_slot(database, slot, low, high) for database in used]):
            yield start | hashed, db, key
        slot += 1


def _keys_of_slot(database: Database, slot: int, low: int, high: int) -> Iterator[tuple[int, int, bytes]]:
    """Hash, database and key of those with a hash within limits, in order."""
    following = low
    while True:
        following, keys = database.scan_slot(slot, following, SCAN_KEYS)
        for hashed, key in sorted(zip(map(crc32, keys), keys)):
            if hashed > high:
                return
            yield hashed, database.id, key
        if not following:
            return


def _set_goals(access: Access, shard: int, goal: Goal | None) -> None:
    space, table = access.space, access.space.slot_table
    if table is None:
        return
    goals = list(table.goals) if goal is None else [*table.without_goals_in(goal.first, goal.last), goal]
    goals = [each for each in goals if each.shard not in (0, shard) and any(runs_left(space, shard, each))]
    if goals != list(table.goals):
        access.apply(PutSlotTable(table.with_goals(goals).encode()))


def _describe(space: Keyspace, operation: Describe) -> Described:
    table, shard = space.slot_table, operation.shard
    keys = space.key_count()
    if table is None:
        return Described(b"", keys, [])
    notes = staging.outgoing(space).notes() if table.goals else []
    return Described(table.encode(), keys, [_left(space, shard, goal) for goal in table.goals], notes)


def _left(space: Keyspace, shard: int, goal: Goal) -> tuple[int, int]:
    """How many slots and keys are still to go. A slot that has gone in part counts whole."""
    slots: set[int] = set()
    for first, last, _ in runs_left(space, shard, goal):
        slots.update(range(first >> HASH_BITS, (last >> HASH_BITS) + 1))
    return len(slots), sum(sum(map(each.slot_size, slots)) for each in space.used())


def runs_left(space: Keyspace, shard: int, goal: Goal) -> Iterator[Run]:
    """What is still to go."""
    table = space.slot_table
    if table is None:
        return iter(())
    first, last = goal.first << HASH_BITS, (goal.last + 1 << HASH_BITS) - 1
    return table.runs_of(shard, first, last)
