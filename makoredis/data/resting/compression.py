"""Compresses each body of a database's records alone, with a zstd dictionary that is trained on the first ones.

The dictionary never changes, so a body always compresses to the same size. Checkpoints keep it, so that the keys take
no more memory after a start than before. No stored value depends on it: a damaged one is replaced by a new one.
It has fragments of values, so no command shows it, and it goes with the database's last key.
"""

from importlib import import_module
from typing import Any, Final

BODY_BYTES_MIN: Final = 40
"""A frame's own 5 bytes leave no gain on shorter bodies."""
SAMPLE_COUNT = 1000
SAMPLE_BYTES_MAX: Final = 512
DICTIONARY_BYTES: Final = 16 << 10
"""Training on these samples takes about 5 ms. More samples or a larger dictionary gain less than 1 %."""
_MAGIC: Final = b"\x28\xb5\x2f\xfd"
"""Every frame begins with this (RFC 8878), so it is not stored."""


def _zstd() -> Any:
    return import_module("zstandard")  # a node with few keys never loads it


class Compressor:
    """The dictionary of one database, or the samples for it."""

    def __init__(self, dictionary: bytes = b"") -> None:
        """Takes the dictionary that a checkpoint has kept."""
        self.dictionary = b""
        self.is_new = False
        """Whether the dictionary was trained here, and no checkpoint has been requested for it."""
        self._tried_bytes = self._kept_bytes = 1
        self._samples: list[bytes] = []
        self._compress: Any = None
        self._expand: Any = None
        if len(dictionary) > 0:
            self._use(dictionary)

    def compress(self, body: bytes) -> bytes:
        """Returns the compressed body, or nothing if that does not save an eighth."""
        if len(body) < BODY_BYTES_MIN:
            return b""
        if self._compress is None:
            self._sample(body)
            return b""
        frame: bytes = self._compress(body)
        compressed = frame[len(_MAGIC) :] if 8 * (len(frame) - len(_MAGIC)) <= 7 * len(body) else b""
        self._tried_bytes += len(body)
        self._kept_bytes += len(compressed) or len(body)
        return compressed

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
        self._use(trained.as_bytes())
        self.is_new = True

    def _use(self, dictionary: bytes) -> None:
        """Has no effect if zstd rejects the dictionary."""
        zstd = _zstd()
        try:
            shared = zstd.ZstdCompressionDict(dictionary, zstd.DICT_TYPE_FULLDICT)
            compress = zstd.ZstdCompressor(level=1, dict_data=shared, write_dict_id=False).compress
            expand = zstd.ZstdDecompressor(dict_data=shared).decompress
            expand(compress(dictionary[-SAMPLE_BYTES_MAX:]))
        except zstd.ZstdError:
            return
        self.dictionary, self._compress, self._expand = dictionary, compress, expand
