"""A survivor that has restarted knows of the lost nodes' progress only what its other logs show."""

import pytest

from tests.sim.cluster.recovering import continue_alone, recover
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS

BOTH_WAYS = pytest.mark.parametrize("is_offline", [False, True], ids=["recover", "alone"])


def lagging_in_shard_3():
    """Node 1 gets no more of that shard's log."""
    world = SpreadWorld()
    world.node(1).group(3).step = lambda sender, message: None
    return world


def survive(world, is_offline):
    world.run(20)
    survivor = world.node(1)
    survivor.crash()
    for number in (2, 3):
        world.kill(world.node(number))
    if is_offline:
        continue_alone(survivor)
    survivor.start()
    if not is_offline:
        world.run(500)
        recover(world, [2, 3])
    world.until(world.is_led)


@BOTH_WAYS
def test_an_epoch_is_not_closed_twice(is_offline):
    world = lagging_in_shard_3()
    facts = world.node(1).node.shards.snapshot.local[2].facts
    world.transfer(world.node(2), 3)
    world.until(lambda: any(fact.shard == 3 and fact.last for fact in facts))
    survive(world, is_offline)
    assert world.ask(1, "MSET a 1 b 1 c 1") == "OK"


@BOTH_WAYS
def test_a_write_keeps_the_transaction_that_it_builds_on(is_offline):
    world = lagging_in_shard_3()
    world.slow[3, 1] = 400 * MS
    assert world.ask(2, "MULTI", "RPUSH c x y", "SET a 1", "EXEC") == [2, "OK"]
    assert world.ask(2, "LSET c 1 z") == "OK"
    survive(world, is_offline)
    assert world.ask(1, "LRANGE c 0 -1") == ["x", "z"]
    world.node(1).crash()
    world.node(1).start()
    world.until(world.is_led)
    assert world.ask(1, "LRANGE c 0 -1") == ["x", "z"]


@BOTH_WAYS
def test_mutation_a_recovery_that_ignores_the_logs_cannot_replay_them(monkeypatch, is_offline):
    monkeypatch.setattr("makoredis.cluster.changes.evidence.learn_omitted", lambda records, knowledge: None)
    with pytest.raises(AssertionError):
        test_a_write_keeps_the_transaction_that_it_builds_on(is_offline)
