"""Ranges of lists and streams that are too long to be read from their pages at once.

LRANGE, XRANGE and XREVRANGE raise a `LongRange` then: a copy of the value that shares its pages, from which the reply
is made as fast as the client reads it (`makoredis.server.request.long_replies`). Inside MULTI or a script, and for
other commands, the range is read whole if it fits into memory.
"""

from collections.abc import Callable

from makoredis.base.errors import Unreadable
from makoredis.commands.stream_arguments import entry_reply
from makoredis.data import excerpts, paging
from makoredis.data.access import Access
from makoredis.data.values import List, Stream
from makoredis.data.values.stream import ID_MAX, StreamId, pack_id, unpack_id
from resp.encode import RESP2, encode
from resp.replies import Reply

PIECE_BYTES = 256 << 10
LONG_BYTES = 1 << 20
"""Of the pages that a range touches."""
DELIVERY_SHARE = 4
"""A delivery to a consumer takes at most 1/N of a value's memory limit."""

Cursor = tuple[int, bytes]
"""How many elements are behind, and the id of the last one in a stream."""


class LongRange(Exception):
    """The reply is an array of `count` elements."""

    count: int

    def piece(self, cursor: Cursor) -> tuple[list[Reply], Cursor]:
        """The next elements. Raises: Unreadable."""
        raise TypeError("each kind of range has its own")

    def encoded_piece(self, cursor: Cursor) -> tuple[bytes, Cursor]:
        """Returns the next part of the reply behind its header. Raises: Unreadable."""
        elements, following = self.piece(cursor)
        return encode(elements, RESP2).partition(b"\r\n")[2], following  # strings and arrays are the same in RESP3

    def prepare(self) -> bool:
        """Takes a step of the work that has to precede the first piece. Returns whether that work is done."""
        return True


class LongString(LongRange):
    """The reply is a string of `count` bytes."""


class _ListRange(LongRange):
    def __init__(self, value: List, start: int, stop: int) -> None:
        self._list, self._start, self.count = value.copy(), start, stop - start

    def piece(self, cursor: Cursor) -> tuple[list[Reply], Cursor]:
        start, stop = self._start + cursor[0], self._start + self.count
        count = self._list.fitting_count(start, stop, PIECE_BYTES) or stop - start
        return [*self._list.slice(start, start + count)], (cursor[0] + count, b"")


class _StreamRange(LongRange):
    def __init__(self, value: Stream, first: StreamId, last: StreamId, count: int, is_reverse: bool) -> None:
        self._stream, self._first, self._last, self._is_reverse = Stream(), first, last, is_reverse
        self._stream.take_entries(value)
        total = value.count_below(last + 1) - value.count_below(first)
        self.count = min(count or total, total)

    def piece(self, cursor: Cursor) -> tuple[list[Reply], Cursor]:
        stream, first, last, left = self._stream, self._first, self._last, self.count - cursor[0]
        if cursor[0]:
            first, last = (first, unpack_id(cursor[1]) - 1) if self._is_reverse else (unpack_id(cursor[1]) + 1, last)
        count = stream.fitting_count(first, last, left, self._is_reverse, PIECE_BYTES) or left
        entries = (stream.reverse_range if self._is_reverse else stream.range)(first, last, count)
        return [*map(entry_reply, entries)], (cursor[0] + len(entries), pack_id(entries[-1][0]) if entries else b"")


def check_list(access: Access, value: List, start: int, stop: int, *, is_reply: bool = False) -> None:
    """Before a range of a paged list is read. Raises: LongRange if it `is_reply`, Unreadable."""
    if value.fitting_count(start, stop, LONG_BYTES):
        if is_reply and _may_stream(access, value):
            paging.release(value)
            raise _ListRange(value, start, stop)
        _check_fits(value, lambda size: value.fitting_count(start, stop, size))


def check_stream(
    access: Access, value: Stream, ids: tuple[StreamId, StreamId], count: int, is_reverse: bool, *, is_reply: bool
) -> None:
    """Before a range of a paged stream is read. Raises: LongRange if it `is_reply`, Unreadable."""
    if value.fitting_count(*ids, count, is_reverse, LONG_BYTES):
        if is_reply and _may_stream(access, value):
            paging.release(value)
            raise _StreamRange(value, *ids, count, is_reverse)
        _check_fits(value, lambda size: value.fitting_count(*ids, count, is_reverse, size))


def delivered_count(value: Stream, first: StreamId, count: int) -> int:
    """The COUNT for a consumer that will ask again: lower, if its entries would take too much memory."""
    if not value.fitting_count(first, ID_MAX, count, False, LONG_BYTES):
        return count
    return value.fitting_count(first, ID_MAX, count, False, delivered_bytes_max(value)) or count


def delivered_bytes_max(value: Stream) -> int:
    return max(1, paging.copy_bytes_max(value) // DELIVERY_SHARE)


def _may_stream(access: Access, value: List | Stream) -> bool:
    """An excerpt, which may take no memory, cannot."""
    return access.may_stream and paging.copy_bytes_max(value) > 0


def _check_fits(value: List | Stream, fitting_count: Callable[[int], int]) -> None:
    bytes_max = paging.copy_bytes_max(value)
    if count := fitting_count(bytes_max):
        if not bytes_max:  # the range leaves an excerpt, which earlier steps may have used up
            raise excerpts.refusal()
        raise Unreadable(
            f"this command would read more of a list or stream than maxmemory allows; ask for up to about {count:,} "
            "elements at a time, or send LRANGE or XRANGE by itself"
        )
