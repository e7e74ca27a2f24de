"""A node's report for the metadata leader. It travels inside `Links`, so it adds no message and wakes no group."""

from collections.abc import Mapping

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.balancer.sizes import ShardSize
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import placement_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.core import Status
from makoredis.placement.model import Labels
from makoredis.placement.reports import GroupReport, NodeReport

KEYS_PER_LOOK = 300
"""Measured over all replicas of the node: a fraction of a millisecond."""


class Reporter:
    """Measures every replica, so that a new leader knows its shard's size at once."""

    def __init__(self, settings: NodeSettings, shards: Shards, keepers: Keepers) -> None:
        self.settings = settings
        self.shards = shards
        self.keepers = keepers
        self._sizes: dict[int, ShardSize] = {}
        self._copied: dict[int, dict[int, int]] = {}
        """The percentages of the last report, by shard."""
        self.lists_caught_up = False
        """Whether reports have `GroupReport.caught_up`. It changes often, and each change is a message."""

    def report(self, statuses: Mapping[ShardId, Status], *, is_full: bool) -> NodeReport:
        settings, local = self.settings, self.shards.snapshot.local
        self._sizes = {shard: self._sizes.get(shard) or ShardSize(each.space) for shard, each in local.items()}
        if placement_of(statuses[METADATA].configuration).replication_factor:
            for shard, size in self._sizes.items():
                size.space = local[shard].space
                size.advance(local[shard].version, KEYS_PER_LOOK // len(local))
        groups = [self._group(shard, status) for shard, status in statuses.items() if status.leader == settings.id]
        self._copied = {group.shard: group.percent_copied for group in groups}
        labels = settings.labels.get(settings.id, Labels())
        return NodeReport(settings.id, labels, settings.replication_factor, is_full, groups)

    def _group(self, shard: ShardId, status: Status) -> GroupReport:
        configuration, size = status.configuration, self._sizes.get(shard)
        learners = [node for node in configuration.learners if node in status.peers]
        caught_up = [node for node, peer in status.peers.items() if peer.is_live and peer.is_caught_up]
        return GroupReport(
            shard,
            status.term,
            [node for node in configuration.voters if node not in configuration.witnesses],
            [*configuration.witnesses],
            configuration.is_joint,
            0 if size is None else size.bytes,
            {node: self._percent_copied(shard, status, node) for node in learners if size is not None},
            sorted([status.node, *caught_up]) if self.lists_caught_up else [],
        )

    def _percent_copied(self, shard: ShardId, status: Status, node: NodeId) -> int:
        peer = status.peers[node]
        if peer.is_caught_up:
            return 100
        if peer.state == "snapshot":
            done, total = self.keepers.of[shard].sender.keys_sent(node), self._sizes[shard].key_count()
        else:
            done, total = peer.match_index, status.commit_index
        before = self._copied.get(shard, {}).get(node, 0)  # the log follows a snapshot
        return min(99, max(before, 100 * done // max(total, 1)))
