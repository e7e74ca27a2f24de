"""Deletes keys of a shard that this node leads. `eviction` and `expiry` say when and how much."""

from bisect import bisect_right
from collections import deque
from operator import itemgetter

from makoredis.base.uptime import monotonic
from makoredis.data import events, paging
from makoredis.data.effects import Delete
from makoredis.data.eviction import Chooser, Policy, rank_of
from makoredis.data.keyspace import Cold
from makoredis.data.values import List, Stream
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.participant import Participant

LOCKED_MAX = 8
"""So often in a row a key may be chosen that is locked; then what is left has to wait."""
RECENT_MAX = 4096
"""So many evictions are remembered. A follower that lags further is not listened to."""


def expire_resting(participant: Participant, number: int, count_max: int) -> int:
    """Deletes about `count_max` resting keys of a database that are past their deadline, a page at a time and in one
    transaction. Returns how many. It stops at a page with a locked one."""
    in_place, access, names = participant.in_place, participant.in_place.access, list[Name]()
    access.read_clock(participant.clock, participant.wall_us)
    access.select(number)
    access.is_replica, database = False, access.database
    while len(names) < count_max and len(keys := database.due_in_page(access.now_ms)) > 0:
        more = [(database.id, key) for key in keys]
        if not in_place.is_free(more, is_exclusive=True):
            break
        access.expire_page(keys)
        names += more
    if len(names) > 0:
        in_place.commit(names)
    return len(names)


class Victims:
    """The keys of one shard that is led here. What a transaction has locked may not go."""

    def __init__(self, participant: Participant) -> None:
        self.participant = participant
        self.counts_savings = False
        """Whether the node's count has a packed key at its packed size, so that evicting it frees only that."""
        self._chooser = Chooser(participant.space, participant.rng)
        self._recent = deque([(participant.clock.last, 0, 0)], maxlen=RECENT_MAX)
        """The timestamp of each eviction, with the total bytes freed until then in memory and on the disk."""

    def remembers(self, ts: int) -> bool:
        """Whether all evictions since a timestamp are known. Those of an earlier leader are not."""
        return ts >= self._recent[0][0]

    def freed_since(self, ts: int, *, is_for_disk: bool) -> int:
        """The bytes of the evictions that a replica at this timestamp has not applied yet."""
        recent, column = self._recent, 2 if is_for_disk else 1
        return recent[-1][column] - recent[max(0, bisect_right(recent, ts, key=itemgetter(0)) - 1)][column]

    def evict(
        self, policy: Policy, samples: int, now_ms: int, wanted: int, rank_max: int, until: float, *, is_for_disk: bool
    ) -> int:
        """Deletes keys in one transaction, in the policy's order, until `wanted` bytes are free. Returns how many.

        Args:
            rank_max: a key of a higher rank ends the eviction; 0: none does.
            until: the time by `monotonic` after which no more go.
        """
        in_place = self.participant.in_place
        access = in_place.access
        access.now_ms, access.is_replica = now_ms, False
        space, names = access.space, list[Name]()
        numbers, freed, stored = {each.id: number for number, each in space.used_by_number()}, 0, 0
        while (stored if is_for_disk else freed) < wanted and (name := self._choose(policy, samples, now_ms)):
            id, key = name
            database = space.by_id[id]
            if rank_max and rank_of(policy.order, database, key, now_ms) > rank_max:
                break
            value, (pinned, droppable) = database.head(key), database.counts()
            saved = database.saved_bytes(not space.config.drops_values)
            access.select(numbers[id])
            access.apply(Delete(id, key))
            access.notify(events.EVICTED, b"evicted", key)
            database.forget_use(key)
            names.append(name)
            left = database.counts()
            size = pinned + droppable - left[0] - left[1]
            freed += pinned - left[0] if space.config.drops_values else size
            freed -= saved - database.saved_bytes(not space.config.drops_values) if self.counts_savings else 0
            stored += size + (value.size if isinstance(value, Cold) else 0)
            stored += paging.stored_bytes(value) if isinstance(value, (List, Stream)) and value.is_paged else 0
            if monotonic() > until:
                break
        if names:
            in_place.commit(names)
            _, freed_before, stored_before = self._recent[-1]
            self._recent.append((self.participant.clock.last, freed_before + freed, stored_before + stored))
        return len(names)

    def _choose(self, policy: Policy, samples: int, now_ms: int) -> Name | None:
        """The next key; None if there is none that may go now."""
        for _ in range(LOCKED_MAX):
            name = self._chooser.choose(policy, samples, now_ms)
            if name is None or self.participant.in_place.is_free([name], is_exclusive=True):
                return name
        return None
