"""The values that are on disk only, for the forked process that writes `dump.rdb`.

That process must not call LevelDB: another thread may have held its locks at the fork. So a thread of the server sends
it all rows through a pipe, from a view of the store that is taken with the fork.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, groupby
from operator import itemgetter
from threading import Thread

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.node import Node
from makoredis.cluster.state.cold_rows import ColdRows, decode_stored
from makoredis.data.keyspace import Cold, Database
from makoredis.data.values import Value
from makoredis.storage.state import FIRST_PART, Row, StateTable, decode_row

_LENGTH_BYTES = 8
_BUFFER_BYTES = 1 << 20


class ColdFeed:
    """Made before the fork. Then the server calls `send`, and the child `entries`."""

    def __init__(self, node: Node) -> None:
        """Raises: StorageError, OSError."""
        self._engine = node.store.engine
        self._view = self._engine.snapshot()
        self._spaces = {ShardId(shard): local.space for shard, local in node.shards.snapshot.local.items()}
        self._tables = {shard: StateTable(self._view, shard) for shard in self._spaces}
        self.read_fd, self._write_fd = os.pipe()

    def send(self) -> None:
        """Also after a fork that has failed: it ends when nobody reads."""
        os.close(self.read_fd)
        Thread(target=self._send, name="dump", daemon=True).start()

    def _send(self) -> None:
        with suppress(OSError), open(self._write_fd, "wb", _BUFFER_BYTES) as pipe, self._engine.kept_open() as is_open:
            try:
                for table in self._tables.values() if is_open else ():
                    for row in chain(map(wire_encode, table.rows(self._view)), [b""]):
                        pipe.writelines((len(row).to_bytes(_LENGTH_BYTES), row))
            except StorageError as error:
                console.log("error", str(error))
            finally:
                if is_open:
                    self._view.close()

    def entries(self) -> Iterator[tuple[int, bytes, Value, int]]:
        """Database number, key, value and deadline (0: none). Raises: EOFError, or ValueError if one is missing."""
        with open(self.read_fd, "rb", _BUFFER_BYTES) as pipe:

            def rows() -> Iterator[Row]:
                while length := int.from_bytes(read(_LENGTH_BYTES)):
                    yield decode_row(read(length))

            def read(count: int) -> bytes:
                if len(data := pipe.read(count)) < count:
                    raise EOFError
                return data

            for shard, space in self._spaces.items():
                yield from _cold_entries(space.databases, self._tables[shard].checkpoint.generation, rows())


def _cold_entries(
    databases: list[Database], generation: int, rows: Iterator[Row]
) -> Iterator[tuple[int, bytes, Value, int]]:
    by_place: dict[tuple[int, int], tuple[int, Database]] = {}
    for number, database in enumerate(databases):
        if database.cold_count and isinstance(database.cold, ColdRows):
            by_place.update(dict.fromkeys(database.cold.places, (number, database)))
    left = sum(database.cold_count for database in databases)
    for (db, key), group in groupby(rows, itemgetter(0, 2)):
        number, holder = by_place.get((generation, db), (0, None))
        if holder is not None and isinstance(holder.stored(key), Cold):
            *_, tag, body = next(group)
            parts = chain([body], (row[-1] for row in group))
            yield number, key, decode_stored(key, tag, parts if tag == FIRST_PART else body), holder.expires.get(key, 0)
            left -= 1
    if left:
        raise ValueError(f"the rows of {left} keys are missing")
