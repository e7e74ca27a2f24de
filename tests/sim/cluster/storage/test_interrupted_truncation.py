"""A start truncates the log that a crash has left behind a checkpoint."""

import pytest

from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.server.transfer.archives import FIRST_LOOK_SECONDS
from makoredis.storage.layout import log_key
from tests.sim.cluster.world import World


@pytest.mark.parametrize("size", [1, 3])
def test_the_log_goes_without_another_checkpoint(monkeypatch, size):
    world = World(size=size)
    process = world.node(1)
    for number in range(5):
        world.ask(1, f"SET key{number} value")
    with monkeypatch.context() as patch:
        patch.setattr(ShardCheckpointer, "truncate_log", lambda checkpointer: None)
        world.ask(1, "SAVE")
        last_key = log_key(1, process.node.keepers.of[1].checkpointer.saved_index)
        process.crash()
    assert last_key in process.rows.by_key
    process.start()
    world.run(3000)
    assert last_key in process.rows.by_key, "an archiver may still come to renew a hold that was not saved"
    world.run(int(1000 * FIRST_LOOK_SECONDS))
    assert last_key not in process.rows.by_key and process.node.keepers.count() == 0
    assert world.ask(1, "DBSIZE") == 5


def test_a_file_of_unfetched_log_waits_for_a_lost_hold_too():
    world = World()
    process = world.node(1)
    file = process.node.store.directory.path / "unfetched" / "1-0-2"
    process.crash()
    file.parent.mkdir()
    file.write_bytes(b"entries")
    process.start()
    world.run(3000)
    assert file.exists()
    world.run(int(1000 * FIRST_LOOK_SECONDS))
    assert not file.exists()
