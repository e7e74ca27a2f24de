"""What a shard has found for FT.SEARCH, on its way to the node that shows it."""

from typing import Any

from makoredis.base.record import Wire, field
from makoredis.commands.search.ranking import SortKey


class Hit(Wire):
    """A document that was found."""

    key: bytes
    score: float
    sort_key: SortKey = None
    fields: list[tuple[bytes, bytes | None]] = field(default_factory=list)
    payload: bytes = b""
    explanation: Any = None
    """How the score came about: a sentence, or one with those it is made of behind it."""
    distance: float = 0.0
    """From the vector whose nearest are sought."""


class Hits(Wire):
    """What a shard has found.

    Attributes:
        hits: the best ones, in their order.
        distances: the names of fields that say how far vectors are away.
        nearest: so many documents are sought that are nearest to a vector; 0: it is no such query.
        skipped: so many that come before `hits` are left out, as the reply begins behind them.
        is_cut: whether a part of a word stands for more words than were looked for.
    """

    total: int
    hits: list[Hit] = field(default_factory=list)
    distances: list[bytes] = field(default_factory=list)
    nearest: int = 0
    skipped: int = 0
    is_cut: bool = False
