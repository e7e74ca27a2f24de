"""Emptied disks, strangers, copies and changed addresses, with real processes."""

import json
import shutil
import signal
import stat
from pathlib import Path

import pytest
import redis

from tests.certificates import Authority
from tests.cluster.processes import Cluster, Command, Commands, Node, wait_for
from tests.cluster.release import SECOND_RELEASE, UpgradableCluster, extract_release
from tests.forked_process import pause
from tools.ports import free_ports, free_series

KEYS = {b"key%d" % number: b"value" for number in range(100)}


def identity(node: Node | Command) -> dict[str, object]:
    return json.loads((node.data / "identity.json").read_text())


def peer_ports(node: Node | Command) -> list[int]:
    with node.client(protocol=3, decode_responses=True) as client:
        nodes = client.execute_command("MAKO", "STATUS")["nodes"]
    return [int(each["peer_address"].rpartition(":")[2]) for each in nodes]


def grow(commands: Commands) -> list[Command]:
    first = commands.new().start().ready()
    nodes = [first, *(commands.new().start("--join", first.address).ready() for _ in range(2))]
    wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
    assert first.client().mset(KEYS)
    return nodes


def test_an_emptied_node_does_not_vote_and_rejoins(tmp_path: Path) -> None:
    with Cluster(tmp_path).start() as cluster:
        assert stat.S_IMODE(cluster[1].data.stat().st_mode) == 0o700
        cluster[2].kill()
        assert wait_for(lambda: cluster[1].client().mset(KEYS), "a write")
        cluster[1].kill(), cluster[3].kill()
        shutil.rmtree(cluster[3].data)
        cluster[2].start(), cluster[3].start()
        wait_for(lambda: "has lost its data directory and does not vote" in cluster[3].output(), "it says so")
        cluster[1].start()
        wait_for(lambda: "this node is now a voter" in cluster[3].output(), "it has rejoined")
        assert cluster.wait_equal() == KEYS


