"""Commands that go over whole collections: whoever keeps the keyspace is told before one begins (`begins_long`).

With replicas a leader must say that it will be silent, or another one is elected: SORT, ZUNIONSTORE, RESTORE and the
like take seconds for some 100,000 elements. Those that look at a part of a value, as XRANGE and ZPOPMIN mostly do, say
so themselves once they know how large it is. LRANGE and DEL do not: they are quick.
"""

from collections.abc import Callable
from typing import Any, Final

from makoredis.commands.table import CommandRow
from makoredis.data.access import Access
from makoredis.data.encoding import weight
from makoredis.data.rdb import types

BYTES_PER_ELEMENT = 16
"""Of a payload for RESTORE, which has about as many bytes for each element of a set of short ones, or more."""
BYTES_PER_COMPRESSED_ELEMENT = 4
"""The same for lists and streams, which Redis compresses node by node. A stream's entry has some eight bytes then, and
takes as long as two members of a sorted set."""
_COMPRESSED = frozenset((
    types.LIST_QUICKLIST, types.LIST_QUICKLIST_2, types.STREAM, types.STREAM_2, types.STREAM_3, types.STREAM_4,
    types.STREAM_5, types.MODULE
))  # fmt: skip

_OVER_KEYS = frozenset((
    "BITCOUNT", "BITOP", "BITPOS", "COPY", "DUMP", "GEOSEARCHSTORE", "MOVE", "RENAME",
    "RENAMENX", "RESTORE", "SDIFF", "SDIFFSTORE", "SINTER", "SINTERCARD", "SINTERSTORE", "SMEMBERS", "SORT", "SORT_RO",
    "SUNION", "SUNIONSTORE", "ZDIFF", "ZDIFFSTORE", "ZINTER", "ZINTERCARD", "ZINTERSTORE", "ZRANGESTORE", "ZUNION",
    "ZUNIONSTORE",
))  # fmt: skip
_OVER_DATABASES = frozenset((
    "FLUSHALL", "FLUSHDB", "KEYS", "TS.MGET", "TS.MRANGE", "TS.MREVRANGE", "TS.QUERYINDEX",
    "TS.QUERYLABELS",
))  # fmt: skip
LONG_STRING_BYTES: Final = 1 << 20
"""Replies with a longer string are announced (GET, GETRANGE): it is copied for the client."""

Handler = Callable[..., Any]


def announced(row: CommandRow, handler: Handler) -> Handler:
    """The handler of a command; one that may take long announces itself."""
    if row.name not in _OVER_KEYS and row.name not in _OVER_DATABASES:
        return handler
    weigh = _weigh_keys if row.name in _OVER_KEYS else _weigh_databases

    def run(access: Access, *arguments: bytes) -> Any:
        access.space.begins_long(weigh(access, row, arguments))
        return handler(access, *arguments)

    return run


def _weigh_keys(access: Access, row: CommandRow, arguments: tuple[bytes, ...]) -> int:
    if row.name == "RESTORE":
        payload = arguments[2]
        is_compressed = payload[:1] and payload[0] in _COMPRESSED
        return len(payload) // (BYTES_PER_COMPRESSED_ELEMENT if is_compressed else BYTES_PER_ELEMENT)
    stored = access.database.stored
    return sum([weight(stored(key)) for key in row.keys((b"", *arguments))])


def _weigh_databases(access: Access, row: CommandRow, arguments: tuple[bytes, ...]) -> int:
    return sum([database.size for database in access.space.databases])
