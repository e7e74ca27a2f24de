"""SSCAN's cursors fit a signed 32-bit integer, mean the same in both forms of a set, and a page costs its length."""

import sys
from functools import cache
from random import Random

import pytest

from makoredis.data.values import Set
from makoredis.data.values.packed_index import BELOW_MARK_BITS, set_hash, set_item
from makoredis.data.values.set_scan import HASHES, MemberIndex

SHAPES = {
    "counted": lambda at: b"%d" % at,
    "negative": lambda at: b"%d" % (-(2**63) + at),
    "milliseconds": lambda at: b"%d" % (1_700_000_000_000 + 1000 * at),
    "snowflakes": lambda at: b"%d" % ((2**39 + at) << 22),
    "short": lambda at: b"u:%d" % at,
    "binary": lambda at: at.to_bytes(4, "little"),
    "long": lambda at: b"a long member:%d" % at if at else b"",
}


def walk(value, count):
    cursor, found = 0, []
    for _ in range(len(value) + 1):
        cursor, some = value.scan(cursor, count)
        found += some
        assert 0 <= cursor < 2**31
        if cursor == 0:
            return found
    pytest.fail("the scan does not end")


@cache
def close_pairs():
    """Returns members of which several have the same hash."""
    seen, found = {}, []
    for number in range(300_000):
        member = b"%x" % (number * 0x9E3779B97F4A7C15 % 2**64)
        other = seen.setdefault(set_hash(member), member)
        if other != member:
            found += [other, member]
    return found


@pytest.mark.parametrize("size", [200, 1500, 3000])
def test_a_scan_returns_each_member_once_with_small_cursors(size):
    members = close_pairs().copy()
    assert members
    members += [b"member:%d" % at for at in range(size)]
    value = Set(members.copy())
    for count in (1, 10):
        assert sorted(walk(value, count)) == sorted(members)


def test_the_hash_of_a_member_never_changes():
    expected = [443193762, 307744491, 82095820, 715168960, 798683819, 48178937, 89874062]
    assert [set_hash(shape(12345)) for shape in SHAPES.values()] == expected


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("size", [40, 57, 1100, 1101, 3000])
def test_a_page_has_the_next_hashes_in_every_form(shape, size):
    members, rng = [SHAPES[shape](at) for at in range(size)], Random(size)
    assert all(set_hash(member) >> BELOW_MARK_BITS == set_item(member)[1] for member in members)
    value, ordered = Set(members.copy()), sorted((set_hash(member), member) for member in members)
    for position in [0, HASHES - 1, *(rng.choice(ordered)[0] + rng.randrange(2) for _ in range(20))]:
        count = rng.choice([1, 10, 100])
        following, page = value.scan(HASHES + position, count)
        end = following - HASHES if following else HASHES
        assert sorted(page) == sorted(member for hashed, member in ordered if position <= hashed < end)
        assert len(page) == min(count, sum(hashed >= position for hashed, _ in ordered))


@pytest.mark.parametrize("shape", SHAPES)
def test_usual_members_spread_over_the_index(shape):
    index = MemberIndex([SHAPES[shape](at) for at in range(50_000)])
    assert max(map(len, index._buckets)) < 100


@pytest.mark.parametrize("shape", ["counted", "short", "long"])
@pytest.mark.parametrize("size", [200, 1000, 2000, 20_000])
def test_a_page_costs_about_its_length(shape, size):
    value, calls = Set([SHAPES[shape](at) for at in range(size)]), []
    cursor, _ = value.scan(0, 10)
    before = sys.getprofile()
    sys.setprofile(lambda frame, event, _: calls.append(event))
    try:
        value.scan(cursor, 10)
    finally:
        sys.setprofile(before)
    assert calls.count("call") < 300