def test_a_standalone_node_that_has_lost_its_disk_learns_of_its_cluster(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first, second, third = grow(commands)
        for each in commands.all:
            each.kill()
        shutil.rmtree(first.data)
        first.start().ready()
        second.start("--join", first.address).ready(), third.start().ready()
        assert wait_for(lambda: second.client().mget(KEYS), "the survivors serve") == [*KEYS.values()]
        wait_for(lambda: "has a member at this address" in first.output(), "it is told")
        for request in ("SET k v", "GET key0", "DBSIZE", "SCAN 0", "FT._LIST", "SUBSCRIBE news", "MULTI", "SYNC"):
            with pytest.raises(redis.ResponseError, match="--repair --join"):
                first.client().execute_command(*request.split())
        assert first.client().ping() and first.status()["nodes"]
        with pytest.raises(redis.ResponseError, match="--repair --join"):
            first.client().eval("return redis.call('SET', KEYS[1], 'v')", 1, "k")
        first.kill()
        first.start("--repair", "--join", second.address).ready()
        wait_for(lambda: second.voters() == second.members() == [2, 3, 4], "it has replaced its former self")


def test_an_emptied_first_node_with_a_former_password_learns_of_its_cluster(tmp_path):
    with Commands(tmp_path) as commands:
        first = commands.new().start("--requirepass", "old").ready()
        second = commands.new().start("--join", first.address, "--requirepass", "old").ready()
        first.password = "old"
        wait_for(lambda: first.members() == [1, 2] and second.client(password="old").set("k", "v"), "it has joined")
        assert first.client().config_set("requirepass", "new")
        first.kill(), second.kill()
        shutil.rmtree(first.data)
        first.start("--requirepass", "old").ready(), second.start("--requirepass", "new").ready()
        wait_for(lambda: "has a member at this address" in first.output(), "it is told")


def test_a_new_cluster_with_a_dead_members_address_is_left_alone(tmp_path: Path) -> None:
    with Cluster(tmp_path / "old").start() as old, Cluster(tmp_path / "new") as new:
        old[3].kill()
        assert wait_for(lambda: old[1].client().set("k", "old"), "a write")
        new[3].peer_port = old[3].peer_port
        new.write_config()
        new[3].start()
        wait_for(lambda: new[3].output().count("refused a peer") == 2, "both callers are refused")
        new.start(new[1], new[2])
        assert new[3].client().set("k", "new")
        assert [each.client().get("k") for each in (old[1], old[2], new[1])] == [b"old", b"old", b"new"]
        assert identity(old[1])["cluster_id"] != identity(new[3])["cluster_id"] == identity(new[1])["cluster_id"]


def test_a_copy_with_its_own_file_is_a_cluster_at_new_addresses(tmp_path: Path) -> None:
    original, copy = (Cluster(tmp_path / name, disk_ballast_bytes=0) for name in ("original", "copy"))
    with original.start(), copy:
        assert original[1].client().mset(KEYS)
        for node, other in zip(original.nodes, copy.nodes):
            node.kill()
            shutil.copytree(node.data, other.data)
        original.start()
        before = [len(node.output()) for node in original.nodes]
        copy.start()
        assert copy[1].client().set("only", "here")
        wait_for(lambda: peer_ports(copy[1]) == [node.peer_port for node in copy.nodes], "the addresses are recorded")
        assert copy.wait_equal() == {**KEYS, b"only": b"here"} and original.wait_equal() == KEYS
        assert not any("warning" in node.output()[size:] for node, size in zip(original.nodes, before))


def test_a_copy_without_a_file_is_refused_and_cuts_no_link(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first, second, third = grow(commands)
        copy = commands.new()
        pause(second.process.pid)
        shutil.copytree(second.data, copy.data)
        second.process.send_signal(signal.SIGCONT)
        copy.start("--peer-port", str(copy.port + 10_000)).ready()
        wait_for(lambda: all("is a copy or a stranger" in each.output() for each in (first, third, copy)), "a refusal")
        assert not any("connection to node" in each.output() for each in (first, second, third))
        second.kill()
        second.start().ready()
        assert wait_for(lambda: second.client().set("k", "v"), "the original is taken again")
        assert first.output().count("is a copy or a stranger") == 1
        assert peer_ports(first) == [each.port + 10_000 for each in (first, second, third)]


def test_the_addresses_of_joined_nodes_change_one_by_one_and_all_at_once(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        nodes = first, second, _ = grow(commands)
        second.kill()
        second.host = "127.0.0.2"
        second.start("--bind", second.host, "--peer-port", str(port := free_ports(1)[0])).ready()
        wait_for(lambda: first.status()["nodes"][1]["peer_address"] == f"127.0.0.2:{port}", "the move is recorded")
        assert wait_for(lambda: second.client().get("key0"), "a read") == b"value"
        for each in nodes:
            each.kill()
            each.host, each.port = "127.0.0.1", free_series()
        for each in nodes:
            each.start("--peer-port", str(each.port + 10_000), "--join", first.address)
        wait_for(lambda: peer_ports(first) == [each.port + 10_000 for each in nodes], "all moves are recorded")
        first.kill()
        assert wait_for(lambda: second.client().mget(KEYS), "a read") == [*KEYS.values()]


def test_a_node_joins_with_certificates_and_tls_replication_alone(authority: Authority, tmp_path: Path) -> None:
    tls = [word for name, value in authority.parameters().items() for word in (f"--{name}", value)]
    with Commands(tmp_path) as commands:
        first, new = commands.new(), commands.new()
        first.start(*tls, "--tls-port", str(first.port + 100)).ready()
        words = ("--tls-replication", "yes", "--join", f"{first.host}:{first.port + 100}")
        assert "tls-replication needs tls-cert-file" in new.start(*words).refusal()
        new.start(*tls, *words).ready()
        assert first.members() == [1, 2]


def test_sigterm_ends_the_wait_to_join(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        new, absent = commands.new(), commands.new()
        new.start("--join", f"{absent.address},{new.address}")
        wait_for(lambda: "waiting to join" in new.output(), "it waits")
        assert new.stop() == 0  # by its handler, which is all that process 1 has
        assert not new.data.exists()


def test_a_released_cluster_gets_its_ids_at_the_upgrade(tmp_path: Path) -> None:
    """Node 3 loses its disk before any directory was recorded, and node 2 has missed the writes."""
    with UpgradableCluster(tmp_path, shards=2).use(extract_release(tmp_path / "release", SECOND_RELEASE)) as cluster:
        cluster.start()
        cluster[2].kill()
        assert wait_for(lambda: cluster[1].client().mset(KEYS), "a write")
        cluster[1].kill(), cluster[3].kill()
        assert "directory_id" not in identity(cluster[1])
        shutil.rmtree(cluster[3].data)
        cluster.use(None)
        cluster[2].start(), cluster[3].start()
        wait_for(lambda: "start nodes 1, 3 with" in cluster[2].output(), "an empty node makes no majority")
        cluster[1].start()
        wait_for(lambda: "has admitted this node's new data directory" in cluster[3].output(), "it has rejoined")
        assert cluster.wait_equal() == KEYS
        assert len({identity(node)["cluster_id"] for node in cluster.nodes} - {""}) == 1
        assert len({identity(node)["directory_id"] for node in cluster.nodes}) == 3


def test_the_workers_of_a_server_move_together(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        server = commands.new().start("--workers", "3").ready()
        assert server.client().mset(KEYS)
        assert server.stop() == 0
        server.host, port = "127.0.0.2", free_series()
        server.start("--bind", server.host, "--peer-port", str(port + 10_000)).ready()
        assert wait_for(lambda: server.client().mget(KEYS), "a read") == [*KEYS.values()]
        expected = [f"127.0.0.2:{port + offset}" for offset in (10_000, 10_100, 10_200)]
        wait_for(lambda: [node["peer_address"] for node in server.status()["nodes"]] == expected, "the new addresses")
