"""After a flipped bit in a table, a node with replicas repairs itself, and a single one is salvaged."""

import re
import shutil
import time
from pathlib import Path
from random import Random

import pytest
import redis

from makoredis.admin.ctl import makoctl
from makoredis.admin.tools import rdb_tool
from makoredis.boot.offline import salvage
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.blocks import BLOCK_KEYS
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.salvage import LogEnd, SoundCopy
from tests.cluster.damage.test_repair import damage
from tests.cluster.processes import Cluster, Commands, wait_for

VALUES = {b"key%d" % number: b"<%d>" % number * 1500 for number in range(100)}
COLD = {"cold-values": "yes"}


def compact(data: Path) -> None:
    engine = LevelDbEngine(data / "db", create=False)
    engine.compact()
    engine.close()


def flip(data: Path, value: bytes) -> None:
    """In place, because a running node has its tables mapped."""
    count = 0
    for table in [*data.glob("db/*.ldb"), *data.glob("db/*.values")]:
        with table.open("r+b") as file:
            for found in re.finditer(re.escape(value), file.read()):
                file.seek(found.start())
                file.write(bytes([value[0] ^ 1]))
                count += 1
    assert count


def has_all(client) -> bool:
    info = client.info("memory")
    return info["values_in_memory"] + info["values_on_disk"] >= len(VALUES)


def saved(client, *replicas) -> None:
    """Until the log before the checkpoint is deleted, a start reads it."""
    for _ in range(2):
        client.set("saved", 1)
        for each in replicas or [client]:
            each.save()
    client.set("saved", 1)


def test_a_single_node_is_salvaged(new_server, tmp_path, capsys):
    server = new_server(parameters=COLD).start()
    client = server.client()
    client.mset(VALUES)
    client.hset("hash", "field", b"<hash>" * 1500)
    client.set("long", b"<long>" + bytes(500_000))
    client.rpush("list", b"<list>" * 50, *[b"%0100d" % number for number in range(20_000)])
    saved(client)
    client.hset("hash", "later", 1)
    client.rename("list", "renamed")
    assert salvage.main([str(server.data)]) == 1, "it is in use"
    server.stop()
    compact(server.data)
    assert salvage.main([str(server.data)]) == 0 and "no damage" in capsys.readouterr().err
    client = server.start().client()
    for value in (VALUES[b"key2"], VALUES[b"key3"], b"<hash>" * 1500, b"<long>", b"<list>" * 50):
        flip(server.data, value)
    with pytest.raises(redis.ResponseError, match="makoredis salvage"):
        client.get("key2")
    client.set("key3", "written anew")
    wait_for(lambda: "makoredis salvage" in server.output(), "the log has the advice")
    server.kill()

    assert salvage.main([str(server.data)]) == 0
    lost = {line.split()[1].strip('"').encode() for line in capsys.readouterr().out.splitlines()}
    assert {b"key2", b"hash", b"long", b"renamed"} <= lost and len(lost) < 9
    client = server.start().client()
    kept = {key: value for key, value in VALUES.items() if key not in lost} | {b"key3": b"written anew"}
    assert {key: client.get(key) for key in client.scan_iter() if key != b"saved"} == kept
    assert makoctl.main(["--port", str(server.port), "backup", str(tmp_path / "backup")]) == 0
    server.stop()
    compact(server.data)
    assert server.start().client().set("key2", "back")


def test_a_false_positive_for_the_metadata_logs_next_entry_is_a_warning(new_server, monkeypatch, capsys):
    server = new_server().start()
    server.client().set("key", b"<value>" * 20)
    server.stop()
    compact(server.data)
    server.start().client().set("later", 1)
    server.stop()
    compact(server.data)
    flip(server.data, b"<value>" * 20)
    monkeypatch.setattr("makoredis.storage.tables._may_contain", lambda bloom, key: True)
    assert salvage.main([str(server.data)]) == 0
    assert "the latest changes of nodes" in capsys.readouterr().err
    assert server.start().client().set("key", "back")


def test_a_voter_whose_metadata_log_is_doubtful_is_not_salvaged(tmp_path, monkeypatch, capsys):
    with Cluster(tmp_path, shards=3, replication_factor=1).start() as cluster:
        wait_for(lambda: cluster[1].client().mset(VALUES), "the shards have leaders")
        cluster[1].kill()
        compact(cluster[1].data)
        (table,) = (cluster[1].data / "db").glob("*.ldb")
        table.write_bytes(table.read_bytes()[:-1] + b"?")  # its footer, which costs no row
        ends = {METADATA: LogEnd.DOUBTFUL}
        monkeypatch.setattr(SoundCopy, "mend_log", lambda copy, shard: ends.get(shard, LogEnd.WHOLE))
        assert salvage.main([str(cluster[1].data)]) == 1
        assert "the metadata group" in capsys.readouterr().err


