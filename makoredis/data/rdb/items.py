"""The items of an RDB file. They are apart from `file`, which records would keep from being compiled."""

from typing import Any

from makoredis.base.record import record
from makoredis.data.values import Value


@record
class Entry:
    """A key of a file."""

    db: int
    key: bytes
    value: Value
    deadline_ms: int
    """0 = none. It may have passed."""
    position: int
    """How many bytes of the file have been read."""


@record
class Library:
    """A function library of a file: its source, whose first line has its name."""

    source: bytes
    position: int


@record
class Section:
    """What a module keeps beside the keys."""

    content: Any
    """As `read_section` has returned it."""
    position: int
