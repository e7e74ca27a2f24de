"""The count of a value is within a quarter of what the allocator reports, whatever commands have built it."""

import gc
import json
import sys
import tracemalloc
from base64 import b64encode
from random import Random

import pytest
from msgspec.json import decode

from makoredis.base.record import wire_encode
from makoredis.data.effects import decode_effects
from makoredis.data.keyspace import Keyspace
from tests.recount import check_counts
from tests.unit.data.test_counts import run

ELEMENTS = {
    "tiny": lambda rng: str(rng.randrange(10)),
    "ids": lambda rng: str(rng.randrange(10 ** rng.randrange(3, 19))),
    "text": lambda rng: "x" * rng.choice([3, 20, 70, 300]),
    "emoji": lambda rng: "x" * rng.choice([3, 300]) + rng.choice("é€😀"),
}
LONG = "y" * 3000
OTHER_NAMES = json.dumps(dict.fromkeys(f"other{at}" for at in range(3000)))


def batches(items, size=40):
    return [items[at : at + size] for at in range(0, len(items), size)]


def with_members(add, remove, words):
    """Returns the history of a type that is filled by name, gets one long element, and loses all but `kept`."""

    def history(rng, element, grown, kept):
        names = [f"{at}{element(rng)}" for at in range(grown)]
        for some in batches([*names, LONG]):
            yield add, *(word for name in some for word in words(rng, name, element))
        for some in batches([LONG, *rng.sample(names, grown - kept)]):
            yield remove, *some

    return history


def list_history(rng, element, grown, kept):
    for some in batches([element(rng) if rng.random() < kept / grown else "gone" for _ in range(grown)]):
        yield rng.choice(["LPUSH", "RPUSH"]), *some, LONG
    yield "LREM", 0, LONG
    yield "RPUSH", element(rng), element(rng)
    for _ in range(min(grown, 20)):
        yield "LREM", rng.choice([-1, 1]), "gone"
    yield "LREM", 0, "gone"
    yield ("LPOP",)


def string_history(rng, element, grown, kept):
    for some in batches([element(rng) for _ in range(kept)], 5):
        yield "APPEND", "".join(some)


def json_value(rng, element):
    text = element(rng)
    return int(text) if text.isdigit() else text


def array_history(rng, element, grown, kept):
    yield "JSON.SET", "$", "[]"
    for some in batches([json.dumps(json_value(rng, element)) for _ in range(grown)]):
        yield "JSON.ARRAPPEND", "$", *some
    yield "JSON.ARRTRIM", "$", grown - kept, -1


def object_history(rng, element, grown, kept):
    yield "JSON.SET", "$", json.dumps({f"name{at}": json_value(rng, element) for at in range(grown)})
    yield "JSON.MERGE", "$", json.dumps({f"name{at}": None for at in range(kept, grown)})


NAMES = {
    "numbers": lambda rng, at: str(rng.randrange(10**6)),
    "prefixed ids": lambda rng, at: f"user:{rng.randrange(10**9)}",
    "hex ids": lambda rng, at: rng.randbytes(rng.choice([4, 12, 18])).hex(),
    "tokens": lambda rng, at: b64encode(rng.randbytes(15)).decode(),
    "addresses": lambda rng, at: "".join(rng.choices("abcdefgh", k=8)) + "@example.com",
    "long names": lambda rng, at: f"{'long' * 9}{at}",
    "Cyrillic names": lambda rng, at: f"имя{at}",
    "shared names": lambda rng, at: f"name{at}",
    "shared dates": lambda rng, at: f"2024-01-{at:02}",
}


def with_names(name):
    """Returns the history of an object that gets half of its members one by one."""

    def history(rng, element, grown, kept):
        names = [name(rng, at) for at in range(grown)]
        yield "JSON.SET", "$", json.dumps({each: json_value(rng, element) for each in names[::2]})
        yield from [("JSON.MERGE", "$", json.dumps({each: json_value(rng, element)})) for each in names[1::2]]
        yield "JSON.MERGE", "$", json.dumps(dict.fromkeys(names[kept:]))

    return history


def stream_history(rng, element, grown, kept):
    yield "XGROUP", "CREATE", None, "group", 0, "MKSTREAM"
    for at in range(grown):
        yield "XADD", at + 1, "field", element(rng)
    yield "XREADGROUP", "GROUP", "group", "consumer", "STREAMS", None, ">"
    for some in batches(rng.sample(range(1, grown + 1), grown - kept)):
        yield "XACK", "group", *some
        if grown % 3:
            yield "XDEL", *some


def series_history(rng, element, grown, kept):
    for at in range(grown):
        yield "TS.ADD", at + 1, rng.random()
    yield "TS.DEL", 0, grown - kept


def vectors_history(rng, element, grown, kept):
    names = [f"{at}{element(rng)}" for at in range(grown)]
    yield from [("VADD", "VALUES", 8, *range(8), name) for name in names]
    yield from [("VREM", name) for name in names[kept:]]


