"""The verdict, the tools' warnings and a stop by SIGTERM, with real processes."""

import json
import os
import time
from pathlib import Path
from unittest.mock import Mock

import pytest
import redis

from makoredis.admin.ctl import makoctl, options, resharding
from makoredis.client.wire import Refused
from makoredis.command_line import main
from makoredis.copying.loader.load import Load
from tests.cluster.operations.test_health import _get
from tests.cluster.processes import Cluster, Commands, wait_for
from tools.ports import free_ports


@pytest.fixture
def ctl(capsys):
    """Runs makoctl at a node. Returns its exit status, output and errors."""

    def run(node, *words):
        status = makoctl.main(["--port", str(node.port), *map(str, words)])
        return status, *capsys.readouterr()

    return run


def with_http(cluster):
    for node, port in zip(cluster.nodes, free_ports(len(cluster.nodes))):
        node.settings["http_port"] = port
    cluster.write_config()
    return cluster


def events(port):
    return [event["text"] for event in json.loads(_get(port, "/console/state")[1])["events"]]


def test_one_verdict_through_a_failure_the_healing_and_removals(tmp_path: Path, ctl) -> None:
    with with_http(Cluster(tmp_path, 4, shards=2, replication_factor=3, disk_ballast_bytes=0)).start() as cluster:
        asked = cluster[1]
        port = asked.settings["http_port"]
        wait_for(lambda: ctl(asked, "health")[0] == 0 and _get(port, "/health")[0] == 200, "it is healthy")
        assert ctl(asked, "health")[1].startswith("healthy:\n")

        held = json.loads(ctl(asked, "--json", "status")[1])["placement"]["shards"][0]["nodes"]
        cluster.destroy(dead := cluster[held[-1]])
        wait_for(lambda: "degraded" in ctl(asked, "health")[1] and "degraded" in _get(port, "/health")[1], "degraded")
        status, text, _ = ctl(asked, "--json", "health")
        code, body = _get(port, "/health")
        assert (status, code) == (1, 503)
        for verdict in (json.loads(text), json.loads(body)):
            assert verdict["nodes_down"] == [dead.id] and 1 in verdict["shards_under_replicated"]
        metrics = _get(port, "/metrics")[1]
        assert 'makoredis_health{verdict="degraded"} 1.0' in metrics and "makoredis_nodes_down 1.0" in metrics
        assert "makoredis_shards_under_replicated 0.0" not in metrics
        assert _get(port, "/ready")[0] == 200
        wait_for(lambda: "counts as dead in" in ctl(asked, "plan")[1], "the plan names the time")

        assert ctl(asked, "set", "dead_after_ms", "3s")[:2] == (0, "dead_after_ms is 3000\n")
        wait_for(lambda: "makoredis_shards_under_replicated 0.0" in _get(port, "/metrics")[1], "it has healed")
        for text in (f"node {dead.id} counts as dead", f"shard 1: rebuilding the replica of node {dead.id} on node"):
            wait_for(lambda text=text: any(each.startswith(text) for each in events(port)), text)
        assert ctl(asked, "remove", dead.id)[0] == 0
        wait_for(lambda: ctl(asked, "health")[0] == 0, "it is healthy again")

        status, _, errors = ctl(asked, "remove", cluster.living()[-1].id)
        assert status == 0 and "each shard is left with 2 copies, and the replication factor is 3" in errors
        wait_for(lambda: "shards 1, 2 are under-replicated" in ctl(asked, "status")[1], "the status says so")
        assert ctl(asked, "health")[0] == 1
        assert ctl(asked, "set", "replication_factor", 2)[:2] == (0, "replication_factor is 2\n")
        wait_for(lambda: ctl(asked, "health")[0] == 0, "two copies are what is wanted")


@pytest.mark.parametrize("quiesce_ms", [0, 1000])
def test_sigterm_leaves_every_group_with_a_leader(tmp_path: Path, quiesce_ms: int) -> None:
    """An election would take at least two seconds."""
    election_ms = 200 if quiesce_ms else 2000
    settings = {"shards": 3, "election_ms": election_ms, "max_clock_offset_ms": 100, "disk_ballast_bytes": 0}
    with Cluster(tmp_path, quiesce_ms=quiesce_ms, **settings).start().wait_spread() as cluster:
        client = cluster[2].client()
        assert client.mset({"a": 1, "b": 1, "c": 1})
        if quiesce_ms:
            wait_for(lambda: cluster[1].info("mako")["quiesced_groups"] == 4, "the groups are quiesced")
        assert cluster[1].stop() == 0
        assert "leaderships transferred" in cluster[1].output()
        if not quiesce_ms:
            began = time.monotonic()
            assert client.mset({"a": 2, "b": 2, "c": 2}) and client.acl_setuser("u")
            assert time.monotonic() - began < 1.5
        for node in cluster.running():
            node.process.terminate()
        assert [node.process.wait(30) for node in cluster.running()] == [0, 0]


