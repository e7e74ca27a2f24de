"""Leases hold while nodes have different `election_ms` or `heartbeat_ms`, as during a rolling change of them."""

from dataclasses import replace

import pytest

from tests.sim.cluster.world import World, replies


@pytest.mark.parametrize("change", [{"election_ticks": 10}, {"tick_seconds": 0.01}], ids=str)
def test_a_leader_with_a_longer_timeout_than_its_followers_serves_no_stale_read(change, monkeypatch):
    world = World(election_ticks=60, quiesce_seconds=0.0)
    leader = world.leader()
    others = [each for each in world.up() if each is not leader]
    for process in others:
        process.crash()
        process.settings = replace(process.settings, **change)
        with monkeypatch.context() as patch:
            patch.setattr(process, "stall", lambda _: None)  # the start's wait would put the simulated clock ahead
            process.start()
        world.run(1000)
    assert world.ask(leader.id, "SET k old") == "OK" and leader.group().has_lease()
    world.isolate(leader)
    assert world.ask(others[0].id, "SET k new") == "OK"
    client = world.send(leader.id, "GET k")
    world.run(100)
    world.heal()
    world.until(lambda: client.replies)
    assert replies(client) == ["new"]
