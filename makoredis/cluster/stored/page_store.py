"""Writes, reads and deletes the pages of one shard's lists and streams (docs/adr/0137).

A page is written when it is made, ahead of any row that lists it, and its bytes stay in memory until then. It is
deleted when no valid row lists it and no object refers to it. So an undo, a renamed value and a view that SYNC reads
keep their pages without knowing of them.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any
from weakref import WeakValueDictionary

from makoredis.base.errors import StorageError, Unreadable
from makoredis.base.ids import ShardId
from makoredis.base.uptime import monotonic
from makoredis.cluster.log.log_owner import Disk, Written, nothing
from makoredis.cluster.stored.cold_rows import ColdReads, LoopReader, unreadable
from makoredis.data import paging, parts
from makoredis.data.encoding_stream import decode_items
from makoredis.data.values import List, Stream, Value
from makoredis.data.values.list_blocks import ELEMENT_BYTES
from makoredis.data.values.page import Page
from makoredis.storage import pages
from makoredis.storage.engine import Getter, Reader
from makoredis.storage.state import DELETE_ROWS, FIRST_PART, NEXT_PART, Row, StateTable
from makoredis.storage.store import Store

CACHE_BYTES_MAX = 16 << 20
UNWRITTEN_BYTES_MAX = 2 << 20
"""No more pages are made while so many bytes wait for the disk, except to end a value's row."""
REFERENCE_PAGES = 1024
"""In one part."""


class _Content:
    """Of one page (`PageContent`)."""

    __slots__ = ("__weakref__", "is_stream", "number", "size", "store", "unwritten")

    def __init__(self, store: "PageStore", number: int, is_stream: bool, unwritten: bytes | None = None) -> None:
        self.store = store
        self.number = number
        self.is_stream = is_stream
        self.unwritten = unwritten
        self.size = 0

    def __del__(self) -> None:
        self.store.stored_bytes -= self.size

    def count_as(self, size: int) -> None:
        self.store.stored_bytes += size - self.size
        self.size = size

    def read(self) -> list[Any]:
        return self.store.cached(self)

    def take(self) -> list[Any]:
        return decode_items(self.store.part(self), is_stream=self.is_stream)

    def encoded(self) -> bytes:
        return self.store.part(self)

    def release(self, value: paging.Paged) -> None:
        while self.store.has_room() and self.store.page_out(value):
            continue

    def copy_bytes_max(self) -> float:
        return self.store.reads.value_bytes_max


