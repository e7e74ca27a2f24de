"""Self-repair with a second fault: a lagging follower, another damaged node, a full disk, a kill, an upgrade."""

import shutil
import ssl
from dataclasses import replace
from unittest.mock import patch

import pytest

from makoredis.admin.ctl import makoctl
from makoredis.base.config import load_config
from makoredis.base.errors import Fatal
from makoredis.boot.join.repair import Repair
from makoredis.boot.offline import salvage
from makoredis.storage.directory import DataDirectory, is_replacing, successor_of
from makoredis.storage.space import DiskSpace
from makoredis.storage.store import open_store
from tests.certificates import Authority
from tests.cluster.damage.test_flipped_bit import COLD, VALUES, compact, flip, has_all, reasons, saved
from tests.cluster.processes import Cluster, wait_for

SMALL = {"disk_ballast_bytes": 0}


def ctl(node, *words):
    return makoctl.main(["--port", str(node.port), *map(str, words)])


def lose_store(node):
    node.kill()
    shutil.rmtree(node.data / "db")


def filled(cluster):
    cluster[1].client().mset(VALUES)
    cluster.wait_equal()
    return cluster


def wait_until_sound(cluster):
    wait_for(lambda: not any(map(reasons, cluster.running())), "the cluster is healthy")
    assert VALUES.items() <= cluster.wait_equal().items()


@pytest.mark.long
@pytest.mark.parametrize("is_cold", [False, True])
def test_a_damaged_leader_with_the_only_copy_goes_on(tmp_path, capsys, is_cold):
    """Its follower needs a snapshot. Values in memory are written again; values on disk need a salvage."""
    settings = {"checkpoint_log_bytes": 20_000, "log_keep_bytes": 20_000, "parameters": COLD if is_cold else {}}
    cluster = Cluster(tmp_path, labels=[{}, {}, {"witness": True}], preferred_leader="n1", **SMALL, **settings)
    with cluster.start():
        leader, lagging, _ = cluster.nodes
        lagging.kill()
        wait_for(lambda: leader.client().mset(VALUES), "the leader and the witness are a majority")
        saved(leader.client())
        leader.stop()
        compact(leader.data)
        cluster.start(leader)
        wait_for(lambda: has_all(leader.client()), "it has its keys")
        flip(leader.data, VALUES[b"key2"])
        lagging.start()
        wait_for(lambda: "node 1 is damaged" in reasons(leader), "the snapshot cannot be read")
        if not is_cold:
            wait_for(lambda: "the old data is in" in leader.output() and not reasons(leader), "it is repaired")
            assert VALUES.items() <= cluster.wait_equal(leader, lagging).items()
            return
        wait_for(lambda: "no undamaged node that is up has all of shard 1" in reasons(leader), "its repair waits")
        assert leader.client().set("still", "served") and leader.client().get("key50") == VALUES[b"key50"]
        for node in cluster.nodes:
            node.kill()
        assert salvage.main([str(leader.data)]) == 1 and "--alone" in capsys.readouterr().err
        with patch("makoredis.boot.offline.survivor.has_one_owner_each", return_value=False):  # a partial migration
            assert salvage.main([str(leader.data), "--alone"]) == 1
            refusal = capsys.readouterr()
            assert "--accept-partial-migration" in refusal.err
            assert salvage.main([str(leader.data), "--alone", "--accept-partial-migration"]) == 0
        lost = {line.split()[1].strip('"').encode() for line in refusal.out.splitlines()}
        assert b"key2" in lost and len(lost) < 4
        client = cluster.start(leader)[1].client()
        assert client.mget(VALUES) == [None if key in lost else value for key, value in VALUES.items()]
        assert client.get("still") == b"served"
        wait_for(lambda: not reasons(leader), "it is a healthy cluster of one")


@pytest.mark.long
def test_two_nodes_that_cannot_start_change_nothing_until_the_operator_recovers(tmp_path):
    with Cluster(tmp_path, **SMALL).start() as cluster:
        survivor, *damaged = filled(cluster).nodes
        for node in damaged:
            lose_store(node)
            node.start()
        wait_for(lambda: all("have no majority" in node.output() for node in damaged), "they say what they wait for")
        assert not list(tmp_path.glob("*/damaged-*")) and "node 2 is damaged" in reasons(survivor)
        assert ctl(survivor, "recover", "--lost", "2,3", "--yes") == 0
        for node in damaged:
            wait_for(lambda node=node: "start it with --repair" in node.output(), "it says what to do")
            assert node.stop() in (0, -15)
            node.start("--repair")
            wait_for(lambda node=node: "now a voter" in node.output(), "it is back")
        wait_until_sound(cluster)


