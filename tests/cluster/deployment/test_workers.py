"""`makoredis --workers N` and `makoredis demo`, with real processes."""

import fcntl
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from makoredis.admin.ctl import makoctl
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Command, Commands, wait_for
from tests.cluster.release import extract_release
from tools.ports import free_ports, free_series
from tools.server_command import server_command

KEYS = {f"key:{number}": f"{number}" for number in range(200)}


def _own(server: Command, worker: int) -> redis.Redis:
    return server.client(port=server.port + 100 * worker)


def _pid(server: Command, worker: int) -> int:
    return _own(server, worker).info("server")["process_id"]


def _has_all_keys(server: Command) -> bool:
    with server.client(decode_responses=True) as client:
        return client.mget(KEYS) == list(KEYS.values()) and client.dbsize() == len(KEYS)


def _leaders(server: Command) -> list[int]:
    return sorted(shard["leader"] or 0 for shard in server.status()["shards"])


def _client_id_from(source: str, server: Command) -> int:
    with socket.create_connection((server.host, server.port), WAIT_SECONDS, (source, 0)) as connection:

        def answer():
            """A worker that takes longer than a quarter of a second to start says LOADING meanwhile.

            It would close a connection on which it has refused CLIENT ID.
            """
            connection.sendall(b"PING\r\n")
            return connection.recv(64) == b"+PONG\r\n"

        wait_for(answer, "the worker has started")
        connection.sendall(b"CLIENT ID\r\n")
        return int(connection.recv(64)[1:])


