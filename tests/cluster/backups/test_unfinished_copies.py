"""The target of a copy is marked until that is whole, and an empty or replaced one serves no missing key."""

import signal
import socket
from contextlib import closing
from functools import partial

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.replay import HistoryWriter
from makoredis.copying.from_redis.takeover import Claim, abandon
from makoredis.copying.loader.load import Load
from makoredis.copying.loader.target import Target
from makoredis.copying.standby.connection import Standby
from makoredis.server.transfer.standby import Mark
from tests.certificates import Authority
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_restore import TWO_BLOCKS, default_signals, interrupt_after_a_batch, strings
from tests.cluster.backups.test_standby import catch_up, following, refusal
from tests.cluster.processes import Cluster, wait_for
from tests.compat.test_follow_completeness import VALKEY, port_of
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_redis_files import configured
from tools.ports import free_ports

__all__ = ["configured", "default_signals"]
pytestmark = pytest.mark.usefixtures("default_signals")
interrupt = partial(signal.raise_signal, signal.SIGINT)


def reasons(server):
    with redis.Redis(port=server.port, protocol=3, decode_responses=True) as client:
        return " ".join(client.execute_command("MAKO", "HEALTH")["reasons"])


def check_hidden(port):
    with socket.create_connection(("127.0.0.1", port), 30) as connection, connection.makefile("rb") as replies:
        for line in ("GET key:0", "EXISTS a b c", "SETNX lock 1", "SCAN 0", "KEYS *", "EVAL return 0", "BLPOP a 1"):
            connection.sendall(f"{line}\r\n".encode())
            assert replies.readline().startswith(b"-LOADING"), line
        for line in (f"MIGRATE 127.0.0.1 {port} key:0 1 1000", "SYNC"):
            connection.sendall(f"{line}\r\n".encode())
            assert replies.readline().startswith(b"-LOADING"), line


@pytest.mark.parametrize("options", [["--replace"], ["--match", "*"]])
def test_an_interrupted_restore_serves_no_key_on_any_node(tmp_path, monkeypatch, options):
    with Cluster(tmp_path, shards=2, disk_ballast_bytes=0).start() as cluster:
        node, file = cluster[1], tmp_path / "monday.backup"
        node.client().mset(TWO_BLOCKS)
        ctl("-p", node.port, "backup", file)
        node.client().flushall()
        with monkeypatch.context() as patch:
            interrupt_after_a_batch(patch, interrupt)
            assert "--replace" in ctl("-p", node.port, "restore", *options, file, status=130)["error"]
        for each in cluster.nodes:
            check_hidden(each.port)
        assert "restore of monday.backup" in reasons(node)
        assert rdb_tool.main(["export", str(tmp_path / "half.rdb"), "--port", str(node.port)]) == 1
        assert not (tmp_path / "half.rdb").exists()
        ctl("-p", cluster[2].port, "restore", *dict.fromkeys([*options, "--replace"]), file)
        assert strings(cluster[3].client()) == TWO_BLOCKS and "restore" not in reasons(cluster[3])


@pytest.mark.parametrize("is_empty", [True, False])
def test_an_interrupted_import_is_marked_until_it_is_abandoned(tmp_path, new_server, monkeypatch, is_empty):
    server, file = new_server().start(), str(tmp_path / "keys.rdb")
    server.client().mset(TWO_BLOCKS)
    assert rdb_tool.main(["export", file, "--port", str(server.port)]) == 0
    assert server.client().flushall() and (is_empty or server.client(db=3).set("live", 1))
    with monkeypatch.context() as patch:
        interrupt_after_a_batch(patch, interrupt)
        assert rdb_tool.main(["import", file, "--port", str(server.port)]) != 0
    server.kill()
    server.start()
    other = ["import", str(VALKEY), "--port", str(server.port)]
    assert rdb_tool.main(other) == is_empty, "it is refused if no client could use its keys"
    assert "import of keys.rdb" in reasons(server) and VALKEY.name not in reasons(server)
    if is_empty:
        check_hidden(server.port)
    else:
        assert server.client(db=3).get("live") == b"1"
    ctl("-p", server.port, "each", "MAKO", "RESTORE", "ABANDON")
    assert not is_empty or rdb_tool.main(other) == 0
    assert server.client().exists("hash") and "import" not in reasons(server)
    for words in (
        "BEGIN takeover a 1",
        "BEGIN import a 2",
        "END",
        "BEGIN import a 1 sum token NONE",
        "ABANDON all",
        "OVERCOMMIT now",
    ):
        with pytest.raises(redis.ResponseError, match="syntax"):
            server.client().execute_command("MAKO", "RESTORE", *words.split())


