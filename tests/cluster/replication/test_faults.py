"""Real nodes under faults, with what clients were told held against what every replica has."""

import contextlib
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator
from itertools import cycle, islice
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.shards_chaos import check_end, check_history, has_done_enough, start_clients
from tests.cluster.shards_workload import Workload, close_ring, open_accounts
from tests.cluster.threads import Threads
from tools.chaos import failover


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, proxied=True).start() as running:
        yield running


def test_a_leader_that_is_cut_off_shows_nothing_old_and_acknowledges_nothing(cluster: Cluster) -> None:
    leader = cluster.leader()
    survivor = cluster.followers()[0]
    leader.client().set("x", "before")
    cluster.cut(leader)
    answers: list[Any] = []
    thread = threading.Thread(target=lambda: answers.append(leader.client().get("x")))
    survivor.client().set("x", "after")
    thread.start()
    time.sleep(1)
    assert answers == []
    cluster.heal()
    thread.join(40)
    assert answers == [b"after"]


@pytest.mark.parametrize("stops", [3, pytest.param(100, marks=pytest.mark.long)])
def test_a_rolling_restart_fails_no_command_of_a_client_that_reconnects(cluster: Cluster, stops: int) -> None:
    open_accounts(cluster)
    close_ring(cluster)
    with Workload(cluster, 1) as work:
        start_clients(work, per_node=1)
        for node in islice(cycle(cluster.nodes), stops):
            assert node.stop() == 0, node.output()
            cluster.start(node)
            goal = work.done.get("append", 0) + 30
            wait_for(lambda goal=goal: work.done.get("append", 0) > goal, "the clients go on")
        wait_for(lambda: has_done_enough(work), "each kind of client has worked")
    assert all(error.startswith(("connection", "STALE")) for error in work.errors)  # only READONLY clients get STALE
    check_end(cluster, work)
    check_history(work)


def test_no_write_through_any_node_vanishes(cluster: Cluster) -> None:
    """Writes go to each node in turn; a leader that dropped proposals of others would lose two of three."""
    acknowledged: dict[bytes, bytes] = {}
    for number in range(600):
        if number == 300:
            leader = cluster.leader()
            leader.kill()
            cluster.start(leader)
        node = cluster.nodes[number % 3]
        key, value = b"key:%d" % number, b"%d" % number
        try:
            node.client().set(key, value)
        except redis.ConnectionError:
            continue
        acknowledged[key] = value
    assert len(acknowledged) > 590
    keys = list(acknowledged)
    cluster.wait_until_shown(lambda client: dict(zip(keys, client.mget(keys))), acknowledged)


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system")
def test_a_full_disk_moves_the_leadership_and_nothing_fails_for_long(tmp_path: Path) -> None:
    """The disk of one node fills up while it leads, and is emptied again."""
    small = tmp_path / "n1"
    small.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=420m", "tmpfs", str(small)], check=True)
    try:
        with Cluster(tmp_path).start() as cluster:
            while (leader := cluster.leader()) is not cluster[1]:
                leader.kill()
                cluster.leader()
                cluster.start(leader)
            (small / "fill").write_bytes(bytes(280 << 20))
            wait_for(lambda: cluster.leader() is not cluster[1], "another node leads")
            for number in range(100):
                wait_for(lambda n=number: cluster[1].client().set(f"key:{n}", n), "the write is taken")  # type: ignore[misc]
            (small / "fill").unlink()
            cluster.wait_until_shown(lambda client: client.dbsize(), 100)
    finally:
        subprocess.run(["umount", "-l", str(small)], check=True)


_WRITES = (
    ("SET", "key", "other"),
    ("MSET", "a", "1", "b", "2", "c", "3", "key", "other"),
    ("RENAME", "key", "other"),
    ("EVAL", "return redis.call('MSET', KEYS[1], 1, KEYS[2], 2)", "2", "a", "key"),
    ("FLUSHALL",),
)


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small file system")
def test_transactions_over_several_shards_while_disks_fill_up(tmp_path: Path) -> None:
    """First one disk, then all of them, then none has too little space. Each client writes three keys at once: all are
    kept or none, and what was acknowledged last is there in the end."""
    names = ("n1", "n2", "n3")
    for name in names:
        (tmp_path / name).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=96m", "tmpfs", str(tmp_path / name)], check=True)
    try:
        limits = {"disk_free_bytes_min": 8 << 20, "disk_ballast_bytes": 0}
        with Cluster(tmp_path, shards=3, **limits).start() as cluster:
            with ThreeKeys(cluster) as writers:
                writers.wait_for_more(50)
                fill(tmp_path / "n2" / "fill", leaving=6 << 20)
                wait_for(lambda: "refuses writes" in cluster[2].output(), "n2 says it")
                writers.wait_for_more(50)
                for name in ("n1", "n3"):
                    fill(tmp_path / name / "fill", leaving=6 << 20)
                for node in cluster.nodes:
                    wait_for(lambda node=node: "refuses writes" in node.output(), f"{node} says it")  # type: ignore[misc]
                for node in cluster.nodes:
                    with pytest.raises(redis.ResponseError, match="MISCONF"):
                        node.client().mset({"x": 1, "y": 1, "z": 1})
                    assert node.client().mget("x", "y", "z") == [None] * 3
                for name in names:
                    (tmp_path / name / "fill").unlink()
                writers.wait_for_more(50)
            for number, (last, attempted) in enumerate(zip(writers.acknowledged, writers.attempted)):
                values = cluster[3].client().mget(writers.keys(number))
                assert len(set(values)) == 1 and last <= int(values[0]) <= attempted
            assert all(node.process and node.process.poll() is None for node in cluster.nodes)
    finally:
        for name in names:
            subprocess.run(["umount", "-l", str(tmp_path / name)], check=True)


