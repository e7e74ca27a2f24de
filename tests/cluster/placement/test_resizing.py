"""Shards are added to and removed from running clusters."""

import json
from pathlib import Path
from typing import Any

import pytest
import redis

from makoredis.admin.ctl import makoctl
from makoredis.base.ids import NodeId
from makoredis.storage.layout import FORMAT_VERSION, key_shard
from makoredis.storage.store import open_store
from tests.cluster.damage.test_survivor import write_file
from tests.cluster.placement.test_resharding import ACCOUNTS, BALANCE, COUNTERS, Load, is_standalone
from tests.cluster.processes import Cluster, Node, ServerProcess, wait_for
from tests.cluster.release import UpgradableCluster, extract_release, run_makoctl
from tests.cluster.threads import Threads

SMALL: dict[str, Any] = {"disk_free_bytes_min": 0, "disk_ballast_bytes": 0, "cluster": "test"}
KEYS = {f"key:{number}".encode(): str(number).encode() for number in range(300)}
LIBRARY = "#!lua name=lib\nredis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"


def ctl(node: Node, *words: object) -> int:
    return makoctl.main(["-p", str(node.port), *map(str, words)])


def slot_counts(node: Node) -> dict[int, int]:
    with node.client() as client:
        return {each[b"id"]: each[b"slots"] for each in client.execute_command("MAKO SLOTS")[b"shards"]}


def wait_for_replicas(node: Node, shards: set[int]) -> None:
    def has_them() -> bool:
        return {int(name[5:]) for name in node.info("mako") if name[5:].isdigit()} == shards

    wait_for(has_them, f"{node} has replicas of {shards}")


