"""What a request touches: which databases and keys, in which shards, and whether it says so before it runs."""

from collections.abc import Iterable, Sequence
from itertools import pairwise

from makoredis.base.errors import ClientError
from makoredis.base.ids import DATABASES_MAX, ShardId
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.node import Node
from makoredis.commands.registry import COMMANDS
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.table import CommandRow
from makoredis.commands.time_series.selections import SELECTIONS
from makoredis.data.key_order import KeyRange
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import Route
from makoredis.txn.messages import KeyLock
from resp.numbers import parse_integer

Name = tuple[int, bytes]
"""Database and key."""
Wanted = tuple[int, KeyRange]
"""A database and a range of it."""

MESSAGE_KEY = b""
"""A message goes to the shard of its transaction. Without keys it goes to this key's shard."""

_NAMES_WANTED = frozenset(("KEYS", "RANDOMKEY", "SCAN", "FT._DROPINDEXIFX")) | SELECTIONS


def wants_names(route: Route) -> bool:
    """Whether a command on all keys has to know their names; how many there are would not do."""
    return route.name in _NAMES_WANTED or route.name in QUESTIONS


def names_of(route: Route, argv: Sequence[bytes], database: int) -> list[Name]:
    """The keys that a command names, in all databases that it can mean them in."""
    keys = [] if route.row.group == "pubsub" else route.row.keys(argv)
    names = [(database, key) for key in keys]
    for word in _other_databases(route.name, argv) if route.names_other_databases else ():
        number = parse_integer(word)
        if number is not None and 0 <= number < min(route.databases(), DATABASES_MAX):  # the command refuses others
            names += [(number, key) for key in keys if number != database]
    return names


def _other_databases(name: str, argv: Sequence[bytes]) -> list[bytes]:
    """Where MOVE and COPY … DB go, as far as they say."""
    if name == "MOVE":
        return [argv[2]]
    return [after for word, after in pairwise(argv[3:]) if word.upper() == b"DB"]


def ranges_of(row: CommandRow, argv: Sequence[bytes], database: int) -> list[Wanted]:
    """The range that a request reads, if any. With bad arguments there is none, and the command itself refuses."""
    command = COMMANDS.get(row.name)
    if command is None or command.key_range is None:
        return []
    try:
        return [(database, command.key_range(argv[1 + row.name.count("|") :]))]
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        return []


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


def is_routed(route: Route, node: Node) -> bool:
    """Whether a command goes to a leader. The others need nothing but this node."""
    if route.reach is Reach.DEFINITIONS:
        return route.is_write or not node.is_member()
    return route.reach is not Reach.ELSEWHERE


def shards_for(slots: SlotMap, names: list[Name]) -> list[ShardId]:
    """Returns the shards of some keys, or without keys all shards."""
    return [ShardId(shard) for shard in divide(slots, names)] or list(slots.shards)