def test_no_older_value_comes_back_wherever_the_bit_is(new_server, tmp_path):
    server = new_server().start()
    for version in (b"old", b"new"):
        client = server.client()
        client.mset(dict.fromkeys(range(2000), version * 100))
        saved(client)
        server.stop()
        server.start()  # it makes a table of what was written
    server.kill()
    shutil.copytree(server.data, tmp_path / "sound", ignore=shutil.ignore_patterns("ballast"))
    rng, salvaged = Random(1), 0
    for _ in range(6):
        shutil.rmtree(server.data)
        shutil.copytree(tmp_path / "sound", server.data)
        table = max((server.data / "db").glob("*.ldb"))
        content = bytearray(table.read_bytes())
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        table.write_bytes(content)
        if salvage.main([str(server.data)]) == 0:
            salvaged += 1
            values = server.start().client().mget(range(2000))
            assert {*values} <= {b"new" * 100, None} and values.count(None) <= BLOCK_KEYS
            server.kill()
    assert salvaged > 3


def _damaged(node, start):
    """The node runs again, with a damaged value that is only on its disk."""
    wait_for(lambda: has_all(node.client()), "it has the keys")
    saved(node.client())
    node.stop()
    compact(node.data)
    start()
    reader = node.client(single_connection_client=True)
    wait_for(lambda: reader.execute_command("READONLY") and reader.get("key0"), "it reads its own replica")
    flip(node.data, VALUES[b"key2"])
    return reader


def reasons(node) -> str:
    """Returns the reasons of the cluster's health; empty if it is healthy."""
    with node.client(protocol=3, decode_responses=True) as client:
        health = client.execute_command("MAKO", "HEALTH")
    return "" if health["verdict"] == "healthy" else "; ".join(health["reasons"])


def _is_repaired(node):
    with node.client(single_connection_client=True) as client:
        return "now a voter" in node.output().partition("the old data is in")[2] and (
            client.execute_command("READONLY") and client.get("key2") == VALUES[b"key2"]
        )


def test_a_replica_repairs_itself_once_the_others_can_do_without_it(tmp_path, capsys):
    with Cluster(tmp_path, parameters=COLD, preferred_leader="n1").start() as cluster:
        wait_for(lambda: cluster.leader() is cluster[1], "node 1 leads")
        cluster[1].client().mset(VALUES)
        reader = _damaged(cluster[3], lambda: cluster.start(cluster[3]))
        cluster[2].stop()
        with pytest.raises(redis.ResponseError, match="cannot be read"):
            reader.get("key2")
        wait_for(lambda: "would have no majority" in reasons(cluster[1]), "its repair waits")
        assert "the repair of this node waits" in cluster[3].output()
        assert cluster[1].client().set("still", "served")
        cluster.start(cluster[2])
        wait_for(lambda: _is_repaired(cluster[3]), "it is repaired")
        cluster[3].stop()
        assert salvage.main([str(next(cluster[3].data.glob("damaged-*")))]) == 1
        assert "has other replicas" in capsys.readouterr().err


@pytest.mark.long
def test_a_founder_among_acl_users_repairs_itself_at_its_start(tmp_path):
    """It was given no other node's address, and knows no password."""
    with Commands(tmp_path) as commands:
        first, second, third = commands.new().start().ready(), commands.new(), commands.new()
        second.start("--join", first.address)
        third.start("--join", first.address)
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        first.client().mset(VALUES)
        first.client().execute_command("ACL", "SETUSER", "admin", "on", ">secret", "+@all", "~*")
        admin = second.client(username="admin", password="secret")
        wait_for(lambda: admin.execute_command("ACL", "SETUSER", "default", "off"), "only ACL users are left")

        first.kill()
        shutil.rmtree(first.data / "db")
        first.start()
        wait_for(lambda: "now a voter" in first.output(), "it is repaired")
        assert first.node_id() == 1 and len(list(first.data.glob("damaged-*"))) == 1
        assert first.client(username="admin", password="secret").get("key2") == VALUES[b"key2"]


def test_a_node_of_a_file_repairs_itself_at_its_start(tmp_path):
    with Cluster(tmp_path, parameters={"masterauth": "secret"}).start() as cluster:
        client = cluster[1].client(single_connection_client=True)
        client.mset(VALUES)
        cluster.wait_equal()
        client.execute_command("ACL", "SETUSER", "default", ">known to clients only")
        cluster[3].kill()
        damage(cluster[3])
        cluster[3].start()
        wait_for(lambda: "now a voter" in cluster[3].output().partition("the old data is in")[2], "it is repaired")


