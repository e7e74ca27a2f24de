"""One digest for the small keys of a run of positions, by which a comparison skips them (docs/adr/0143).

It is the sum of one term for each key, so a replica can take some keys earlier than others. A term covers the name,
the deadline and the bytes that a block stores. Unlike `digest`, it depends on how a value is encoded. So equal sums
prove equal keys, and unequal ones only have the keys compared by name. The terms are part of feature level 6.
"""

from collections.abc import Collection
from operator import xor
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from makoredis.base.errors import Unreadable
from makoredis.data import blocks
from makoredis.data.damage import decode_or_mark
from makoredis.data.keyspace import Cold, Database
from makoredis.data.markers import Marked
from makoredis.data.values import Stream
from makoredis.data.values.suggestions import Suggestions
from makoredis.data.values.t_digest import TDigest
from makoredis.data.values.vector_set import VectorSet

UNKNOWN: Final = -1
"""In place of a digest: the run has a value that is too large or unreadable. It equals no digest."""
_BY_NAME: Final = frozenset((Stream, Suggestions, TDigest, VectorSet))
"""The bytes of these types depend on a replica's history."""
_STRING: Final = ord("s")
_AS_STRING: Final = bytes.maketrans(b"r", b"s")
_MASK: Final = (1 << 64) - 1


class NoTerm(Exception):
    """A key that the leader has counted as small is large, damaged or unreadable here."""


class SmallKeys:
    """The first keys of a run that fit into one block. It is valid until the database changes.

    Attributes:
        last: the last position that they stand for.
        others: the keys up to there that have no part in `total`, without those that were skipped.
    """

    def __init__(self, database: Database, first: int, last: int, skipped: Collection[bytes]) -> None:
        found = blocks.cut(database, first, last)
        keys, values, others = found.keys, found.values, found.others
        if skipped or not _BY_NAME.isdisjoint(map(type, values)):
            pairs = [pair for pair in zip(keys, values) if pair[0] not in skipped]
            others = [key for key in others if key not in skipped]
            others += [key for key, value in pairs if type(value) in _BY_NAME]
            pairs = [pair for pair in pairs if type(pair[1]) not in _BY_NAME]
            found.keys, found.values = [key for key, _ in pairs], [value for _, value in pairs]
        self.last, self.keys, self.others = found.last, found.keys, others
        self.total = _sum(blocks.capture(database, found, {}))


def term_of(database: Database, key: bytes) -> int:
    """Returns one key's term, or 0 if it is missing. A cold value is read. Raises: NoTerm."""
    content = database.stored(key)
    if content is None:
        return 0
    try:
        value = database.scan(key) if not isinstance(content, Cold) or content.size <= 2 * blocks.SMALL_BYTES else None
    except Unreadable:
        raise NoTerm from None
    if value is None or not blocks.small_bytes(key, value):
        raise NoTerm
    return _sum(blocks.block_of([key], [value], [database.deadline(key)]))


def block_total(block: blocks.Block) -> int:
    """Returns the sum of the terms that a stored block's keys would have once they are loaded. Raises: NoTerm."""
    values: list[Any] = [
        body if tag == _STRING else decode_or_mark(tag, body) for tag, body in zip(block.tags, block.bodies)
    ]
    if Marked in set(map(type, values)):
        raise NoTerm
    return _sum(blocks.block_of(block.keys, values, block.deadlines))


def digest_of(total: int) -> int:
    """Returns the digest of a sum of terms."""
    return total & _MASK


def _sum(block: blocks.Block) -> int:
    seeds = map(xor, map(xxh3_64_intdigest, block.keys, block.deadlines), block.tags.translate(_AS_STRING))
    return sum(map(xxh3_64_intdigest, block.bodies, seeds))
