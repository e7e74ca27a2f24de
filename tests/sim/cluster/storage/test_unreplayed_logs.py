"""A returning follower leaves out the replay of a log that a snapshot will replace. A wrong hint costs only time."""

from random import Random

import pytest

from makoredis.client.wire import Failed
from makoredis.cluster.checkpoints.snapshots.receiver import SnapshotReceiver
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.hosting import loader, replay
from makoredis.cluster.jobs import WAIT
from makoredis.consensus.log import Log
from makoredis.storage.log import load_hard_state
from tests.sim.cluster.recovering import recover, recovery
from tests.sim.cluster.restarts import digests_of
from tests.sim.cluster.world import World, replies
from tests.sim.marks import reaches, recording

NO_SNAPSHOT = "replay: the expected snapshot does not come"
LISTS = ["{a}list", "{b}list", "{c}list"]


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(replay, "STEP_BYTES", 600)
    monkeypatch.setattr(replay, "PATIENCE_SECONDS", 1.5)
    monkeypatch.setattr(loader, "SNAPSHOT_CHUNK_BYTES", 2000)


def lie(cluster_id, shards):
    return dict.fromkeys(range(1, 4), 1 << 40)


class Returning(World):
    """Every node has a checkpoint and a long log behind it. Each write appends its number to all lists."""

    def __init__(self, seed=1, shards=1):
        super().__init__(seed, shards=shards, log_bytes_keep=4096)
        self.count, self.acknowledged = 0, []
        self.write(1)
        self.save()
        self.write(20)
        self.run(500)

    def write(self, count, via=None):
        for _ in range(count):
            self.count += 1
            pushes = [["RPUSH", name, f"{self.count:0300}"] for name in LISTS]
            client = self.send((via or self.up()[0]).id, "MULTI", *pushes, "EXEC")
            self.run(60)
            if len(found := replies(client)) == len(pushes) + 2 and isinstance(found[-1], list):
                self.acknowledged.append(self.count)

    def save(self):
        self.run(500)
        for process in self.up():
            self.ask(process.id, "SAVE")

    def hear(self, cluster_id, shards):
        return {shard: index for each in self.up() for shard, index in each.node.transport.log_starts().items()}

    def outrun(self, late):
        late.crash()
        self.run(3000)
        self.write(20)
        self.save()
        self.write(3)

    def restart(self, process, hear):
        if process.is_up:
            process.crash()
        process.rows.lose_unsynced(self.rng)
        process.hear_log_starts = hear
        process.start()

    def check(self):
        self.run(9000)
        assert not any(each.is_unreplayed for process in self.up() for each in process.node.shards.replicas.values())
        lists = [[int(each) for each in self.ask(self.up()[0].id, f"LRANGE {name} 0 -1")] for name in LISTS]
        assert set(self.acknowledged) <= set(lists[0]), "a write is lost"
        assert len(set(lists[0])) == len(lists[0]) and lists[0] == lists[1] == lists[2]
        first, *others = [[digests_of(space) for space in copy] for copy in self.copies()]
        assert all(other == first for other in others), "the replicas differ"


@pytest.mark.parametrize("shards", [1, 3])
def test_a_log_that_a_snapshot_replaces_is_never_replayed(shards):
    world = Returning(shards=shards)
    late = world.follower()
    last_index = late.group(1).core.status().last_index
    world.outrun(late)
    with recording() as reached:
        world.restart(late, world.hear)
        for group in late.node.shards.replicas.values():
            assert group.applied_index == late.node.keepers.of[group.shard].checkpointer.saved_index
        assert late.group(1).core.status().last_index >= last_index > late.group(1).applied_index + 15
        world.write(5, via=late)
        world.check()
    assert NO_SNAPSHOT not in reached and late.node.keepers.of[1].receiver.installed_count == 1
    assert world.acknowledged[-1] == world.count


def test_a_log_that_the_leader_can_continue_is_replayed_at_the_start():
    world = Returning()
    late = world.follower()
    late.crash()
    world.write(2)
    world.restart(late, world.hear)
    assert not late.group(1).is_unreplayed and late.group(1).applied_index > 10
    world.check()


def test_all_logs_are_replayed_if_one_long_log_has_to_be():
    world = Returning(shards=3)
    late = world.follower()
    world.restart(late, lambda *_: {1: 1 << 40})
    assert not any(group.is_unreplayed for group in late.node.shards.replicas.values())


def follow_after_a_wrong_hint():
    world = Returning()
    late = world.follower()
    world.restart(late, lie)
    last_index = late.group(1).core.status().last_index
    world.write(10, via=world.leader())
    assert late.group(1).is_unreplayed and late.group(1).core.status().last_index == last_index, "its log has grown"
    world.check()
    assert late.node.keepers.of[1].receiver.installed_count == 0


