"""A replica whose data is damaged is refused, and repaired from the others by command."""

import errno
import json
import os
import shutil
import subprocess
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import redis

from makoredis.base.config import load_config
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.boot.join import repair
from makoredis.storage.directory import DataDirectory
from makoredis.storage.store import open_store
from tests.cluster.processes import ROOT, Cluster, Node, wait_for
from tools.server_command import server_command


def flip_in_the_middle(data: bytearray) -> None:
    data[len(data) // 2] ^= 0x40


def flip_at_the_end(data: bytearray) -> None:
    data[-5] ^= 0x40


def cut_short(data: bytearray) -> None:
    del data[-7:]


def damage(node: Node, how: Callable[[bytearray], None] = flip_in_the_middle) -> None:
    """Changes what LevelDB has written last."""
    log = max((node.data / "db").glob("*.log"), key=lambda file: file.stat().st_size)
    data = bytearray(log.read_bytes())
    how(data)
    log.write_bytes(data)


def assert_refused(node: Node) -> None:
    """A start ends with one line, which says what to do."""
    refused = run(node)
    assert refused.returncode == 1
    lines = refused.stderr.strip().splitlines()
    assert len(lines) == 1 and str(node.data) in lines[0]
    remedy = f"makoredis --config {node.config} --node {node.name} --repair fetches it from them"
    assert lines[0].endswith(remedy)


def run(node: Node, *options: str) -> "subprocess.CompletedProcess[str]":
    """Starts a node that is to be refused. Its directory loses its id, so that it cannot repair itself."""
    identity = node.data / "identity.json"
    if not options:
        identity.write_text(json.dumps({**json.loads(identity.read_text()), "directory_id": "", "standing": 0}))
    words = [*server_command(), "--config", str(node.config), "--node", node.name, *options]
    return subprocess.run(words, capture_output=True, text=True, timeout=100, cwd=ROOT)


def test_a_damaged_replica_gets_its_data_anew(tmp_path: Path) -> None:
    settings = {"checkpoint_log_bytes": 50_000, "log_keep_bytes": 50_000}  # so that only a snapshot has everything
    with Cluster(tmp_path, **settings).start() as cluster:
        leader = cluster.leader()
        broken = cluster.followers(leader)[0]
        with leader.client() as client:
            for hundred in range(10):
                client.mset({f"key{100 * hundred + number}": "x" * 500 for number in range(100)})
        cluster.wait_equal()
        wait_for(lambda: _is_cut(leader), "the log is cut")
        # Only small writes have copies, so the last one must not be a checkpoint's.
        with broken.client() as client:
            wait_for(client.save, "it has a checkpoint of everything")
            client.set("key0", "x" * 500)
        cluster.wait_equal()
        broken.kill()
        shutil.copytree(broken.data / "db", tmp_path / "whole")
        damage(broken, cut_short)
        broken.start()  # which writes again what is missing, from the copies beside the store
        cluster.wait_equal()
        broken.kill()
        for how in (flip_at_the_end, flip_in_the_middle):
            shutil.rmtree(broken.data / "db")
            shutil.copytree(tmp_path / "whole", broken.data / "db")
            damage(broken, how)
            assert_refused(broken)
        with leader.client() as client:
            client.set("meanwhile", "written")

        broken.start("--repair")
        wait_for(lambda: "now a voter" in broken.output() and _is_voter(leader, broken), "it is a voter again")
        expected = cluster.wait_equal()
        assert len(expected) == 1001
        assert broken.info("mako")["snapshots_installed"] >= 1
        assert list(tmp_path.glob(f"{broken.name}.damaged-*"))

        other = next(node for node in cluster.nodes if node not in (leader, broken))
        other.kill()  # now every write needs the repaired one
        with leader.client() as client:
            client.set("after", "repaired")
        leader.kill()
        broken.kill()
        broken.start()  # as ever
        other.start()
        leader.start()
        assert len(cluster.wait_equal()) == 1002


def test_no_repair_where_it_would_lose_something(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        broken = cluster.followers(leader)[0]
        in_use = run(broken, "--repair")
        assert in_use.returncode == 1 and "in use by another makoredis" in in_use.stderr
        wrong = subprocess.run(
            [*server_command(), "--config", str(broken.config), "--repair"],
            capture_output=True,
            text=True,
            timeout=60,
            cwd=ROOT,
        )
        assert wrong.returncode == 1 and "--repair needs --node" in wrong.stderr
        with leader.client() as client:
            client.set("x", "1")
        wait_for(lambda: _is_voter(leader, broken), "it votes")
        broken.kill()
        leader.kill()  # the one that is left cannot decide anything
        monkeypatch.setattr(repair, "WAIT_SECONDS", 2.0)
        file = load_config(broken.config)
        with pytest.raises(Fatal, match="nothing was changed here"):
            repair.Repair(file, file.node(broken.name)).is_member()
        assert broken.data.exists()
        with pytest.raises(Fatal, match="there are none"):
            repair.Repair(replace(file, nodes=file.nodes[:1]), file.nodes[0])


@pytest.mark.parametrize("code", [errno.EBUSY, errno.EACCES], ids=["mount point", "parent not writable"])
def test_a_directory_that_cannot_be_renamed_is_emptied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    data, rename = tmp_path / "data", Path.rename

    def stored_files() -> set[str]:
        open_store(data, cluster="makoredis", node_id=NodeId(1), now_ms=0, ballast_bytes=0).close()
        return {path.name for path in data.iterdir()}

    def rename_all_but_data(path: Path, target: Path) -> Path:
        if path == data:
            raise OSError(code, os.strerror(code))
        return rename(path, target)

    before = stored_files()
    monkeypatch.setattr(Path, "rename", rename_all_but_data)
    with closing(DataDirectory(data)) as directory:
        aside = directory.put_aside()
        directory.finish_intent()
    assert {path.name for path in data.iterdir()} == {"lock", aside.name}
    assert stored_files() == before | {aside.name}
    assert {path.name for path in aside.iterdir()} == before - {"lock"}


def test_a_repair_through_a_symbolic_link_stays_on_its_disk(tmp_path: Path) -> None:
    with Cluster(tmp_path).start() as cluster:
        broken = cluster.followers()[0]
        with broken.client() as client:
            client.set("key", "value")
        broken.kill()
        disk = broken.data.rename(tmp_path / "disk")
        broken.data.symlink_to(disk)
        broken.start("--repair")
        wait_for(lambda: "this node is now a voter" in broken.output(), "it is repaired")
        assert cluster.wait_equal() == {b"key": b"value"}
        assert broken.data.is_symlink() and len(list(disk.glob("damaged-*/identity.json"))) == 1


def _is_cut(leader: Node) -> bool:
    """Entries go when others come: those before came perhaps while the leader waited for a slow follower."""
    with leader.client() as client:
        client.set("key0", "x" * 500)
    return int(leader.info("raft")["raft_first_index"]) > 2


def _is_voter(leader: Node, node: Node) -> bool:
    """Whether a node runs and votes."""
    try:
        with leader.client() as client, node.client() as running:
            return running.ping() and node.id in client.info("raft")["raft_voters"]
    except redis.RedisError:
        return False
