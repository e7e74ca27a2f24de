"""Real nodes on small disks: production.md's sizing, and jobs that barely fit."""

import os
import shutil
import subprocess
import time
from contextlib import ExitStack, contextmanager

import pytest

from tests.cluster.archiving import ctl
from tests.cluster.processes import ROOT, Cluster, wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster, extract_release
from tests.cluster.replication.test_snapshots import (
    SMALL_LOG,
    are_cut,
    keys_of,
    snapshots_installed,
    write,
    write_until_cut,
)

MB = 10**6
TMPFS_BYTES_MAX = 2000 * MB
"""A larger disk is an ext4 image, which takes no memory."""
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")


@contextmanager
def disks(folder, size, count=3):
    with ExitStack() as mounts:
        for place in (folder / f"n{number + 1}" for number in range(count)):
            place.mkdir()
            words = ["-t", "tmpfs", "-o", f"size={size}", "tmpfs"]
            if size > TMPFS_BYTES_MAX:
                image = place.with_suffix(".ext4")
                subprocess.run(["mkfs.ext4", "-q", "-m0", "-Tlargefile", image, f"{size >> 10}k"], check=True)
                mounts.callback(image.unlink)
                words = ["-o", "loop", image]
            if subprocess.run(["mount", *words, place]).returncode:
                pytest.skip("cannot mount a file system here")
            mounts.callback(subprocess.run, ["umount", "-l", place], check=True)
        yield


def leave_free(node, size):
    def is_quiet():
        before = set(node.data.glob("db/*"))
        time.sleep(1.5)
        return before == set(node.data.glob("db/*"))

    wait_for(is_quiet, "the compactions end")
    status = os.statvfs(node.data)
    with (node.data / "filler").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, status.f_bavail * status.f_frsize - size)


def fill(node, count, letter):
    with node.client(socket_timeout=60) as client:
        for number in range(count):
            client.set(f"large{number}", letter * MB)


def save(node):
    with node.client(socket_timeout=120) as client:
        assert client.save()


@needs_root
@pytest.mark.release
def test_small_changes_beside_large_values_are_saved_on_a_tight_disk(tmp_path):
    with disks(tmp_path, 2000 * MB, 1), Cluster(tmp_path, 1).start() as cluster:
        node = cluster[1]
        node.client().set("small", 1)
        fill(node, 450, b"a")
        save(node)
        node.client().execute_command("MEMORY PURGE")
        time.sleep(3)
        leave_free(node, 330 * MB)
        for _ in range(2):
            write(node, 0, 40_000, size=1)
            save(node)
            assert node.client().set("small", 2)
            node.kill()
            cluster.start(node)
        assert "free disk space" not in node.output() and "refuses writes" not in node.output()


