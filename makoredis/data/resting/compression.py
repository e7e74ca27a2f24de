"""Compresses each body of a database's records alone, with a zstd dictionary.

A dictionary has only `fragments` that many values share, each behind its length, and zstd's entropy tables before them.
Its id has the top bit set, and below that the size of the fragments. Each block with compressed bodies has a copy. The
checkpoint's record has one too, so that keys from rows take no more memory after a start than before.
"""

from importlib import import_module
from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64

BODY_BYTES_MIN: Final = 40
"""A frame's own 5 bytes leave no gain on shorter bodies."""
_RANDOM_REPEATS_MAX: Final = 5
"""Among 40 bytes, random ones repeat about 3 times, Base64 10 times, and text 18 times."""
SAMPLE_COUNT = 512
SAMPLE_BYTES_MAX: Final = 512
"""A dictionary is made from the beginnings of this many bodies. Twice as many gain less than 1 %."""
GENERATION: Final = 0x20
"""This bit of a compressed record's tag alternates from one dictionary to the next. It is 0 in stored pages."""
CONTEXT_BYTES: Final = 80 << 10
"""The resident memory of zstd's contexts for one dictionary."""
_LEVEL: Final = 3
_TABLES_BYTES_MAX: Final = 1024
_PADDING: Final = bytes(8)
"""zstd needs this much content even where the values share no fragment."""
_ID_AT: Final = 4
_ID_END: Final = 8
_HAS_FRAGMENTS: Final = 1 << 31
"""The ids that zstd's own trainer gave to the dictionaries of 0.10.0 lack this bit."""
_MAGIC: Final = b"\x28\xb5\x2f\xfd"
"""Every frame begins with this (RFC 8878), so it is not stored."""
_SHORT_FRAME: Final = 0x20
_LONG_FRAME: Final = 0x60
"""The first byte behind it: one segment, whose size follows in one byte, or in two and less 256."""


def expanded_bytes(data: bytes, at: i64) -> i64:
    """Returns the size of the body that is compressed at an offset. Raises: ValueError if none is."""
    descriptor, low = i64(data[at]), i64(data[at + 1])
    if descriptor == _SHORT_FRAME:
        return low
    if descriptor != _LONG_FRAME:
        raise ValueError("a compressed value has an unknown header")
    return 256 + (i64(data[at + 2]) << 8 | low)


def _looks_random(body: bytes) -> bool:
    """Returns whether hardly any of `BODY_BYTES_MIN` evenly spread bytes are equal, as in encrypted or compressed data.

    That takes a tenth of the time that zstd needs to gain nothing.
    """
    seen: list[int] = [0, 0, 0, 0, 0, 0, 0, 0]
    repeats: i64 = 0
    step = i64(len(body)) // BODY_BYTES_MIN
    for number in range(i64(BODY_BYTES_MIN)):
        byte = i64(body[number * step])
        bits, bit = i64(seen[byte >> 5]), i64(1) << (byte & 31)
        repeats += 1 if bits & bit else 0
        if repeats > _RANDOM_REPEATS_MAX:
            return False
        seen[byte >> 5] = bits | bit
    return True


def is_compressible(body: bytes) -> bool:
    return len(body) >= BODY_BYTES_MIN and not _looks_random(body)


def new_dictionary(fragments: list[bytes], samples: list[bytes]) -> bytes:
    """Returns a dictionary of these fragments, with entropy tables for the samples; nothing if zstd finds none."""
    try:
        zstd: Any = import_module("compression.zstd")  # `zstandard` cannot add tables to a given content
    except ImportError:  # Python was built without libzstd, which is optional
        return b""
    listed = b"".join([bytes([len(fragment)]) + fragment for fragment in fragments])
    content = zstd.ZstdDict(_PADDING + listed, is_raw=True)
    try:
        made: bytes = zstd.finalize_dict(content, samples, len(content) + _TABLES_BYTES_MAX, _LEVEL).dict_content
    except zstd.ZstdError:
        return b""
    return made[:_ID_AT] + (_HAS_FRAGMENTS | len(listed)).to_bytes(_ID_END - _ID_AT, "little") + made[_ID_END:]


def fragments_of(dictionary: bytes) -> list[bytes]:
    """Returns the parts of values in a dictionary. One from 0.10.0 is a single fragment, which no value has."""
    number = int.from_bytes(dictionary[_ID_AT:_ID_END], "little")
    if number < _HAS_FRAGMENTS:
        return [dictionary] if len(dictionary) > 0 else []
    found: list[bytes] = []
    at = max(0, len(dictionary) - (number - _HAS_FRAGMENTS))
    while at < len(dictionary):
        end = at + 1 + dictionary[at]
        found.append(dictionary[at + 1 : end])
        at = end
    return found