class PageStore:
    """For the loop.

    Attributes:
        value_count: of the rows that list pages.
        stored_bytes: of the pages that objects refer to.
    """

    def __init__(
        self, store: Store, disk: Disk, table: StateTable, reads: ColdReads, stored: Reader | None = None
    ) -> None:
        """
        Args:
            stored: lists the pages that exist, in place of the store.
        """
        self._store = store
        self._disk = disk
        self._table = table
        self.reads = reads
        self.shard: ShardId = table.shard
        self.reader: Getter = LoopReader(store, reads)
        self._stored = pages.stored_numbers(stored or store.engine, table.shard)
        self._next_number = max(self._stored, default=0) + 1
        self._unlisted: list[int] | None = None
        """Pages that no row lists; None: rows have changed."""
        self._referenced: WeakValueDictionary[int, _Content] = WeakValueDictionary()
        self._cache: OrderedDict[int, tuple[list[Any], int]] = OrderedDict()
        self._cache_bytes = self._unwritten_bytes = 0
        self.cache_bytes_max = CACHE_BYTES_MAX
        self.value_count = self.stored_bytes = 0
        self.is_disk_full = False
        self._is_closed = False

    def close(self) -> None:
        """The replica is deleted, with its pages. A later one of the same shard uses their numbers again."""
        self._is_closed, self._cache_bytes = True, 0
        self._cache.clear()

    def _limits(self) -> paging.Sizes:
        return paging.TINY if self.reads.is_eager else paging.USUAL

    def has_pages(self) -> bool:
        return len(self._referenced) > 0

    def memory_bytes(self) -> int:
        return self._cache_bytes + self._unwritten_bytes

    # -- writing

    def suits(self, value: Value) -> bool:
        """Whether a value is kept in pages."""
        if not isinstance(value, List | Stream):
            return False
        return value.is_paged or self._limits().suit(value)

    def has_room(self) -> bool:
        return self._store.is_open and not self.is_disk_full and not self._is_closed

    def is_held(self) -> bool:
        return self._unwritten_bytes >= UNWRITTEN_BYTES_MAX

    def page_out(self, value: paging.Paged) -> int:
        """One step. Returns about the memory that it frees; 0: all of the value is in pages."""
        return paging.page_out(value, partial(self._write, isinstance(value, Stream)), self._limits())

    def parts_of(self, value: paging.Paged) -> Iterator[bytes]:
        """The parts of a value as it is now, with references in place of its elements."""
        while self.page_out(value):
            continue
        first, rest = parts.around_elements(value)
        return chain([first], _references(paging.pages_of(value)), rest)

    def paged(self, rows: Iterable[Any]) -> Iterator[Any]:
        """A snapshot's items, with the elements of large lists and streams written as pages: None for each."""
        held: list[Page] = []
        first: Row | None = None
        size = 0
        for row in rows:
            part = row[6] if first is not None and isinstance(row, tuple) and row[5] == NEXT_PART else b""
            size += len(part)
            is_page = part.startswith(parts.ELEMENTS) and size >= self._limits().value_bytes
            if first is not None and held and (not is_page or len(held) == REFERENCE_PAGES):
                yield from ((*first[:5], NEXT_PART, each) for each in _references(held))
                held = []
            if first is not None and is_page:
                is_stream = first[6].startswith(parts.STREAM)
                held.append(paging.page_of_part(part, partial(self._write, is_stream), is_stream=is_stream))
                yield None
                continue
            if not part:
                is_first = isinstance(row, tuple) and row[5] == FIRST_PART
                first, size = row if is_first and row[6].startswith((parts.LIST, parts.STREAM)) else None, 0
            yield row
        if first is not None:
            yield from ((*first[:5], NEXT_PART, each) for each in _references(held))

    def _write(self, is_stream: bool, part: bytes) -> _Content:
        number, self._next_number = self._next_number, self._next_number + 1
        content = self._referenced[number] = _Content(self, number, is_stream, part)
        self._stored.add(number)
        content.count_as(len(part))
        self._unlisted = None
        self._unwritten_bytes += len(part)
        self._disk.submit(pages.write_ops(self.shard, number, part), Written(partial(self._written, content)))
        return content

    def _written(self, content: _Content) -> None:
        self._unwritten_bytes -= len(content.unwritten or b"")
        content.unwritten = None

    # -- reading

    def attach(self, value: Value | None, reference: bytes) -> None:
        """Appends the pages that a part lists to a value that is being loaded."""
        assert isinstance(value, List | Stream)
        packed, description = pages.split(reference)
        is_stream, known = isinstance(value, Stream), self._referenced
        contents = [known.setdefault(each, _Content(self, each, is_stream)) for each in pages.numbers_in(packed)]
        for content, page in zip(contents, paging.attach(value, contents, description)):
            content.count_as(page.size)

    def part(self, content: _Content) -> bytes:
        """Raises: Unreadable."""
        if content.unwritten is not None:
            return content.unwritten
        if self._is_closed:
            raise Unreadable(f"this node has deleted its replica of shard {self.shard} while a value of it was read")
        started = monotonic()
        try:
            part = pages.read_page(self.reader, self.shard, content.number)
        except StorageError as error:
            raise unreadable(error) from error
        self.reads.count += 1
        self.reads.seconds += monotonic() - started
        return part

    def cached(self, content: _Content) -> list[Any]:
        """The items of a page, which stay in memory while they are among those that were read last."""
        cache = self._cache
        if (found := cache.get(content.number)) is not None:
            cache.move_to_end(content.number)
            return found[0]
        part = self.part(content)
        items = decode_items(part, is_stream=content.is_stream)
        size = len(part) * (1 + content.is_stream) + ELEMENT_BYTES * len(items)
        cache[content.number] = (items, size)
        self._cache_bytes += size
        while self._cache_bytes > self.cache_bytes_max and cache:
            self._cache_bytes -= cache.popitem(last=False)[1][1]
        return items

    # -- deleting

    def note_rows_changed(self) -> None:
        self._unlisted = None

    def collect(self) -> None:
        """Deletes unused pages. Only while the table's record of its rows is what the disk has been handed."""
        if self._unlisted is None:
            listed = self._table.listed_pages() if self._stored else []
            self._unlisted = sorted(self._stored.difference(*map(pages.numbers_in, listed)))
            self.value_count = len(listed)
        unused = [number for number in self._unlisted if number not in self._referenced]
        if not unused:
            return
        self._stored.difference_update(unused)
        self._unlisted = [number for number in self._unlisted if number in self._stored]
        for number in unused:
            self._cache_bytes -= self._cache.pop(number, ((), 0))[1]
        for at in range(0, len(unused), DELETE_ROWS):
            self._disk.submit(pages.delete_ops(self.shard, unused[at : at + DELETE_ROWS]), Written(nothing))


def _references(all_pages: list[Page]) -> Iterator[bytes]:
    for at in range(0, len(all_pages), REFERENCE_PAGES):
        some = all_pages[at : at + REFERENCE_PAGES]
        yield pages.reference([page.content.number for page in some], paging.describe(some))
