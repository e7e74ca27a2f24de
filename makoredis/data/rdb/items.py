"""The other items of an RDB file. They are apart from `file`, which records would keep from being compiled."""

from typing import Any

from makoredis.base.record import record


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
