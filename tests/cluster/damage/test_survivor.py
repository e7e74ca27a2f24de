"""All nodes but one are lost for good: what that one has goes on as a cluster of its own."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from makoredis.admin.ctl.makoctl import main
from tests.cluster.damage.test_identity import grow
from tests.cluster.processes import ROOT, Cluster, Commands, free_ports, wait_for
from tools.server_command import server_command


def write_file(cluster: Cluster, path: Path, name: str, *, joining: tuple[str, ...]) -> dict[str, Any]:
    """A configuration file like the cluster's with another name, in which these nodes join later."""
    settings: dict[str, Any] = yaml.safe_load(cluster[1].config.read_text(encoding="utf-8"))
    settings["cluster"] = name
    for node in joining:
        settings["nodes"][node]["join"] = True
    path.write_text(yaml.safe_dump(settings), encoding="utf-8")
    return settings


def refusal(config: Path, node: str) -> str:
    words = [*server_command(), "--config", str(config), "--node", node, "--alone"]
    done = subprocess.run(words, capture_output=True, text=True, timeout=100, cwd=ROOT)
    assert done.returncode == 1 and len(done.stderr.splitlines()) == 1, done
    return done.stderr


@pytest.mark.parametrize("shards", [1, 3])
def test_a_survivor_goes_on(tmp_path: Path, shards: int) -> None:
    small = {"checkpoint_log_bytes": 8192, "log_keep_bytes": 8192}
    with Cluster(tmp_path, shards=shards, cluster="test", **small).start() as cluster:
        values = {f"key:{number}": b"%d" % number * 50 for number in range(200)}
        for key, value in values.items():
            assert cluster[1].client().set(key, value)
        cluster.wait_until_shown(lambda client: client.mget(list(values)), list(values.values()))
        for node in cluster.nodes:
            node.kill()

        file = tmp_path / "new.yml"
        settings = write_file(cluster, file, "test", joining=())
        settings["nodes"]["n3"]["dir"], settings["nodes"]["n2"]["dir"] = str(cluster[2].data), str(cluster[3].data)
        file.write_text(yaml.safe_dump(settings), encoding="utf-8")
        assert "belongs to node 2, n3 is node 3" in refusal(file, "n3")
        settings = write_file(cluster, file, "new", joining=("n1", "n2"))

        cluster[3].config = file
        cluster[3].start("--alone")
        client = cluster[3].client()
        assert wait_for(lambda: client.mget(list(values)), "it answers") == list(values.values())
        assert client.set("new", 1)
        cluster[3].kill()
        cluster[3].start("--alone")  # no matter
        wait_for(client.ping, "it is what it was made")
        cluster[3].kill()
        cluster.start(cluster[3])
        assert wait_for(lambda: client.get("new"), "the next start is as ever") == b"1"

        cluster[1].start()  # it was not lost after all
        wait_for(lambda: "belongs to cluster 'test', not 'new'" in cluster[3].output(), "it is refused")
        cluster[1].kill()
        settings["nodes"]["n2"] |= {"id": 4, "dir": str(tmp_path / "n4")}
        file.write_text(yaml.safe_dump(settings), encoding="utf-8")
        cluster[2].config = file
        cluster.start(cluster[2])
        place = f"127.0.0.1:{settings['nodes']['n2']['peer_port']}"
        assert main(["--port", str(cluster[3].port), "add", "4", place]) == 0
        cluster.wait_until_shown(lambda client: client.mget(list(values)), list(values.values()))


def test_a_running_majority_is_not_ended(tmp_path: Path) -> None:
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster:
        assert cluster[1].client().set("key", "old")
        cluster.wait_equal()
        cluster[3].stop()
        wait_for(lambda: cluster[1].client().set("key", "new"), "the majority goes on")
        cluster[3].start("--alone")
        wait_for(lambda: any(node.process.poll() for node in cluster.nodes), "a node exits")
        assert "a majority still runs (nodes 1, 2)" in cluster[3].output()
        cluster[3].kill()
        assert cluster.start(cluster[3]).wait_equal()[b"key"] == b"new"
        cluster[2].kill(), cluster[3].kill()
        cluster[3].start("--alone")  # one running node is no majority
        assert wait_for(lambda: cluster[3].client().get("key"), "it continues") == b"new"


def test_a_copy_becomes_a_cluster_beside_its_original(tmp_path: Path) -> None:
    with Commands(tmp_path) as commands:
        first, second, third = grow(commands)
        copy = commands.new()
        third.stop()
        shutil.copytree(third.data, copy.data, ignore=shutil.ignore_patterns("ballast"))
        third.start().ready()
        copy.start("--alone", "--peer-port", str(free_ports(1)[0])).ready()
        assert wait_for(lambda: copy.client().set("copied", 1), "a write")
        assert [node.client().get("copied") for node in (first, second, third)] == [None] * 3


def test_a_node_from_a_file_is_told_how_to_join_a_survivor(tmp_path: Path) -> None:
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster, Commands(tmp_path) as commands:
        assert cluster[1].client().set("key", "old")
        cluster.wait_equal()
        for node in cluster.nodes:
            node.kill()
        survivor = commands.new()
        survivor.data = cluster[3].data
        survivor.start("--alone").ready()  # without its file, so it gets a secret
        added = cluster.add_node()
        place = f"127.0.0.1:{added.peer_port}"
        wait_for(lambda: survivor.client().execute_command("MAKO", "ADD", 4, place), "the change is accepted")
        for node in (survivor, added):
            wait_for(lambda node=node: "refused a peer" in node.output(), "the refusal")
            assert "with --join HOST:PORT" in node.output() and "different masterauth" not in node.output()
        added.kill()
        assert main(["--port", str(survivor.port), "remove", "4"]) == 0
        joined = commands.new().start("--join", survivor.address).ready()
        assert wait_for(lambda: joined.client().get("key"), "the advice works") == b"old"
