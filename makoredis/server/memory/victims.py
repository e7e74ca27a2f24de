"""Where keys are evicted from: what this node may delete without asking anybody (`eviction` says when and how much)."""

from collections import deque
from math import ceil
from random import Random
from time import perf_counter

from makoredis.base.ids import ShardId
from makoredis.data import events
from makoredis.data.effects import Delete, MoveValue, PutValue, SetString
from makoredis.data.effects.base import PutBack
from makoredis.data.eviction import Chooser, Policy, footprint, has_evictable
from makoredis.data.keyspace import Cold, Content, Database, Keyspace
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.follower import Local
from makoredis.txn.state.replica import Replica

LOCKED_MAX = 8
"""So often in a row a key may be chosen that is locked; then what is left has to wait."""
KEYS_BETWEEN_LOOKS = 8
"""Keys evicted between two looks at the clock."""
RECENT_MAX = 4096
"""So many evictions are remembered. A follower that lags further is not listened to."""
KEY_TABLES_BYTES = 200
"""What a key takes in its slot and in the record of last uses. A deadline takes as much again."""
SAMPLE_KEYS = 64


class Victims:
    """The keys of one shard that is led here. What a transaction has locked may not go."""

    def __init__(self, participant: Participant) -> None:
        self.participant = participant
        self._chooser = Chooser(participant.space, participant.rng)
        self._recent: deque[tuple[int, int, int]] = deque(maxlen=RECENT_MAX)
        """Of each eviction: its timestamp, and its bytes in memory and on the disk."""

    def still_wanted(self, size: int, ts: int, *, is_for_disk: bool) -> int:
        """What is left of the bytes that a follower wanted freed when it had the shard up to a timestamp."""
        for at, freed, stored in reversed(self._recent):
            if at <= ts:
                return size
            size -= stored if is_for_disk else freed
        return size if len(self._recent) < RECENT_MAX else 0

    def evict(
        self, policy: Policy, samples: int, now_ms: int, wanted_bytes: float, until: float, *, is_for_disk: bool
    ) -> tuple[int, int, int]:
        """Deletes keys in one transaction, in the policy's order. Returns how many, their memory and their disk space.

        Args:
            until: the time by `perf_counter` after which no more go.
        """
        in_place = self.participant.in_place
        access = in_place.access
        access.now_ms, access.is_replica = now_ms, False
        numbers = access.space.numbers()
        names: list[Name] = []
        freed = stored = 0
        while (stored if is_for_disk else freed) < wanted_bytes and (name := self._choose(policy, samples, now_ms)):
            id, key = name
            database = access.space.by_id[id]
            value = database.stored(key)
            assert value is not None
            size = _key_bytes(database, key, value)
            freed, stored = freed + size, stored + size + (value.size if isinstance(value, Cold) else 0)
            access.select(numbers[id])
            access.apply(Delete(id, key))
            access.notify(events.EVICTED, b"evicted", key)
            database.forget_use(key)
            names.append(name)
            if len(names) % KEYS_BETWEEN_LOOKS == 0 and perf_counter() > until:
                break
        if names:
            in_place.commit(names)
            self._recent.append((self.participant.clock.last, freed, stored))
        return len(names), freed, stored

    def _choose(self, policy: Policy, samples: int, now_ms: int) -> Name | None:
        """The next key; None if there is none that may go now."""
        for _ in range(LOCKED_MAX):
            name = self._chooser.choose(policy, samples, now_ms)
            if name is None or self.participant.in_place.is_free([name], is_exclusive=True):
                return name
        return None


def evictable_count(space: Keyspace, policy: Policy, rng: Random) -> int:
    """About how many keys a policy lets go; 0 if there are only records of MAKO ONCE."""
    databases = [each for each in space.by_id if each.size and has_evictable(policy, each, rng)]
    return sum(len(each.expires) if policy.only_volatile else each.size for each in databases)


def mean_key_bytes(space: Keyspace, rng: Random, *, is_for_disk: bool) -> int:
    """About what evicting one key frees. At least 1."""
    size = sampled_bytes(space, rng) + (sum(each.cold_bytes for each in space.by_id) if is_for_disk else 0)
    return max(1, size // max(1, sum(each.size for each in space.by_id)))


def shares_of(missing: int, keys: dict[ShardId, tuple[int, int]], rng: Random) -> dict[ShardId, int]:
    """Divides bytes among shards, so that each loses the same part of its data.

    A share below one key is rounded at random to one key or none. The largest shard always gets its share.

    Args:
        keys: the count and the mean bytes of each shard's evictable keys.
    """
    sizes = {shard: count * mean for shard, (count, mean) in keys.items()}
    total, largest = sum(sizes.values()), max(sizes.values(), default=0)
    shares: dict[ShardId, int] = {}
    for shard, size in sizes.items():
        share, mean = missing * size / total, keys[shard][1]
        if share >= mean or size == largest:
            shares[shard] = ceil(share)
        elif rng.random() < share / mean:
            shares[shard] = mean
    return shares


def _key_bytes(database: Database, key: bytes, value: Content) -> int:
    return footprint(key, value) + KEY_TABLES_BYTES * (2 if key in database.expires else 1)


def sampled_bytes(space: Keyspace, rng: Random) -> int:
    """About what deleting all keys would free, without their indexes. A sample may miss a few large values."""
    size = 0
    for database in space.by_id:
        found = [(key, database.stored(key)) for key in database.sample(rng, SAMPLE_KEYS)]
        sizes = [_key_bytes(database, key, value) for key, value in found if value is not None]
        size += sum(sizes) * database.size // max(1, len(sizes))
    return size


def replaced_bytes(local: Local) -> int:
    """About how much memory a shard's deleted and overwritten values take until the node's snapshot has passed them.

    A leader keeps them to roll back to. A follower has not applied the changes yet.
    """
    if isinstance(local, Participant):
        items = local.pending.items
        moves = (each for item in items for each in item.record.effects if isinstance(each, MoveValue))
        moved = {(move.source_db, move.source) for move in moves}  # their values live on
        undos = (undo for item in items for undo in item.undo if isinstance(undo, PutBack))
        return sum(footprint(undo.key, undo.value) for undo in undos if (undo.db, undo.key) not in moved)
    assert isinstance(local, Replica)
    effects = (effect for transaction in local.undecided for effect in transaction.record.effects)
    latest: dict[tuple[int, bytes], Content | None] = {}
    size = 0
    for effect in effects:
        if isinstance(effect, MoveValue):
            latest[effect.source_db, effect.source] = None
        elif isinstance(effect, (Delete, PutValue, SetString)):
            name = (effect.db, effect.key)
            old = latest[name] if name in latest else local.space.by_id[effect.db].stored(effect.key)
            size += 0 if old is None else footprint(effect.key, old)
            latest[name] = effect.value if isinstance(effect, SetString) else None
    return size
