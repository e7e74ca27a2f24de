"""A write as a MULTI block with MAKO ONCE, which any node may be sent any number of times."""

from collections.abc import Sequence
from typing import Any, Final
from uuid import uuid4

from redis import exceptions

from makoredis.data.once import PRIVATE_RECORDS

Word = bytes | str | int

RECORDS: Final = PRIVATE_RECORDS
"""Records are in the table without a name, which no scan shows."""


class Refused(Exception):
    """The server does not take the block, and this attempt has run nothing.

    It may lack memory or disk, or deny the user a command or the record's key.
    """


class OnceWrite:
    """One write, through all its attempts."""

    def __init__(self, words: Sequence[Word], seconds: int) -> None:
        """
        Args:
            seconds: the record's lifetime.
        """
        self.words = words
        self.seconds = seconds
        self.key = b"%b{%b}%b" % (RECORDS, _hash_tag(_first_key(words)), uuid4().hex.encode())

    def ask(self, connection: Any, *, is_pipelined: bool) -> Any:
        """The write's reply, or its error. Raises: Refused, and redis-py's errors.

        Args:
            is_pipelined: whether not to wait for MULTI's reply. If MULTI is refused, the write then runs unguarded.
        """
        commands: list[Sequence[Word]] = [("MAKO", "ONCE", self.key, self.seconds), self.words, ("EXEC",)]
        if is_pipelined:
            commands.insert(0, ("MULTI",))
        else:
            connection.send_command("MULTI")
            if isinstance(_read(connection), Exception):
                raise Refused
        connection.send_packed_command(connection.pack_commands(commands))
        replies = [_read(connection) for _ in commands]
        if is_pipelined and isinstance(replies[0], Exception):
            if isinstance(replies[2], Exception):
                raise replies[2]
            return replies[2]
        if isinstance(replies[-1], exceptions.ExecAbortError):
            raise Refused
        if isinstance(replies[-1], Exception):
            raise replies[-1]
        return replies[-1][1]


def _read(connection: Any) -> Any:
    """An error reply is returned, so that the replies behind it are read too."""
    try:
        return connection.read_response()
    except exceptions.ResponseError as error:
        return error


def _first_key(words: Sequence[Word]) -> bytes:
    """Empty for a script without keys."""
    key = words[1] if words[0] != "EVAL" else words[3] if words[2] else b""
    assert isinstance(key, bytes)
    return key


def _hash_tag(key: bytes) -> bytes:
    """The part of a key that decides its slot. A record in the same slot needs no commit over two shards."""
    tag, closing, _ = key.partition(b"{")[2].partition(b"}")
    return tag if tag and closing else key
