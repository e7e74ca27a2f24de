"""What a request touches: which databases and keys, in which shards, and whether it says so before it runs."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from enum import Enum
from itertools import pairwise

from makoredis.base.errors import ClientError
from makoredis.cluster.slots import SlotMap
from makoredis.commands.arguments import database_number
from makoredis.commands.registry import COMMANDS
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.time_series.selections import SELECTIONS
from makoredis.server.routes import Route
from makoredis.txn.messages import KeyLock

Name = tuple[int, bytes]
"""Database and key."""


class Reach(Enum):
    """Where a command goes."""

    ELSEWHERE = 0
    """Not to keys."""
    NAMED = 1
    """To the keys that it names."""
    OPEN = 2
    """Perhaps to more than it names: scripts, SORT."""
    EVERYTHING = 3
    """To all keys."""
    TIED = 4
    """To the keys that it names, and perhaps to those that their values name: a time series and its compactions."""
    MESSAGE = 5
    """Into the log of a shard, without keys: PUBLISH."""
    DEFINITIONS = 6
    """To function libraries or index definitions."""


MESSAGE_KEY = b""
"""A message goes to the shard of its transaction. Without keys it goes to this key's shard."""

_EVERYTHING = SELECTIONS | frozenset((
    *("DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "FLUSHALL", "FLUSHDB", "SWAPDB"),
    *("FT.CURSOR", "FT.DROPINDEX", "FT.DROP", "FT._DROPINDEXIFX"),
))  # fmt: skip
OTHER_DATABASES = frozenset(("MOVE", "COPY"))
"""They name keys of databases that are not selected."""
_NAMES_WANTED = frozenset(("KEYS", "RANDOMKEY", "SCAN", "FT._DROPINDEXIFX")) | SELECTIONS


def reach_of(route: Route) -> Reach:
    """Where a command goes."""
    if route.name in _EVERYTHING or route.name in QUESTIONS or reads_range(route):
        return Reach.EVERYTHING
    if not route.is_data:
        return Reach.ELSEWHERE
    if route.row.group == "pubsub":
        return Reach.MESSAGE
    if not route.row.key_specs:
        return Reach.DEFINITIONS if route.name.startswith(("FUNCTION|", "FT.", "MAKO|")) else Reach.ELSEWHERE
    if route.row.group == "search":
        return Reach.OPEN  # not that it goes to other keys: it has to know the index
    if route.row.group == "timeseries" or route.name in ("RENAME", "RENAMENX"):
        return Reach.TIED
    return Reach.OPEN if route.runs_scripts or not route.row.names_all_keys else Reach.NAMED


def is_on_keys(reach: Reach) -> bool:
    return reach not in (Reach.ELSEWHERE, Reach.MESSAGE, Reach.DEFINITIONS)


def reads_range(route: Route) -> bool:
    """Whether a command reads a range of keys (`ranges`)."""
    return route.is_data and COMMANDS[route.name].key_range is not None


def wants_names(route: Route) -> bool:
    """Whether a command on all keys has to know their names; how many there are would not do."""
    return route.name in _NAMES_WANTED or route.name in QUESTIONS


def names_of(route: Route, argv: Sequence[bytes], database: int, databases: int) -> list[Name]:
    """The keys that a request names, in all databases that it can mean them in.

    Args:
        databases: how many there are. Where there is none, the command itself will refuse.
    """
    keys = [] if route.row.group == "pubsub" else route.row.keys(argv)
    names = [(database, key) for key in keys]
    for word in _other_databases(route.name, argv) if route.name in OTHER_DATABASES else ():
        with suppress(ClientError):
            number = database_number(word, databases)
            names += [(number, key) for key in keys if number != database]
    return names


def _other_databases(name: str, argv: Sequence[bytes]) -> list[bytes]:
    """Where MOVE and COPY … DB go, as far as they say."""
    if name == "MOVE":
        return [argv[2]]
    return [after for word, after in pairwise(argv[3:]) if word.upper() == b"DB"]


def divide(slots: SlotMap, names: Iterable[Name]) -> dict[int, list[Name]]:
    """The names of each shard that has any, each once."""
    divided: dict[int, list[Name]] = {}
    for name in dict.fromkeys(names):
        divided.setdefault(slots.shard_of(name[1]), []).append(name)
    return divided


def locks_on(names: Iterable[Name], *, is_exclusive: bool) -> list[KeyLock]:
    return [KeyLock(database, key, is_exclusive) for database, key in names]


def lock_on_all(*, is_exclusive: bool) -> list[KeyLock]:
    """On a shard as a whole."""
    return [KeyLock(0, None, is_exclusive)]
