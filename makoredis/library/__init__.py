"""The Python library: an ordered key-value interface with transactions (docs/library.md, docs/adr/0091).

There is one implementation, which sends ordinary commands. `open` and `connect` differ only in the transport.

Reading order: `errors`, `views` (keys, tables and the methods that all objects share), `transport`, `database`,
`transaction` with `commit.lua`, `snapshot`, `changes`, `engine` (a node in a thread of this process) with `forking`.
"""

from makoredis.library.database import Database, Table, connect, open
from makoredis.library.errors import Conflict, DatabaseError, PositionLost, Unavailable, UnknownOutcome
from makoredis.library.snapshot import Snapshot
from makoredis.library.transaction import Transaction, WriteBatch

__all__ = [
    "Conflict",
    "Database",
    "DatabaseError",
    "PositionLost",
    "Snapshot",
    "Table",
    "Transaction",
    "Unavailable",
    "UnknownOutcome",
    "WriteBatch",
    "connect",
    "open",
]
