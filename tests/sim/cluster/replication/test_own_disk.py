"""A majority can commit a write that this node's disk lacks."""

from random import Random

import pytest

from makoredis.consensus.core import CoreConfig
from makoredis.consensus.messages import AppendRequest
from makoredis.consensus.raft import Raft
from makoredis.consensus.types import Configuration, Entry, EntryKind, HardState
from tests.sim.cluster.world import MS, World


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("leads", [True, False])
def test_waitaof_waits_for_the_local_disk(leads, shards):
    world = World(shards=shards)
    process = world.member(leads=leads)
    process.node.disk.is_quick, process.disk_us = False, (200 * MS, 200 * MS)
    assert world.ask(process.id, "SET k 1", "WAITAOF 1 0 20")[0] == 0
    assert world.ask(process.id, "SET k the-last-value", "WAITAOF 1 0 0")[0] == 1
    assert any(b"the-last-value" in row for _, row in process.rows.scan(b"l", b"m"))


def test_waitaof_waits_for_no_shard_that_is_down():
    world = World(size=5, shards=3, replication_factor=3)
    process = world.up()[0]
    lost = [node for node in process.node.shards.holders(1) if node != process.id][:2]
    for each in [each for each in world.up() if each.id in lost]:
        world.kill(each)
    world.run(5000)
    clients = [world.send(process.id, f"SET {key} 1", "WAITAOF 1 0 0") for key in "abcdefgh"]
    world.run(1000)
    acknowledged = [client.replies for client in clients if client.replies.startswith(b"+OK")]
    assert 0 < len(acknowledged) < len(clients) and all(b"*2\r\n:1" in each for each in acknowledged)


def test_the_late_write_of_a_replaced_entry_does_not_count():
    core = Raft(CoreConfig(1, Configuration(voters=(1, 2, 3))), Random(0), HardState(), [])
    written = []
    for leader, term, entry_term in ((2, 1, 1), (3, 2, 2), (2, 3, 1)):  # the third write restores the first entry
        core.step(leader, AppendRequest(term, 0, 0, 0, [Entry(entry_term, 1, EntryKind.NORMAL, b"")]))
        written.append(core.take_ready())
    for ready in written:
        assert core.status().persisted_index == 0
        core.persisted(1, ready.entries[-1].term, ready.cut_count)
    assert core.status().persisted_index == 1
