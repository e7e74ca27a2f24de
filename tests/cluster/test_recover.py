"""The ways back from a lost majority, with real processes."""

import json
from pathlib import Path

import pytest
import yaml

from makoredis.admin.ctl.makoctl import main
from tests.cluster.commands import Commands
from tests.cluster.processes import WAIT_SECONDS, Cluster, wait_for
from tests.cluster.test_identity import KEYS, grow

VALUES = [*KEYS.values()]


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
        assert "node 2: no server at" in capsys.readouterr().err
        assert main([*words, "1,2"]) == 0
        text = capsys.readouterr().out
        assert "the metadata group: continues from node 3" in text and "Nothing was changed" in text
        assert main([*words, "1,2", "--yes", "--json"]) == 0
        report = json.loads(capsys.readouterr().out)
        assert report["is_carried_out"] and 1 < len(report["shards"]) < 7 and not report["partial_transactions"]
        assert cluster[5].client().mget(KEYS) == VALUES and cluster[4].client().mset(dict.fromkeys(KEYS, "new"))

        cluster[1].start(), cluster[2].start()
        for node in (cluster[1], cluster[2]):
            assert node.process.wait(WAIT_SECONDS) == 1 and "has declared this node lost" in node.output()
        assert cluster[3].client().get("key0") == b"new"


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
