"""An upgrade raises the count for `maxmemory` by at most a tenth."""

import json
import pickle

import pytest

from tests.cluster.processes import ROOT
from tests.cluster.release import LAST_RELEASE, run_python
from tests.cluster.upgrades.test_release import sources_of
from tests.unit.data import test_counts


def documents(count, value):
    return count, lambda key: [("JSON.SET", key, "$", json.dumps(value))]


SHAPES = test_counts.SHAPES | {
    "digit lists": (100, lambda key: [("RPUSH", key, *[7] * 1000)]),
    "id hashes": (30, lambda key: [("HSET", key, *range(10**6, 10**6 + 600))]),
    "shrunk hashes": (300, lambda key: [("HSET", key, *test_counts.pairs(30), "a", "x" * 3000), ("HDEL", key, "a")]),
    "acknowledged entries": (4, lambda key: [*test_counts.pending(key, 1000), *acknowledgements(key, 990)]),
    "hyperloglogs": (1000, lambda key: [("PFADD", key, *range(5))]),
    "digit arrays": documents(100, [7] * 1000),
    "scalar documents": documents(3000, 1000),
    "tiny records": documents(2000, {"name": "text"}),
    "wide records": documents(100, {f"field{at}": 1000 + at for at in range(128)}),
    "doubled records": documents(100, {f"f{at}": 1000 + at for at in range(86)}),
    "word arrays": documents(100, ["x" * (at % 40) for at in range(200)]),
    "flag records": documents(500, {f"flag{at}": True for at in range(20)}),
    "dated records": documents(500, {f"2024-01-{at:02}": at / 7 for at in range(1, 31)}),
    "emoji documents": documents(300, {"text": "x" * 1000 + "😀"}),
    "id documents": (500, lambda key: [("JSON.SET", key, "$", json.dumps({f"{key}:{at:03}": 1 for at in range(20)}))]),
}

# This runs in a tree, and prints the count of each shape.
COUNT = """
import json, pickle, random, sys
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace

commands, rng = load(), random.Random(1)

def used(space):
    return sum(space.counts())

def count(requests):
    space = Keyspace(1)
    space.by_id[0].put(b"first", b"")
    before = used(space)
    for name, *words in requests:
        name = name if name in commands else f"{name}|{words.pop(0)}"
        words = [(b" " + (word if isinstance(word, bytes) else str(word).encode()))[1:] for word in words]
        commands[name].handler(Access(space, rng, 0, 1000), *words)
    return used(space) - before

shapes = pickle.load(open(sys.argv[1], "rb"))
print(json.dumps({shape: count(requests) for shape, requests in shapes.items()}))
"""


def acknowledgements(key, count):
    yield "XACK", key, "group", *(f"1000-{at}" for at in range(count))


@pytest.mark.release
def test_no_type_counts_a_tenth_more_than_in_the_last_release(tmp_path, tmp_path_factory):
    requests = {
        shape: [words for at in range(count) for words in make(f"key:{at}")] for shape, (count, make) in SHAPES.items()
    }
    (tmp_path / "requests").write_bytes(pickle.dumps(requests))
    trees = ROOT, sources_of(LAST_RELEASE, tmp_path_factory)
    now, before = (json.loads(run_python(tree, "-c", COUNT, tmp_path / "requests")) for tree in trees)
    assert {shape for shape in now if now[shape] > 1.1 * before[shape]} == set()
