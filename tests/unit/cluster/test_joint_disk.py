"""The disk as several shards' logs see it."""

from makoredis.cluster.log.batched_disk import JointDisk
from makoredis.cluster.log.log_owner import Written
from makoredis.storage.engine import Ops


class Disk:
    """Notes what it is told to do."""

    queued_bytes = 0

    def __init__(self, said: list[str], *, is_quick: bool) -> None:
        self.said = said
        self.is_quick = is_quick
        self.tokens: list[Written] = []

    def submit(self, ops: Ops, token: Written) -> None:
        self.said.append(f"submit {names(ops)}")
        self.tokens.append(token)

    def write(self, ops: Ops, token: Written) -> bool:
        if not self.is_quick:
            self.submit(ops, token)
            return False
        self.said.append(f"write {names(ops)}")
        return True


def noted(said: list[str], name: str, *, is_awaited: bool = False) -> Written:
    return Written(lambda: said.append(f"{name} is written"), is_awaited)


def names(ops: Ops) -> str:
    return " ".join(key.decode() for key, _ in ops)


def joint(said: list[str], *, is_quick: bool, is_awaited: bool = False) -> tuple[JointDisk, Disk]:
    disk = Disk(said, is_quick=is_quick)
    joint_disk = JointDisk(disk, lambda: said.append("flush"))
    for name in ("a", "b"):
        assert not joint_disk.write([(name.encode(), b"")], noted(said, name, is_awaited=is_awaited and name == "a"))
    return joint_disk, disk


def test_what_all_logs_have_to_write_is_one_write_behind_their_messages() -> None:
    said: list[str] = []
    joint_disk, _ = joint(said, is_quick=True)
    assert not said
    assert joint_disk.write_all() and not joint_disk.write_all()
    assert said == ["flush", "write a b", "a is written", "b is written"]


def test_answers_that_others_wait_for_leave_at_once() -> None:
    said: list[str] = []
    joint_disk, _ = joint(said, is_quick=True, is_awaited=True)
    assert joint_disk.write_all()
    assert said[-2:] == ["b is written", "flush"]


def test_a_slow_disk_reports_later() -> None:
    said: list[str] = []
    joint_disk, disk = joint(said, is_quick=False)
    assert not joint_disk.write_all()
    assert said == ["flush", "submit a b"]
    disk.tokens[0].written()
    assert said[2:] == ["a is written", "b is written"]


def test_what_is_submitted_stays_behind_what_was_written_before() -> None:
    """A checkpoint must not be on the disk before the entries that it is based on."""
    said: list[str] = []
    joint_disk, _ = joint(said, is_quick=True)
    joint_disk.submit([(b"checkpoint", b"")], noted(said, "checkpoint"))
    assert said == ["submit a b", "submit checkpoint"] and not joint_disk.write_all()
