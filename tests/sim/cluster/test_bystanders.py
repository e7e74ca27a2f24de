"""A request waits only for the shards that it uses or has seen."""

import pytest

from tests.sim.cluster import bystanders


@pytest.mark.parametrize(("keys", "users"), [(1, 0), (100, 4)])
@pytest.mark.parametrize(("factor", "fault"), [(1, "hang"), (3, "hang"), (3, "slow")])
def test_transfers_do_not_notice_a_shard_that_they_do_not_use(factor, fault, keys, users):
    bystanders.World(1, 3, factor=factor, fault=fault, keys=keys, users=users, kinds=["block"]).run()


def test_they_share_no_group_with_a_client_that_has_used_it():
    bystanders.World(380711801, kinds=["block"]).run()


@pytest.mark.parametrize("seed", range(4))
def test_bystanders_with_any_requests(seed):
    bystanders.World(seed).run()
