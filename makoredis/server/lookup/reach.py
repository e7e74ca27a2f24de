"""Which keys a command can touch, and what it is in a request. The router chooses its way by that."""

from enum import Enum
from typing import Final

from makoredis.commands.guards import GUARDS
from makoredis.commands.registry import COMMANDS
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.table import CommandRow
from makoredis.commands.time_series.selections import SELECTIONS

_EVERYTHING = SELECTIONS | frozenset((
    *("DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "FLUSHALL", "FLUSHDB", "SWAPDB"),
    *("FT.CURSOR", "FT.DROPINDEX", "FT.DROP", "FT._DROPINDEXIFX"),
))  # fmt: skip

PLAIN: Final = 0
"""Kinds of command, as bits. This one touches the keys that it names."""
KEYLESS: Final = 1 << 0
"""PING and ECHO, which may stand between others."""
BLOCKING: Final = 1 << 1
TIED: Final = 1 << 2
"""May touch keys that a value names."""
SCRIPT: Final = 1 << 3
MULTI: Final = 1 << 4
EXEC: Final = 1 << 5
WATCH: Final = 1 << 6
UNWATCH: Final = 1 << 7
MESSAGE: Final = 1 << 8
SELECT: Final = 1 << 9
BETWEEN: Final = 1 << 10
"""TIME and SCRIPT LOAD, which any node can answer between the steps of a pipeline."""
OPEN: Final = 1 << 11
"""No script, but may touch more keys than it names: SORT, for example."""
CENSUS: Final = 1 << 12
"""Reads the names or the number of all keys."""
OTHER: Final = 1 << 13
"""Needs more than a shard's leader has: other shards, definitions, or the connection."""
GUARD: Final = 1 << 14
"""MAKO ONCE and MAKO ATOMIC, which stand only in a block. An EXEC with conditions has this bit beside its own."""

OTHER_DATABASES = frozenset(("MOVE", "COPY"))
"""They name keys of databases that are not selected."""
_OWN_KINDS: Final = {
    **{"MULTI": MULTI, "EXEC": EXEC, "WATCH": WATCH, "UNWATCH": UNWATCH, "SELECT": SELECT},
    **dict.fromkeys(GUARDS, GUARD),
    **dict.fromkeys(("PING", "ECHO"), KEYLESS),
    **dict.fromkeys(("TIME", "SCRIPT|LOAD"), BETWEEN),
    **dict.fromkeys(("DBSIZE", "KEYS", "RANDOMKEY", "SCAN"), CENSUS),
}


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


def reach_of(row: CommandRow, *, is_data: bool) -> Reach:
    """Where a command goes."""
    if row.name in _EVERYTHING or row.name in QUESTIONS or reads_range(row):
        return Reach.EVERYTHING
    if not is_data:
        return Reach.ELSEWHERE
    if row.group == "pubsub":
        return Reach.MESSAGE
    if not row.key_specs:
        return Reach.DEFINITIONS if row.name.startswith(("FUNCTION|", "FT.", "MAKO|")) else Reach.ELSEWHERE
    if row.group == "search":
        return Reach.OPEN  # not that it goes to other keys: it has to know the index
    if row.group == "timeseries" or row.name in ("RENAME", "RENAMENX"):
        return Reach.TIED
    return Reach.OPEN if row.group == "scripting" or not row.names_all_keys else Reach.NAMED


def kind_of(row: CommandRow, reach: Reach) -> int:
    """What a command is in a request."""
    if row.group == "scripting" and row.key_specs:
        return SCRIPT
    if reach is Reach.NAMED:
        return BLOCKING if "blocking" in row.flags else PLAIN
    by_reach = {Reach.MESSAGE: MESSAGE, Reach.TIED: TIED, Reach.OPEN: OPEN}
    return by_reach.get(reach, _OWN_KINDS.get(row.name, OTHER))


def reads_range(row: CommandRow) -> bool:
    """Whether a command reads a range of keys (`ranges`)."""
    return row.name in COMMANDS and COMMANDS[row.name].key_range is not None
