"""Which function answers which command on keys, and the two ways a command can end other than with a reply.

A handler is a synchronous function `handler(access, *arguments) -> Reply`, where the arguments are those behind the
command's (and subcommand's) name, as bytes. Arity was checked before, so a fixed arity becomes named parameters and an
open one `*rest`. It reads and changes only through `Access`; it raises `ClientError` for an error reply, before or
after effects (what it changed until then stays, as in Redis).
"""

from collections.abc import Callable, Sequence
from importlib import import_module
from pkgutil import walk_packages
from typing import Any, TypeVar

from makoredis import commands
from makoredis.base.record import record
from makoredis.commands.table import TABLE, CommandRow
from makoredis.data.key_order import KeyRange
from resp.replies import Reply

Handler = Callable[..., Any]
RangeOf = Callable[[Sequence[bytes]], KeyRange]
"""The range of keys that a command reads, by its arguments. Raises: ClientError."""
_Bound = TypeVar("_Bound", bound=Handler)
_NEEDS_NUMPY = "makoredis.commands.search.windows"
"""This module binds no handler, and is imported at its first use. numpy takes 17 MB and 0.2 s, and its libquadmath
slows down every `sprintf` of the process, with which Lua converts numbers."""


class WouldBlock:
    """What a blocking command returns when it has to wait (only if `access.may_block`; else it answers at once).

    The request is parked until one of `keys` may have become ready, then runs again from the start as `argv` says. It
    keeps its place in the queues of its keys while it goes on returning WouldBlock.
    """

    def __init__(
        self,
        keys: tuple[bytes, ...],
        timeout_ms: int,
        on_timeout: Reply = None,
        argv: list[bytes] | None = None,
        again_ms: int = 0,
    ) -> None:
        self.keys = keys
        self.timeout_ms = timeout_ms
        """0 = for ever."""
        self.on_timeout = on_timeout
        """The reply when the time is over."""
        self.argv = argv
        """What to run when woken, if not the request itself (XREAD with `$` resolved)."""
        self.again_ms = again_ms
        """When there will be something though no key changes, Unix milliseconds; 0 = not to be expected. Where there
        are several shards that is noticed up to a second later."""


@record
class Command:
    """A row of the table with its handler."""

    row: CommandRow
    handler: Handler
    summary: str
    key_range: RangeOf | None = None


COMMANDS: dict[str, Command] = {}
"""All commands on keys that are implemented, by upper-case name. Sealed once `load` has run."""


def command(name: str, summary: str, key_range: RangeOf | None = None) -> Callable[[_Bound], _Bound]:
    """Binds a handler to the row of that name.

    Args:
        name: as in the table, upper case; `OBJECT|ENCODING` for a subcommand.
        summary: one sentence, for COMMAND DOCS and the docs.
        key_range: of a command that reads a range of keys, for routing and for ACL.
    """

    def bind(handler: _Bound) -> _Bound:
        assert name not in COMMANDS, name
        row = TABLE[name]
        COMMANDS[name] = Command(row, handler, summary, key_range)
        return handler

    return bind


def load() -> dict[str, Command]:
    """Imports all modules from this package down, which binds the handlers of each family. Returns the sealed table."""
    for module in walk_packages(commands.__path__, f"{commands.__name__}."):
        if module.name != _NEEDS_NUMPY:
            import_module(module.name)
    return COMMANDS
