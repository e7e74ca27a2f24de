"""The count of a keyspace's memory is close to what the allocator reports, and follows every effect and undo."""

import gc
import json
from random import Random

import pytest

from makoredis.base.errors import TooLarge
from makoredis.base.record import wire_encode
from makoredis.commands.registry import load
from makoredis.commands.search.engine import count_indexes, engine_of
from makoredis.data.access import Access
from makoredis.data.effects import decode_effects
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import definitions
from tests.allocator import allocated_bytes
from tests.recount import check_counts

COMMANDS = load()
RNG = Random(1)


def run(space, *words):
    """Each argument is a new object, as if it had been parsed."""
    access = Access(space, RNG, 0, 1000)
    arguments = [bytes(memoryview(word)) if isinstance(word, bytes) else str(word).encode() for word in words[1:]]
    name = words[0] if words[0] in COMMANDS else f"{words[0]}|{arguments.pop(0).decode()}"
    COMMANDS[name].handler(access, *arguments)
    return access


def text(number, size):
    return (b"%d:" % number).ljust(size, b"x")


def mixed(number):
    return text(number, (4, 12, 30, 100, 2000 if number % 50 == 4 else 8)[number % 5])


def pairs(count, value=lambda number: text(number, 12)):
    return [word for number in range(count) for word in (f"field{number}", value(number))]


def scored(count, member=lambda number: text(number, 12)):
    return [word for number in range(count) for word in (number + 0.5, member(number))]


def document(count):
    rows = [{"id": 1000 + at, "name": f"item, {at}", "tags": ["ab", "cd"], "price": at / 7} for at in range(count)]
    return json.dumps(rows)


def pending(key, count):
    yield "XGROUP", "CREATE", key, "group", 0, "MKSTREAM"
    yield from [("XADD", key, "*", "field", text(at, 20)) for at in range(count)]
    yield "XREADGROUP", "GROUP", "group", "consumer", "STREAMS", key, ">"


SHAPES = {
    "short strings": (20_000, lambda key: [("SET", key, text(1, 8), "NX")]),
    "few strings": (2000, lambda key: [("SET", key, text(1, 100), "NX")]),
    "tagged strings": (8000, lambda key: [("SET", "{tag}" + key, text(1, 20), "NX")]),
    "expiring strings": (8000, lambda key: [("SET", key, text(1, 100), "NX", "EX", 10**9)]),
    "appended strings": (1000, lambda key: [("APPEND", key, text(1, 100))] * 5),
    "packed hashes": (3000, lambda key: [("HSET", key, *pairs(6))]),
    "hashes with a body": (20, lambda key: [("HSET", key, *pairs(6)), ("HSET", key, "body", text(1, 200_000))]),
    "medium hashes": (250, lambda key: [("HSET", key, *pairs(100))]),
    "large hashes": (1, lambda key: [("HSET", key, *pairs(15_000, mixed))]),
    "expiring fields": (200, lambda key: [("HSETEX", key, "EX", 10**9, "FIELDS", 20, *pairs(20))]),
    "short lists": (3000, lambda key: [("RPUSH", key, *map(mixed, range(4)))]),
    "large lists": (1, lambda key: [("RPUSH", key, *map(mixed, range(20_000)))]),
    "small sets": (1500, lambda key: [("SADD", key, *map(mixed, range(10, 18)))]),
    "integer sets": (500, lambda key: [("SADD", key, *range(1000, 1150))]),
    "large sets": (1, lambda key: [("SADD", key, *map(mixed, range(15_000)))]),
    "small sorted sets": (1000, lambda key: [("ZADD", key, *scored(10))]),
    "medium sorted sets": (250, lambda key: [("ZADD", key, *scored(100))]),
    "large sorted sets": (1, lambda key: [("ZADD", key, *scored(15_000, mixed))]),
    "short streams": (700, lambda key: [("XADD", key, "*", *pairs(2))] * 3),
    "large streams": (1, lambda key: [("XADD", key, "*", "field", mixed(at)) for at in range(10_000)]),
    "pending entries": (2, lambda key: pending(key, 2000)),
    "small documents": (1000, lambda key: [("JSON.SET", key, "$", document(2))]),
    "large documents": (2, lambda key: [("JSON.SET", key, "$", document(1500))]),
    "text documents": (200, lambda key: [("JSON.SET", key, "$", json.dumps({"body": 'a, "b": {c} ' * 500}))]),
    "number documents": (40, lambda key: [("JSON.SET", key, "$", json.dumps([at / 7 for at in range(700)]))]),
    "bloom filters": (1000, lambda key: [("BF.ADD", key, "item")]),
    "cuckoo filters": (700, lambda key: [("CF.ADD", key, "item")]),
    "sketches": (300, lambda key: [("CMS.INITBYDIM", key, 200, 4)]),
    "top-ks": (150, lambda key: [("TOPK.RESERVE", key, 20), ("TOPK.ADD", key, *map(mixed, range(5, 25)))]),
    "t-digests": (60, lambda key: [("TDIGEST.CREATE", key), ("TDIGEST.ADD", key, *range(400))]),
    "time series": (20, lambda key: [("TS.ADD", key, at + 1, 1.5) for at in range(1000)]),
    "vector sets": (2, lambda key: [("VADD", key, "VALUES", 32, *range(32), mixed(at)) for at in range(1000)]),
    "suggestions": (
        2,
        lambda key: [*[("FT.SUGADD", key, text(at, 20), 1) for at in range(2000)], ("FT.SUGGET", key, "1")],
    ),
}


def allocated_by(work):
    gc.collect()
    before = allocated_bytes()
    work()
    gc.collect()
    return allocated_bytes() - before