def suggestions_history(rng, element, grown, kept):
    names = [f"{at}{element(rng)}"[:90] for at in range(grown)]
    yield from [("FT.SUGADD", name, 1) for name in names]
    yield from [("FT.SUGDEL", name) for name in names[kept:]]
    yield "FT.SUGGET", "1"


def with_items(add, *first):
    def history(rng, element, grown, kept):
        yield from first
        for some in batches([f"{at}{element(rng)}" for at in range(grown)]):
            yield *add, *some

    return history


def digest_history(rng, element, grown, kept):
    yield ("TDIGEST.CREATE",)
    for some in batches([rng.random() for _ in range(grown)]):
        yield "TDIGEST.ADD", *some


COLLECTIONS = {
    "hash": with_members("HSET", "HDEL", lambda rng, name, element: (name, element(rng))),
    "set": with_members("SADD", "SREM", lambda rng, name, element: (name,)),
    "sorted set": with_members("ZADD", "ZREM", lambda rng, name, element: (rng.choice([1, rng.random()]), name)),
    "list": list_history,
    "array": array_history,
    "object": object_history,
}
OTHERS = {
    "string": string_history,
    "stream": stream_history,
    "time series": series_history,
    "vector set": vectors_history,
    "suggestions": suggestions_history,
    "bloom filter": with_items(["BF.MADD"]),
    "cuckoo filter": with_items(["CF.INSERT", "ITEMS"]),
    "top-k": with_items(["TOPK.ADD"], ("TOPK.RESERVE", 10)),
    "hyperloglog": with_items(["PFADD"]),
    "t-digest": digest_history,
}
SIZES = {"small": (12, 16, 4), "medium": (2, 250, 30), "large": (1, 2400, 1200)}
"""The number of keys, and about how many elements each has at its largest and at the end."""


def allocated_by(work):
    """Returns the size of the blocks that stay allocated. The heap's own figure is too noisy for so few."""
    gc.collect()  # empties the free lists, whose blocks would not be traced
    tracemalloc.start()
    try:
        work()
        decode(OTHER_NAMES)  # the decoder's cache of fixed size would keep the names of deleted members
        gc.collect()
        sys._clear_internal_caches()
        traces = tracemalloc.take_snapshot().traces
        return sum(-(-trace.size // 16) * 16 for trace in traces if trace.traceback[0].filename != __file__)
    finally:
        tracemalloc.stop()


def play(space, history, rng, elements, keys, grown, kept):
    for number in range(keys * 10 if history is OTHERS["hyperloglog"] else keys):  # struct caches 2 KB of formats
        factor = rng.uniform(1, 1.5)
        for name, *words in history(rng, ELEMENTS[elements], int(grown * factor), int(kept * rng.uniform(1, 2))):
            key = f"key:{number}"
            run(space, name, *([key if word is None else word for word in words] if None in words else [key, *words]))


@pytest.mark.sample(6)
@pytest.mark.parametrize(
    ("kind", "size", "elements"),
    [
        *((kind, "small", elements) for kind in COLLECTIONS for elements in ELEMENTS),
        *((kind, "medium", "ids") for kind in COLLECTIONS if kind != "object"),  # two records share too few names
        *((kind, "large", elements) for kind in COLLECTIONS for elements in ("tiny", "emoji")),
        *((kind, size, elements) for kind in OTHERS for size, elements in (("small", "emoji"), ("medium", "tiny"))),
    ],
)
def test_the_count_is_within_a_quarter_after_growing_and_shrinking(kind, size, elements):
    check_history((COLLECTIONS | OTHERS)[kind], f"{kind} {size} {elements}", elements, SIZES[size])


@pytest.mark.sample(7)
@pytest.mark.parametrize(
    ("names", "sizes"),
    [
        *((names, sizes) for names in NAMES for sizes in ((20, 6, 3), (20, 24, 12))),
        *(("prefixed ids", sizes) for sizes in ((3, 130, 60), (2, 260, 130), (1, 600, 250))),
    ],
    ids=str,
)
def test_the_count_of_objects_is_within_a_quarter_with_unique_and_shared_names(names, sizes):
    check_history(with_names(NAMES[names]), f"{names} {sizes}", "tiny", sizes)


def test_a_replica_shares_the_names_that_paths_have_added():
    space, replica = Keyspace(1), Keyspace(1)
    for key in "ab":
        effects = run(space, "JSON.SET", key, "$", "{}").effects + run(space, "JSON.SET", key, "$.name", 1).effects
        for effect in decode_effects(wire_encode(effects)):
            effect.apply(replica)
    [first], [second] = (replica.by_id[0].get(key).root for key in (b"a", b"b"))
    assert first is second


def check_history(history, seed, elements, sizes):
    rng = Random(seed)
    play(Keyspace(1), history, rng, elements, 1, 50, 3)  # loads code and fills caches
    space = Keyspace(1)
    run(space, "SET", "first", "value")
    before = sum(space.counts())
    real = allocated_by(lambda: play(space, history, rng, elements, *sizes))
    print(f"{seed}: {(sum(space.counts()) - before) / real:.2f} of {real:,}")
    assert sum(space.counts()) - before == pytest.approx(real, abs=real / 4 + 256)  # the database's own tables grow
    check_counts(space)
