"""DUMP of a vector set, whose graph takes long to build (`data.values.vector_graph`).

The payload of a large set is made in steps after the command has returned, as a long range is read.
"""

from collections.abc import Iterator

from makoredis.base.errors import ClientError
from makoredis.commands.long_ranges import PIECE_BYTES, Cursor, LongString
from makoredis.data.access import Access
from makoredis.data.rdb.payload import dump, dump_in_steps
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values.vector_set import VectorSet, with_links

AT_ONCE_MAX = 200
"""A set with more elements is dumped in steps, if its command stands by itself."""
IN_BLOCK_MAX = 20_000
"""A block or a script cannot wait for steps. It may dump a set of this many elements, which takes about a second."""
NOT_IN_BLOCK = ClientError(
    f"ERR a block or a script cannot DUMP a vector set of over {IN_BLOCK_MAX:,} elements; send DUMP by itself"
)


def dump_vector_set(access: Access, value: VectorSet) -> bytes:
    """Returns the payload of a small set. Raises: LongString, ClientError."""
    if access.may_stream and len(value) > AT_ONCE_MAX:
        raise _Payload(value)
    if len(value) > IN_BLOCK_MAX:
        raise NOT_IN_BLOCK
    return dump(with_links(value), access.space.config)


class _Payload(LongString):
    def __init__(self, value: VectorSet) -> None:
        self._writer = Writer()
        self._steps: Iterator[None] = dump_in_steps(self._writer, with_links(value))

    def prepare(self) -> bool:
        is_ready = next(self._steps, True) is not None
        self.count = len(self._writer.out)
        return is_ready

    def encoded_piece(self, cursor: Cursor) -> tuple[bytes, Cursor]:
        end = min(cursor[0] + PIECE_BYTES, self.count)
        return bytes(self._writer.out[cursor[0] : end]) + b"\r\n" * (end == self.count), (end, b"")
