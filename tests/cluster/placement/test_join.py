"""`makoredis --join`, with real processes."""

import json
import shutil
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Event

import pytest
import redis

from makoredis.boot.join import joining
from makoredis.command_line import main
from makoredis.server.users.node_login import finder_password, node_password
from tests.certificates import Authority
from tests.cluster.archiving import ctl
from tests.cluster.namespaces import Network, Unavailable
from tests.cluster.processes import Cluster, Command, Commands, wait_for
from tests.forked_process import pause


def _count(node: Command, is_done: Event) -> int:
    count = 0
    with node.client(single_connection_client=True) as client:
        while not is_done.wait(0.005):
            count += 1
            assert client.incr("counter") == count
    return count


def test_a_standalone_node_grows_into_three_replicas_without_a_restart(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands, ThreadPoolExecutor() as pool:
        first, second, third = commands.new(), commands.new(), commands.new()
        first.start("--databases", "20").ready()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((first.host, first.port + 10_000))
        is_done = Event()
        counted = pool.submit(_count, first, is_done)
        try:
            second.start("--join", first.address, "--zone", "b")
            third.start("--join", first.address, "--zone", "c")
            wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        finally:
            is_done.set()
        count = counted.result()
        assert {node["zone"] for node in first.status()["nodes"]} == {None, "b", "c"}
        assert (second.data / "member.json").stat().st_mode & 0o077 == 0

        for each in commands.all:
            each.kill()
        second.start("--join", first.address).ready()  # the member that it names is gone
        third.run("--dir", str(third.data)).ready()
        assert wait_for(lambda: third.client().get("counter"), "a read") == b"%d" % count
        assert third.client(db=19).set("k", "v")
        first.start("--databases", "20").ready()
        assert wait_for(lambda: first.client(db=19).get("k"), "a read at the first node") == b"v"
        assert {node["zone"] for node in first.status()["nodes"]} == {None, "b", "c"}


def test_a_cluster_from_a_file_keeps_a_node_that_the_file_does_not_name(tmp_path: Path) -> None:
    with Cluster(tmp_path, 2, election_ms=600) as cluster, Commands(tmp_path) as commands:
        cluster.start()
        new = commands.new().start("--join", f"{cluster[2].host}:{cluster[2].port}").ready()
        wait_for(lambda: new.voters() == [1, 2, 3], "three voters")
        assert json.loads((new.data / "member.json").read_text())["keys"]["election_ms"] == 600
        assert new.client().set("k", "v")
        cluster[1].kill(), cluster[2].kill()
        cluster[1].start()
        assert wait_for(lambda: cluster[1].client().get("k"), "a read") == b"v"


def test_a_node_that_dies_while_it_joins_is_replaced_by_its_next_attempt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def die(*arguments, add=joining.ask_to_add) -> None:
        add(*arguments)
        raise KeyboardInterrupt

    monkeypatch.setattr(joining, "ask_to_add", die)
    with Commands(tmp_path) as commands:
        first, second = commands.new().start().ready(), commands.new()
        assert main(["--join", first.address, "--port", str(second.port), "--dir", str(second.data)]) == 130
        assert first.members() == [1, 2]
        assert "has not finished joining" in second.start().refusal()
        assert first.client().set("k", "v")
        second.start("--join", first.address).ready()
        wait_for(lambda: first.members() == [1, 3], "the first attempt is removed")
        assert wait_for(lambda: second.client().get("k"), "a read") == b"v"


def test_a_join_needs_the_secret_and_a_refusal_changes_nothing(tmp_path: Path) -> None:
    login = ("--requirepass", "word", "--masterauth", "secret")
    with Commands(tmp_path) as commands:
        first, new = commands.new().start(*login).ready(), commands.new()
        first.password = new.password = "word"
        file = tmp_path / "other.yml"
        file.write_text("cluster: other\n")
        for words, reason in [
            ((), "needs its password"),
            (("--requirepass", "guess"), "needs its password"),
            (("--requirepass", "guess", *login[2:]), "needs its password"),
            (login[:2], "wrong or missing secret"),
            ((*login[:3], "guess"), "wrong or missing secret"),
            (("--config", str(file), *login), "this is cluster 'makoredis', not 'other'"),
            (("--durability", "memory", *login), "durability 'memory' is for a single node"),
            (("--databases", "3", *login), "the cluster has 16 databases"),
            (("--peer-port", str(first.port), *login), "cannot listen for other nodes"),
        ]:
            assert reason in new.start("--join", first.address, *words).refusal()
            assert not new.data.exists()
        assert first.members() == [1]
        assert not (first.data / "member.json").exists()
        assert "has other data" in new.run("--join", first.address, "--dir", str(first.data), *login).refusal()
        new.start("--join", first.address, *login).ready()
        later = commands.new().start("--join", first.address, "--requirepass", "revoked", *login[2:]).ready()
        assert first.members() == [1, 2, 3] and later.client(password="word").get("key") is None


@pytest.mark.parametrize("secret", ["", "former password"])
def test_a_standalone_node_gives_nothing_to_a_client_without_its_password(tmp_path, secret):
    """A proxy may run as the node's system user, and a redis.conf often has an old password as its `masterauth`."""
    with Commands(tmp_path) as commands:
        node = commands.new().start("--requirepass", "word", *["--masterauth", secret] * bool(secret)).ready()
        for password in filter(None, ("any", secret, node_password(secret), finder_password(""))):
            with pytest.raises(redis.AuthenticationError):
                node.client(username="masterauth", password=password).execute_command("MAKO", "JOIN", "ROSTER")
        finder = node.client(username="masterauth", password=finder_password(secret or "word"))
        for words in (("JOIN", "ROSTER"), ("JOIN", "OFFER", "{}", ""), ("RECOVER", "STATE"), ("STATUS",)):
            with pytest.raises(redis.exceptions.NoPermissionError):
                finder.execute_command("MAKO", *words)


def test_joining_opens_no_way_around_the_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Commands(tmp_path) as commands:
        first = commands.new().start("--requirepass", "word").ready()
        monkeypatch.setenv("MAKOREDIS_PASSWORD", "word")
        new = commands.new().start("--join", first.address).ready()
        first.password = "word"
        assert first.client().set("k", "v")
        assert first.status()["warnings"] == []  # the peer port has a generated secret
        with pytest.raises(redis.AuthenticationError):
            new.client().get("k")
        assert new.client(password="word").get("k") == b"v"


def test_a_member_in_memory_and_another_cluster_are_refused(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first, other, new = commands.new().start(), commands.new().start("--durability", "memory"), commands.new()
        assert "durability 'memory'" in new.start("--join", other.ready().address).refusal()
        assert "is this node itself" in new.start("--join", new.address).refusal()
        other.kill()
        other.start().ready()
        new.start("--join", first.ready().address).ready().kill()
        assert "belongs to another cluster" in new.start("--join", other.address).refusal()
        assert other.members() == [1]


def test_an_address_without_a_server_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(joining, "UNREACHABLE_SECONDS", 0)
    absent, new = Command(tmp_path, "absent"), Command(tmp_path, "new")
    assert main(["--join", absent.address, "--port", str(new.port), "--dir", str(new.data)]) == 1
    assert capsys.readouterr().err == f"makoredis: --join: no server at {absent.address}: Connection refused\n"
    assert not new.data.exists()


@pytest.mark.long
def test_a_joined_node_is_repaired_and_a_removed_one_returns_as_a_new_node(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        second, third = (commands.new().start("--join", first.address).ready() for _ in range(2))
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        assert first.client().set("k", "v")
        second.kill()
        shutil.rmtree(second.data / "db")
        pause(first.process.pid)
        second.start()
        wait_for(lambda: "until the cluster has repaired it" in second.output(), "it waits for the others")
        second.kill()
        first.process.send_signal(signal.SIGCONT)
        second.start("--repair", "--join", first.address).ready()
        wait_for(lambda: "now a voter" in second.output().partition("--repair was given")[2], "node 2 is repaired")
        third.kill()
        wait_for(lambda: first.client().execute_command("MAKO", "REMOVE", 3), "the removal is accepted")
        wait_for(lambda: first.members() == [1, 2], "node 3 is removed")
        third.start("--join", first.address).ready()
        wait_for(lambda: first.voters() == [1, 2, 4], "it votes as node 4")
        assert third.client().get("k") == b"v"
        assert len([*tmp_path.glob("*.damaged-*"), *tmp_path.glob("*/damaged-*")]) == 2


@pytest.mark.long
@pytest.mark.parametrize("size", [3, 4])
def test_a_node_of_a_file_is_repaired_where_shards_are_placed(tmp_path: Path, size: int) -> None:
    with Cluster(tmp_path, size, shards=4, replication_factor=3).start() as cluster:
        keys = {b"key%d" % number: b"value" for number in range(100)}
        assert cluster[1].client().mset(keys)
        cluster[3].kill()
        shutil.rmtree(cluster[3].data)
        cluster[3].start("--repair")
        wait_for(lambda: "has admitted this node's new data directory" in cluster[3].output(), "it is back")
        wait_for(lambda: cluster[3].info("mako")["shards_held"] == 12 // size, "it has its share again")
        client = cluster[1].client(protocol=3)
        wait_for(lambda: client.execute_command("MAKO", "PLAN", "NEXT")[b"is_settled"], "all moves are over")
        cluster[2].kill()
        assert wait_for(lambda: client.mget(keys), "a read that needs the repaired node") == list(keys.values())


@pytest.mark.long
def test_labels_on_the_command_line_do_not_change_the_first_placement(tmp_path: Path) -> None:
    """Each first member sees only its own options, so they would disagree on the first members of a shard."""
    with Cluster(tmp_path, 4, shards=4, replication_factor=3) as cluster:
        placements = []
        for node in (cluster[1], cluster[2]):
            node.start(*(("--zone", "z", "--region", "r") if node.id == 1 else ()))
            status = wait_for(lambda node=node: node.client(protocol=3).execute_command("MAKO", "STATUS"), "a status")
            placements.append(status[b"placement"][b"shards"])
        assert placements[0] == placements[1]


@pytest.mark.long
def test_an_observer_joins_over_tls(authority: Authority, tmp_path: Path) -> None:
    tls = [word for name, value in authority.parameters().items() for word in (f"--{name}", value)]
    with Commands(tmp_path) as commands:
        first, new = commands.new(), commands.new()
        first.start(*tls, "--tls-cluster", "yes", "--tls-port", str(first.port + 100)).ready()
        assert first.client().set("k", "v")
        assert "the cluster has tls-cluster yes" in new.start("--join", first.address).refusal()
        words = (*tls, "--tls-cluster", "yes", "--tls-replication", "yes", "--observer")
        new.start(*words, "--join", f"{first.host}:{first.port + 100}").ready()
        assert new.stop() == 0
        new.start(*words).ready()
        wait_for(lambda: [node["role"] for node in first.status()["nodes"]] == ["leader", "observer"], "an observer")
        with new.client(single_connection_client=True) as client:
            client.execute_command("READONLY")
            assert wait_for(lambda: client.get("k"), "a read") == b"v"
        assert first.voters() == [1]


def test_another_machine_joins_without_bind_but_not_past_protected_mode(tmp_path: Path) -> None:
    with ExitStack() as stack:
        try:
            network = stack.enter_context(Network(2))
        except Unavailable as error:
            pytest.skip(str(error))
        commands = stack.enter_context(Commands(tmp_path))
        first, new = commands.new(), commands.new()
        for number, each in enumerate((first, new), 1):
            each.namespace, each.host = network.namespace(number), network.address(number)
        first.start("--bind", "0.0.0.0").ready()
        assert "is in protected mode" in new.start("--join", first.address).refusal()
        first.kill()
        first.password = new.password = "word"
        first.start("--bind", "0.0.0.0", "--requirepass", "word").ready()
        words = ("--join", first.address, "--requirepass", "word")
        assert "secret would cross the network" in new.start(*words).refusal()
        with network.inside():
            first.client().config_set("masterauth", "secret")
        words += ("--masterauth", "secret")
        assert "other machines cannot reach this node" in new.start(*words, "--bind", "127.0.0.1").refusal()
        new.start(*words).ready()
        with network.inside():
            assert new.client().set("k", "v")
            assert [node["client_address"] for node in first.status()["nodes"]] == [first.address, new.address]


def test_the_first_node_is_repaired_by_the_planner_like_those_that_joined(tmp_path):
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        second, _ = (commands.new().start("--join", first.address).ready() for _ in range(2))
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        wait_for(lambda: b"healthy" in first.client(protocol=2).execute_command("MAKO", "HEALTH"), "three replicas")
        assert first.client().set("k", "v")
        ctl("--port", first.port, "balancer", "off")
        first.kill()
        first.start("--repair", "--join", second.address)
        wait_for(lambda: "balancer is off" in first.output() or "old data" in first.output(), "a verdict")
        assert not list(tmp_path.rglob("*damaged-*"))
        ctl("--port", second.port, "balancer", "on")
        wait_for(lambda: "now a voter" in first.output().partition("--repair was given")[2], "node 1 is repaired")
        assert first.voters() == [1, 2, 3] and first.client().get("k") == b"v"
