"""The manual's recipe from Paxos to Raft and back: change `consensus`, and restart one node at a time."""

import json
from pathlib import Path

import pytest

from tests.cluster.load import Load
from tests.cluster.operations.test_health import _get
from tests.cluster.operations.test_operator import with_http
from tests.cluster.placement.test_membership import check, wait_for_load
from tests.cluster.processes import Cluster, Commands, wait_for


@pytest.mark.release
def test_a_cluster_changes_its_rule_under_load_and_survives_a_crash_halfway(tmp_path: Path) -> None:
    with with_http(Cluster(tmp_path, shards=2, consensus="paxos", disk_ballast_bytes=0)).start() as cluster:

        def restart(node, stop) -> None:
            stop()
            cluster.start(node)
            wait_for(lambda: _get(node.settings["http_port"], "/health")[0] == 200, "the cluster is healthy")
            wait_for_load(load, 20)

        with Load(cluster.nodes) as load:
            for rule in ("raft", "paxos"):
                for node in cluster.nodes:
                    cluster.settings["consensus"] = rule
                    cluster.write_config()
                    restart(node, node.stop)
                    assert node.info("raft")["raft_election_rule"] == rule
                    if node.id == 1:  # one node has the new rule
                        restart(cluster[2], cluster[2].kill)
            check(cluster, load, [1, 2, 3])


def test_a_node_that_has_joined_takes_the_rule_from_its_member_file(tmp_path: Path) -> None:
    (tmp_path / "paxos.yml").write_text("consensus: paxos\n")
    with Commands(tmp_path) as commands:
        first = commands.new().start("--config", str(tmp_path / "paxos.yml")).ready()
        second = commands.new().start("--join", first.address).ready()
        assert second.client().info("raft")["raft_election_rule"] == "paxos"
        assert second.client().set("k", "v") and second.stop() == 0
        member = json.loads((file := second.data / "member.json").read_text())
        member["keys"]["consensus"] = "raft"
        file.write_text(json.dumps(member))
        assert second.start().ready().client().info("raft")["raft_election_rule"] == "raft"
        assert second.client().get("k") == b"v"
