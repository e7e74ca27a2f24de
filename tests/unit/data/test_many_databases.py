"""What a keyspace holds and does for a database follows the keys in it."""

import tracemalloc
from random import Random

import pytest

from makoredis.base.ids import SLOT_COUNT
from makoredis.data.deadline_heap import DeadlineHeap
from makoredis.data.effects import Delete, ExchangeDatabases, FlushDatabase, SetDeadline, SetString, SwapDatabases
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.slot_array import DENSE_FROM
from makoredis.data.slots import slot_of


def test_a_database_with_one_key_is_small_and_counted():
    tracemalloc.start()
    try:
        space = Keyspace(500)
        unused = tracemalloc.get_traced_memory()[0]
        for database in space.by_id[1:]:
            database.put(b"key:%d" % database.id, b"value:%d" % database.id)
            database.note_use_now(b"key:%d" % database.id, 1000)
        counted = sum(space.counts())
        used = tracemalloc.get_traced_memory()[0] - unused
    finally:
        tracemalloc.stop()
    assert unused < 500 * 1000 and counted == pytest.approx(used, rel=0.25) and used < 500 * 1500


def test_a_keyspace_for_definitions_has_few_databases():
    space = Keyspace(30_000, has_keys=False).empty_like()
    assert (len(space.by_id), len(set(space.by_id)), len(space.distinct())) == (30_000, 16, 16)
    assert all(len(set(Keyspace(count).empty_like().by_id)) == count for count in (1, 16, 17))


def test_sums_do_not_visit_databases_that_have_not_changed(monkeypatch):
    space, visited = Keyspace(100), set()
    for database in space.by_id:
        database.put(b"key", b"value")
        database.set_deadline(b"key", 1000 + database.id)
    before = sum(space.counts())
    for name in ("counts", "next_due"):
        method = getattr(Database, name)
        monkeypatch.setattr(Database, name, lambda self, method=method: visited.add(self.id) or method(self))
    space.by_id[7].put(b"key", b"values")
    assert (sum(space.counts()), space.next_due(), visited) == (before + 1, 1000, {0, 7})


@pytest.mark.parametrize("seed", range(3))
def test_the_sums_follow_every_effect_and_undo(seed):
    rng, space, undos = Random(seed), Keyspace(5), []
    for _ in range(600):
        db, other, key = *rng.sample(range(5), 2), b"%d" % rng.randrange(3)
        effects = [SetString(db, key, bytes(rng.randrange(200)))] * 4
        if space.by_id[db].get(key) is not None:
            effects = [Delete(db, key), SetDeadline(db, key, rng.randrange(50))] * 4
        effects.append(rng.choice([FlushDatabase(db), ExchangeDatabases(db, other), SwapDatabases(db, other)]))
        if undos and rng.random() < 0.3:
            undos.pop().apply(space)
        else:
            undos.append(rng.choice(effects).apply(space))
        if rng.random() < 0.5:
            used = [database for database in space.by_id if database.size]
            assert space.used() == used and space.key_count() == sum(database.size for database in used)
            assert space.used_by_number() == [pair for pair in enumerate(space.databases) if pair[1].size]
            assert sum(space.counts()) == sum(sum(database.counts()) for database in used)
            deadlines = [deadline for database in used for _, deadline in database.deadlines()]
            assert not deadlines or space.next_due() <= min(deadlines)
            assert space.next_due() in [database.next_due() for database in used] + [None]


def test_slots_answer_the_same_while_they_are_few_and_many():
    rng, sparse, dense = Random(1), Database(1), Database(0)
    keys = [b"%d" % number for number in range(3 * DENSE_FROM // 2)] + [b"{tag}%d" % number for number in range(1100)]
    rng.shuffle(keys)
    for step, key in enumerate(keys + keys):
        for database in (sparse, dense):
            database.put(key, b"value") if step < len(keys) else database.remove(key)
        if step % 400 == 0:
            start, listed = rng.randrange(SLOT_COUNT), list(sparse.keys())
            assert listed == list(dense.keys()) and len(listed) == sparse.size
            assert sparse._slots.used_numbers() == sorted(set(map(slot_of, listed)))
            assert sparse.first_slot_used(start) == dense.first_slot_used(start)
            number, position = sparse._slots.locate(start % len(listed))
            slot = sparse.slot_keys(number)
            assert list(slot)[position] == listed[start % len(listed)]
    assert sparse.counts() == (0, 0) and sparse.first_slot_used(0) == SLOT_COUNT and not sparse._slots._slots


def test_the_heap_of_deadlines_is_in_order():
    rng, heap, model = Random(1), DeadlineHeap(), []
    for _ in range(3000):
        if model and rng.random() < 0.45:
            model.sort(reverse=True)
            assert (heap.deadline_at(0), heap.pop_first()) == model.pop()
        else:
            model.append((rng.randrange(30), b"%d" % rng.randrange(30)))
            heap.push(*model[-1])
        assert len(heap) == len(model)
