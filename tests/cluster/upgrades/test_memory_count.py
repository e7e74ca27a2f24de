"""An upgrade raises the count for `maxmemory` by at most a tenth, unless the release counted too little."""

import json
import pickle

import pytest

from tests.cluster.processes import ROOT
from tests.cluster.release import FIFTH_RELEASE, SIXTH_RELEASE, UpgradableCluster, extract_release, run_python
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
TOO_LOW_IN_0_5 = {"emoji documents", "id documents"}

# This runs in a tree, and prints the count of each shape. 0.4.0 took the allocator's figure.
COUNT = """
import gc, json, pickle, random, sys
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.server.memory.meter import MemoryMeter

commands, meter, rng = load(), MemoryMeter(), random.Random(1)

def used(space):
    gc.collect()
    return sum(space.counts()) if hasattr(space, "counts") else meter.used()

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
gc.freeze()
print(json.dumps({shape: count(requests) for shape, requests in shapes.items()}))
"""


def acknowledgements(key, count):
    yield "XACK", key, "group", *(f"1000-{at}" for at in range(count))


def sources_of(commit, tmp_path_factory):
    return extract_release(tmp_path_factory.getbasetemp() / f"release-{commit[:8]}", commit)


@pytest.mark.release
def test_no_type_counts_a_tenth_more_than_in_a_release(tmp_path, tmp_path_factory):
    requests = {
        shape: [words for at in range(count) for words in make(f"key:{at}")] for shape, (count, make) in SHAPES.items()
    }
    (tmp_path / "requests").write_bytes(pickle.dumps(requests))
    trees = ROOT, sources_of(FIFTH_RELEASE, tmp_path_factory), sources_of(SIXTH_RELEASE, tmp_path_factory)
    now, in_0_4, in_0_5 = (json.loads(run_python(tree, "-c", COUNT, tmp_path / "requests")) for tree in trees)
    for shape, count in now.items():
        print(f"{shape}: {count / in_0_4[shape]:.2f} of 0.4.0, {count / in_0_5[shape]:.2f} of 0.5.0")
    assert {shape for shape in now if now[shape] > 1.1 * in_0_4[shape]} == set()
    assert {shape for shape in now if now[shape] > 1.1 * in_0_5[shape]} == TOO_LOW_IN_0_5


@pytest.mark.long
def test_small_numbers_that_fitted_in_0_4_still_fit(tmp_path, tmp_path_factory):
    cluster = UpgradableCluster(tmp_path, 1, parameters={"maxmemory": "20mb"}, disk_ballast_bytes=0)

    def counted(client):
        memory = client.info("memory")
        return memory["used_memory"] - memory["mem_not_counted_for_evict"]

    with cluster.use(sources_of(FIFTH_RELEASE, tmp_path_factory)).start(), cluster.leader().client() as client:
        for at in range(600):
            client.rpush(f"list:{at}", *[7] * 1000)
            client.execute_command("JSON.SET", f"array:{at}", "$", json.dumps([7] * 1000))
        assert client.save()
        before = counted(client)
    with cluster.use(None).start(), cluster.leader().client() as client:
        assert client.dbsize() == 1200 and client.set("key", "value")
        print(f"{before:,} bytes before, {counted(client):,} after")
        assert counted(client) <= 1.1 * before