def restart(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.kill()
    cluster.start()


def contents(cluster: Cluster) -> dict[bytes, bytes]:
    return cluster[1].contents(is_replica=False) if is_standalone(cluster) else cluster.wait_equal()


def shards_on_disk(node: Node) -> set[int]:
    """Of a stopped node: the groups that have any row."""
    store = open_store(node.data, cluster="test", node_id=NodeId(node.id), now_ms=0)
    try:
        return {key_shard(key) for key, _ in store.engine.scan(b"c", b"z")}
    finally:
        store.close()


class StrictLoad(Threads):
    """A counter and a reader of all keys at every node. Any error or wrong reply fails the test."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.failures: list[str] = []
        self.rounds = 0
        for node in cluster.nodes:
            self.run(self._run, node, False)
            if not is_standalone(cluster):
                self.run(self._run, node, True)

    def wait_for_rounds(self, more: int) -> None:
        goal = self.rounds + more
        wait_for(lambda: self.rounds > goal or self.failures, "the load goes on")

    def _run(self, node: Node, is_readonly: bool) -> None:
        counters = [f"{node.name}:{number}" for number in range(8)]
        try:
            with node.client(single_connection_client=True) as client:
                if is_readonly:
                    client.execute_command("READONLY")
                count = 0
                while not self.is_over.wait(0.02):
                    count += 1
                    assert sorted(client.keys("key:*")) == sorted(KEYS)
                    if not is_readonly:
                        assert [client.incr(key) for key in counters[:4]] == [count] * 4
                        with client.pipeline(transaction=True) as pipe:
                            for key in counters[4:]:
                                pipe.incr(key)
                            assert pipe.execute() == [count] * 4
                    self.rounds += 1
        except (redis.RedisError, AssertionError) as error:
            self.failures.append(f"{node}: {error!r}"[:300])


@pytest.mark.parametrize("nodes", [pytest.param(1, marks=pytest.mark.long), 3])
def test_clients_notice_nothing(tmp_path: Path, nodes: int, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(tmp_path, nodes, shards=2, **SMALL).start() as cluster:
        first, last = cluster.nodes[0], cluster.nodes[-1]
        wait_for(lambda: first.client().mset(KEYS), "the shards have leaders")
        cluster.wait_equal()
        with StrictLoad(cluster) as load:
            assert ctl(last, "--json", "add-shard") == 0
            assert json.loads(capsys.readouterr().out)["shard"] == 3
            assert ctl(first, "rebalance") == 0
            assert sorted(slot_counts(first).values()) == [5461, 5461, 5462]
            assert ctl(last, "remove-shard", 1) == 0
            counts = slot_counts(first)
            assert set(counts) == {2, 3} and all(8190 <= count <= 8194 for count in counts.values())
            load.wait_for_rounds(10)
        assert not load.failures
        for node in cluster.nodes:
            wait_for_replicas(node, {2, 3})
        assert KEYS.items() <= cluster.wait_equal().items()

        capsys.readouterr()
        assert ctl(first, "remove-shard", 1) == 1
        assert capsys.readouterr().err == "makoctl: there is no shard '1'; there are 2, 3\n"
        with pytest.raises(redis.ResponseError, match="the next shard is number 4"):
            first.client().execute_command("MAKO ADDSHARD", 1)
        with pytest.raises(redis.ResponseError, match="'1' is not a shard: 2, 3"):
            first.client().execute_command("MAKO MOVE SLOTS", 0, 1, "TO", 1)

        for node in cluster.nodes:
            node.kill()
        assert all(shards_on_disk(node) == {0, 2, 3} for node in cluster.nodes)
        cluster.start()
        assert KEYS.items() <= cluster.wait_equal().items()
        assert set(slot_counts(last)) == {2, 3}


def test_a_node_that_was_down_and_one_that_joins_learn_the_shards(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, joining=1, shards=2, **SMALL).start() as cluster:
        one, absent, joining = cluster[1], cluster[3], cluster[4]
        wait_for(lambda: one.client().mset(KEYS), "the shards have leaders")
        cluster.wait_equal()
        absent.kill()
        assert ctl(one, "add-shard") == 0 and ctl(one, "remove-shard", 2) == 0
        one.client().set("key:0", "later")
        expected = {**KEYS, b"key:0": b"later"}
        cluster.start(absent)
        joining.start()
        assert ctl(one, "add", 4, f"{joining.host}:{joining.peer_port}") == 0
        for node in (absent, joining):
            wait_for_replicas(node, {1, 3})
        assert cluster.wait_equal() == expected
        assert ctl(joining, "backup", tmp_path / "backup") == 0
    with Cluster(tmp_path / "restored", 1, shards=2, **SMALL).start() as restored:
        assert ctl(restored[1], "restore", tmp_path / "backup") == 0
        assert restored[1].contents(is_replica=False) == expected


@pytest.mark.sample(1)
@pytest.mark.parametrize("nodes", [1, 3], ids=["standalone", "replicated"])
def test_one_shard_becomes_two_and_one_again(tmp_path: Path, nodes: int, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(tmp_path, nodes, **SMALL).start() as cluster:
        first, last = cluster.nodes[0], cluster.nodes[-1]
        first.client().mset(KEYS)
        first.client().function_load(LIBRARY)
        contents(cluster)
        with StrictLoad(cluster) as load:
            assert ctl(last, "add-shard") == 0 and ctl(first, "rebalance") == 0
            assert slot_counts(last) == {1: 8192, 2: 8192}
            load.wait_for_rounds(10)
        assert not load.failures
        written = contents(cluster)
        restart(cluster)
        assert slot_counts(first) == {1: 8192, 2: 8192} and contents(cluster) == written

        first.client().delete(*written.keys() - KEYS.keys())
        with StrictLoad(cluster) as load:
            assert ctl(last, "remove-shard", 1) == 0
            load.wait_for_rounds(10)
        assert not load.failures
        capsys.readouterr()
        assert ctl(first, "remove-shard", 2) == 1
        assert capsys.readouterr().err == "makoctl: shard 2 is the only one and cannot be removed\n"
        written = contents(cluster)
        restart(cluster)
        assert slot_counts(last) == {2: 16384} and contents(cluster) == written
        assert last.client().fcall("read", 1, "key:7") == b"7"
        assert ctl(first, "add-shard") == 0 and slot_counts(first) == {2: 16384, 3: 0}


def test_a_standalone_node_finishes_its_changes_after_a_kill(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1, **SMALL).start() as cluster:
        node = cluster[1]
        node.client().mset(KEYS)
        for words, shards in ((["add-shard"], {1, 2}), (["remove-shard", 1], {2})):
            assert ctl(node, "--no-wait", *words) == 0
            version = 0
            while (known := shard_set(node))[b"adding"] or known[b"removing"]:
                if known[b"version"] > version:
                    version = known[b"version"]
                    restart(cluster)
            assert set(slot_counts(node)) == shards and contents(cluster) == KEYS


def test_durability_memory_has_one_shard(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ServerProcess(tmp_path, durability="memory") as server:
        assert makoctl.main(["-p", str(server.port), "add-shard"]) == 1
        assert "durability 'memory' allows only one shard" in capsys.readouterr().err
        assert server.client().set("key", 1)
        server.stop()
        server.durability = "sync"
        assert makoctl.main(["-p", str(server.start().port), "add-shard"]) == 0
        server.stop()
        server.durability = "memory"
        assert "this directory has 2 shards" in server.start_refused()
        server.durability = "sync"
        assert server.start().client().get("key") == b"1"


@pytest.mark.long
def test_changes_finish_although_nodes_are_killed_at_every_step(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, shards=3, **SMALL).start() as cluster:
        wait_for(lambda: cluster[1].client().mset(KEYS), "the shards have leaders")
        load = Load(cluster)
        for number, words in enumerate((["add-shard"], ["remove-shard", 2], ["add-shard"], ["remove-shard", 4])):
            assert ctl(cluster[1], "--no-wait", *words) == 0
            version = 0
            while (known := shard_set(cluster[1]))[b"adding"] or known[b"removing"]:
                if known[b"version"] > version:
                    version = known[b"version"]
                    victims = cluster.nodes if version % 2 else [cluster.nodes[number % 3]]
                    for node in victims:
                        node.kill()
                    cluster.start(*victims)
        load.stop()
        for node in cluster.nodes:
            wait_for_replicas(node, {1, 3, 5})
        found = cluster.wait_equal()
        assert KEYS.items() <= found.items()
        assert sum(int(found[key.encode()]) for key in ACCOUNTS) == BALANCE * len(ACCOUNTS)
        for key in COUNTERS:
            assert 0 <= int(found.get(key.encode(), 0)) - load.acknowledged[key] <= load.unknown[key], key


@pytest.mark.long
def test_repair_and_a_lone_survivor_keep_the_shards(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, shards=2, **SMALL).start() as cluster:
        one, repaired = cluster[1], cluster[3]
        wait_for(lambda: one.client().mset(KEYS), "the shards have leaders")
        assert ctl(one, "add-shard") == 0 and ctl(one, "remove-shard", 1) == 0
        repaired.kill()
        repaired.start("--repair")
        wait_for(lambda: "this node is now a voter in every group" in repaired.output(), "it is repaired")
        wait_for_replicas(repaired, {2, 3})
        assert cluster.wait_equal() == KEYS
        for node in cluster.nodes:
            node.kill()
        repaired.config = tmp_path / "alone.yml"
        write_file(cluster, repaired.config, "new", joining=("n1", "n2"))
        repaired.start("--alone")
        assert wait_for(lambda: repaired.contents(is_replica=False), "it answers") == KEYS
        assert ctl(repaired, "add-shard") == 0 and ctl(repaired, "rebalance") == 0
        assert set(slot_counts(repaired)) == {2, 3, 4} and cluster.wait_equal() == KEYS


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"consensus": "paxos", "execution": "synchronous"}], ids=["raft", "paxos"])
def test_a_witness_votes_in_a_new_shard(tmp_path: Path, settings: dict[str, Any]) -> None:
    cluster = Cluster(tmp_path, 3, shards=2, **SMALL, **settings)
    one, two, witness = cluster.nodes
    witness.settings["witness"] = True
    cluster.write_config()
    with cluster.start():
        wait_for(lambda: one.client().mset(KEYS), "the shards have leaders")
        two.kill()
        assert ctl(witness, "add-shard") == 0 and ctl(witness, "remove-shard", 1) == 0
        wait_for_replicas(witness, {2, 3})
        assert witness.contents(is_replica=False) == KEYS
        cluster.start(two)
        assert cluster.wait_equal(one, two) == KEYS


def test_a_cluster_of_the_release_grows_after_its_upgrade(tmp_path: Path) -> None:
    (tmp_path / "release").mkdir()
    cluster = UpgradableCluster(tmp_path, 1, shards=3, first_shards=2, **SMALL)
    with cluster.use(extract_release(tmp_path / "release")).start():
        node = cluster[1]
        node.client().mset(KEYS)
        # This changes its configuration from that of the first start.
        run_makoctl(node.release, "-p", node.port, "transfer", 1, "--shard", 1)
        node.kill()
        cluster.use(None).start()
        assert ctl(node, "add-shard") == 0 and ctl(node, "rebalance") == 0
        assert slot_counts(node) == dict.fromkeys((1, 2, 3, 4), 4096) and cluster.wait_equal() == KEYS
        assert json.loads((node.data / "identity.json").read_text())["format_version"] == FORMAT_VERSION


def shard_set(node: Node) -> dict[bytes, Any]:
    with node.client() as client:
        found: dict[bytes, Any] = wait_for(lambda: client.execute_command("MAKO STATUS"), "it answers")[b"shard_set"]
        return found
