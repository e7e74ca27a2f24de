"""Who leads each shard, as far as a node has heard, how lately, and as of when it knows the shard's watermark."""

from collections.abc import Callable
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import Roster, ShardReplica
from makoredis.cluster.net.messages import QuiescedGroup
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.txn.watermark.messages import Watermark

QUIESCED_LOOK_SECONDS: Final = 0.01
"""How often a node that has much to do looks at shards that had fallen silent."""
ANNOUNCER_SECONDS: Final = 2.5
"""Who has announced a watermark since then leads the shard, for all that a node knows that hears of no leader."""
SILENT_SECONDS_MIN = 0.3
"""A leader that has not announced its watermark since then does not answer either, perhaps."""


class Leaders:
    """Those of all shards, seen from one node. Times are monotonic seconds."""

    def __init__(
        self,
        node: NodeId,
        replicas: dict[ShardId, ShardReplica],
        roster: Roster,
        is_connected: Callable[[NodeId], bool],
    ) -> None:
        self._roster = roster
        self.node = node
        self.replicas = replicas
        self.groups: set[ShardId] = set()
        """All that exist. Of those without a replica here, only announcements say who leads."""
        self.is_connected = is_connected
        """Whether a message to another node would leave."""
        self.heard_at: dict[int, float] = {}
        """When the leader of a shard was last heard of."""
        self.known_at: dict[int, float] = {}
        """As of when a shard's watermark is known at least."""
        self.silent_seconds = SILENT_SECONDS_MIN
        self.announce_seconds = 0.0
        """Between two announcements of a leader. It is not silent before it has left out two."""
        self.unheard: frozenset[int] = frozenset()
        """These members have sent this node no report for about two seconds (`connectivity`)."""
        self.quiesced: set[ShardId] = set()
        """Local groups that were quiesced when they were looked at last."""
        self._quiesced_at: dict[ShardId, float] = {}
        """When they were seen so last. A shard's silence counts from then, so this node's own pauses move it too."""
        self._quiesced_due = 0.0  # when they are looked at again
        self._stated: dict[int, float] = {}
        """Of remote shards that are quiesced: when their leaders stated so last."""
        self._announcers: dict[int, tuple[int, int]] = {}
        """By shard, who has announced the watermark of its latest leadership, as (leader, term)."""
        self._epochs_heard = 0
        self._now = 0.0

    # -- time

    def set_time(self, now: float) -> None:
        """A turn begins."""
        self._now = now
        if self.quiesced and now >= self._quiesced_due:
            self._quiesced_due = now + QUIESCED_LOOK_SECONDS
            for shard in tuple(self.quiesced):
                self._quiesced_at[shard] = now
                if self.replicas[shard].core.quiesced() is None:
                    self.quiesced.discard(shard)

    def tick(self, replica: ShardReplica) -> None:
        """One heartbeat has passed."""
        if replica.core.quiesced() is not None:
            self.quiesced.add(replica.shard)
        elif replica.is_leader:
            # Nobody announces to itself, and an idle shard has nothing new to say.
            self.note(replica.shard, self._now if replica.is_confirmed() else 0.0)

    def forgive_pause(self, seconds: float) -> None:
        """Takes a time in which this node has not listened off every shard's silence."""
        for shard in self.groups if seconds else ():
            heard_at = max(self.heard_at.get(shard, 0.0), self._quiesced_at.get(shard, 0.0))
            if heard_at:
                self._quiesced_at[shard] = min(self._now, heard_at + seconds)

    # -- what is heard

    def note(self, shard: int, since: float) -> None:
        """A shard's leader was heard, or is here, and its watermark is known as of then."""
        self.heard_at[shard] = self._now
        self.known_at[shard] = max(since, self.known_at.get(shard, 0.0))

    def note_alive(self, node: NodeId) -> list[ShardId]:
        """A node is heard, though nothing that it says is complete yet. Returns the shards that it leads."""
        led = [shard for shard in sorted(self.groups) if self.of(shard)[0] == node]
        self.heard_at.update(dict.fromkeys(led, self._now))
        return [shard for shard in led if shard != METADATA]

    def note_quiesced(self, shard: int, at: float) -> None:
        """A quiesced shard was known to be led at a time."""
        self.heard_at[shard] = max(at, self.heard_at.get(shard, 0.0))
        self.known_at[shard] = max(at, self.known_at.get(shard, 0.0))

    def hear(self, sender: NodeId, watermark: Watermark, since: float, *, is_quiesced: bool = False) -> None:
        """A node has announced a shard's watermark, after `since`."""
        if watermark.epoch > self._announcers.get(watermark.shard, (0, 0))[1]:
            self._announcers[watermark.shard] = (int(sender), watermark.epoch)
            self._epochs_heard += 1
        if is_quiesced and watermark.shard not in self.replicas:
            self._stated[watermark.shard] = self._now
        else:
            self._stated.pop(watermark.shard, None)
        if not self._is_quiesced(ShardId(watermark.shard)):
            self.note(watermark.shard, since)  # else statements say it (`quiescence`)

    def hear_quiesced(self, sender: NodeId, group: QuiescedGroup, since: float) -> None:
        """A node has stated, after `since`, that a group which it leads is quiesced."""
        shard = ShardId(group.shard)
        if shard not in self.replicas and self.of(shard) == (sender, group.term):
            self._stated[shard] = self._now
            self.note_quiesced(shard, since - group.age_ms / 1000)

    def rouse(self, shard: ShardId) -> bool:
        """A remote shard is about to be used. Returns whether it was last heard quiesced, and counts it as awake."""
        if shard not in self._stated:
            return False
        del self._stated[shard]
        self._quiesced_at[shard] = self._now
        return True

    def _is_quiesced(self, shard: ShardId) -> bool:
        replica = self.replicas.get(shard)
        if replica is not None:
            return replica.core.quiesced() is not None
        stated = self._stated.get(shard)
        return stated is not None and self._now - stated < ANNOUNCER_SECONDS

    # -- what is known

    def of(self, shard: ShardId) -> tuple[int, int]:
        """Who leads a shard (0: unknown), and its term.

        A node that has no replica, or one that lags, knows it from the leader's announcements.
        """
        replica = self.replicas.get(shard)
        announced = self._announcers.get(shard) or (0, 0)
        if replica is None:
            is_recent = self._now - self.heard_at.get(shard, 0.0) < ANNOUNCER_SECONDS
            is_there = shard in self.groups and (is_recent or self.is_connected(NodeId(announced[0])))
            return announced if is_there else (0, announced[1])
        if announced[1] > replica.term:
            return announced
        if replica.leader is None and self._now - self.heard_at.get(shard, 0.0) < ANNOUNCER_SECONDS:
            return announced  # a node that was removed may have stood for election once more, in a term of its own
        return replica.leader or 0, replica.term

    def is_there(self, node: int) -> bool:
        """Whether a message would reach a node."""
        return node == self.node or self.is_connected(NodeId(node))

    def reachable(self, shard: ShardId) -> tuple[int, int]:
        """The same as `of`, but the leader is 0 unless a message would reach it."""
        leader, term = self.of(shard)
        return (leader, term) if leader and self.is_there(leader) else (0, term)

    def is_audible(self, shard: ShardId) -> bool:
        """Returns whether this node would hear the response of a shard's leader.

        A prepare takes a place there, and all later places wait until this node has fixed it or has given up.
        """
        return self.of(shard)[0] not in self.unheard or self.answers(shard)

    def terms(self) -> list[int]:
        """Changes when the term of any group does."""
        return [self.of(shard)[1] for shard in sorted(self.groups) if shard != METADATA]

    def version(self) -> int:
        """Rises when a group gets another leader, or this node hears of one."""
        return self._epochs_heard + self._roster.role_changes

    def silent(self) -> frozenset[ShardId]:
        """Shards whose leaders are not likely to answer."""
        return frozenset(shard for shard in self.groups if shard != METADATA and not self.answers(shard))

    def unready(self) -> frozenset[ShardId]:
        """Returns the silent shards, and those that this node leads but does not serve yet.

        A leader on another node is silent until it serves, because only then does it announce its watermark.
        """
        led = [each for each in self.replicas.values() if each.is_leader and each.shard != METADATA]
        return self.silent().union([each.shard for each in led if not each.is_settled()])

    def answers(self, shard: ShardId) -> bool:
        """Whether a group's leader is likely to answer."""
        leader, _ = self.of(shard)
        if leader in (0, self.node):
            return leader != 0
        # Who was quiesced until now had no reason to be heard.
        heard_at = max(self.heard_at.get(shard, 0.0), self._quiesced_at.get(shard, 0.0))
        silent_seconds = max(self.silent_seconds, 3 * self.announce_seconds)
        is_heard = self._now - heard_at < silent_seconds or (shard in self._stated and self._is_quiesced(shard))
        return is_heard and self.is_connected(NodeId(leader))

    def all_known_at(self) -> float:
        """As of when all shards' watermarks are known."""
        return min(self.known_at.get(shard, 0.0) for shard in self.groups if shard != METADATA)
