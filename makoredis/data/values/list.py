"""A list of byte strings: cheap at both ends, and in the middle about as cheap as in Redis.

An unrolled list of packed blocks (`list_blocks`), like Redis's quicklist. An element far from both ends is found by
`BlockLengths`, which is made at the first such access and kept up to date from then on.
A block that shrinks is joined with a neighbour, so the list's memory follows its content
whatever its history.

With cold values a block may be a `Page`, whose elements are on disk. Reading leaves it there, and a change replaces it
by its elements first, so that a failed read changes nothing.

Invariants:
* `length` is the number of elements over all blocks.
* `resident_bytes` is the sum of `block_bytes` over all blocks.
* `_lengths`, if there is one, has the length of each block.
* `packed_bytes` is what they would take in a listpack; `_QUICKLIST` once Redis would have made it one, `_UNKNOWN` while
  nobody has asked.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, Final

from mypy_extensions import i32, i64

from makoredis.data.config import DataConfig
from makoredis.data.listpack import HEADER_BYTES, entries_bytes, entry_bytes, exceeds_limit
from makoredis.data.tables import total_length
from makoredis.data.values.block_lengths import BlockLengths
from makoredis.data.values.list_blocks import (
    CHUNK_BYTES_MAX,
    CHUNK_LENGTH_MAX,
    PACKED_ELEMENT_BYTES_MAX,
    Block,
    blocks_bytes,
    blocks_of,
    elements_of,
    joined,
    length_of,
)
from makoredis.data.values.packed import BYTE, checked_sizes, end_of, entry_of, find, skip, text_at, unpack
from makoredis.data.values.page import Page

_REBUILD_FROM: Final = 64
"""Reinserting more than one in this many elements rebuilds the list instead of looking for each place."""
_NEAR_BLOCKS: Final = 16
_COUNTED_BLOCKS: Final = 1024
"""A list that grows to more blocks, or is loaded so, gets its `BlockLengths` at once."""
_QUICKLIST: Final = -1
_UNKNOWN: Final = -2
_FORM_UNKNOWN: Final = 0
_FORM_LISTPACK: Final = 1
_FORM_QUICKLIST: Final = 2
_COUNT_MAX: Final = 1 << 16
"""No listpack of the allowed sizes holds so many elements."""
_LISTPACK_BYTES_MAX: Final = 128 << 10
"""Nor what takes so many bytes in pages."""
_CONVERTED_LENGTH_MAX: Final = 512
"""A longer quicklist does not become a listpack again."""
_EXTENDED_BYTES_MAX: Final = 16 << 10
"""A push begins a new block beside a larger page."""


class List:
    """A list. Indexes count from 0 and are in range; commands see to negative ones."""

    __slots__ = ("_lengths", "_listpack_bytes", "blocks", "is_copy", "is_paged", "length", "resident_bytes")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        flat = list(elements)
        self.blocks: list[Block] = blocks_of(flat).copy()  # without room to grow
        self.length = len(flat)
        self.resident_bytes = blocks_bytes(self.blocks)
        self.is_copy = False
        """Whether it is a copy of a resting value, which must not be changed."""
        self._lengths: BlockLengths | None = None
        if len(self.blocks) > _COUNTED_BLOCKS:
            self._counted()
        self._listpack_bytes: i32 = _UNKNOWN if flat else HEADER_BYTES
        self.is_paged = False
        """Whether it has ever had a page."""

    @staticmethod
    def from_packed(packed: bytes) -> "List":
        """Returns the list of some `packed` bytes. Raises: ValueError if they are malformed or empty."""
        length = int(checked_sizes(packed)[0])
        if length > CHUNK_LENGTH_MAX or len(packed) > PACKED_ELEMENT_BYTES_MAX:
            return List(unpack(packed, 0, length))
        made = List()
        made.blocks, made.length, made.resident_bytes = [BYTE[length] + packed], length, len(packed)
        made._listpack_bytes = _UNKNOWN
        return made

    def image(self) -> bytes:
        """Returns its only block if that is packed and the list has never had a page, and otherwise nothing."""
        block = self.blocks[0] if len(self.blocks) == 1 and not self.is_paged else b""
        return block if isinstance(block, bytes) else b""

    @staticmethod
    def from_image(image: bytes, length: int, packed_bytes: int, form: int, is_copy: bool) -> "List":
        """Returns the list whose `image` this process has made. Nothing is validated."""
        made = List()
        made.blocks, made.length, made.is_copy = [image], length, is_copy
        made.resident_bytes = blocks_bytes(made.blocks)
        if form == _FORM_LISTPACK:
            made._listpack_bytes = packed_bytes
        else:
            made._listpack_bytes = _QUICKLIST if form == _FORM_QUICKLIST else _UNKNOWN
        return made

    @property
    def packed(self) -> bytes:
        """The entries of all elements; empty if some are long or on disk."""
        chunks = [block[1:] for block in self.blocks if isinstance(block, bytes)]
        return b"".join(chunks) if len(chunks) == len(self.blocks) else b""

    @property
    def packed_bytes(self) -> int:
        return int(self._listpack_bytes)

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(elements_of, self.blocks))

    def __reversed__(self) -> Iterator[bytes]:
        return chain.from_iterable(map(reversed, map(elements_of, reversed(self.blocks))))

    def __getitem__(self, index: int) -> bytes:
        number, offset = self._locate(index)
        return _element_at(self.blocks[number], offset)

    def end(self, left: bool) -> bytes:
        """The element that is about to be popped."""
        block = self._open_end(left)
        return _element_at(block, 0 if left else length_of(block) - 1)

    def slice(self, start: int, stop: int) -> list[bytes]:
        """The elements from index `start` up to, not including, `stop`; a new list."""
        if start >= stop:
            return []
        number, offset = self._locate(start)
        result = _slice_of(self.blocks[number], offset, stop - start)
        while len(result) < stop - start:
            number += 1
            result += _slice_of(self.blocks[number], 0, stop - start - len(result))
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
            count += length_of(block)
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
        entry = entry_of(element) if len(element) <= PACKED_ELEMENT_BYTES_MAX else b""
        passed = 0
        for block in self.blocks if from_left else reversed(self.blocks):
            if among and passed >= among:
                return
            base = passed if from_left else self.length - passed - length_of(block)
            found = _offsets_in(block, element, entry)
            for offset in found if from_left else reversed(found):
                yield base + offset
            passed += length_of(block)

    def copy(self) -> "List":
        """A list that shares the pages of this one."""
        other = List()
        other.blocks = self.blocks.copy()
        other.length, other._listpack_bytes, other.is_paged = self.length, self._listpack_bytes, self.is_paged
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
            self._listpack_bytes = _QUICKLIST
        elif form == _FORM_LISTPACK:
            self._listpack_bytes = entries_bytes(self) + HEADER_BYTES

    # -- changes, for effects only

    def push(self, left: bool, elements: list[bytes], config: DataConfig) -> None:
        """Pushes elements one after the other to one end."""
        if self.packed_bytes == _UNKNOWN:
            self._pack(config)
        if self.length:
            end = self.blocks[0 if left else -1]
            if isinstance(end, Page) and end.size <= _EXTENDED_BYTES_MAX:
                self._open_end(left)
        if self.packed_bytes != _QUICKLIST:
            self._grow(elements, config)
        if len(elements) > 1 or not self._push_into_chunk(left, elements[0]):
            at = 0 if left else len(self.blocks)
            self._replace(at, at, blocks_of(elements[::-1] if left else elements))
        self.length += len(elements)

    def _push_into_chunk(self, left: bool, element: bytes) -> bool:
        """Adds an element to the chunk at one end, and returns False if there is none with room."""
        if not self.length or len(element) > PACKED_ELEMENT_BYTES_MAX:
            return False
        at = 0 if left else -1
        chunk = self.blocks[at]
        if not isinstance(chunk, bytes) or chunk[0] == CHUNK_LENGTH_MAX:
            return False
        entry, count = entry_of(element), BYTE[chunk[0] + 1]
        if len(chunk) - 1 + len(entry) > CHUNK_BYTES_MAX:
            return False
        self.blocks[at] = b"%b%b%b" % (count, entry, chunk[1:]) if left else b"%b%b%b" % (count, chunk[1:], entry)
        self.resident_bytes += len(entry)
        if self._lengths is not None:
            self._lengths.add(0 if left else len(self.blocks) - 1, 1)
        return True

    def pop(self, left: bool, config: DataConfig) -> bytes:
        """Removes and returns the element at one end. The list must have another one."""
        block = self._open_end(left)
        if isinstance(block, bytes) and block[0] > 1:
            at: i64 = 1 if left else skip(block, 1, block[0] - 1)
            element = text_at(block, at)
            rest = BYTE[block[0] - 1] + (block[end_of(block, 1) :] if left else block[1:at])
            self.blocks[0 if left else -1] = rest
            self.resident_bytes -= len(block) - len(rest)
            if self._lengths is not None:
                self._lengths.add(0 if left else len(self.blocks) - 1, -1)
            self.length -= 1
        else:
            element = _element_at(block, 0 if left else length_of(block) - 1)
            self._cut(left, 1)
        if self.packed_bytes >= 0:
            self._listpack_bytes = self.packed_bytes - entry_bytes(element)
        elif not self.length & (self.length - 1):
            self._shrink([], config)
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
        self._shrink([], config)
        return removed

    def _cut(self, left: bool, count: int) -> list[Block]:
        if left:
            return self._take(0, self._split_at(count))
        start = self._split_at(self.length - count)
        return self._take(start, len(self.blocks))

    def _take(self, start: int, stop: int) -> list[Block]:
        removed = self.blocks[start:stop]
        self._replace(start, stop, [])
        self.length -= sum([length_of(block) for block in removed])
        return removed

    def attach(self, left: bool, blocks: list[Block], packed_bytes: int) -> None:
        """Takes back `cut`, before which the list had these `packed_bytes`."""
        at = 0 if left else len(self.blocks)
        self._replace(at, at, blocks)
        self.length += sum([length_of(block) for block in blocks])
        self._listpack_bytes = packed_bytes

    def set(self, index: int, element: bytes, config: DataConfig) -> bytes:
        """Replaces an element. Returns the one that was there."""
        number, offset = self._open_at(index)
        old = _element_at(self.blocks[number], offset)
        self._change(number, offset, 1, [element])
        if self.packed_bytes >= 0:
            self._listpack_bytes = self.packed_bytes - entry_bytes(old)
            self.length -= 1
            self._grow([element], config)
            self.length += 1
        else:
            self._shrink([], config)
        return old

    def insert(self, index: int, element: bytes, config: DataConfig) -> None:
        """Inserts an element so that it stands at `index`, which may be the length."""
        number, offset = self._locate(index) if index < self.length else (len(self.blocks), 0)
        if offset:  # between blocks no page is read, so that a rollback reads none
            number, offset = self._open_at(index)
        if self.packed_bytes != _QUICKLIST:
            self._grow([element], config)
        if offset:
            self._change(number, offset, 0, [element])
        else:
            self._replace(number, number, blocks_of([element]))
        self.length += 1

    def remove(self, indexes: Sequence[int], config: DataConfig) -> list[bytes]:
        """Removes the elements at ascending indexes, but not all there are. Returns them."""
        for index in indexes if self.is_paged else ():
            self._open_at(index)
        if len(indexes) == 1:
            number, offset = self._locate(indexes[0])
            removed = [_element_at(self.blocks[number], offset)]
            self._change(number, offset, 1, [])
        else:
            removed = self._remove_many(indexes) if len(indexes) > 0 else []
        self.length -= len(removed)
        self._shrink(removed, config)
        return removed

    def _remove_many(self, indexes: Sequence[int]) -> list[bytes]:
        """Goes over the blocks from the first index to the last."""
        removed: list[bytes] = []
        kept: list[Block] = []
        start, offset = self._locate(indexes[0])
        number, base = start, indexes[0] - offset
        while len(removed) < len(indexes):
            block = self.blocks[number]
            first, end = len(removed), base + length_of(block)
            stop = bisect_left(indexes, end, first)
            pieces = [block]
            if stop > first:
                elements, gone = elements_of(block), {index - base for index in indexes[first:stop]}
                removed += [elements[index - base] for index in indexes[first:stop]]
                pieces = blocks_of([element for at, element in enumerate(elements) if at not in gone])
            for piece in pieces:
                whole = joined(kept[-1], piece) if len(kept) > 0 else None
                if whole is None:
                    kept.append(piece)
                else:
                    kept[-1] = whole
            number, base = number + 1, end
        self._replace(start, number, kept)
        return removed

    def reinsert(self, places: Sequence[tuple[int, bytes]], config: DataConfig) -> None:
        """Takes back `remove`: (index, element), ascending."""
        if len(places) <= max(_REBUILD_FROM, self.length // _REBUILD_FROM) or self.is_paged:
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
        self._replace(0, len(self.blocks), blocks_of(flat))
        self.length = len(flat)
        if self.packed_bytes >= 0:
            self._listpack_bytes = self.packed_bytes + entries_bytes(element for _, element in places)

    def extend(self, elements: list[bytes]) -> None:
        """Adds elements to the end of a large list that is being loaded."""
        self._replace(len(self.blocks), len(self.blocks), blocks_of(elements))
        self.length += len(elements)
        self._listpack_bytes = _UNKNOWN

    def add_pages(self, pages: list[Page]) -> None:
        """The same for pages."""
        self._put(len(self.blocks), len(self.blocks), list(pages))
        self.length += sum([page.count for page in pages])
        self._listpack_bytes, self.is_paged = _UNKNOWN, True

    def put_pages(self, start: int, stop: int, blocks: list[Block]) -> None:
        """Replaces some blocks by others with the same elements."""
        self._replace(start, stop, blocks)
        self.is_paged = True

    def splice(self, start: int, count: int, runs: list[Any]) -> list[Block]:
        """Replaces `count` elements of a staged list by some blocks or lists of elements. Returns their blocks."""
        blocks: list[Block] = []
        for run in runs:
            blocks += blocks_of(run) if isinstance(run, list) else [run]
        first = self._split_at(start)
        stop = self._split_at(start + count)
        removed = self.blocks[first:stop]
        self._replace(first, stop, blocks)
        self.length += sum([length_of(block) for block in blocks]) - count
        self._listpack_bytes = _UNKNOWN
        return removed

    # -- inside

    def _put(self, start: int, stop: int, blocks: list[Block]) -> None:
        """Replaces some blocks as they are."""
        if len(self.blocks) == 0:
            self.blocks = blocks.copy()  # without room to grow
        else:
            self.blocks[start:stop] = blocks
        if self._lengths is not None:
            self._lengths.replace(start, stop, [length_of(block) for block in blocks])
            if len(self.blocks) <= _NEAR_BLOCKS:
                self._lengths = None
        elif len(self.blocks) > _COUNTED_BLOCKS:
            self._counted()

    def _counted(self) -> BlockLengths:
        if self._lengths is None:
            self._lengths = BlockLengths([length_of(block) for block in self.blocks])
        return self._lengths

    def _replace(self, start: int, stop: int, blocks: list[Block]) -> None:
        """Replaces some blocks, and joins the new ones with their neighbours. The length is left to the caller."""
        self.resident_bytes += blocks_bytes(blocks) - blocks_bytes(self.blocks[start:stop])
        self._put(start, stop, blocks)
        self._join_at(start + len(blocks))
        if len(blocks) > 0:
            self._join_at(start)

    def _join_at(self, number: int) -> None:
        """Joins a block with the one before it, if they fit into one."""
        if 0 < number < len(self.blocks):
            block = joined(self.blocks[number - 1], self.blocks[number])
            if block is not None:
                self._put(number - 1, number + 1, [block])

    def _change(self, number: int, offset: int, count: int, elements: list[bytes]) -> None:
        """Replaces `count` elements within a block that is in memory."""
        block, new = self.blocks[number], blocks_of(elements)
        pieces = _head_of(block, offset) + new + _tail_of(block, offset + count)
        at = len(pieces) - 1
        while at > 0:
            whole = joined(pieces[at - 1], pieces[at])
            if whole is not None:
                pieces[at - 1] = whole
                pieces.pop(at)
            at -= 1
        self._replace(number, number + 1, pieces)

    def _split_at(self, index: int) -> int:
        """Has a block begin at an index, and returns its number. Raises: Unreadable."""
        if index == self.length:
            return len(self.blocks)
        number, offset = self._locate(index)
        if offset:
            number, offset = self._open_at(index)
        if not offset:
            return number
        block = self.blocks[number]
        self._put(number, number + 1, _head_of(block, offset) + _tail_of(block, offset))
        return number + 1

    def _open(self, number: int, page: Page) -> None:
        """Replaces a page by blocks in memory. Raises: Unreadable."""
        blocks = blocks_of(page.content.take())
        self._put(number, number + 1, blocks)
        self.resident_bytes += blocks_bytes(blocks)

    def _open_at(self, index: int) -> tuple[int, int]:
        """Returns what `_locate` does, for a block that is in memory from now on. Raises: Unreadable."""
        number, offset = self._locate(index)
        block = self.blocks[number]
        if not isinstance(block, Page):
            return number, offset
        self._open(number, block)
        return self._locate(index)

    def _open_end(self, left: bool) -> Block:
        """Returns the block at one end, which is in memory from now on. Raises: Unreadable."""
        block = self.blocks[0 if left else -1]
        if not isinstance(block, Page):
            return block
        self._open(0 if left else len(self.blocks) - 1, block)
        return self.blocks[0 if left else -1]

    def _locate(self, index: int) -> tuple[int, int]:
        """Block number and offset of an index; that of the length is one behind the last element."""
        blocks = self.blocks
        first, last = length_of(blocks[0]), length_of(blocks[-1])
        if index < first:
            return 0, index
        from_end = self.length - index
        if from_end <= last:
            return len(blocks) - 1, last - from_end
        if self._lengths is None:
            near = self._locate_near_end(index)
            if near[0] >= 0:
                return near
        return self._counted().locate(index)

    def _locate_near_end(self, index: int) -> tuple[int, int]:
        """Does the same within a few blocks of either end, where a queue is trimmed. Returns -1 for any other index."""
        blocks, from_end = self.blocks, self.length - index
        for number in range(min(len(blocks), _NEAR_BLOCKS)):
            length = length_of(blocks[number])
            if index < length:
                return number, index
            index -= length
            from_end -= length_of(blocks[-1 - number])
            if from_end <= 0:
                return len(blocks) - 1 - number, -from_end
        return -1, 0

    def _pack(self, config: DataConfig) -> None:
        """Finds the encoding from the elements alone, as Redis does when it loads a list."""
        found = _QUICKLIST
        may_fit = not exceeds_limit(config.list_max_listpack_size, self.resident_bytes * 15 // 16, self.length)
        if may_fit and self.length < _COUNT_MAX and self._paged_bytes() < _LISTPACK_BYTES_MAX:
            packed_bytes = entries_bytes(self) + HEADER_BYTES
            if not exceeds_limit(config.list_max_listpack_size, packed_bytes, self.length):
                found = packed_bytes
        self._listpack_bytes = found

    def _paged_bytes(self) -> int:
        return sum([block.size for block in self.blocks if isinstance(block, Page)]) if self.is_paged else 0

    def _grow(self, elements: list[bytes], config: DataConfig) -> None:
        """Accounts for elements that are about to be added to a listpack. Redis decides by their plain length."""
        if self.packed_bytes == _UNKNOWN:
            self._pack(config)
            if self.packed_bytes < 0:
                return
        added = total_length(elements)
        if exceeds_limit(config.list_max_listpack_size, self.packed_bytes + added, self.length + len(elements)):
            self._listpack_bytes = _QUICKLIST
        else:
            self._listpack_bytes = self.packed_bytes + entries_bytes(elements)

    def _shrink(self, removed: list[bytes], config: DataConfig) -> None:
        """Accounts for removed elements. A quicklist becomes a listpack again below half the limit; that is looked at
        whenever the length passes a power of two."""
        length = self.length
        if self.packed_bytes >= 0:
            self._listpack_bytes = self.packed_bytes - entries_bytes(removed)
        elif self.packed_bytes == _QUICKLIST and not length & (length - 1) and length <= _CONVERTED_LENGTH_MAX:
            size = config.list_max_listpack_size
            if exceeds_limit(size, self.resident_bytes * 15 // 16, length, divisor=2):  # a listpack takes no less
                return
            if self._paged_bytes() > 0:
                return  # a read could fail behind the change
            packed_bytes = entries_bytes(self) + HEADER_BYTES
            if not exceeds_limit(size, packed_bytes, length, divisor=2):
                self._listpack_bytes = packed_bytes


def _element_at(block: Block, offset: int) -> bytes:
    return text_at(block, skip(block, 1, offset)) if isinstance(block, bytes) else elements_of(block)[offset]


def _slice_of(block: Block, offset: int, count: int) -> list[bytes]:
    """Returns up to `count` elements from an offset on, in a new list."""
    if isinstance(block, bytes):
        return unpack(block, skip(block, 1, offset), min(count, block[0] - offset))
    return elements_of(block)[offset : offset + count]


def _head_of(block: Block, count: int) -> list[Block]:
    """Returns a block with the first `count` elements of one in memory, or no block for none."""
    if not count:
        return []
    return [BYTE[count] + block[1 : skip(block, 1, count)] if isinstance(block, bytes) else elements_of(block)[:count]]


def _tail_of(block: Block, offset: int) -> list[Block]:
    """Does the same for the elements from an offset on."""
    count = length_of(block) - offset
    if not count:
        return []
    return [BYTE[count] + block[skip(block, 1, offset) :] if isinstance(block, bytes) else elements_of(block)[offset:]]


def _offsets_in(block: Block, element: bytes, entry: bytes) -> list[int]:
    """Returns where an element stands in a block. Its `entry` is empty if it is long."""
    if not isinstance(block, bytes):
        elements = elements_of(block)
        return [at for at, other in enumerate(elements) if other == element] if element in elements else []
    offsets: list[int] = []
    at: i64 = 1
    while len(entry) > 0 and block.find(entry, at) >= 0:  # that is faster than a walk, but may be inside an entry
        at, rank = find(block, entry, False, at, len(block))
        if at < 0:
            break
        offsets.append(int(rank) + (offsets[-1] + 1 if len(offsets) > 0 else 0))
        at += len(entry)
    return offsets
