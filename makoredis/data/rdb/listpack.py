"""The listpack: how Redis lays out a small collection in one piece of memory, and hence on disk.

A header of six bytes (total bytes, number of elements), the elements, an end byte. An element is an encoding byte with
its data, followed by its own length written backwards, so that a listpack can be walked from either end. Strings that
look like a 64-bit integer are stored as one. The layout is specified in antirez/listpack, `listpack.md`.

Reading checks every length against the bytes that are there: a listpack comes from a file or a client.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Final

from mypy_extensions import i64

from makoredis.data.listpack import exceeds_limit, trailer_bytes
from makoredis.data.rdb.types import QUICKLIST_PACKED, QUICKLIST_PLAIN
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.reader import signed_at
from makoredis.data.values.packed import BYTE, integer_of
from resp.numbers import integer_text

HEADER_BYTES: Final = 6
END: Final = 0xFF
COUNT_UNKNOWN: Final = 0xFFFF
"""In the header when there are as many elements or more; then they have to be counted."""
_SIZE_ESTIMATE_OVERHEAD: Final = 8
"""What Redis reckons an element to take besides its data when it asks whether a list's node is full."""
DISPUTED_MIN: Final = 16_378
_DISPUTED_LENGTHS: Final = (DISPUTED_MIN, 2_097_146, 268_435_450)
"""The first releases of Redis 8.8 and 8.10 and of Valkey 9.1 give such a string a shorter trailer than all others do.
They crash on the longer one. Later releases of Redis read the shorter one too, in data of RDB version 14 or 15."""

_HEADER: Final = Struct("<IH")
_NINE: Final = ord("9")


def has_disputed(texts: Iterable[bytes]) -> bool:
    """Returns whether some versions of Redis would refuse a listpack with these strings."""
    return any(len(text) in _DISPUTED_LENGTHS for text in texts)


def encode(elements: Iterable[bytes | int], *, is_of_redis_8_8: bool = False) -> bytes:
    """A listpack of the elements, as Redis would build it by appending them."""
    if is_of_redis_8_8:
        return _finished([_entry_of_redis_8_8(element) for element in elements])
    return _finished([_entry(element) for element in elements])


def _entry_of_redis_8_8(element: bytes | int) -> bytes:
    if isinstance(element, int) or len(element) not in _DISPUTED_LENGTHS:
        return _entry(element)
    data = _encode_string(element)
    return data + _shortened(_trailer(len(data)))


def _shortened(trailer: bytes) -> bytes:
    """Returns the other trailer of a disputed string, which lacks the leading zero."""
    return BYTE[127] + trailer[2:]


def encode_nodes(elements: Iterable[bytes], list_max_listpack_size: int) -> list[tuple[int, bytes]]:
    """Returns the nodes of a list, each with its kind. Listpacks are as full as Redis makes them."""
    nodes: list[tuple[int, bytes]] = []
    entries: list[bytes] = []
    size = HEADER_BYTES
    for element in elements:
        needed = size + 1 + len(element) + _SIZE_ESTIMATE_OVERHEAD
        is_plain = len(element) >= DISPUTED_MIN and len(element) in _DISPUTED_LENGTHS
        if len(entries) > 0 and (is_plain or exceeds_limit(list_max_listpack_size, needed, len(entries) + 1)):
            nodes.append((QUICKLIST_PACKED, _finished(entries)))
            entries, size = [], HEADER_BYTES
        if is_plain:
            nodes.append((QUICKLIST_PLAIN, element))
            continue
        entries.append(entry := _entry(element))
        size += len(entry)
    if len(entries) > 0 or len(nodes) == 0:
        nodes.append((QUICKLIST_PACKED, _finished(entries)))
    return nodes


def _entry(element: bytes | int) -> bytes:
    if isinstance(element, int):
        data = _encode_integer(element)
    elif 0 < len(element) < 64 and element[0] > _NINE:  # as most, and no number
        return b"%b%b%b" % (BYTE[0x80 + len(element)], element, BYTE[len(element) + 1])
    else:
        number = integer_of(element)
        data = _encode_string(element) if number is None else _encode_integer(number)
    return data + _trailer(len(data))


