"""A sorted set: member → score, ordered by (score, member).

A small one is one byte string of members and scores in order (`packed`). A larger one has a dict by member and a
`Ranking` by score, which share the objects: 50 to 70 bytes per member. The form follows the content in both directions.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from mypy_extensions import i32, i64, mypyc_attr

from makoredis.data.config import DataConfig
from makoredis.data.tables import total_length
from makoredis.data.values.packed import (
    check_distinct,
    checked_end,
    checked_score,
    checked_text_bytes,
    end_of,
    entry_of,
    fits,
    score_at,
    score_entry,
    skip,
    text_at,
    unpack,
)
from makoredis.data.values.packed_index import (
    PAIRS_INDEXED_FROM,
    Editor,
    Finder,
    entries_bytes,
    find_pair,
    mark_of,
    offset_of,
    replace_pairs,
    with_index,
)
from makoredis.data.values.ranking import Ranking
from makoredis.data.values.scan_dict import ScanDict

PACKED_MEMBERS_MAX: Final = 280
"""This covers Redis's limit of 128, and the 256 that applications raise it to. A capped set that hovers at this one
changes its form with each write, so it is no usual cap."""
SCANNED_AT_ONCE_MAX: Final = 64
_FIRST_STEP: Final = 128
_UNKNOWN: Final = 0
_LISTPACK: Final = 1
_SKIPLIST: Final = 2


def _unpack_scores(packed: bytes, at: i64, count: int) -> list[float]:
    """Returns the scores of `count` pairs from an offset on."""
    scores: list[float] = []
    for _ in range(count):
        at = end_of(packed, at)
        scores.append(score_at(packed, at))
        at = end_of(packed, at)
    return scores


def _in_order(by_member: dict[bytes, float]) -> tuple[list[bytes], list[float]]:
    """Returns members and their scores by rank. Sorting by one key, and then the ties, is faster than sorting pairs."""
    boxed: dict[bytes, Any] = by_member
    members = sorted(boxed, key=boxed.__getitem__)
    scores: list[Any] = [boxed[member] for member in members]
    start = 0
    for at in range(1, len(members) + 1):
        if at < len(members) and float(scores[at]) == float(scores[start]):
            continue
        if at - start > 1:
            tied = members[start:at] = sorted(members[start:at])
            scores[start:at] = [boxed[member] for member in tied]  # zero has two signs
        start = at
    return members, scores


@mypyc_attr(acyclic=True)
class SortedSet:
    """Members with scores (never NaN). Ranks count from 0, lowest score first, ties by the members' bytes.

    `is_skiplist` is what OBJECT ENCODING shows: Redis keeps a sorted set in a skip list once it has been too large for
    a listpack, also when it shrinks again. None: not looked at since it was decoded.
    """

    __slots__ = ("_by_member", "_count", "_form", "_packed", "_ranking", "is_copy", "payload_bytes")

    def __init__(self, scores: dict[bytes, float] | None = None) -> None:
        self._packed = b""
        self._by_member: ScanDict[float] | None = None
        self._ranking: Ranking | None = None
        """Both are None while it is packed."""
        self.payload_bytes = 0
        self._count: i32 = 0
        """The number of packed members."""
        self._form: i32 = _UNKNOWN
        self.is_copy = False
        """Whether it is a copy of a resting value, which must not be changed."""
        if scores:
            self._assign(*_in_order(scores))

    @staticmethod
    def in_order(members: list[bytes], scores: list[float]) -> "SortedSet":
        """A sorted set that takes over its members and their scores, already in order."""
        made = SortedSet()
        made._assign(members, scores)
        return made

    @staticmethod
    def from_packed(packed: bytes) -> "SortedSet":
        """Returns the sorted set of some `packed` bytes. Raises: ValueError if they are malformed or empty."""
        at: i64 = 0
        previous: i64 = 0
        count, payload, before = 0, 0, 0.0
        while at == 0 or at < len(packed):
            middle = checked_end(packed, at)
            end = checked_end(packed, middle)
            payload += int(checked_text_bytes(packed, at, middle))
            score = checked_score(packed, middle, end)
            if at and (score < before or (score == before and text_at(packed, at) < text_at(packed, previous))):
                raise ValueError("a packed sorted set is out of order")
            previous, at, before, count = at, end, score, count + 1
        check_distinct(packed, count, True)
        made = SortedSet()
        if fits(count, PACKED_MEMBERS_MAX, payload):
            made._packed, made._count, made.payload_bytes = with_index(packed, count), count, payload
        else:
            made._assign(unpack(packed, 0, count, 2), _unpack_scores(packed, 0, count))
        return made

    @staticmethod
    def with_room(length: int) -> "SortedSet":
        """An empty one, which `extend` fills with so many members."""
        made = SortedSet()
        if length > PACKED_MEMBERS_MAX:
            made._by_member, made._ranking = ScanDict(None, length), Ranking([], [])
        return made

    def image(self) -> bytes:
        """Returns the packed bytes with their index, or nothing if it is not packed."""
        return self._packed

    @staticmethod
    def from_image(image: bytes, length: int, payload_bytes: int, form: int, is_copy: bool) -> "SortedSet":
        """Returns the sorted set whose `image` this process has made. Nothing is validated."""
        made = SortedSet()
        made._packed, made._count, made.payload_bytes = image, length, payload_bytes
        made._form, made.is_copy = form, is_copy
        return made

    def copy(self) -> "SortedSet":
        """Returns a packed sorted set that shares the bytes of this one."""
        made = SortedSet()
        made._packed, made._count, made.payload_bytes = self._packed, self._count, self.payload_bytes
        made._form = self._form
        return made

    def extend(self, members: list[bytes], scores: list[float]) -> None:
        """Adds the next members, in order, to one that is being loaded."""
        if self._by_member is None or self._ranking is None:
            self._assign(self.members(0, len(self)) + members, self.scores(0, len(self)) + scores)
        else:
            self.payload_bytes += total_length(members)
            self._by_member.extend(members, scores)
            self._ranking.extend(scores, members)

    @property
    def ranking(self) -> Ranking | None:
        """None for a small one."""
        return self._ranking

    @property
    def packed(self) -> bytes:
        """The packed form; empty if it has another."""
        return self._packed[: entries_bytes(self._packed, i64(self._count), 2)]

    @property
    def packed_bytes(self) -> int:
        """The size of the packed form with its index; 0 if it has another."""
        return len(self._packed)

    def containers(self) -> list[object]:
        """The large objects that it may hold; `gc.get_referents` does not see them."""
        return [self._by_member, self._ranking]

    def __len__(self) -> int:
        return int(self._count) if self._by_member is None else len(self._by_member)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SortedSet) and self.to_dict() == other.to_dict()

    __hash__ = None  # type: ignore[assignment]  # mutable

    # -- changing; effects only

    def put(self, member: bytes, score: float) -> float | None:
        """Sets a member's score. Returns the score it had, None if it is new."""
        by_member = self._by_member
        if by_member is None:
            return self._put_packed(member, score)
        old = by_member.swap(member, score)
        ranking = self._ranking
        assert ranking is not None
        if old is None:
            self.payload_bytes += len(member)
        elif old == score:
            by_member.swap(member, old)
            return old
        else:
            ranking.remove(old, member)
        ranking.add(score, member)
        if old is None:
            self._change_form_if_due()
        return old

    def change(self, scores: list[tuple[bytes, Any]]) -> list[tuple[bytes, float | None]]:
        """Sets the scores of different members, and removes those with None. Returns the changes that undo that."""
        if self._by_member is None and 1 < len(scores) <= PACKED_MEMBERS_MAX and (olds := self._change_packed(scores)):
            return olds
        return [(member, self.remove(member) if score is None else self.put(member, score)) for member, score in scores]

    def _change_packed(self, scores: list[tuple[bytes, Any]]) -> list[tuple[bytes, float | None]]:
        """Does the same in one pass. Returns and changes nothing if the set would not stay packed."""
        packed, count, payload = self._packed, int(self._count), self.payload_bytes
        finder, editor = Finder(packed, count, 2, len(scores)), Editor(packed, count, 2)
        olds: list[tuple[bytes, float | None]] = []
        edits: list[tuple[int, bool, float, bytes]] = []
        for member, new in scores:
            at, rank = finder.find(member)
            old = None if at < 0 else score_at(packed, end_of(packed, at))
            olds.append((member, old))
            if old is not None and new != old:
                edits.append((int(rank), True, old, member))
                count, payload = count - 1, payload - len(member)
            if new is not None and new != old:
                edits.append((int(self._place(new, member)[1]), False, new, member))
                count, payload = count + 1, payload + len(member)
        if not fits(count, PACKED_MEMBERS_MAX, payload):
            return []
        for place, is_removal, score, member in sorted(edits):
            if is_removal:
                editor.replace(place, 1, b"", 0)
            else:
                editor.replace(place, 0, entry_of(member) + score_entry(score), mark_of(member))
        self._packed, self._count, self.payload_bytes = editor.result(), count, payload
        return olds

    def _put_packed(self, member: bytes, score: float) -> float | None:
        at, rank = self._find(member)
        old: float | None = None
        if at >= 0:
            old = score_at(self._packed, end_of(self._packed, at))
            if old == score:
                return old
            self._cut(at, rank, 1)
        elif fits(int(self._count) + 1, PACKED_MEMBERS_MAX, self.payload_bytes + len(member)):
            self.payload_bytes += len(member)
        else:
            members, scores, rank = self.members(0, len(self)), self.scores(0, len(self)), self._place(score, member)[1]
            members.insert(rank, member)
            scores.insert(rank, score)
            self._assign(members, scores)
            return None
        at, rank = self._place(score, member)
        self._packed = replace_pairs(self._packed, i64(self._count), at, rank, 0, entry_of(member) + score_entry(score))
        self._count += 1
        return old

    def _cut(self, at: i64, rank: i64, count: int) -> None:
        """Removes packed pairs from an offset on, and leaves the payload to the caller."""
        self._packed = replace_pairs(self._packed, i64(self._count), at, rank, count, b"")
        self._count = int(self._count) - count

    def _assign(self, members: list[bytes], scores: list[float]) -> None:
        """Takes over two parallel lists, already in order, in place of all members."""
        self.payload_bytes = total_length(members)
        if fits(len(members), PACKED_MEMBERS_MAX, self.payload_bytes):
            entries = [entry_of(member) + score_entry(score) for member, score in zip(members, scores)]
            self._packed = with_index(b"".join(entries), len(members), members)
            self._count, self._by_member, self._ranking = len(members), None, None
        else:
            self._packed, self._count = b"", 0
            self._by_member, self._ranking = ScanDict(None, len(members)), Ranking(scores, members)
            self._by_member.extend(members, scores)

    def _change_form_if_due(self) -> None:
        length = len(self)
        if fits(length, PACKED_MEMBERS_MAX, self.payload_bytes) != (self._by_member is None):
            self._assign(self.members(0, length), self.scores(0, length))

    def remove(self, member: bytes) -> float | None:
        """Removes a member. Returns the score it had, None if it was not there."""
        by_member, ranking = self._by_member, self._ranking
        old: float | None
        if by_member is None or ranking is None:
            at, rank = self._find(member)
            if at < 0:
                return None
            old = score_at(self._packed, end_of(self._packed, at))
            self._cut(at, rank, 1)
        else:
            old = by_member.pop(member)
            if old is None:
                return None
            ranking.remove(old, member)
        self.payload_bytes -= len(member)
        self._change_form_if_due()
        return old

    def remove_range(self, start: int, stop: int) -> list[tuple[bytes, float]]:
        """Removes the ranks `start` ≤ rank < `stop`, both within the size. Returns what they held."""
        by_member, ranking = self._by_member, self._ranking
        if by_member is None or ranking is None:
            packed, count = self._packed, stop - start
            at = self._offset(start)
            removed = list(zip(unpack(packed, at, count, 2), _unpack_scores(packed, at, count)))
            self._cut(at, start, count)
        else:
            removed = ranking.remove_range(start, stop)
            for member, _ in removed:
                by_member.pop(member)
        for member, _ in removed:
            self.payload_bytes -= len(member)
        self._change_form_if_due()
        return removed

    # -- by member

    def _find(self, member: bytes) -> tuple[i64, i64]:
        """Returns the offset of a packed member, or -1, and its rank."""
        return find_pair(self._packed, i64(self._count), member)

    def _offset(self, rank: i64) -> i64:
        return offset_of(self._packed, i64(self._count), 2, rank)

    def get(self, member: bytes) -> float | None:
        """A member's score, None if it is not there."""
        if self._by_member is not None:
            return self._by_member.get(member)
        at = self._find(member)[0]
        return None if at < 0 else score_at(self._packed, end_of(self._packed, at))

    def __contains__(self, member: bytes) -> bool:
        return self._find(member)[0] >= 0 if self._by_member is None else member in self._by_member

    def rank(self, member: bytes) -> int | None:
        """How many members come before this one, None if it is not there."""
        if self._by_member is None:
            at, rank = self._find(member)
            return None if at < 0 else int(rank)
        score = self._by_member.get(member)
        if score is None:
            return None
        assert self._ranking is not None
        return self._ranking.rank(score, member)

    # -- by rank and range

    def _place(self, score: float | None, member: bytes | None, is_after: bool = False) -> tuple[i64, i64]:
        """Returns the offset and rank of the first packed pair that is not below (`is_after`: is above) a given one.

        None is equal to everything.
        """
        packed = self._packed
        at: i64 = 0
        low: i64 = 0
        high = i64(self._count)
        while low < high:
            rank = (low + high) >> 1
            is_near = rank - low < 16 or self._count < PAIRS_INDEXED_FROM
            middle = skip(packed, at, 2 * (rank - low)) if is_near else self._offset(rank)
            behind, is_below, is_equal = end_of(packed, middle), False, True
            if score is not None:
                own = score_at(packed, behind)
                is_below, is_equal = own < score, own == score
            if is_equal and member is not None:
                text = text_at(packed, middle)
                is_below, is_equal = text < member, text == member
            if is_below or (is_equal and is_after):
                at, low = end_of(packed, behind), rank + 1
            else:
                high = rank
        return at, low

    def rank_of_score(self, score: float, is_after: bool) -> int:
        """How many members have a lower score; with `is_after`, a lower or equal one."""
        if self._ranking is not None:
            return self._ranking.rank_of_score(score, is_after)
        return int(self._place(score, None, is_after)[1])

    def rank_of_member(self, member: bytes, is_after: bool) -> int:
        """How many members sort before this one (or are it, with `is_after`), when all have the same score."""
        if self._ranking is not None:
            return self._ranking.rank_of_member(member, is_after)
        return int(self._place(None, member, is_after)[1])

    def members(self, start: int, stop: int) -> list[bytes]:
        """The members of ranks `start` ≤ rank < `stop`; both within the size."""
        if self._ranking is not None:
            return self._ranking.members(start, stop)
        return unpack(self._packed, self._offset(start), stop - start, 2) if start < stop else []

    def scores(self, start: int, stop: int) -> list[float]:
        """The scores of ranks `start` ≤ rank < `stop`; both within the size."""
        if self._ranking is not None:
            return self._ranking.scores(start, stop)
        return _unpack_scores(self._packed, self._offset(start), stop - start) if start < stop else []

    # -- all

    def items(self) -> Iterable[tuple[bytes, float]]:
        """All pairs in order."""
        size = len(self)
        return zip(self.members(0, size), self.scores(0, size))

    def walk(self, start: int, stop: int) -> Iterator[tuple[bytes, float]]:
        """Yields the pairs of a range of ranks, reading ahead only a little. The set must not change meanwhile."""
        step = _FIRST_STEP
        while start < stop:
            end = min(stop, start + step)
            yield from zip(self.members(start, end), self.scores(start, end))
            start, step = end, 2 * step

    def __iter__(self) -> Iterator[bytes]:
        """All members in order."""
        return iter(self.members(0, len(self)))

    def to_dict(self) -> dict[bytes, float]:
        """Member → score, in order: what is stored of it."""
        return dict(self.items())

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, float]]]:
        """Some pairs and the next cursor (0 = done), as `ScanDict.scan`; a small one all at once."""
        if self._by_member is not None:
            return self._by_member.scan(cursor, count)
        if len(self) <= SCANNED_AT_ONCE_MAX:
            return 0, list(self.items())
        following, members = Finder(self._packed, i64(self._count), 2).scan(cursor, count)
        return following, [(member, score) for member in members if (score := self.get(member)) is not None]

    # -- what Redis would keep it in

    @property
    def is_skiplist(self) -> bool | None:
        return None if self._form == _UNKNOWN else self._form == _SKIPLIST

    @is_skiplist.setter
    def is_skiplist(self, is_skiplist: bool | None) -> None:
        self._form = _UNKNOWN if is_skiplist is None else _SKIPLIST if is_skiplist else _LISTPACK

    def settle_encoding(self, config: DataConfig) -> bool:
        """Makes sure that `is_skiplist` is known, and returns it."""
        if self._form == _UNKNOWN:
            self.is_skiplist = not self.fits_listpack(config, self)
        return self._form == _SKIPLIST

    def fits_listpack(self, config: DataConfig, members: Iterable[bytes]) -> bool:
        """Whether Redis would keep it in a listpack as far as its length and these members go."""
        return len(self) <= config.zset_max_listpack_entries and all(
            len(member) <= config.zset_max_listpack_value for member in members
        )

    @property
    def form(self) -> int:
        """What `encoding` knows, for `keep_form` of a copy; 0 for nothing yet."""
        return int(self._form)

    def keep_form(self, form: int) -> None:
        """Makes a copy that was just decoded answer `encoding` as its original did."""
        self._form = form

    def encoding(self, config: DataConfig) -> bytes:
        """What OBJECT ENCODING answers."""
        return b"skiplist" if self.settle_encoding(config) else b"listpack"
