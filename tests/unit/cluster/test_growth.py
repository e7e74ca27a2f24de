"""A standalone node that becomes a member while it runs."""

from unittest.mock import Mock

from makoredis.base.clock import Skew
from makoredis.base.ids import ShardId
from makoredis.cluster.changes.growth import grow
from makoredis.cluster.hosting.loader import GATHER_SECONDS
from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.consensus.types import Configuration
from makoredis.data.config import DataConfig


def test_old_and_new_replicas_follow_the_settings_of_a_member(tmp_path):
    node = open_node(tmp_path / "data", "sync", 16, DataConfig(), lambda text: None, NodeSettings(), Mock())
    try:
        grow(node, NodeSettings(listen=("127.0.0.1", 0), lease_reads=False, max_clock_offset_ms=7))
        node.resizer.hosting._replicas.create(ShardId(2), Configuration())
        groups = node.shards.groups.values()
        found = [(each.gathering.seconds, each.reads_by_quorum, each.clock_offset_us) for each in groups]
        assert found == [(GATHER_SECONDS, True, 7000)] * 3
        assert node.shards.roster.skew.ahead_us_max == Skew(7000).ahead_us_max
    finally:
        node.close(saves=False)
