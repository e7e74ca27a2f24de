"""Which keys a command can touch, and what it is in a request. The router chooses its way by that."""

from enum import Enum
from typing import Final

from makoredis.commands.registry import COMMANDS
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.table import CommandRow
from makoredis.commands.time_series.selections import SELECTIONS

_EVERYTHING = SELECTIONS | frozenset((
    *("DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "FLUSHALL", "FLUSHDB", "SWAPDB"),
    *("FT.CURSOR", "FT.DROPINDEX", "FT.DROP", "FT._DROPINDEXIFX"),
))  # fmt: skip

PLAIN: Final = 0
"""Kinds of command. This one touches the keys that it names."""
KEYLESS: Final = 1
"""PING and ECHO, which may stand between others."""
BLOCKING: Final = 2
TIED: Final = 3
"""May touch keys that a value names."""
SCRIPT: Final = 4
MULTI: Final = 5
EXEC: Final = 6
WATCH: Final = 7
MESSAGE: Final = 8
OTHER: Final = 9
"""Needs more than a shard's leader has: other shards, definitions, or the connection."""

OTHER_DATABASES = frozenset(("MOVE", "COPY"))
"""They name keys of databases that are not selected."""
_OWN_KINDS: Final = {"PING": KEYLESS, "ECHO": KEYLESS, "MULTI": MULTI, "EXEC": EXEC, "WATCH": WATCH}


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
    return {Reach.MESSAGE: MESSAGE, Reach.TIED: TIED}.get(reach, _OWN_KINDS.get(row.name, OTHER))


def reads_range(row: CommandRow) -> bool:
    """Whether a command reads a range of keys (`ranges`)."""
    return row.name in COMMANDS and COMMANDS[row.name].key_range is not None
