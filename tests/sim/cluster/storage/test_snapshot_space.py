"""A snapshot needs room for the old state and the new one, and survives a fault at each of its steps."""

import pytest

from makoredis.cluster.checkpoints import room
from makoredis.cluster.checkpoints.snapshots import receiver as snapshot_receiver
from makoredis.cluster.checkpoints.snapshots import spool
from makoredis.cluster.hosting import loader
from makoredis.storage import log
from makoredis.storage.layout import shard_range
from tests.sim.cluster.node import FREE_BYTES
from tests.sim.cluster.storage.sized import MIB, VALUE_BYTES, SizedWorld

KEYS = 16
DATA_BYTES = KEYS * VALUE_BYTES
WORK_BYTES = MIB // 4


class InlineThread:
    def __init__(self, **_):
        self.start = self.is_alive = bool


class Returning(SizedWorld):
    """A follower with an old state and some log returns, and needs a snapshot of eight files."""

    def __init__(self, monkeypatch, durability="sync", seed=1):
        monkeypatch.setattr(loader, "SNAPSHOT_CHUNK_BYTES", MIB // 8)
        monkeypatch.setattr(spool, "FILE_BYTES", MIB // 2)
        monkeypatch.setattr(spool, "Thread", InlineThread)
        monkeypatch.setattr(log, "TRUNCATE_PIECE_ROWS", 4)
        for module in (room, snapshot_receiver):
            monkeypatch.setattr(module, "work_bytes", lambda *_: WORK_BYTES)
            monkeypatch.setattr(module, "STEP_BYTES", MIB // 8)
        super().__init__(seed, log_bytes_keep=4096)
        self.source, self.late = self.leader(), self.follower()
        self.fill(KEYS, "o")
        self.save()
        for number in range(20):
            self.ask(self.source.id, f"SET small {number}")
        self.run(1500)
        self.late.crash()
        self.run(3000)
        self.fill(KEYS, "n")
        self.save()
        self.ask(self.source.id, "SET one more")
        self.late.durability = durability
        self.late.start()

    def letters(self):
        database = self.late.node.shards.snapshot.local[1].space.by_id[0]
        return {database.get(b"key%d" % number)[:1] for number in range(KEYS)}

    def check_recovers(self):
        late = self.late
        self.until(lambda: late.group(1).applied_index == self.leader().group(1).applied_index, 60_000)
        self.run(2000)
        assert not late.spool_bytes() and late.rows.size < 1.1 * DATA_BYTES and not late.node.keepers.problems()
        assert len(list(late.rows.scan(*shard_range(b"l", 1)))) < 10
        late.crash()
        late.start()
        self.run(2000)
        assert late.digests() == self.leader().digests()


STEPS = {
    "receiving": lambda late: late.spool_bytes() > DATA_BYTES // 2,
    "received": lambda late: late.receiver().is_installing,
    "freed": lambda late: not late.node.shards.snapshot.local[1].space.key_count(),
    "building": lambda late: late.receiver().is_installing and late.spool_bytes() < DATA_BYTES // 2,
    "switching": lambda late: late.receiver().is_installing and not late.receiver()._spool.size,
    "switched": lambda late: late.receiver().installed_count,
    "cleaning": lambda late: late.receiver().installed_count and not late.checkpointer().cleaner._cuts,
}


def steps(*always):
    return [pytest.param(step, marks=() if step in always else pytest.mark.release) for step in STEPS]


def reach(world, step):
    world.until(lambda: STEPS[step](world.late))


@pytest.mark.parametrize("consumes", [True, False])
def test_twice_the_data_is_enough(monkeypatch, consumes):
    world, rewind = Returning(monkeypatch), spool.Spool.rewind
    if not consumes:
        monkeypatch.setattr(spool.Spool, "rewind", lambda self, consumes: rewind(self, consumes=False))
    world.late.free_bytes = DATA_BYTES + 6 * WORK_BYTES
    world.run(8000)
    assert world.late.receiver().installed_count == consumes
    if consumes:
        world.check_recovers()


@pytest.mark.parametrize("step", steps("building", "switching", "switched"))
@pytest.mark.parametrize("durability", [pytest.param("sync", marks=pytest.mark.release), "interval"])
def test_a_kill_or_a_power_cut_leaves_one_whole_state(monkeypatch, step, durability):
    world = Returning(monkeypatch, durability)
    late = world.late
    reach(world, step)
    monkeypatch.setattr(late.receiver()._spool, "close", bool)  # a killed process leaves its files
    late.crash()
    late.rows.lose_unsynced(world.rng)
    late.start()
    assert world.letters() in ({b"o"}, {b"n"}) and not late.spool_bytes()
    world.check_recovers()


@pytest.mark.parametrize("step", steps("receiving", "building"))
@pytest.mark.parametrize("fails_writes", [pytest.param(False, marks=pytest.mark.release), True])
def test_it_goes_on_after_a_full_disk(monkeypatch, step, fails_writes):
    world = Returning(monkeypatch)
    late = world.late
    reach(world, step)
    late.free_bytes, late.rows.is_full = 0, fails_writes
    world.run(3000)
    if step in ("receiving", "received"):
        assert "to install a snapshot" in late.node.keepers.problems()[0]
    late.free_bytes, late.rows.is_full = FREE_BYTES, False
    world.check_recovers()


def test_a_transfer_that_waits_for_space_hides_no_shortage(monkeypatch):
    world = Returning(monkeypatch)
    reach(world, "receiving")
    late, compacted = world.late, []
    monkeypatch.setattr(late.checkpointer(), "take_dead_ranges", lambda: compacted.append(True) or [])
    monkeypatch.setattr(late.node.store.space, "_free_bytes_min", MIB)
    late.free_bytes = WORK_BYTES
    world.until(lambda: late.node.full_disk.must_not_lead() and compacted, 2000)


def test_a_transfer_that_a_new_term_ends_leaves_no_file(monkeypatch):
    world = Returning(monkeypatch)
    reach(world, "receiving")
    world.late.free_bytes = 0
    world.run(100)
    world.late.free_bytes, term = 0, world.late.group(1).term
    world.source.crash()
    world.until(lambda: world.late.group(1).term > term and world.late.spool_bytes() < DATA_BYTES // 4)


def test_a_snapshot_that_the_log_overtakes_leaves_no_file(monkeypatch):
    world = Returning(monkeypatch)
    reach(world, "receiving")
    late = world.late
    world.isolate(late)
    state = late.group(1).core.state
    world.run(100)
    assert late.spool_bytes()
    monkeypatch.setattr(state.receiving, "metadata", late.group(1).core.snapshot_metadata(state.log.applied_index))
    world.run(200)
    assert not late.spool_bytes()
    world.heal()
    world.check_recovers()


def test_the_old_log_is_deleted_in_pieces(monkeypatch):
    world, counts = Returning(monkeypatch), []
    submit = world.late.node.disk.submit

    def counting(ops, token):
        counts.append(sum(key[:1] == b"l" and value is None for key, value in ops))
        submit(ops, token)

    monkeypatch.setattr(world.late.node.disk, "submit", counting)
    reach(world, "cleaning")
    assert sum(counts) >= 20 and max(counts) <= log.TRUNCATE_PIECE_ROWS