def test_a_follower_that_meets_the_damage_while_it_applies_a_write_repairs_itself(tmp_path):
    with Cluster(tmp_path, parameters=COLD, preferred_leader="n1").start() as cluster:
        leader, node = cluster[1], cluster[3]
        wait_for(lambda: cluster.leader() is leader, "node 1 leads")
        leader.client().mset(VALUES)
        _damaged(node, lambda: cluster.start(node))
        assert leader.client().append("key2", "more")
        wait_for(lambda: "the old data is in" in node.output() or node.process.poll() is not None, "it reacts")
        assert node.process.poll() is None
        wait_for(lambda: not reasons(leader), "it is repaired")
        assert cluster.wait_equal()[b"key2"] == VALUES[b"key2"] + b"more"


@pytest.mark.long
@pytest.mark.parametrize("is_at_start", [True, False])
def test_workers_repair_themselves(tmp_path, is_at_start):
    with Commands(tmp_path) as commands:
        first, second, third = commands.new(), commands.new(), commands.new()
        first.start("--cold-values", "yes").ready()
        second.start("--join", first.address).ready()
        third.start("--join", first.address, "--workers", "2").ready()
        first.client().mset(VALUES)
        wait_for(lambda: len(first.members()) == 4 and not first.status()["placement"]["moves"], "all have joined")
        before = first.members()
        if is_at_start:
            third.stop()
            shutil.rmtree(third.data / "worker-2" / "db")
            third.start()
        else:
            own = redis.Redis(port=third.port + 100, single_connection_client=True)
            wait_for(lambda: has_all(own), "the first worker has the keys")
            saved(first.client(), own)
            third.stop()
            compact(third.data)
            third.start().ready()
            wait_for(lambda: own.execute_command("READONLY") and own.get("key0"), "it reads its own replica")
            flip(third.data, VALUES[b"key2"])
            with pytest.raises(redis.ResponseError, match="cannot be read"):
                own.get("key2")
        wait_for(lambda: "the old data is in" in third.output() and not reasons(first), "the worker is repaired")
        assert first.members() == before and len(list(third.data.rglob("damaged-*"))) == 1
        assert third.client().get("key2") == VALUES[b"key2"]


@pytest.mark.long
def test_the_worker_of_a_single_machine_is_salvaged(tmp_path, capsys):
    with Commands(tmp_path) as commands:
        node = commands.new().start("--workers", "2", "--cold-values", "yes").ready()
        node.client().mset(VALUES)
        wait_for(lambda: not node.status()["placement"]["moves"], "each worker has its shard")
        saved(node.client(), *(redis.Redis(port=node.port + step) for step in (100, 200)))
        node.stop()
        worker = node.data / "worker-2"
        compact(worker)
        stored = b"".join(table.read_bytes() for table in (worker / "db").glob("*.ldb"))
        key = next(key for key, value in VALUES.items() if value in stored)
        node.start().ready()
        flip(worker, VALUES[key])
        with pytest.raises(redis.ResponseError, match="makoredis salvage DIR"):
            node.client().get(key)
        node.stop()
        assert salvage.main([str(node.data)]) == 0
        lost = {line.split()[1].strip('"').encode() for line in capsys.readouterr().out.splitlines()}
        assert key in lost and len(lost) < 4
        assert node.start().ready().client().mget(VALUES) == [None if k in lost else v for k, v in VALUES.items()]


@pytest.mark.long
def test_a_joined_node_repairs_itself(tmp_path):
    with Commands(tmp_path) as commands:
        first, second, third = commands.new(), commands.new(), commands.new()
        first.start("--cold-values", "yes").ready().client().mset(VALUES)
        second.start("--join", first.address)
        third.start("--join", first.address)
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        with pytest.raises(redis.ResponseError, match="cannot be read"):
            _damaged(third, lambda: third.start().ready()).get("key2")
        wait_for(lambda: _is_repaired(third), "it is repaired")


@pytest.mark.long
def test_a_replica_repairs_itself_when_a_compaction_finds_the_damage(tmp_path):
    with Cluster(tmp_path, parameters=COLD, preferred_leader="n1").start() as cluster:
        wait_for(lambda: cluster.leader() is cluster[1], "node 1 leads")
        client = cluster[1].client()
        client.mset(VALUES)
        _damaged(cluster[3], lambda: cluster.start(cluster[3]))

        def churn():
            client.mset({**VALUES, b"large": bytes(8 << 20)})
            cluster[3].client().execute_command("MEMORY", "PURGE")
            time.sleep(0.5)

        wait_for(lambda: "Corruption" in cluster[3].output() or churn(), "the damage is found")
        wait_for(lambda: _is_repaired(cluster[3]), "it is repaired")


