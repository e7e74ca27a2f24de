"""A list of byte strings: cheap at both ends, and in the middle about as cheap as in Redis.

An unrolled list: blocks of at most `_BLOCK_MAX` elements. A small list is one Python list (a deque takes 760 bytes when
nearly empty), a range is a few slices, and an element in the middle is found by bisection in sums of the blocks'
lengths. These leave out the first and the last block, so that pushing and popping, which changes those two, seldom
makes them invalid; adding them up takes 50 µs for a million elements. Inserting in front moves at most one block's
pointers (0.1 µs).

With cold values a block may be a `Page`, whose elements are on disk. Reading leaves it there, and a change replaces it
by its elements first, so that a failed read changes nothing.

Invariants:
* No block is empty, unless the list is (then there is one empty block).
* `length` is the number of elements over all blocks.
* `resident_bytes` is the sum of `block_bytes` over all blocks.
* `_ends[i]` is the number of elements in the blocks 1 to 1 + i; None when blocks came, went or changed in the middle.
* `packed_bytes` is what they would take in a listpack; `_QUICKLIST` once Redis would have made it one, `_UNKNOWN` while
  nobody has asked.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, Final

from makoredis.data.config import DataConfig
from makoredis.data.listpack import HEADER_BYTES, entries_bytes, exceeds_limit
from makoredis.data.tables import total_length
from makoredis.data.values.frozen import FrozenBlocks
from makoredis.data.values.page import Page

ELEMENT_BYTES: Final = 48
"""What an element takes in memory beside its bytes."""
_BLOCK_MAX: Final = 512
_REBUILD_FROM: Final = 64
"""Reinserting more elements than this rebuilds the list instead of looking for each place."""
_QUICKLIST: Final = -1
_UNKNOWN: Final = -2
_FORM_UNKNOWN: Final = 0
_FORM_LISTPACK: Final = 1
_FORM_QUICKLIST: Final = 2
_COUNT_MAX: Final = 1 << 16
"""No listpack of the allowed sizes holds so many elements."""
_LISTPACK_BYTES_MAX: Final = 128 << 10
"""Nor what takes so many bytes in pages."""
_EXTENDED_BYTES_MAX: Final = 16 << 10
"""A push begins a new block beside a larger page."""

Block = list[bytes] | Page


class List:
    """A list. Indexes count from 0 and are in range; commands see to negative ones."""

    __slots__ = ("_ends", "blocks", "frozen", "is_paged", "length", "packed_bytes", "resident_bytes")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        flat = list(elements)
        self.blocks: list[Block] = _split(flat)
        self.length = len(flat)
        self.resident_bytes = block_bytes(flat)
        self.packed_bytes = _UNKNOWN if flat else HEADER_BYTES
        self._ends: list[int] | None = None
        self.frozen: FrozenBlocks[Block] | None = None
        """The blocks as a checkpoint reads them."""
        self.is_paged = False
        """Whether it has ever had a page."""

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(elements_of, self.blocks))

    def __reversed__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(reversed, map(elements_of, reversed(self.blocks))))

    def __getitem__(self, index: int) -> bytes:
        number, offset = self._locate(index)
        return elements_of(self.blocks[number])[offset]

    def end(self, left: bool) -> bytes:
        """The element that is about to be popped."""
        return self._open(0)[0] if left else self._open(-1)[-1]

    def slice(self, start: int, stop: int) -> list[bytes]:
        """The elements from index `start` up to, not including, `stop`; a new list."""
        number, offset = self._locate(start)
        blocks = self.blocks
        result = elements_of(blocks[number])[offset : offset + stop - start]
        missing = stop - start - len(result)
        while missing > 0:
            number += 1
            block = elements_of(blocks[number])
            result += block if len(block) <= missing else block[:missing]
            missing -= len(block)
        return result

    def fitting_count(self, start: int, stop: int, bytes_max: int) -> int:
        """How many elements of a range are in its first pages with so many bytes, at least one page; 0 for all."""
        number, offset = self._locate(start)
        count, size = -offset, 0
        while count < stop - start:
            block = self.blocks[number]
            if isinstance(block, Page):
                size += block.size
                if size > bytes_max and count > 0:
                    return count
            count += _length(block)
            number += 1
        return 0

    def ends(self, left: bool, count: int) -> list[bytes]:
        """The first `count` elements from one end, in the order in which they would be popped."""
        if left:
            return self.slice(0, count)
        result = self.slice(self.length - count, self.length)
        result.reverse()
        return result

    def positions(self, element: bytes, from_left: bool = True, among: int = 0) -> Iterator[int]:
        """The indexes at which an element stands, in order from one end; at least those `among` so many (0: all)."""
        base = 0 if from_left else self.length
        for each in self.blocks if from_left else reversed(self.blocks):
            if among and (base if from_left else self.length - base) >= among:
                return
            block = elements_of(each)
            if not from_left:
                base -= len(block)
            if element in block:
                found = [base + at for at, other in enumerate(block) if other == element]
                yield from found if from_left else reversed(found)
            if from_left:
                base += len(block)

    def copy(self) -> "List":
        """A list that shares the pages of this one."""
        other = List()
        other.blocks = [copy_of(block) for block in self.blocks]
        other.length, other.packed_bytes, other.is_paged = self.length, self.packed_bytes, self.is_paged
        other.resident_bytes = self.resident_bytes
        return other

    def encoding(self, config: DataConfig) -> bytes:
        """What OBJECT ENCODING answers."""
        if self.packed_bytes == _UNKNOWN:
            self._pack(config)
        return b"quicklist" if self.packed_bytes < 0 else b"listpack"

    @property
    def form(self) -> int:
        """What `encoding` knows, for `keep_form` of a copy; 0 for nothing yet."""
        if self.packed_bytes == _UNKNOWN:
            return _FORM_UNKNOWN
        return _FORM_QUICKLIST if self.packed_bytes < 0 else _FORM_LISTPACK

    def keep_form(self, form: int) -> None:
        """Makes a copy that was just decoded answer `encoding` as its original did."""
        if form == _FORM_QUICKLIST:
            self.packed_bytes = _QUICKLIST
        elif form == _FORM_LISTPACK:
            self.packed_bytes = entries_bytes(self) + HEADER_BYTES

    # -- changes, for effects only

    def push(self, left: bool, elements: list[bytes], config: DataConfig) -> None:
        """Pushes elements one after the other to one end."""
        if self.packed_bytes == _UNKNOWN:
            self._pack(config)
        blocks, at = self.blocks, 0 if left else -1
        end = blocks[at]
        if isinstance(end, Page) and end.size > _EXTENDED_BYTES_MAX:
            blocks.insert(0 if left else len(blocks), [])
            self._ends = None
        block = self._edit(at)
        if self.packed_bytes != _QUICKLIST:
            self._grow(elements, config)
        self.length += len(elements)
        self.resident_bytes += block_bytes(elements)
        if len(elements) == 1:
            if len(block) >= _BLOCK_MAX:
                blocks.insert(0 if left else len(blocks), [elements[0]])
                self._ends = None
            elif left:
                block.insert(0, elements[0])
            else:
                block.append(elements[0])
            return
        if left:
            block[:0] = elements[::-1]
            if len(block) > _BLOCK_MAX:
                blocks[0:1] = _split(block)
                self._ends = None
        else:
            block.extend(elements)
            if len(block) > _BLOCK_MAX:
                blocks[-1:] = _split(block)
                self._ends = None

    def pop(self, left: bool, config: DataConfig) -> bytes:
        """Removes and returns the element at one end. The list must have another one."""
        at = 0 if left else -1
        block = self._edit(at)
        element = block.pop(0) if left else block.pop()
        if len(block) == 0:
            del self.blocks[at]
            self._ends = None
        length = self.length = self.length - 1
        self.resident_bytes -= ELEMENT_BYTES + len(element)
        if self.packed_bytes >= 0 or not length & (length - 1):
            self._shrink((element,), config)
        return element

    def pop_many(self, left: bool, count: int, config: DataConfig) -> list[bytes]:
        """Removes `count` elements from one end, and returns them as popped. The list must have more."""
        removed = self.ends(left, count)
        self._cut(left, count)
        self._shrink(removed, config)
        return removed

    def cut(self, left: bool, count: int, config: DataConfig) -> list[Block]:
        """The same for a list that is no listpack. Returns whole blocks, for `attach`, so it reads at most one page."""
        removed = self._cut(left, count)
        self._shrink((), config)
        return removed

    def _cut(self, left: bool, count: int) -> list[Block]:
        blocks, whole, missing = self.blocks, 0, count
        while _length(blocks[whole if left else -1 - whole]) <= missing:
            missing -= _length(blocks[whole if left else -1 - whole])
            whole += 1
        rest: list[bytes] = []
        if missing:
            block = self._edit(whole if left else -1 - whole)
            part = slice(0, missing) if left else slice(len(block) - missing, None)
            rest = block[part]
            del block[part]
        removed: list[Block] = []
        if whole:
            ends = slice(0, whole) if left else slice(len(blocks) - whole, None)
            removed = blocks[ends]
            del blocks[ends]
            self._ends = None
        if missing:
            removed.insert(whole if left else 0, rest)
        self.length -= count
        self.resident_bytes -= _blocks_bytes(removed)
        return removed

    def attach(self, left: bool, blocks: list[Block], packed_bytes: int) -> None:
        """Takes back `cut`, before which the list had these `packed_bytes`."""
        at = 0 if left else len(self.blocks)
        self.blocks[at:at] = blocks
        self.resident_bytes += _blocks_bytes(blocks)
        self.length += sum([_length(block) for block in blocks])
        self.packed_bytes, self._ends = packed_bytes, None

    def set(self, index: int, element: bytes, config: DataConfig) -> bytes:
        """Replaces an element. Returns the one that was there."""
        number, offset = self._locate(index)
        block = self._edit(number)
        old = block[offset]
        block[offset] = element
        self.resident_bytes += len(element) - len(old)
        if self.packed_bytes >= 0:
            self.packed_bytes -= entries_bytes((old,))
            self.length -= 1
            self._grow((element,), config)
            self.length += 1
        else:
            self._shrink((), config)
        return old

    def insert(self, index: int, element: bytes, config: DataConfig) -> None:
        """Inserts an element so that it stands at `index`, which may be the length."""
        number, offset = self._locate(index) if index < self.length else (-1, _length(self.blocks[-1]))
        if isinstance(self.blocks[number], Page) and (number < 0 or not offset) and self.packed_bytes == _QUICKLIST:
            number, offset = len(self.blocks) if number < 0 else number, 0  # so a rollback reads no further page
            self.blocks.insert(number, [])
        block = self._edit(number)
        if self.packed_bytes != _QUICKLIST:
            self._grow((element,), config)
        block.insert(offset, element)
        self.resident_bytes += ELEMENT_BYTES + len(element)
        self.length += 1
        self._ends = None
        if len(block) > 2 * _BLOCK_MAX:
            at = number % len(self.blocks)
            self.blocks[at : at + 1] = _split(block)

    def remove(self, indexes: Sequence[int], config: DataConfig) -> list[bytes]:
        """Removes the elements at ascending indexes, but not all there are. Returns them."""
        removed: list[bytes] = []
        if len(indexes) == 1:
            number, offset = self._locate(indexes[0])
            removed.append(self._edit(number).pop(offset))
        else:
            for index in indexes if self.is_paged else ():
                self._open(self._locate(index)[0])
            self._remove_many(indexes, removed)
        self.blocks = [block for block in self.blocks if _length(block) > 0]
        self._ends = None
        self.length -= len(removed)
        self.resident_bytes -= block_bytes(removed)
        self._shrink(removed, config)
        return removed

    def _remove_many(self, indexes: Sequence[int], removed: list[bytes]) -> None:
        base = at = 0
        for number, block in enumerate(self.blocks):
            end = base + _length(block)
            first = at
            while at < len(indexes) and indexes[at] < end:
                removed.append(self._open(number)[indexes[at] - base])
                at += 1
            for index in reversed(indexes[first:at]):
                del self._edit(number)[index - base]
            base = end
            if at == len(indexes):
                return

    def reinsert(self, places: Sequence[tuple[int, bytes]], config: DataConfig) -> None:
        """Takes back `remove`: (index, element), ascending."""
        if len(places) <= _REBUILD_FROM or self.is_paged:
            for index, element in places:
                self.insert(index, element, config)
            return
        old = iter(self)
        flat: list[bytes] = []
        for index, element in places:
            while len(flat) < index:
                flat.append(next(old))
            flat.append(element)
        flat.extend(old)
        self.blocks = _split(flat)
        self._ends = None
        self.length, self.resident_bytes = len(flat), block_bytes(flat)
        if self.packed_bytes >= 0:
            self.packed_bytes += entries_bytes(element for _, element in places)

    def extend(self, elements: list[bytes]) -> None:
        """Adds elements to the end of a large list that is being loaded."""
        if not self.length:
            self.blocks.clear()
        self.blocks += _split(elements)
        self.resident_bytes += block_bytes(elements)
        self.length += len(elements)
        self.packed_bytes, self._ends = _UNKNOWN, None

    def add_pages(self, pages: list[Page]) -> None:
        """The same for pages."""
        if not self.length:
            self.blocks.clear()
        self.blocks.extend(pages)
        self.length += sum([page.count for page in pages])
        self.packed_bytes, self._ends, self.is_paged = _UNKNOWN, None, True

    def put_pages(self, start: int, stop: int, blocks: list[Block]) -> None:
        """Replaces some blocks by others with the same elements."""
        self.resident_bytes += _blocks_bytes(blocks) - _blocks_bytes(self.blocks[start:stop])
        self.blocks[start:stop] = blocks
        self._ends, self.is_paged = None, True

    def splice(self, start: int, count: int, blocks: list[Any]) -> list[Block]:
        """Replaces `count` elements of a staged list by some blocks. Returns their blocks."""
        first = self._split_at(start)
        stop = self._split_at(start + count)
        removed = self.blocks[first:stop]
        if not self.length:
            self.blocks.clear()
        self.blocks[first:stop] = blocks
        self.resident_bytes += _blocks_bytes(blocks) - _blocks_bytes(removed)
        self.length += sum([_length(block) for block in blocks]) - count
        if not self.length:
            self.blocks.append([])
        self.packed_bytes, self._ends = _UNKNOWN, None
        return removed

    # -- inside

    def _split_at(self, index: int) -> int:
        """Has a block begin at an index, and returns its number. Raises: Unreadable."""
        if index == self.length:
            return len(self.blocks) if index else 0
        number, offset = self._locate(index)
        if not offset:
            return number
        block = self._open(number)
        halves: list[Block] = [block[:offset], block[offset:]]
        self.blocks[number : number + 1] = halves
        self._ends = None
        return number + 1

    def _open(self, number: int) -> list[bytes]:
        """A block, which is in memory from now on. Raises: Unreadable."""
        block = self.blocks[number]
        if isinstance(block, list):
            return block
        elements: list[bytes] = block.content.take()
        self.blocks[number] = elements
        self.resident_bytes += block_bytes(elements)
        return elements

    def _edit(self, number: int) -> list[bytes]:
        """The same for a block that is about to be changed in place."""
        block = self._open(number)
        if self.frozen is not None:
            self.frozen.save(block)
        return block

    def _locate(self, index: int) -> tuple[int, int]:
        """Block number and offset of an index; that of the length is one behind the last element."""
        blocks = self.blocks
        first, last = _length(blocks[0]), _length(blocks[-1])
        if index < first:
            return 0, index
        from_end = self.length - index
        if from_end <= last:
            return len(blocks) - 1, last - from_end
        if self._ends is None:
            self._ends = list(accumulate(map(len, blocks[1:-1])))
        ends = self._ends
        index -= first
        at = bisect_right(ends, index)
        return at + 1, index - ends[at - 1] if at else index

    def _pack(self, config: DataConfig) -> None:
        """Finds the encoding from the elements alone, as Redis does when it loads a list."""
        found = _QUICKLIST
        if self.length < _COUNT_MAX and self._paged_bytes() < _LISTPACK_BYTES_MAX:
            packed_bytes = entries_bytes(self) + HEADER_BYTES
            if not exceeds_limit(config.list_max_listpack_size, packed_bytes, self.length):
                found = packed_bytes
        self.packed_bytes = found

    def _paged_bytes(self) -> int:
        return sum([block.size for block in self.blocks if isinstance(block, Page)]) if self.is_paged else 0

    def _grow(self, elements: Sequence[bytes], config: DataConfig) -> None:
        """Accounts for elements that are about to be added to a listpack. Redis decides by their plain length."""
        if self.packed_bytes == _UNKNOWN:
            self._pack(config)
            if self.packed_bytes < 0:
                return
        added = sum(map(len, elements))
        if exceeds_limit(config.list_max_listpack_size, self.packed_bytes + added, self.length + len(elements)):
            self.packed_bytes = _QUICKLIST
        else:
            self.packed_bytes += entries_bytes(elements)

    def _shrink(self, removed: Sequence[bytes], config: DataConfig) -> None:
        """Accounts for removed elements. A quicklist becomes a listpack again below half the limit; that is looked at
        whenever the length passes a power of two."""
        length = self.length
        if self.packed_bytes >= 0:
            self.packed_bytes -= entries_bytes(removed)
        elif self.packed_bytes == _QUICKLIST and not length & (length - 1) and len(self.blocks) == 1:
            if isinstance(self.blocks[0], Page):
                return  # a read could fail behind the change
            packed_bytes = entries_bytes(self) + HEADER_BYTES
            if not exceeds_limit(config.list_max_listpack_size, packed_bytes, length, divisor=2):
                self.packed_bytes = packed_bytes


def elements_of(block: Block) -> list[bytes]:
    """Not to be changed. Raises: Unreadable."""
    return block if isinstance(block, list) else block.content.read()


def block_bytes(block: Block) -> int:
    """The memory of a block's elements. Those of a page are on disk."""
    return total_length(block) + ELEMENT_BYTES * len(block) if isinstance(block, list) else 0


def _blocks_bytes(blocks: list[Block]) -> int:
    return sum([block_bytes(block) for block in blocks])


def copy_of(block: Block) -> Block:
    return block.copy() if isinstance(block, list) else block


def _length(block: Block) -> int:
    return len(block) if isinstance(block, list) else block.count


def _split(flat: list[bytes]) -> list[Block]:
    if len(flat) <= _BLOCK_MAX:
        return [flat]
    return [flat[at : at + _BLOCK_MAX] for at in range(0, len(flat), _BLOCK_MAX)]
