"""A t-digest (Dunning, "Computing extremely accurate quantiles using t-digests"): quantiles of many values in little
space, most exact at both ends.

Values are kept as they come, until there are so many that neighbours are merged to centroids. Who asks sees them all
merged, so that an answer depends on nothing but what was added: a replica that has loaded the digest gives the same.
"""

import math
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Self

from makoredis.base.record import record
from makoredis.data.values.centroids import Centroids, merged
from makoredis.data.values.module import ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

COMPRESSION_MAX: Final = 1 << 22
"""With this one a digest may take half a gigabyte."""
TOTAL_END: Final = 2.0**63
_NODE_BYTES: Final = 16
_EXCESS_MAX: Final = 256
"""Releases up to 0.5.0 have stored more centroids than the capacity, if the compression was low and the total huge."""


class Overflow(Exception):
    """There are more values than can be counted."""


@record
class State:
    """What a t-digest was before values were added, for `TDigest.restore`."""

    means: list[float]
    weights: list[float]
    count: int
    """How long the lists were."""
    total: float
    lowest: float
    highest: float
    merged_count: int
    compressions: int


class TDigest(ModuleValue):
    """Values and centroids in the order in which they came, with their weights."""

    __slots__ = (
        *("_centroids", "compression", "compressions", "highest", "lowest", "means", "merged_count", "total"),
        "weights",
    )

    name = b"TDIS-TYPE"
    version = 0

    def __init__(self, compression: int = 100) -> None:
        self.compression = compression
        self.means: list[float] = []
        self.weights: list[float] = []
        self.total = 0.0
        """How many values were added."""
        self.lowest = sys.float_info.max
        self.highest = -sys.float_info.max
        self.merged_count = 0
        """How many of the first ones the latest compression has left, or there were when it was loaded. TDIGEST.INFO
        shows it; nothing else depends on it."""
        self.compressions = 0
        self._centroids: Centroids | None = None

    @property
    def capacity(self) -> int:
        """With one less, neighbours are merged before the next value is added."""
        return 6 * self.compression + 10

    def add(self, means: Iterable[float], weights: Iterable[float]) -> State:
        """Adds values, each as often as is said.

        Returns: what `restore` takes it back by.
        Raises: Overflow.
        """
        sizes = (len(self.means), self.total, self.lowest, self.highest, self.merged_count, self.compressions)
        state = State(self.means, self.weights, *sizes)
        self._centroids = None
        for mean, weight in zip(means, weights):
            if len(self.means) >= self.capacity - 1:
                self.compress()
            if self.total + weight >= TOTAL_END:
                raise Overflow
            self.total += weight
            self.means.append(mean)
            self.weights.append(weight)
            self.lowest = min(self.lowest, mean)
            self.highest = max(self.highest, mean)
        return state

    def restore(self, state: State) -> None:
        """Undoes the latest `add`."""
        self.means, self.weights = state.means, state.weights
        del self.means[state.count :], self.weights[state.count :]
        self.total, self.lowest, self.highest = state.total, state.lowest, state.highest
        self.merged_count, self.compressions = state.merged_count, state.compressions
        self._centroids = None

    def compress(self) -> None:
        """Merges neighbours until there is room for another value. Leaves the old lists as they were."""
        compression = float(self.compression)
        self.means, self.weights = merged(self.means, self.weights, compression)
        while len(self.means) >= self.capacity - 1:  # a low compression leaves too many if the total is huge
            compression /= 2
            self.means, self.weights = merged(self.means, self.weights, compression)
        self.merged_count = len(self.means)
        self.compressions += 1

    def centroids(self) -> Centroids | None:
        """What answers are found by; None if there are no values."""
        if self._centroids is None and self.means:
            means, weights = merged(self.means, self.weights, self.compression)
            self._centroids = Centroids(means, weights, self.lowest, self.highest)
        return self._centroids

    def __len__(self) -> int:
        return len(self.means)

    def memory_bytes(self) -> int:
        """What RedisBloom takes."""
        return 80 + _NODE_BYTES * self.capacity

    def counted_bytes(self) -> int:
        return 350 + 53 * len(self.means)

    # -- writing

    def save(self, writer: "ModuleWriter") -> None:
        """Writes all values as if they were centroids: so RedisBloom can read them, and nothing is lost."""
        order = sorted(range(len(self.means)), key=self.means.__getitem__)
        for limit in (self.compression, self.lowest, self.highest):
            writer.double(limit)
        for number in (self.capacity, len(order), 0, self.compressions):
            writer.signed(number)
        writer.double(self.total)
        writer.double(0)
        for column in (self.means, self.weights):
            for at in order:
                writer.double(column[at])

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        compression, lowest, highest = reader.double(), reader.double(), reader.double()
        if version > cls.version or not 1 <= compression <= COMPRESSION_MAX or not compression.is_integer():
            raise reader.reader.fail("a t-digest of an unknown form")
        found = cls(int(compression))
        _, count, _, found.compressions = [reader.signed() for _ in range(4)]
        if not 0 <= count < found.capacity + _EXCESS_MAX:
            raise reader.reader.fail("a t-digest with too many values")
        found.total, _ = reader.double(), reader.double()
        found.means = [_within(lowest, highest, reader.double()) for _ in range(count)]
        found.weights = [reader.double() for _ in range(count)]
        found.merged_count = count
        if count:
            found.lowest, found.highest = min(lowest, *found.means), max(highest, *found.means)
        is_finite = all(map(math.isfinite, (*found.means, found.lowest, found.highest)))
        is_counted = min(found.weights, default=1) >= 1 and math.isclose(found.total, sum(found.weights))
        if not is_finite or not is_counted or found.total >= TOTAL_END:
            raise reader.reader.fail("a t-digest with impossible values")
        if count >= found.capacity:
            found.compress()
        return found


def _within(lowest: float, highest: float, mean: float) -> float:
    """Replaces a mean that has overflowed. Releases up to 0.5.0 have stored such."""
    if math.isnan(mean):
        return lowest / 2 + highest / 2
    return mean if math.isfinite(mean) else min(max(lowest, mean), highest)
