"""makoredis: a Redis-compatible database server whose transactions are serializable and whose writes survive.

The names of the Python library (docs/library.md) are imported at their first use, so the server does not load them.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from makoredis.version import VERSION

if TYPE_CHECKING:
    from makoredis.library import (
        Conflict,
        Database,
        DatabaseError,
        PositionLost,
        Snapshot,
        Table,
        Transaction,
        Unavailable,
        UnknownOutcome,
        WriteBatch,
        connect,
    )
    from makoredis.library import open as open  # not in `__all__`: a star import would hide the builtin

__version__ = VERSION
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
]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name != "open" and name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module("makoredis.library"), name)

    def __dir__() -> list[str]:
        return [*globals(), *__all__, "open"]
