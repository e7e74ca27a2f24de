"""The keys of an RDB file between the two passes of an import (docs/adr/0022).

A small key is decoded once. It waits in a temporary file in the form in which it is sent, and comes back in the order
of the slots. So the target fills one run of pages after the other, and its checkpoints write each block about once.
Any other key costs its bytes rather than its steps, and may be huge, so it is read again from its place in the file.
"""

import os
from array import array
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from tempfile import gettempdir
from typing import Any, Final
from zlib import crc32

from makoredis.client.wire import READ_BYTES, Failed
from makoredis.copying.loader.bulk import Bulk, Item, gathered
from makoredis.copying.spool import BUFFER_BYTES, Spool
from makoredis.data import blocks
from makoredis.data.rdb.file import HEAD_BYTES, Entry, FileFacts, Library, Section, read_entry, read_file
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.slots import slot_of
from makoredis.search.rdb.decode import read_section
from makoredis.server.transfer.standby_position import POSITION_KEY

_RUN_BITS: Final = 7
"""Keys are ordered by runs of 128 slots. Shorter runs would each get too few keys from one buffer."""


class FileKeys:
    """`read` has to end before `again` begins. Methods raise Failed and OSError."""

    def __init__(self, path: Path, now_ms: int) -> None:
        """Keys that have expired at `now_ms` are left out."""
        self.facts = FileFacts()
        self.expired = 0
        self.definitions: list[Library | Section] = []
        self.position = HEAD_BYTES
        """This much of the file has been read."""
        self.file = path.open("rb")
        """It stays open, so a newer file that takes its name does not mix with it."""
        self._path, self._now_ms = path, now_ms
        self._start = 0
        """The latest item begins here."""
        self._others: Any = array("Q")
        """Each key that is in no bulk has its database, its start, its end and the checksum of those bytes here."""
        self._spool = Spool()
        self._runs: dict[tuple[int, int], Bulk] = {}
        self._runs_bytes = 0
        self._sections: set[tuple[int, int]] = set()
        """A database and a run name a bulk that waits for more keys, and its section of the spool."""

    def close(self) -> None:
        with closing(self.file):
            self._spool.close()

    def read(self, shard_of_slot: list[int]) -> Iterator[Item]:
        """Yields the keys in about the file's order, and reads the file to its checksum."""
        for item in gathered(self._entries(), shard_of_slot):
            if isinstance(item, Bulk):
                self._keep(item)
            else:
                assert item.position == self.position, "`gathered` passes such a key on at once"
                self._others.extend((item.db, self._start, self.position, self._checksum(self._start, self.position)))
            yield item
        self._write_runs()

    def _entries(self) -> Iterator[Entry]:
        for item in read_file(self.file, read_section, self.facts):
            self._start, self.position = self.position, item.position
            if not isinstance(item, Entry):
                self.definitions.append(item)
            elif item.key == POSITION_KEY:  # the file is a standby's
                continue
            elif 0 < item.deadline_ms <= self._now_ms:
                self.expired += 1
            else:
                yield item

    def _keep(self, bulk: Bulk) -> None:
        db, keys, runs = bulk.db, bulk.keys, self._runs
        for at in range(len(keys)):
            name = db, slot_of(keys[at]) >> _RUN_BITS
            run = runs.get(name)
            if run is None:
                run = runs[name] = Bulk(db)
            self._runs_bytes += run.add_from(bulk, at)
        if self._runs_bytes >= BUFFER_BYTES:
            self._write_runs()

    def _write_runs(self) -> None:
        self._sections.update(self._runs)
        try:
            for (db, run), bulk in self._runs.items():
                self._spool.add((str(db), run), bulk.block().encode())
            self._spool.flush()
        except OSError as error:
            raise Failed(f"{gettempdir()}: {error.strerror}; set TMPDIR to a place with more room") from None
        self._runs, self._runs_bytes = {}, 0

    def again(self) -> Iterator[Item]:
        """Yields the same keys, the small ones first."""
        for db, run in sorted(self._sections):
            yield from _bulks(db, self._spool.blocks((str(db), run)))
        others = self._others
        for at in range(0, len(others), 4):
            yield self._other(others[at], others[at + 1], others[at + 2], others[at + 3])

    def _other(self, db: int, start: int, end: int, checksum: int) -> Entry:
        try:
            entry = read_entry(self.file, self.facts, db, start, end)
        except BadFormat as error:
            raise Failed(f"{self._path} has changed: {error.text}") from None
        if self._checksum(start, end) != checksum:
            raise Failed(f"{self._path} has changed: the key at byte {start:,} is another one")
        return entry

    def _checksum(self, start: int, end: int) -> int:
        checksum = 0
        for at in range(start, end, READ_BYTES):
            checksum = crc32(os.pread(self.file.fileno(), min(READ_BYTES, end - at), at), checksum)
        return checksum


def _bulks(db: int, extents: Iterable[list[bytes]]) -> Iterator[Bulk]:
    """Yields the keys of some encoded blocks in full bulks."""
    bulk = Bulk(db)
    for extent in extents:
        for encoded in extent:
            found = Bulk.of_block(db, blocks.decode_columns(encoded))
            for at in range(len(found.keys)):
                bulk.add_from(found, at)
                if bulk.is_full():
                    yield bulk
                    bulk = Bulk(db)
    if len(bulk.keys) > 0:
        yield bulk
