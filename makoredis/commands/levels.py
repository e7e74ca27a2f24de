"""The feature levels that commands on keys need (docs/adr/0260).

A handler refuses a new command, option or type in a payload before its first effect, whoever has called it. The
client's node also refuses a new command when it looks up the name, so that it reaches no leader that does not know it.
"""

from collections.abc import Callable, Iterable
from typing import Any

from makoredis.base import levels
from makoredis.base.errors import ClientError
from makoredis.commands.table import TABLE
from makoredis.data.access import Access

COMMAND_LEVELS: dict[str, int] = {
    "MAKO.LOAD": levels.BLOCKS,
    "INCREX": levels.BOUNDED_INCREMENTS,
    "XCFGSET": levels.STREAM_PRODUCERS,
    "XIDMPRECORD": levels.STREAM_PRODUCERS,
    "XNACK": levels.STREAM_NACKS,
    **{name: levels.ARRAYS for name, row in TABLE.items() if row.group == "array"},
}
"""The commands that an older leader does not know."""


def active_level(access: Access) -> int:
    """Returns the feature level of the node that executes a command."""
    read = access.space.config.active_level
    return levels.LEVEL_MAX if read is None else read()


def require_level(access: Access, level: int, feature: str) -> None:
    """Raises: ClientError if the level is not active."""
    if level > (active := active_level(access)):
        raise ClientError(levels.refusal_text(feature, level, active))


def guarded(name: str, handler: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a command's handler, which first requires the command's level if it has one."""
    if name not in COMMAND_LEVELS:
        return handler

    def run(access: Access, *arguments: bytes) -> Any:
        require_level(access, COMMAND_LEVELS[name], name)
        return handler(access, *arguments)

    return run


def rules_beyond_level_8(rules: Iterable[bytes]) -> list[str]:
    """Returns the ACL rules that name a command or category which older programs refuse."""
    words = [word.strip(b"()").decode("latin-1") for rule in rules if rule[:1] in b"(+-" for word in rule.split()]
    names = {"@ARRAY", *(name for name, level in COMMAND_LEVELS.items() if level >= levels.ARRAYS)}
    return [word for word in words if word[:1] in "+-" and word[1:].upper().partition("|")[0] in names]
