"""The framing of backups and snapshots.

    frame = length(4) kind(1) body

The last frame has the number of frames before it and a checksum of everything before that, so that a stream that was
cut or damaged is noticed before it takes effect.
"""

import struct
from collections.abc import Callable, Iterator
from enum import IntEnum
from itertools import chain
from typing import IO
from zlib import crc32

from makoredis.base.record import wire_encode
from makoredis.storage.layout import long_crc32
from makoredis.storage.state import StreamedRow

_FRAME = struct.Struct(">IB")
HEADER_BYTES = _FRAME.size
_END = struct.Struct(">QI")
_EMPTY_BIN, _BIN32 = wire_encode(b""), b"\xc6"
"""In msgpack: an empty byte string, and the start of one with a length of 4 bytes."""

Frame = bytes | Iterator[bytes] | None
"""A frame is whole or in pieces. None stands for a step that has found no frame yet."""


class FrameKind(IntEnum):
    HEAD = 1
    ROW = 2
    ENTRY = 3
    END = 4
    SHARD = 5


def frame(kind: FrameKind, body: bytes) -> bytes:
    return _FRAME.pack(len(body), kind) + body


def row_frame(row: StreamedRow | None) -> Frame:
    """A long value is not joined, and reads back as if it had been."""
    if row is None:
        return None
    value = row[-1]
    if isinstance(value, bytes):
        return frame(FrameKind.ROW, wire_encode(row))
    head = wire_encode((*row[:-1], b"")).removesuffix(_EMPTY_BIN) + _BIN32 + value.length.to_bytes(4, "big")
    return chain([_FRAME.pack(len(head) + value.length, FrameKind.ROW) + head], value.pieces)


def ending(frames: int, crc: int) -> bytes:
    """The end of a stream that has so many frames, and this checksum so far."""
    end = _FRAME.pack(_END.size, FrameKind.END)
    return end + _END.pack(frames, crc32(end, crc))


class Chunks:
    """Gives out the bytes of frames in pieces of any size, each once."""

    def __init__(self, frames: Iterator[Frame], *, has_ending: bool = False) -> None:
        self.frame_count = 0
        pieces = self._pieces_of(frames)
        self._pieces = self._with_ending(pieces) if has_ending else pieces
        self._buffer = bytearray()

    def _pieces_of(self, frames: Iterator[Frame]) -> Iterator[bytes]:
        for each in frames:
            if each is None:
                yield b""
            else:
                self.frame_count += 1
                yield from (each,) if isinstance(each, bytes) else each

    def _with_ending(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        crc = 0
        for piece in pieces:
            crc = long_crc32(piece, crc)
            yield piece
        yield ending(self.frame_count, crc)

    def fill(self, bytes_max: int, is_over: Callable[[], bool] = bool) -> bool:
        """Makes the bytes for the next `read`. Returns False if the time was over first."""
        buffer = self._buffer
        while len(buffer) <= bytes_max and (found := next(self._pieces, None)) is not None:
            buffer += found
            if is_over():
                return False
        return True

    def read(self, bytes_max: int) -> tuple[bytes, bool]:
        """The next bytes, and whether they are the last ones."""
        self.fill(bytes_max)
        buffer = self._buffer
        data = bytes(buffer[:bytes_max])
        del buffer[:bytes_max]
        return data, not buffer


def read_frames(
    file: IO[bytes], damaged: Callable[[str], Exception], crc: int = 0, bytes_max: int = 1 << 32
) -> Iterator[tuple[int, bytes]]:
    """Kind and body of the frames from the file's position to its end.

    Args:
        crc: of what is before them.
        bytes_max: a longer frame is damage.
    Raises: what `damaged` makes of the reason, at the latest behind the last frame.
    """
    count = 0
    while len(start := file.read(_FRAME.size)) == _FRAME.size:
        length, kind = _FRAME.unpack(start)
        if length > bytes_max:
            raise damaged(f"a frame has an invalid length of {length:,} bytes")
        body = file.read(length)
        if len(body) < length:
            break
        if kind == FrameKind.END:
            if start + body != ending(count, crc):
                raise damaged("the checksum does not match")
            if file.read(1):
                raise damaged("there is data after its end")
            return
        count, crc = count + 1, long_crc32(body, crc32(start, crc))
        yield kind, body
    raise damaged("it is cut off")