def test_an_existing_directory_is_divided_among_workers_and_merged_again(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        server = commands.new().start().ready()
        server.password = "word"
        assert server.client(password=None).mset(KEYS)
        assert server.stop() == 0

        server.start("--workers", "2", "--requirepass", "word").ready()
        wait_for(lambda: _leaders(server) == [1, 2], "each worker leads a shard")
        wait_for(lambda: [len(each["replicas"]) for each in server.status()["shards"]] == [1, 1], "one copy of each")
        assert server.output().count("ready on") == 1
        assert _has_all_keys(server)
        with redis.RedisCluster(server.host, server.port, password="word") as client:
            assert {node.port for node in client.get_primaries()} == {server.port + 100, server.port + 200}
            assert all(client.get(key) == value.encode() for key, value in KEYS.items())
        assert server.stop() == 0

        server.start("--workers", "1", "--requirepass", "word").ready()
        wait_for(lambda: not list(server.data.glob("worker-*")), "the second worker's directory is deleted")
        assert server.members() == [1]
        assert server.stop() == 0
        assert _has_all_keys(server.start("--requirepass", "word").ready())


def test_workers_behave_as_one_server(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        server = commands.new().start("--workers", "2", "--pidfile", str(tmp_path / "pid")).ready()
        assert (tmp_path / "pid").read_text() == f"{server.process.pid}\n"
        assert server.client().mset(KEYS)

        # A connection pool stays with one worker, and other hosts use the other.
        workers = {
            host: {_client_id_from(host, server) // 10**12 for _ in range(8)} for host in ("127.0.0.1", "127.0.0.2")
        }
        assert sorted(map(list, workers.values())) == [[0], [1]]
        sha = server.client().script_load("return 7")
        assert all(server.client().evalsha(sha, 0) == 7 for _ in range(8))

        assert makoctl.main(["--port", str(server.port), "each", "CONFIG", "SET", "timeout", "77"]) == 0
        assert [_own(server, each).config_get("timeout") for each in (1, 2)] == [{"timeout": "77"}] * 2

        other = commands.new().run("--workers", "2", "--port", str(server.port), "--dir", str(tmp_path / "other"))
        assert f"cannot listen on 127.0.0.1 port {server.port}" in other.refusal()

        for number in (1, 2):
            killed = _pid(server, number)
            os.kill(killed, signal.SIGKILL)
            wait_for(lambda: f"worker {number} was ended by SIGKILL; starting it" in server.output(), "it is missed")  # noqa: B023
            for _ in ("while it restarts", "afterwards"):
                assert {host: {_client_id_from(host, server) // 10**12} for host in workers} == workers
                wait_for(lambda: _pid(server, number) != killed and _has_all_keys(server), "the worker is back")  # noqa: B023

        # A worker that leaves the shared port takes no clients there.
        assert _own(server, 2).config_set("port", port := free_ports(1)[0])
        assert {_client_id_from(host, server) // 10**12 for host in workers} == {0}
        assert server.client(port=port).ping()

        _own(server, 2).shutdown()
        assert server.process.wait(WAIT_SECONDS) == 0
        assert not (tmp_path / "pid").exists()

        server.start().ready()  # without the option, the number stays
        assert wait_for(lambda: _has_all_keys(server), "all keys are served")
        server.kill()
        wait_for(lambda: len(re.findall(r"worker \d: stopped", server.output())) == 2, "the workers stop too")

        (server.data / "worker-2" / "identity.json").write_text("{")
        assert server.start().process.wait(WAIT_SECONDS) == 1
        assert "worker 2 exited with status 1 before it was ready" in server.output()


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("--workers", "0"), "--workers: 0 is not from 1 to 64"),
        (("--workers", "2", "--durability", "memory"), "durability 'memory' is for a single process"),
        (("--workers", "2", "--port", "0"), "needs a fixed port"),
    ],
)
def test_what_cannot_have_workers_is_refused(tmp_path: Path, words: tuple[str, ...], reason: str) -> None:
    with Commands(tmp_path) as commands:
        server = commands.new()
        assert reason in server.start(*words).refusal()
        assert not server.data.exists()


def test_workers_are_refused_where_every_node_holds_every_shard(tmp_path: Path) -> None:
    with Cluster(tmp_path, 2) as cluster:
        assert cluster[1].start("--workers", "2").process.wait(WAIT_SECONDS) == 1
        assert "the cluster has no replication_factor" in cluster[1].output()
        assert not cluster[1].data.exists()


def test_a_member_that_is_given_workers_without_its_file_stays_as_it_was(tmp_path: Path) -> None:
    with Cluster(tmp_path, 2) as cluster, Commands(tmp_path) as commands:
        cluster[1].start()
        wait_for(lambda: "ready on" in cluster[1].output(), "the ready line")
        cluster[1].kill()
        server = commands.new()
        server.data = cluster[1].data
        assert server.start("--workers", "2").process.wait(WAIT_SECONDS) == 1
        assert "this directory belongs to a cluster of nodes 1, 2" in server.output()
        assert not (server.data / "member.json").exists()


@pytest.mark.long
def test_a_repaired_machine_returns_with_its_workers(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        commands.new().start("--join", first.address).ready()
        third = commands.new().start("--join", first.address, "--workers", "2").ready()
        wait_for(lambda: len(first.members()) == 4 and not first.status()["placement"]["moves"], "all have joined")
        third.stop()
        assert "2 workers" in third.start("--repair", "--join", first.address).ready().output()
        wait_for(lambda: first.members() == [1, 2, 5, 6], "the new workers replace the old ones")


@pytest.mark.long
def test_machines_with_workers_never_hold_a_shard_twice(tmp_path: Path) -> None:
    with Cluster(tmp_path, 2, shards=4, replication_factor=3) as cluster, Commands(tmp_path) as commands:
        for node in (cluster[1], cluster[2]):
            node.port = free_series()
            node.peer_port = node.port + 10_000
        cluster.write_config()
        for node in (cluster[1], cluster[2]):
            node.start("--workers", "2")
        wait_for(lambda: all("ready on" in cluster[each].output() for each in (1, 2)), "both machines are ready")
        assert cluster[1].client().mset(KEYS)
        third = commands.new().start("--workers", "2", "--join", f"127.0.0.1:{cluster[1].port}").ready()

        def is_even() -> bool:
            status = third.status()
            machines = {node["id"]: node["machine"] for node in status["nodes"]}
            holders = [[each["node"] for each in shard["replicas"]] for shard in status["shards"]]
            is_apart = all(len({machines[node] for node in nodes}) == len(nodes) == 3 for nodes in holders)
            return is_apart and all(sum(node in nodes for nodes in holders) == 2 for node in machines)

        wait_for(is_even, "each machine has every shard, half of them on each worker", 180)
        assert _has_all_keys(third)


def test_the_demo_prints_what_to_try_and_cleans_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with Commands(tmp_path) as commands:
        demo = commands.new()
        demo.port = free_series(step=1)
        demo.run("demo", "--nodes", "2", "--shards", "2", "--port", str(demo.port))
        wait_for(lambda: f"redis-cli -p {demo.port} MSET" in demo.output(), "the hints")
        assert demo.client().mset(KEYS)
        assert demo.client(port=demo.port + 1).dbsize() == len(KEYS)
        assert "choose other ports" in commands.new().run("demo", "--port", str(demo.port)).refusal()
        assert len(list(tmp_path.glob("makoredis-demo-*"))) == 1
        demo.process.send_signal(signal.SIGINT)
        assert demo.process.wait(WAIT_SECONDS) == 0
        assert not list(tmp_path.glob("makoredis-demo-*"))


@pytest.mark.long
def test_workers_start_as_a_daemon_from_a_redis_conf(tmp_path: Path) -> None:
    server, pid_file = Command(tmp_path, "data"), tmp_path / "pid"
    conf = tmp_path / "redis.conf"
    conf.write_text(f"port {server.port}\ndir {tmp_path}\ndaemonize yes\npidfile {pid_file}\ntimeout 1\n")
    try:
        command = [*server_command(), str(conf), "--workers", "3", "--save", "", "--durability", "sync"]
        done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=WAIT_SECONDS, check=True)
        assert "3 workers" in done.stdout
        wait_for(lambda: _leaders(server) == [1, 2, 3], "each worker leads a shard")
        assert server.client().mset(KEYS)
    finally:
        if pid_file.exists():
            os.kill(int(pid_file.read_text()), signal.SIGTERM)
    wait_for(lambda: not pid_file.exists(), "it stops")


@pytest.mark.long
def test_no_key_is_lost_when_the_number_changes_and_the_server_is_killed_meanwhile(tmp_path: Path) -> None:
    release = extract_release(tmp_path / "release")
    with Commands(tmp_path) as commands:
        server = commands.new()
        words = ["-m", "makoredis", "--port", str(server.port), "--dir", str(server.data)]
        with subprocess.Popen([sys.executable, *words], cwd=release, stdout=subprocess.DEVNULL) as old:
            try:
                wait_for(lambda: server.client().mset(KEYS), "the release takes the keys")
            finally:
                old.terminate()
        for count, line in [(3, "has joined"), (3, "dividing the slots"), (2, "moving the shards"), (4, "has joined")]:
            server.start("--workers", str(count))
            wait_for(lambda line=line: line in server.output(), line)
            children = Path(f"/proc/{server.process.pid}/task/{server.process.pid}/children").read_text().split()
            server.kill()
            for pid in children:
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            wait_for(lambda: all(map(_is_unlocked, server.data.rglob("lock"))), "the workers have ended")
        server.start("--workers", "2").ready()
        wait_for(lambda: len(server.members()) == len({*_leaders(server)}) == 2, "two workers have the shards")
        assert _has_all_keys(server)


def _is_unlocked(path: Path) -> bool:
    with path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    return True
