"""Replies to bytes, for RESP2 and RESP3.

One table per protocol maps `type(reply)` to its encoder; the commonest kinds are tested for first, and the
others cost one dict look-up. Small integers and the headers of short bulk strings are pre-encoded.

Arrays of strings are joined at once. That is faster than hiredis' `pack_command`, which grows its buffer with every
element, and than formatting each element with `%`.

Invariants

* What is encoded is always exactly one reply: texts on a line carry no line break (`one_line`), counts are those of
  what follows.
* A type that is not a reply is a `TypeError`: a defect of a handler, never a guess.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final, TypeAlias

from resp.numbers import format_double, format_human_double
from resp.replies import (
    Attribute,
    BigNumber,
    Boolean,
    Double,
    Error,
    Map,
    NullArray,
    Push,
    Raw,
    SetReply,
    Simple,
    Verbatim,
)

RESP2: Final = 2
RESP3: Final = 3

Encoder: TypeAlias = Callable[[Any], bytes]
EncoderTable: TypeAlias = dict[type, Encoder]

_BULK_HEADERS: Final = tuple(b"$%d\r\n" % length for length in range(1024))
_BULK_HEADERS_INNER: Final = tuple(b"\r\n$%d\r\n" % length for length in range(1024))
_ARRAY_HEADERS: Final = tuple(b"*%d\r\n" % count for count in range(1024))
_INTEGERS: Final = tuple(b":%d\r\n" % value for value in range(10_000))
_FRAME_BYTES: Final = 4
"""The shortest replies of RESP2 have this length."""
_JOIN_COUNT_MIN: Final = 32
"""From this many elements on, an array of strings is joined at once; below, one by one is as fast."""
_BLOCK_COUNT: Final = 512
"""Long arrays are joined in blocks of this many elements. `join` takes 80 bytes for each piece, and a block's stay in
the cache."""


def encode(reply: object, protocol: int) -> bytes:
    """Encodes one `Reply` for a session that speaks RESP `protocol` (2 or 3)."""
    if type(reply) is bytes:  # compiled, these tests are quicker than the table
        return _bulk(reply)
    if type(reply) is Simple:
        return reply.encoded
    if type(reply) is int:
        return _integer(reply)
    if reply is None:
        return b"$-1\r\n" if protocol == 2 else b"_\r\n"
    if type(reply) is list:
        return _array(encoder_table(protocol), reply)
    if type(reply) is Double and protocol == 3:
        return _double_resp3(reply)
    try:
        encoder = (_RESP2_ENCODERS if protocol == 2 else _RESP3_ENCODERS)[type(reply)]
    except KeyError:
        raise TypeError(f"{type(reply).__name__} is not a reply") from None
    return encoder(reply)


def estimated_size(reply: object) -> int:
    """Returns about how long `encode` would make a reply, without copying anything. A reply may repeat a value."""
    if type(reply) is bytes:
        return len(reply) + _FRAME_BYTES
    if type(reply) is list:
        size = _FRAME_BYTES
        for item in reply:
            size += len(item) + _FRAME_BYTES if type(item) is bytes else estimated_size(item)
        return size
    if reply is None or type(reply) is int or type(reply) is Double:
        return _FRAME_BYTES
    if type(reply) is tuple:
        size = _FRAME_BYTES
        for item in reply:
            size += len(item) + _FRAME_BYTES if type(item) is bytes else estimated_size(item)
        return size
    if type(reply) is Map:
        return estimated_size(reply.pairs)
    if type(reply) is SetReply:
        return estimated_size(reply.members)
    if type(reply) is Simple or type(reply) is Raw:
        return len(reply.encoded)
    if isinstance(reply, Error) or type(reply) is Verbatim:
        return len(reply.text) + _FRAME_BYTES
    return len(reply) + _FRAME_BYTES if type(reply) is bytearray else _FRAME_BYTES


def encoder_table(protocol: int) -> EncoderTable:
    """For callers that encode many replies: the function for each type of reply (KeyError: it is none)."""
    return _RESP2_ENCODERS if protocol == 2 else _RESP3_ENCODERS


def encode_command(arguments: Sequence[bytes]) -> bytes:
    """Encodes a request, as a client sends it: an array of bulk strings."""
    return _array(_RESP2_ENCODERS, arguments)


def encode_command_ending(arguments: Sequence[bytes], last: memoryview) -> bytes:
    """Encodes a request with one more argument, which is a part of a long string, and is copied only once."""
    head = b"*%d\r\n%b$%d\r\n" % (len(arguments) + 1, b"".join([_bulk(each) for each in arguments]), len(last))
    parts: list[bytes | memoryview] = [head, last, b"\r\n"]
    return b"".join(parts)


def _bulk(value: bytes | bytearray) -> bytes:
    length = len(value)
    if length < 1024:
        return _BULK_HEADERS[length] + value + b"\r\n"
    return b"".join((b"$%d\r\n" % length, value, b"\r\n"))


def _integer(value: int) -> bytes:
    if 0 <= value < 10_000:
        return _INTEGERS[value]
    return b":%d\r\n" % value


def _array(encoders: EncoderTable, items: Sequence[Any]) -> bytes:
    return _in_blocks(_array_header(len(items)), encoders, items)


def _array_header(count: int) -> bytes:
    return _ARRAY_HEADERS[count] if count < 1024 else b"*%d\r\n" % count


def _in_blocks(header: bytes, encoders: EncoderTable, items: Sequence[Any]) -> bytes:
    """Encodes replies one after the other, behind a header."""
    whole: list[Any] = items if type(items) is list else list(items)
    blocks = [header]
    if len(whole) < _JOIN_COUNT_MIN:
        _append(blocks, encoders, whole)
        return b"".join(blocks)
    for start in range(0, len(whole), _BLOCK_COUNT):
        block = whole[start : start + _BLOCK_COUNT]
        if len(block) < _JOIN_COUNT_MIN or type(block[0]) is not bytes or not _join_bulks(block, blocks):
            pieces: list[bytes] = []
            _append(pieces, encoders, block)
            blocks.append(b"".join(pieces))
    return b"".join(blocks)


def _append(pieces: list[bytes], encoders: EncoderTable, items: list[Any]) -> None:
    """Appends the pieces of replies. Short nested arrays, such as a stream's entries, are not joined by themselves."""
    for item in items:
        if type(item) is bytes and len(item) < 1024:
            pieces.append(_BULK_HEADERS[len(item)])
            pieces.append(item)
            pieces.append(b"\r\n")
        elif type(item) is list and len(item) < _JOIN_COUNT_MIN:
            pieces.append(_ARRAY_HEADERS[len(item)])
            _append(pieces, encoders, item)
        else:
            pieces.append(encode(item, 2 if encoders is _RESP2_ENCODERS else 3))


