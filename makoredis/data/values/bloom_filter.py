"""A scalable Bloom filter: a chain of sub-filters, each of which is larger than the one before, and errs less often.

An item is added to the last one, and looked for in all. Sizes, hashes and both forms of writing (RDB, and the chunks of
BF.SCANDUMP) are RedisBloom's, so that filters can move between here and there.
"""

import math
from struct import Struct
from typing import TYPE_CHECKING, Final, Self

from makoredis.data.murmur import hash32, hash64
from makoredis.data.values.bloom_bits import are_set, set_all
from makoredis.data.values.chunks import BadHeader
from makoredis.data.values.module import BYTES_PER_ELEMENT, TABLE_BYTES_MAX, ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

NO_ROUNDING: Final = 1
"""Options of a filter. Without this one, which all new filters have, the number of bits is a power of two."""
WIDE_HASH: Final = 4
"""Hashes have 64 bits; they all do by now."""
NO_SCALING: Final = 8
"""There is one sub-filter, which can be full."""
_OPTIONS_KNOWN: Final = NO_ROUNDING | WIDE_HASH | NO_SCALING

_TIGHTENING: Final = 0.5
"""What each sub-filter's rate of errors is of the one before."""
_LN_2: Final = 0.693147180559945
_LN_2_SQUARED: Final = 0.480453013918201
_BITS_PER_ITEM_MAX: Final = -math.log(math.ulp(0.0)) / _LN_2_SQUARED
"""At the lowest rate of errors that can be written. It bounds the probes, too."""
_SEED_32: Final = 0x9747B28C
_SEED_64: Final = 0xC6A4A7935BD1E995 - (1 << 64)

_OPTIONS_SINCE: Final = 2
"""The version of the RDB form that has them."""
_GROWTH_SINCE: Final = 4
_GROWTH_BEFORE: Final = 2

_HEADER = Struct("<QIII")
"""Items, sub-filters, options, growth."""
_SUB_FILTER = Struct("<QQQddIQB")
"""Bytes, bits, items, rate of errors, bits per item, probes, capacity, exponent."""

Hashes = tuple[int, int]
"""Where an item's places begin, and the step from one to the next."""


