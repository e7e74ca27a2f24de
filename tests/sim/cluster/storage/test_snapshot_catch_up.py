"""A follower that gets a snapshot catches up although the log outgrows memory, and never holds two keyspaces."""

import pytest

from makoredis.cluster.checkpoints.snapshots import SnapshotSender
from makoredis.cluster.checkpoints.snapshots import receiver as snapshot_receiver
from makoredis.cluster.hosting import loader
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.data import blocks
from makoredis.data.keyspace import Keyspace
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.world import World, replies
from tests.sim.marks import reaches

KEYS = 300


class Behind(World):
    """One follower returns, and needs a snapshot of many chunks."""

    def __init__(self, monkeypatch):
        monkeypatch.setattr(loader, "LOG_BYTES_MAX", 40_000)
        monkeypatch.setattr(loader, "SNAPSHOT_CHUNK_BYTES", 500)
        monkeypatch.setattr(blocks, "BLOCK_KEYS", 8)
        super().__init__(shards=1, log_bytes_keep=4096, log_bytes_per_checkpoint=10_000)
        self.source, self.late = self.leader(), self.follower()
        self.fill("old")
        self.late.crash()
        self.run(3000)
        self.fill("new")
        self.ask(self.source.id, "SET one more", "SAVE")
        self.sender = self.source.node.keepers.of[1].sender
        self.late.start()
        self.receiver = self.late.node.keepers.of[1].receiver
        self.until(lambda: self.sender.active_count)

    def delay_us(self, sender, to):
        return 4000 if getattr(self, "sender", None) and self.late.id in (sender, to) else 200

    def fill(self, text):
        self.ask(self.source.id, ["MSET", *(word for number in range(KEYS) for word in (f"key{number}", text * 20))])
        self.run(300)

    def space(self, process):
        return process.node.shards.snapshot.local[1].space

    def write_until(self, is_so, count_max=150):
        for _ in range(count_max):
            if is_so():
                return True
            self.ask(self.source.id, ["SET", "large", "v" * 5000], "RPUSH list element")
        return False

    def has_caught_up(self):
        is_close = self.late.group(1).applied_index >= self.source.group(1).applied_index - 5
        return is_close and self.late.node.keepers.of[1].receiver.installed_count > 0

    def check_equal(self):
        self.run(3000)
        assert digests_of(self.space(self.late)) == digests_of(self.space(self.source))


@reaches("snapshot: the log behind it is sent from the disk")
def test_one_snapshot_is_enough_under_steady_writes(monkeypatch):
    world = Behind(monkeypatch)
    assert world.write_until(world.has_caught_up)
    world.check_equal()
    assert world.receiver.installed_count == 1 and world.sender.sent_count == 1
    checkpointer = world.sender.checkpoints
    assert world.source.group(1).log.base_index == checkpointer.saved_index, "the kept log is deleted"


def test_mutation_a_leader_that_keeps_no_log_is_outrun(monkeypatch):
    monkeypatch.setattr(SnapshotSender, "_keep_log", lambda sender: None)
    world = Behind(monkeypatch)
    assert not world.write_until(world.has_caught_up, 150)


def test_health_says_when_the_disk_cannot_keep_the_log(monkeypatch):
    world = Behind(monkeypatch)
    keepers = world.source.node.keepers
    monkeypatch.setattr(type(world.source.node.store.space), "spare_bytes", lambda space: 1000)
    assert world.write_until(keepers.problems)
    assert f"has no disk space to keep the log of shard 1 while node {world.late.id}" in keepers.problems()[0]
    world.run(1)
    assert not world.sender.checkpoints.bytes_behind(0)
    world.until(lambda: not keepers.problems(), 60_000)
    world.check_equal()


def test_the_old_keys_are_freed_before_the_new_ones_are_loaded(monkeypatch):
    world, counts, put = Behind(monkeypatch), [], ShardLoader.put
    old, readers = world.space(world.late), []
    assert old.by_id[0].size == KEYS

    def counted(each, row):
        counts.append(old.by_id[0].size + world.space(world.late).by_id[0].size)
        assert not world.late.node.shards.holds(1)
        put(each, row)

    monkeypatch.setattr(ShardLoader, "put", counted)
    world.until(lambda: counts)
    readers.append(world.send(world.late.id, "READONLY", "GET key1"))
    world.until(lambda: world.receiver.installed_count)
    world.check_equal()
    assert set(counts) == {0}
    assert replies(readers[0])[1] is not None, "a reader has seen the empty replica"


@pytest.mark.parametrize("is_freed", [False, True])
def test_a_kill_or_damage_during_the_installation_leaves_the_old_state(monkeypatch, is_freed):
    world, read = Behind(monkeypatch), snapshot_receiver.read_stream
    if is_freed:
        world.until(lambda: not world.space(world.late).by_id[0].size)
        world.late.crash()
        world.late.start()
    else:
        failures = [OSError("a bad sector")]

        def failing(file):
            if failures:
                raise failures.pop()
            return read(file)

        monkeypatch.setattr(snapshot_receiver, "read_stream", failing)
        world.until(lambda: not failures)
    world.run(1)
    world.until(lambda: world.space(world.late).by_id[0].size >= KEYS)
    assert world.space(world.late).by_id[0].get(b"key1") == b"old" * 20
    world.until(world.has_caught_up, 60_000)
    world.check_equal()


def test_a_follower_without_its_keys_has_not_caught_up(monkeypatch):
    def free_slowly(receiver, free=snapshot_receiver.SnapshotReceiver._free_old_keys):
        yield from free(receiver)
        yield from [snapshot_receiver.WAIT] * 10

    monkeypatch.setattr(snapshot_receiver.SnapshotReceiver, "_free_old_keys", free_slowly)
    monkeypatch.setattr(Keyspace, "is_empty", lambda space: False)
    world = Behind(monkeypatch)
    world.until(lambda: world.late.node.catching_up.is_over)
    assert world.space(world.late).key_count() == KEYS + 1
