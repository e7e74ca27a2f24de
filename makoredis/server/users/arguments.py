"""What a request touches, for permissions: keys with how they are used, and channels."""

from collections.abc import Iterator, Sequence
from typing import Final

from makoredis.commands.arguments import OTHER, each_option
from makoredis.commands.table import CommandRow, KeySpec
from makoredis.server.users.selector import READ, WRITE

_ACCESS: Final = {"ACCESS": READ, "INSERT": WRITE, "UPDATE": WRITE, "DELETE": WRITE, "NOT_KEY": -1}


def access_of(spec: KeySpec) -> int:
    """Returns what is done to the keys that a rule finds: READ, WRITE, both or neither; -1 if they are no keys."""
    access = 0
    for flag in spec.flags:
        access |= _ACCESS.get(flag, 0)
    return access


_CHANNELS = {
    "PUBLISH": (slice(1, 2), False),
    "SPUBLISH": (slice(1, 2), False),
    "SUBSCRIBE": (slice(1, None), False),
    "SSUBSCRIBE": (slice(1, None), False),
    "PSUBSCRIBE": (slice(1, None), True),
}


def channels_of(row: CommandRow, argv: Sequence[bytes]) -> tuple[range, bool]:
    """Positions of the channels that need a permission, and whether they are patterns. Leaving needs none."""
    found = _CHANNELS.get(row.name)
    if found is None:
        return range(0), False
    part, is_pattern = found
    return range(len(argv))[part], is_pattern


def sort_options_by_other_keys(argv: Sequence[bytes]) -> Iterator[str]:
    """The options of SORT that read keys which the request doesn't name: BY with a pattern, GET."""
    for option, values in each_option(tuple(argv[2:]), {b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1, OTHER: 1}):
        if option == b"GET" or (option == b"BY" and b"*" in values[0]):
            yield option.decode()