class Compressor:
    """One dictionary with its contexts. It expands every record that the database had while it was the current one."""

    def __init__(self, dictionary: bytes = b"", only_expands: bool = False) -> None:
        """Preparing a dictionary to compress takes most of the time, and `only_expands` skips that."""
        self.dictionary = b""
        self.checksum = 0
        """The dictionary's CRC-32; 0 without one."""
        self.generation: i64 = 0
        self.previous: Compressor | None = None
        """The compressor of the records of the other generation, while there may be any."""
        self._tried_bytes = self._kept_bytes = 1
        self._compress: Any = None
        self._expand: Any = None
        if len(dictionary) > 0:
            self._use(dictionary, only_expands)

    def followed_by(self, dictionary: bytes) -> "Compressor":
        """Returns a compressor with another dictionary, which still expands the records of this one."""
        following = Compressor(dictionary)
        if len(self.dictionary) > 0:
            following.previous, following.generation = self, self.generation ^ GENERATION
        return following

    def without_previous(self) -> "Compressor":
        """Returns a compressor for the current generation only. This one stays valid for records that undos hold."""
        alone = Compressor(self.dictionary)
        alone.generation, alone._tried_bytes, alone._kept_bytes = self.generation, self._tried_bytes, self._kept_bytes
        return alone

    def memory_bytes(self) -> int:
        own, previous = CONTEXT_BYTES if len(self.dictionary) > 0 else 0, self.previous
        return own if previous is None else own + previous.memory_bytes()

    def takes(self, dictionary: bytes) -> bool:
        """Returns whether it can expand stored pages with a dictionary. If it has none yet, it takes that one."""
        if len(dictionary) == 0:
            return True
        if self.generation != 0 or self.previous is not None:
            return False
        if len(self.dictionary) == 0:
            self._use(dictionary, False)
        return dictionary == self.dictionary

    def compress(self, body: bytes) -> bytes:
        """Returns the compressed body, or nothing if that does not save an eighth."""
        if len(body) < BODY_BYTES_MIN or self._compress is None:
            return b""
        if _looks_random(body):
            self.note_sizes(len(body), len(body))
            return b""
        frame: bytes = self._compress(body)
        compressed = frame[len(_MAGIC) :] if 8 * (len(frame) - len(_MAGIC)) <= 7 * len(body) else b""
        self.note_sizes(len(body), len(compressed) or len(body))
        return compressed

    def note_sizes(self, body_bytes: int, kept_bytes: int) -> None:
        """Adds a body to those that `mean_size` is taken from."""
        if body_bytes >= BODY_BYTES_MIN:
            self._tried_bytes += body_bytes
            self._kept_bytes += kept_bytes

    def mean_size(self, body_bytes: int) -> int:
        """Returns what is left of a body of this size on average."""
        return body_bytes if body_bytes < BODY_BYTES_MIN else body_bytes * self._kept_bytes // self._tried_bytes

    def expand(self, compressed: bytes, tag: i64) -> bytes:
        """Returns the body of a record with this tag."""
        owner = self if tag & GENERATION == self.generation else self.previous
        if owner is None:
            raise ValueError("the dictionary of a compressed value is gone")
        body: bytes = owner._expand(_MAGIC + compressed)
        return body

    def _use(self, dictionary: bytes, only_expands: bool) -> None:
        """Has no effect if zstd rejects the dictionary."""
        zstd: Any = import_module("zstandard")  # a node with few keys never loads it
        try:
            shared = zstd.ZstdCompressionDict(dictionary, zstd.DICT_TYPE_FULLDICT)
            compress, expand = None, zstd.ZstdDecompressor(dict_data=shared).decompress
            if not only_expands:  # a level's own tables take 150 KB more, and are no better for short bodies
                tuning = zstd.ZstdCompressionParameters(
                    window_log=14, hash_log=12, chain_log=12, search_log=1, min_match=4, target_length=0,
                    strategy=zstd.STRATEGY_DFAST, write_content_size=True, write_dict_id=False,
                )  # fmt: skip
                shared.precompute_compress(compression_params=tuning)
                compress = zstd.ZstdCompressor(dict_data=shared, compression_params=tuning).compress
                expand(compress(dictionary[-SAMPLE_BYTES_MAX:]))
        except zstd.ZstdError:
            return
        self.dictionary, self.checksum, self._compress, self._expand = dictionary, crc32(dictionary), compress, expand
