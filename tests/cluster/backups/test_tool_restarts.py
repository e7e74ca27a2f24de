"""Tools that run until they are stopped survive the loss of the node that they were given."""

import json
import os
from pathlib import Path

import pytest

from makoredis.client import seeds
from makoredis.client.cluster import member_addresses
from makoredis.client.wire import Address, Refused
from makoredis.copying.archive.follower import hold_at
from makoredis.copying.archive.nodes import Link
from makoredis.server.transfer.archives import HoldRequest
from tests.cluster.archiving import Archiver, ctl, now_ts
from tests.cluster.processes import Cluster, wait_for
from tests.forked_process import MAKOCTL, start_forked


def address(node):
    return Address("127.0.0.1", node.port, "default", "")


def test_tools_start_while_their_first_node_is_dead(tmp_path, monkeypatch):
    with Cluster(tmp_path, 3, disk_ballast_bytes=0).start() as cluster, Archiver(tmp_path) as archiver:
        archiver.start(cluster[1]).wait()
        cluster[1].kill()
        archiver.kill()
        archiver.start(cluster[1]).wait()

        with monkeypatch.context() as patch:
            patch.setenv("MAKOREDIS_ADDRESSES", f"127.0.0.1:{cluster[1].port},127.0.0.1:{cluster[3].port}")
            assert ctl("health", status=1)["answered_by"] == 3

        archiver.kill()
        (file,) = Path(os.environ["XDG_STATE_HOME"], "makoredis").iterdir()
        file.write_text(json.dumps(json.loads(file.read_text()) | {"cluster_id": "earlier"}))
        with pytest.raises(Refused, match=r"no server at .* belongs to another cluster now"):
            seeds.first_member([address(cluster[1])], 0)
        file.write_text("damaged")
        assert len(member_addresses(seeds.first_member([address(cluster[1]), address(cluster[2])], 10))) == 3


def test_follow_and_changes_resume_without_their_first_nodes(tmp_path):
    def start(words, **program):
        tools.append(start_forked(words, tmp_path / f"{words[0]}.log", **program))

    def copies(value):
        wait_for(lambda: source[2].client().set("key", value), "the source takes a write")
        wait_for(lambda: target[2].client().get("key") == value, "the standby has the write")
        wait_for(lambda: b'"key","%s"' % value in (tmp_path / "changes.log").read_bytes(), "the write is printed")

    def start_both():
        (tmp_path / "changes.log").write_text("")
        start(["follow", f"127.0.0.1:{source[1].port},127.0.0.1:{source[3].port}", "--port", str(target[1].port)])
        start(["changes", "--port", str(source[1].port)], program=MAKOCTL)
        wait_for(lambda: "position" in (tmp_path / "changes.log").read_text(), "the feed has begun")

    def kill(processes):
        while processes:
            processes[-1].kill()
            processes.pop().wait()

    source, target, tools = *(Cluster(tmp_path / name, 3, disk_ballast_bytes=0) for name in "ab"), []
    with source.start(), target.start():
        try:
            start_both()
            copies(b"before")
            kill(tools)
            source[1].kill()
            target[1].kill()
            start_both()
            copies(b"after")
            assert "resumed at" in (tmp_path / "follow.log").read_text()
        finally:
            kill(tools)
            print((tmp_path / "follow.log").read_text())


def test_a_stalled_archive_degrades_health_until_it_is_retired(tmp_path):
    with Cluster(tmp_path, 1, disk_ballast_bytes=0).start() as cluster:
        link, port = Link(address(cluster[1]), print), cluster[1].port
        for restorable_ts in (0, now_ts()):  # the first full backup may take long
            link.hold(HoldRequest("", "s3://private/prod", hold_at(None, 1 << 30, restorable_ts), "abc"))
            assert ctl("-p", port, "health")["verdict"] == "healthy"
        link.hold(HoldRequest("", "s3://private/prod", hold_at(None, 1 << 30, now_ts() - 70_000_000), "abc"))
        link.close()
        health = ctl("-p", port, "health", status=1)
        assert health["verdict"] == "degraded" and "private" not in str(health)
        assert health["reasons"][0].startswith("the archive abc has been stalled for ")
        ctl("-p", port, "each", "MAKO", "ARCHIVE", "FORGET", "abc")
        assert ctl("-p", port, "health")["verdict"] == "healthy"


def test_a_link_logs_each_new_cause(monkeypatch):
    causes, lines = iter(["down", "down", "certificate verify failed", "certificate verify failed"]), []

    def fail(request):
        raise Refused(next(causes))

    link = Link(Address("a", 1, "default", ""), lambda level, text: lines.append(text))
    monkeypatch.setattr(link, "hold", fail)
    for _ in range(4):
        link.try_hold(None)
    assert lines == ["a:1: down; retrying", "a:1: certificate verify failed; retrying"]


def test_an_expected_archive_degrades_health_until_it_can_restore(tmp_path, new_server):
    server = new_server().start()

    def causes():
        return str(server.client(protocol=3).execute_command("MAKO", "HEALTH"))

    assert "no_archive" not in causes()
    server.client().config_set("archive-expected", "yes")
    wait_for(lambda: "no_archive" in causes() and "degraded" in causes(), "health misses the archive")
    with Archiver(tmp_path).start(server) as archiver:
        archiver.wait()
        wait_for(lambda: "healthy" in causes(), "health knows of the archive")
