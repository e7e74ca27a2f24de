"""Compresses each body of a database's records alone, with a zstd dictionary that is trained on the first ones.

The dictionary never changes, so a body always compresses to the same size. Each block with such bodies has a copy.
The checkpoint's record has one too, so that keys from rows take no more memory after a start than before.
It has fragments of values, so no command shows it, and it goes with the database's last key.
"""

from importlib import import_module
from typing import Any, Final

from mypy_extensions import i64

BODY_BYTES_MIN: Final = 40
"""A frame's own 5 bytes leave no gain on shorter bodies."""
_RANDOM_REPEATS_MAX: Final = 5
"""Among 40 bytes, random ones repeat about 3 times, Base64 10 times, and text 18 times."""
SAMPLE_COUNT = 1000
SAMPLE_BYTES_MAX: Final = 512
DICTIONARY_BYTES: Final = 16 << 10
"""Training on these samples takes about 5 ms. More samples or a larger dictionary gain less than 1 %."""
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


def _zstd() -> Any:
    return import_module("zstandard")  # a node with few keys never loads it


class Compressor:
    """The dictionary of one database, or the samples for it."""

    def __init__(self, dictionary: bytes = b"", only_expands: bool = False) -> None:
        """Takes the dictionary that a checkpoint has kept. Preparing it to compress takes most of the time."""
        self.dictionary = b""
        self.is_new = False
        """Whether the dictionary was trained here, and no checkpoint has been requested for it."""
        self._tried_bytes = self._kept_bytes = 1
        self._samples: list[bytes] = []
        self._compress: Any = None
        self._expand: Any = None
        if len(dictionary) > 0:
            self._use(dictionary, only_expands)

    def takes(self, dictionary: bytes) -> bool:
        """Returns whether it can expand what a dictionary has compressed. If it has none yet, it takes that one."""
        if len(dictionary) > 0 and len(self.dictionary) == 0:
            self._use(dictionary, False)
        return len(dictionary) == 0 or dictionary == self.dictionary

    def compress(self, body: bytes) -> bytes:
        """Returns the compressed body, or nothing if that does not save an eighth."""
        if len(body) < BODY_BYTES_MIN:
            return b""
        if _looks_random(body):
            self.note_sizes(len(body), len(body))
            return b""
        if self._compress is None:
            self._sample(body)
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

    def expand(self, compressed: bytes) -> bytes:
        body: bytes = self._expand(_MAGIC + compressed)
        return body

    def _sample(self, body: bytes) -> None:
        self._samples.append(body[:SAMPLE_BYTES_MAX])
        if len(self._samples) < SAMPLE_COUNT:
            return
        zstd, samples, self._samples = _zstd(), self._samples, []
        try:
            trained = zstd.train_dictionary(DICTIONARY_BYTES, samples, k=200, d=8, f=15, level=1)
        except zstd.ZstdError:  # these samples are of no use, and the next ones are tried
            return
        self._use(trained.as_bytes(), False)
        self.is_new = True

    def _use(self, dictionary: bytes, only_expands: bool) -> None:
        """Has no effect if zstd rejects the dictionary."""
        zstd = _zstd()
        try:
            shared = zstd.ZstdCompressionDict(dictionary, zstd.DICT_TYPE_FULLDICT)
            compress, expand = None, zstd.ZstdDecompressor(dict_data=shared).decompress
            if not only_expands:
                compress = zstd.ZstdCompressor(level=1, dict_data=shared, write_dict_id=False).compress
                expand(compress(dictionary[-SAMPLE_BYTES_MAX:]))
        except zstd.ZstdError:
            return
        self.dictionary, self._compress, self._expand, self._samples = dictionary, compress, expand, []
