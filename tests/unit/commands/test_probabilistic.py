"""Filters and sketches: their effects and inverses, and what comes from strangers."""

from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from makoredis.commands.registry import load
from makoredis.commands.table import TABLE
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.values import ModuleValue
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.module import TABLE_BYTES_MAX
from tests.compat.harness import InProcessSide, request, sequences, several

COMMANDS = load()

keys = st.sampled_from([b"a", b"b"])
items = st.integers(0, 40).map(lambda number: b"%d" % number)
numbers = st.integers(1, 9).map(lambda number: b"%d" % number)

BLOOM = [
    request("BF.RESERVE", keys, "0.1", numbers, "EXPANSION", numbers),
    request("BF.INSERT", keys, "CAPACITY", numbers, "NONSCALING", "ITEMS", several(items)),
    request("BF.MADD", keys, several(items, max_size=20)),
    request("BF.LOADCHUNK", keys, numbers, "x"),
]
COUNT_MIN = [
    request("CMS.INITBYDIM", keys, "5", "2"),
    request("CMS.INCRBY", keys, items, st.sampled_from([b"0", b"3", b"4294967295"]), items, numbers),
    request("CMS.MERGE", keys, "2", keys, keys, "WEIGHTS", numbers, "1"),
]
TOP_K = [
    request("TOPK.RESERVE", keys, "3", "4", "2", "0.8"),
    request("TOPK.ADD", keys, several(items, max_size=20)),
    request("TOPK.INCRBY", keys, items, numbers, items, st.sampled_from([b"0", b"30", b"x"])),
]
CUCKOO = [
    request("CF.RESERVE", keys, "8", "MAXITERATIONS", numbers, "EXPANSION", st.sampled_from([b"0", b"1", b"2"])),
    request("CF.INSERT", keys, "ITEMS", several(items, max_size=20)),
    request("CF.DEL", keys, items),
    request("CF.COMPACT", keys),
]
floats = st.floats(-1e6, 1e6).map(lambda number: repr(number).encode())
T_DIGEST = [
    request("TDIGEST.CREATE", keys, "COMPRESSION", numbers),
    request("TDIGEST.ADD", keys, several(floats, max_size=100)),
    request("TDIGEST.MERGE", keys, "2", keys, keys),
    request("TDIGEST.RESET", keys),
]


@settings(max_examples=150, deadline=None)
@given(sequences(*BLOOM, *COUNT_MIN, *TOP_K, *CUCKOO, *T_DIGEST, request("DEL", keys)))
def test_effects_build_the_same_and_their_inverses_leave_nothing(requests: list[list[bytes]]) -> None:
    side = InProcessSide()
    for argv in requests:
        side.execute(argv)
    side.check()


def _made(*requests: str) -> ModuleValue:
    """What the key `k` holds after some requests."""
    space = Keyspace()
    for line in requests:
        name, *arguments = line.split()
        COMMANDS[name].handler(Access(space, Random(1), now_ms=1), *[word.encode() for word in arguments])
    value = space.databases[0].get(b"k")
    assert isinstance(value, ModuleValue)
    return value


SAMPLES = {
    "BF.MADD k 50 51 52": _made("BF.RESERVE k 0.1 2 EXPANSION 1", "BF.MADD k 1 2 3 4 5"),
    "CF.INSERT k ITEMS 50 51 52": _made("CF.RESERVE k 4 MAXITERATIONS 2", "CF.INSERT k ITEMS 1 2 3 4 5 6 7 8 9"),
    "TDIGEST.QUANTILE k 0 0.5 1": _made("TDIGEST.CREATE k COMPRESSION 1", "TDIGEST.ADD k 1 2 3 4 5 6 7 8 9 10 11 12"),
    "TDIGEST.CDF k 0 3 9": _made("TDIGEST.CREATE k COMPRESSION 1", "TDIGEST.ADD k 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15"),
    "TOPK.ADD k 1 5 6": _made("TOPK.RESERVE k 3 4 2 0.9", "TOPK.ADD k 1 2 3 2 1 4"),
    "CMS.INCRBY k 1 1": _made("CMS.INITBYDIM k 5 2", "CMS.INCRBY k 1 5 2 6"),
}
"""By a request that goes on with one."""


