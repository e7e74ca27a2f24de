"""FT.CURSOR: results that are read some at a time.

They wait on the node that has computed them, and are gone when it stops or nobody has read them for some minutes.
A cursor is reached only through the index that it was opened on, because rights are checked on that index.
"""

from dataclasses import dataclass
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.registry import command
from makoredis.commands.search.aggregate_request import CursorOptions
from makoredis.commands.search.engine import engine_of
from makoredis.commands.search.questions import Asker, asker_of
from makoredis.commands.search.results import Results
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import find_definition, index_entry
from makoredis.search.definition import Definition
from resp.numbers import parse_integer
from resp.replies import OK, Reply

_COUNT_DEFAULT: Final = 1000
_IDLE_MAX_MS: Final = 300_000
_CURSORS_MAX: Final = 128
"""Of one index."""
_KEPT: Final = b"cursors"


@dataclass(slots=True)
class _Cursor:
    index: bytes
    prefixes: list[bytes]
    """Its rows are from these keys. Through another node, the name may be given to an index over others."""
    results: Results
    count: int
    """How many rows are read at once, if nothing else is said."""
    idle_max_ms: int
    deadline_ms: int


@dataclass(slots=True)
class _CloseCursor:
    """The inverse of a read. Rows cannot be put back, so the next read has to fail instead of skipping them."""

    cursors: dict[int, _Cursor]
    number: int

    def apply(self, space: Keyspace) -> None:
        self.cursors.pop(self.number, None)


def _cursors(asker: Asker) -> dict[int, _Cursor]:
    """By id, those that are there, without those that were idle for too long."""
    cursors: dict[int, _Cursor] = asker.state.setdefault(_KEPT, {})
    for number in [number for number, cursor in cursors.items() if cursor.deadline_ms <= asker.now_ms]:
        del cursors[number]
    return cursors


def forget_cursors(access: Access, index: bytes) -> None:
    """Deletes those of an index that was dropped, before there is another one of its name."""
    cursors: dict[int, _Cursor] = engine_of(access.space).kept.get(_KEPT, {})
    for number in [number for number, cursor in cursors.items() if cursor.index == index]:
        del cursors[number]


def cursor_figures(index: bytes, asker: Asker) -> list[tuple[bytes, int]]:
    """How many there are, as FT.INFO shows it."""
    cursors = _cursors(asker)
    of_index = sum(cursor.index == index for cursor in cursors.values())
    return [
        (b"global_idle", len(cursors)),
        (b"global_total", len(cursors)),
        (b"index_capacity", _CURSORS_MAX),
        (b"index_total", of_index),
    ]


def open_cursor(definition: Definition, results: Results, options: CursorOptions, asker: Asker) -> Reply:
    """The first rows, and the id with which the others are read. Raises: ClientError."""
    cursors, index = _cursors(asker), definition.name
    if sum(cursor.index == index for cursor in cursors.values()) >= _CURSORS_MAX:
        raise ClientError(f"INDEX_CURSOR_LIMIT of {_CURSORS_MAX} has been reached for an index")
    idle_max_ms = min(options.idle_max_ms or _IDLE_MAX_MS, _IDLE_MAX_MS)
    number = max(asker.now_ms, *cursors) + 1 if cursors else asker.now_ms
    cursors[number] = _Cursor(index, definition.prefixes, results, options.count or _COUNT_DEFAULT, idle_max_ms, 0)
    return _read(cursors, number, 0, asker)


def _read(cursors: dict[int, _Cursor], number: int, count: int, asker: Asker) -> Reply:
    """Raises: ClientError, and then the cursor is gone."""
    cursor = cursors.pop(number)
    cursor.count, cursor.results.bytes_max = count or cursor.count, asker.reply_bytes_max
    reply = cursor.results.read(cursor.count, asker.protocol)
    if cursor.results.is_done:
        return [reply, 0]
    cursor.deadline_ms = asker.now_ms + cursor.idle_max_ms
    cursors[number] = cursor
    return [reply, number]


@command("FT.CURSOR", "Reads on, or deletes, what FT.AGGREGATE has found.")
def cursor(access: Access, subcommand: bytes, *words: bytes) -> Reply:
    if len(words) < 2:
        raise wrong_arity("FT.CURSOR")
    definition = find_definition(access.space.catalog, words[0])
    number = parse_integer(words[1])
    if number is None:
        raise ClientError("Bad cursor ID")
    asker = asker_of(access)
    before = len(asker.state.get(_KEPT, ()))
    cursors, name = _cursors(asker), subcommand.upper()
    if name == b"GC":
        return before - len(cursors)
    found = cursors.get(number)
    is_own = found is not None and (found.index, found.prefixes) == (definition.name, definition.prefixes)
    if name == b"DEL":
        if not is_own:
            raise ClientError("Cursor does not exist")
        del cursors[number]
        return OK
    if name != b"READ":
        raise ClientError("Unknown subcommand")
    count = _count(words[2:])
    if found is not None and index_entry(found.index) not in access.space.catalog:
        del cursors[number]
        raise ClientError("The index was dropped while the cursor was idle")
    if not is_own:
        raise ClientError(f"Cursor not found, id: {number}")
    access.undo.append(_CloseCursor(cursors, number))
    return _read(cursors, number, count, asker)


def _count(words: tuple[bytes, ...]) -> int:
    """`COUNT count`; 0 if it is not there."""
    if len(words) < 2:
        return 0
    if words[0].upper() != b"COUNT":
        raise ClientError(f"Unknown argument `{printable(words[0])}`")
    count = parse_integer(words[1])
    if count is None:
        raise ClientError(f"Bad value for COUNT: `{printable(words[1])}`")
    return max(0, count)
