"""Continuous backup into a directory, and restores to a moment."""

import re
import shlex
import shutil
import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis

from makoredis.client.wire import Address, Wire
from makoredis.cluster.checkpoints.log_retention import KeptLog
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.archive.nodes import describe
from tests.cluster.archiving import Archiver, ctl, now_ts, ts_of
from tests.cluster.backups.test_backup import LIBRARY, contents, fill, writing
from tests.cluster.processes import ROOT, Cluster, Node, wait_for

SMALL = {"disk_ballast_bytes": 0, "checkpoint_log_bytes": 50_000}


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Cluster(tmp_path_factory.mktemp("target"), 1, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


def write(node: Node, prefix: str, count: int) -> None:
    with node.client() as client:
        for number in range(count):
            client.set(f"{prefix}:{number}", b"x" * 5000)


def kept_log(node: Node) -> KeptLog:
    with closing(Wire(Address(node.host, node.port, "default", ""))) as wire:
        return describe(wire, "").logs[1]


def metric(node: Node, name: str) -> float:
    return float(node.info("mako")[name])


def test_the_recipe_undoes_a_flushall(tmp_path: Path, target: Node) -> None:
    page = (ROOT / "docs/backup.md").read_text()
    block = page.partition("## Undo a FLUSHALL")[2].split("```")[1]
    look, restore = [shlex.split(line)[2:] for line in block.splitlines() if line.startswith("$ makoctl")]
    with (
        Cluster(tmp_path, shards=3, disk_ballast_bytes=0).start() as cluster,
        Archiver(tmp_path).start(cluster[1]) as archiver,
    ):
        with cluster[1].client(single_connection_client=True) as client:
            client.set("in the full backup", 1)
            empty_ts = archiver.wait()
            fill(client, 50)
            client.execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+get")
            expected = contents(cluster[1])
            client.flushall()
            client.set("afterwards", 1)
            client.function_flush()
            client.acl_deluser("app")
        archiver.wait()

        (flush,) = ctl(look[0], *archiver.place)["flushes"]
        assert flush["databases"] == [0, 3, 9]
        options = [flush["before"] if re.match(r"\d{4}-", word) else word for word in restore[:-1]]
        ctl("--port", cluster[1].port, *options, *archiver.place)
        assert contents(cluster[2]) == expected
        with cluster[2].client() as client:
            assert client.fcall("twice", 0, 21) == 42
            assert client.ft("index").search("@field7:[7 7]").total == 1
        with cluster[3].client(username="app", password="secret") as client:
            assert client.get("number") == b"12345"

        # The archive has gone on through the restore. The target has another number of shards.
        archiver.wait()
        archiver.restore(target, "latest")
        assert contents(target) == expected
        assert archiver.restore(target, empty_ts)["libraries"] == 0
        assert list(contents(target)) == [(0, b"in the full backup")]
        assert archiver.stop() == 0


def test_a_pause_of_the_source_is_not_restored(tmp_path: Path, target: Node) -> None:
    with Cluster(tmp_path).start() as cluster, Archiver(tmp_path).start(cluster[1]) as archiver:
        archiver.wait()
        with cluster[1].client() as client:
            client.client_pause(60_000, all=False)
            client.client_unpause()
            client.set("key", 1)
        archiver.wait()
        assert archiver.stop() == 0
    assert archiver.restore(target, "latest")["parameters"] == 0
    assert target.contents(is_replica=False) == {b"key": b"1"}


def test_moments_deadlines_damage_and_refusals(tmp_path: Path, target: Node) -> None:
    key = tmp_path / "key"
    key.write_text("0123456789abcdef" * 4 + "\n")
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path, key=key).start(cluster[1]) as archiver:
        moments = [archiver.wait()]
        with cluster[1].client() as client:
            client.function_load(LIBRARY)
            for number in range(1, 4):
                client.set("number", number)
                moments.append(archiver.wait())
            block = client.pipeline().set("brief", 1, px=300).hsetex("fields", "a", 1, px=300).pexpiretime("brief")
            brief_ts = (block.execute()[-1] - 1) * 1000
            wait_for(lambda: not client.exists("brief"), "the key expires")
            archiver.wait()

        second = ctl("--port", cluster[1].port, "archive", *archiver.place, status=1)
        assert "another archiver is writing there" in second["error"]
        assert archiver.stop() == 0
    assert "another cluster" in ctl("--port", target.port, "archive", *archiver.place, status=1)["error"]

    assert archiver.restore(target, brief_ts)["expired"] == 2
    for number, ts in enumerate(moments):
        archiver.restore(target, ts)
        assert target.contents(is_replica=False) == ({b"number": b"%d" % number} if number else {})
    (period,) = archiver.status("--verify")["periods"]
    assert f"moment is {period['from']}; nothing" in archiver.restore(target, "10 minutes ago", status=1)["error"]
    assert f"moment is {period['to']}; nothing" in archiver.restore(target, now_ts(), status=1)["error"]
    assert "there are 1 keys" in ctl("-p", target.port, "restore", "--at", "latest", *archiver.place, status=1)["error"]
    assert "name a moment" in ctl("-p", target.port, "restore", *archiver.place, status=1)["error"]

    folder = Path(archiver.place[0])
    files = sorted(path for path in folder.rglob("*") if path.is_file())
    assert {stat.S_IMODE(path.stat().st_mode) for path in files} == {0o600}
    assert "pass --key-file" in ctl("archive-status", folder, status=1)["error"]
    *_, damaged, missing = sorted(folder.glob("log/*"))
    damaged.write_bytes(damaged.read_bytes()[:-1])
    missing.unlink()
    assert damaged.name in archiver.restore(target, "latest", status=1)["error"]
    assert target.contents(is_replica=False) == {b"number": b"3"}, "a failed restore changes nothing"
    verified = archiver.status("--verify", status=1)
    assert [text.split()[:3] for text in verified["damage"]] == [
        [str(damaged), "is", "damaged:"],
        [str(missing), "is", "missing"],
    ]
    assert ts_of(verified["latest"]) < ts_of(period["to"])
    archiver.restore(target, verified["latest"])


