"""What a client is told when no leader answers, and after how long.

Client libraries retry `CLUSTERDOWN` and `TRYAGAIN` by themselves, so those prefixes are for commands that certainly had
no effect. A write that a leader may have executed gets `UNKNOWN`, which no library retries.

A blocking or subscribing command gets no such error, but a closed connection (`ends_by_close`).

A request waits for `request-timeout-ms`. When it gives up, the commands that the client has already sent behind it are
*overdue*: they are refused at once while their leader is missing, so a pipeline waits once. If the node had stopped
reading the pipeline, all further input is overdue until the client pauses or the leaders are back. A leader
that is heard counts as back once it has answered the fence behind a write that was given up (`delays.fences`).
"""

from collections.abc import Sequence
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import OTHER, REST, each_option
from makoredis.commands.table import CommandRow
from resp.numbers import parse_double, parse_integer
from resp.replies import Error

_NOT_EXECUTED: Final = "CLUSTERDOWN no leader answered in time; the command was not executed"
NOT_EXECUTED: Final = Error(_NOT_EXECUTED.encode())
OVERDUE: Final = ClientError(_NOT_EXECUTED)
UNKNOWN_OUTCOME: Final = Error(b"UNKNOWN no leader answered in time; the command may or may not have taken effect")

SUBSCRIBES: Final = frozenset(("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"))


def ends_by_close(row: CommandRow, argv: Sequence[bytes]) -> bool:
    """Returns whether an outage ends a command by closing its connection, in place of an error.

    Workers and subscribers reconnect after a closed connection, but most of them exit on an error reply.
    """
    return row.name in SUBSCRIBES or blocking_seconds(row, argv) is not None


def timeout_error(*, may_have_effect: bool) -> Error:
    """The reply to a request that no leader has answered."""
    return UNKNOWN_OUTCOME if may_have_effect else NOT_EXECUTED


def blocking_seconds(row: CommandRow, argv: Sequence[bytes]) -> float | None:
    """The timeout of a blocking command; 0 if it waits for ever. None if it does not block, or the timeout is bad."""
    if "blocking" not in row.flags:
        return None
    if row.group == "stream":
        seconds = _block_option(argv)
    else:
        seconds = parse_double(argv[1] if row.name in ("BLMPOP", "BZMPOP") else argv[-1])
    return seconds if seconds is not None and seconds >= 0 else None


def _block_option(argv: Sequence[bytes]) -> float | None:
    """Options come in any order, and a group or consumer may have an option's name."""
    milliseconds = None
    for option, values in each_option(tuple(argv[1:]), {b"BLOCK": 1, b"GROUP": 2, b"STREAMS": REST, OTHER: 1}):
        if option == b"BLOCK":
            milliseconds = parse_integer(values[0])
    return None if milliseconds is None else milliseconds / 1000
