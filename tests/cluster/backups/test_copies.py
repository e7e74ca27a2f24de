"""Taking a copy changes nothing that a client or a later start can see, and loading one needs the right to RESTORE."""

import socket
import time
from functools import partial
from io import BytesIO

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.data.blocks import block_of
from makoredis.data.rdb.file import Entry, read_file
from tests.cluster import processes
from tests.cluster.archiving import ctl
from tests.cluster.backups.test_backup import contents, fill
from tests.cluster.processes import Commands, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401 - a fixture
from tests.forked_process import MAKOREDIS, start_forked

LOAD = ("MAKO.LOAD", "REPLACE", block_of([b""], [b"value"], [0]).encode(), "key")


def sync(port):
    with socket.create_connection(("127.0.0.1", port), 120) as sock, sock.makefile("rb") as replies:
        sock.sendall(b"SYNC\r\n")
        return replies.read(int(replies.readline()[1:]))


def values_in(rdb):
    return {item.key: item.value for item in read_file(BytesIO(rdb)) if isinstance(item, Entry)}


def export(port, folder):
    assert rdb_tool.main(["export", str(folder / "export"), "--port", str(port)]) == 0
    return (folder / "export").read_bytes()


def check_copies(port, folder, expected):
    ctl("-p", port, "backup", folder / "backup")
    assert ctl("check", folder / "backup")["keys"] == len(expected)
    assert values_in(sync(port)) == values_in(export(port, folder)) == expected


def save_facts(client):
    return client.lastsave(), {name: value for name, value in client.info("persistence").items() if "rdb_" in name}


@pytest.mark.parametrize(("durability", "has_dump"), [("memory", False), ("sync", False), ("interval", True)])
def test_a_copy_is_no_save(new_server, configured, tmp_path, durability, has_dump):  # noqa: F811
    server = (configured("appendonly yes") if has_dump else new_server(durability=durability)).start()
    client = server.client()
    assert client.set("saved", 1) and client.save() and client.rename("saved", "later")
    wait_for(lambda: time.time() > client.lastsave().timestamp() + 1, "LASTSAVE could change")
    before = save_facts(client)
    check_copies(server.port, tmp_path, {b"later": b"1"})
    assert save_facts(client) == before
    assert [values_in(each.read_bytes()) for each in server.folder.rglob("dump.rdb")] == [{b"saved": b"1"}] * has_dump
    if durability == "memory":
        server.kill()
        assert server.start().client().keys() == [b"saved"]
    else:
        assert client.save() and client.lastsave() > before[0]
        assert client.info("persistence")["rdb_changes_since_last_save"] == 0


@pytest.mark.parametrize("cold", ["no", pytest.param("yes", marks=pytest.mark.long)])
def test_a_backup_from_memory_has_every_kind_of_value(new_server, tmp_path, cold):
    server = new_server(parameters={"cold-values": cold}).start()
    client = server.client()
    fill(client, 600)
    client.pipeline().rpush("long", *range(30_000)).setrange("wide", 3 << 20, "x").expire("long", 9999).execute()
    assert client.swapdb(3, 5) and client.save() and server.stop() == 0
    server.durability = "memory"
    server.start().client().pipeline().swapdb(5, 3).swapdb(0, 9).set("new", "x" * 5000).rename("new", "moved").execute()
    ctl("-p", server.port, "backup", tmp_path / "backup")
    expected = contents(server)
    ctl("-p", server.port, "restore", "--replace", tmp_path / "backup")
    assert contents(server) == expected


def test_workers_with_a_redis_conf_give_copies(tmp_path):
    with Commands(tmp_path) as commands:
        server, conf = commands.new(), tmp_path / "redis.conf"
        server.data.mkdir()
        conf.write_text(f'port {server.port}\ndir {server.data}\nsave ""\nappendonly yes\n')
        values = {b"key:%d" % number: b"value" for number in range(100)}
        assert server.run(str(conf), "--workers", "2").ready().client().mset(values)
        check_copies(server.port, tmp_path, values)
        ctl("-p", server.port, "snapshot")


