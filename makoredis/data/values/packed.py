"""The packed form of small collections: one byte string of *entries*, without an object per element (docs/adr/0176).

An entry is a head byte and a body:

    0x00 to 0x7e    a string of that many bytes
    0x7f            a string of 127 bytes or more, behind its length in two bytes
    0x81 to 0x88    an integer in 1 to 8 bytes, in two's complement

Numbers are big-endian and as short as possible. An element that is the decimal spelling of a 64-bit integer is always
stored as that integer. So each element has exactly one entry, and a search compares bytes. A score is an integer entry
if it is a whole number within ±2**53 other than -0, and otherwise a string entry with the 8 bytes of its double.

A set or a list is its elements in order. A hash alternates fields and values, and a sorted set members and scores.
This is a file format, because blocks store these bytes (`makoredis.data.encoding`).

An *offset* is where an entry begins, and a *rank* is the number of entries, or of pairs, before it.
"""

from math import copysign
from struct import Struct
from typing import Any, Final

from mypy_extensions import i64

from resp.numbers import integer_text, parse_integer

PAYLOAD_BYTES_MAX: Final = 64 << 10
"""A change copies the whole string. Redis's largest listpack of a hash has this payload by default."""
_BASE_BYTES: Final = 1024
_ELEMENT_BYTES: Final = 256
"""Beside elements of this average length, an object for each adds less than half."""

_LONG: Final = 0x7F
INTEGER: Final = 0x80
_INTEGER_BYTES_MAX: Final = 8
_DIGITS_MAX: Final = 20
_MINUS: Final = 45
_NINE: Final = 57
_WHOLE_MAX: Final = 9007199254740992.0
_WHOLE_INTEGER_MAX: Final = 1 << 53
_SEARCHED_NAMES_MAX: Final = 24
"""Among more names, a set finds a repeated one faster than searches do."""

BYTE: Final = tuple([bytes([number]) for number in range(256)])
_SMALL_END: Final = 1024
_SMALL_ENTRIES: Final = [
    bytes([INTEGER + 1, number] if number < 128 else [INTEGER + 2, number >> 8, number & 255])
    for number in range(_SMALL_END)
]
_pack_double: Final = Struct(">Bd").pack
_unpack_double: Final = Struct(">d").unpack_from


def fits(count: int, count_max: int, payload_bytes: int) -> bool:
    """Returns whether a collection is packed. That depends on its content alone, so its memory does too."""
    return (
        count <= count_max
        and payload_bytes <= PAYLOAD_BYTES_MAX
        and payload_bytes <= _BASE_BYTES + _ELEMENT_BYTES * count
    )


# -- writing


def integer_of(text: bytes) -> int | None:
    size: i64 = len(text)
    if size == 0 or size > _DIGITS_MAX or not _MINUS <= text[0] <= _NINE or text[size - 1] > _NINE:
        return None
    return parse_integer(text)


def _integer_bytes(number: i64) -> i64:
    rest = (~number if number < 0 else number) >> 7
    size: i64 = 1
    while rest:
        rest >>= 8
        size += 1
    return size


def integer_entry(number: i64) -> bytes:
    if 0 <= number < _SMALL_END:
        return _SMALL_ENTRIES[number]
    size = _integer_bytes(number)
    if size == 2:
        return b"%b%b%b" % (BYTE[0x82], BYTE[number >> 8 & 255], BYTE[number & 255])
    if size == 3:
        return b"%b%b%b%b" % (BYTE[0x83], BYTE[number >> 16 & 255], BYTE[number >> 8 & 255], BYTE[number & 255])
    if size == 4:
        high = BYTE[number >> 24 & 255]
        return b"\x84%b%b%b%b" % (high, BYTE[number >> 16 & 255], BYTE[number >> 8 & 255], BYTE[number & 255])
    if size > 6:  # with its head it would not be a native integer
        return BYTE[INTEGER + size] + int(number).to_bytes(size, "big", signed=True)
    head = INTEGER + size + (1 if number < 0 else 0)  # a negative number borrows from it
    return int((head << 8 * size) + number).to_bytes(int(size + 1), "big")


def _string_head(size: int) -> bytes:
    return BYTE[size] if size < _LONG else b"%b%b%b" % (BYTE[_LONG], BYTE[size >> 8], BYTE[size & 255])


def entry_of(text: bytes) -> bytes:
    """Returns the entry of an element of less than 64 KiB."""
    if 0 < len(text) < _LONG and text[0] > _NINE:
        return BYTE[len(text)] + text
    number = integer_of(text)
    return _string_head(len(text)) + text if number is None else integer_entry(number)


def score_entry(score: float) -> bytes:
    if -_WHOLE_MAX <= score <= _WHOLE_MAX:
        number = int(score)
        if float(number) == score and (number != 0 or copysign(1.0, score) > 0.0):
            return integer_entry(number)
    entry: bytes = _pack_double(8, score)
    return entry


