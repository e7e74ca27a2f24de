"""The backlog owns what a client has sent and the dispatcher has not taken yet (docs/adr/0005).

    socket ─▶ chunks of bytes ─▶ parsed commands ─▶ a portion ─▶ dispatcher
                                                       ▲             │
                                                       └─ returned ◀─┘

Bytes are parsed only when their commands are about to run. So the parser has the limits of the login before them, and
a protocol error takes effect behind the commands before it. No step costs more for a longer pipeline.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from resp.parser import RequestParser

WINDOW_BYTES: Final = 4 * 1024 * 1024
"""This much is read ahead of a command that waits, and this much is parsed ahead to fill a portion."""
TURN_COMMANDS_MAX: Final = 1024
"""When so many commands were parsed in one turn, the next chunk waits for the next turn, so that other clients run."""
_SMALL_CHUNK_BYTES: Final = 1024
"""A shorter chunk is joined with the next one, so that the count of bytes is close to the memory."""


class Backlog:
    """The waiting input of one connection. As a collection, it has the commands that are parsed, in order."""

    def __init__(self, parser: RequestParser) -> None:
        self._parser = parser
        self._returned: list[list[bytes]] = []
        """These commands of the last portion have not run."""
        self._parsed: list[list[bytes]] = []
        self._parsed_bytes = 0
        """This much was parsed since the backlog last had no command."""
        self._chunks: deque[bytes] = deque()
        self.unparsed_bytes = 0
        self._overdue_bytes = 0
        self._turn = self._turn_count = 0
        """The turn of the last parse, and the number of commands that were parsed in it."""

    def __bool__(self) -> bool:
        """Returns whether anything waits: a command, bytes, or a protocol error."""
        return len(self._returned) > 0 or len(self._parsed) > 0 or self.unparsed_bytes > 0 or self._parser.broken

    def __len__(self) -> int:
        return len(self._returned) + len(self._parsed)

    def __iter__(self) -> Iterator[list[bytes]]:
        return iter(self._returned + self._parsed)

    # -- from the socket

    def receive(self, data: bytes) -> None:
        """Adds bytes at the end."""
        if self.unparsed_bytes > self._overdue_bytes and len(self._chunks[-1]) < _SMALL_CHUNK_BYTES:
            self._chunks[-1] += data
        else:
            self._chunks.append(data)
        self.unparsed_bytes += len(data)

    def add_parsed(self, commands: list[list[bytes]]) -> None:
        """Adds commands that were parsed while no bytes waited."""
        self._parsed.extend(commands)

    def should_parse(self, wanted: int, turn: int) -> bool:
        """Returns whether the next chunk is due, for a portion of `wanted` commands."""
        if self.unparsed_bytes == 0 or self._parser.broken:
            return False
        if turn == self._turn and self._turn_count >= TURN_COMMANDS_MAX:
            return False
        count = len(self)
        return count == 0 or (count < wanted and self._parser.authenticated and self._parsed_bytes < WINDOW_BYTES)

    def parse(self, turn: int) -> int:
        """Parses the next chunk, or before a login one command. Returns how many of the new commands are overdue."""
        data = self._chunks.popleft()
        commands, size = self._parser.parse(data), len(data)
        if len(commands) > 0 and not self._parser.authenticated and (rest := self._parser.take_rest()):
            self._chunks.appendleft(rest)
            size -= len(rest)
        self.unparsed_bytes -= size
        self._parsed_bytes = size + (self._parsed_bytes if len(self) > 0 else 0)
        self._turn_count = len(commands) + (self._turn_count if turn == self._turn else 0)
        self._turn = turn
        self._parsed.extend(commands)
        if self._overdue_bytes == 0:
            return 0
        self._overdue_bytes -= size
        return len(commands)

    # -- to the dispatcher, and back

    def take(self, count: int) -> list[list[bytes]]:
        """Removes and returns the next portion, of at most `count` commands."""
        commands = self._parsed
        if len(self._returned) > 0:
            commands[:0] = self._returned
            self._returned = []
        if len(commands) <= count:
            self._parsed = []
            return commands
        portion = commands[:count]
        del commands[:count]
        return portion

    def extend(self, commands: list[list[bytes]]) -> None:
        """Takes back the end of the last portion, which follows a command that waits."""
        self._returned.extend(commands)

    def appendleft(self, command: list[bytes]) -> None:
        """Takes back a command that has to run before all others."""
        self._returned.insert(0, command)

    def prepend(self, commands: list[list[bytes]]) -> None:
        """Takes back the end of a request that was cut short."""
        self._returned[:0] = commands

    def mark_overdue(self) -> int:
        """Marks everything as overdue (`state.outage`). Returns the number of commands; `parse` reports the others."""
        self._overdue_bytes = self.unparsed_bytes
        return len(self)

    def clear(self) -> None:
        """Drops everything. The connection must not be parsed any further."""
        self._returned, self._parsed = [], []
        self._chunks.clear()
        self.unparsed_bytes = self._overdue_bytes = 0
