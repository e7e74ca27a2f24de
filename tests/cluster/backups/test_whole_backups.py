"""A backup or a save that reports success has everything, and is where the operator expects it."""

import os

import pytest
import redis

import makoredis
from makoredis.admin.tools import rdb_tool
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_copies import values_in
from tests.cluster.following import makoctl, until_now
from tests.cluster.processes import Commands, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401 - a fixture

POLICY = {"maxmemory-policy": "allkeys-lru"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Commands(tmp_path_factory.mktemp("node")) as commands:
        yield commands.new().start().ready()


def test_a_backup_has_the_users_and_parameters_of_the_files(configured, new_server, tmp_path):  # noqa: F811
    lines = ("requirepass secret", "user app on >word ~app:* +get", "user gone on >word", "maxmemory 900mb")
    source, target = configured(*lines, "maxmemory-policy allkeys-lru").start(), new_server().start()
    client = source.client(password="secret")
    assert client.acl_deluser("gone") and client.config_set("maxmemory", 800_000_000)
    ctl("-p", source.port, "-a", "secret", "backup", tmp_path / "backup")
    assert b"secret" not in (tmp_path / "backup").read_bytes()
    ctl("-p", target.port, "restore", "--users", tmp_path / "backup")
    with pytest.raises(redis.AuthenticationError):
        target.client().ping()
    restored = target.client(password="secret")
    assert restored.acl_list() == client.acl_list()
    assert restored.config_get("maxmemory", "maxmemory-policy") == {"maxmemory": "800000000", **POLICY}


def test_an_archive_has_them_too_and_revives_no_user(configured, new_server, tmp_path):  # noqa: F811
    (tmp_path / "users").write_text("user default on >secret ~* &* +@all\nuser app on >a\nuser gone on >b\n")
    source = configured(f"aclfile {tmp_path / 'users'}", "maxmemory-policy allkeys-lru").start()
    client, target = source.client(password="secret"), new_server().start()
    with Archiver(tmp_path).start(source, "-a", "secret") as archiver:
        archiver.wait()
        assert client.acl_deluser("gone") and archiver.wait() and client.acl_save() and client.acl_setuser("new")
        archiver.restore(target, archiver.wait())
    restored = target.client(password="secret")
    assert restored.acl_list() == client.acl_list() and restored.config_get("maxmemory-policy") == POLICY


def test_a_target_without_config_gets_the_keys_and_a_warning(configured, tmp_path):  # noqa: F811
    server = configured('rename-command CONFIG ""', "maxmemory-policy allkeys-lru").start()
    server.client().set("key", 1)
    ctl("-p", server.port, "backup", tmp_path / "backup")
    outcome = ctl("-p", server.port, "restore", "--replace", "--users", tmp_path / "backup")
    assert outcome["keys"] == 1
    assert "maxmemory-policy is left out" in str(outcome["warnings"]) and "no password" in str(outcome["warnings"])


@pytest.mark.parametrize("exists", [False, True])
def test_a_symbolic_link_is_followed(node, tmp_path, exists):
    (far := tmp_path / "far").mkdir()
    for name in ("backup", "export", "position"):
        (tmp_path / name).symlink_to(far / name)
        if exists and name != "position":
            (far / name).write_text("old")
    ctl("-p", node.port, "backup", tmp_path / "backup")
    assert rdb_tool.main(["export", str(tmp_path / "export"), "--port", str(node.port)]) == 0
    with makoctl(tmp_path / "log", "-p", node.port, "changes", "--position-file", tmp_path / "position"):
        wait_for((tmp_path / "position").exists, "the position is stored")
    assert ctl("check", far / "backup")["keys"] == len(values_in((far / "export").read_bytes()))
    assert (far / "position").exists()


def test_what_is_no_regular_file_is_refused(node, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    (tmp_path / "link").symlink_to(pipe)
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "unmounted").symlink_to("missing/backup")
    for name in ("pipe", "link", "loop", "unmounted"):
        ctl("-p", node.port, "backup", tmp_path / name, status=1)
        assert rdb_tool.main(["export", str(tmp_path / name), "--port", str(node.port)]) == 1
    assert not any(each.is_file() for each in tmp_path.iterdir())


def test_a_consumer_resumes_with_a_new_pattern(node):
    client = node.client()
    assert client.sadd("set", *range(300)) and client.xadd("stream", {"a": 1})
    with makoredis.connect(f"redis://{node.address}") as db:
        with db.changes(consumer="named") as feed:
            position = until_now(feed, client)[-1].position
        assert client.rename("set", "m:set") and client.rename("stream", "m:stream")
        with db.changes(after=position, consumer="named", match="m*") as feed:
            commands = {words[:2]: words[2:] for change in until_now(feed, client) for words in change.commands}
    assert len(commands["SADD", b"m:set"]) == 300 and ("RESTORE", b"m:stream") in commands


def test_a_full_backup_of_an_archive_that_is_retired_meanwhile_fails(node, tmp_path):
    with Archiver(tmp_path).start(node) as archiver:
        archiver.wait()
    with makoctl(tmp_path / "log", "-p", node.port, "full-backup") as process:
        wait_for(lambda: "requested" in (tmp_path / "log").read_text(), "it waits")
        node.client().execute_command("MAKO", "ARCHIVE", "FORGET", archiver.place[0])
        assert process.wait(60) == 1