def _finished(entries: list[bytes]) -> bytes:
    """Adds the header and the end."""
    body = b"".join(entries)
    return b"%b%b\xff" % (_HEADER.pack(HEADER_BYTES + len(body) + 1, min(len(entries), COUNT_UNKNOWN)), body)


def _encode_integer(value: int) -> bytes:
    if 0 <= value < 128:
        return BYTE[value]
    if -4096 <= value < 4096:
        return BYTE[0xC0 | value >> 8 & 0x1F] + BYTE[value & 255]
    for tag, size in ((b"\xf1", 2), (b"\xf2", 3), (b"\xf3", 4)):
        limit = 1 << (8 * size - 1)
        if -limit <= value < limit:
            return tag + value.to_bytes(size, "little", signed=True)
    return b"\xf4" + value.to_bytes(8, "little", signed=True)


def _encode_string(text: bytes) -> bytes:
    size = len(text)
    if size < 64:
        return BYTE[0x80 | size] + text
    if size < 4096:
        return (0xE000 | size).to_bytes(2, "big") + text
    return b"\xf0" + size.to_bytes(4, "little") + text


def _trailer(size: int) -> bytes:
    """The length of an element written so that it can be read backwards: seven bits per byte, the lowest ones last."""
    if size < 128:
        return BYTE[size]
    if size < 16_000:
        return BYTE[size >> 7] + BYTE[size & 127 | 128]
    count = trailer_bytes(size)
    return bytes(((size >> 7 * (count - 1 - at)) & 127) | (128 if at else 0) for at in range(count))


def decode(pack: bytes) -> list[bytes | int]:
    """The elements of a listpack, integers as `int`.

    Raises: BadFormat when it is not one.
    """
    if len(pack) <= HEADER_BYTES:
        raise BadFormat("listpack shorter than its header")
    total, count = signed_at(pack, 0, 4) & 0xFFFFFFFF, signed_at(pack, 4, 2) & 0xFFFF
    if total != len(pack) or pack[total - 1] != END:
        raise BadFormat("listpack of a wrong length")
    elements: list[bytes | int] = []
    at, end = i64(HEADER_BYTES), total - 1
    while at < end:
        first: i64 = pack[at]
        if first < 0x80:  # most are small integers and short strings: without a call for each
            size: i64 = 1
            element: bytes | int = int(first)
        elif first < 0xC0:
            size = first - 0x7F
            element = pack[at + 1 : at + size]
        else:
            element, size = _decode_element(pack, at)
        if size < 128 and pack[at + size] == size:
            elements.append(element)
            at += size + 1
            continue
        trailer = _trailer(int(size))
        if trailer[0] == 0 and pack[at + size] != 0:
            trailer = _shortened(trailer)
        after = at + size + len(trailer)
        if after > end or pack[at + size : after] != trailer:
            raise BadFormat("listpack element that does not end where it says")
        elements.append(element)
        at = after
    if at != end or (count != COUNT_UNKNOWN and count != len(elements)):
        raise BadFormat("listpack with a wrong number of elements")
    return elements


def texts(elements: list[bytes | int]) -> list[bytes]:
    return [element if isinstance(element, bytes) else integer_text(element) for element in elements]


def _decode_element(pack: bytes, at: i64) -> tuple[bytes | int, i64]:
    """Returns an element that is no short string or small integer, and its size without the trailer."""
    first: i64 = pack[at]
    if first < 0xE0:
        value = (first & 0x1F) << 8 | pack[at + 1]
        return int(value - 0x2000 if value >= 0x1000 else value), 2
    if first < 0xF0:
        size = (first & 0x0F) << 8 | pack[at + 1]
        return pack[at + 2 : at + 2 + size], 2 + size
    if first == 0xF0:
        size = signed_at(pack, at + 1, 4) & 0xFFFFFFFF
        return pack[at + 5 : at + 5 + size], 5 + size
    if first > 0xF4:
        raise BadFormat("listpack element of an unknown encoding")
    width: i64 = 8 if first == 0xF4 else first - 0xEF
    return int(signed_at(pack, at + 1, width)), 1 + width
