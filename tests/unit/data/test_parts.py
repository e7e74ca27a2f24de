"""The parts of a large collection show the moment of `freeze`, whatever is done to it or rolled back meanwhile."""

from contextlib import suppress
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.data import parts
from makoredis.data.access import Access
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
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
    run(access, "RPUSH list " + "e " * LENGTH)
    value = access.database.get(b"list")
    frozen = parts.freeze(value)
    assert value.frozen is not None
    del frozen
    assert value.frozen is None
