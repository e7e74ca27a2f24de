"""A snapshot as a stream of bytes: what a leader sends to a replica that is too far behind.

    stream = frame(header) frame(row)* frame(log part)* frame(end)

The header has the checkpoint's blob, each row is one of the state table's, tombstones too (`frames`).
Log parts are for archivers (`log_retention`).
"""

from collections.abc import Iterable, Iterator
from typing import BinaryIO

import msgspec

from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.cluster.checkpoints.frames import Chunks, Frame, FrameKind, frame, read_frames, row_frame
from makoredis.cluster.checkpoints.log_files import LogPart
from makoredis.storage.blocks import BLOCK, head_of
from makoredis.storage.errors import Damaged
from makoredis.storage.state import NEXT_PART, TOMBSTONE, Row, StreamedRow, decode_row

STREAM_VERSION = 2


class StreamHeader(Wire):
    """What comes before the rows."""

    version: int
    blob: bytes


_decode_header = wire_decoder(StreamHeader)
_decode_part = wire_decoder(LogPart)


class StreamWriter:
    """Makes the stream as its chunks are read."""

    def __init__(self, blob: bytes, rows: Iterable[StreamedRow | None], log: Iterable[LogPart] = ()) -> None:
        self.key_count = 0
        """Of the keys that have been read so far."""
        self.chunks = Chunks(self._frames(blob, rows, log), has_ending=True)

    def _frames(self, blob: bytes, rows: Iterable[StreamedRow | None], log: Iterable[LogPart]) -> Iterator[Frame]:
        yield frame(FrameKind.HEAD, wire_encode(StreamHeader(STREAM_VERSION, blob)))
        for row in rows:
            if row is not None:
                self.key_count += head_of(row[2]).key_count if row[5] == BLOCK else row[5] not in (TOMBSTONE, NEXT_PART)
            yield row_frame(row)
        for part in log:
            yield frame(FrameKind.ENTRY, wire_encode(part))


def read_stream(file: BinaryIO) -> tuple[bytes, Iterator[Row | LogPart]]:
    """The blob, and all rows and log parts in their order.

    Raises: Damaged, at the latest behind the last row, if these are not the bytes that were sent.
    """
    frames = read_frames(file, lambda what: Damaged(file.name, what))
    try:
        header: StreamHeader = _decode_header(next(frames, (0, b""))[1])
    except msgspec.DecodeError as error:
        raise Damaged(file.name, f"is not a snapshot ({error})") from error
    if header.version != STREAM_VERSION:
        raise Damaged(file.name, f"a snapshot of version {header.version}, this makoredis reads {STREAM_VERSION}")
    return header.blob, _rows(file, frames)


def _rows(file: BinaryIO, frames: Iterator[tuple[int, bytes]]) -> Iterator[Row | LogPart]:
    for count, (kind, body) in enumerate(frames):
        try:
            yield _decode_part(body) if kind == FrameKind.ENTRY else decode_row(body)
        except msgspec.DecodeError as error:
            raise Damaged(file.name, f"row {count} cannot be read ({error})") from error
