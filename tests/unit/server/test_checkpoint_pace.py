"""The checkpoints of a node's shards share one part of each tick, and leave the rest to clients."""

from types import SimpleNamespace

import pytest

from makoredis.cluster.state import pace
from makoredis.cluster.state.budget import UNLIMITED
from makoredis.cluster.state.checkpointer import CAPTURE_SECONDS_PER_TICK


@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_tick_captures_equally_long_however_many_shards_take_part(server_with_shards, monkeypatch, count):
    node, clock = server_with_shards.node, SimpleNamespace(now=0.0)

    while node.keepers.is_busy() or not node.keepers.is_clean():  # a first start writes a checkpoint
        node.keepers.tick(UNLIMITED, node.disk.state, is_refusing=False)
        server_with_shards.reactor.turn(0.01)

    def monotonic():
        clock.now += CAPTURE_SECONDS_PER_TICK / 100
        return clock.now

    monkeypatch.setattr(pace, "time", SimpleNamespace(monotonic=monotonic))
    checkpointers = [node.keepers.of[shard].checkpointer for shard in list(node.shards.slots.shards)[:count]]
    for each in checkpointers:
        for number in range(10_000):
            each.state().space.by_id[0].put(b"%d" % number, b"value")
        each.state().written.lose_changed()
        each.request()
    for _ in range(3):
        began, sizes = clock.now, [each.history_bytes() for each in checkpointers]
        node.keepers.tick(UNLIMITED, node.disk.state, is_refusing=False)
        assert clock.now - began == pytest.approx(CAPTURE_SECONDS_PER_TICK, rel=0.25)
        assert all(each.history_bytes() > size for each, size in zip(checkpointers, sizes)), "none waits for another"
