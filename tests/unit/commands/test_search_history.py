"""An index's memory and its replies follow the data, whatever the order and the number of the writes."""

import gc
import struct
import tracemalloc
from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.commands.search.engine import engine_of
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import definitions

SCHEMA = "SCHEMA body TEXT price NUMERIC kind TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
ZERO = struct.pack("<f", 0)


class Replica:
    def __init__(self, create=f"FT.CREATE i {SCHEMA}", *, has_peers=False):
        self.space = Keyspace(1, DataConfig(has_peers=has_peers))
        self(create)
        self.work()

    def __call__(self, line, *more):
        name, *arguments = line.split()
        access = Access(self.space, Random(1), now_ms=1)
        reply = load()[name].handler(access, *map(str.encode, arguments), *more)
        if self.space.changes is not None:
            self.space.changes.note(access.effects)
        return reply

    def work(self):
        """Runs the background job, and returns the index."""
        engine, wanted = engine_of(self.space), list(definitions(self.space.catalog))
        while engine.work(Access(self.space, Random(1)), wanted, 100):
            pass
        return engine.indexes()[0]


def article(seed):
    rng = Random(seed)
    return b" ".join(b"w%d" % rng.randrange(300) for _ in range(10_000))


def with_articles():
    replica = Replica()
    for number in range(10):
        replica(f"HSET a{number} body", article(number))
    replica("FT.SEARCH i w1")
    return replica


def test_a_write_outside_the_index_leaves_it_as_it_is():
    replica = with_articles()
    before = replica.work().memory_bytes()
    for count in range(100):
        replica(f"HINCRBY a{count % 10} views 1")
        assert (replica.work().size, replica.work().memory_bytes()) == (10, before)


def test_so_does_one_outside_the_paths_of_a_json_index_and_no_other():
    replica = Replica("FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC")
    replica("JSON.SET d $", b'{"n": -1, "views": 0}')
    replica.work()
    replica("JSON.NUMINCRBY d $.views 1")
    assert replica.work().size == 1
    replica("JSON.SET d $.n -2")
    assert replica("FT.SEARCH i", b"@n:[-2 -2]", b"NOCONTENT") == [1, b"d"]


def test_an_index_counts_what_it_holds_and_frees_the_dead_by_size():
    replica, texts = with_articles(), [article(seed) for seed in range(10, 13)]
    first = replica.work().memory_bytes()
    replica.work()._move_together()  # numpy imports modules at its first use
    tracemalloc.start()
    try:
        for count in range(40):
            replica(f"HSET a{count % 10} body", texts[count % 3])
            replica("FT.SEARCH i w1 NOCONTENT")
            assert replica.work().memory_bytes() < 1.7 * first
        gc.collect()
        assert 0.7 < tracemalloc.get_traced_memory()[0] / replica.work().memory_bytes() < 1.3
    finally:
        tracemalloc.stop()
    replica("DEL", *[b"a%d" % number for number in range(9)])
    assert replica.work().memory_bytes() < first / 3
    replica("DEL a9")
    assert replica.work().memory_bytes() == 0


def write(replica, number):
    body = "red " * (1 + number % 2) + ("shoe" if number % 3 else "blue shoe") + " rare" * (number % 400 == 7)
    line = f"HSET p:{number} price {number % 5} kind k{number % 4} body"
    replica(line, body.encode(), b"v", struct.pack("<f", number % 7))


@pytest.fixture(scope="module")
def replicas():
    """One without peers that got the documents in the order of their numbers, and two with other histories."""
    made = [Replica(), Replica(has_peers=True), Replica(has_peers=True)]
    for seed, replica in enumerate(made):
        for number in Random(seed).sample(range(1200), 1200) if seed else range(1200):
            write(replica, number)
        replica.work()
    for number in Random(3).choices(range(1200), k=900):
        made[2](f"DEL p:{number}")
        made[2].work()
        write(made[2], number)
    return made


@pytest.mark.parametrize(
    "words",
    [
        "FT.SEARCH i * SORTBY price LIMIT 230 20",
        "FT.SEARCH i * SORTBY price DESC LIMIT 230 20 WITHSCORES",
        "FT.SEARCH i * SORTBY kind LIMIT 290 20",
        "FT.SEARCH i * LIMIT 100 20 DIALECT 4",
        "FT.SEARCH i rare",
        "FT.SEARCH i red+shoe WITHSCORES LIMIT 390 30",
        "FT.SEARCH i red+(sho*|@price:[1+2])+~blue WITHSCORES SCORER TFIDF LIMIT 0 300",
        'FT.SEARCH i "red+shoe"+@kind:{k1|k2} WITHSCORES SCORER BM25 LIMIT 0 300 DIALECT 2',
        "FT.SEARCH i *=>[KNN+200+@v+$v] PARAMS 2 v ZERO LIMIT 160 40 DIALECT 2",
        "FT.AGGREGATE i * LOAD 1 __key LIMIT 100 10",
        "FT.AGGREGATE i shoe LOAD 2 __key @price SORTBY 2 @price DESC LIMIT 230 20",
        "FT.AGGREGATE i * LOAD 1 __key GROUPBY 1 @kind REDUCE FIRST_VALUE 1 @__key",
        "FT.HYBRID i SEARCH red VSIM @v $v PARAMS 2 v ZERO",
    ],
)
def test_replicas_break_ties_alike(replicas, words):
    arguments = [ZERO if word == "ZERO" else word.replace("+", " ").encode() for word in words.split()[1:]]
    alone, *others = [repr(replica(words.split()[0], *arguments)) for replica in replicas]
    assert "p:" in alone and others == [alone, alone]