def pack(elements: list[bytes] | list[bytes | int]) -> bytes:
    """Returns the entries of some elements. A 64-bit integer may stand for its spelling."""
    pieces: list[bytes] = []
    boxed: list[Any] = elements
    for element in boxed:
        if not isinstance(element, bytes):
            pieces.append(integer_entry(element))
        elif (number := integer_of(element)) is not None:
            pieces.append(integer_entry(number))
        else:
            pieces.append(_string_head(len(element)))
            pieces.append(element)
    return b"".join(pieces)


def splice(packed: bytes, start: i64, stop: i64, entries: bytes) -> bytes:
    """Returns a copy that has `entries` between two offsets."""
    if stop == len(packed):
        return (packed if start == stop else packed[:start]) + entries
    return b"%b%b%b" % (packed[:start], entries, packed[stop:])


# -- reading


def _long_end(packed: bytes, at: i64) -> i64:
    high: i64 = packed[at + 1]
    low: i64 = packed[at + 2]
    return at + 3 + (high << 8 | low)


def end_of(packed: bytes, at: i64) -> i64:
    """Returns the offset behind an entry."""
    head: i64 = packed[at]
    return _long_end(packed, at) if head == _LONG else at + 1 + (head & _LONG)


def skip(packed: bytes, at: i64, count: i64) -> i64:
    """Returns the offset behind `count` entries."""
    while count > 0:
        head: i64 = packed[at]
        at = _long_end(packed, at) if head == _LONG else at + 1 + (head & _LONG)
        count -= 1
    return at


def integer_at(packed: bytes, at: i64) -> i64:
    head: i64 = packed[at]
    number: i64 = packed[at + 1]
    stop, number = at + 1 + (head & _LONG), (number ^ 128) - 128
    at += 2
    while at < stop:
        low: i64 = packed[at]
        number = number * 256 + low
        at += 1
    return number


def text_at(packed: bytes, at: i64) -> bytes:
    head: i64 = packed[at]
    if head < _LONG:
        return packed[at + 1 : at + 1 + head]
    if head == _LONG:
        return packed[at + 3 : _long_end(packed, at)]
    return integer_text(integer_at(packed, at))


def score_at(packed: bytes, at: i64) -> float:
    if packed[at] > INTEGER:
        return float(int(integer_at(packed, at)))
    score: float = _unpack_double(packed, at + 1)[0]
    return score


def unpack(packed: bytes, at: i64, count: i64, step: i64 = 1) -> list[bytes]:
    """Returns `count` elements from an offset on. With a `step` of 2, those are the first of each pair."""
    texts: list[bytes] = []
    while count > 0:
        head: i64 = packed[at]
        if head < _LONG:
            texts.append(packed[at + 1 : at + 1 + head])
            at += 1 + head
        elif head > INTEGER:
            texts.append(integer_text(integer_at(packed, at)))
            at += 1 + head - INTEGER
        else:
            texts.append(text_at(packed, at))
            at = end_of(packed, at)
        if step > 1 and count > 1:
            at = end_of(packed, at)
        count -= 1
    return texts


def text_bytes_at(packed: bytes, at: i64) -> i64:
    """Returns the length of `text_at`, which is not made for a short string or a positive integer."""
    head: i64 = packed[at]
    if head < _LONG:
        return head
    if head == _LONG or packed[at + 1] > 127:
        return len(text_at(packed, at))
    number = integer_at(packed, at)
    digits: i64 = 1
    while number > 9:
        number //= 10
        digits += 1
    return digits


def find_text(packed: bytes, text: bytes, in_pairs: bool, size: i64) -> tuple[i64, i64]:
    """Does what `find` does for an element, from the start. A short name needs no entry to be made."""
    length: i64 = len(text)
    if length >> 16:
        return -1, 0
    if length == 0 or length >= _LONG or text[0] <= _NINE:
        return find(packed, entry_of(text), in_pairs, 0, size)
    last = text[length - 1]
    at: i64 = 0
    rank: i64 = 0
    while at < size:
        head: i64 = packed[at]
        if head == length and packed[at + length] == last and is_at(packed, at + 1, text):
            return at, rank
        at = _long_end(packed, at) if head == _LONG else at + 1 + (head & _LONG)
        if in_pairs:
            head = packed[at]
            at = _long_end(packed, at) if head == _LONG else at + 1 + (head & _LONG)
        rank += 1
    return -1, rank