def _whole_words(bit_count: int) -> int:
    """As many bits, or more, in words of 64; at least one."""
    return max(-(-bit_count // 64), 1) * 64


class SubFilter:
    """One of the chain. Its bits are there once the filter is `allocate`d."""

    __slots__ = (
        *("bit_count", "bits", "bits_per_item", "capacity", "error_rate", "exponent", "place_count", "probes", "size"),
    )

    def __init__(self, capacity: int, error_rate: float, bits_per_item: float, bit_count: int, exponent: int) -> None:
        """`exponent`: so many bits of a hash name a place, if the number of places is a power of two; else 0."""
        self.capacity = capacity
        self.error_rate = error_rate
        self.bits_per_item = bits_per_item
        self.bit_count = bit_count
        self.exponent = exponent
        self.place_count = 1 << exponent if exponent else bit_count
        self.probes = math.ceil(_LN_2 * bits_per_item)
        self.size = 0
        """How many items were added to it."""
        self.bits = bytearray()

    @staticmethod
    def sized(capacity: int, error_rate: float, options: int) -> "SubFilter":
        """One that errs as often when it is full."""
        bits_per_item = abs(math.log(error_rate) / _LN_2_SQUARED)
        wanted = capacity * bits_per_item
        if options & NO_ROUNDING:
            return SubFilter(capacity, error_rate, bits_per_item, _whole_words(int(wanted)), 0)
        exponent = math.frexp(wanted)[1]
        capacity += int(int((1 << exponent) - wanted) / bits_per_item)
        return SubFilter(capacity, error_rate, bits_per_item, _whole_words(1 << exponent), exponent)

    @staticmethod
    def checked(
        capacity: int, error_rate: float, bits_per_item: float, bit_count: int, exponent: int, probes: int, size: int
    ) -> "SubFilter":
        """One that is described somewhere.

        Raises: BadHeader when that makes no sense.
        """
        if not (0 < error_rate < 1 and 0 < bits_per_item <= _BITS_PER_ITEM_MAX and exponent < 64):
            raise BadHeader
        found = SubFilter(capacity, error_rate, bits_per_item, bit_count, exponent)
        if found.probes != probes or bit_count == 0 or bit_count % 8 or found.place_count > bit_count:
            raise BadHeader
        found.size = size
        return found


class BloomFilter(ModuleValue):
    """Never empty but as the value that stands for the type."""

    __slots__ = ("chain", "growth", "options", "size")

    name = b"MBbloom--"
    version = 4

    def __init__(self, options: int = 0, growth: int = 0) -> None:
        self.options = options
        self.growth = growth
        """How many times larger each sub-filter is than the one before."""
        self.size = 0
        """How many items were added."""
        self.chain: list[SubFilter] = []

    @staticmethod
    def described(capacity: int, error_rate: float, growth: int, scales: bool) -> "BloomFilter":
        """A new filter without its bits."""
        found = BloomFilter(NO_ROUNDING | WIDE_HASH | (0 if scales else NO_SCALING), growth)
        first_rate = max(error_rate * (_TIGHTENING if scales else 1), math.ulp(0.0))
        found.chain.append(SubFilter.sized(capacity, first_rate, found.options))
        return found

    def allocate(self) -> None:
        """Gives the sub-filters their bits."""
        for each in self.chain:
            each.bits = bytearray(each.bit_count // 8)

    @property
    def scales(self) -> bool:
        """Whether it grows when it is full."""
        return not self.options & NO_SCALING

    @property
    def has_wide_hash(self) -> bool:
        return bool(self.options & WIDE_HASH)

    # -- items

    def hashes(self, item: bytes) -> Hashes:
        if self.has_wide_hash:
            first = hash64(item, _SEED_64)
            return first, hash64(item, first)
        first = hash32(item, _SEED_32)
        return first, hash32(item, first)

    def holds(self, hashes: Hashes) -> bool:
        """Whether an item was added, or looks like it."""
        first, step = hashes
        return True in [are_set(each.bits, each.place_count, each.probes, first, step) for each in self.chain]

    @property
    def is_full(self) -> bool:
        """Whether the next item needs another sub-filter."""
        return self.chain[-1].size >= self.chain[-1].capacity

    def next_sub_filter(self) -> SubFilter | None:
        """The one that will follow when the last one is full, without its bits; None if it would be too large."""
        last = self.chain[-1]
        capacity, error_rate = last.capacity * self.growth, last.error_rate * _TIGHTENING
        if not capacity or not error_rate or capacity > 8 * TABLE_BYTES_MAX:
            return None
        found = SubFilter.sized(capacity, error_rate, self.options)
        return found if self.byte_count + found.bit_count // 8 <= TABLE_BYTES_MAX else None

    def add(self, hashes: Hashes) -> tuple[list[int], bool]:
        """Adds an item that it does not hold.

        Returns: which bits of the last sub-filter were not set, and whether that is a new one.
        """
        grows = self.is_full
        if grows:
            created = self.next_sub_filter()
            assert created is not None
            created.bits = bytearray(created.bit_count // 8)
            self.chain.append(created)
        last = self.chain[-1]
        last.size += 1
        self.size += 1
        return set_all(last.bits, last.place_count, last.probes, *hashes), grows

    def take_back(self, places: list[int], has_grown: bool) -> None:
        """Undoes the latest `add`, by what it has returned."""
        self.size -= 1
        if has_grown:
            self.chain.pop()
            return
        last = self.chain[-1]
        last.size -= 1
        for at in places:
            last.bits[at >> 3] ^= 1 << (at & 7)

    # -- sizes

    @property
    def arrays(self) -> list[bytearray]:
        """What chunks are cut from."""
        return [each.bits for each in self.chain]

    @property
    def byte_count(self) -> int:
        """Of all bits."""
        return sum([each.bit_count for each in self.chain]) // 8

    def __len__(self) -> int:
        return self.byte_count // BYTES_PER_ELEMENT

    def memory_bytes(self) -> int:
        """What RedisBloom takes."""
        return 32 + 64 * len(self.chain) + self.byte_count

    # -- writing

    def header(self) -> bytes:
        """All but the bits, as BF.SCANDUMP shows it."""
        parts = [_HEADER.pack(self.size, len(self.chain), self.options, self.growth)]
        for each in self.chain:
            sizes = (each.bit_count // 8, each.bit_count, each.size, each.error_rate, each.bits_per_item)
            parts.append(_SUB_FILTER.pack(*sizes, each.probes, each.capacity, each.exponent))
        return b"".join(parts)

    @staticmethod
    def of_header(header: bytes) -> "BloomFilter":
        """The filter that it describes, without its bits.

        Raises: BadHeader.
        """
        if len(header) <= _HEADER.size or (len(header) - _HEADER.size) % _SUB_FILTER.size:
            raise BadHeader
        size, count, options, growth = _HEADER.unpack_from(header)
        found = BloomFilter(options, growth)
        found.size = size
        for fields in _SUB_FILTER.iter_unpack(header[_HEADER.size :]):
            byte_count, bit_count, items, error_rate, bits_per_item, probes, capacity, exponent = fields
            if byte_count * 8 != bit_count:
                raise BadHeader
            sizes = (capacity, error_rate, bits_per_item, bit_count, exponent)
            found.chain.append(SubFilter.checked(*sizes, probes, items))
        is_whole = len(found.chain) == count and sum([each.size for each in found.chain]) == size
        if not is_whole or options & ~_OPTIONS_KNOWN or found.byte_count > TABLE_BYTES_MAX:
            raise BadHeader
        return found

    def save(self, writer: "ModuleWriter") -> None:
        for number in (self.size, len(self.chain), self.options, self.growth):
            writer.unsigned(number)
        for each in self.chain:
            writer.unsigned(each.capacity)
            writer.double(each.error_rate)
            writer.unsigned(each.probes)
            writer.double(each.bits_per_item)
            writer.unsigned(each.bit_count)
            writer.unsigned(each.exponent)
            writer.string(each.bits)
            writer.unsigned(each.size)

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        if not 1 <= version <= cls.version:
            raise reader.reader.fail("a Bloom filter of an unknown version")
        size, count = reader.unsigned(), reader.unsigned()
        options = reader.unsigned() if version >= _OPTIONS_SINCE else 0
        found = cls(options, reader.unsigned() if version >= _GROWTH_SINCE else _GROWTH_BEFORE)
        found.size = size
        while len(found.chain) < count:
            capacity, error_rate, probes = reader.unsigned(), reader.double(), reader.unsigned()
            bits_per_item, bit_count, exponent = reader.double(), reader.unsigned(), reader.unsigned()
            bits = bytearray(reader.string())
            sizes = (capacity, error_rate, bits_per_item, bit_count, exponent)
            try:
                found.chain.append(SubFilter.checked(*sizes, probes, reader.unsigned()))
            except BadHeader:
                raise reader.reader.fail("a Bloom filter that makes no sense") from None
            if len(bits) * 8 != bit_count:
                raise reader.reader.fail("a Bloom filter with another number of bits")
            found.chain[-1].bits = bits
        if not found.chain:
            raise reader.reader.fail("a Bloom filter without bits")
        return found
