"""Each known fault that has no fix yet keeps a story here. With its fix, the story moves to `test_findings`."""

from types import SimpleNamespace

import pytest

from tests.swarm.connection import ask
from tests.swarm.test_findings import _stop_periodic_syncs, tell


@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="a checkpoint keeps a write that the other replicas void after a power cut, and no repair is asked for",
)
def test_with_interval_replicas_agree_if_a_checkpoint_has_a_write_that_depends_on_what_another_shard_has_lost():
    """Key `b` is in shard 1, which loses its part of a transaction. Key `a` is in shard 2, whose log survives."""
    copies = {}

    def lead(run, node, shard):
        run.insist(lambda: run.ctl(run.rng, "transfer", node.id, "--shard", shard).status == 0, "a node leads")

    def story(run, ahead, synced, unsynced):
        lead(run, unsynced, 1)
        lead(run, synced, 2)
        ask(ahead, "RPUSH a old", "RPUSH b old")
        _stop_periodic_syncs(run, [unsynced])
        run.driver.set_link(unsynced, synced, 60)  # shard 1 commits without `synced`
        assert ask(ahead, "MULTI", "RPUSH a new", "RPUSH b new", "EXEC") == [2, 2]
        run.driver.sleep(0.2)

        checkpointer = ahead.process.node.keepers.of[2].checkpointer  # one of shard 1 would lead to a repair
        count = checkpointer.count
        ahead.process.deliver(checkpointer.request)
        assert run.wait(lambda: checkpointer.count > count, 5, 0.01), "the checkpoint ends"
        for node in (ahead, synced):
            node.process.node.store.engine.sync()
        for node in (ahead, synced, unsynced):
            node.cut_power(SimpleNamespace(choice=max, randint=max))

        run.driver.set_link(unsynced, synced, 0)
        for node in (synced, unsynced):
            node.start()
        run.insist(lambda: ask(synced, "MSET {a}later 1 {b}later 1"), "both shards have new leaders")
        ahead.start()
        run.driver.sleep(5)  # a repair could begin
        run.await_health()
        for node in (ahead, synced, unsynced):
            run.insist(lambda node=node: ask(node, "READONLY", "EXISTS {a}later {b}later") == 2, "a node catches up")
            copies[node.id] = [ask(node, "READONLY", f"LRANGE {key} 0 -1") for key in "ab"]
        a, b = copies[synced.id]
        assert copies[unsynced.id] == [a, b] and a == b == copies[ahead.id][1], f"other copies differ: {copies}"

    try:
        tell("lists,nodes=3,shards=2,durability=interval,prefer_spread_leaders=False", story)
    except AssertionError as error:  # only the last line may count as the expected failure
        pytest.fail(f"the story fails for another cause: {error}")
    assert copies[1] == copies[2] == copies[3]
