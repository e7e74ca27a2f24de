"""The values that are on disk only, for the forked process that writes `dump.rdb`.

That process must not call LevelDB: another thread may have held its locks at the fork. So a thread of the server sends
it all rows through a pipe, from a view of the store that is taken with the fork. Another thread answers its
requests for pages.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, groupby
from operator import itemgetter
from threading import Thread
from typing import BinaryIO

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.node import Node
from makoredis.cluster.stored.cold_rows import ColdRows, decode_stored
from makoredis.data.keyspace import Cold, Database
from makoredis.data.markers import Marked
from makoredis.data.values import Value
from makoredis.storage.blocks import BLOCK
from makoredis.storage.state import FIRST_PART, Row, StateTable, decode_row

_LENGTH_BYTES = 8
_BUFFER_BYTES = 1 << 20


class ColdFeed:
    """Made before the fork. Then the server calls `send`, and the child `entries`."""

    def __init__(self, node: Node) -> None:
        """Raises: StorageError, OSError."""
        self._engine = node.store.engine
        self._view, self._page_view = self._engine.snapshot(), self._engine.snapshot()
        self._page_stores = [each.pages for each in node.keepers.checkpointers()]
        self._spaces = {ShardId(shard): local.space for shard, local in node.shards.snapshot.local.items()}
        self._has_markers = {shard: any(d.cold_count for d in space.by_id) for shard, space in self._spaces.items()}
        self._tables = {shard: StateTable(self._view, shard) for shard in self._spaces}
        self._read_fd, self._write_fd = os.pipe()
        self._asking, self._answering = socket.socketpair()

    def child_fds(self) -> list[int]:
        return sorted([self._read_fd, self._asking.fileno()])

    def send(self) -> None:
        """Also after a fork that has failed: it ends when nobody reads."""
        os.close(self._read_fd)
        self._asking.close()
        Thread(target=self._answer, name="dump pages", daemon=True).start()
        Thread(target=self._send, name="dump", daemon=True).start()

    def _send(self) -> None:
        with suppress(OSError), open(self._write_fd, "wb", _BUFFER_BYTES) as pipe, self._engine.kept_open() as is_open:
            try:
                for shard, table in self._tables.items() if is_open else ():
                    rows = table.rows(self._view) if self._has_markers[shard] else ()
                    for row in chain(map(wire_encode, rows), [b""]):
                        pipe.writelines((len(row).to_bytes(_LENGTH_BYTES), row))
            except StorageError as error:
                console.log("error", str(error))
            finally:
                if is_open:
                    self._view.close()

    def _answer(self) -> None:
        with suppress(OSError, EOFError), self._answering as sock, self._engine.kept_open() as is_open:
            try:
                with sock.makefile("rb") as requests:
                    while is_open:
                        _send(sock, self._page_view.get(_receive(requests)) or b"")
            except StorageError as error:
                console.log("error", str(error))
            finally:
                if is_open:
                    self._page_view.close()

    def enter_child(self) -> None:
        """Pages are read through the server from now on."""
        reader = _PageReader(self._asking)
        for pages in self._page_stores:
            pages.reader = reader

    def entries(self) -> Iterator[tuple[int, bytes, Value, int]]:
        """Database number, key, value and deadline (0: none). Raises: EOFError, or ValueError if one is missing."""
        with open(self._read_fd, "rb", _BUFFER_BYTES) as pipe:

            def rows() -> Iterator[Row]:
                while row := _receive(pipe):
                    yield decode_row(row)

            for shard, space in self._spaces.items():
                yield from _cold_entries(space.databases, self._tables[shard].checkpoint.generation, rows())


class _PageReader:
    """The child's `Getter`."""

    place = "the server"

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._answers = sock.makefile("rb")

    def get(self, key: bytes) -> bytes | None:
        _send(self._socket, key)
        return _receive(self._answers) or None


def _send(sock: socket.socket, data: bytes) -> None:
    sock.sendall(len(data).to_bytes(_LENGTH_BYTES) + data)


def _receive(file: BinaryIO) -> bytes:
    """Raises: EOFError."""
    head = file.read(_LENGTH_BYTES)
    data = file.read(length := int.from_bytes(head))
    if len(head) < _LENGTH_BYTES or len(data) < length:
        raise EOFError
    return data


def _cold_entries(
    databases: list[Database], generation: int, rows: Iterator[Row]
) -> Iterator[tuple[int, bytes, Value, int]]:
    by_place: dict[tuple[int, int], tuple[int, Database]] = {}
    for number, database in enumerate(databases):
        if database.cold_count and isinstance(database.cold, ColdRows):
            by_place.update(dict.fromkeys(database.cold.places, (number, database)))
    left = sum(database.cold_count - len(database.marked) for database in databases)
    for (db, key), group in groupby((row for row in rows if row[5] != BLOCK), itemgetter(0, 2)):
        number, holder = by_place.get((generation, db), (0, None))
        if holder is not None and type(holder.stored(key)) is Cold:
            *_, tag, body = next(group)
            parts = chain([body], (row[-1] for row in group))
            value = decode_stored(key, tag, parts if tag == FIRST_PART else body)
            if not isinstance(value, Marked):
                yield number, key, value, holder.deadline(key)
            left -= 1
    if left:
        raise ValueError(f"the rows of {left} keys are missing")