class ThreeKeys(Threads):
    """A client of each node that writes ever larger numbers, each to three keys at once."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.acknowledged = [0] * len(cluster.nodes)
        self.attempted = [0] * len(cluster.nodes)
        for at, node in enumerate(cluster.nodes):
            self.run(self._write, at, node)

    @staticmethod
    def keys(number: int) -> list[str]:
        return [f"{name}:{number}" for name in "abc"]

    def _write(self, at: int, node: Node) -> None:
        client = node.client()
        while not self.is_over.is_set():
            self.attempted[at] += 1
            try:
                client.mset(dict.fromkeys(self.keys(at), self.attempted[at]))
            except redis.ResponseError as error:
                assert "MISCONF" in str(error)
                time.sleep(0.01)
            else:
                self.acknowledged[at] = self.attempted[at]

    def wait_for_more(self, count: int) -> None:
        """Of each client."""
        goals = [last + count for last in self.attempted]
        wait_for(lambda: all(map(int.__ge__, self.acknowledged, goals)), f"{count} more writes are acknowledged")


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
@pytest.mark.parametrize("shards", [1, 3])
def test_all_disks_full_refuse_writes_and_answer_reads(tmp_path: Path, shards: int) -> None:
    """Nobody can take over: the leaders stay, say so once, and go on when there is space."""
    names = ("n1", "n2", "n3")
    limits = {"disk_free_bytes_min": 8 << 20, "disk_ballast_bytes": 0}
    for name in names:
        (tmp_path / name).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", str(tmp_path / name)], check=True)
    try:
        with Cluster(tmp_path, shards=shards, **limits).start() as cluster:
            cluster[1].client().set("key", "value")
            for name in names:
                fill(tmp_path / name / "fill")
            for node in cluster.nodes:
                wait_for(lambda node=node: "refuses writes" in node.output(), f"{node} says it")  # type: ignore[misc]
            for node in cluster.nodes * 5:
                client = node.client()
                for write in _WRITES:
                    with pytest.raises(redis.ResponseError, match="MISCONF"):
                        client.execute_command(*write)
                assert client.get("key") == b"value" and client.mget("a", "b", "key") == [None, None, b"value"]
            assert all(node.output().count("asking node") <= 6 * (1 + shards) for node in cluster.nodes)
            for name in names:
                (tmp_path / name / "fill").unlink()
            wait_for(lambda: cluster[2].client().set("key", "last"), "writes are taken again")
            cluster.wait_until_shown(lambda client: client.get("key"), b"last")
    finally:
        for name in names:
            subprocess.run(["umount", "-l", str(tmp_path / name)], check=True)


def fill(path: Path, leaving: int = 0) -> None:
    """Takes all space that there is but so many bytes."""
    with path.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while (space := os.statvfs(path)).f_bavail * space.f_frsize > leaving:
            file.write(bytes(1 << 16))


def applied(node: Node) -> int:
    return int(node.client().info("raft")["raft_applied_index"])


def loaded_shares(cluster: Cluster, seconds: float) -> list[float]:
    """Loads the leader fully for a while. Returns how much of what it has applied the others have a second later."""
    leader = cluster.leader()
    command = ["redis-benchmark", "-p", str(leader.port), "-c", "50", "-P", "16", "-t", "set", "-r", "100000"]
    before = applied(leader)
    load = subprocess.Popen([*command, "-l", "-q"], stdout=subprocess.DEVNULL)
    time.sleep(seconds)
    load.kill()
    load.wait()
    time.sleep(1)
    chosen = applied(leader) - before
    assert chosen > 100
    return [(applied(node) - before) / chosen for node in cluster.followers()]


@pytest.mark.long
def test_followers_keep_up_with_ten_minutes_of_full_load_and_nobody_stands_for_election(tmp_path: Path) -> None:
    with Cluster(tmp_path).start() as cluster:
        term = cluster.leader().client().info("raft")["raft_term"]
        rounds = [loaded_shares(cluster, 60) for _ in range(10)]
        assert cluster.leader().client().info("raft")["raft_term"] == term
    for shares in zip(*rounds):
        assert min(shares) >= 0.99
        assert statistics.pstdev(shares) / statistics.mean(shares) < 0.05


@pytest.mark.long
def test_a_follower_that_is_slow_keeps_up_all_the_same(tmp_path: Path) -> None:
    """It is stopped for a third of the time, in short pieces."""
    with Cluster(tmp_path).start() as cluster:
        slow = cluster.followers()[0]
        is_over = threading.Event()

        def hamper() -> None:
            while not is_over.wait(0.02):
                slow.pause()
                time.sleep(0.01)
                slow.resume()

        thread = threading.Thread(target=hamper)
        thread.start()
        try:
            rounds = [loaded_shares(cluster, 20) for _ in range(3)]
        finally:
            is_over.set()
            thread.join()
    for shares in rounds:
        assert min(shares) >= 0.99


@pytest.mark.long
def test_the_next_write_after_a_leader_is_killed_comes_soon() -> None:
    times = sorted(failover(100))
    assert statistics.median(times) <= 0.65
    assert times[98] < 1.0 and times[99] <= 2.5
