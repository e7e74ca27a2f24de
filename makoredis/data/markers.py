"""The markers that a slot may have in place of a value: the value is on disk only, or it is damaged."""

from typing import Final, Protocol

from makoredis.data.values import Value

NO_VALUE: Final = ord("!")
"""The type letter of a damaged value of which no bytes are left. No decoder has it. It is a file format."""


class Cold:
    """Stands for a value that is on disk only. Many keys share one (`makoredis.data.cold`)."""

    def __init__(self, kind: type, form: int, size: int, memory_bytes: int) -> None:
        self.kind = kind
        self.form = form
        self.size = size
        """About how many bytes its row has."""
        self.memory_bytes = memory_bytes
        """About what it takes in memory; only of a large value is that more than `size`."""


class Marked(Cold):
    """Stands for a damaged value (`makoredis.data.damage`).

    What works on a cold value without reading it works on this one too, such as DEL and SET. A read raises `BadValue`.
    """

    def __init__(self, reason: str, letter: int = NO_VALUE, body: bytes = b"") -> None:
        """
        Args:
            letter, body: the row that a checkpoint writes for the key. Loading that row marks the key again.
        """
        super().__init__(bytes, 0, 0, 0)
        self.reason = reason
        self.letter = letter
        self.body = body

    def encoded(self) -> bytes:
        """Returns the bytes of a `PutValue` that marks a key."""
        return b"!" + (self.body if self.letter == NO_VALUE else bytes([self.letter]) + self.body)


class ColdSource(Protocol):
    """Where the values of a database's markers are."""

    def load(self, key: bytes, marker: Cold) -> Value | Marked:
        """For a value that comes back into memory. Raises: Unreadable."""

    def scan(self, key: bytes, marker: Cold) -> Value | Marked:
        """For one that does not. Raises: Unreadable."""
