"""Random numbers that repeat when a script runs again.

With several shards, a run is discarded if it uses a key of another shard. If the next run drew other numbers, a script
would keep drawing until its key was in the shard where it runs.
"""

from random import Random


class SeededRandom(Random):
    """Starts from `next_seed` at its next use. Seeding takes longer than most scripts, and few of them draw."""

    next_seed = 0

    def _begin(self) -> None:
        if self.next_seed:
            self.seed(self.next_seed)
            self.next_seed = 0

    def random(self) -> float:
        self._begin()
        return super().random()

    def getrandbits(self, count: int, /) -> int:
        self._begin()
        return super().getrandbits(count)
