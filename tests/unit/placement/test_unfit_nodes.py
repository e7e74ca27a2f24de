"""The planner, with nodes that are damaged or are no members any more."""

from dataclasses import replace

import pytest

from makoredis.placement.planner import plan
from makoredis.placement.steps import Group
from tests.unit.placement.test_planner import at_rest, lost, moves, placed, started, zoned


@pytest.mark.parametrize("damaged", [1, 2, 3])
def test_a_lower_factor_does_not_keep_a_damaged_replica(damaged):
    cluster = started(zoned(3), 3, full=frozenset([damaged]))  # a damaged node reports like a full one
    after = at_rest(placed(cluster, replication_factor=1))
    assert not any(damaged in after.wanted(shard) for shard in after.shards)


def test_no_move_is_rolled_back_to_a_former_member():
    cluster = lost(started(zoned(3), 1), 3)
    outdated = Group(frozenset([1, 2, 9]))
    assert not moves(plan(replace(cluster, groups=cluster.groups | {1: outdated})))
