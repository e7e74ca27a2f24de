"""The tools and the copying commands cope with what happens around them."""

import resource
import socket
from functools import partial

import pytest
import redis

from makoredis.client.wire import NoReply, Wire
from makoredis.copying.archive.archive import Archive
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_copies import sync, values_in
from tests.cluster.following import makoctl
from tests.cluster.processes import Cluster, ServerProcess, wait_for
from tools.ports import free_ports


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess(tmp_path_factory.mktemp("server")) as server:
        yield server


def test_each_does_not_repeat_a_command_whose_reply_is_lost(server, monkeypatch):
    ask_all = Wire.ask_all

    def lossy(wire, requests):
        if (replies := ask_all(wire, requests)) == [1]:
            raise NoReply("lost", ConnectionError("lost"))
        return replies

    monkeypatch.setattr(Wire, "ask_all", lossy)
    assert "may have been executed" in ctl("-p", server.port, "each", "INCR", "count", status=1)["errors"]["1"]
    assert server.client().get("count") == b"1"


def test_words_and_passwords_need_not_be_utf_8(server, tmp_path):
    ctl("-p", server.port, "each", "ACL", "SETUSER", "latin", "on", ">\udce9", "+@all")
    assert server.client(username="latin", password=b"\xe9").ping()
    for words in (["status"], ["backup", tmp_path / "backup"]):
        ctl("-p", server.port, "--user", "latin", "-a", "\udce9", *words)


def test_a_node_without_free_descriptors_refuses_a_copy(server):
    client, limits = server.client(single_connection_client=True), partial(resource.prlimit, server.pid)
    assert client.set("key", 1)
    usual = limits(resource.RLIMIT_NOFILE)
    limits(resource.RLIMIT_NOFILE, (3, usual[1]))
    try:
        for words in (["SYNC"], ["MIGRATE", "127.0.0.1", server.port, "key", 1, 1000]):
            with pytest.raises(redis.ResponseError, match="Too many open files"):
                client.execute_command(*words)
            assert client.ping()
    finally:
        limits(resource.RLIMIT_NOFILE, usual)
    assert values_in(sync(server.port))[b"key"] == b"1"


@pytest.mark.parametrize("is_all", [False, pytest.param(True, marks=pytest.mark.long)])
def test_what_is_pruned_during_a_verification_is_no_damage(server, tmp_path, monkeypatch, is_all):
    def check_late(archive):
        first = min((tmp_path / "archive" / "full").iterdir())
        archiver.start(server, "--keep", "1s")
        assert not is_all or back_up()
        wait_for(lambda: not first.exists(), "the first backup is pruned")

    with Archiver(tmp_path).start(server) as archiver:
        back_up = partial(ctl, "-p", server.port, "full-backup", *archiver.place)
        assert archiver.wait() and (is_all or back_up()) and archiver.stop() == 0
        monkeypatch.setattr(Archive, "check_copy", check_late)
        status = archiver.status("--verify", status=int(is_all))
        assert "repeat it" in status["error"] if is_all else status["periods"] and not status["damage"]


@pytest.mark.long
def test_replicas_are_served_after_the_named_node_has_died(tmp_path):
    (port,), log = free_ports(1), tmp_path / "log"
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster:
        seed = cluster.leader()
        with makoctl(log, "-p", seed.port, "--timeout", 10, "serve-replicas", "--port", port):
            wait_for(lambda: "serving" in log.read_text(), "it listens")
            seed.kill()
            with socket.create_connection(("127.0.0.1", port), 60) as sock, sock.makefile("rb") as replies:
                sock.sendall(b"PSYNC ? -1\r\n")
                assert any(line.startswith(b"$") for line in replies)
