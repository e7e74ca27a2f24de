"""Which key goes when memory is full: Redis's eviction policies.

Redis does not keep its keys in the order of their use; it looks at a few at random (`maxmemory-samples`), remembers the
best of those it has ever seen in a small pool, and takes the best one of these. So it is here. What is known of the
uses of keys (`makoredis.data.uses`) is the leader's own and not replicated; what is evicted is, as deletions like any
other.

Two differences: a candidate that was used since it was put into the pool is looked at anew, and `volatile-ttl` takes
the very next deadline, which is known here, instead of the nearest of a sample.

The records of MAKO ONCE are never chosen. Where samples show nothing else, there is nothing to evict.
"""

from enum import Enum
from random import Random
from typing import Final

from makoredis.data.keyspace import Content, Database, Keyspace
from makoredis.data.once import PREFIX, is_record
from makoredis.data.sampling import random_place
from makoredis.data.uses import USE_COUNT_MAX

POOL_MAX: Final = 16
"""Candidates that are remembered from one choice to the next."""
SEARCH_KEYS_MAX = 256
"""So many keys are sampled in search of one that is no record of MAKO ONCE."""


class Order(Enum):
    """What the key to go is chosen by."""

    USE = "lru"
    FREQUENCY = "lfu"
    CHANCE = "random"
    DEADLINE = "ttl"


class Policy:
    """One value of `maxmemory-policy`."""

    def __init__(self, only_volatile: bool, order: Order) -> None:
        self.only_volatile = only_volatile
        """Only keys with a deadline may go."""
        self.order = order


POLICIES: dict[str, Policy | None] = {
    "noeviction": None,
    "allkeys-lru": Policy(False, Order.USE),
    "allkeys-lfu": Policy(False, Order.FREQUENCY),
    "allkeys-random": Policy(False, Order.CHANCE),
    "volatile-lru": Policy(True, Order.USE),
    "volatile-lfu": Policy(True, Order.FREQUENCY),
    "volatile-random": Policy(True, Order.CHANCE),
    "volatile-ttl": Policy(True, Order.DEADLINE),
    "allkeys-lrm": Policy(False, Order.USE),
    "volatile-lrm": Policy(True, Order.USE),
}
"""The LRM policies choose as the LRU ones do. They differ in what counts as a use (`DataConfig.uses_are_changes`)."""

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

    def choose(self, policy: Policy, samples: int, now_ms: int) -> tuple[int, bytes] | None:
        """Database id and key of what should go first; None if nothing may go."""
        databases = [each for each in self.space.used() if _size(policy, each) > 0]
        if not databases:
            return None
        if policy.order in (Order.CHANCE, Order.DEADLINE):
            first = self._by_chance(policy, databases) if policy.order is Order.CHANCE else _by_deadline(databases)
            if first is None or not _is_record(self.space.by_id[first[0]].stored(first[1])):
                return first
        if self._pool_policy is not policy:
            self._pool_policy = policy
            self._pool.clear()
        # No sample could beat a key of which no use is known.
        if not (policy.order is Order.USE and len(self._pool) > 0 and self._pool[-1][0] == 0):
            self._sample(policy, databases, samples, now_ms)
        chosen = self._best(policy, now_ms)
        if chosen is None:
            self._sample(policy, databases, SEARCH_KEYS_MAX, now_ms)
            chosen = self._best(policy, now_ms)
        return chosen

    def _by_chance(self, policy: Policy, databases: list[Database]) -> tuple[int, bytes]:
        """Every key has the same chance, whichever database it is in."""
        position = random_place(self._rng, sum([_size(policy, each) for each in databases]))
        for database in databases:
            position -= _size(policy, database)
            if position < 0:
                break
        return database.id, _sample_of(policy, database, self._rng, 1)[0]

    def _sample(self, policy: Policy, databases: list[Database], samples: int, now_ms: int) -> None:
        """Puts a few keys of each database into the pool, of which the best stay."""
        pool = self._pool
        for database in databases:
            for key in _sample_of(policy, database, self._rng, samples):
                first, second = _rank(policy, database, key, now_ms)
                candidate, at = (first, second, database.id, key), 0
                while at < len(pool) and _is_worse(pool[at], candidate):
                    at += 1
                is_new = at == len(pool) or _is_worse(candidate, pool[at])
                if is_new and (at > 0 or len(pool) < POOL_MAX) and not _is_record(database.stored(key)):
                    pool.insert(at, candidate)
                    if len(pool) > POOL_MAX:
                        pool.pop(0)

    def _best(self, policy: Policy, now_ms: int) -> tuple[int, bytes] | None:
        """The best of the pool that is still there and was not used since; None if there is none left."""
        pool = self._pool
        while pool:
            first, second, id, key = pool.pop()
            database = self.space.by_id[id]
            value = database.stored(key)
            exists = database.deadline(key) != 0 if policy.only_volatile else value is not None
            if exists and not _is_record(value) and _rank(policy, database, key, now_ms) >= (first, second):
                return id, key
        return None


