"""Turns the blocks of a list and the nodes of a stream into pages, and describes these for a checkpoint.

A page's bytes are a part of elements (`parts`), so snapshots and backups carry pages as they carry any collection.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Any

import msgspec

from makoredis.base.record import record
from makoredis.data import parts
from makoredis.data.encoding_stream import decode_items, encode_node
from makoredis.data.excerpts import refusal
from makoredis.data.values import List, Stream, Value
from makoredis.data.values.list_blocks import ELEMENT_BYTES, Block, block_bytes, blocks_bytes, blocks_of, elements_of
from makoredis.data.values.page import Page, PageContent
from makoredis.data.values.stream import unpack_id
from makoredis.data.values.stream_node import Node

STEP_PAGES = 8
SHARED_BYTES_MIN = 512 << 10
"""COPY of a smaller value writes it to the log."""
_UNLIMITED = 1 << 60

Paged = List | Stream
Write = Callable[[bytes], PageContent]

_pack = msgspec.msgpack.Encoder().encode
_unpack_facts = msgspec.msgpack.Decoder(list[tuple[int, int, int, bytes, bytes]]).decode


@record
class Sizes:
    value_bytes: int
    """A smaller value is not paged: appending its effects to its row writes less (docs/adr/0003)."""
    page_bytes: int
    page_length: int
    """Of a list's pages."""
    list_length: int
    """A list of this length is paged however small it is, because loading it whole would take long."""

    def suit(self, value: Paged) -> bool:
        """Returns whether a value is large enough for pages."""
        return value.resident_bytes >= self.value_bytes or (isinstance(value, List) and len(value) >= self.list_length)


USUAL = Sizes(1 << 20, 128 << 10, 4096, 1 << 15)
TINY = Sizes(3 * ELEMENT_BYTES, 256, 3, 3)
"""For `cold-values always`."""


def is_paged(value: Value) -> bool:
    """Whether some of it is, or has been, in pages."""
    return isinstance(value, List | Stream) and value.is_paged


def _runs(value: Paged) -> list[Any]:
    return value.blocks if isinstance(value, List) else value.nodes


def _memory_bytes(run: Block | Node) -> int:
    return run.memory_bytes() if isinstance(run, Node) else block_bytes(run)


def stored_bytes(value: Paged) -> int:
    """About the size of all elements, without reading a page."""
    return sum([run.size if isinstance(run, Page) else _memory_bytes(run) for run in _runs(value)])


def run_bytes(run: Block | Node) -> int:
    """Returns about what a run takes while it is read: a chunk's elements are objects then."""
    if isinstance(run, bytes):
        return len(run) + ELEMENT_BYTES * run[0]
    return run.size if isinstance(run, Page) else _memory_bytes(run)


def has_more_than(value: Paged, size: float) -> bool:
    """Whether its elements take more bytes, without reading a page."""
    return any(total > size for total in accumulate(map(run_bytes, _runs(value))))


def exceeds_memory(value: object) -> bool:
    """Whether it is in pages, and too large to be copied."""
    if not isinstance(value, List | Stream) or not value.is_paged:
        return False
    return has_more_than(value, bytes_max) if (bytes_max := copy_bytes_max(value)) < _UNLIMITED else False


def _first_page(value: Paged) -> Page | None:
    return next((run for run in _runs(value) if type(run) is Page), None)


def copy_bytes_max(value: Paged) -> int:
    """How much of it this node may bring into memory at once."""
    page = _first_page(value)
    return _UNLIMITED if page is None else int(min(page.content.copy_bytes_max(), _UNLIMITED))


def release(value: Paged) -> None:
    """Before a lasting copy of a paged value is made, which would keep in memory what is there now."""
    page = _first_page(value)
    if page is not None and value.resident_bytes >= SHARED_BYTES_MIN:
        page.content.release(value)


def check_copy(value: Value) -> None:
    """Raises: Unreadable if it `exceeds_memory`."""
    if exceeds_memory(value):
        raise refusal()


