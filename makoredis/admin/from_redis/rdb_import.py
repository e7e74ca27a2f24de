"""Writes an RDB file to a running server.

The whole file is read first. A damaged one is refused at the byte where it stops making sense, and the target is
checked as for a restore, before anything is written.
"""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from makoredis.admin.common.progress import Progress
from makoredis.admin.common.wire import (
    BATCH_BYTES,
    BATCH_KEYS,
    Address,
    Failed,
    Words,
    shown,
)
from makoredis.admin.from_redis.definitions import define, taken_entries, usable_entries
from makoredis.admin.from_redis.held_deadlines import HeldDeadlines
from makoredis.admin.loader.load import Existing, Load, ending_with
from makoredis.admin.loader.target import Target, as_dict
from makoredis.base.record import record
from makoredis.data.rdb.errors import BadFormat
from makoredis.data.rdb.file import Entry, FileFacts, Library, Section, read_file
from makoredis.search.rdb.decode import read_section
from makoredis.server.transfer.standby_position import POSITION_KEY

_LIBRARY_NAME = re.compile(rb"#![^\n]*\sname=[\"']?(\w+)", re.IGNORECASE)

_Item = Entry | Library | Section


@record
class Contents:
    """What the first reading of a file has found."""

    keys: int
    expired: int
    libraries: int
    catalog: dict[bytes, bytes]
    """Indexes and dictionaries of search."""
    left_out: int
    """Indexes and dictionaries that cannot be made here. Each is named on stderr."""
    facts: FileFacts


def import_contents(address: Address, path: Path, *, replaces: bool, held: HeldDeadlines | None = None) -> Contents:
    """Writes a file to a server, and returns what the file held.

    Args:
        held: for a file that is followed by later writes. No key expires then until `held` is released.
    Raises: Failed, Refused, OSError.
    """
    now_ms = int(time.time() * 1000) if held is None else 0
    with closing(Target(address)) as target:
        path.open("rb").close()  # a file that cannot be opened gets the system's plain error
        load = Load(target, Existing.OVERWRITTEN if replaces else Existing.REFUSED)
        with ending_with("nothing was imported"):
            checked, libraries = _check(load, path, now_ms, replaces=replaces)
        overwrites = "which also overwrites what clients have written to these keys since"
        with ending_with(f"the import is partial: run it again with --replace, {overwrites}"):
            target.repeatable(lambda wire: define(wire, checked.catalog))
            for words in libraries:
                target.ask(*words)
            load.write(load.requests(load.gathered(_entries_again(path, now_ms, held))))
    return checked


def _check(load: Load, path: Path, now_ms: int, *, replaces: bool) -> tuple[Contents, list[Words]]:
    """Reads the file to its checksum, and checks the target. Also returns the commands that load the libraries."""
    expired = left_out = 0
    facts = FileFacts()
    catalog: dict[bytes, bytes] = {}
    sources: list[bytes] = []
    progress = Progress(sys.stderr, path.stat().st_size)
    try:
        for batch in batches_of(path, facts):
            entries = [item for item in batch if isinstance(item, Entry)]
            alive = [entry for entry in entries if not _is_expired(entry, now_ms)]
            expired += len(entries) - len(alive)
            sources += [item.source for item in batch if isinstance(item, Library)]
            for item in batch:
                if isinstance(item, Section):
                    usable = usable_entries(item.content)
                    catalog.update(usable)
                    left_out += len(item.content.left_out) + len(item.content.entries) - len(usable)
            load.inspect(load.gathered(alive))
            progress.show(batch[-1].position, f"{load.total:,} keys read")
    except BadFormat as error:
        raise Failed(f"{path}: {error}") from None
    finally:
        progress.end()
    if not replaces:
        _check_free(load, catalog, sources)
    libraries = [(b"FUNCTION", b"LOAD", *[b"REPLACE"] * replaces, source) for source in sources]
    load.check([*libraries, *((b"MAKO", b"DEFINE", *each) for each in catalog.items())])
    return Contents(load.total, expired, len(sources), catalog, left_out, facts), libraries


def _check_free(load: Load, catalog: dict[bytes, bytes], sources: list[bytes]) -> None:
    """Raises: Failed if the server has some of the file's keys, indexes or libraries."""
    remedy = "(--replace overwrites them)"
    if (first := load.first_present) is not None:
        where = f"{shown(first.key)} in database {first.db}"
        raise Failed(f"{load.present:,} of the keys exist already, the first is {where} {remedy}")
    if defined := taken_entries(load.target.wire(), catalog) if catalog else []:
        differing = f"{len(defined):,} indexes or dictionaries exist already and are different"
        raise Failed(f"{differing}, the first is {shown(defined[0])} {remedy}")
    rows = load.target.look(b"FUNCTION", b"LIST") if sources else None
    names = {found[1].decode(errors="replace") for source in sources if (found := _LIBRARY_NAME.match(source))}
    if taken := sorted(names.intersection(as_dict(row)["library_name"] for row in rows or ())):
        raise Failed(f"{len(taken):,} function libraries exist already, the first is '{taken[0]}' {remedy}")


def _entries_again(path: Path, now_ms: int, held: HeldDeadlines | None) -> Iterator[Entry]:
    try:
        for batch in batches_of(path):
            for item in batch:
                if isinstance(item, Entry) and not _is_expired(item, now_ms):
                    yield item if held is None else held.hold_entry(item)
    except BadFormat as error:
        raise Failed(f"{path} has changed: {error}") from None


def batches_of(path: Path, facts: FileFacts | None = None) -> Iterator[list[_Item]]:
    """The items of a file, as many together as fit into a batch by number and by their bytes in the file."""
    batch: list[_Item] = []
    began_at = 0
    with path.open("rb") as file:
        for item in read_file(file, read_section, facts):
            if isinstance(item, Entry) and item.key == POSITION_KEY:  # the file is a standby's
                continue
            batch.append(item)
            if len(batch) >= BATCH_KEYS or item.position - began_at >= BATCH_BYTES:
                yield batch
                batch, began_at = [], item.position
    if batch:
        yield batch


def _is_expired(entry: Entry, now_ms: int) -> bool:
    return 0 < entry.deadline_ms <= now_ms
