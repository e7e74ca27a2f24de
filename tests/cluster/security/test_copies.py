"""A copy is protected as its source is."""

from unittest.mock import MagicMock

import pytest
import redis

from makoredis.admin.init.contents import RIGHTS
from makoredis.client.wire import Failed
from makoredis.copying.loader.capacity import Capacity
from makoredis.copying.loader.load import Load
from makoredis.copying.protection import is_exposed, listed_user
from tests.cluster.backups.test_restore import ctl
from tests.cluster.backups.test_standby import following, refusal
from tests.cluster.backups.test_switchover import make_standby, switch
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.compat.test_rdb_tool import real_server
from tools.ports import free_ports

OPEN = "needs no password"


@pytest.fixture
def pair(new_server):
    source, target = (new_server(settings={"disk_ballast_bytes": 0}).start(wait=False) for _ in range(2))
    source.wait_until_ready()
    target.wait_until_ready()
    source.client().set("card", "private")
    return source, target


def test_replicas_of_a_protected_server_need_a_password(pair):
    pair[0].client().config_set("requirepass", "word")
    outcome = ctl("-p", pair[0].port, "-a", "word", "serve-replicas", "--port", *free_ports(1), status=1)
    assert "MAKOREDIS_REPLICA_PASSWORD" in outcome["error"]


def test_an_open_standby_gets_nothing_that_its_source_protects(tmp_path, pair, monkeypatch):
    source, standby = pair
    source.client().execute_command("ACL", "SETUSER", "default", "-get")
    assert OPEN in refusal(tmp_path, source, standby, "--users") and standby.client().set("own", 1)
    source.client().execute_command("ACL", "SETUSER", "default", "+@all")
    with following(tmp_path, source, standby, "--replace", REDISCLI_AUTH="word") as process:
        source.client().config_set("requirepass", "word")
        source.client(password="word").set("card", "newer")
        assert process.wait(WAIT_SECONDS) == 1 and OPEN in process.output()
    monkeypatch.setenv("REDISCLI_AUTH", "word")
    assert OPEN in refusal(tmp_path, source, standby) and standby.client().get("card") == b"private"
    standby.client().config_set("requirepass", "own")
    with following(tmp_path, source, standby, "--password", "own") as process:
        assert "resumed" in process.output()


def test_a_standby_gets_a_new_password_before_the_writes_behind_it(tmp_path, pair):
    source, standby = pair
    with following(tmp_path, source, standby, "--users", "--password", "word", REDISCLI_AUTH="word") as process:
        source.client().config_set("requirepass", "word")
        source.client(password="word").set("card", "newer")
        client = standby.client(username="default", password="word")
        wait_for(lambda: client.get("card") == b"newer", "the write has arrived")
        assert "nopass" not in client.acl_list()[0] and process.poll() is None


def test_a_switchover_to_an_open_standby_is_refused(tmp_path, pair, monkeypatch):
    source, standby = pair
    make_standby(tmp_path, source, standby)
    source.client().config_set("requirepass", "word")
    source.client(password="word").set("card", "newer")
    monkeypatch.setenv("REDISCLI_AUTH", "word")
    assert OPEN in switch(source, standby, status=1)["error"]
    assert standby.client().get("card") == b"private" and source.client(password="word").set("card", "newest")


def test_an_open_server_does_not_take_over_a_protected_redis(tmp_path, pair, monkeypatch):
    monkeypatch.setenv("REDISCLI_AUTH", "word")
    with real_server(tmp_path) as real:
        port = real.info()["tcp_port"]
        real.config_set("requirepass", "word")
        assert OPEN in refusal(tmp_path, port, pair[1])


@pytest.mark.parametrize("rule", [">word", "-get"])
def test_a_restore_protects_the_target_before_it_writes(tmp_path, pair, monkeypatch, rule):
    (source, target), file = pair, tmp_path / "backup"
    source.client().execute_command("ACL", "SETUSER", "default", rule)
    ctl("-p", source.port, "-a", "word", "backup", file)
    assert OPEN in ctl("-p", target.port, "restore", "--match", "*", file, status=1)["error"]
    write = Load.write

    def watched(load, requests):
        write(load, requests)
        with pytest.raises(redis.AuthenticationError):
            target.client().get("card")

    monkeypatch.setattr(Load, "write", watched)
    assert ctl("-p", target.port, "restore", file)["keys"] == 1
    assert len({tuple(each.client(username="default", password="word").acl_list()) for each in pair}) == 1


@pytest.mark.parametrize("limits", ["-@admin", "-@all +@read"])
def test_a_user_with_the_least_rights_learns_the_limits_of_strangers(tmp_path, pair, limits):
    (source, target), file = pair, tmp_path / "backup"
    for each in pair:
        each.client().execute_command("ACL SETUSER admin on >word ~* &* +@all")
        each.client().execute_command(f"ACL SETUSER import on >word {RIGHTS['import']}")
        each.client().execute_command(f"ACL SETUSER default {limits}")

    def restored(status):
        ctl("-p", source.port, "--user", "admin", "-a", "word", "backup", file)
        return ctl("-p", target.port, "--user", "import", "-a", "word", "restore", "--match", "*", file, status=status)

    assert restored(0)["keys"] == 1
    source.client(username="admin", password="word").execute_command("ACL SETUSER default >word")
    assert OPEN in restored(1)["error"]


def test_an_interrupted_restore_leaves_the_backups_password(tmp_path, pair, monkeypatch):
    (source, target), file = pair, tmp_path / "backup"
    source.client().config_set("requirepass", "word")
    ctl("-p", source.port, "-a", "word", "backup", file)

    def fail(load, requests):
        raise Failed("interrupted")

    with monkeypatch.context() as patch:
        patch.setattr(Load, "write", fail)
        assert "--users" in ctl("-p", target.port, "restore", file, status=1)["error"]
    assert ctl("-p", target.port, "-a", "word", "restore", "--replace", "--users", file)["keys"] == 1
    assert target.client(password="word").acl_list() == source.client(password="word").acl_list()


@pytest.mark.parametrize(
    ("source", "target", "expected"),
    [
        ("on nopass ~* &* +@all", "on nopass ~* &* +@all", False),
        ("on nopass ~* &* +@all", None, False),
        ("on >word ~* &* +@all", "on nopass ~* &* +@all", True),
        ("on >word ~* &* +@all", "on nopass -@all", False),
        ("on >word ~* &* +@all", "on nopass -@all (~* +get)", True),
        ("on >word ~* &* +@all", None, True),
        ("off nopass ~* &* +@all", "on nopass ~* &* +@all", True),
        ("on nopass ~* &* +@all -flushall", "on nopass ~* &* +@all", True),
        ("on nopass ~public:* +get", "on nopass ~public:* +get", False),
        ("on nopass ~public:* +get", "on nopass ~* +get", True),
        ("on nopass -@all", "on >word ~* &* +@all", False),
        (None, "on nopass ~* +get", True),
        (None, None, True),
    ],
)
def test_which_default_users_expose_a_copy(source, target, expected):
    users = [rules and listed_user(f"user default resetchannels {rules}".encode()) for rules in (source, target)]
    assert is_exposed(*users) is expected


def test_a_restore_waits_until_a_new_node_knows_the_replicas():
    def status(*nodes):
        return ["shards", [["slots", [0, 16383], "replicas", [["node", node, "role", "voter"] for node in nodes]]]]

    target = MagicMock(facts={"may_get_parameters": 0})
    target.look.side_effect = [status(), status(1, 2, 3)]
    target.wire().ask.return_value = b""
    assert Capacity(target).followers == 2
