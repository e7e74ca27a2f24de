"""A set of byte strings, in an order that every replica shares.

A small set is one byte string (`packed`). Any other has a list of its members and a dict of their places, so that one
can be found, picked or removed in constant time. The form follows the content in both directions.

An intset is sorted for replies only: all releases must agree on the places.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from mypy_extensions import i32, i64, mypyc_attr

from makoredis.data.config import DataConfig
from makoredis.data.listpack import is_int64
from makoredis.data.tables import is_due, shrink, total_length
from makoredis.data.values.frozen import FrozenItems
from makoredis.data.values.packed import (
    INTEGER,
    check_distinct,
    checked_sizes,
    end_of,
    entry_of,
    find_text,
    fits,
    integer_entry,
    is_at,
    pack,
    unpack,
)
from makoredis.data.values.packed_index import (
    INDEXED_FROM,
    SHORT_BYTES_MAX,
    Editor,
    Finder,
    entries_bytes,
    offset_of,
    set_item,
    set_member_at,
    set_number_at,
    with_marks,
)
from makoredis.data.values.scan_index import SCAN_INDEXED_FROM
from makoredis.data.values.set_scan import HASHES, MemberIndex, PackedMembers, scan_members
from resp.numbers import integer_text

PACKED_MEMBERS_MAX: Final = 1100
"""As for the fields of a hash."""
_SEARCH_COST: Final = 2
"""A search takes about as long as putting this many members into a table."""

_UNKNOWN: Final = 0
_INTSET: Final = 1
_LISTPACK: Final = 2
_HASHTABLE: Final = 3
_NAMES = (b"", b"intset", b"listpack", b"hashtable")


def _places(data: bytes, count: i64, members: list[bytes]) -> list[int]:
    """Returns the place of each member in a packed set, or -1. From 12 members on, one walk beats their searches."""
    places = [-1] * len(members)
    if count < INDEXED_FROM or not 12 <= len(members) < 256 or total_length(members) >> 16:
        finder = Finder(data, count, 1)
        for index, member in enumerate(members):
            if count < INDEXED_FROM or len(member) >> 16:
                at, place = finder.find(member)
            else:
                entry, mark = set_item(member)
                at, place = finder.find_entry(entry, mark)
            places[index] = int(place) if at >= 0 else -1
        return places
    # A hash table of the members, by mark and last byte. Its chains hold their indexes plus 1.
    entries, nexts, firsts = [b""] * len(members), [0] * len(members), bytearray(4096)
    for index, member in enumerate(members):
        entry, mark = set_item(member)
        bucket = mark << 4 | i64(entry[-1]) & 15
        entries[index], nexts[index], firsts[bucket] = entry, firsts[bucket], index + 1
    at, marks, chains = 0, entries_bytes(data, count, 1), bytes(firsts)
    for place in range(count):
        size = i64(data[at]) & 127
        end = at + 1 + size if size < 127 else end_of(data, at)
        link = chains[i64(data[marks + place]) << 4 | i64(data[end - 1]) & 15]
        while link:
            entry = entries[link - 1]
            if end - at == len(entry) and is_at(data, at, entry):
                places[link - 1] = int(place)
            link = nexts[link - 1]
        at = end
    return places


class _Table:
    """The members of a set that is not packed. `positions` maps each to its place in `members`."""

    def __init__(self, members: list[bytes]) -> None:
        self.members = members
        self.positions: dict[bytes, int] = {member: at for at, member in enumerate(members)}
        self.index = MemberIndex(members) if len(members) >= SCAN_INDEXED_FROM else None

    def note_new(self, member: bytes) -> None:
        """Has the scan index follow a member that was just added."""
        if self.index is not None:
            self.index.add(member)
        elif len(self.members) >= SCAN_INDEXED_FROM:
            self.index = MemberIndex(self.members)


@mypyc_attr(acyclic=True)
class Set:
    """Removal moves the last member into the gap, in either form."""

    __slots__ = ("_count", "_encoding", "_packed", "_table", "frozen", "is_copy", "payload_bytes")

    def __init__(self, members: Iterable[bytes] = ()) -> None:
        """The members are all different."""
        self._packed = b""
        self._table: _Table | None = None
        self.frozen: FrozenItems | None = None
        """The members as a checkpoint reads them."""
        self.payload_bytes = 0
        self._count: i32 = 0
        """The number of packed members."""
        self._encoding: i32 = _UNKNOWN
        self.is_copy = False
        """Whether it is a copy of a resting value, which must not be changed."""
        if members:
            self._assign(list(members))

    @staticmethod
    def from_packed(packed: bytes) -> "Set":
        """Returns the set of some `packed` bytes. Raises: ValueError if they are malformed or empty."""
        count, payload = checked_sizes(packed)
        check_distinct(packed, count, False)
        made = Set()
        if count < INDEXED_FROM and fits(int(count), PACKED_MEMBERS_MAX, int(payload)):
            made._packed, made._count, made.payload_bytes = packed, int(count), int(payload)
        else:
            made._assign(unpack(packed, 0, count))
        return made

    def image(self) -> bytes:
        """Returns the packed bytes with their index, or nothing if it is not packed."""
        return self._packed

    @staticmethod
    def from_image(image: bytes, length: int, payload_bytes: int, form: int, is_copy: bool) -> "Set":
        """Returns the set whose `image` this process has made. Nothing is validated."""
        made = Set()
        made._packed, made._count, made.payload_bytes = image, length, payload_bytes
        made._encoding, made.is_copy = form, is_copy
        return made

    def copy(self) -> "Set":
        """Returns a packed set that shares the bytes of this one."""
        made = Set()
        made._packed, made._count, made.payload_bytes = self._packed, self._count, self.payload_bytes
        made._encoding = self._encoding
        return made

    def __len__(self) -> int:
        return int(self._count) if self._table is None else len(self._table.members)

    def __contains__(self, member: bytes) -> bool:
        if self._table is not None:
            return member in self._table.positions
        if self._count < INDEXED_FROM or len(member) >> 16:
            return find_text(self._packed, member, False, len(self._packed))[0] >= 0
        entry, mark = set_item(member)
        return Finder(self._packed, i64(self._count), 1).find_entry(entry, mark)[0] >= 0

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.members)

    @property
    def members(self) -> list[bytes]:
        """All members, not to be changed. For a packed set each use builds the list."""
        return self.between(0, len(self)) if self._table is None else self._table.members

    def between(self, start: i64, stop: i64) -> list[bytes]:
        """Returns the members at a range of places, in a new list."""
        if self._table is not None:
            return self._table.members[start:stop]
        data, members = self._packed, []
        at, marks = offset_of(data, i64(self._count), 1, start), entries_bytes(data, i64(self._count), 1)
        for place in range(start, stop):
            members.append(set_member_at(data, at, marks + place))
            at = end_of(data, at)
        return members

    def numbers(self) -> list[int]:
        """Returns the members of an intset."""
        if self._table is not None:
            return [int(member) for member in self._table.members]
        data, numbers, marks = self._packed, [], entries_bytes(self._packed, i64(self._count), 1)
        at: i64 = 0
        for place in range(i64(self._count)):
            numbers.append(int(set_number_at(data, at, marks + place)))
            at = end_of(data, at)
        return numbers

    def listed(self, config: DataConfig) -> list[bytes]:
        """Returns all members in a new list, in the order of a reply: those of an intset ascend."""
        if self.encoding(config) == b"intset":
            return [integer_text(number) for number in sorted(self.numbers())]
        return self.between(0, len(self))

    @property
    def packed(self) -> bytes:
        """The packed form as it is stored; empty if it has another."""
        data, pieces, marks = self._packed, [], entries_bytes(self._packed, i64(self._count), 1)
        if marks == len(data):
            return data
        at: i64 = 0
        copied: i64 = 0
        for place in range(i64(self._count)):
            if not SHORT_BYTES_MAX <= data[at] < 127:
                if copied < at:
                    pieces.append(data[copied:at])
                if data[at] >= INTEGER:
                    pieces.append(integer_entry(set_number_at(data, at, marks + place)))
                else:
                    pieces.append(entry_of(set_member_at(data, at, marks + place)))
                copied = end_of(data, at)
            at = end_of(data, at)
        return b"".join(pieces) + data[copied:at]

    @property
    def packed_bytes(self) -> int:
        """The size of the packed form with its index; 0 if it has another."""
        return len(self._packed)

    def member_at(self, place: int) -> bytes:
        return self.between(place, place + 1)[0] if self._table is None else self._table.members[place]

    def has_each(self, members: list[bytes]) -> list[int]:
        """Returns 1 for each of some members that is in the set, and 0 for the others."""
        count = i64(self._count)
        if self._table is not None or len(members) == 1:
            return [1 if self.__contains__(member) else 0 for member in members]
        if _SEARCH_COST * len(members) > count:
            own = set(self.members)
            return [1 if member in own else 0 for member in members]
        return [1 if place >= 0 else 0 for place in _places(self._packed, count, members)]

    def select(self, members: list[bytes], are_in: bool) -> list[bytes]:
        """Returns those of some members that are in the set, or those that are not."""
        return [member for member, found in zip(members, self.has_each(members)) if (found == 1) == are_in]

    def containers(self) -> list[object]:
        """The large objects that it may hold; `gc.get_referents` does not see them."""
        return [self._table]

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Returns about `count` members and the cursor to go on with; 0 begins and ends.

        A cursor is `HASHES` plus a hash, so it fits a signed 32-bit integer.
        """
        if cursor == 0 and len(self) <= count:
            return 0, self.between(0, len(self))
        following, members = scan_members(self._ranges(), min(max(0, cursor - HASHES), HASHES), count)
        return HASHES + following if following < HASHES else 0, members

    def _ranges(self) -> MemberIndex | PackedMembers:
        table = self._table
        if table is None:
            return PackedMembers(self._packed, i64(self._count))
        if table.index is None:
            table.index = MemberIndex(table.members)
        return table.index

    def encoding(self, config: DataConfig) -> bytes:
        """What OBJECT ENCODING answers. Once converted upwards, a set stays so until it is created anew."""
        if self._encoding == _UNKNOWN:
            self.convert([], config)
        return _NAMES[self._encoding]

    @property
    def form(self) -> int:
        """What `encoding` knows, for `keep_form` of a copy; 0 for nothing yet."""
        return int(self._encoding)

    def keep_form(self, form: int) -> None:
        """Makes a copy that was just decoded answer `encoding` as its original did."""
        self._encoding = form

    # -- changes, for effects only

    def convert(self, added: list[bytes], config: DataConfig) -> None:
        """Notes what adding these members (already in) does to the encoding. Source: Redis 7.2, `setTypeAdd`."""
        encoding = self._encoding
        if encoding == _HASHTABLE:
            return
        size = len(self)
        if size > config.set_max_intset_entries and size > config.set_max_listpack_entries:
            self._encoding = _HASHTABLE  # without looking at them
            return
        if encoding == _UNKNOWN and len(added) != size:
            added = self.members
        if encoding <= _INTSET:
            are_integers = all(is_int64(member) for member in added)
            if are_integers and (encoding == _INTSET or size <= config.set_max_intset_entries):
                self._encoding = _INTSET if size <= config.set_max_intset_entries else _HASHTABLE
                return
            if len(added) != size:
                added = self.members
        longest = config.set_max_listpack_value
        if size > config.set_max_listpack_entries or any(len(member) > longest for member in added):
            self._encoding = _HASHTABLE
        else:
            self._encoding = _LISTPACK

    @property
    def may_convert(self) -> bool:
        """Whether adding a member could still change the encoding."""
        return self._encoding != _HASHTABLE

    def _assign(self, members: list[bytes]) -> None:
        """Takes over a list in place of all members."""
        self.payload_bytes = total_length(members)
        if not fits(len(members), PACKED_MEMBERS_MAX, self.payload_bytes):
            self._table, self._packed, self._count = _Table(members), b"", 0
        elif len(members) < INDEXED_FROM:
            self._table, self._packed, self._count = None, pack(members), len(members)
        else:
            entries, marks = [], []
            for member in members:
                entry, mark = set_item(member)
                entries.append(entry)
                marks.append(int(mark))
            self._table, self._packed, self._count = None, with_marks(b"".join(entries), 1, marks), len(members)

    def _pack_if_small(self) -> None:
        if fits(len(self), PACKED_MEMBERS_MAX, self.payload_bytes):
            self._assign(self.members)

    def _edit(self, replaced: dict[int, bytes], kept_count: int, added: list[bytes]) -> None:
        """Cuts a packed set to a length, replaces members by their places, and appends others."""
        count, new_count = int(self._count), kept_count + len(added)
        is_indexed = count >= INDEXED_FROM
        if is_indexed != (new_count >= INDEXED_FROM) or not fits(new_count, PACKED_MEMBERS_MAX, self.payload_bytes):
            self._assign([replaced.get(at, member) for at, member in enumerate(self.between(0, kept_count))] + added)
            return
        editor = Editor(self._packed, count, 1)
        for place in sorted(replaced):
            entry, mark = set_item(replaced[place]) if is_indexed else (entry_of(replaced[place]), i64(0))
            editor.replace(place, 1, entry, mark)
        editor.replace(kept_count, count - kept_count, b"", 0)
        for member in added:
            entry, mark = set_item(member) if is_indexed else (entry_of(member), i64(0))
            editor.replace(count, 0, entry, mark)
        self._packed, self._count = editor.result(), new_count

    def extend(self, members: list[bytes]) -> None:
        """Adds members that are not there."""
        table, count = self._table, len(self)
        self.payload_bytes += total_length(members)
        if table is not None:
            for member in members:
                table.positions[member] = len(table.members)
                table.members.append(member)
                table.note_new(member)
            self._pack_if_small()
        elif count + len(members) < INDEXED_FROM and fits(count + len(members), PACKED_MEMBERS_MAX, self.payload_bytes):
            for member in members:
                self._packed = self._packed + entry_of(member)
            self._count = count + len(members)
        else:
            self._edit({}, count, members)

    def discard(self, members: list[bytes]) -> list[int]:
        """Removes members one after the other. Returns the place that each had then; -1 if it was not there."""
        table, count = self._table, int(self._count)
        if table is not None:
            places = [self._discard_from(table, member) for member in members]
            self._pack_if_small()
            return places
        places, first = _places(self._packed, count, members), max(0, count - len(members))
        tail = self.between(first, count)
        replaced: dict[int, bytes] = {}
        moved: dict[bytes, int] = {}
        for index, member in enumerate(members):
            place = places[index] = moved.get(member, places[index])
            if place >= 0:
                count -= 1
                last = tail.pop()
                if place < first:
                    replaced[place] = last
                elif place < count:
                    tail[place - first] = last
                moved[last], moved[member] = place, -1
                self.payload_bytes -= len(member)
        self._edit(replaced, first, tail)
        return places

    def _discard_from(self, table: _Table, member: bytes) -> int:
        at = table.positions.pop(member, -1)
        if at < 0:
            return at
        members = table.members
        self.payload_bytes -= len(member)
        if table.index is not None:
            table.index.remove(member)
        if self.frozen is not None:
            self.frozen.save(at)
            self.frozen.save(len(members) - 1)
        last = members.pop()
        if at < len(members):
            members[at] = last
            table.positions[last] = at
        if is_due(len(members)):
            shrink(table.positions)
        return at

    def put_back(self, member: bytes, at: int) -> None:
        """Takes back `discard`, so that all places are as before."""
        table = self._table
        if at == len(self):
            self.extend([member])
        elif table is None:
            self.payload_bytes += len(member)
            self._edit({at: member}, len(self), [self.member_at(at)])
        else:
            if self.frozen is not None:
                self.frozen.save(at)
            moved = table.members[at]
            table.positions[moved], table.positions[member] = len(table.members), at
            table.members.append(moved)
            table.members[at] = member
            table.note_new(member)
            self.payload_bytes += len(member)
            self._pack_if_small()
