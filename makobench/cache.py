"""A read-through cache under `maxmemory`: its hit rate beside Redis's, and how steadily it stays full.

A client reads a batch of keys with a Zipf distribution, and writes those that it has missed. Keys take more memory in
makoredis, so redis-server gets the limit at which it keeps about as many.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count, islice
from random import Random
from typing import Any

from makobench import report
from makobench.console import log
from makobench.request import PREFIX
from makobench.servers import start_makoredis, start_redis, topology_of
from makobench.workloads.base import zipf

POLICIES = ("allkeys-lru", "allkeys-lfu", "allkeys-random")
BATCH_KEYS = 100
KEY_SPACE_FACTOR = 8
"""The values of all keys would take this many times the limit."""
READS_PER_KEY = 3
"""After the cache has filled, the warm-up and the measurement each read this many keys for each one that it holds."""
HOT_SHARE = 100
"""With tags, the most popular 1/100 of the keys has none."""


@dataclass(frozen=True)
class Outcome:
    hit_rate: float
    keys: int
    """The mean number that the full cache held."""
    dip: float
    """How far the number of keys fell below its highest value, as a share of that."""


@dataclass(frozen=True)
class Cache:
    """One cache load.

    Attributes:
        scans: the share of the reads that go to keys which are never read again.
        tags: the number of hash tags that all but the most popular keys share; 0: none.
    """

    limit_bytes: int
    policy: str = POLICIES[0]
    value_bytes: int = 500
    skew: float = 0.9
    scans: float = 0.0
    tags: int = 0

    def report(self, program: Sequence[str], shards: Sequence[int]) -> str:
        """Runs makoredis with each number of shards, on as many nodes, and then redis-server."""
        rows = []
        for number in shards:
            log(f"{self.limit_bytes >> 20} MB, {self.policy}, {number} shards")
            topology = topology_of(number, number, durability="interval")
            with start_makoredis("makoredis", topology, program) as deployment, deployment.target.client() as client:
                ours = self.measure(client, self.limit_bytes)
            with start_redis("memory") as deployment, deployment.target.client() as client:
                theirs = self.measure(client, self._limit_for(client, ours.keys))
            for name, each in ((f"makoredis, {number} shards", ours), ("redis-server", theirs)):
                rows.append((name, f"{each.hit_rate:.3f}", f"{each.keys:,}", f"{each.dip:.1%}"))
        return report.table((f"{self.limit_bytes >> 20} MB, {self.policy}", "hit rate", "keys", "largest dip"), rows)

    def measure(self, client: Any, limit_bytes: int) -> Outcome:
        """Runs the load on an empty server."""
        client.config_set("maxmemory-policy", self.policy)
        client.config_set("maxmemory", limit_bytes)
        batches, written = self._batches(), 0
        while written <= (size := client.dbsize()):
            written += sum(self._read_through(client, batch) for batch in islice(batches, 5))
        length = 1 + READS_PER_KEY * size // BATCH_KEYS
        misses, sizes = [], []
        for batch in islice(batches, 2 * length):
            misses.append(self._read_through(client, batch))
            sizes.append(client.dbsize())
        hit_rate = 1 - sum(misses[length:]) / (length * BATCH_KEYS)
        return Outcome(hit_rate, sum(sizes[length:]) // length, 1 - min(sizes) / max(sizes))

    def _read_through(self, client: Any, keys: list[str]) -> int:
        """Returns how many different keys were missing."""
        missing = {key: b"x" * self.value_bytes for key, value in zip(keys, client.mget(keys)) if value is None}
        if missing:
            client.mset(missing)
        return len(missing)

    def _batches(self) -> Iterator[list[str]]:
        rng, key_count = Random(1), KEY_SPACE_FACTOR * self.limit_bytes // self.value_bytes
        draw, scanned = zipf(rng, key_count, self.skew), count(key_count)
        while True:
            numbers = [next(scanned) if rng.random() < self.scans else draw() for _ in range(BATCH_KEYS)]
            yield [self._key(number, is_tagged=number * HOT_SHARE >= key_count) for number in numbers]

    def _key(self, number: int, *, is_tagged: bool) -> str:
        return f"{PREFIX}{{{number % self.tags}}}{number}" if self.tags and is_tagged else f"{PREFIX}{number}"

    def _limit_for(self, client: Any, key_count: int) -> int:
        """Measures what this many keys take in an empty redis-server."""
        for start in range(0, key_count, BATCH_KEYS):
            numbers = range(start, min(key_count, start + BATCH_KEYS))
            self._read_through(client, [self._key(number + key_count, is_tagged=True) for number in numbers])
        used = int(client.info("memory")["used_memory"])
        client.flushall()
        return used
