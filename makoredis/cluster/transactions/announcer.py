"""Announces the watermarks of the shards that a node leads, in one message per peer (docs/adr/0101).

A watermark goes at once to the nodes that wait for it. Those are the coordinator and the other participants of a
transaction that this shard commits, and any node that has sent `Advance`. A new epoch goes at once to every node, and
so does the metadata group's watermark.

Besides, all watermarks go to all peers periodically. That moves their snapshots, makes up for lost messages, and shows
that the leader is there. The period grows with the cluster, so that a node's rate of these messages stays the same.
"""

from collections.abc import Callable

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.directory.leaders import Leaders
from makoredis.cluster.net.messages import Advance, Announced, PeerMessage
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.txn.messages import Commit
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.tracker import Knowledge

PERIOD_SECONDS_MIN = 0.1
PERIOD_SECONDS_PER_PEER = 0.02
PERIOD_SECONDS_MAX = 0.9
"""Also the period while all groups that are led here are quiesced: with each statement of `quiescence`."""


class Announcer:
    """The watermarks that one node sends and waits for."""

    def __init__(
        self,
        leaders: Leaders,
        knowledge: Knowledge,
        peers: Callable[[], list[NodeId]],
        send: Callable[[NodeId, PeerMessage], None],
    ) -> None:
        self.knowledge = knowledge
        self._leaders = leaders
        self._replicas = leaders.replicas
        self._peers = peers
        self._send = send
        self._watermarks: dict[int, Watermark] = {}
        """The last one of each group that is led here."""
        self._waiting: dict[int, dict[int, int]] = {}
        """By shard and node, the timestamp that the node waits for."""
        self._news: dict[int, dict[int, Watermark]] = {}
        """By node and shard, what leaves at the end of this turn."""
        self._wanted: dict[int, int] = {}
        """By shard, what this node asks for then."""
        self._announced_at = 0.0

    # -- the leaders' side

    def note(self, watermark: Watermark) -> None:
        """A watermark has moved."""
        shard = watermark.shard
        last, self._watermarks[shard] = self._watermarks.get(shard), watermark
        if last is None or last.epoch != watermark.epoch or shard == METADATA:
            for peer in self._peers():
                self._add_news(peer, watermark)
        waiting = self._waiting.get(shard)
        if waiting and (last is None or watermark.ts > last.ts):
            for node in waiting:
                self._add_news(node, watermark)
            self._waiting[shard] = {node: ts for node, ts in waiting.items() if ts > watermark.ts}

    def forget(self, shard: int) -> None:
        """A group is not led here any more."""
        self._watermarks.pop(shard, None)
        self._waiting.pop(shard, None)

    def asked(self, sender: NodeId, message: Advance) -> None:
        """A node, perhaps this one, waits for shards that are led here."""
        for shard, ts in message.wanted.items():
            replica = self._replicas.get(ShardId(shard))
            participant = None if replica is None else replica.participant
            if replica is not None and participant is not None and participant.is_serving:
                replica.announce()
                participant.want(ts)
                self._owe(sender, shard, ts)

    def participating(self, shard: int, commit: Commit) -> None:
        """A shard that is led here gets a commit. If it writes, its vector names each participant with `commit.ts`."""
        if (shard, commit.epoch, commit.ts) in commit.vector:
            self._owe(commit.coordinator, shard, commit.ts)
            for other, _, ts in commit.vector:
                if ts == commit.ts and other != shard:
                    self._owe(self._leaders.of(ShardId(other))[0], shard, ts)
            self.depend(commit)

    def _owe(self, node: int, shard: int, ts: int) -> None:
        if node in (0, self._leaders.node):
            return
        watermark = self._watermarks.get(shard)
        if watermark is not None and watermark.ts >= ts:
            self._add_news(node, watermark)
        else:
            waiting = self._waiting.setdefault(shard, {})
            waiting[node] = max(ts, waiting.get(node, 0))

    def _add_news(self, node: int, watermark: Watermark) -> None:
        self._news.setdefault(node, {})[watermark.shard] = watermark

    # -- the side that waits

    def depend(self, commit: Commit) -> None:
        """This node waits for a transaction. The shards of what it has seen do not know that."""
        for shard, epoch, ts in commit.vector:
            if ts < commit.ts and not self.knowledge.is_durable(shard, epoch, ts):
                self.want(shard, ts)

    def want(self, shard: int, ts: int) -> None:
        """Has a shard's watermark get to a timestamp, and sent here. `flush` has to follow."""
        self._wanted[shard] = max(ts, self._wanted.get(shard, 0))

    # -- sending

    def flush(self) -> None:
        """Sends what this turn has for each peer."""
        if self._wanted:
            self._ask()
        if self._news:
            news, self._news = self._news, {}
            for node, watermarks in news.items():
                self._send(NodeId(node), self._announcement(list(watermarks.values()), []))

    def _announcement(self, watermarks: list[Watermark], quiesced: list[int]) -> Announced:
        return Announced(watermarks, self.knowledge.heard_version, quiesced, self.knowledge.authority.shared_floor())

    def _ask(self) -> None:
        by_leader: dict[int, dict[int, int]] = {}
        for shard, ts in self._wanted.items():
            by_leader.setdefault(self._leaders.of(ShardId(shard))[0], {})[shard] = ts
        self._wanted = {}
        for leader, wanted in by_leader.items():
            if leader == self._leaders.node:
                self.asked(NodeId(leader), Advance(wanted))
            elif leader:
                self._send(NodeId(leader), Advance(wanted))

    def tick(self, now: float) -> None:
        """Announces everything to everybody, if that is due."""
        peers = self._peers()
        period = min(PERIOD_SECONDS_MAX, max(PERIOD_SECONDS_MIN, PERIOD_SECONDS_PER_PEER * len(peers)))
        self._leaders.announce_seconds = period
        for shard in [each for each in self._watermarks if not self._replicas[ShardId(each)].is_leader]:
            self.forget(shard)
        quiesced = [each for each in self._watermarks if self._replicas[ShardId(each)].core.quiesced() is not None]
        if len(quiesced) == len(self._watermarks):
            period = PERIOD_SECONDS_MAX
        if now - self._announced_at < period:
            return
        # Its receivers take an announcement for the present state, so a leader that may be deposed makes none.
        current = [
            watermark
            for shard, watermark in self._watermarks.items()
            if shard in quiesced or self._replicas[ShardId(shard)].is_confirmed()
        ]
        if current:
            self._announced_at = now
            message = self._announcement(current, quiesced)
            for peer in peers:
                self._send(peer, message)
