"""A count-min sketch: how often items were counted, or more, in a table that does not grow.

An item has one counter in each row, which it shares with others; the lowest errs least.
"""

from array import array
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Self

from makoredis.data.murmur import ROWS_MAX, places_in_rows
from makoredis.data.values.module import BYTES_PER_ELEMENT, ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

COUNT_MAX: Final = 2**32 - 1
"""A counter stays there."""
_COUNTER_BYTES: Final = 4
_VERSION_WITH_CELL_SIZE: Final = 1
"""Redis 8.12 writes it for every sketch."""
_TOTAL_END: Final = 1 << 64


class CountMinSketch(ModuleValue):
    """Counters in rows, which stand one behind the other."""

    __slots__ = ("counters", "depth", "total", "width")

    name = b"CMSk-TYPE"
    version = 0

    def __init__(
        self, width: int = 0, depth: int = 0, total: int = 0, counters: bytes | Iterable[int] | None = None
    ) -> None:
        """`total`: what was added to all items together; `counters`: None if they are all 0."""
        self.width = width
        self.depth = depth
        self.total = total
        self.counters = array("I", bytes(width * depth * _COUNTER_BYTES) if counters is None else counters)

    def add(self, item: bytes, amount: int) -> tuple[int, list[tuple[int, int]]]:
        """Counts an item so many times.

        Returns: its new count, and of each counter that it has, the place and the old value.
        """
        counters = self.counters
        old = []
        lowest = COUNT_MAX
        for at in places_in_rows(item, self.width, self.depth):
            old.append((at, counters[at]))
            count = counters[at] + amount & COUNT_MAX
            counters[at] = count = count if count >= amount else COUNT_MAX
            lowest = min(lowest, count)
        self.total = (self.total + amount) % _TOTAL_END
        return lowest, old

    def take_back(self, amount: int, old: list[tuple[int, int]]) -> None:
        """Undoes the latest `add`."""
        for at, count in old:
            self.counters[at] = count
        self.total = (self.total - amount) % _TOTAL_END

    def count(self, item: bytes) -> int:
        """How often an item was counted, or more."""
        return min([self.counters[at] for at in places_in_rows(item, self.width, self.depth)])

    def __len__(self) -> int:
        return len(self.counters) * _COUNTER_BYTES // BYTES_PER_ELEMENT

    def memory_bytes(self) -> int:
        """What RedisBloom takes."""
        return 32 + len(self.counters) * _COUNTER_BYTES

    def save(self, writer: "ModuleWriter") -> None:
        for number in (self.width, self.depth, self.total):
            writer.unsigned(number)
        writer.numbers(self.counters)

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        width, depth, total = reader.unsigned(), reader.unsigned(), reader.unsigned()
        if version == _VERSION_WITH_CELL_SIZE and (size := reader.unsigned()) != _COUNTER_BYTES:
            raise reader.reader.fail(f"a count-min sketch with CELL_SIZE {size}, which makoredis lacks")
        counters = reader.string()
        is_sound = version <= _VERSION_WITH_CELL_SIZE and width and 0 < depth <= ROWS_MAX
        if not is_sound or len(counters) != width * depth * _COUNTER_BYTES:
            raise reader.reader.fail("a count-min sketch that makes no sense")
        return cls(width, depth, total, counters)