def test_a_repair_waits_for_room_and_outlasts_a_kill(tmp_path):
    with Cluster(tmp_path, shards=2, replication_factor=3, **SMALL).start() as cluster:
        other, _, node = filled(cluster).nodes
        lose_store(node)
        cluster.settings["disk_free_bytes_min"] = 1 << 50
        cluster.write_config()
        node.start()
        wait_for(lambda: "no room" in reasons(other) and "MB below" in node.output(), "its repair waits")
        node.kill()
        del cluster.settings["disk_free_bytes_min"]
        cluster.write_config()
        node.start()
        wait_for(lambda: "replace the replicas" in "".join(each.output() for each in cluster.nodes), "it is decided")
        node.kill()
        wait_for(lambda: "node 3 is being repaired, and is down" in reasons(other), "it is missed")
        assert "makoctl remove" not in reasons(other) and "start it" not in reasons(other)
        assert other.client().set("still", "served")
        node.start()
        wait_until_sound(cluster)


@pytest.mark.long
def test_an_operator_gives_up_a_node_that_has_died_in_its_repair(tmp_path):
    with Cluster(tmp_path, **SMALL).start() as cluster:
        other, _, node = filled(cluster).nodes
        lose_store(node)
        node.start()
        wait_for(lambda: is_replacing(node.data), "it has put its store aside")
        node.kill()
        wait_for(lambda: "is being repaired, and is down" in reasons(other), "it is missed")
        assert ctl(other, "remove", 3) == 0
        wait_until_sound(cluster)


@pytest.mark.long
def test_a_node_reports_over_tls(tmp_path):
    parameters = {**Authority(tmp_path / "ca").parameters(), "tls-cluster": "yes", "masterauth": "secret"}
    with Cluster(tmp_path, parameters=parameters, **SMALL).start() as cluster:
        lose_store(node := filled(cluster)[3])
        node.start()
        wait_for(lambda: "now a voter" in node.output().partition("the old data is in")[2], "it is repaired")
        wait_until_sound(cluster)


def test_an_interrupted_exchange_never_leaves_an_empty_store_under_the_old_identity(tmp_path, monkeypatch):
    def reopened():
        store = open_store(tmp_path, cluster="makoredis", node_id=1, now_ms=0, ballast_bytes=0)
        store.close()
        return store.identity

    old, directory = reopened(), DataDirectory(tmp_path)
    with monkeypatch.context() as patched, pytest.raises(TypeError):
        patched.setattr(directory, "change_identity", None)
        directory.put_store_aside(successor_of(old))
    directory.close()
    with pytest.raises(salvage.Damaged, match="the database is missing"):
        reopened()
    directory = DataDirectory(tmp_path)
    directory.put_store_aside(new := successor_of(old))
    directory.close()
    assert reopened() == new == reopened() and len(list(tmp_path.glob("damaged-*/db"))) == 1


def test_a_repair_by_command_is_refused_without_room(tmp_path, monkeypatch):
    file = load_config((node := Cluster(tmp_path)[1]).config)
    open_store(node.data, cluster=file.cluster, node_id=1, now_ms=0, ballast_bytes=0).close()
    monkeypatch.setattr(DiskSpace, "free_bytes", lambda space: 1)
    with pytest.raises(Fatal, match="does not fit"):
        Repair(file, file.nodes[0]).check(node.data)


def test_the_password_of_a_repair_by_command_goes_to_the_tls_port(tmp_path):
    file = load_config(Cluster(tmp_path)[1].config)
    other, context = replace(file.nodes[1], tls_port=7443), ssl.create_default_context()
    login = Repair(file, file.nodes[0], context)._address(other)
    assert (login.port, login.tls) == (7443, context)


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_an_interrupted_request_for_a_repair_is_resumed(tmp_path, end):
    """The older copy of a directory would otherwise vote, and undo a write that only it and one other node had."""
    with Cluster(tmp_path, **SMALL).start() as cluster:
        intact, node, lagging = filled(cluster).nodes
        node.kill()
        shutil.copytree(node.data, tmp_path / "older")
        cluster.start(node)
        lagging.kill()
        wait_for(lambda: intact.client().set("acknowledged", "yes"), "two nodes have the write")
        intact.kill()
        node.kill()
        shutil.rmtree(node.data)
        (tmp_path / "older").rename(node.data)
        lagging.start()
        node.start("--repair")
        wait_for(lambda: "does not vote" in node.output(), "the repair waits")
        getattr(node, end)()
        node.start()
        wait_for(lambda: node.output().count("does not vote") == 2, "it waits again")
        intact.start()
        wait_for(lambda: "the old data is in" in node.output(), "it is repaired")
        wait_until_sound(cluster)
        node.stop()
        assert cluster.start(node).wait_equal()[b"acknowledged"] == b"yes"
        assert node.output().count("the old data is in") == 1
