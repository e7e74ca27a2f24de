"""Commands on single bits and on whole bitmaps.

Changing a bit of a bitmap of 100 MB touches one byte. numpy counts and combines bitmaps, in chunks that stay in the
CPU's cache.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from operator import iand, ior, ixor
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, int64
from makoredis.commands.registry import command
from makoredis.commands.string_ranges import resolve_range
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, SetRange, SetString
from makoredis.data.lazy_numpy import numpy
from resp.numbers import parse_integer

BAD_OFFSET = ClientError("ERR bit offset is not an integer or out of range")
BAD_BIT = ClientError("ERR bit is not an integer or out of range")
BIT_NEITHER = ClientError("ERR The bit argument must be 1 or 0.")
NOT_TAKES_ONE = ClientError("ERR BITOP NOT must be called with a single source key.")

_CHUNK_BYTES = 1 << 18
_ROW_BYTES = 512
"""numpy counts whole rows, of one or more 64-bit words. A call of it costs more than a shorter rest does."""
_SEARCHED_BYTES = 1 << 13
"""BITPOS compares this many bytes at once, and then steps through those that differ."""
_FIRST_ONE = bytes(8 - byte.bit_length() for byte in range(256))
"""For each byte, the position of its first 1 bit from the left; 8 when there is none."""


def bit_offset(access: Access, raw: bytes) -> int:
    """Raises: ClientError when it isn't a position within the longest string allowed."""
    offset = parse_integer(raw)
    if offset is None or offset < 0 or offset >> 3 >= access.space.config.proto_max_bulk_len:
        raise BAD_OFFSET
    return offset


@command("SETBIT", "Sets or clears the bit at offset of the string value. Creates the key if it doesn't exist.")
def setbit(access: Access, key: bytes, offset: bytes, bit: bytes) -> int:
    at = bit_offset(access, offset)
    if bit not in (b"0", b"1"):
        raise BAD_BIT
    value = access.string(key)
    byte_at, mask = at >> 3, 128 >> (at & 7)
    reaches = value is not None and byte_at < len(value)
    old = value[byte_at] if value is not None and reaches else 0
    new = old | mask if bit == b"1" else old & ~mask
    if new != old or not reaches:
        access.apply(SetRange(access.database.id, key, byte_at, bytes((new,))))
        access.notify(events.STRING, b"setbit", key)
    return 1 if old & mask else 0


@command("GETBIT", "Returns a bit value by offset.")
def getbit(access: Access, key: bytes, offset: bytes) -> int:
    at = bit_offset(access, offset)
    value = access.string(key)
    if value is None or at >> 3 >= len(value):
        return 0
    return value[at >> 3] >> (7 - (at & 7)) & 1


@command("BITCOUNT", "Counts the number of set bits (population counting) in a string.")
def bitcount(access: Access, key: bytes, *limits: bytes) -> int:
    if len(limits) > 3:
        raise SYNTAX_ERROR
    first, last = int64(limits[0]) if limits else 0, int64(limits[1]) if len(limits) > 1 else -1
    in_bits = _is_in_bits(limits[2:])
    value = access.string(key)
    if value is None:
        return 0
    if not in_bits:
        return _count(value, resolve_range(first, last, len(value)))
    bits = resolve_range(first, last, 8 * len(value))
    if not bits:
        return 0
    head, tail = bits.start >> 3, bits[-1] >> 3
    outside = value[head] & ~(255 >> (bits.start & 7)), value[tail] & 127 >> (bits[-1] & 7)
    return _count(value, range(head, tail + 1)) - sum(byte.bit_count() for byte in outside)


def _is_in_bits(unit: Sequence[bytes]) -> bool:
    """Whether the optional last argument of a range says BIT rather than BYTE."""
    if not unit:
        return False
    if unit[0].upper() not in (b"BIT", b"BYTE"):
        raise SYNTAX_ERROR
    return unit[0].upper() == b"BIT"


