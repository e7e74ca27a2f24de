"""An ordered store in memory: what of a simulated node survives a crash."""

from collections.abc import Iterator
from random import Random

from makoredis.storage.engine import Ops


class Rows:
    """What of a node survives a crash."""

    def __init__(self, place: str) -> None:
        self.place = place
        self.by_key: dict[bytes, bytes] = {}
        self.unsynced: list[Ops] = []
        """Each of these undoes one write that a power cut may take."""
        self.is_full = False
        self.delay_us = 0
        """Each write takes this much longer."""

    def get(self, key: bytes) -> bytes | None:
        return self.by_key.get(key)

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        yield from sorted((key, value) for key, value in self.by_key.items() if start <= key < stop)

    def key_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[list[bytes]]:
        keys = [key for key, _ in self.scan(start, stop)]
        return (keys[at : at + count] for at in range(0, len(keys), count))

    def row_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[list[tuple[bytes, bytes]]]:
        rows = list(self.scan(start, stop))
        return (rows[at : at + count] for at in range(0, len(rows), count))

    def snapshot(self) -> "Rows":
        """As they are now."""
        frozen = Rows(self.place)
        frozen.by_key = dict(self.by_key)
        return frozen

    def close(self) -> None:
        """Of a snapshot: it is not needed any more."""

    def lose_unsynced(self, rng: Random) -> None:
        for _ in range(rng.choice((len(self.unsynced), rng.randint(0, len(self.unsynced))))):
            self.write(self.unsynced.pop())
        self.unsynced.clear()

    def write(self, ops: Ops) -> None:
        for key, value in ops:
            if value is None:
                self.by_key.pop(key, None)
            else:
                self.by_key[key] = value
