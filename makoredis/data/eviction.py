"""Which key goes when memory is full: Redis's eviction policies.

Redis does not keep its keys in the order of their use; it looks at a few at random (`maxmemory-samples`), remembers the
best of those it has ever seen in a small pool, and takes the best one of these. So it is here. What is known of the
uses of keys (`Database.touched`) is the leader's own and not replicated; what is evicted is, as deletions like any
other.

Two differences: a candidate that was used since it was put into the pool is looked at anew, and `volatile-ttl` takes
the very next deadline, which is known here, instead of the nearest of a sample.

The records of MAKO ONCE are never chosen. Where samples show nothing else, there is nothing to evict.
"""

import sys
from bisect import bisect_left
from collections.abc import Iterable
from enum import Enum
from itertools import islice
from random import Random

from makoredis.base.record import record
from makoredis.data import paging
from makoredis.data.keyspace import Cold, Content, Database, Keyspace
from makoredis.data.once import is_record
from makoredis.data.uses import USE_COUNT_MAX
from makoredis.data.values import Hash, List, ModuleValue, Set, SortedSet, Stream, Value

POOL_MAX = 16
"""Candidates that are remembered from one choice to the next."""
SEARCH_KEYS_MAX = 256
"""So many keys are sampled in search of one that is no record of MAKO ONCE."""
SMALL_OBJECT_BYTES = 78
"""What a small object takes on average."""
ENTRY_INDEX_BYTES = 24
"""What a stream's node keeps for each entry beside its content."""
_ALIGNMENT = 16
_TABLE_ENTRY_BYTES = 104
_SAMPLES = 5
"""Elements of a collection that stand for all when its size is estimated."""


class Order(Enum):
    """What the key to go is chosen by."""

    USE = "lru"
    FREQUENCY = "lfu"
    CHANCE = "random"
    DEADLINE = "ttl"


@record
class Policy:
    """One value of `maxmemory-policy`."""

    only_volatile: bool
    """Only keys with a deadline may go."""
    order: Order


POLICIES: dict[str, Policy | None] = {
    "noeviction": None,
    "allkeys-lru": Policy(False, Order.USE),
    "allkeys-lfu": Policy(False, Order.FREQUENCY),
    "allkeys-random": Policy(False, Order.CHANCE),
    "volatile-lru": Policy(True, Order.USE),
    "volatile-lfu": Policy(True, Order.FREQUENCY),
    "volatile-random": Policy(True, Order.CHANCE),
    "volatile-ttl": Policy(True, Order.DEADLINE),
}

_Candidate = tuple[int, int, int, bytes]
"""How well it is suited (two numbers, higher is better), database id, key."""


class Chooser:
    """Chooses keys to be evicted from one keyspace. It changes nothing: whoever asks deletes the key, or is told the
    same one again."""

    def __init__(self, space: Keyspace, rng: Random) -> None:
        self.space = space
        self._rng = rng
        self._pool: list[_Candidate] = []
        self._pool_policy: Policy | None = None
        self._turn = 0

    def choose(self, policy: Policy, samples: int, now_ms: int) -> tuple[int, bytes] | None:
        """Database id and key of what should go first; None if nothing may go."""
        databases = [each for each in self.space.by_id if (each.expires if policy.only_volatile else each.size)]
        if not databases:
            return None
        if policy.order in (Order.CHANCE, Order.DEADLINE):
            first = self._by_chance(policy, databases) if policy.order is Order.CHANCE else _by_deadline(databases)
            if first is None or not _is_record(self.space.by_id[first[0]].stored(first[1])):
                return first
        if self._pool_policy is not policy:
            self._pool_policy = policy
            self._pool.clear()
        self._sample(policy, databases, samples, now_ms)
        chosen = self._best(policy, now_ms)
        if chosen is None:
            self._sample(policy, databases, SEARCH_KEYS_MAX, now_ms)
            chosen = self._best(policy, now_ms)
        return chosen

    def _by_chance(self, policy: Policy, databases: list[Database]) -> tuple[int, bytes]:
        """Databases take turns, as in Redis."""
        self._turn += 1
        database = databases[self._turn % len(databases)]
        if policy.only_volatile:
            return database.id, database.sample_volatile(self._rng, 1)[0]
        return database.id, database.key_at(self._rng.randrange(database.size))

    def _sample(self, policy: Policy, databases: list[Database], samples: int, now_ms: int) -> None:
        """Puts a few keys of each database into the pool, of which the best stay."""
        pool = self._pool
        for database in databases:
            for key in _evictable_sample(policy, database, self._rng, samples):
                first, second = _rank(policy, database, key, now_ms)
                candidate = (first, second, database.id, key)
                at = bisect_left(pool, candidate)
                if at == len(pool) or pool[at] != candidate:
                    pool.insert(at, candidate)
        del pool[:-POOL_MAX]

    def _best(self, policy: Policy, now_ms: int) -> tuple[int, bytes] | None:
        """The best of the pool that is still there and was not used since; None if there is none left."""
        pool = self._pool
        while pool:
            first, second, id, key = pool.pop()
            database = self.space.by_id[id]
            value = database.stored(key)
            exists = key in database.expires if policy.only_volatile else value is not None
            if exists and not _is_record(value) and _rank(policy, database, key, now_ms) >= (first, second):
                return id, key
        return None


