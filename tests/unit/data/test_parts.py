"""The parts of a large collection show the moment of `freeze`, whatever is done to it or rolled back meanwhile."""

from contextlib import suppress
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.cluster.directory.journal_copy import JournalCopy
from makoredis.data import parts
from makoredis.data.access import Access
from makoredis.data.digest import key_terms, total
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.replica.journal import Journals
from tests.unit.cluster.test_large_collections import FILL, change
from tests.unit.cluster.world import COMMANDS

LENGTH = 2500


def run(access, request):
    name, *arguments = request.encode().split()
    with suppress(ClientError):
        COMMANDS[name.decode()].handler(access, *arguments)


@pytest.mark.parametrize("kind", FILL)
def test_parts_are_of_one_moment(kind, monkeypatch):
    monkeypatch.setattr(parts, "PART_BYTES", 2000)
    rng, key = Random(7), kind.encode()
    access = Access(Keyspace(1), rng, now_ms=1_000_000)
    for at in range(LENGTH):
        run(access, FILL[kind](at))
    for _ in range(12):
        access.effects, access.undo = [], []
        for _ in range(40):
            run(access, change(rng, kind, kind, LENGTH))
        value = access.database.get(key)
        expected, frozen, copy = encode_value(value), parts.freeze(value), Keyspace(1)
        copy.by_id[0].put(key, parts.load_first(next(frozen)))
        while True:
            if rng.random() < 0.5:
                access.rollback()
            for _ in range(rng.choice([0, 1, 20])):
                run(access, change(rng, kind, kind, LENGTH))
            if (part := next(frozen, None)) is None:
                break
            parts.load_next(copy, 0, key, part)
        assert encode_value(copy.by_id[0].get(key)) == expected


def test_a_view_that_is_dropped_is_released():
    access = Access(Keyspace(1), Random(1))
    run(access, "SADD set " + " ".join(map(str, range(LENGTH))))
    value = access.database.get(b"set")
    frozen = parts.freeze(value)
    assert value.frozen is not None
    del frozen
    assert value.frozen is None


def filled(kind):
    access = Access(Keyspace(1), Random(7), now_ms=1_000_000)
    for at in range(LENGTH):
        run(access, FILL[kind](at))
    return access


@pytest.mark.sample(5)
@pytest.mark.parametrize("kind", FILL)
@pytest.mark.parametrize("order", [(0, 1, 2), (1, 2, 0), (2, 0, 1)])
def test_views_of_several_moments_do_not_disturb_each_other(kind, order):
    access, key, views = filled(kind), kind.encode(), []
    for _ in order:
        value = access.database.get(key)
        digest = total(key_terms(access.space, 0, key))
        views.append((encode_value(value), parts.freeze(value), digest, key_terms(access.space, 0, key)))
        for _ in range(30):
            run(access, change(access.rng, kind, kind, LENGTH))
    for expected, frozen, digest, terms in map(views.__getitem__, order):
        assert encode_value(parts.load_all(key, frozen)) == expected and total(terms) == digest
        for _ in range(30):
            run(access, change(access.rng, kind, kind, LENGTH))


@pytest.mark.parametrize("kind", FILL)
def test_a_staged_copy_follows_its_source_and_each_step_can_be_undone(kind):
    access, key, journals, target = filled(kind), kind.encode(), Journals(), Keyspace(1)
    copy = JournalCopy(0, key, type(access.database.get(key)), b"1:0", 1, 1)
    copy.begin(access.database.get(key), journals)

    def staged():
        value = target.database(SLOT_TABLE_DB).get(b"1:0")
        return None if value is None else total(key_terms_of(value))

    def write():
        access.effects = []
        for _ in range(10):
            run(access, change(access.rng, kind, kind, LENGTH))
        journals.note([each for each in access.effects if each.key == key], 1)

    while not copy.is_nearly_done():
        write()
        copy.make_step()
        before, undos = staged(), [effect.apply(target) for effect in copy.unconfirmed]
        for undo in reversed(undos):
            undo.apply(target)
        assert staged() == before
        for effect in copy.unconfirmed:
            effect.apply(target)
        copy.unconfirmed = []
    write()
    for effect in copy.last_step(access.database.get(key), 0):
        effect.apply(target)
    assert copy.stamp[2] > 2
    assert encode_value(target.by_id[0].get(key)) == encode_value(access.database.get(key))


def key_terms_of(value):
    space = Keyspace(1)
    space.by_id[0].put(b"key", value)
    return key_terms(space, 0, b"key")
