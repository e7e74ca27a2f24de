"""A takeover's scope is the slots in which its source may have keys. This module lists and deletes what is in them."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from typing import Any, cast

from makoredis.base.ids import SLOT_COUNT
from makoredis.client.wire import Address, Refused, Wire, Words, database_sizes, is_unavailable, plain
from makoredis.commands.table import TABLE, CommandRow
from makoredis.copying.from_redis.definitions import catalog_of
from makoredis.copying.from_redis.rdb_import import library_name
from makoredis.copying.loader.rdb_batches import batches_of
from makoredis.copying.loader.target import Request, Target, as_dict
from makoredis.data.rdb.file import Entry, Library
from makoredis.data.slots import slot_of
from makoredis.search.catalog import index_entry

Name = tuple[int, bytes]
"""This is a key with the number of its database, or another name with one of the next two numbers."""
LIBRARIES, DEFINITIONS = -1, -2
ALL_SLOTS = b""
"""Any other scope is a bitmap."""
SCAN_KEYS = 2000


def slots_of_node(source: Address) -> bytes | None:
    """Returns the slots of a Redis Cluster's node, or those of its master; None while a slot migrates.

    The result is `ALL_SLOTS` if the user may not ask. Raises: Refused.
    """
    with closing(Wire(source)) as wire:
        try:
            nodes = [line.split() for line in plain(wire.ask(b"CLUSTER", b"NODES")).splitlines()]
        except Refused as error:
            if is_unavailable(str(error)):
                return ALL_SLOTS
            raise
    own = next(node for node in nodes if "myself" in node[2].split(","))
    mask = 0
    for run in next((node for node in nodes if node[0] == own[3]), own)[8:]:
        if run.startswith("["):
            return None
        first, _, last = run.partition("-")
        mask |= (2 << int(last or first)) - (1 << int(first))
    return mask.to_bytes(SLOT_COUNT // 8, "little")


def mask_of(slots: bytes) -> int:
    """Returns a scope as a number with one bit for each slot."""
    return int.from_bytes(slots, "little") if slots else (1 << SLOT_COUNT) - 1


def digest(name: Name) -> bytes:
    """Returns what stands for a name in the record, which users without rights to keys can read."""
    return blake2b(b"%d %b" % name, digest_size=8).digest()


def keys_in(target: Target, slots: bytes, databases: Iterable[int] | None = None) -> Iterator[Name]:
    """Yields the target's keys in a scope. Raises: Refused."""
    for db in target.repeatable(database_sizes) if databases is None else databases:
        cursor = b""
        while cursor != b"0":
            scan = b"SCAN", cursor or b"0", b"COUNT", b"%d" % SCAN_KEYS
            cursor, keys = cast(Any, target.ask_all([(db, scan)])[0])
            for key in keys:
                if not slots or slots[(slot := slot_of(key)) >> 3] >> (slot & 7) & 1:
                    yield db, key


def names_beside(target: Target, slots: bytes, snapshot: Path) -> set[Name]:
    """Returns what the target has in a scope and a snapshot lacks. Raises: Refused, OSError.

    Libraries count in every scope, and indexes only for a source that may have any key.
    """
    names = set(keys_in(target, slots))
    names |= {(LIBRARIES, as_dict(row)["library_name"].encode()) for row in target.look(b"FUNCTION", b"LIST") or ()}
    if not slots and target.look(b"MAKO", b"DEFINITIONS"):
        names |= {(DEFINITIONS, name) for name in target.repeatable(catalog_of)}
    for batch in batches_of(snapshot) if names else ():
        for item in batch:
            if isinstance(item, Entry):
                names.discard((item.db, item.key))
            elif isinstance(item, Library):
                names.discard((LIBRARIES, library_name(item.source)))
            else:
                names -= {(DEFINITIONS, name) for name in item.content.entries}
    return names


def reached_by(db: int, write: list[bytes], names: set[Name]) -> set[Name]:
    """Returns the keys, libraries and indexes among some names that a write uses. Raises: ValueError, IndexError."""
    if write[0] == b"FUNCTION":
        return names & {(LIBRARIES, library_name(write[-1]))}
    if write[0] in (b"FT.CREATE", b"FT._CREATEIFNX"):
        return names & {(DEFINITIONS, index_entry(write[1]))}
    return names.intersection(keys_of(db, write))


def keys_of(db: int, write: list[bytes]) -> list[Name]:
    """Returns the keys that a write names. Raises: ValueError, IndexError."""
    if write[0] == b"MOVE":
        return [(db, write[1]), (int(write[2]), write[1])]
    if write[0] == b"COPY" and b"DB" in (options := [word.upper() for word in write[3:]]):
        return [(db, write[1]), (int(options[options.index(b"DB") + 1]), write[2])]
    row = None if write[0] == b"SPUBLISH" else row_of(write)
    return [] if row is None else [(db, key) for key in row.keys(write)]


def row_of(write: list[bytes]) -> CommandRow | None:
    """Returns the command table's row for a write whose name is in capitals."""
    return TABLE.get(b"|".join(write[:2]).upper().decode("latin-1")) or TABLE.get(write[0].decode("latin-1"))


def matched_by_sort(db: int, sort: list[bytes], names: set[Name]) -> Iterator[bytes]:
    """Yields the keys among some names that a pattern of BY or GET may stand for."""
    for option, pattern in pairwise(sort[2:]):
        prefix, star, rest = pattern.partition(b"*")
        if star and option.upper() in (b"BY", b"GET"):
            suffixes = rest, rest.partition(b"->")[0]
            yield from (key for at, key in names if at == db and key.startswith(prefix) and key.endswith(suffixes))


def only_keys(names: Iterable[Name]) -> list[Name]:
    return [name for name in names if name[0] >= 0]


def deletion(name: Name) -> Request:
    """Returns the command that deletes what has this name."""
    db, word = name
    others: dict[int, Words] = {LIBRARIES: (b"FUNCTION", b"DELETE", word), DEFINITIONS: (b"MAKO", b"DEFINE", word, b"")}
    return (0, others[db]) if db in others else (db, (b"UNLINK", word))
