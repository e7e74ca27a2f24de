"""A removal keeps a shard's last undamaged replica. A damaged node reports like a full one."""

import pytest

from makoredis.base.errors import ClientError
from makoredis.placement.planner import check_removal, plan
from tests.unit.placement.test_planner import moves, placed, started, zoned


@pytest.mark.parametrize("count", [2, 3])
def test_only_the_damaged_nodes_can_be_removed(count):
    cluster = started(zoned(count), 2, full=frozenset(range(2, count + 1)))
    check_removal(cluster, 2)
    with pytest.raises(ClientError, match="down or full: 2"):
        check_removal(cluster, 1)


def test_a_removal_waits_if_the_damage_is_reported_later():
    assert not moves(plan(placed(started(zoned(3), 2, full=frozenset([2, 3])), leaving=[1])))


def test_one_undamaged_replica_is_enough():
    check_removal(started(zoned(3), 2, full=frozenset([3])), 1)


@pytest.mark.parametrize("state", [{"full": frozenset([1, 2, 3])}, {"full": frozenset([2, 3]), "down": frozenset([1])}])
def test_the_last_undamaged_replica_stays_while_its_node_is_full_or_down(state):
    cluster = started(zoned(3), 2, damaged=frozenset([2, 3]), **state)
    with pytest.raises(ClientError, match="last undamaged replica"):
        check_removal(cluster, 1)
    assert not moves(plan(placed(cluster, leaving=[1])))
    assert all(1 not in move.removed for move in moves(plan(placed(cluster, replication_factor=1))))