def _count(value: bytes | bytearray, places: range) -> int:
    rest = places.stop - len(places) % _ROW_BYTES
    total = int.from_bytes(value[rest : places.stop], "little").bit_count()
    for at in range(places.start, rest, _CHUNK_BYTES):
        np = numpy()
        words = np.frombuffer(value, "u8", min(_CHUNK_BYTES, rest - at) // 8, at)
        total += int(np.add.reduce(np.bitwise_count(words), dtype="u4"))
    return total


@command("BITPOS", "Finds the first set (1) or clear (0) bit in a string.")
def bitpos(access: Access, key: bytes, bit: bytes, *limits: bytes) -> int:
    wanted = int64(bit)
    if wanted not in (0, 1):
        raise BIT_NEITHER
    if len(limits) > 3:
        raise SYNTAX_ERROR
    first = int64(limits[0]) if limits else 0
    in_bits = _is_in_bits(limits[2:])
    last = int64(limits[1]) if len(limits) > 1 else -1
    value = access.string(key)
    if value is None:
        return -1 if wanted else 0
    length = 8 * len(value) if in_bits else len(value)
    # Unlike elsewhere, what lies before the string is its beginning, at either end.
    places = resolve_range(max(first, -length), max(last, -length), length)
    if not places:
        return -1
    bits = places if in_bits else range(8 * places.start, 8 * places.stop)
    found = _find_bit(value, wanted, bits)
    # Looking for a zero without an end, the string counts as padded with zeros.
    return bits.stop if found < 0 and not wanted and len(limits) < 2 else found


def _find_bit(value: bytes | bytearray, wanted: int, bits: range) -> int:
    """The position of the first bit of that kind within a range, which isn't empty; -1 if there is none."""
    head, stop = bits.start >> 3, (bits[-1] >> 3) + 1
    first = (value[head] if wanted else 255 - value[head]) & 255 >> (bits.start & 7)
    if first:
        at = 8 * head + _FIRST_ONE[first]
        return at if at < bits.stop else -1
    boring = b"\x00" if wanted else b"\xff"
    block = boring * min(_SEARCHED_BYTES, stop - head - 1)
    for start in range(head + 1, stop, _SEARCHED_BYTES):
        chunk = value[start : min(start + _SEARCHED_BYTES, stop)]
        if chunk == block:
            continue
        rest = chunk.lstrip(boring)
        if rest:
            byte = rest[0] if wanted else 255 - rest[0]
            at = 8 * (start + len(chunk) - len(rest)) + _FIRST_ONE[byte]
            return at if at < bits.stop else -1
    return -1


def _in_one(first: Any, rest: Iterator[Any]) -> Any:
    """Returns the bits that are set in one of the arrays and no other."""
    once, more = first.copy(), first & 0
    for array in rest:
        more |= once & array
        once |= array
    return once & ~more


def _in_any(arrays: Iterator[Any]) -> Any:
    return reduce(ior, arrays, next(arrays).copy())


_OPERATIONS: dict[bytes, Callable[[Any, Iterator[Any]], Any]] = {
    b"AND": lambda first, rest: reduce(iand, rest, first.copy()),
    b"OR": lambda first, rest: reduce(ior, rest, first.copy()),
    b"XOR": lambda first, rest: reduce(ixor, rest, first.copy()),
    b"NOT": lambda first, _: ~first,
    b"ONE": _in_one,
    b"DIFF": lambda first, rest: first & ~_in_any(rest),
    b"DIFF1": lambda first, rest: ~first & _in_any(rest),
    b"ANDOR": lambda first, rest: first & _in_any(rest),
}
"""The arrays share the memory of stored strings, so only copies are changed in place."""
_OF_FIRST_AND_REST = frozenset((b"DIFF", b"DIFF1", b"ANDOR"))


@command("BITOP", "Performs bitwise operations on multiple strings, and stores the result.")
def bitop(access: Access, operation: bytes, destination: bytes, *sources: bytes) -> int:
    name = operation.upper()
    if name not in _OPERATIONS:
        raise SYNTAX_ERROR
    if name == b"NOT" and len(sources) != 1:
        raise NOT_TAKES_ONE
    if name in _OF_FIRST_AND_REST and len(sources) < 2:
        raise ClientError(f"ERR BITOP {name.decode()} must be called with at least two source keys.")
    operands = [access.string(key) or b"" for key in sources]
    access.notes_misses = access.counts_lookups = False
    length = max(map(len, operands))
    if length:
        result = _combine(_OPERATIONS[name], operands)
        old = access.find(destination, is_use=True)
        access.apply(SetString(access.database.id, destination, result))
        access.notify_overwritten(destination, old, bytes)
        access.notify(events.STRING, b"set", destination)
    elif access.find(destination, is_use=True) is not None:
        access.apply(Delete(access.database.id, destination))
        access.notify(events.GENERIC, b"del", destination)
    return length


def _combine(operation: Callable[[Any, Iterator[Any]], Any], operands: list[bytes | bytearray]) -> bytes:
    """The operation over all operands, the shorter ones padded with zeros."""
    length = max(map(len, operands))
    chunks = []
    for start in range(0, length, _CHUNK_BYTES):
        arrays: Any = map(partial(_chunk, start, min(_CHUNK_BYTES, length - start)), operands)
        chunks.append(operation(next(arrays), arrays))
    return b"".join(chunks)


def _chunk(start: int, size: int, value: bytes | bytearray) -> Any:
    """Returns some bytes of a string as an array, with zeros behind the string's end."""
    if len(value) >= start + size:
        return numpy().frombuffer(value, "u1", size, start)
    return numpy().frombuffer(value[start:].ljust(size, b"\0"), "u1")