def test_backups_and_exports_are_private_and_a_backup_is_recorded(tmp_path: Path, ctl, monkeypatch) -> None:
    umask = os.umask(0o022)
    try:
        with with_http(Cluster(tmp_path, 1, disk_ballast_bytes=0)).start() as cluster:
            node, backup, export = cluster[1], tmp_path / "backup", tmp_path / "export.rdb"
            never = "makoredis_last_backup_timestamp_seconds 0.0"
            assert never in _get(node.settings["http_port"], "/metrics")[1]
            assert ctl(node, "health")[0] == 0
            node.client().mset({f"k{number}": number for number in range(9)})
            (tmp_path / "backup.new").write_bytes(b"left by an interrupted run")
            assert ctl(node, "backup", backup)[0] == 0
            assert main(["export", str(export), "--port", str(node.port)]) == 0
            assert [file.stat().st_mode & 0o777 for file in (backup, export)] == [0o600, 0o600]
            node.kill()
            cluster.start()
            assert never not in _get(node.settings["http_port"], "/metrics")[1]

            write = Load.write
            monkeypatch.setattr(Load, "write", lambda *args: write(*args) or args[0].target.ask(b"DEL", b"k1"))
            status, _, errors = ctl(node, "restore", "--replace", backup)
            assert status == 1 and "1 restored keys are gone" in errors
    finally:
        os.umask(umask)


def test_a_dump_has_the_mode_that_the_operator_chose(tmp_path: Path) -> None:
    (tmp_path / "redis.conf").write_text(f"dir {tmp_path}\nsave 3600 1\n")
    with Commands(tmp_path) as commands:
        node = commands.new()
        assert node.run(str(tmp_path / "redis.conf"), "--port", str(node.port)).ready().client().save()
        assert (tmp_path / "dump.rdb").stat().st_mode & 0o777 == 0o600, "as private as the data directory"
        for mode in (0o600, 0o644):
            (tmp_path / "dump.rdb").chmod(mode)
            assert node.client().save()
            assert (tmp_path / "dump.rdb").stat().st_mode & 0o777 == mode


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        ("aclfile users.acl", "users.acl:1"),
        ("aclfile missing.acl", "No such file"),
        ("user ann on +nosuchcommand", "nosuchcommand"),
        ("server_cpulist one", "is not a CPU list"),
    ],
)
def test_check_config_refuses_what_a_start_would(tmp_path: Path, capsys, lines: str, text: str) -> None:
    (tmp_path / "users.acl").write_text("user ann on +@nothing\n")
    (tmp_path / "redis.conf").write_text(f"{lines}\n")
    assert main([str(tmp_path / "redis.conf"), "--dir", str(tmp_path / "data"), "--check-config"]) == 1
    assert text in capsys.readouterr().err


def test_a_file_without_nodes_may_name_a_region_and_its_password_holds_at_a_start(tmp_path: Path) -> None:
    (file := tmp_path / "node.yml").write_text("leader_region: east\nparameters: {requirepass: pw}\n")
    with Commands(tmp_path) as commands:
        node = commands.new().start("--config", str(file), "--region", "east").ready()
        for _ in range(2):
            assert node.client(password="pw").config_set("requirepass", "")
            assert node.client().set("k", "v") and node.stop() == 0
            with pytest.raises(redis.AuthenticationError):
                node.start("--config", str(file)).ready().client().get("k")


def test_a_migration_that_was_stopped_is_no_success() -> None:
    unmoved = {"runs": [[0, 16383, 1]], "shards": [{"id": 1}, {"id": 2}], "moves": []}
    client = Mock(call=lambda *words: unmoved, wait_for=lambda look, condition, what, pause: look())
    with pytest.raises(Refused, match="100 slots did not move"):
        resharding.run(client, options.parse(["reshard", "0", "99", "2"]))