def test_an_export_saves_the_keys_that_are_intact_only_in_memory(new_server, tmp_path):
    server = new_server().start()
    server.client().mset(VALUES)
    saved(server.client())
    # An export rewrites each block that has an overwritten value. That would also replace the damaged block.
    assert rdb_tool.main(["export", str(tmp_path / "earlier.rdb"), "--port", str(server.port)]) == 0
    server.stop()
    compact(server.data)
    flip(server.start().data, VALUES[b"key2"])
    words = [str(tmp_path / "keys.rdb"), "--port"]
    assert rdb_tool.main(["export", *words, str(server.port)]) == 1 and not (tmp_path / "keys.rdb").exists()
    assert rdb_tool.main(["export", "--pause", *words, str(server.port)]) == 0
    server.kill()
    shutil.rmtree(server.data)
    assert rdb_tool.main(["import", *words, str(server.start().port)]) == 0
    assert server.client().mget(VALUES) == [*VALUES.values()]


def test_salvage_refuses_a_voter_and_its_observer(tmp_path, capsys):
    cluster = Cluster(tmp_path, 2)
    cluster[2].settings["observer"] = True
    cluster.write_config()
    with cluster.start():
        wait_for(lambda: cluster[1].client().mset(VALUES), "there is a leader")
        cluster.wait_equal()
        for node in cluster.nodes:
            node.client().save()
        for node in cluster.nodes:
            node.stop()
            compact(node.data)
            flip(node.data, VALUES[b"key2"])
            assert salvage.main([str(node.data)]) == 1
            assert "has other replicas" in capsys.readouterr().err


@pytest.mark.parametrize("is_saved", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("folder", ["worker-2", pytest.param("", marks=pytest.mark.long)])
def test_a_salvaged_log_agrees_with_the_other_workers_on_its_epochs(tmp_path, folder, is_saved):
    """The log loses two restarts, which the other worker has seen."""
    with Commands(tmp_path) as commands:
        node = commands.new().start("--workers", "2").ready()
        wait_for(lambda: not node.status()["placement"]["moves"], "each worker has its shard")
        for value in (b"<kept>", b"<between>", b"<damaged>", b"<later>"):
            node.client().mset(dict.fromkeys(range(100), value * 50))
        for _ in range(2):
            node.stop()
            node.start().ready().client().mset(VALUES)
        if is_saved:
            redis.Redis(port=node.port + (100 if folder else 200)).save()
        node.stop()
        flip(node.data / folder, b"<damaged>")
        assert salvage.main([str(node.data)]) == 0
        for number in range(2):
            client = node.start().ready().client(socket_timeout=20)
            assert client.exists(*range(100)) == 100 and client.mset(dict.fromkeys(VALUES, number))
            node.stop()
            assert "this node stops" not in node.output() and salvage.main([str(node.data)]) == 0


def test_a_salvaged_log_agrees_with_the_other_shards_on_its_epochs(tmp_path):
    with Cluster(tmp_path, 1, shards=3, disk_ballast_bytes=0).start() as cluster:
        node = cluster[1]
        for value in (b"<kept>", b"<between>", b"<damaged>", b"<later>"):
            node.client().set("key", value * 5000)
        for _ in range(2):
            node.stop()
            cluster.start(node)[1].client().mset(VALUES)
        node.stop()
        flip(node.data, b"<damaged>")
        assert salvage.main([str(node.data)]) == 0
        client = cluster.start(node)[1].client()
        assert client.get("key") == b"<between>" * 5000 and client.mset(VALUES)


def test_salvage_reports_a_log_that_ends_before_the_workers_shard(tmp_path, capsys):
    with Commands(tmp_path) as commands:
        for _ in range(5):  # after a flush, the log would begin in the middle of the shard's move
            node = commands.new().start("--workers", "2").ready()
            wait_for(lambda node=node: not node.status()["placement"]["moves"], "each worker has its shard")
            node.client().mset(VALUES)
            node.stop()
            if not any(node.data.glob("worker-2/db/*.ldb")):
                break
        log = max(node.data.glob("worker-2/db/*.log"))
        content = log.read_bytes()
        log.write_bytes(content[: 7 + int.from_bytes(content[4:6], "little")])  # only the first record stays
        assert salvage.main([str(node.data)]) == 0
        assert "has moved here since is lost" in capsys.readouterr().err