def evictable_count(space: Keyspace, policy: Policy, rng: Random) -> int:
    """About how many keys a policy lets go; 0 if samples show only records of MAKO ONCE."""
    return sum([_size(policy, each) for each in space.used() if _has_evictable(policy, each, rng)])


def _size(policy: Policy, database: Database) -> int:
    return database.deadline_count if policy.only_volatile else database.size


def _has_evictable(policy: Policy, database: Database, rng: Random) -> bool:
    if not policy.only_volatile and database.size > database.deadline_count:  # a record has a deadline
        return True
    if not database.deadline_count:
        return False
    return any(_evictable_sample(policy, database, rng, count) for count in (1, SEARCH_KEYS_MAX))


def rank_of(order: Order, database: Database, key: bytes, now_ms: int) -> int:
    """A key's last use, its count of uses, or its deadline. The lower the rank, the sooner the key goes."""
    if order is Order.FREQUENCY:
        return database.use_count(key, now_ms)
    return database.deadline(key) if order is Order.DEADLINE else database.uses.last_ms(key)


def typical_rank(space: Keyspace, policy: Policy, rng: Random, now_ms: int) -> int | None:
    """The lower quartile of a sample's ranks, if any key may go. The keys that go next are about as cold."""
    total, ranks = sum([_size(policy, each) for each in space.used()]), list[int]()
    for database in [each for each in space.used() if _size(policy, each)]:
        keys = _evictable_sample(policy, database, rng, 1 + POOL_MAX * _size(policy, database) // total)
        found = [rank_of(policy.order, database, key, now_ms) for key in keys]
        unknown = database.last_use(keys[found.index(0)], now_ms) if policy.order is Order.USE and 0 in found else 0
        ranks += [rank or unknown for rank in found]
    return sorted(ranks)[len(ranks) // 4] if ranks else None


def _sample_of(policy: Policy, database: Database, rng: Random, count: int) -> list[bytes]:
    return database.sample_volatile(rng, count) if policy.only_volatile else database.sample(rng, count)


def _evictable_sample(policy: Policy, database: Database, rng: Random, count: int) -> list[bytes]:
    return [key for key in _sample_of(policy, database, rng, count) if not _is_record(database.stored(key))]


def _is_record(content: Content | None) -> bool:
    if isinstance(content, bytes):
        return content.startswith(PREFIX) and is_record(content)  # `is_record` is not compiled
    return isinstance(content, bytearray) and is_record(content)


def _is_worse(one: _Candidate, other: _Candidate) -> bool:
    """Returns `one < other`, for which compiled code would box both."""
    if one[0] != other[0]:
        return one[0] < other[0]
    if one[1] != other[1]:
        return one[1] < other[1]
    return one[2] < other[2] if one[2] != other[2] else one[3] < other[3]


def _rank(policy: Policy, database: Database, key: bytes, now_ms: int) -> tuple[int, int]:
    """How well a key is suited to go: the less often used, the longer not used, the better."""
    if policy.order is Order.DEADLINE:
        return -database.deadline(key), 0
    used = -database.uses.last_ms(key)
    if policy.order is Order.FREQUENCY:
        return USE_COUNT_MAX - database.use_count(key, now_ms), used
    return used, 0


def _by_deadline(databases: list[Database]) -> tuple[int, bytes] | None:
    earliest = [(*first, each.id) for each in databases if (first := each.earliest_deadline()) is not None]
    if not earliest:
        return None
    _, key, id = min(earliest)
    return id, key
