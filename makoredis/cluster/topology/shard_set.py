"""Which shards a cluster has: a value in the metadata group's configuration, and its transitions (docs/adr/0083).

    add:     founding ─▶ serving
    remove:  serving ─▶ draining ─▶ closing ─▶ removed

* *Founding*: the shard's group is starting. It has no slots.
* *Draining*: it gives its slots away and accepts none.
* *Closing*: it is empty, and takes part in no new transaction. It still answers requests that were under way.
* *Removed*: it has no replicas. A `Tombstone` answers for it.

Every transition raises the version by one, and one change runs at a time. A number is never used twice.
"""

from collections.abc import Callable
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import Wire, changed, field, wire_decoder
from makoredis.consensus.types import Configuration
from makoredis.txn.watermark.messages import Watermark

SHARDS_MAX = 1024

METADATA: Final = ShardId(0)
"""The group without keys: members, the shard set, function libraries and index definitions."""


class Tombstone(Wire):
    """What other shards and nodes may still need of a shard that is gone. Fields are a file format."""

    shard: int
    runs: list[tuple[int, int, int]]
    """Its last slot table. Other tables may point to the shard, and this one says where to go from there."""
    watermark: Watermark | None = None
    """At or above all its transactions, with the ends of its earlier epochs. None while it is closing."""


class ShardSet(Wire):
    """Fields are a file format: a new one goes last, with a default."""

    version: int
    """0: the cluster has not recorded a set, and this one is what a node found on its disk or in its file."""
    shards: list[int]
    """Those that may have keys, ascending."""
    last: int
    """The highest number that was ever given out."""
    first: int
    """The slots were first divided among shards 1 to this."""
    founding: list[int] = field(default_factory=list)
    """New shards, until all of them are running."""
    founders: Configuration = field(default_factory=Configuration)
    """Their first members."""
    draining: int = 0
    """The shard that is draining; 0: none."""
    tombstones: list[Tombstone] = field(default_factory=list)
    placed: dict[int, list[int]] = field(default_factory=dict)
    """With a replication factor: by new shard, its first voters in place of those of `founders`."""

    @property
    def closing(self) -> int:
        """The shard that is closing; 0: none."""
        return self.tombstones[-1].shard if self.tombstones and self.tombstones[-1].watermark is None else 0

    @property
    def leaving(self) -> int:
        """The shard that is being removed; 0: none."""
        return self.draining or self.closing

    @property
    def is_changing(self) -> bool:
        return bool(self.founding or self.leaving)

    def replicated(self) -> list[ShardId]:
        """The shards that have replicas."""
        return sorted(ShardId(shard) for shard in (*self.shards, self.closing) if shard)

    def founders_of(self, shard: int) -> Configuration:
        """The first members of a shard that is founding; none of any other."""
        voters = self.placed.get(shard, self.founders.voters if shard in self.founding else ())
        witnesses = tuple(node for node in self.founders.witnesses if node in voters)
        return Configuration(voters=tuple(NodeId(node) for node in voters), witnesses=witnesses)

    def accepts_slots(self, shard: int) -> bool:
        return shard in self.shards and shard != self.draining

    def is_removed(self, shard: int) -> bool:
        return 0 < shard <= self.last and shard not in self.shards and shard != self.closing


decode_set: Callable[[bytes], ShardSet] = wire_decoder(ShardSet)


def first_set(count: int, first: int = 0, version: int = 0) -> ShardSet:
    """Shards 1 to `count`, with the slots divided among the `first` of them (0: all)."""
    return ShardSet(version, list(range(1, count + 1)), count, min(first, count) or count)


def recorded(current: ShardSet) -> ShardSet:
    """The same shards as the next version."""
    return changed(current, version=current.version + 1)


def grown(current: ShardSet, last: int, members: Configuration) -> ShardSet:
    """With new shards up to number `last`, whose groups start with the voters of `members`.

    Raises: ClientError.
    """
    _check_steady(current)
    new = list(range(current.last + 1, last + 1))
    shards = [*current.shards, *new]
    if len(shards) > SHARDS_MAX:
        raise ClientError(f"ERR a cluster has at most {SHARDS_MAX} shards")
    founders = Configuration(voters=members.voters, witnesses=members.witnesses)
    return changed(recorded(current), shards=shards, last=last, founding=new, founders=founders)


def founded(current: ShardSet) -> ShardSet:
    """Every new shard has its members in its own log."""
    return changed(recorded(current), founding=[], founders=Configuration(), placed={})


def refounded(current: ShardSet, missing: list[int], survivor: NodeId) -> ShardSet:
    """For a node that goes on alone: it founds the shards of which it has no replica yet."""
    return changed(recorded(current), founding=missing, founders=Configuration(voters=(survivor,)), placed={})


def draining(current: ShardSet, shard: int) -> ShardSet:
    """The removal of a shard begins.

    Raises: ClientError.
    """
    _check_steady(current)
    if current.shards == [shard]:
        raise ClientError(f"ERR shard {shard} is the only one and cannot be removed")
    return changed(recorded(current), draining=shard)


def closing(current: ShardSet, runs: list[tuple[int, int, int]]) -> ShardSet:
    """The draining shard is empty for good; `runs` is its slot table."""
    shards = [shard for shard in current.shards if shard != current.draining]
    tombstones = [*current.tombstones, Tombstone(current.draining, runs)]
    return changed(recorded(current), shards=shards, draining=0, tombstones=tombstones)


def closed(current: ShardSet, watermark: Watermark) -> ShardSet:
    """The global watermark has passed the last transaction of the closing shard."""
    *earlier, last = current.tombstones
    return changed(recorded(current), tombstones=[*earlier, changed(last, watermark=watermark)])


def _check_steady(current: ShardSet) -> None:
    if current.leaving:
        raise ClientError(f"TRYAGAIN shard {current.leaving} is still being removed")
    if current.founding:
        raise ClientError(f"TRYAGAIN shard {current.last} is still being added")
