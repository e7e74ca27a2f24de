"""The deadline of each key that has one.

A dict stops for as long as it takes to rehash all of its entries: 0.2 s for a few million. So a large table is divided
into `PARTS` dicts by a checksum of the key, and each of these grows by itself.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final
from zlib import crc32

from makoredis.data.tables import NO_ENTRIES, shrink

DIVIDED_FROM: Final = 87_000
"""Just below a size at which a dict doubles. Dividing so many takes about 20 ms."""
PARTS: Final = 256
_crc32: Final = crc32


class KeyDeadlines:
    """Key → Unix milliseconds, with the methods of a dict. 0 stands for no deadline."""

    __slots__ = ("_parts", "_size", "_whole")

    def __init__(self) -> None:
        self._whole: dict[bytes, Any] = NO_ENTRIES
        self._parts: list[dict[bytes, Any]] | None = None
        """In place of `_whole`."""
        self._size = 0

    def _table(self, key: bytes) -> dict[bytes, Any]:
        parts = self._parts
        if parts is None:
            return self._whole
        checksum: int = _crc32(key)
        return parts[checksum % PARTS]

    def tables(self) -> list[dict[bytes, Any]]:
        return self._parts or [self._whole]

    def __len__(self) -> int:
        return self._size

    def __bool__(self) -> bool:
        return self._size > 0

    def __contains__(self, key: bytes) -> bool:
        return key in self._table(key)

    def __getitem__(self, key: bytes) -> int:
        deadline_ms: int = self._table(key)[key]
        return deadline_ms

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.tables())

    def items(self) -> Iterator[tuple[bytes, int]]:
        return chain.from_iterable([table.items() for table in self.tables()])

    def values(self) -> Iterator[int]:
        return chain.from_iterable([table.values() for table in self.tables()])

    def get(self, key: bytes, default: int = 0) -> int:
        found: int | None = self._table(key).get(key) if self._size else None
        return default if found is None else found

    def swap(self, key: bytes, deadline_ms: Any) -> int:
        """Sets a deadline, and returns the former one. It takes an object, which the caller may share."""
        if self._whole is NO_ENTRIES:
            self._whole = {}
        table = self._table(key)
        old: int | None = table.get(key)
        table[key] = deadline_ms
        if old is not None:
            return old
        self._size += 1
        if self._parts is None and self._size > DIVIDED_FROM:
            self._parts, self._whole = [{} for _ in range(PARTS)], {}
            for each, deadline in table.items():
                self._table(each)[each] = deadline
        return 0

    def pop(self, key: bytes) -> int:
        """Removes a deadline, and returns it."""
        old: int | None = self._table(key).pop(key, None) if self._size else None
        if old is None:
            return 0
        self._size -= 1
        return old

    def shrink(self) -> Iterator[None]:
        """Frees the memory of removed entries, a table in each step."""
        if self._parts is not None and self._size < DIVIDED_FROM // 2:
            self._whole, self._parts = dict(self.items()), None
        for table in self.tables():
            shrink(table)
            yield