@needs_root
@pytest.mark.long
def test_the_disks_of_the_manual_take_a_checkpoint_a_backup_and_a_returning_follower(tmp_path):
    """`MAKOREDIS_SIZING_MB=1500` runs it with the manual's own figures, which needs 15 GB of disk space."""
    data_mb = int(os.environ.get("MAKOREDIS_SIZING_MB", "400"))
    log_mb = min(1000, data_mb * 3 // 4)
    text = (ROOT / "docs/production.md").read_text()
    assert "twice the size of the data" in text and "Add 1 GB for the log" in text and "0.4 GB of reserves" in text
    with disks(tmp_path, (2 * data_mb + log_mb + 400) * MB), Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        late = cluster.followers()[0]
        fill(leader, data_mb, b"a")
        save(late)
        late.kill()
        fill(leader, data_mb, b"b")
        save(leader)
        ctl("-p", leader.port, "backup", tmp_path / "backup")
        (tmp_path / "backup").unlink()
        cluster.start(late)
        wait_for(lambda: snapshots_installed(late), "the snapshot is installed", 0.3 * data_mb)
        leader.client().set("last", 1)
        cluster.wait_until_shown(lambda client: (client.get("last"), client.getrange("large7", 0, 0)), (b"1", b"b"))
        assert not any("refuses writes" in node.output() for node in cluster.nodes)


@needs_root
@pytest.mark.release
def test_a_returning_follower_needs_room_for_one_more_copy(tmp_path):
    limits = {"disk_ballast_bytes": 0, "disk_free_bytes_min": 64 * MB, "log_keep_bytes": MB}
    with disks(tmp_path, 1000 * MB), Cluster(tmp_path, checkpoint_log_bytes=1000 * MB, **limits).start() as cluster:
        leader = cluster.leader()
        late = cluster.followers()[0]
        fill(leader, 200, b"a")
        save(late)
        late.client().execute_command("MEMORY PURGE")
        wait_for(lambda: shutil.disk_usage(late.data).used < 240 * MB, "the log is deleted")
        known = int(late.info("raft")["raft_last_index"])
        late.kill()
        leave_free(late, 330 * MB)

        def is_cut():
            fill(leader, 3, b"b")
            save(leader)
            return are_cut([leader], known + 1)

        wait_for(is_cut, "the log is cut")
        cluster.start(late)
        wait_for(lambda: snapshots_installed(late), "the snapshot is installed", 30)
        assert late.info("keyspace")["db0"]["keys"] == 200


@needs_root
@pytest.mark.long
def test_a_full_checkpoint_that_barely_fits_on_all_nodes_moves_no_leader(tmp_path):
    with disks(tmp_path, 1500 * MB), Cluster(tmp_path, checkpoint_log_bytes=1000 * MB).start() as cluster:
        leader = cluster.leader()
        fill(leader, 300, b"a")  # the first checkpoint is a full one
        term = leader.info("raft")["raft_term"]
        for node in cluster.nodes:
            leave_free(node, 430 * MB)
        for node in cluster.nodes:
            node.client().bgsave()

        def are_saved():
            assert leader.client().set("small", 1)
            return not any(node.info("persistence")["rdb_bgsave_in_progress"] for node in cluster.nodes)

        wait_for(are_saved, "the checkpoints end", 40)
        for _ in range(100):
            time.sleep(0.1)
            assert leader.client().set("small", 2)
        assert leader.info("raft")["raft_term"] == term


@pytest.mark.release
def test_a_former_leader_is_sent_only_the_end_of_a_long_log(tmp_path):
    with Cluster(tmp_path, proxied=True).start() as cluster:
        old = cluster.leader()
        write(old, 0, 250, size=100_000)
        old.kill()
        write(cluster.leader(), 250, 60, size=100_000)
        for node in cluster.running():  # a start leaves the log on the disk
            node.kill()
        cluster.start(*(node for node in cluster.nodes if node is not old))
        inbound = [proxy for (_, called), proxy in cluster.proxies.items() if called is old]
        before = sum(proxy.passed_bytes for proxy in inbound)
        cluster.start(old)
        wait_for(lambda: keys_of(old) == 310, "the former leader has caught up")
        received = sum(proxy.passed_bytes for proxy in inbound) - before
        print(received)
        assert 6 * MB < received < 13 * MB and not snapshots_installed(old)


@pytest.mark.release
def test_snapshots_pass_between_this_version_and_the_last_release(tmp_path, tmp_path_factory):
    old = extract_release(tmp_path_factory.getbasetemp() / "last-release", LAST_RELEASE)
    with UpgradableCluster(tmp_path, **SMALL_LOG).use(old).start() as cluster:
        first, second, third = cluster.nodes
        for node, release in ((third, None), (second, None), (first, old), (first, None)):
            known = int(node.info("raft")["raft_last_index"])
            node.kill()
            write(cluster.leader(), 1000, 20, size=MB)
            write_until_cut(cluster, node, known + 30)
            node.release = release
            cluster.start(node)
            wait_for(lambda node=node: snapshots_installed(node), "the snapshot is installed")
            assert len(cluster.wait_equal()) == 1020
