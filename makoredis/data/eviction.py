"""Which key goes when memory is full: Redis's eviction policies.

Redis does not keep its keys in the order of their use; it looks at a few at random (`maxmemory-samples`), remembers the
best of those it has ever seen in a small pool, and takes the best one of these. So it is here. What is known of the
uses of keys (`makoredis.data.uses`) is the leader's own and not replicated; what is evicted is, as deletions like any
other.

Two differences: a candidate that was used since it was put into the pool is looked at anew, and `volatile-ttl` takes
the very next deadline, which is known here, instead of the nearest of a sample.

Where most keys rest, whole pages are sampled, because a use in a record's head costs a fiftieth of finding a random
key. Hashes of names decide which keys share a page, so that is still a random sample. No value is expanded.

The records of MAKO ONCE are never chosen. Where samples show nothing else, there is nothing to evict.
"""

from enum import Enum
from random import Random
from typing import Final

from mypy_extensions import i64

from makoredis.data.keyspace import Content, Database, Keyspace
from makoredis.data.once import PREFIX, is_record
from makoredis.data.resting.page import ENTRY_BYTES, HAS_DEADLINE, HEAD_BYTES, length_at, name_at
from makoredis.data.resting.records import Rested, is_pinned_at
from makoredis.data.sampling import random_place
from makoredis.data.uses import USE_COUNT_MAX, Uses, use_in_page

POOL_MAX: Final = 16
"""Candidates that are remembered from one choice to the next."""
SEARCH_KEYS_MAX = 256
"""So many keys are sampled in search of one that is no record of MAKO ONCE."""
PAGES_FROM_KEYS = 2048
"""With fewer resting keys, single keys are sampled."""
_BATCH_KEYS: Final = 256
_BATCH_PAGES: Final = 8
"""A sample of pages has at least this many keys and pages. The keys of one hash tag may all be hot."""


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


class _Coldest:
    """The least used keys of a sample of pages, with their uses. The best victim is last."""

    def __init__(self, count: int) -> None:
        self.keys: list[bytes] = []
        self.uses: list[int] = []
        self._count = count
        self._heats: list[int] = []
        self._heat_max: i64 = 1 << 62
        """A key has to be colder than this to get in."""

    def sample(self, policy: Policy, database: Database, rng: Random, now_ms: int) -> None:
        uses, counts, seen, page_count = database.uses, policy.order is Order.FREQUENCY, 0, 0
        while (seen < _BATCH_KEYS or page_count < _BATCH_PAGES) and page_count < _BATCH_KEYS:
            awake: list[bytes] = []
            page = _random_page(policy, database, rng, awake)
            start: i64 = len(page)
            for rank in range(i64(page[0])):
                start -= length_at(page, HEAD_BYTES + ENTRY_BYTES * rank)
                if is_pinned_at(page, start) or (policy.only_volatile and i64(page[start]) & HAS_DEADLINE == 0):
                    continue
                use = use_in_page(page, start)
                heat = _heat(uses, use, counts, now_ms)
                if heat < self._heat_max:
                    self._add(heat, use, name_at(page, start))
                seen += 1
            for key in awake:
                use = i64(max(0, uses.of_awake(key)))  # RESTORE takes any idle time
                heat = _heat(uses, use, counts, now_ms)
                if heat < self._heat_max:
                    self._add(heat, use, key)
            seen, page_count = seen + len(awake), page_count + 1

    def _add(self, heat: i64, use: i64, key: bytes) -> None:
        heats, at = self._heats, 0
        while at < len(heats) and i64(heats[at]) > heat:
            at += 1
        heats.insert(at, int(heat))
        self.uses.insert(at, int(use))
        self.keys.insert(at, key)
        if len(heats) > self._count:
            self._heat_max = i64(heats.pop(0))
            self.uses.pop(0)
            self.keys.pop(0)


def _heat(uses: Uses, use: i64, counts: bool, now_ms: int) -> i64:
    """Returns one number that orders uses as `_rank` does, lowest first."""
    return (i64(uses.count_in(use, now_ms)) << 48 if counts else 0) + (use >> 8)


