"""The rights that docs/security.md lists for each tool suffice, and allow no administration."""

import re
import socket

import pytest
import redis

import makoredis
from makoredis.admin.ctl.makoctl import main
from makoredis.admin.tools import rdb_tool
from makoredis.commands.table import TABLE
from makoredis.copying.loader import load
from resp.encode import encode_command
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.following import makoctl
from tests.cluster.processes import ROOT, Cluster, Node, wait_for
from tools.ports import free_ports

SECTION = (ROOT / "docs/security.md").read_text("utf-8").split("## Least rights")[1].split("\n## ")[0]
RULES = {
    tool: rules.replace("\\|", "|").split()
    for tools, rules in re.findall(r"^\| (`.*?) \| `(.*?)` \|", SECTION, re.MULTILINE)
    for tool in re.findall(r"`(?:makoctl |makoredis )?([a-z-]+)", tools)
}
READING = {"MAKO|ARCHIVE", "MAKO|BACKUP", "MAKO|SNAPSHOT", "MAKO|DEFINITIONS", "MAKO|PLAN"}
LOADING = {"MAKO|RESTORE", "MAKO|DEFINE"}
"""These have the flag `admin`, and change neither members, users nor parameters."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("rights"), shards=2, disk_ballast_bytes=0).start().wait_spread() as cluster:
        client = cluster[1].client()
        for tool, rules in RULES.items():
            client.execute_command("ACL", "SETUSER", tool, "on", ">word", *rules)
        client.execute_command("FT.CREATE", "index", "SCHEMA", "name", "TAG")
        client.function_load("#!lua name=lib\nredis.register_function('one', function() return 1 end)")
        client.hset("hash", "name", "ann")
        cluster[1].client(db=2).rpush("list", *range(5))
        yield cluster


@pytest.fixture
def node(cluster):
    """No command of a test is denied."""
    for each in cluster.nodes:
        each.client().acl_log_reset()
    yield cluster[1]
    assert not [entry for each in cluster.nodes for entry in each.client().acl_log()]


def login(node: Node, tool: str) -> list[str]:
    return ["-p", str(node.port), "--user", tool, "--password", "word"]


@pytest.mark.parametrize("tool", RULES)
def test_no_tool_may_administer(cluster, tool):
    admin = cluster[1].client()
    names = {name for name, row in TABLE.items() if "admin" in row.flags} | {"EVAL"}
    is_follower = tool in ("follow", "promote-standby", "switchover")  # it repeats every write of its source
    is_loader = is_follower or tool in ("import", "restore")
    if is_follower:
        names.remove("MAKO|STANDBY")
    else:
        names |= {"FLUSHALL", "FLUSHDB", "SWAPDB", "FUNCTION|FLUSH", "FUNCTION|DELETE", "FUNCTION|RESTORE"}
    names |= set() if is_loader else {"SET", "DEL"}
    for name in sorted(names - READING - (LOADING if is_loader else set())):
        words = name.split("|")
        words += ["0"] * (abs(TABLE[name].arity) - len(words))
        assert b"no permissions" in admin.execute_command("ACL", "DRYRUN", tool, *words), name
    with pytest.raises(redis.exceptions.NoPermissionError):
        cluster[1].client(username=tool, password="word").execute_command("MAKO", "ARCHIVE", "FORGET", "any")


def test_status_and_health(node):
    assert len(ctl(*login(node, "status"), "status")["nodes"]) == 3
    assert ctl(*login(node, "health"), "health")["verdict"] == "healthy"
    for tool in ("slots", "plan", "snapshot"):
        assert main([*login(node, tool), tool]) == 0
    node.client().execute_command("ACL", "SETUSER", "each", "+echo")
    assert ctl(*login(node, "each"), "each", "ECHO", "word")["answers"] == dict.fromkeys("123", "word")


@pytest.mark.parametrize("form", ["blocks", "pieces"])
def test_backup_and_restore(node, tmp_path, monkeypatch, form):
    if form == "pieces":
        monkeypatch.setattr(load, "WHOLE_BYTES_MAX", 0)
        monkeypatch.setattr("makoredis.data.blocks.is_loadable", lambda value: False)
    ctl(*login(node, "backup"), "backup", tmp_path / "backup")
    node.client().flushall()
    outcome = ctl(*login(node, "restore"), "restore", "--match", "*", tmp_path / "backup")
    assert (outcome["keys"], outcome["indexes"], outcome["warnings"]) == (2, 1, [])


def test_export_and_import(node, tmp_path):
    for_functions = re.search("functions also needs `(.*?)`", SECTION)[1].split()
    node.client().execute_command("ACL", "SETUSER", "import", *for_functions)
    for tool, *more in ["export"], ["import", "--replace"]:
        assert rdb_tool.main([tool, str(tmp_path / "dump.rdb"), "--port", *login(node, tool)[1:], *more]) == 0
    assert node.client(db=2).llen("list") == 5


def test_archive(node, tmp_path):
    with Archiver(tmp_path).start(node, *login(node, "archive")[2:]) as archiver:
        archiver.wait()
        assert ctl(*login(node, "full-backup"), "full-backup")["archives"]
        assert archiver.stop() == 0 and "warning" not in archiver.output()


def test_changes_and_serve_replicas(node, tmp_path):
    changes, (port,) = tmp_path / "changes", free_ports(1)
    serving = ["serve-replicas", "--port", port, "--replica-version", "8.0", "--replica-password", "own"]
    with (
        makoctl(changes, *login(node, "changes"), "changes", "--snapshot", "--consumer", "search"),
        makoctl(tmp_path / "replicas", *login(node, "serve-replicas"), *serving),
    ):
        wait_for(lambda: '"hash"' in changes.read_text(), "the snapshot arrives")
        with wait_for(lambda: socket.create_connection(("127.0.0.1", port), 60), "the tool listens") as replica:
            replica.sendall(encode_command([b"AUTH", b"own"]) + encode_command([b"PSYNC", b"?", b"-1"]))
            received = b""
            while b"hash" not in received:
                more = replica.recv(65536)
                assert more, received
                received += more
        node.client().set("later", 1)
        wait_for(lambda: '"later"' in changes.read_text(), "a change arrives")
    assert ctl(*login(node, "changes"), "each", "MAKO", "ARCHIVE", "FORGET", "search")["answers"]["1"] == 1


def test_a_consumers_user_retires_no_other_consumer(cluster):
    with makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}") as database:
        next(iter(database.changes(consumer="billing")))
    outcome = ctl(*login(cluster[1], "changes"), "each", "MAKO", "ARCHIVE", "FORGET", "billing", status=1)
    assert not outcome["answers"] and "+mako|remove" in outcome["errors"]["1"]