def fill(space, shape, count):
    for number in range(count):
        for words in SHAPES[shape][1](f"key:{number}"):
            run(space, *words)


@pytest.mark.sample(11)
@pytest.mark.parametrize("shape", SHAPES)
def test_the_count_is_within_a_fifth_of_real_memory(shape):
    fill(Keyspace(1), shape, 1 if SHAPES[shape][0] > 1 else 0)  # loads code and fills caches
    space = Keyspace(1)
    space.by_id[0].put(b"first", b"")  # makes the list of slots, which every server has
    real = allocated_by(lambda: fill(space, shape, SHAPES[shape][0]))
    print(f"{shape}: {sum(space.counts()) / real:.2f} of {real:,}")
    assert sum(space.counts()) == pytest.approx(real, rel=0.2)
    check_counts(space)
    access, database = Access(space, RNG, 0, 1000), space.by_id[0]
    usage = sum(COMMANDS["MEMORY|USAGE"].handler(access, key) for key in list(database.keys()))
    assert 0 <= sum(space.counts()) - usage <= 25 * database.size + 184 * len(list(database.used_slots()))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        (["TAG"], lambda number: f"tag{number}"),
        (["TAG"], lambda number: f"tag{number % 10}"),
        (["NUMERIC"], str),
        (["TEXT"], lambda number: " ".join(f"word{RNG.randrange(3000)}" for _ in range(20))),
        (["VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 64, "DISTANCE_METRIC", "L2"], lambda number: bytes(256)),
    ],
    ids=["unique tags", "shared tags", "numbers", "texts", "vectors"],
)
def test_indexes_count_and_deleted_keys_free_their_share_at_once(field, value):
    def indexed(count):
        space = Keyspace(1)
        for number in range(count):
            run(space, "HSET", number, "field", value(number))
        run(space, "FT.CREATE", "index", "SCHEMA", "field", *field)
        before, (definition,) = sum(space.counts()), definitions(space.catalog)
        real = allocated_by(lambda: engine_of(space).index(Access(space, RNG), definition))
        count_indexes(space)
        return space, before, real

    indexed(10)
    space, before, real = indexed(6000)
    total = sum(space.counts())
    print(f"{field}: {(total - before) / real:.2f} of {real:,}")
    assert total == pytest.approx(before + real, rel=0.2) and total - before > real / 2
    run(space, "DEL", *range(3000))
    assert sum(space.counts()) == pytest.approx(total / 2, rel=0.1)


def test_an_upgrade_from_0_4_does_not_raise_the_count():
    """Restarted with these keys, 0.4.0 counted 31,003,830 bytes, of which 1 MiB is the empty server."""
    database = Keyspace(1).by_id[0]
    for number in range(47_000):
        database.put(b"key:%d" % number, bytes(450))
    assert 29e6 < sum(database.counts()) < 31_003_830 - (1 << 20)


CHANGES = [
    "APPEND s 1234", "SETRANGE s 100 x", "SETBIT s 2000 1", "PFADD p a b c", "PFADD p d", "RENAME s t", "COPY t s",
    "BF.RESERVE b 0.01 2", "BF.MADD b 1 2 3 4 5 6 7", "CF.RESERVE c 4", "CF.INSERT c ITEMS 1 2 3 4 5 6 7 8 9",
    "CF.DEL c 1", "TOPK.RESERVE k 2", "TOPK.ADD k first second third third", "TDIGEST.CREATE d", "TDIGEST.ADD d 1 2 3",
    "VADD v VALUES 2 1 2 one", "VADD v VALUES 2 1 3 other", 'VSETATTR v one {"a":1}', "VREM v one", "FT.SUGADD g a 1",
    "FT.SUGADD g bc 1 PAYLOAD xyz", "FT.SUGADD g bc 2 PAYLOAD x", "FT.SUGDEL g bc", "TS.ADD z 1 1", "TS.ADD z 2 1",
    "TS.ALTER z LABELS a b", "TS.DEL z 0 1", "CMS.INITBYDIM m 9 2", "CMS.INCRBY m a 1", "SWAPDB 0 1", "SET s 1 EX 5",
    "SWAPDB 0 1", "MOVE v 1", "FLUSHDB",
]  # fmt: skip


def test_effects_and_undos_keep_the_count_and_replicas_agree():
    """The differential tests do the same for the types of Redis itself, on random commands."""
    space, replica, history = Keyspace(2), Keyspace(2), []
    for line in CHANGES:
        before = space.counts()
        access = run(space, *line.split())
        history.append((before, access))
        for effect in decode_effects(wire_encode(access.effects)):
            effect.apply(replica)
        check_counts(space)
        assert access.effects and replica.counts() == space.counts(), line
    for before, access in reversed(history):
        access.rollback()
        assert space.counts() == before


@pytest.mark.parametrize(
    ("grow", "shrink"),
    [
        ("HSET key {} x", "HDEL key 0"),
        ("SADD key {}", "SREM key 0"),
        ("ZADD key 1 {}", "ZPOPMIN key"),
        ("APPEND key {}", "SETRANGE key 0 x"),
        ('JSON.MERGE key $ {{"{}":1}}', "JSON.DEL key $.0"),
    ],
)
def test_a_value_stops_growing_at_its_limit_and_can_always_shrink(grow, shrink):
    space = Keyspace(1)
    space.config.value_bytes_max = 3000
    with pytest.raises(TooLarge, match="split the value"):
        for number in range(2000):
            run(space, *grow.format(number).split())
    space.config.value_bytes_max = 100
    assert number > 10 and run(space, *shrink.split()).effects and run(space, "EXPIRE", "key", 100).effects
    assert run(space, "RENAME", "key", "other").effects and run(space, "RPUSH", "list", bytes(5000)).effects
