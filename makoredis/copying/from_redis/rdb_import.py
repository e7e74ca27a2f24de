"""Writes an RDB file to a running server.

The whole file is read first. A damaged one is refused at the byte where it stops making sense, and the target is
checked as for a restore, before anything is written.
"""

import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import chain
from pathlib import Path

from makoredis.base.record import record
from makoredis.client.progress import Progress
from makoredis.client.wire import READ_BYTES, Address, Failed, Refused, shown
from makoredis.copying.from_redis.definitions import define, taken_entries, usable_entries
from makoredis.copying.from_redis.export import libraries_of
from makoredis.copying.loader.copy_mark import CopyMark, checksum, is_empty
from makoredis.copying.loader.load import Existing, Load, ending_with
from makoredis.copying.loader.rdb_batches import batches_of, divided
from makoredis.copying.loader.target import Target, as_dict
from makoredis.data.rdb.file import Entry, FileFacts, Library, Section
from makoredis.data.rdb_io.errors import BadFormat

_LIBRARY_NAME = re.compile(rb"#![^\n]*\sname=[\"']?(\w+)", re.IGNORECASE)
_PADDING = re.compile(rb"([0-9a-f]{40})?[\s\0]*").fullmatch
"""This may follow an RDB file. `redis-cli --rdb -` leaves the mark that ends a diskless transfer."""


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


class CommandsFollow(Failed):
    """The file goes on behind its RDB part, as an append-only file does."""


def import_contents(
    address: Address, path: Path, *, replaces: bool, parts: Sequence[Path] = (), marks: bool = True
) -> Contents:
    """Writes a file to a server, and returns what the file held.

    Args:
        parts: the append-only files from which the file was made. They identify the import.
        marks: False for a private server, which has no clients.
    Raises: Failed, Refused, OSError.
    """
    with closing(Target(address)) as target:
        checked = Import(target, path, int(time.time() * 1000), replaces=replaces, is_whole=True)
        overwrites = "which also overwrites what clients have written to these keys since"
        if not marks:
            checked.write()
            return checked.contents
        sources = parts or [path]
        mark = CopyMark(target, "import", sources[0].name, checksum(sources))
        with ending_with(f"the import is partial: run it again with --replace, {overwrites}"):
            mark.set(hides_keys=is_empty(target))
            checked.write()
            mark.clear()
    return checked.contents


class Import:
    """An import has read its file and checked its target. Methods raise Failed, Refused and OSError."""

    def __init__(self, target: Target, path: Path, now_ms: int, *, replaces: bool, is_whole: bool) -> None:
        """Keys that have expired at `now_ms` are left out. If the file `is_whole`, no commands may follow in it."""
        self._path, self._now_ms = path, now_ms
        self._load = load = Load(target, Existing.OVERWRITTEN if replaces else Existing.REFUSED)
        with path.open("rb") as file:  # a file that cannot be opened gets the system's plain error
            with ending_with("nothing was imported"):
                self.contents, sources = _inspect(load, path, now_ms)
            file.seek(self.contents.facts.end)
            if is_whole and not all(map(_PADDING, iter(lambda: file.read(READ_BYTES), b""))):
                raise CommandsFollow(f"{path} has more data behind its keys, as an append-only file has")
        self.library_codes, self.first_present = sources, load.first_present
        if not is_whole and load.first_present is None:  # a key that appears from now on may be another source's
            load.refuse_existing()
        catalog = self.contents.catalog
        with ending_with("nothing was imported"):
            if not replaces:
                # Each master of a Redis Cluster is followed on its own, and all have the same libraries.
                same = set(libraries_of(target.wire())) if sources and not is_whole else set()
                sources = [source for source in sources if source not in same]
                _check_free(load, catalog, sources)
            self._libraries = [(b"FUNCTION", b"LOAD", *[b"REPLACE"] * replaces, source) for source in sources]
            load.check([*self._libraries, *((b"MAKO", b"DEFINE", *each) for each in catalog.items())])

    def write(self, prepare: Callable[[Entry], Entry] | None = None) -> None:
        """Writes the definitions, and each key as `prepare` returns it."""
        load = self._load
        load.target.repeatable(lambda wire: define(wire, self.contents.catalog))
        for words in self._libraries:
            try:
                load.target.ask(*words)
            except Refused:  # an earlier attempt, or the import of another master, may have loaded it
                if words[-1] not in libraries_of(load.target.wire()):
                    raise
        entries = chain.from_iterable(_batches_again(self._path, self._now_ms))
        load.write(load.requests(load.gathered(entries if prepare is None else map(prepare, entries), by_slots=True)))


def library_name(source: bytes) -> bytes:
    """Returns the name in a function library's first line."""
    return found[1] if (found := _LIBRARY_NAME.match(source)) else b""


def _inspect(load: Load, path: Path, now_ms: int) -> tuple[Contents, list[bytes]]:
    """Reads the file to its checksum. Also returns the sources of its libraries."""
    expired = left_out = 0
    facts = FileFacts()
    catalog: dict[bytes, bytes] = {}
    sources: list[bytes] = []
    progress = Progress(sys.stderr, path.stat().st_size)
    try:
        for batch in batches_of(path, facts):
            alive, others = divided(batch, now_ms)
            expired += len(batch) - len(alive) - len(others)
            sources += [item.source for item in others if isinstance(item, Library)]
            for item in others:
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
    return Contents(load.total, expired, len(sources), catalog, left_out, facts), sources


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
    names = {as_dict(row)["library_name"].encode() for row in rows or ()}
    if taken := sorted(names.intersection(map(library_name, sources))):
        raise Failed(f"{len(taken):,} function libraries exist already, the first is {shown(taken[0])} {remedy}")


def _batches_again(path: Path, now_ms: int) -> Iterator[list[Entry]]:
    try:
        for batch in batches_of(path):
            yield divided(batch, now_ms)[0]
    except BadFormat as error:
        raise Failed(f"{path} has changed: {error}") from None