def test_a_node_keeps_the_log_within_its_bound_and_a_gap_is_shown(tmp_path: Path, target: Node) -> None:
    options = ("--node-log-max", "1mb")
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path).start(cluster[1], *options) as archiver:
        node = cluster[1]
        archiver.wait()
        wait_for(lambda: metric(node, "archive_restorable_ms"), "the node knows of a restorable moment")
        archiver.kill()
        write(node, "kept", 60)
        kept_ts = now_ts()
        wait_for(lambda: metric(node, "archive_kept_log_bytes") > 200_000, "checkpoints keep the log")
        node.kill()
        cluster.start()
        ctl("-p", node.port, "snapshot")
        archiver.start(node, *options).wait()
        wait_for(lambda: not metric(node, "archive_kept_log_bytes"), "what was fetched is deleted")
        assert archiver.restore(target, kept_ts)["keys"] == 60
        assert not archiver.status()["gaps"]

        archiver.kill()
        fetched_index = kept_log(node).last_index
        write(node, "lost", 300)
        lost_ts = now_ts()
        wait_for(lambda: "no longer kept for the archive" in node.output(), "the hold lapses")
        assert metric(node, "archive_kept_log_bytes") == 0
        wait_for(lambda: kept_log(node).base_index > fetched_index, "the log is deleted")
        archiver.start(node, *options).wait()
        shown = archiver.status("--verify")
        (gap,) = shown["gaps"]
        assert ts_of(gap["from"]) < lost_ts < ts_of(gap["to"]) and "no node has the log" in gap["reason"]
        assert f"{gap['from']} and {gap['to']}" in archiver.restore(target, lost_ts, status=1)["error"]
        assert archiver.restore(target, kept_ts)["keys"] == 60
        assert archiver.restore(target, "latest")["keys"] == 360

        archiver.stop()
        with node.client() as client:
            assert client.execute_command("MAKO", "ARCHIVE", "FORGET", archiver.place[0]) == 1
            for words in (("READ", b"\x94\xa0\x01\xff\x00"), ("HOLD", "x"), ("FORGET", b"\xff"), ("x", "y")):
                with pytest.raises(redis.ResponseError, match=r"invalid archive request|syntax error"):
                    client.execute_command("MAKO", "ARCHIVE", *words)
        wait_for(lambda: not (node.data / "archives").exists(), "the hold is forgotten")