@settings(max_examples=300, deadline=None)
@given(st.sampled_from(sorted(SAMPLES)), st.randoms(use_true_random=False))
def test_a_damaged_payload_is_refused_or_works(line: str, rng: Random) -> None:
    payload = bytearray(dump(SAMPLES[line], DataConfig()))
    for _ in range(rng.randint(1, 3)):
        payload[rng.randrange(10, len(payload) - 10)] = rng.choice([0, 1, 0x7F, 0x80, 0x81, 0xFF, rng.randrange(256)])
    try:
        value = restore(bytes(payload))
    except BadFormat:
        return
    side = InProcessSide()
    side.space.databases[0].put(b"k", value)
    side.execute(line.encode().split())
    side.execute([b"DUMP", b"k"])


def test_a_digest_answers_the_same_when_it_was_loaded() -> None:
    """Whatever was merged before, and also after more values have come."""
    space, rng = Keyspace(), Random(3)

    def call(name: str, *arguments: str) -> object:
        words = [argument.encode() for argument in arguments]
        return COMMANDS[name].handler(Access(space, rng, now_ms=1), *words)

    call("TDIGEST.CREATE", "k", "COMPRESSION", "20")
    for _ in range(20):
        values = [str(rng.gauss(0, 1)) for _ in range(40)]
        call("COPY", "k", "copy", "REPLACE")
        for key in ("k", "copy"):
            call("TDIGEST.ADD", key, *values)
        fractions = [str(number / 50) for number in range(51)]
        assert call("TDIGEST.QUANTILE", "k", *fractions) == call("TDIGEST.QUANTILE", "copy", *fractions)


def test_a_filter_has_a_largest_size() -> None:
    side = InProcessSide()
    too_large = BloomFilter.described(TABLE_BYTES_MAX, 0.01, 1, True)
    for refused in (
        ["BF.RESERVE", "k", "0.0000001", "1073741824"],
        ["BF.INSERT", "k", "ERROR", "0.0000001", "CAPACITY", "1073741824", "ITEMS", "a"],
    ):
        assert side.execute([word.encode() for word in refused]) == b"-ERR Insufficient memory to create filter\r\n"
    assert side.execute([b"BF.LOADCHUNK", b"k", b"1", too_large.header()]) == b"-ERR received bad data\r\n"


def test_a_cuckoo_filter_has_so_many_sub_filters() -> None:
    """Else looking for an item would take longer with each that is added."""
    side = InProcessSide()
    side.execute(b"CF.RESERVE k 4 BUCKETSIZE 1 MAXITERATIONS 1".split())
    replies = side.execute([b"CF.INSERT", b"k", b"ITEMS", *[b"%d" % number for number in range(200)]])
    assert replies.endswith(b":-1\r\n")
    assert side.execute(b"CF.ADD k 1".split()) == b"-Maximum expansions reached\r\n"


def test_a_merge_names_its_sources() -> None:
    """So that it works where they are in several shards, and may only read what its user may."""
    for name in (b"CMS.MERGE", b"TDIGEST.MERGE"):
        assert TABLE[name.decode()].keys([name, b"to", b"2", b"one", b"two", b"WEIGHTS"]) == [b"to", b"one", b"two"]


def test_a_table_has_so_many_rows() -> None:
    """For each of which an item is hashed."""
    side = InProcessSide()
    assert b"Insufficient memory" in side.execute(b"CMS.INITBYDIM k 1 1025".split())
    assert b"Insufficient memory" in side.execute(b"TOPK.RESERVE k 1 1 1025 0.9".split())
    assert side.execute(b"CMS.INITBYDIM k 1 1024".split()) == b"+OK\r\n"


def test_a_filter_that_cannot_grow_says_so() -> None:
    side = InProcessSide()
    side.execute(b"BF.RESERVE k 0.0001 30000 EXPANSION 32768".split())
    value = side.space.databases[0].get(b"k")
    assert isinstance(value, BloomFilter)
    value.chain[0].size = value.chain[0].capacity
    assert side.execute(b"BF.ADD k a".split()) == b"-ERR problem inserting into filter\r\n"