class Chooser:
    """Chooses keys to be evicted from one keyspace. It changes nothing: whoever asks deletes the key, or is told the
    same one again."""

    def __init__(self, space: Keyspace, rng: Random) -> None:
        self.space = space
        self._rng = rng
        self._pool: list[_Candidate] = []
        self._pool_policy: Policy | None = None
        self._coldest: dict[int, _Coldest] = {}
        """By database id, what is left of the last sample of pages."""

    def choose(self, policy: Policy, samples: int, now_ms: int) -> tuple[int, bytes] | None:
        """Database id and key of what should go first; None if nothing may go."""
        databases = [each for each in self.space.used() if _size(policy, each) > 0]
        if not databases:
            return None
        if policy.order in (Order.CHANCE, Order.DEADLINE):
            first = self._by_chance(policy, databases) if policy.order is Order.CHANCE else _by_deadline(databases)
            if first is None or not _is_record(self.space.by_id[first[0]].head(first[1])):
                return first
        if self._pool_policy is not policy:
            self._pool_policy = policy
            self._pool.clear()
            self._coldest.clear()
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
        for database in databases:
            if samples < SEARCH_KEYS_MAX and _samples_pages(policy, database):
                self._sample_pages(policy, database, samples, now_ms)
                continue
            for key in _sample_of(policy, database, self._rng, samples):
                if not _is_record(database.head(key)):
                    first, second = _rank(policy, database, key, now_ms)
                    self._offer((first, second, database.id, key))

    def _sample_pages(self, policy: Policy, database: Database, samples: int, now_ms: int) -> None:
        """Offers the next of the coldest keys of some pages, and more while the pool has room."""
        coldest = self._coldest.get(database.id)
        if coldest is None or len(coldest.keys) == 0:
            coldest = self._coldest[database.id] = _Coldest(max(1, _BATCH_KEYS // (2 * samples)))
            coldest.sample(policy, database, self._rng, now_ms)
        while len(coldest.keys) > 0:
            first, second = _rank_of_use(policy, database.uses, coldest.uses.pop(), now_ms)
            self._offer((first, second, database.id, coldest.keys.pop()))
            if len(self._pool) >= POOL_MAX // 2:
                return

    def _offer(self, candidate: _Candidate) -> None:
        pool = self._pool
        at = len(pool)
        while at > 0 and _is_worse(candidate, pool[at - 1]):
            at -= 1
        if (at > 0 and _is_worse(pool[at - 1], candidate)) or (at == 0 and len(pool) < POOL_MAX):
            pool.insert(at, candidate)
            if len(pool) > POOL_MAX:
                pool.pop(0)

    def _best(self, policy: Policy, now_ms: int) -> tuple[int, bytes] | None:
        """The best of the pool that is still there and was not used since; None if there is none left."""
        pool = self._pool
        while pool:
            first, second, id, key = pool.pop()
            database = self.space.by_id[id]
            value = database.head(key)
            exists = database.deadline(key) != 0 if policy.only_volatile else value is not None
            if exists and not _is_record(value):
                now_first, now_second = _rank(policy, database, key, now_ms)
                if now_first > first or (now_first == first and now_second >= second):
                    return id, key
        return None


def evictable_count(space: Keyspace, policy: Policy, rng: Random) -> int:
    """About how many keys a policy lets go; 0 if samples show only records of MAKO ONCE."""
    return sum([_size(policy, each) for each in space.used() if _has_evictable(policy, each, rng)])


def _size(policy: Policy, database: Database) -> int:
    return database.deadline_count if policy.only_volatile else database.size


def _samples_pages(policy: Policy, database: Database) -> bool:
    resting = database.resting
    if resting is None or not (policy.order is Order.USE or policy.order is Order.FREQUENCY):
        return False
    count = resting.table.deadline_count if policy.only_volatile else resting.table.count
    return count >= PAGES_FROM_KEYS and 2 * count >= _size(policy, database)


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
    return sample_volatile(database, rng, count) if policy.only_volatile else sample(database, rng, count)


def sample(database: Database, rng: Random, count: int) -> list[bytes]:
    """Returns some different keys, at most all. Every key has the same chance, however they are spread over slots."""
    if database.size <= count:
        return database.all_keys()
    found: dict[bytes, None] = {}
    while len(found) < count:
        found[database.random_key(rng)] = None
    return list(found)


def sample_volatile(database: Database, rng: Random, count: int) -> list[bytes]:
    """Returns some keys with a deadline, at least one if there is any. One may be among them twice."""
    total, resting, found = database.deadline_count, database.resting, list[bytes]()
    if total <= count:
        return [key for key, _ in database.deadlines()]
    if resting is not None and resting.table.deadline_count > 0:
        for _ in range(count):
            if random_place(rng, total) < resting.table.deadline_count:
                found.append(resting.table.random_volatile_key(rng))
    return found + database.sample_awake_volatile(rng, count - len(found))


def _random_page(policy: Policy, database: Database, rng: Random, awake: list[bytes]) -> bytes:
    """Does what `Database.random_page` does, for the keys that a policy lets go."""
    resting = database.resting
    if resting is None or not policy.only_volatile:
        return database.random_page(rng, awake)
    page_count = resting.table.volatile_page_count()
    awake_count = database.deadline_count - resting.table.deadline_count
    awake += database.sample_awake_volatile(rng, (awake_count + random_place(rng, page_count)) // page_count)
    return resting.table.random_volatile_page(rng)


def _evictable_sample(policy: Policy, database: Database, rng: Random, count: int) -> list[bytes]:
    return [key for key in _sample_of(policy, database, rng, count) if not _is_record(database.head(key))]


def _is_record(content: Content | None) -> bool:
    if isinstance(content, Rested):
        return is_pinned_at(content.record, 0)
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
    return _rank_of_use(policy, database.uses, database.uses.of(key), now_ms)


def _rank_of_use(policy: Policy, uses: Uses, use: int, now_ms: int) -> tuple[int, int]:
    used = -uses.time_in(use)
    if policy.order is Order.FREQUENCY:
        return USE_COUNT_MAX - uses.count_in(use, now_ms), used
    return used, 0


def _by_deadline(databases: list[Database]) -> tuple[int, bytes] | None:
    earliest = [(*first, each.id) for each in databases if (first := each.earliest_deadline()) is not None]
    if not earliest:
        return None
    _, key, id = min(earliest)
    return id, key