def test_the_log_is_not_kept_on_a_disk_that_is_nearly_full(tmp_path: Path) -> None:
    settings = {**SMALL, "disk_free_bytes_min": shutil.disk_usage(tmp_path).free * 3 // 4}
    with Cluster(tmp_path, 1, **settings).start() as cluster, Archiver(tmp_path).start(cluster[1]) as archiver:
        wait_for(lambda: (cluster[1].data / "archives").exists(), "the node has the hold")
        archiver.kill()
        write(cluster[1], "key", 40)
        wait_for(lambda: "the disk is short of space" in cluster[1].output(), "the hold lapses")
        assert metric(cluster[1], "archive_kept_log_bytes") == 0


def test_pruning_keeps_what_the_kept_moments_need(tmp_path: Path, target: Node) -> None:
    options = ("--keep", "2s", "--full-every", "1s")
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path).start(cluster[1], *options) as archiver:
        with writing(cluster[1]):
            first_ts = archiver.wait()
            oldest = min(Path(archiver.place[0]).glob("full/*"))
            wait_for(lambda: not oldest.exists(), "the first full backup is deleted")
        archiver.stop()
    shown = archiver.status("--verify")
    (period,) = shown["periods"]
    assert first_ts < ts_of(period["from"]) <= ts_of(period["to"]) - 2_000_000
    for ts in range(ts_of(period["from"]), ts_of(period["to"]), 700_000):
        archiver.restore(target, moment_text(ts))
        with target.client() as client:
            assert int(client.get("left")) == int(client.get("right")) == client.llen("log")


def test_a_node_that_went_back_in_time_begins_a_new_period(tmp_path: Path, target: Node) -> None:
    """Its directory is replaced by an earlier copy, so the same indexes have other entries."""
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path).start(cluster[1]) as archiver:
        node = cluster[1]
        archiver.wait()
        node.stop()
        shutil.copytree(node.data, tmp_path / "copy")
        write(cluster.start()[1], "undone", 5)
        undone_ts = archiver.wait()
        node.stop()
        shutil.rmtree(node.data)
        (tmp_path / "copy").rename(node.data)
        write(cluster.start()[1], "new", 3)
        archiver.wait()
        assert "has lost entries" in archiver.status()["gaps"][0]["reason"]
        assert (archiver.restore(target, undone_ts)["keys"], archiver.restore(target, "latest")["keys"]) == (5, 3)


@pytest.mark.parametrize("is_killed", [False, True])
def test_writes_without_a_log_make_a_gap(tmp_path, target, is_killed):
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path).start(cluster[1]) as archiver:
        node = cluster[1]
        node.client().mset({"old": 1, "deleted": 1})
        archiver.wait()
        archiver.stop()
        node.stop()
        node.start("--durability", "memory")
        wait_for(lambda: node.client().set("new", 1), "the node serves")
        node.client().delete("deleted")
        (node.client().save(), node.kill()) if is_killed else node.stop()
        cluster.start()
        archiver.restore(target, archiver.start(node).wait())
        assert sorted(target.client().keys()) == [b"new", b"old"]


@pytest.mark.parametrize("request_", ["MOVE key 20", "SWAPDB 0 20", "COPY key key DB 20"])
def test_an_archive_has_databases_that_its_full_backup_lacks(tmp_path, request_):
    with Cluster(tmp_path, 1, **SMALL).start() as cluster, Archiver(tmp_path).start(cluster[1]) as archiver:
        node = cluster[1]
        node.client().set("key", 1)
        archiver.wait()
        node.stop()
        node.start("--databases", "32")
        wait_for(lambda: node.client().execute_command(*request_.split()), "the node serves")
        ts = archiver.wait()
        archiver.stop()
        node.client().flushall()
        archiver.restore(node, ts)
        assert node.client(db=20).get("key") == b"1"
