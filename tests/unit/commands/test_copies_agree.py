"""A rollback leaves a document as its replicas have it, and a standby takes every filter of its source."""

from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.json_text import encode
from makoredis.data.keyspace import Keyspace

COMMANDS = load()


def run(access, line, *more):
    name, *words = line.encode().split()
    return COMMANDS[name.decode()].handler(access, *words, *more)


@pytest.mark.parametrize("size", [120, 128, 129, 135, 400])
def test_a_rollback_restores_the_order_of_members(size):
    space, rng = Keyspace(1, DataConfig()), Random(size)
    text = encode({"o": {f"m{at}": at for at in range(size)}})
    run(Access(space, rng), "JSON.SET k $", text)
    for _ in range(40):
        access = Access(space, rng)
        for _ in range(rng.randint(1, 4)):
            names = [f"m{at}" for at in rng.sample(range(size), rng.choice([1, 2, 30]))]
            if rng.random() < 0.5:
                run(access, "JSON.DEL k", b"$.o" + encode(names))
            else:
                patch = {f"n{at}": at for at in range(rng.choice([0, 20]))}
                patch |= {name: rng.choice([None, None, 1]) for name in names}
                run(access, "JSON.MERGE k $", encode({"o": patch}))
        access.rollback()
        assert run(access, "JSON.GET k") == text


@pytest.mark.parametrize("kind", ["BF", "CF"])
def test_a_standby_creates_and_grows_tables_above_maxmemory(kind):
    access = Access(Keyspace(1, DataConfig(maxmemory_bytes=100_000, is_standby=True)), Random(1))
    run(access, "CMS.INITBYDIM sketch 100000 2")
    run(access, f"{kind}.RESERVE k {'0.01' if kind == 'BF' else ''} 8 EXPANSION 32768")
    run(access, f"{kind}.INSERT k ITEMS", *[b"%d" % number for number in range(50)])
    assert access.get(b"k").byte_count > 100_000


def test_a_standby_ignores_its_own_limit_on_sub_filters():
    access = Access(Keyspace(1, DataConfig(is_standby=True)), Random(1))
    run(access, "CF.RESERVE k 4")
    for _ in range(2):
        assert run(access, "CF.INSERT k ITEMS", *[b"%d" % number for number in range(200)]) == [1] * 200


@pytest.mark.parametrize("size", [130, 200])
def test_a_rollback_restores_the_order_after_earlier_changes(size):
    space, replica, rng = Keyspace(1, DataConfig()), Keyspace(1, DataConfig()), Random(size)
    for each in (space, replica):
        run(Access(each, rng), "JSON.SET k $", encode({f"m{at}": at for at in range(size)}))
    for _ in range(150):
        access = Access(space, rng)
        for _ in range(rng.randint(1, 4)):
            name, other = (f"m{rng.randrange(size + 10)}" for _ in range(2))
            lines = [f"JSON.DEL k $.{name}", f'JSON.MERGE k $ {{"{name}":null,"{other}":1}}']
            run(access, rng.choice([*lines, *[f"JSON.SET k $.{name} 2"] * 3]))
        if rng.random() < 0.2:
            access.rollback()
        for effect in access.effects:
            effect.apply(replica)
        assert run(access, "JSON.GET k") == run(Access(replica, rng), "JSON.GET k")
