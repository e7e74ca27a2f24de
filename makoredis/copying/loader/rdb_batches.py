"""Reads an RDB file in batches. It is apart from its users so that it can be compiled: it runs once for each key."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from makoredis.client.wire import BATCH_BYTES, BATCH_KEYS
from makoredis.data.rdb.file import Entry, FileFacts, Library, Section, read_file
from makoredis.search.rdb.decode import read_section
from makoredis.server.transfer.standby_position import POSITION_KEY

FileItem = Entry | Library | Section
_POSITION_KEY: Final[bytes] = POSITION_KEY


def batches_of(path: Path, facts: FileFacts | None = None) -> Iterator[list[FileItem]]:
    """The items of a file, as many together as fit into a batch by number and by their bytes in the file."""
    batch: list[FileItem] = []
    keys_max, full_at = BATCH_KEYS, BATCH_BYTES
    with path.open("rb") as file:
        for item in read_file(file, read_section, facts):
            if not isinstance(item, Entry):
                position = item.position
            elif item.key == _POSITION_KEY:  # the file is a standby's
                continue
            else:
                position = item.position
            batch.append(item)
            if len(batch) >= keys_max or position >= full_at:
                yield batch
                batch, full_at = [], position + BATCH_BYTES
    if len(batch) > 0:
        yield batch


def divided(batch: list[FileItem], now_ms: int) -> tuple[list[Entry], list[Library | Section]]:
    """Returns the keys of a batch that have not expired at a time, and the items that are no keys."""
    alive: list[Entry] = []
    others: list[Library | Section] = []
    for item in batch:
        if not isinstance(item, Entry):
            others.append(item)
        elif not 0 < item.deadline_ms <= now_ms:
            alive.append(item)
    return alive, others
