"""Health names a node whose log grows because it finishes no checkpoint."""

from makoredis.cluster.checkpoints import keepers
from tests.sim.cluster.storage.sized import MIB, SizedWorld


def test_a_growing_log_is_reported_until_a_checkpoint_ends(monkeypatch):
    monkeypatch.setattr(keepers, "OVERDUE_SECONDS", 3.0)
    world = SizedWorld(log_bytes_per_checkpoint=MIB)
    stuck = world.follower()
    stuck.node.store.space.reserve("another job", stuck.free_bytes)
    monkeypatch.setattr(stuck.node.store.space, "is_low", lambda: False)
    world.fill(8)
    world.run(4000)
    assert not stuck.node.keepers.problems()
    world.fill(16)
    assert not stuck.node.keepers.problems()
    world.run(4000)
    (problem,) = [text for each in world.up() for text in each.node.keepers.problems()]
    assert problem.startswith(f"node {stuck.id} has finished no checkpoint of shard 1 for ") and "7 MB" in problem
    stuck.node.store.space.reserve("another job", 0)
    world.until(lambda: not stuck.node.keepers.problems())
    assert stuck.checkpointer().count
