"""MAKO RANGE: keys in byte order (`makoredis.data.key_order`)."""

from collections.abc import Sequence
from itertools import chain
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import each_option, int64
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.key_order import KeyRange

_OPTIONS = {b"REV": 0, b"WITHVALUES": 0, b"LITERAL": 0, b"LIMIT": 1}
_NEGATIVE_LIMIT = ClientError("ERR LIMIT can't be negative")


def parse_range(arguments: Sequence[bytes]) -> KeyRange:
    """`start end [LIMIT n] [REV] [WITHVALUES] [LITERAL]`. Raises: ClientError.

    The open ends are `-` and `+`. With LITERAL they are the empty string, so that any key can be a bound.
    """
    start, end, *options = arguments
    limit, flags = None, set()
    for option, values in each_option(tuple(options), _OPTIONS):
        flags.add(option)
        if option == b"LIMIT":
            limit = int64(values[0])
            if limit < 0:
                raise _NEGATIVE_LIMIT
    first, last = (b"", b"") if b"LITERAL" in flags else (b"-", b"+")
    return KeyRange(
        b"" if start == first else start, None if end == last else end, limit, b"REV" in flags, b"WITHVALUES" in flags
    )


@command("MAKO|RANGE", "Returns the keys in a range, in byte order.", key_range=parse_range)
def mako_range(access: Access, *arguments: bytes) -> list[Any]:
    wanted = parse_range(arguments)
    rows = access.key_range(wanted)
    if not wanted.has_values:
        return [key for key, _ in rows]
    return list(chain.from_iterable(rows)) if access.protocol == 2 else [list(row) for row in rows]
