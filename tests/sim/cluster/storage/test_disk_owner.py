"""Jobs get a share of the disk's queue, and its space step by step."""

import pytest

from makoredis.cluster.checkpoints import room
from makoredis.cluster.checkpoints.job_writes import QUEUE_BYTES_MAX, JobWrites
from makoredis.storage import disk, space
from makoredis.storage.space import DiskSpace
from tests.sim.cluster.node import FREE_BYTES
from tests.sim.cluster.storage.sized import MIB, VALUE_BYTES, SizedWorld
from tests.sim.cluster.world import replies


@pytest.fixture(autouse=True)
def small_reserves(monkeypatch):
    """Scales the work space to 3 MiB and the margin to 1, for a `disk_free_bytes_min` of 8."""
    monkeypatch.setattr(room, "work_bytes", lambda *_: 3 * MIB)
    monkeypatch.setattr(room, "STEP_BYTES", MIB // 4)
    monkeypatch.setattr(space, "MARGIN_BYTES", MIB)


def has_one_state(process, data_bytes):
    return process.rows.size < 1.1 * data_bytes


def test_small_changes_beside_large_values_need_little_space():
    world = SizedWorld(size=1, disk_free_bytes_min=8 * MIB)
    process = world.leader()
    world.fill(80)
    world.ask(1, "SET small 1")
    world.save()
    process.free_bytes = 12 * MIB
    world.ask(1, ["MSET", *(word for number in range(4000) for word in (f"counter{number}", "1"))])
    assert world.ask(1, "SAVE") == "OK" and world.ask(1, "INCR counter0") == 2


def test_a_full_checkpoint_that_does_not_fit_is_tried_once_and_refuses_no_write():
    world = SizedWorld(size=1, disk_free_bytes_min=8 * MIB)
    process = world.leader()
    world.fill(80)
    world.save()
    process.free_bytes, checkpointer = 14 * MIB, process.checkpointer()
    before = checkpointer.written_bytes
    world.request_full(process)
    for number in range(60):
        assert world.ask(1, f"SET small {number}") == "OK" and process.free_bytes > 2 * MIB
        world.run(100)
    assert "free disk space" in process.node.keepers.problems()[0] and has_one_state(process, 80 * VALUE_BYTES)
    assert 8 * MIB < checkpointer.written_bytes - before < 14 * MIB
    world.ask(1, ["DEL", *(f"key{number}" for number in range(45))])
    world.until(lambda: not process.node.keepers.is_busy() and has_one_state(process, 35 * VALUE_BYTES))
    assert not process.node.keepers.problems()


def test_a_full_checkpoint_leaves_no_rows_behind_when_another_program_takes_its_space():
    world = SizedWorld(size=1)
    process = world.leader()
    world.fill(40)
    world.save()
    world.ask(1, "SET small 1")
    world.request_full(process)
    world.until(lambda: not has_one_state(process, 40 * VALUE_BYTES))
    process.free_bytes = 0
    world.run(300)
    process.free_bytes = 2 * MIB
    world.until(lambda: has_one_state(process, 40 * VALUE_BYTES) and process.node.keepers.lacks_room())
    process.free_bytes = FREE_BYTES
    world.until(lambda: not process.node.keepers.is_busy() and not process.node.keepers.problems())


def test_full_checkpoints_of_several_shards_take_turns_on_a_disk_with_room_for_one():
    world = SizedWorld(size=1, shards=3)
    process = world.leader()
    world.fill(90)
    world.save()
    world.ask(1, ["MSET", *(word for letter in "abcdefgh" for word in (letter, "1"))])
    process.free_bytes = 14 * MIB
    world.request_full(process)
    world.until(lambda: not process.node.keepers.is_busy())


@pytest.mark.parametrize("has_loans", [True, False])
def test_a_full_checkpoint_that_barely_fits_moves_no_leader(monkeypatch, has_loans):
    if not has_loans:
        monkeypatch.setattr(DiskSpace, "lend", lambda *_: None)
    world = SizedWorld(disk_free_bytes_min=8 * MIB)
    leader = world.leader()
    world.fill(40)
    world.save()
    for process in world.up():
        process.free_bytes, process.disk_us = 14 * MIB, (40_000, 40_000)
    world.ask(leader.id, "SET small 1")
    world.request_full(*world.up())
    answers = set()
    for _ in range(400):
        if not any(each.node.keepers.is_busy() for each in world.up()):
            break
        answers.add(str(world.ask(leader.id, "SET small 2")))
    world.run(3000)
    is_calm = answers == {"OK"} and not any("asking node" in line for line in leader.lines)
    assert is_calm == has_loans
    if has_loans:
        assert all(has_one_state(each, 40 * VALUE_BYTES) for each in world.up()) and world.leader() is leader
        leader.free_bytes = 7 * MIB  # the loan has ended
        world.until(lambda: any(each.group(1).is_leader for each in world.up() if each is not leader))


def test_a_loan_keeps_the_leader_also_while_writes_are_refused():
    world = SizedWorld(disk_free_bytes_min=8 * MIB)
    leader = world.leader()
    leader.node.store.space.lend("job", 8 * MIB)
    leader.node.store.space.reserve("job", 4 * MIB)
    leader.free_bytes = 4 * MIB
    world.run(3000)
    assert "MISCONF" in str(world.ask(leader.id, "SET key 1")) and world.leader() is leader


def test_workers_see_each_others_loans(tmp_path, monkeypatch):
    monkeypatch.setattr(DiskSpace, "free_bytes", lambda space: 4 * MIB)
    first, second = (DiskSpace(tmp_path / name, free_bytes_min=8 * MIB, ballast_bytes=0) for name in ("", "worker-2"))
    assert first.is_low()
    second.lend("job", 4 * MIB)
    assert not first.is_low() and first.available_bytes() == 4 * MIB


def overwrite_behind_a_slow_disk(monkeypatch):
    """Returns the leader's longest log. Its disk writes 2 MiB in 90 ms, and the followers commit without it."""
    world = SizedWorld(log_bytes_per_checkpoint=16 * MIB)
    leader, longest = world.leader(), 0
    world.fill(16)
    world.save()
    leader.node.connectivity._hand_over = lambda *_: None
    leader.disk_us, queue = (90_000, 90_000), leader.node.disk._queue

    def begin(self=leader.node.disk):
        size = 0
        if not self._writing and not queue.empty():
            while not queue.empty() and size < disk.WRITE_BYTES_MAX:
                self._writing.append(queue.get())
                size += getattr(self._writing[-1], "size", 0)
            world.clock.after(90_000, lambda: self._finish_when_due(0))

    monkeypatch.setattr(leader.node.disk, "_begin", begin)
    for _ in range(45):
        clients = [world.send(leader.id, ["SET", f"key{number}", "w" * MIB]) for number in range(4)]
        world.until(lambda clients=clients: all(map(replies, clients)))
        longest = max(longest, leader.group(1).log_size.bytes)
    assert world.leader() is leader
    return longest


def test_a_leader_with_a_slow_disk_goes_on_checkpointing(monkeypatch):
    assert overwrite_behind_a_slow_disk(monkeypatch) < 120 * MIB


@pytest.mark.release
def test_mutation_jobs_that_yield_to_a_long_queue_starve(monkeypatch):
    monkeypatch.setattr(JobWrites, "has_room", lambda writes, *_: writes._disk.queued_bytes <= QUEUE_BYTES_MAX)
    assert overwrite_behind_a_slow_disk(monkeypatch) > 150 * MIB


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_the_queue_of_a_hung_disk_stops_growing(role):
    world = SizedWorld(log_bytes_per_checkpoint=MIB)
    hung = world.member(leads=role == "leader")
    hung.rows.delay_us = 1 << 50
    world.fill(8)
    counts = []
    for _ in range(3):
        world.run(4000)
        counts.append(hung.node.disk._submitted_count)
    assert counts[1] == counts[2]