def is_shared_by_copies(value: Value) -> bool:
    """Whether COPY within a shard shares its pages."""
    return isinstance(value, List | Stream) and value.is_paged and has_more_than(value, SHARED_BYTES_MIN)


def page_out(value: Paged, write: Write, sizes: Sizes) -> int:
    """Turns the first elements that are in memory into a few pages. Returns about their memory; 0: there are none."""
    runs = _runs(value)
    start = stop = next((at for at, run in enumerate(runs) if type(run) is not Page), len(runs))
    items: list[Any] = []
    size, read_bytes, step_bytes = 0, 0, STEP_PAGES * sizes.page_bytes
    while stop < len(runs) and type(runs[stop]) is not Page and read_bytes < step_bytes:
        items += elements_of(runs[stop]) if isinstance(value, List) else [runs[stop]]
        size += _memory_bytes(runs[stop])
        read_bytes += run_bytes(runs[stop])
        stop += 1
    if not items:
        return 0
    if isinstance(value, Stream):
        value.put_pages(start, stop, _stream_pages(items, write, sizes))
        return size
    pages, rest = _list_pages(items, write, sizes)
    kept = blocks_of(rest)
    value.put_pages(start, stop, [*pages, *kept])
    return size - blocks_bytes(kept)


def _cuts(lengths: Iterable[int], sizes: Sizes) -> list[int]:
    """Where pages end."""
    totals, cuts, start = list(accumulate(lengths, initial=0)), list[int](), 0
    while start < len(totals) - 1:
        last = min(start + sizes.page_length, len(totals) - 1)
        start = bisect_left(totals, totals[start] + sizes.page_bytes, start + 1, last)
        cuts.append(start)
    return cuts


def _list_pages(elements: list[bytes], write: Write, sizes: Sizes) -> tuple[list[Page], list[bytes]]:
    """Also returns what is left for another step: one block may have many long elements."""
    pages, start = list[Page](), 0
    for stop in _cuts(map(len, elements), sizes)[: 2 * STEP_PAGES]:
        part = parts.of_elements(elements[start:stop])
        pages.append(Page(write(part), stop - start, len(part), 0, 0, 0))
        start = stop
    return pages, elements[start:]


def _stream_pages(nodes: list[Node], write: Write, sizes: Sizes) -> list[Page]:
    encoded, pages, start = [encode_node(node) for node in nodes], list[Page](), 0
    for stop in _cuts(map(len, encoded), sizes):
        part = parts.of_nodes(encoded[start:stop])
        pages.append(_stream_page(write(part), nodes[start:stop], len(part)))
        start = stop
    return pages


def _stream_page(content: PageContent, nodes: list[Node], size: int) -> Page:
    return Page(content, sum([node.count for node in nodes]), size, len(nodes), nodes[0].key, nodes[-1].last_id)


def page_of_part(part: bytes, write: Write, *, is_stream: bool) -> Page:
    """For a part of elements that arrives with a snapshot."""
    items = decode_items(part, is_stream=is_stream)
    if is_stream:
        return _stream_page(write(part), items, len(part))
    return Page(write(part), len(items), len(part), 0, 0, 0)


def pages_of(value: Paged) -> list[Page]:
    """With the blocks or nodes that are in memory, unless `page_out` is done with the value."""
    return _runs(value).copy() if len(value) else []


def describe(pages: list[Page]) -> bytes:
    """A file format."""
    return _pack([(each.count, each.size, each.node_count, _short(each.key), _short(each.last_id)) for each in pages])


def _short(id: int) -> bytes:
    return id.to_bytes(id.bit_length() + 7 >> 3)


def attach(value: Paged, contents: Iterable[PageContent], description: bytes) -> list[Page]:
    """Appends described pages to a value that is being loaded. Returns them."""
    pages = [
        Page(content, count, size, node_count, unpack_id(key), unpack_id(last_id))
        for content, (count, size, node_count, key, last_id) in zip(contents, _unpack_facts(description), strict=True)
    ]
    value.add_pages(pages)
    return pages
