"""Databases of a run over several shards (`workspace`): what is known of each, and what is missing.

There are two kinds. Of a `Part` only those keys are known that were fetched, perhaps also how many there are. Of a
`Whole` every key is known by name; those whose values were not fetched have an empty value of their type in its place,
which nobody but commands on all keys gets to see. Whatever asks for more than is known says so in `Missing`: the run is
void and has to be repeated with that. What looks for a key of a `Part` is told that there is none, so that the run goes
on and says what else it wants; everything else raises `Undeclared`.
"""

from collections.abc import Iterator
from random import Random

from makoredis.base.errors import BadValue
from makoredis.data.keyspace import Database
from makoredis.data.values import Value
from makoredis.server.execute.loop import Undeclared
from makoredis.server.execute.operations import Asked
from makoredis.server.lookup.keys import Name, Wanted


class Missing:
    """What has to be fetched for the next run; if there is anything, this one counts for nothing."""

    def __init__(self) -> None:
        self.names: dict[Name, None] = {}
        self.sizes = False
        """How many keys each database has."""
        self.walks: set[int] = set()
        """Databases of which all keys' names are wanted."""
        self.ranges: dict[Wanted, None] = {}
        self.asked: dict[bytes, Asked] = {}
        """All looks that the run has left to the shards, which the next one will take again."""
        self.lacks_answers = False
        self.is_building = False
        """Whether a shard has yet to complete its ordered index, or a search index."""
        self.looks = 0
        """How often a key was looked for that was not fetched."""

    def clear(self) -> None:
        self.names, self.sizes, self.walks, self.ranges, self.is_building, self.looks = {}, False, set(), {}, False, 0
        self.asked, self.lacks_answers = {}, False

    def with_names(self, names: dict[Name, None]) -> "Missing":
        """A copy for other keys, without `looks`."""
        other = Missing()
        other.names, other.sizes, other.is_building = names, self.sizes, self.is_building
        other.walks, other.ranges = set(self.walks), dict(self.ranges)
        other.asked, other.lacks_answers = dict(self.asked), self.lacks_answers
        return other

    def __bool__(self) -> bool:
        return bool(self.names) or self.needs_all_shards()

    def needs_all_shards(self) -> bool:
        return bool(self.sizes or self.walks or self.ranges or self.lacks_answers)


class Part(Database):
    """A database of which only some keys are here."""

    __slots__ = ("_count", "_values", "missing", "origin")

    def __init__(self, id: int, missing: Missing) -> None:
        super().__init__(id)
        self._values: dict[bytes, Value] = {}
        """In place of the slots, which would take longer to make than most runs."""
        self.missing = missing
        self.origin = id
        """Its number where it was fetched from: SWAPDB gives it another here."""
        self._count: int | None = None

    def get(self, key: bytes) -> Value | None:
        if self.cold_count and key in self.marked:
            raise BadValue(self.marked[key].reason)
        return self._values.get(key)

    def put(self, key: bytes, value: Value) -> Value | None:
        old = self._values.get(key)
        self._values[key] = value
        if old is None and self._count is not None:
            self._count += 1
        return old

    def remove(self, key: bytes) -> tuple[Value, int] | None:
        value = self._values.pop(key, None)
        if value is None:
            return None
        if self._count is not None:
            self._count -= 1
        return value, self.set_deadline(key, 0)

    @property
    def size(self) -> int:
        if self._count is None:
            self.missing.sizes = True
            raise Undeclared
        return self._count

    @size.setter
    def size(self, size: int) -> None:
        self._count = size

    def lacks_names(self) -> Undeclared:
        """Says that all keys are wanted; to be raised."""
        self.missing.walks.add(self.origin)
        return Undeclared()

    def keys(self) -> Iterator[bytes]:
        raise self.lacks_names()

    def random_key(self, rng: Random) -> bytes:
        raise self.lacks_names()

    def first_slot_used(self, start: int) -> int:
        raise self.lacks_names()


class Whole(Database):
    """A database of which every key is here by name."""

    __slots__ = ("is_emptied", "origin")

    def __init__(self, id: int, origin: int, *, is_emptied: bool = False) -> None:
        """
        Args:
            is_emptied: the run itself has emptied it. So there is nothing to be fetched of it any more.
        """
        super().__init__(id)
        self.origin = origin
        self.is_emptied = is_emptied