def _join_bulks(items: list[bytes], blocks: list[bytes]) -> bool:
    """Appends short strings in one go. Returns False, and appends nothing, if some are not strings or not short."""
    try:
        headers = [_BULK_HEADERS_INNER[len(item)] for item in items]
        first = headers[0]
        if first is headers[1] and first is headers[-1] and headers.count(first) == len(headers):
            body = first.join(items)
        else:
            pieces = [b""] * (2 * len(items) - 1)
            pieces[::2] = items
            pieces[1::2] = headers[1:]
            body = b"".join(pieces)
    except TypeError, IndexError:
        return False
    blocks.append(first[2:])
    blocks.append(body)
    blocks.append(b"\r\n")
    return True


def _pairs(header: bytes, encoders: EncoderTable, pairs: Iterable[Any]) -> bytes:
    return _in_blocks(header, encoders, list(chain.from_iterable(pairs)))


def _simple(reply: Simple) -> bytes:
    return reply.encoded


def _error(reply: Error) -> bytes:
    return b"-%b\r\n" % reply.text


def _raw(reply: Raw) -> bytes:
    return reply.encoded


def _null_array_resp2(_: NullArray) -> bytes:
    return b"*-1\r\n"


def _null_resp2(_: None) -> bytes:
    return b"$-1\r\n"


