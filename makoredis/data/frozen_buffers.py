"""Copy-on-write views of long buffers that effects change in place: strings, and the tables of filters and sketches.

An effect reports what it overwrites. Its inverse need not: it restores bytes that the effect has reported, or else it
rolls back something older than the view, and the view's owner discards the view then.
"""

from array import array
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

BLOCK_BYTES: Final = 4096
PIECE_BYTES: Final = 16 * BLOCK_BYTES

if TYPE_CHECKING:
    Buffer = bytes | bytearray | array[int]
else:
    Buffer = bytes | bytearray | array


def byte_count(buffer: Buffer) -> int:
    return len(buffer) * buffer.itemsize if isinstance(buffer, array) else len(buffer)


class FrozenBuffer:
    """A buffer as it was at one moment."""

    def __init__(self, buffer: Buffer) -> None:
        self.buffer = buffer
        self._length = byte_count(buffer)
        self._next = 0
        self._saved: dict[int, bytearray] = {}
        """Unread blocks that have changed, by offset."""

    def note(self, changes: list[tuple[int, bytes]]) -> None:
        """Takes offsets and the bytes that were there before a series of changes, in their order."""
        new: dict[int, bytearray] = {}
        for offset, old in reversed(changes):
            stop = min(offset + len(old), self._length)
            for start in range(max(self._next, offset - offset % BLOCK_BYTES), stop, BLOCK_BYTES):
                if start not in self._saved:
                    block = new.get(start) or new.setdefault(start, self._read(start, BLOCK_BYTES))
                    low, high = max(start, offset), min(start + BLOCK_BYTES, stop)
                    block[low - start : high - start] = old[low - offset : high - offset]
        self._saved.update(new)

    def pieces(self) -> Iterator[bytes]:
        """The content, once."""
        for start in range(0, self._length, PIECE_BYTES):
            piece, self._next = self._read(start, PIECE_BYTES), start + PIECE_BYTES
            for at in range(0, PIECE_BYTES, BLOCK_BYTES) if self._saved else ():
                if (block := self._saved.pop(start + at, None)) is not None:
                    piece[at : at + len(block)] = block
            yield bytes(piece)

    def _read(self, start: int, count: int) -> bytearray:
        """The buffer may have become shorter; those blocks are saved."""
        stop = min(start + count, self._length)
        with memoryview(self.buffer) as view, view.cast("B") as raw:
            return bytearray(raw[start:stop]).ljust(stop - start, b"\0")
