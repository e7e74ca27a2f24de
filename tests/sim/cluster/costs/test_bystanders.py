"""A request waits only for the shards that it uses or has seen."""

import pytest

from makoredis.server.crossshard.contention import Contention
from makoredis.txn.coordinator.coordinator import Coordinator
from tests.sim.cluster import bystanders
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies
from tests.sim.seeds import few_of


@pytest.mark.sample(3)
@pytest.mark.parametrize(("keys", "users"), [(1, 0), (100, 4)])
@pytest.mark.parametrize(("factor", "fault"), [(1, "hang"), (3, "hang"), (3, "slow")])
def test_transfers_do_not_notice_a_shard_that_they_do_not_use(factor, fault, keys, users):
    bystanders.World(1, 3, factor=factor, fault=fault, keys=keys, users=users, kinds=["block"]).run()


def test_they_share_no_group_with_a_client_that_has_used_it():
    bystanders.World(380711801, kinds=["block"]).run()


def beside_a_neighbour(seed):
    bystanders.World(seed, has_neighbour=True, users=0, fault="hang").run()


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", [10, 14])
def test_they_share_no_group_with_a_request_that_sees_its_pending_work(seed):
    beside_a_neighbour(seed)


def test_nor_when_that_work_is_seen_for_the_first_time():
    bystanders.World(134807445).run()


def test_a_transaction_whose_proposal_was_withheld_does_not_wait_at_its_place():
    bystanders.World(7724331).run()


@pytest.mark.sample(1)
@pytest.mark.parametrize(("seed", "focus"), [(1169, {"fault": "hang"}), (21, {"kinds": ["script"]})])
def test_a_wait_that_is_shared_with_a_neighbour_is_bounded(seed, focus):
    bystanders.AnySeed(seed, has_neighbour=True, users=0, **focus).run()


def follow_a_place_of_a_late_shard():
    """Shard 3 hangs while the commit of its transaction is on the way to shard 2."""
    world = SpreadWorld()
    world.slow[3, 2] = 30 * MS
    world.send(3, "MULTI", "INCR c", "INCR a", "EXEC")
    world.until(lambda: world.participant(3).pending.has_bound)
    world.node(3).pause()
    world.node(1).node.shards.coordinator.liveness.late.add(3)
    world.send(1, "MULTI", "INCR b", "INCR c", "EXEC")
    world.run(50)
    bystander = world.send(2, "MSET {b}own 1 {c}own 1")
    world.until(lambda: replies(bystander))
    assert bystander.waited_ms() < 50, "a bystander has waited"


def test_nor_does_one_that_follows_a_place_of_a_late_shard():
    follow_a_place_of_a_late_shard()


def test_a_run_behind_a_place_of_a_late_shard_is_noticed(monkeypatch):
    """run-unnamed"""

    def order(coordinator, attempt, sound=Coordinator._order):
        for proposal in attempt.proposals.values():
            proposal.origins[:] = [origin for origin in proposal.origins if coordinator._may_name(*origin)]
        sound(coordinator, attempt)

    monkeypatch.setattr(Coordinator, "_order", order)
    with pytest.raises(AssertionError, match="a bystander has waited"):
        follow_a_place_of_a_late_shard()


def share_a_group_with_a_newly_exposed_key():
    """Shard 3 hangs while its transaction is pending on a key, of which node 2 knows nothing yet."""
    world = SpreadWorld()
    world.slow.update({(one, other): 5 * MS for one in world.members for other in world.members})
    world.send(1, "MULTI", "INCR {b}shared", "INCR a", "EXEC")
    world.until(lambda: world.participant(1).pending.has_bound)
    world.node(3).pause()
    neighbour, bystander = world.send(2, "MSET {b}shared 1 c 1"), world.send(2, "MSET b 1 {c}own 1")
    world.until(lambda: replies(bystander))
    assert bystander.waited_ms() < 100, "a bystander has waited"
    assert not replies(neighbour)


def test_a_group_is_given_up_for_a_newly_exposed_key():
    share_a_group_with_a_newly_exposed_key()


def test_a_group_that_is_kept_with_an_exposed_key_is_noticed(monkeypatch):
    """keep-exposed-group"""
    monkeypatch.setattr(Contention, "is_exposed", lambda contention, group: True)
    with pytest.raises(AssertionError, match="a bystander has waited"):
        share_a_group_with_a_newly_exposed_key()


@pytest.mark.long
def test_a_shared_exposed_key_is_noticed(monkeypatch):
    monkeypatch.setattr(Contention, "is_exposed", lambda contention, group: True)
    monkeypatch.setattr(Contention, "expose", lambda contention, names, further: None)
    with pytest.raises(AssertionError, match="a bystander has waited"):
        for seed in (14, 10, *range(20, 40)):
            beside_a_neighbour(seed)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", few_of(4, 2))
def test_bystanders_with_any_requests(seed):
    bystanders.World(seed).run()


def test_clients_of_a_node_that_leads_all_shards_share_their_rounds():
    world = SpreadWorld()
    for process in world.up():
        process.node.balancer.tick = lambda now, is_full: None
    for shard in (2, 3):
        world.transfer(world.node(1), shard)
    world.run(500)
    assert all(world.leader(shard) is world.node(1) for shard in (1, 2, 3))
    clients = [world.send(1, "MSET a 1 b 1 c 1"), world.send(1, "MSET a 2 b 2")]
    world.until(lambda: all(map(replies, clients)))
    assert world.node(1).server.scheduler.committed_groups == 1
