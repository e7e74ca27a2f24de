"""The ways back from a lost majority, with real processes."""

import json
import re
from functools import partial
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest
import yaml

from makoredis.admin.ctl import recovery
from makoredis.admin.ctl.makoctl import main
from makoredis.base.record import changed
from makoredis.cluster.changes.recovery_plan import Order, Survivor, plan
from tests.cluster.archiving import ctl
from tests.cluster.damage.test_identity import KEYS, grow
from tests.cluster.processes import WAIT_SECONDS, Cluster, Commands, Node, wait_for

VALUES = [*KEYS.values()]


def refusal(asked: Node, lost: str) -> str:
    return ctl("-p", asked.port, "recover", "--lost", lost, "--yes", status=1)["error"]


def cluster_id(node: Node) -> str:
    return msgspec.json.decode(node.client().execute_command("MAKO", "RECOVER", "STATE"), type=Survivor).cluster_id


def outdated(order: Order) -> Order:
    return changed(order, replica=changed(order.replica, last_term=order.replica.last_term + 1))


def test_five_nodes_continue_without_two(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster(tmp_path, 5, shards=6, replication_factor=3).start() as cluster:
        assert cluster[1].client().mset(KEYS)
        cluster.wait_equal()
        cluster[1].kill(), cluster[2].kill()  # two of the metadata group's three voters
        cluster[4].kill()
        cluster[4].start()
        words = ["--port", str(cluster[4].port), "recover", "--lost"]
        wait_for(lambda: cluster[4].info("mako")["connected_peers"] == 2, "the survivors meet")
        assert main([*words, "1"]) == 1
        assert re.search("node 2: no server at.*; start it, or name it in --lost", capsys.readouterr().err)
        assert "name a survivor with --host and --port" in refusal(cluster[5], "1,2,5")
        assert "node 5 is running; stop it, or leave it out of --lost" in refusal(cluster[4], "1,2,5")
        for count, id in (1, 1), (2, 1), (2, 2):  # a standalone node, another node's id, the same id
            with Cluster(tmp_path / f"stranger{count}{id}", count, disk_ballast_bytes=0) as other:
                other[id].port = cluster[2].port
                other.write_config()
                stranger = other.start()[id]
                if count > 1:
                    wait_for(partial(cluster_id, stranger), "the other cluster has its id")
                assert refusal(cluster[4], "1").endswith("; name node 2 in --lost")
        assert main([*words, "1,2"]) == 0
        text = capsys.readouterr().out
        assert "the metadata group: continues from node 3" in text and "Nothing was changed" in text
        with patch.object(recovery, "plan", lambda survivors: [*map(outdated, plan(survivors))]):
            assert "has changed since the plan was made; run the command again" in refusal(cluster[4], "1,2")
        assert main([*words, "1,2", "--yes", "--json"]) == 0
        report = json.loads(capsys.readouterr().out)
        assert report["is_carried_out"] and 1 < len(report["shards"]) < 7 and not report["partial_transactions"]
        assert cluster[5].client().mget(KEYS) == VALUES and cluster[4].client().mset(dict.fromkeys(KEYS, "new"))

        cluster[1].start(), cluster[2].start()
        for node in (cluster[1], cluster[2]):
            assert node.process.wait(WAIT_SECONDS) == 1 and "has declared this node lost" in node.output()
        assert cluster[3].client().get("key0") == b"new"


def test_a_node_with_the_only_copy_is_started_as_advised(tmp_path: Path) -> None:
    with Cluster(tmp_path, shards=3, replication_factor=1, disk_ballast_bytes=0).start() as cluster:
        assert cluster[1].client().mset(KEYS)
        cluster[3].kill()
        wait_for(lambda: "running" not in refusal(cluster[1], "3"), "the survivors notice")
        assert re.search(r"no survivor has a copy of shard \d; start a node with one", refusal(cluster[1], "3"))
        assert cluster.start(cluster[3])[1].client().mget(KEYS) == VALUES


def test_a_joined_node_continues_alone_from_its_directory(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first, second, third = grow(commands)
        with second.client(single_connection_client=True) as client:
            client.execute_command("READONLY")
            wait_for(lambda: client.mget(KEYS) == VALUES, "it has the keys")
        for each in commands.all:
            each.kill()
        second.start("--alone").ready()
        assert wait_for(lambda: second.client().mget(KEYS), "a read") == VALUES
        third.start()
        assert third.process.wait(WAIT_SECONDS) == 1 and "has declared this node lost" in third.output()
        second.kill()
        second.start().ready()
        first.start("--repair", "--join", second.address).ready()
        wait_for(lambda: second.voters() == [2, 4], "a new node has joined")


@pytest.mark.parametrize("file", ["the same", "only the survivor", "none"])
def test_a_node_of_a_file_continues_alone(tmp_path: Path, file: str) -> None:
    with Cluster(tmp_path, cluster="shop").start() as cluster, Commands(tmp_path) as commands:
        assert cluster[1].client().mset(KEYS)
        cluster.wait_equal()
        for node in cluster.nodes:
            node.kill()
        survivor, config = commands.new(), cluster[3].config
        survivor.port = cluster[3].port
        if file == "only the survivor":
            settings = yaml.safe_load(config.read_text())
            config.write_text(yaml.safe_dump({**settings, "nodes": {"n3": settings["nodes"]["n3"]}}))
        words = ["--config", str(config), "--node", "n3"]
        if file == "none":
            words = ["--dir", str(cluster[3].data), "--port", str(survivor.port)]
        survivor.run(*words, "--alone").ready()
        assert wait_for(lambda: survivor.client().set("new", 1), "a write")
        survivor.kill()
        survivor.run(*words).ready()
        assert wait_for(lambda: survivor.client().mget([*KEYS, "new"]), "a read") == [*VALUES, b"1"]
