"""What SCAN, SSCAN, HSCAN and ZSCAN share: the cursor and the options."""

import re
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64
from makoredis.commands.glob import Matcher, matcher

INVALID_CURSOR = ClientError("ERR invalid cursor")
COUNT_DEFAULT = 10

_CURSOR = re.compile(rb"([+-]?[0-9]{1,20})(?:\0|\Z)")
_CURSOR_MAX = 2**64 - 1
_OPTIONS: Final = {b"COUNT": 1, b"MATCH": 1, b"TYPE": 1, b"NOVALUES": 0, b"NOSCORES": 0}


class ScanOptions:
    """How much to return, and which."""

    def __init__(
        self, count: int, pattern: bytes | None, matches: Matcher | None, type_name: bytes | None, has_values: bool
    ) -> None:
        self.count = count
        self.pattern = pattern
        """None also for `*`."""
        self.matches = matches
        """The pattern as a function; None takes everything."""
        self.type_name = type_name
        """Lower case; SCAN only."""
        self.has_values = has_values
        """False after NOVALUES of HSCAN, and after NOSCORES of ZSCAN."""


def parse_cursor(raw: bytes) -> int:
    """Raises: ClientError `ERR invalid cursor`."""
    if not raw:
        return 0
    found = _CURSOR.match(raw)
    if found is None or abs(int(found[1])) > _CURSOR_MAX:
        raise INVALID_CURSOR
    return int(found[1]) & _CURSOR_MAX


def parse_scan_options(options: tuple[bytes, ...], takes: frozenset[bytes] = frozenset()) -> ScanOptions:
    """Reads `MATCH pattern`, `COUNT count`, and what else the command `takes` of `TYPE`, `NOVALUES` and `NOSCORES`.

    Raises: ClientError for a bad count or an unknown option.
    """
    count, pattern, type_name, has_values = COUNT_DEFAULT, None, None, True
    for option, values in each_option(options, _OPTIONS):
        if option == b"COUNT":
            count = int64(values[0])
            if count < 1:
                raise SYNTAX_ERROR
        elif option == b"MATCH":
            pattern = None if values[0] == b"*" else values[0]
        elif option not in takes:
            raise SYNTAX_ERROR
        elif option == b"TYPE":
            type_name = values[0].lower()
        else:
            has_values = False
    return ScanOptions(count, pattern, matcher(pattern) if pattern is not None else None, type_name, has_values)