def has_evictable(policy: Policy, database: Database, rng: Random) -> bool:
    """Whether a policy lets a key of a database go, as far as a sample shows."""
    if not policy.only_volatile and database.size > len(database.expires):  # a record has a deadline
        return True
    if not database.expires:
        return False
    return any(_evictable_sample(policy, database, rng, count) for count in (1, SEARCH_KEYS_MAX))


def _evictable_sample(policy: Policy, database: Database, rng: Random, count: int) -> list[bytes]:
    sample = database.sample_volatile if policy.only_volatile else database.sample
    return [key for key in sample(rng, count) if not _is_record(database.stored(key))]


def _is_record(content: Content | None) -> bool:
    return not isinstance(content, Cold) and is_record(content)


def _rank(policy: Policy, database: Database, key: bytes, now_ms: int) -> tuple[int, int]:
    """How well a key is suited to go: the less often used, the longer not used, the better."""
    if policy.order is Order.DEADLINE:
        return -database.expires[key], 0
    used = -database.known_use(key)
    if policy.order is Order.FREQUENCY:
        return USE_COUNT_MAX - database.use_count(key, now_ms), used
    return used, 0


def _by_deadline(databases: list[Database]) -> tuple[int, bytes] | None:
    earliest = [(*first, each.id) for each in databases if (first := each.earliest_deadline()) is not None]
    if not earliest:
        return None
    _, key, id = min(earliest)
    return id, key


def footprint(key: bytes, value: Content) -> int:
    """About how many bytes are free once a key is deleted, judged by a few elements of a collection."""
    return _object_bytes(key) + (0 if isinstance(value, Cold) else _value_bytes(value))


def _object_bytes(text: bytes | bytearray) -> int:
    return -(-sys.getsizeof(text) // _ALIGNMENT) * _ALIGNMENT


def _value_bytes(value: Value) -> int:
    if isinstance(value, List | Stream) and value.is_paged:
        return paging.memory_bytes(value)
    if isinstance(value, bytes | bytearray):
        return _object_bytes(value)
    if isinstance(value, Hash):
        if value.packed_bytes:
            return 3 * SMALL_OBJECT_BYTES + value.packed_bytes
        return _elements_bytes((text for pair in value.fields.items() for text in pair), 2 * len(value), True)
    if isinstance(value, List):
        return _elements_bytes(value, len(value), False)
    if isinstance(value, Set):
        return _elements_bytes(value, len(value), True)
    if isinstance(value, SortedSet):
        return _elements_bytes(value, len(value), True) + SMALL_OBJECT_BYTES * len(value)
    if isinstance(value, ModuleValue):
        return value.memory_bytes()
    return sum(int(node.listpack_bytes()) for node in value.nodes) + ENTRY_INDEX_BYTES * len(value)


def _elements_bytes(texts: Iterable[bytes], count: int, is_table: bool) -> int:
    sizes = [_object_bytes(text) for text in islice(texts, 2 * _SAMPLES)]
    each = sum(sizes) // len(sizes) if sizes else 0
    return SMALL_OBJECT_BYTES + count * (each + (_TABLE_ENTRY_BYTES // 2 if is_table else 8))
