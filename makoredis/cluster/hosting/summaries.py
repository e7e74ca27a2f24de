"""What a node knows of the shards that it does not hold: their sizes and expired keys, for INFO, CLUSTER and WAIT.

A leader sends a shard's summary to the nodes that are not its voters, whenever it has changed and at most every
`INTERVAL_SECONDS`, less often in a large cluster. An idle shard sends nothing.
"""

from itertools import islice

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.messages import ShardSummary, Summaries
from makoredis.cluster.topology.members import awaited_voters, wanted_group
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import Configuration
from makoredis.data.keyspace import Database

INTERVAL_SECONDS = 0.5
DEADLINES_SAMPLED = 100


class ShardSummaries:
    """Those that one node sends and has received."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._heard: dict[int, ShardSummary] = {}
        self._sent: dict[NodeId, dict[int, ShardSummary]] = {}
        """On the present connection to each peer."""
        self._due = 0.0
        self.expired_count = self.expired_field_count = 0
        """How many keys and fields have expired in the shards that this node lacks, as their leaders report."""
        self._expired_before: dict[int, tuple[int, int]] = {}
        """By shard of this node, the keys and fields that had expired at the last reset."""

    def of(self, shard: ShardId) -> ShardSummary | None:
        """From the replica here, or else from the leader; None before it has been heard."""
        replica = self._own(shard)
        if replica is None:
            return self._heard.get(shard)
        space = self._shards.snapshot.local[shard].space
        counts = {number: _counts(database) for number, database in space.used_by_number()}
        members = replica.core.state.configuration
        hashes = {number: each.tally.volatile_hash_count() for number, each in space.used_by_number()}
        expired, awaits = self._expired(shard), awaited_voters(members) > 0
        return ShardSummary(
            shard, replica.term, replica.applied_index, len(members.voters), counts, *expired, hashes, awaits
        )

    def applied_index(self, shard: ShardId) -> int:
        """Returns that of the summary, without making one; 0 before it has been heard."""
        replica, summary = self._own(shard), self._heard.get(shard)
        return replica.applied_index if replica is not None else 0 if summary is None else summary.applied_index

    def awaits_voters(self) -> bool | None:
        """Returns whether some shard of a new cluster takes no write yet; None while nothing is known of any shard."""
        known: list[bool] = []
        for shard in self._shards.slots.shards:
            if (replica := self._own(ShardId(shard))) is not None:
                known.append(awaited_voters(replica.core.state.configuration) > 0)
            elif shard in self._heard:
                known.append(self._heard[shard].awaits_voters)
        return any(known) if known else None

    def _expired(self, shard: ShardId) -> tuple[int, int]:
        space, (keys, fields) = self._shards.snapshot.local[shard].space, self._expired_before.get(shard, (0, 0))
        return keys + space.expired_count, fields + space.expired_field_count

    def voters(self, shard: ShardId) -> int:
        """How many a shard has at least. A summary lags, but the placement shrinks before the shard does."""
        replica, summary = self._own(shard), self._heard.get(shard)
        if replica is not None:
            return len(replica.core.state.configuration.voters)
        return 0 if summary is None else min(summary.voters, len(wanted_group(self._shards.cluster(), shard).voters))

    def _own(self, shard: ShardId) -> ShardReplica | None:
        shards, replica = self._shards, self._shards.replicas.get(shard)
        is_voter = replica is not None and _is_voter(replica.core.state.configuration, shards.node)
        return replica if is_voter or shards.holds(shard) else None

    def tick(self, now: float) -> None:
        """Sends what has changed."""
        if now < self._due:
            return
        self._due = now + max(INTERVAL_SECONDS, 3 * self._shards.leaders.announce_seconds)
        shards, news = self._shards, dict[NodeId, list[ShardSummary]]()
        for shard, replica in shards.replicas.items():
            peers = [peer for peer in shards.peers() if not _is_voter(replica.core.state.configuration, peer)]
            if peers and replica.is_settled() and (summary := self.of(shard)) is not None:
                for peer in peers:
                    sent = self._sent.setdefault(peer, {})
                    if sent.get(shard) != summary:
                        sent[shard] = summary
                        news.setdefault(peer, []).append(summary)
        for peer, summaries in news.items():
            shards.send(peer, Summaries(summaries))

    def peer_connected(self, peer: NodeId) -> None:
        """The peer may have restarted, or missed a message."""
        self._sent.pop(peer, None)

    def hear(self, message: Summaries) -> None:
        for summary in message.shards:
            known = self._heard.get(summary.shard)
            if known is None or summary.term >= known.term:
                self._heard[summary.shard] = summary
            if known is not None and summary.term == known.term and not self._shards.holds(ShardId(summary.shard)):
                self.expired_count += max(0, summary.expired_count - known.expired_count)
                self.expired_field_count += max(0, summary.expired_field_count - known.expired_field_count)

    def reset_expired_counts(self) -> None:
        """For CONFIG RESETSTAT. The counts that other nodes are told keep growing."""
        self.expired_count = self.expired_field_count = 0
        for shard in self._shards.replicas:
            space = self._shards.snapshot.local[shard].space
            self._expired_before[shard] = self._expired(shard)
            space.expired_count = space.expired_field_count = 0


def _is_voter(configuration: Configuration, node: int) -> bool:
    """Whether a node votes and has the data."""
    return node in configuration.voters and node not in configuration.witnesses


def _counts(database: Database) -> tuple[int, int, int]:
    sample = [deadline_ms for _, deadline_ms in islice(database.deadlines(), DEADLINES_SAMPLED)]
    return database.size, database.deadline_count, sum(sample) // max(1, len(sample))