def test_a_takeover_hides_the_keys_until_it_has_the_snapshot(tmp_path, new_server, monkeypatch):
    server = new_server().start()
    address = Address("127.0.0.1", server.port, "default", "")

    def fail(*arguments):
        raise Failed("the tool has died")

    with real_server(tmp_path) as real:
        source, replay = Address("127.0.0.1", port_of(real), "default", ""), HistoryWriter(address, "Redis")
        replay.claim = Claim(replay.target, source, 0, lambda: True)
        replay.claim.prepare(replaces=False)
    monkeypatch.setattr(Load, "write", fail)
    with closing(replay.target), pytest.raises(Failed, match="died"):
        replay.load(VALKEY, replaces=False)
    check_hidden(server.port)
    with closing(Target(address)) as target:
        abandon(target, source.place)
    assert server.client().get("key:0") is None


def test_a_recovered_standby_is_no_complete_copy(tmp_path, new_server):
    source = new_server().start()
    with Cluster(tmp_path / "standby", disk_ballast_bytes=0).start() as standby:
        with following(tmp_path, source, standby[1]):
            catch_up(source, standby[1])
        for node in standby.nodes[1:]:
            node.kill()
        ctl("-p", standby[1].port, "recover", "--lost", "2,3", "--yes")
        wait_for(lambda: "no complete copy" in reasons(standby[1]), "health knows of it")
        assert reasons(standby[1]).count("no complete copy") == 1
        assert "no complete copy" in ctl("-p", standby[1].port, "status")["unfinished_copies"][0]
        with pytest.raises(redis.BusyLoadingError):
            redis.Redis(port=standby[1].port, retry=None).get("key")
        assert "no complete copy" in ctl("-p", standby[1].port, "promote-standby", status=1)["error"]
        assert "standby without a complete copy" in refusal(tmp_path, standby[1], new_server().start())
        assert "--replace" in refusal(tmp_path, source, standby[1])
        with following(tmp_path, source, standby[1], "--replace"):
            catch_up(source, standby[1])
        assert standby[1].client().get("key") is None
        source.kill()
        assert "every transaction" in ctl("-p", standby[1].port, "promote-standby")["text"]


def test_a_standby_is_promoted_only_when_its_source_takes_no_writes(tmp_path, new_server):
    standby = new_server().start()
    with Cluster(tmp_path / "source", disk_ballast_bytes=0).start() as source:
        with following(tmp_path, source[1], standby):
            catch_up(source[1], standby)
        source[1].kill()
        source.leader().client().set("lock", 1)
        assert "takes writes; use `makoctl switchover" in ctl("-p", standby.port, "promote-standby", status=1)["error"]
        source[2].client().acl_setuser("other", enabled=False)
        assert "may take" in ctl("-p", standby.port, "promote-standby", "--source-user", "other", status=1)["error"]
        source[2].kill()
        assert "every transaction" in ctl("-p", standby.port, "promote-standby")["text"]


def test_a_source_whose_tls_port_refuses_the_tool_is_not_lost(tmp_path, new_server):
    (port,), standby = free_ports(1), new_server().start()
    parameters = Authority(tmp_path / "ca").parameters() | {"tls-auth-clients": "no"}
    source = Cluster(tmp_path / "source", 1, labels=[{"tls_port": port}], parameters=parameters, disk_ballast_bytes=0)
    with source.start():
        with following(tmp_path, port, standby, "--source-tls", "--source-insecure"):
            catch_up(source[1], standby)
        for options in ([], ["--source-tls"]):
            assert "may take writes" in ctl("-p", standby.port, "promote-standby", *options, status=1)["error"]
        source[1].kill()
        assert "every transaction" in ctl("-p", standby.port, "promote-standby")["text"]


def test_half_a_copy_does_not_replace_the_dump(configured, tmp_path):
    server = configured().start()
    client, dump = server.client(), tmp_path / "dump.rdb"
    assert client.set("key", 1) and client.save()
    whole = dump.read_bytes()
    client.execute_command("MAKO", "RESTORE", "BEGIN", "restore", "monday.backup", 1)
    assert client.flushall()
    with pytest.raises(redis.ResponseError, match=r"restore of monday\.backup is not finished"):
        client.save()
    assert client.execute_command("MAKO", "SNAPSHOT")
    assert server.stop() == 0 and dump.read_bytes() == whole
    client = server.start().client()
    client.execute_command("MAKO", "RESTORE", "ABANDON")
    assert client.save() and dump.read_bytes() != whole


def test_the_backups_of_a_standbys_unfinished_copy_say_so(tmp_path, new_server):
    source, standby, target = (new_server().start() for _ in range(3))
    file, warning = tmp_path / "backup", f"unfinished standby, so it may lack keys of 127.0.0.1:{source.port}"
    with Archiver(tmp_path).start(standby) as archiver:
        archiver.wait()
        mark = Mark(b"", f"127.0.0.1:{source.port}", "history", "consumer", 15, is_copying=True)
        Standby(Address("127.0.0.1", standby.port, "default", ""), 60).set_mark(mark)
        assert "no complete copy" in ctl("-p", standby.port, "backup", file, status=1)["error"]
        during = archiver.wait()
        with following(tmp_path, source, standby):
            catch_up(source, standby)
        after = archiver.wait()
        assert warning in str(archiver.restore(target, during, status=1)["warnings"])
        check_hidden(target.port)
        assert warning not in str(archiver.restore(target, after)["warnings"])
