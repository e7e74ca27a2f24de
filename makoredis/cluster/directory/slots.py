"""Which shard a key belongs to, as a node believes: where it sends requests.

Nothing depends on its being right. The truth is in the shards' own tables (`makoredis.data.slot_table`); a shard that
is asked for keys which it does not have says where they are, and the map learns it. It also follows the tables of the
shards' replicas on this node, and hears of the others' (`slot_gossip`). It may be told old news, and then sends a
request to a shard that sends it on.

Shards are numbered from 1, with gaps where one was removed (`shard_set`).
"""

from collections.abc import Iterable

from makoredis.base.ids import SLOT_COUNT, ShardId
from makoredis.cluster.topology.shard_set import ShardSet, first_set
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX, Run, SlotTable


class SlotMap:
    """Slots to shards."""

    def __init__(self, shard_count: int, divided_among: int = 0) -> None:
        """
        Args:
            divided_among: how many shards, from the first on, have slots in the beginning; 0: all.
        """
        self.set = first_set(shard_count, divided_among)
        self.is_changing = self.set.is_changing
        self.shards: tuple[ShardId, ...] = tuple(ShardId(number) for number in self.set.shards)
        """Those that may have keys. The map names no others."""
        self.first_table = SlotTable.divided(self.set.first)
        """How slots are divided as long as no shard says otherwise."""
        self.table = self.first_table
        self._seen: dict[ShardId, SlotTable] = {}
        self._forwarding: dict[int, SlotTable] = {}
        """The last tables of shards that are gone."""

    # -- learning

    def adopt(self, new: ShardSet) -> None:
        """The cluster has other shards now."""
        if new.first != self.set.first:  # the file of a node that joins need not be right
            self.table = self.first_table = SlotTable.divided(new.first)
            self._seen = {}
        self.set, self.is_changing = new, new.is_changing
        self.shards = tuple(ShardId(number) for number in new.shards)
        self._seen = {shard: table for shard, table in self._seen.items() if shard in new.shards}
        self._forwarding = {
            each.shard: SlotTable([run[0] for run in each.runs], [run[2] for run in each.runs])
            for each in new.tombstones
        }
        self.learn([run for run in self.table.runs() if run[2] in self._forwarding])

    def follow(self, shard: ShardId, space: Keyspace) -> None:
        """Takes note of what has changed in the table of a shard's replica here."""
        now, seen = space.slot_table, self._seen.get(shard)
        if now is None or now is seen:
            return
        if seen is None:
            self.learn(now.runs_of(shard))  # what it says of others may be long outdated
        else:
            self.learn(now.differences(seen))
        self._seen[shard] = now

    def forget(self, shard: ShardId) -> None:
        """A shard has no replica here any more."""
        self._seen.pop(shard, None)

    def learn(self, runs: Iterable[Run]) -> None:
        """Somebody says whose these are."""
        for first, last, shard in runs:
            if not 0 <= first <= last <= POSITION_MAX:
                continue
            if shard in self._forwarding:
                onward = [run for run in self._forwarding[shard].runs() if run[0] <= last and run[1] >= first]
                self.learn([(max(start, first), min(end, last), owner) for start, end, owner in onward])
            elif shard in self.shards:
                self.table = self.table.assign(first, last, shard)

    def follow_redirection(self, shard: int, runs: Iterable[Run]) -> None:
        """Takes a shard's word on where some runs went, but only for the positions that this map has at that shard.

        The shard may have older news of the others. So each position follows its own chain of moves, which ends.
        """
        for first, last, target in runs:
            self.learn([(run[0], run[1], target) for run in self.table.runs_of(shard, first, last)])

    # -- looking

    def shard_of(self, key: bytes) -> ShardId:
        return ShardId(self.table.shard_of(key))

    def sole_shard(self) -> int:
        """The shard that has all slots; 0 if they are divided."""
        return self.table.sole_shard

    def claims(self, shard: int, space: Keyspace, key: bytes) -> bool:
        """Whether a key belongs to a shard in this state of the shard."""
        return (space.slot_table or self.first_table).shard_of(key) == shard

    def slots_of(self, shard: int) -> list[tuple[int, int]]:
        """The runs of slots of a shard."""
        return [(first, last) for first, last, owner in self.table.slot_runs() if owner == shard]


def count_slots(runs: Iterable[tuple[int, int]]) -> int:
    """How many slots there are in runs of them."""
    return min(SLOT_COUNT, sum(last - first + 1 for first, last in runs))
