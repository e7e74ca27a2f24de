"""The framing of backups and snapshots.

    frame = length(4) kind(1) body

The last frame has the number of frames before it and a checksum of everything before that, so that a stream that was
cut or damaged is noticed before it takes effect.
"""

import struct
from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import BinaryIO
from zlib import crc32

_FRAME = struct.Struct(">IB")
_END = struct.Struct(">QI")


class FrameKind(IntEnum):
    HEAD = 1
    ROW = 2
    ENTRY = 3
    END = 4
    SHARD = 5


def frame(kind: FrameKind, body: bytes) -> bytes:
    return _FRAME.pack(len(body), kind) + body


def ending(frames: int, crc: int) -> bytes:
    """The end of a stream that has so many frames, and this checksum so far."""
    end = _FRAME.pack(_END.size, FrameKind.END)
    return end + _END.pack(frames, crc32(end, crc))


class Chunks:
    """Gives out the bytes of frames in pieces of any size, each once."""

    def __init__(self, frames: Iterator[bytes]) -> None:
        self.frame_count = 0
        self._frames = frames
        self._buffer = bytearray()

    def read(self, bytes_max: int) -> tuple[bytes, bool]:
        """The next bytes, and whether they are the last ones."""
        buffer = self._buffer
        while len(buffer) <= bytes_max and (found := next(self._frames, None)) is not None:
            buffer += found
            self.frame_count += 1
        data = bytes(buffer[:bytes_max])
        del buffer[:bytes_max]
        return data, not buffer


def read_frames(
    file: BinaryIO, damaged: Callable[[str], Exception], crc: int = 0, bytes_max: int = 1 << 32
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
        count, crc = count + 1, crc32(body, crc32(start, crc))
        yield kind, body
    raise damaged("it is cut off")