def _null_resp3(_: object) -> bytes:
    return b"_\r\n"


def _digits(reply: Double) -> bytes:
    return format_human_double(reply.value) if reply.human else format_double(reply.value)


def _double_resp2(reply: Double) -> bytes:
    return _bulk(_digits(reply))


def _double_resp3(reply: Double) -> bytes:
    return b",%b\r\n" % _digits(reply)


def _boolean_resp2(reply: Boolean) -> bytes:
    return b":1\r\n" if reply.value else b":0\r\n"


def _boolean_resp3(reply: Boolean) -> bytes:
    return b"#t\r\n" if reply.value else b"#f\r\n"


def _big_number_resp2(reply: BigNumber) -> bytes:
    return _bulk(b"%d" % reply.value)


def _big_number_resp3(reply: BigNumber) -> bytes:
    return b"(%d\r\n" % reply.value


def _verbatim_resp2(reply: Verbatim) -> bytes:
    return _bulk(reply.text)


def _verbatim_resp3(reply: Verbatim) -> bytes:
    if len(reply.format) != 3:
        raise ValueError(f"the format of a verbatim string has three letters, not {reply.format!r}")
    return b"=%d\r\n%b:%b\r\n" % (len(reply.text) + 4, reply.format, reply.text)


def _map_resp2(reply: Map) -> bytes:
    return _pairs(_array_header(2 * len(reply.pairs)), _RESP2_ENCODERS, reply.pairs)


def _map_resp3(reply: Map) -> bytes:
    return _pairs(b"%%%d\r\n" % len(reply.pairs), _RESP3_ENCODERS, reply.pairs)


def _set_resp2(reply: SetReply) -> bytes:
    return _array(_RESP2_ENCODERS, reply.members)


def _set_resp3(reply: SetReply) -> bytes:
    return _in_blocks(b"~%d\r\n" % len(reply.members), _RESP3_ENCODERS, reply.members)


def _push_resp2(reply: Push) -> bytes:
    return _array(_RESP2_ENCODERS, reply.items)


def _push_resp3(reply: Push) -> bytes:
    return b">" + _array(_RESP3_ENCODERS, reply.items)[1:]


def _attribute_resp2(reply: Attribute) -> bytes:
    return encode(reply.reply, RESP2)


def _attribute_resp3(reply: Attribute) -> bytes:
    facts = _pairs(b"|%d\r\n" % len(reply.pairs), _RESP3_ENCODERS, reply.pairs)
    return facts + encode(reply.reply, RESP3)


_RESP2_ENCODERS: Final[EncoderTable] = {
    bytes: _bulk,
    int: _integer,
    Simple: _simple,
    type(None): _null_resp2,
    Raw: _raw,
    Error: _error,
    bytearray: _bulk,
    NullArray: _null_array_resp2,
    Double: _double_resp2,
    Boolean: _boolean_resp2,
    BigNumber: _big_number_resp2,
    Map: _map_resp2,
    SetReply: _set_resp2,
    Push: _push_resp2,
    Verbatim: _verbatim_resp2,
    Attribute: _attribute_resp2,
}
_RESP2_ENCODERS[list] = _RESP2_ENCODERS[tuple] = partial(_array, _RESP2_ENCODERS)

_RESP3_ENCODERS: Final[EncoderTable] = {
    bytes: _bulk,
    int: _integer,
    Simple: _simple,
    type(None): _null_resp3,
    Raw: _raw,
    Error: _error,
    bytearray: _bulk,
    NullArray: _null_resp3,
    Double: _double_resp3,
    Boolean: _boolean_resp3,
    BigNumber: _big_number_resp3,
    Map: _map_resp3,
    SetReply: _set_resp3,
    Push: _push_resp3,
    Verbatim: _verbatim_resp3,
    Attribute: _attribute_resp3,
}
_RESP3_ENCODERS[list] = _RESP3_ENCODERS[tuple] = partial(_array, _RESP3_ENCODERS)
