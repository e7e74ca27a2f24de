"""How new a node's snapshot of all shards is.

It shows what the watermarks of *all* shards cover, and that of an idle shard stands still. A node with READONLY readers
or listeners does two things about that (docs/internals/protocol.md, "Who waits is told at once"):

* It registers its `Interest` with its peers, whose leaders then hold back no entry and no commit index for it.
* When a commit waits for other shards, it asks these to follow. One such round is in flight, so rounds cover more as
  the load rises. The periodic round only makes up for lost messages.

WAIT does not wait for any snapshot, which would depend on all shards. It raises each node's *read floor*: until its
snapshot is there, a node has the leaders answer its READONLY clients.
"""

from math import inf
from typing import TYPE_CHECKING, Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.messages import Interest, ReadFloor
from makoredis.cluster.transactions.recency import Recency

if TYPE_CHECKING:
    from makoredis.cluster.transactions.shards import Shards

FOLLOW_SECONDS: Final = 0.25
"""How often idle shards are asked to follow all others while somebody looks at the snapshot."""
HURRY_SECONDS: Final = 0.02
"""The same while transactions have to make up for what it lacks."""
WATCHED_SECONDS: Final = 2.0
"""So long after a client has looked, that goes on."""
READERS_SECONDS: Final = 60.0
"""So long after a READONLY read, others are expected."""
INTEREST_SECONDS: Final = 5.0
"""How long a registration lasts. It is renewed after a third of that, so a peer that has restarted soon has it."""


class Freshness:
    """Of one node's snapshot. Times are monotonic seconds."""

    def __init__(self, shards: "Shards", interested: dict[NodeId, float]) -> None:
        self.shards = shards
        self.read_at = -inf
        """When a client last read it, or listened for what it shows."""
        self.has_readers = False
        """Whether it has to show each commit of this node's replicas, not only those that somebody listens for."""
        self._interested = interested
        self._readers_until = 0.0
        self._renew_at = 0.0
        self._floors: dict[NodeId, int] = {}
        """The read floor that each peer has confirmed."""
        self._recency = Recency()
        self._completeness = Recency()
        self._wanted_ts = 0
        self._followed_at = 0.0
        """When idle shards were last asked to follow."""

    def at(self) -> float:
        """The snapshot has everything that all shards' watermarks covered then."""
        return self._recency.at(self.shards.snapshot.ts)

    def complete_at(self) -> float:
        """The snapshot has everything that was final then. That is earlier than `at` while a watermark lags."""
        return self._completeness.at(self.shards.snapshot.ts)

    def lag_us(self, now: float) -> int:
        """The age of the oldest commit that is here and not shown; of the snapshot, if a shard's leader is silent."""
        shards, shown_ts = self.shards, self.shards.snapshot.ts
        stamps = [record.ts for local in shards.snapshot.local.values() for record in local.unsettled()]
        oldest_ts = min([ts for ts in stamps if ts > shown_ts], default=shards.wall_us)
        silent_us = int(1e6 * (now - self.at())) if self.at() and shards.leaders.silent() else 0
        return max(shards.wall_us - oldest_ts, silent_us, 0)

    def note_reader(self, now: float) -> None:
        """A READONLY client reads, or is about to."""
        self.has_readers, self._readers_until = True, now + READERS_SECONDS
        self.note_listener(now)

    def note_listener(self, now: float) -> None:
        """A client waits for what the snapshot shows."""
        self.read_at = now
        if now >= self._renew_at:
            self._renew(now)

    def _renew(self, now: float) -> None:
        self._renew_at = now + INTEREST_SECONDS / 3
        for peer in self.shards.peers():
            self.shards.send(peer, Interest(int(1000 * INTEREST_SECONDS)))

    def register(self, sender: NodeId, message: Interest) -> None:
        self._interested[sender] = self.shards.turn_began + message.milliseconds / 1000

    def raise_floors(self, ts: int) -> None:
        """Raises the read floor of this node, and asks the peers that have not confirmed it."""
        snapshot = self.shards.snapshot
        snapshot.read_floor_ts = max(snapshot.read_floor_ts, ts)
        for peer in self.shards.peers():
            if self._floors.get(peer, 0) < ts:
                self.shards.send(peer, ReadFloor(ts))

    def take_floor(self, sender: NodeId, message: ReadFloor) -> None:
        snapshot = self.shards.snapshot
        if message.is_confirmed:
            self._floors[sender] = max(self._floors.get(sender, 0), message.ts)
        else:
            snapshot.read_floor_ts = max(snapshot.read_floor_ts, message.ts)
            self.shards.send(sender, ReadFloor(message.ts, is_confirmed=True))

    def fresh_count(self, ts: int) -> float:
        """Returns how many replicas beside its leader have such a read floor, in each shard that has a leader."""
        shards, counts = self.shards, [inf]
        for shard in shards.slots.shards:
            if leader := shards.leaders.reachable(shard)[0]:
                others = shards.members_of(shard).full_replicas() - {NodeId(leader)}
                counts.append(sum(node == shards.node or self._floors.get(node, 0) >= ts for node in others))
        return min(counts)

    def tick(self, now: float) -> None:
        """One heartbeat has passed."""
        shards = self.shards
        snapshot, knowledge = shards.snapshot, shards.knowledge
        for node in [node for node, until in self._interested.items() if until <= now]:
            del self._interested[node]
        self.has_readers = now < self._readers_until
        if self.has_readers and now >= self._renew_at:
            self._renew(now)
        earliest = now - max(FOLLOW_SECONDS, shards.leaders.announce_seconds)
        is_watched = now - self.read_at < WATCHED_SECONDS or knowledge.global_ts < self._wanted_ts
        if self._followed_at <= earliest and is_watched:
            self._have_followed(now, knowledge.highest_ts)
        known_at = shards.leaders.all_known_at()
        self._recency.hear(knowledge.global_ts, known_at, snapshot.ts)
        self._completeness.hear(max(knowledge.global_ts, knowledge.highest_ts), known_at, snapshot.ts)

    def hurry(self, now: float) -> None:
        """A transaction had much to make up for."""
        if now - self._followed_at >= HURRY_SECONDS:
            self._have_followed(now, self.shards.knowledge.highest_ts)

    def keep_up(self, ts: int) -> bool:
        """A client waits for the snapshot to get to a timestamp. Returns whether shards were asked to follow."""
        global_ts = self.shards.knowledge.global_ts
        if ts <= global_ts or global_ts < self._wanted_ts:
            return False
        self._have_followed(self.shards.turn_began, ts)
        return True

    def _have_followed(self, now: float, ts: int) -> None:
        self._followed_at, self._wanted_ts = now, max(ts, self._wanted_ts)
        self.want(self._wanted_ts)

    def want(self, ts: int) -> None:
        """Has the watermarks of all shards get to a timestamp, however idle they are."""
        shards = self.shards
        for shard in shards.knowledge.shards:
            if shards.knowledge.watermarks.get(shard, (0, 0))[1] < ts:
                shards.wake(ShardId(shard))
                shards.announcer.want(shard, ts)
        shards.announcer.flush()