def find(packed: bytes, entry: bytes, in_pairs: bool, at: i64, size: i64) -> tuple[i64, i64]:
    """Returns the offset of an entry, or -1, and its rank among those between the offsets `at` and `size`.

    Names often share their start, so the end is compared first.

    Args:
        in_pairs: only the first entry of each pair counts.
    """
    length: i64 = len(entry)
    first: i64 = entry[0]
    last = entry[length - 1]
    rank: i64 = 0
    while at < size:
        head: i64 = packed[at]
        if head == first and head != _LONG:
            end = at + length
        else:
            end = _long_end(packed, at) if head == _LONG else at + 1 + (head & _LONG)
        if end - at == length and packed[end - 1] == last and is_at(packed, at, entry):
            return at, rank
        if in_pairs:
            head = packed[end]
            end = _long_end(packed, end) if head == _LONG else end + 1 + (head & _LONG)
        at = end
        rank += 1
    return -1, rank


def is_at(packed: bytes, at: i64, entry: bytes) -> bool:
    left: i64 = len(entry) - 1
    while left >= 0 and packed[at + left] == entry[left]:
        left -= 1
    return left < 0


# -- untrusted bytes


def checked_end(packed: bytes, at: i64) -> i64:
    """Returns the offset behind an entry. Raises: ValueError if the entry is cut off, or has an unknown head."""
    size: i64 = len(packed)
    if at >= size or (packed[at] == _LONG and at + 3 > size):
        raise ValueError("a packed collection is cut off")
    head, end = packed[at], end_of(packed, at)
    if head == INTEGER or head > INTEGER + _INTEGER_BYTES_MAX:
        raise ValueError("a packed collection has an entry of an unknown kind")
    if end > size:
        raise ValueError("a packed collection is cut off")
    return end


def _is_shortest_integer(packed: bytes, at: i64, end: i64) -> bool:
    """Returns whether the first byte of an integer entry is more than the sign of the second."""
    if end - at == 2:
        return True
    first, second = i64(packed[at + 1]), i64(packed[at + 2])
    return first != (0 if second < 128 else 255)


def checked_text_bytes(packed: bytes, at: i64, end: i64) -> i64:
    """Returns an element's length. Raises: ValueError unless `entry_of` gives this entry: no search would find it."""
    head: i64 = packed[at]
    if head > INTEGER:
        is_canonical = _is_shortest_integer(packed, at, end)
    elif head == _LONG:
        is_canonical = end - at - 3 >= _LONG
    else:
        is_word = head == 0 or head > _DIGITS_MAX or packed[at + 1] > _NINE or packed[end - 1] > _NINE
        is_canonical = is_word or integer_of(packed[at + 1 : end]) is None
    if not is_canonical:
        raise ValueError("a packed collection has an entry that is not in its shortest form")
    return text_bytes_at(packed, at)


def checked_sizes(packed: bytes) -> tuple[i64, i64]:
    """Returns the number of elements and their total length. Raises: ValueError if the bytes are malformed or empty."""
    at: i64 = 0
    count: i64 = 0
    payload: i64 = 0
    while at == 0 or at < len(packed):
        end = checked_end(packed, at)
        payload += checked_text_bytes(packed, at, end)
        at, count = end, count + 1
    return count, payload


def checked_score(packed: bytes, at: i64, end: i64) -> float:
    """Returns a score. Raises: ValueError unless `score_entry` gives this entry, and for NaN."""
    head: i64 = packed[at]
    if head > INTEGER:
        number = integer_at(packed, at)
        if _is_shortest_integer(packed, at, end) and -_WHOLE_INTEGER_MAX <= number <= _WHOLE_INTEGER_MAX:
            return float(int(number))
    elif head == 8:
        score = score_at(packed, at)
        if score == score and score_entry(score) == packed[at:end]:
            return score
    raise ValueError("a packed sorted set has a malformed score")


def check_distinct(packed: bytes, count: i64, in_pairs: bool) -> None:
    """Takes `count` checked entries, or pairs of them. Raises: ValueError if a field or member is repeated."""
    if count > _SEARCHED_NAMES_MAX:
        is_repeated = len(set(unpack(packed, 0, count, 2 if in_pairs else 1))) != count
    else:
        is_repeated = _has_repeated_name(packed, in_pairs)
    if is_repeated:
        raise ValueError("a packed collection repeats a field or member")


def _has_repeated_name(packed: bytes, in_pairs: bool) -> bool:
    """Searches only for a name whose length and last bytes may have occurred before, so most need no object."""
    at: i64 = 0
    seen: i64 = 0
    while at < len(packed):
        end = end_of(packed, at)
        mixed: i64 = end - at
        if mixed > 1:  # the byte before an empty string is another entry's
            mixed = 7 * mixed + i64(packed[end - 1]) + 11 * i64(packed[end - 2])
        bit: i64 = 1
        bit <<= mixed % 61
        if seen & bit and find(packed, packed[at:end], in_pairs, 0, at)[0] >= 0:
            return True
        at, seen = end_of(packed, end) if in_pairs else end, seen | bit
    return False
