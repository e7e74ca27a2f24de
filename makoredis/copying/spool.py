"""Lists of byte strings that may be larger than memory."""

from array import array
from collections.abc import Callable, Iterator
from tempfile import SpooledTemporaryFile
from typing import IO

from makoredis.base.record import wire_decoder, wire_encode

BUFFER_BYTES = 4 << 20
"""Items wait in memory until there are so many bytes. A spool that stays smaller needs no file."""
_ITEM_BYTES = 48
_decode_block: Callable[[bytes], list[bytes]] = wire_decoder(list[bytes])

Section = tuple[str, int]
"""The name of a list, such as `rows` and a shard."""


def temporary_file() -> IO[bytes]:
    """Returns a file without a name, which no other user can read and no kill leaves. A small one stays in memory."""
    return SpooledTemporaryFile(BUFFER_BYTES)


class Spool:
    """Keeps the lists in a temporary file."""

    def __init__(self) -> None:
        self.size = 0
        self._file = temporary_file()
        self._extents: dict[Section, array[int]] = {}
        self._items: dict[Section, list[bytes]] = {}
        self._item_bytes = 0

    def add(self, section: Section, item: bytes) -> None:
        if self._item_bytes >= BUFFER_BYTES:
            self.flush()
        self._items.setdefault(section, []).append(item)
        self._item_bytes += _ITEM_BYTES + len(item)

    def flush(self) -> None:
        """Writes the items that wait in memory. Raises: OSError."""
        self._file.seek(self.size)
        for section, items in self._items.items():
            size = self._file.write(wire_encode(items))
            self._extents.setdefault(section, array("Q")).extend((self.size, size))
            self.size += size
        self._items, self._item_bytes = {}, 0
        self._file.flush()

    def numbers(self) -> list[int]:
        """Of the sections that have items."""
        self.flush()
        return sorted({number for _, number in self._extents})

    def blocks(self, section: Section) -> Iterator[list[bytes]]:
        self.flush()
        extents = self._extents.get(section, array("Q"))
        for offset, size in zip(extents[::2], extents[1::2]):
            self._file.seek(offset)
            yield _decode_block(self._file.read(size))

    def close(self) -> None:
        self._file.close()
