"""Key-value workloads: Mako's read/write and micro benchmarks, and the core workloads of YCSB."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random

from makobench.database import Database
from makobench.request import PREFIX, Request, command, multi, partition_prefix, prepare
from makobench.workloads.base import Checks, Outcomes, first, option, scrambled_zipf, total, zipf

MICRO_KEYS = 4
MICRO_START = 10_000_000
"""A counter of 8 bytes."""
YCSB_FIELDS = 10
YCSB_MIXES = {
    "a": (0.5, "update"),
    "b": (0.95, "update"),
    "c": (1.0, "update"),
    "d": (0.95, "insert"),
    "f": (0.5, "read_modify_write"),
}
"""The share of reads, and what the other operations are."""


@dataclass(frozen=True)
class ReadWrite:
    """A transaction reads one row, or writes one blindly."""

    keys: int = option(1_000_000, "rows")
    reads: float = option(0.5, "share of reads", 0, 1)
    zipf: float = option(0.0, "exponent of the key distribution; 0 is uniform", 0, 10)

    name = "rw"
    scripts = ()
    is_repeatable = True

    def rows(self) -> Iterable[Request]:
        return (command("", "SET", f"{PREFIX}r:{row}", row) for row in range(self.keys))

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        draw = zipf(rng, self.keys, self.zipf)
        while True:
            row = draw()
            if rng.random() < self.reads:
                yield command("read", "GET", f"{PREFIX}r:{row}")
            else:  # a value tells its row by its remainder
                yield command("write", "SET", f"{PREFIX}r:{row}", row + self.keys * rng.randrange(1000))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        values = database.read("checking", (command("", "GET", f"{PREFIX}r:{row}") for row in range(self.keys)))
        wrong = (
            f"row {row} is {value!r}"
            for row, value in enumerate(values)
            if value is None or int(value) % self.keys != row
        )
        return {"every row holds a value that was written to it": first(wrong)}


@dataclass(frozen=True)
class Micro:
    """Mako's micro benchmark: half of the transactions read four keys of a shard, half increment four."""

    keys: int = option(1_000_000, "keys per shard", MICRO_KEYS)
    cross_shard: float = option(0.05, "share of transactions with one of their keys in another shard", 0, 1)
    partitions: int = option(0, "hash tags that the keys are divided among; 0 is one per shard of the server", 0, 1024)

    name = "micro"
    scripts = ()
    is_repeatable = True

    def _key(self, partition: int, row: int) -> str:
        return f"{partition_prefix(partition, self.partitions)}{row}"

    def _all_keys(self) -> Iterator[str]:
        return (self._key(partition, row) for partition in range(self.partitions) for row in range(self.keys))

    def rows(self) -> Iterable[Request]:
        return (command("", "SET", key, MICRO_START) for key in self._all_keys())

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        while True:
            homes = [rng.randrange(self.partitions)] * MICRO_KEYS
            if self.partitions > 1 and rng.random() < self.cross_shard:
                homes[-1] = (homes[0] + rng.randrange(1, self.partitions)) % self.partitions
            keys = [self._key(home, row) for home, row in zip(homes, rng.sample(range(self.keys), MICRO_KEYS))]
            if rng.random() < 0.5:
                yield prepare("read", keys[0], ("MGET", *keys))
            else:
                yield multi("write", *(("INCR", key) for key in keys))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        found = total(database.read("checking", (command("", "GET", key) for key in self._all_keys())))
        increments = found - MICRO_START * self.keys * self.partitions
        return {"the counters hold every acknowledged write": outcomes.violation("write", increments, MICRO_KEYS)}


@dataclass(frozen=True)
class Ycsb:
    """YCSB on hashes of ten fields of 100 bytes, scrambled Zipfian. A: half updates; B: 5 % updates; C: reads only;
    D: 5 % inserts, and reads of the latest records; F: half read-modify-writes."""

    mix: str = option("a", "which core workload", choices="".join(YCSB_MIXES))
    keys: int = option(100_000, "records")

    scripts = ()

    @property
    def name(self) -> str:
        return f"ycsb-{self.mix}"

    @property
    def is_repeatable(self) -> bool:
        return self.mix != "d"

    def rows(self) -> Iterable[Request]:
        rng = Random(0)
        return (_insert(f"{PREFIX}user:{record}", rng) for record in range(self.keys))

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        rank = zipf(rng, self.keys, 0.99) if self.mix == "d" else scrambled_zipf(rng, self.keys)
        reads, other = YCSB_MIXES[self.mix]
        inserted = 0
        while True:
            age = rank()
            key = f"{PREFIX}new:{stream}:{inserted - age}" if age < inserted else f"{PREFIX}user:{age - inserted}"
            if rng.random() < reads:
                yield command("read", "HGETALL", key)
            elif other == "insert":
                inserted += 1
                yield _insert(f"{PREFIX}new:{stream}:{inserted}", rng)
            else:
                change = (f"field{rng.randrange(YCSB_FIELDS)}", rng.randbytes(50).hex())
                if other == "update":
                    yield command(other, "HSET", key, *change)
                else:
                    yield multi(other, ("HGETALL", key), ("HSET", key, *change))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        new = sorted({key.decode() for key in database.keys(f"{PREFIX}new:*")})
        keys = [*(f"{PREFIX}user:{record}" for record in range(self.keys)), *new]
        lengths = database.read("checking", (command("", "HLEN", key) for key in keys))
        wrong = (f"{key} has {length}" for key, length in zip(keys, lengths) if length != YCSB_FIELDS)
        return {
            "every record has ten fields": first(wrong),
            "every acknowledged insert is there": outcomes.violation("insert", len(new)),
        }


def _insert(key: str, rng: Random) -> Request:
    fields = [word for number in range(YCSB_FIELDS) for word in (f"field{number}", rng.randbytes(50).hex())]
    return command("insert", "HSET", key, *fields)
