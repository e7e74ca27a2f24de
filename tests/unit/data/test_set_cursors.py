"""SSCAN's cursors fit a signed 32-bit integer, as those of Redis and of 0.8.0 do."""

from functools import cache
from zlib import crc32

import pytest

from makoredis.data.values import Set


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
    """Returns members of which several have CRCs that differ only in the two lowest bits."""
    seen, found = {}, []
    for number in range(300_000):
        member = b"%x" % (number * 0x9E3779B97F4A7C15 % 2**64)
        other = seen.setdefault(crc32(member) >> 2, member)
        if crc32(other) != crc32(member):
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