@reaches(NO_SNAPSHOT)
def test_a_follower_replays_later_if_no_snapshot_comes():
    follow_after_a_wrong_hint()


def lose_the_leader_after_a_wrong_hint():
    """Only the unreplayed log has the last writes."""
    world = Returning()
    leader = world.leader()
    late, behind = [each for each in world.up() if each is not leader]
    behind.crash()
    world.write(15, via=leader)
    assert world.acknowledged[-1] == world.count
    late.crash()
    world.kill(leader)
    world.restart(behind, None)
    world.restart(late, lie)
    assert late.group(1).is_unreplayed
    world.check()
    assert world.leader() is late


@reaches(NO_SNAPSHOT)
def test_an_unreplayed_log_votes_and_leads_with_all_its_entries():
    lose_the_leader_after_a_wrong_hint()


def test_a_recovery_waits_for_the_replay():
    """Its evidence is the applied state and the log in memory, which lack the entries between them."""
    world = Returning()
    late = world.follower()
    world.restart(late, lie)
    lost = [each for each in world.up() if each is not late]
    for process in lost:
        world.kill(process)
    world.run(500)
    assert late.group(1).applied_index < late.group(1).core.state.log.base_index
    with pytest.raises(Failed, match="has not replayed"):
        recovery(world, [each.id for each in lost]).plan()
    world.run(3000)
    recover(world, [each.id for each in lost])
    world.check()


def test_nothing_is_replayed_during_a_slow_installation(monkeypatch):
    def slow(self):
        yield from free(self)
        until = self.host.now() + 2 * replay.PATIENCE_SECONDS
        while self.host.now() < until:
            yield WAIT

    world, free = Returning(), SnapshotReceiver._free_old_keys
    monkeypatch.setattr(SnapshotReceiver, "_free_old_keys", slow)
    late = world.follower()
    world.outrun(late)
    with recording() as reached:
        world.restart(late, world.hear)
        world.check()
    assert NO_SNAPSHOT not in reached and late.node.keepers.of[1].receiver.installed_count == 1


def test_an_unreplayed_replica_keeps_its_stored_commit_index(monkeypatch):
    """Otherwise its next start would hold the whole log in memory."""
    monkeypatch.setattr(replay, "PATIENCE_SECONDS", 60)
    world = Returning()
    late = world.follower()
    late.durability = "interval"
    world.restart(late, lie)
    commit = load_hard_state(late.node.store.engine, 1).commit
    world.run(3000)
    assert late.group(1).applied_index < commit <= load_hard_state(late.node.store.engine, 1).commit


@pytest.mark.parametrize("seed", range(6))
def test_power_cuts_and_any_hints_lose_nothing(seed):
    world, rng = Returning(seed, shards=1 + 2 * (seed % 2)), Random(seed)
    for _ in range(3):
        late = rng.choice(world.up())
        if rng.random() < 0.6:
            world.outrun(late)
        for process in [late, *rng.choices([late, *world.up()], k=2)]:
            world.restart(process, rng.choice([world.hear, lie]))
            world.run(rng.choice([5, 30, 100, 1510, 1530]))
            world.write(2, via=rng.choice(world.up()))
        world.run(4000)
        world.write(8)
    world.check()


# -- mutations


def test_a_vote_without_the_unreplayed_entries_is_noticed(monkeypatch):
    def forgetting(keepers, *others):
        real(keepers, *others)
        for each in keepers.checkpointers():
            if each.replica.is_unreplayed:
                state, index = each.replica.core.state, each.saved_index
                state.log = Log(index, each.replica.log.terms.term_at(index), [], index)

    real = replay.leave_out_replaced
    monkeypatch.setattr("makoredis.cluster.node.leave_out_replaced", forgetting)
    with pytest.raises(AssertionError, match="a write is lost"):
        lose_the_leader_after_a_wrong_hint()


def test_entries_that_are_applied_before_the_replay_are_noticed(monkeypatch):
    def perform(self, ready):
        real(self, ready)
        if ready.committed and self.is_unreplayed:
            self.take_committed(ready.committed)

    real = ShardReplica._perform
    monkeypatch.setattr(ShardReplica, "_perform", perform)
    with pytest.raises(AssertionError, match="a write is lost"):
        lose_the_leader_after_a_wrong_hint()


def test_new_entries_behind_an_unreplayed_log_are_noticed(monkeypatch):
    monkeypatch.setattr(ShardReplica, "_may_extend_log", lambda self, message: False)
    with pytest.raises(AssertionError, match="its log has grown"):
        follow_after_a_wrong_hint()
