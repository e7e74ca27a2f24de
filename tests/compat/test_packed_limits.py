"""Collections answer as in Redis while they cross each limit of its encodings and of the packed form, up and down."""

import pytest

from makoredis.data.values import hash, set, sorted_set
from makoredis.data.values.list_blocks import CHUNK_BYTES_MAX, CHUNK_LENGTH_MAX, PACKED_ELEMENT_BYTES_MAX
from makoredis.data.values.packed_index import INDEXED_FROM
from tests.compat.harness import Differential, Request, arguments

HASH_READS = ["HGETALL k", "HLEN k", "HMGET k 0 1 5 none", "HINCRBY k 1 -200", "OBJECT ENCODING k"]
SET_READS = ["SMEMBERS k", "SCARD k", "SMISMEMBER k 0 1 5 none", "SINTER k k", "SDIFF k other"]
SORTED_READS = ["ZRANGE k 0 -1 WITHSCORES", "ZRANK k 5", "ZCOUNT k (1 3.5", "ZREVRANGE k 2 9", "OBJECT ENCODING k"]
TYPES = {
    "hash": ("HSET", "HDEL", lambda name, at: [name, at - 3], HASH_READS),
    "set": ("SADD", "SREM", lambda name, at: [name], SET_READS),
    "sorted set": ("ZADD", "ZREM", lambda name, at: [str(at % 9 / 2), name], SORTED_READS),
}


def crossing(kind, first, further):
    """Returns requests that add `first`, and then add and remove `further` one by one."""
    add, remove, words, reads = TYPES[kind]
    requests = [[add, "k", *(word for at, name in enumerate(first) for word in words(name, at))], *reads]
    for at, name in enumerate(further):
        requests += [[add, "k", *words(name, at)], *reads]
    for name in further:
        requests += [[remove, "k", name], *reads]
    return requests


@pytest.mark.parametrize(
    ("kind", "limit"),
    [
        *(("hash", limit) for limit in (INDEXED_FROM, 512, hash.PACKED_FIELDS_MAX)),
        *(("set", limit) for limit in (128, 512, set.PACKED_MEMBERS_MAX)),
        *(("sorted set", limit) for limit in (128, sorted_set.PACKED_MEMBERS_MAX)),
    ],
)
def test_the_number_of_elements_crosses_a_limit(differential: Differential, kind: str, limit: int) -> None:
    differential.check(crossing(kind, range(limit - 2), [-1, 2**63 - 1, "text", "007"]), protocols=[2])


@pytest.mark.parametrize("kind", TYPES)
@pytest.mark.parametrize(("count", "sizes"), [(3, [64, 65, 126, 127, 3000]), (256, [250, 1500, 70_000])])
def test_the_size_of_the_elements_crosses_a_limit(differential: Differential, kind: str, count, sizes) -> None:
    first = [str(at).ljust(count - 2, "x") for at in range(count)]
    differential.check(crossing(kind, first, ["y" * size for size in sizes]), protocols=[2])


@pytest.mark.parametrize(
    ("count", "size"),
    [(CHUNK_LENGTH_MAX - 1, 1), (CHUNK_BYTES_MAX // 101 - 1, 100), (3, PACKED_ELEMENT_BYTES_MAX), (63, 1025)],
)
def test_a_list_crosses_the_limits_of_a_block(differential: Differential, count: int, size: int) -> None:
    one, other, long = "1" * size, "2" * size, "z" * (PACKED_ELEMENT_BYTES_MAX + 1)
    changes = [
        ["RPUSH", "k", *[one] * count], ["RPUSH", "k", other], ["RPUSH", "k", one], ["LPUSH", "k", other, one],
        ["LINSERT", "k", "AFTER", other, long], ["LSET", "k", count // 2, long], ["LSET", "k", count // 2, -5],
        ["LREM", "k", 0, long], ["LREM", "k", -1, other], "RPOP k", "LPOP k", "LMOVE k k LEFT RIGHT", "LTRIM k 1 -2",
        ["LREM", "k", 0, one],
    ]  # fmt: skip
    reads = ["LRANGE k 0 -1", "LINDEX k -2", ["LPOS", "k", other, "COUNT", 0]]
    differential.check([each for change in changes for each in (change, *reads)], protocols=[2])


@pytest.mark.parametrize("count", [3, 300])
def test_an_intset_ascends(differential: Differential, count: int) -> None:
    numbers = [2**63 - 1, *((-1) ** at * at**5 for at in range(count)), -(2**63)]
    reads = ["SMEMBERS k", "SSCAN k 0", "SINTER k k", "SUNION k j", "SDIFF k j", "SORT k BY x", "SRANDMEMBER k 999"]
    ordered = [Request(arguments(each), lambda tree: tree) for each in [*reads, "SPOP k 999"]]
    differential.check([["SADD", "k", *numbers], "SADD j 3 0 2", "SADD k 7", "SREM k -1", *ordered])


def test_a_listpack_is_scanned_whole(differential: Differential) -> None:
    words = [word for at in range(128) for word in (at % 7, f"m{at}")]
    differential.check([["ZADD", "k", *words], "ZSCAN k 0", "ZSCAN k 77 COUNT 1 MATCH m1*"])
