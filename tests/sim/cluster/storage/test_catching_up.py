"""What an emptied node says while it is filled."""

import pytest

from makoredis.cluster.checkpoints.snapshots import receiver as snapshot_receiver
from makoredis.data import blocks
from tests.sim.cluster.damage.test_identity import empty
from tests.sim.cluster.world import World

KEYS = 1500


@pytest.mark.parametrize("settings", [{}, {"shards": 2}], ids=["one shard", "two shards"])
def test_an_emptied_node_has_caught_up_when_it_has_the_keys(settings, monkeypatch):
    monkeypatch.setattr(snapshot_receiver, "REPORT_SECONDS", 0.001)
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 2)
    world = World(log_bytes_keep=4096, **settings)
    world.ask(1, ["MSET", *(word for number in range(KEYS) for word in (f"key{number}", "v" * 500))])
    for node in (1, 2, 3):
        world.ask(node, "SET one more", "SAVE")
    process = world.node(3)
    process.lines.clear()
    empty(process)
    world.until(lambda: any("caught up with" in line for line in process.lines), 40_000)
    assert sum(database.size for space in process.node.spaces() for database in space.by_id) == KEYS + 1
    percents = [int(line.split(": ")[-1].split()[0]) for line in process.lines if "1: installing the snapshot" in line]
    assert len(set(percents)) > 2 and percents == sorted(percents)