def test_copies_follow_rdbcompression(configured, tmp_path):  # noqa: F811
    server = configured().start()
    client, values = server.client(), {b"%d" % number: b'{"id": %d}' % number * 100 for number in range(500)}
    client.mset(values)
    for word, sizes in (("yes", range(50_000)), ("no", range(500_000, 600_000))):
        assert client.config_set("rdbcompression", word) and client.save()
        for rdb in (sync(server.port), export(server.port, tmp_path), (tmp_path / "dump.rdb").read_bytes()):
            assert len(rdb) in sizes and values_in(rdb) == values


SLOW_CHECKPOINT = f"""
import time
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer as keeper
from makoredis.server.transfer import client_thread, full_copy
client_thread.LOCAL_SECONDS = full_copy.LOCAL_SECONDS = 4
is_final = keeper._is_final
keeper._is_final = lambda self, capture: time.monotonic() > self._started + 6 and is_final(self, capture)
{MAKOREDIS}
"""


@pytest.mark.long
def test_sync_waits_for_a_checkpoint_that_outlasts_its_timeout(new_server, monkeypatch):
    monkeypatch.setattr(processes, "start_forked", partial(start_forked, program=SLOW_CHECKPOINT))
    server, began = new_server().start(), time.monotonic()
    assert server.client().set("key", 1) and values_in(sync(server.port)) == {b"key": b"1"}
    assert time.monotonic() > began + 6


SLOW_GRAPH = f"""
import time
from makoredis.data.values.vector_graph import _Graph
from makoredis.server.transfer import client_thread
client_thread.LOCAL_SECONDS = 1
def slowly(self, build=_Graph.build):
    until = time.monotonic() + 1.5
    while time.monotonic() < until:
        yield time.sleep(0.005)
    yield from build(self)
_Graph.build = slowly
{MAKOREDIS}
"""


def test_migrate_waits_for_a_vector_graph_that_outlasts_its_timeout(new_server, monkeypatch):
    target = new_server().start()
    monkeypatch.setattr(processes, "start_forked", partial(start_forked, program=SLOW_GRAPH))
    client = new_server(durability="memory").start().client()
    for number in range(250):
        client.execute_command("VADD", "set", "VALUES", 2, number, 1, number)
    assert client.migrate("127.0.0.1", target.port, "set", 0, 60_000)
    assert target.client().execute_command("VCARD", "set") == 250 and not client.exists("set")


def test_a_backup_does_not_have_the_password_of_the_sentinel_port(new_server, tmp_path):
    for number, stated in enumerate(({}, {"sentinel-pass": "hush"})):
        source, file = new_server(parameters=stated).start(), tmp_path / f"backup{number}"
        source.client().config_set("sentinel-pass", "hush")
        ctl("-p", source.port, "backup", file)
        target = new_server().start()
        ctl("-p", target.port, "restore", file)
        assert b"hush" not in file.read_bytes() and target.client().config_get("sentinel-pass") == {"sentinel-pass": ""}


def test_whoever_may_not_restore_may_not_load(new_server):
    server = new_server().start()
    for rules in (["-restore"], ["-restore", "+restore|other"], ["-restore", "(~other +restore)"], ["-mako.load"]):
        server.client().execute_command("ACL", "SETUSER", "app", "reset", "on", ">word", "~*", "+@all", *rules)
        with pytest.raises(redis.exceptions.NoPermissionError):
            server.client(username="app", password="word").execute_command(*LOAD)
    server.client().execute_command("ACL", "SETUSER", "app", "+mako.load", "-dump")
    assert server.client(username="app", password="word").execute_command(*LOAD) == []
    server = new_server(arguments=["--rename-command", "RESTORE", "hidden"]).start()
    with pytest.raises(redis.ResponseError, match="unknown command"):
        server.client().execute_command(*LOAD)
