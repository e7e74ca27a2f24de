"""Writes a whole RDB file: for `dump.rdb`, SYNC, exports and the tools that feed another server."""

from collections.abc import Iterable, Iterator, Sequence
from typing import IO

from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Cold, Keyspace
from makoredis.data.paging import is_paged
from makoredis.data.rdb.file import FileWriter
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.values import Value
from makoredis.data.values.vector_set import with_links
from makoredis.search.rdb.encode import sections
from makoredis.version import VERSION

Key = tuple[int, bytes, Value, int]
"""A key is its database's number, its name, its value, and its deadline (0: none)."""
Origin = Sequence[tuple[bytes, bytes]]
"""The auxiliary fields at the start of a file say what wrote it."""


def origin_of(redis_version: bytes) -> Origin:
    return (b"redis-ver", redis_version), (b"makoredis-ver", VERSION.encode())


def keys_in_memory(spaces: Iterable[Keyspace]) -> Iterator[Key]:
    """Yields the keys whose values are not on disk, including those past their deadline."""
    for space in spaces:
        for number, database in space.used_by_number():
            for key in database.keys():  # noqa: SIM118 - a database is no dict
                value = database.stored(key)
                assert value is not None
                if not isinstance(value, Cold):
                    yield number, key, value, database.deadline(key)


def write_file(
    file: IO[bytes],
    definitions: Keyspace,
    keys: Iterable[Key],
    origin: Origin = (),
    *,
    config: DataConfig | None = None,
    compresses: bool = False,
) -> int:
    """Writes the lowest version of the format that holds the data. Returns the number of keys. Raises: OSError."""
    writer, count = FileWriter(file, config or DataConfig(), compresses=compresses), 0
    write_head(writer, definitions, origin)
    for number, key, value, deadline_ms in keys:
        if is_paged(value):
            form, pieces = value_pieces(value, definitions, writer.compressible_bytes)
            writer.put_pieces(number, key, form, pieces, deadline_ms)
        else:
            writer.put(number, key, with_links(value), deadline_ms)
        count += 1
    writer.finish()
    return count


def write_head(writer: FileWriter, definitions: Keyspace, origin: Origin) -> None:
    """Writes what comes before the keys: the origin, the search indexes and the function libraries."""
    for name, content in origin:
        writer.aux(name, content)
    for section in sections(definitions.catalog):
        writer.section(section.name, section.version, section.write)
    for source in definitions.libraries.values():
        writer.library(source)
