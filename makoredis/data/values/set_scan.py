"""SSCAN's pages. A scan walks the members by `set_hash`, so a cursor also holds for a set that replaces this one.

Both forms of a set can list the members of a range of hashes: a packed one by its marks, and any other by its index.
Only the ranges at the two ends of a page are hashed. The order within a page means nothing.
"""

from typing import Final

from mypy_extensions import i64, mypyc_attr

from makoredis.data.values.packed import unpack
from makoredis.data.values.packed_index import (
    BELOW_MARK_BITS,
    INDEXED_FROM,
    Finder,
    entries_bytes,
    offset_of,
    set_hash,
    set_member_at,
)
from makoredis.data.values.scan_index import ScanIndex

HASHES: Final = 1 << 30
_WIDENED_BITS: Final = 2
"""The hashes of a `ScanIndex` have this many more bits."""


class MemberIndex(ScanIndex):
    """The scan index of a set that is not packed."""

    __slots__ = ()

    def hash_of(self, name: bytes) -> i64:
        return set_hash(name) << _WIDENED_BITS

    def range_at(self, position: i64) -> tuple[list[bytes], i64, i64]:
        """Returns the members of the range that has a hash, its start and its end."""
        members, start, end = self.bucket_at(position << _WIDENED_BITS)
        return members, start >> _WIDENED_BITS, end >> _WIDENED_BITS


@mypyc_attr(acyclic=True)
class PackedMembers:
    """Lists the members of a packed set by ranges, as `MemberIndex` does. Each mark is one range."""

    def __init__(self, data: bytes, count: i64) -> None:
        self._data, self._count, self._finder = data, count, Finder(data, count, 1)

    def range_at(self, position: i64) -> tuple[list[bytes], i64, i64]:
        data, count, mark = self._data, self._count, position >> BELOW_MARK_BITS
        if count < INDEXED_FROM:
            return unpack(data, 0, count), 0, HASHES
        members, marks, rank = [], entries_bytes(data, count, 1), self._finder.next_rank(mark, 0)
        while rank >= 0:
            members.append(set_member_at(data, offset_of(data, count, 1, rank), marks + rank))
            rank = self._finder.next_rank(mark, rank + 1)
        return members, mark << BELOW_MARK_BITS, (mark + 1) << BELOW_MARK_BITS


def scan_members(ranges: MemberIndex | PackedMembers, position: i64, count: int) -> tuple[int, list[bytes]]:
    """Returns the hash to go on with, or `HASHES`, and the next `count` members with all that share the last hash."""
    found: list[bytes] = []
    while position < HASHES and len(found) < count:
        members, start, end = ranges.range_at(position)
        wanted = count - len(found)
        if position > start or len(members) > wanted:
            hashes = [int(set_hash(member)) for member in members]
            ahead = [hashed for hashed in hashes if hashed >= int(position)] if position > start else hashes
            if len(ahead) > wanted:
                end = i64(sorted(ahead)[wanted - 1]) + 1
            members = [member for member, hashed in zip(members, hashes) if position <= i64(hashed) < end]
        found.extend(members)
        position = end
    return int(position), found
