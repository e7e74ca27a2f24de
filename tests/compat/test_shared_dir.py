"""Servers whose redis.conf files share `dir` have their own keys, and `save` points warn if they can write no dump."""

import re

import pytest

from makoredis.storage.directory import OWNER_FILE
from tests.cluster.processes import ServerProcess
from tools.ports import free_ports


class FromConf(ServerProcess):
    def words(self):
        return [str(self.folder / "redis.conf"), *self.arguments]


@pytest.fixture
def server(tmp_path):
    """Makes a server from the number of its port and the name of its dump."""
    made, ports = [], free_ports(3)
    (tmp_path / "dir").mkdir()

    def make(port, dump, *arguments):
        made.append(FromConf(tmp_path / str(len(made)), arguments=arguments))
        (made[-1].folder / "redis.conf").write_text(f"dir {tmp_path / 'dir'}\nport {ports[port]}\ndbfilename {dump}\n")
        return made[-1]

    yield make
    for each in made:
        each.kill()


def keys_of(server):
    with server:
        return server.client().keys()


def test_two_servers_that_start_together(server, tmp_path):
    servers = {b"a": server(0, "a.rdb").start(wait=False), b"b": server(1, "b.rdb").start(wait=False)}
    for key, each in servers.items():
        each.wait_until_ready()
        assert each.client().set(key * 9, 1) and each.stop() == 0
    for key, each in reversed(servers.items()):
        assert keys_of(each) == [key * 9]
        assert key * 9 in (tmp_path / "dir" / f"{key.decode()}.rdb").read_bytes()


def test_a_server_keeps_its_data_when_its_port_or_its_dump_changes(server, tmp_path):
    (tmp_path / "dir" / "makoredis-data-for-b.rdb").mkdir()
    for key, port in (("a", 0), ("b", 1)):
        with server(port, f"{key}.rdb") as each:
            each.client().set(key, 1)
    assert keys_of(server(2, "b.rdb")) == keys_of(server(2, "c.rdb")) == [b"b"]
    assert keys_of(server(0, "d.rdb")) == [b"a"]


@pytest.mark.parametrize(("directory", "renames"), [("makoredis-data", False), ("makoredis-data-for-a.rdb", True)])
def test_a_new_port_and_a_new_dump_together_are_refused(server, tmp_path, directory, renames):
    folder = tmp_path / "dir"
    (folder / directory).mkdir()
    with server(0, "a.rdb", "--appendonly", "no" if renames else "yes") as each:
        assert each.client().set("a", 1) and each.client().save()
    if renames:
        (folder / "a.rdb").rename(folder / "b.rdb")
        server(2, "other.rdb").start()
    before = sorted(folder.iterdir())
    named = re.search(r"start it once with (--dir \S+)\. ", server(1, "b.rdb").start_refused())[1]
    assert sorted(folder.iterdir()) == before
    assert keys_of(server(1, "b.rdb", *named.split())) == keys_of(server(1, "b.rdb")) == [b"a"]


def test_a_directory_of_an_earlier_release(server, tmp_path):
    first, data = server(0, "a.rdb").start(), tmp_path / "dir" / "makoredis-data"
    assert first.client().set("a", 1) and first.stop() == 0
    (data / OWNER_FILE).unlink()
    second = server(1, "b.rdb")
    assert f"start it once with --dir {data}" in second.start_refused()
    data.with_name("makoredis-data-for-b.rdb").mkdir()
    assert keys_of(second) == []
    assert keys_of(first) == keys_of(server(2, "c.rdb", "--dir", str(data))) == keys_of(server(2, "c.rdb")) == [b"a"]


def test_a_start_warns_of_a_dump_that_it_cannot_write(server, new_server, tmp_path):
    with server(0, "a.rdb") as each:
        assert "`save`" not in each.output()
    (tmp_path / "dir" / "a.rdb").mkdir()
    assert "a.rdb: it is a directory" in each.start().output()
    with server(1, "b.rdb", "--dir", str(tmp_path / "data")) as each:
        each.kill()
    (each.folder / "redis.conf").write_text(f"dir /proc\nport {each.port}\n")
    assert "`save` cannot write /proc/dump.rdb" in each.start().output()
    assert "but no dump.rdb" in new_server(arguments=["--save", "60 1"]).start().output()
