"""Where keys are evicted from: what this node may delete without asking anybody (`eviction` says when and how much)."""

from typing import TYPE_CHECKING, Protocol

from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, PutValue, SetString
from makoredis.data.effects.base import PutBack
from makoredis.data.eviction import Chooser, Policy, footprint
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Value
from makoredis.txn.gate import Gate
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.follower import Local
from makoredis.txn.state.replica import Replica

if TYPE_CHECKING:
    pass

LOCKED_MAX = 8
"""So often in a row a key may be chosen that is locked; then what is left has to wait."""
KEY_TABLES_BYTES = 200
"""What a key takes in its slot and in the record of last uses. A deadline takes as much again."""


class Victims(Protocol):
    """The keys of one keyspace that is led here."""

    chooser: Chooser
    access: Access

    def may_go(self, id: int, key: bytes) -> bool:
        """Whether a key of a database may be deleted now."""
        ...

    def commit(self) -> Gate | None:
        """Makes one transaction of what was deleted. Returns the gate that opens when it is final; None: it is."""
        ...


class ShardVictims:
    """Where there are several, those of one that is led here. What a transaction has locked may not go."""

    def __init__(self, participant: Participant) -> None:
        self.participant = participant
        self.access = participant.in_place.access
        self.chooser = Chooser(participant.space, participant.rng)
        self._names: list[tuple[int, bytes]] = []

    def may_go(self, id: int, key: bytes) -> bool:
        name = (id, key)
        if not self.participant.in_place.is_free([name], is_exclusive=True):
            return False
        self._names.append(name)
        return True

    def commit(self) -> Gate | None:
        names, self._names = self._names, []
        return self.participant.in_place.commit(names)


class Deletion:
    """Deletes keys of one keyspace, in the order that a policy says.

    Attributes:
        freed, count: bytes and keys.
    """

    def __init__(self, victims: Victims, policy: Policy, samples: int, now_ms: int) -> None:
        self.victims = victims
        self.policy = policy
        self.samples = samples
        self.now_ms = now_ms
        self.freed = self.count = 0
        access = victims.access
        access.now_ms, access.origin, access.is_replica = now_ms, 0, False
        self._numbers = access.space.numbers()

    def delete_one(self) -> bool:
        """Deletes the next key. False: there is none that may go now."""
        victims, access = self.victims, self.victims.access
        for _ in range(LOCKED_MAX):
            chosen = victims.chooser.choose(self.policy, self.samples, self.now_ms)
            if chosen is None:
                return False
            id, key = chosen
            if victims.may_go(id, key):
                database = access.space.by_id[id]
                value = database.get(key)
                assert value is not None
                self.freed += footprint(key, value) + KEY_TABLES_BYTES * (2 if key in database.expires else 1)
                access.select(self._numbers[id])
                access.apply(Delete(id, key))
                access.notify(events.EVICTED, b"evicted", key)
                database.forget_use(key)
                self.count += 1
                return True
        return False


def evictable_count(space: Keyspace, policy: Policy) -> int:
    """How many keys a policy lets go."""
    return sum(len(each.expires) if policy.only_volatile else each.size for each in space.by_id)


def replaced_bytes(local: Local) -> int:
    """About how much memory a shard's deleted and overwritten values take until the node's snapshot has passed them.

    A leader keeps them to roll back to. A follower has not applied the changes yet.
    """
    if isinstance(local, Participant):
        undos = (undo for item in local.pending.items if item.is_final for undo in item.undo)
        return sum(footprint(undo.key, undo.value) for undo in undos if isinstance(undo, PutBack))
    assert isinstance(local, Replica)
    effects = (effect for transaction in local.undecided for effect in transaction.record.effects)
    latest: dict[tuple[int, bytes], Value | None] = {}
    size = 0
    for effect in effects:
        if isinstance(effect, (Delete, PutValue, SetString)):
            name = (effect.db, effect.key)
            old = latest[name] if name in latest else local.space.by_id[effect.db].get(effect.key)
            size += 0 if old is None else footprint(effect.key, old)
            latest[name] = effect.value if isinstance(effect, SetString) else None
    return size
