"""A request of a client, in a form in which it can be asked again, here or on another node."""

from enum import IntEnum
from typing import Any

from makoredis.base.record import Wire
from resp.encode import encode
from resp.replies import Error

ARGUMENTS_MANY = 1000
"""With more a request may take long, whatever it is about (`Keyspace.begins_long`)."""
INTERNAL_ERROR = Error(b"ERR internal error, see the server's log")
"""To a request that ran into a fault of ours."""


class ForwardKind(IntEnum):
    """What a forwarded request is."""

    SINGLE = 0
    TRANSACTION = 1
    """The commands of MULTI … EXEC."""
    WATCH = 2
    UNWATCH = 3
    SERIES = 4
    """Requests that take effect as one transaction, each with a reply of its own."""


def reply_count(kind: int, commands: list[list[bytes]]) -> int:
    """How many replies the answer to a forwarded request is."""
    return len(commands) if kind == ForwardKind.SERIES else 1


class Request(Wire, frozen=False):
    """One of them. Never encoded; there is one for each request, and nothing else is made as fast."""

    sequence: int
    """Numbers the session's requests to the keyspace."""
    kind: int
    """A `ForwardKind`."""
    database: int
    protocol: int
    commands: list[list[bytes]]
    asked_at: float = 0.0
    """Monotonic seconds, as everything that is waited for: clocks are set."""
    may_block: bool = False
    defines: bool = False
    """Whether it may change functions or indexes where there are several shards: its answer waits for all nodes."""
    guard_term: int = 0
    """The leadership whose watch table guards a transaction; 0 if nothing is watched."""
    is_silent: bool = False
    """CLIENT REPLY OFF or SKIP: the answer is not shown."""
    divided: Any = None
    """A `DividedTransaction`, which makes the client's reply of the leader's; None: that is the client's."""
    unblocked: str = ""
    """`TIMEOUT` or `ERROR`, once CLIENT UNBLOCK has said so."""
    is_unsent: bool = False
    """Whether no leader can have seen it."""

    @property
    def reply_count(self) -> int:
        """How many replies its answer is."""
        return reply_count(self.kind, self.commands)

    def failed(self, error: Error) -> bytes:
        """The answer if it was not executed."""
        return encode(error, self.protocol) * self.reply_count
