"""A cluster below the previous release's level: one new node harms nothing, and a stop of all nodes upgrades it."""

import json
import subprocess
import sys
import time

import pytest

from makoredis.base.config import PEER_PORT_OFFSET
from makoredis.base.levels import LEVEL_MIN
from makoredis.boot.start.old_level import awaited_nodes
from makoredis.cluster.identity.driver import QUIET_SECONDS
from makoredis.consensus.types import Configuration
from makoredis.version import VERSION
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, Commands, wait_for
from tests.cluster.release import LAST_RELEASE, TENTH_RELEASE, UpgradableCluster, run_python
from tests.cluster.upgrades.test_release import sources_of
from tools.ports import free_ports

ADVICE = f"stop all nodes and start them with {VERSION}"


def identity_of(node):
    return json.loads((node.data / "identity.json").read_text())


def set_level(node, level):
    (node.data / "identity.json").write_text(json.dumps(identity_of(node) | {"level": level}))


def restart(node, release):
    node.kill()
    node.release = release
    return node.start()


def wait_for_line(node, text):
    wait_for(lambda: text in node.output() or not node.is_alive(), f"{node} says '{text}'")
    assert text in node.output(), f"{node} has ended:\n{node.output()}"


def write(node, key):
    wait_for(lambda: node.client().set(key, key), f"{node} takes a write")


def start_new(*words):
    command = [sys.executable, "-m", "makoredis", *map(str, words)]
    return subprocess.run(command, cwd=ROOT, input="", capture_output=True, text=True, timeout=WAIT_SECONDS)


@pytest.fixture(params=[TENTH_RELEASE, LAST_RELEASE], ids=["0.9.0", "0.10.0-unfinalized"])
def old_cluster(request, tmp_path, tmp_path_factory):
    """It is at level 9, and has the key `before`."""
    first, release = sources_of(TENTH_RELEASE, tmp_path_factory), sources_of(request.param, tmp_path_factory)
    with UpgradableCluster(tmp_path, shards=2, disk_ballast_bytes=0).use(first).start() as cluster:
        write(cluster[1], "before")
        if release != first:
            for node in cluster.nodes:
                node.kill()
            cluster.use(release).start()
        yield cluster


def test_new_nodes_leave_an_old_cluster_alone_until_all_are_new(old_cluster, tmp_path):
    cluster, old, members = old_cluster, old_cluster[1].release, old_cluster.nodes[:]
    identities = [identity_of(node) for node in members]

    restart(cluster[3], None)
    empty = cluster.add_node()
    wait_for(lambda: cluster[1].client().execute_command("MAKO", "ADD", 4, f"{empty.host}:{empty.peer_port}"), "added")
    joined = start_new("--dir", tmp_path / "joined", "--port", *free_ports(1), "--join", f"127.0.0.1:{cluster[1].port}")
    assert joined.returncode == 1 and "is at feature level 9" in joined.stderr, joined.stderr
    assert not (tmp_path / "joined" / "member.json").exists()
    for node in (cluster[3], empty):
        wait_for_line(node, ADVICE)
    wait_for_line(cluster[3], "start nodes 1, 2 with")
    for node in members[:2]:
        write(node, "beside")

    # A new majority waits too while an old node runs, so the way back stays open.
    restart(cluster[2], None)
    wait_for_line(cluster[2], "start node 1 with")
    time.sleep(QUIET_SECONDS)
    assert [identity_of(node) for node in members] == identities and identity_of(empty)["level"] < LEVEL_MIN
    assert cluster[1].process.poll() is None
    for node in cluster.nodes[1:]:
        restart(node, old)
    for node in cluster.nodes[1:]:
        wait_for(lambda node=node: node.contents().keys() == {b"before", b"beside"}, f"{node} has the data")

    # One member is down during the upgrade, and follows later.
    for node in cluster.nodes:
        node.kill()
    cluster.use(None).start(*cluster.nodes[1:])
    write(cluster[2], "after")
    cluster.start(cluster[1])
    assert cluster.wait_equal().keys() == {b"before", b"beside", b"after"}
    assert {identity_of(node)["level"] for node in cluster.nodes} == {LEVEL_MIN}
    run_python(ROOT, "-m", "makoredis.admin.ctl.makoctl", "--port", cluster[1].port, "finalize")


def test_a_node_that_has_missed_the_last_finalize_is_upgraded_without_a_stop(tmp_path, tmp_path_factory):
    old = sources_of(LAST_RELEASE, tmp_path_factory)
    with (
        UpgradableCluster(tmp_path, disk_ballast_bytes=0, parameters={"masterauth": "secret"})
        .use(old)
        .start() as cluster
    ):
        write(cluster[3], "before")
        cluster[3].kill()
        set_level(cluster[3], LEVEL_MIN - 1)
        restart(cluster[3], None)
        write(cluster[3], "after")
        assert cluster.wait_equal().keys() == {b"before", b"after"}
        assert {identity_of(node)["level"] for node in cluster.nodes} == {LEVEL_MIN}


def test_an_emptied_new_node_rejoins_old_nodes_that_have_a_secret(tmp_path, tmp_path_factory):
    old, secret = sources_of(LAST_RELEASE, tmp_path_factory), {"masterauth": "secret"}
    with UpgradableCluster(tmp_path, disk_ballast_bytes=0, parameters=secret).use(old).start() as cluster:
        write(cluster[3], "before")
        cluster[3].kill()
        cluster[3].data.rename(tmp_path / "lost")
        restart(cluster[3], None)
        wait_for(lambda: identity_of(cluster[3])["standing"] == 3, "it is a member again", 20)
        write(cluster[3], "after")


def test_a_witness_counts_and_an_empty_node_does_not(tmp_path):
    with Cluster(tmp_path, labels=[{}, {}, {"witness": True}], disk_ballast_bytes=0).start() as cluster:
        write(cluster[1], "key")
        wait_for(lambda: all(identity_of(node)["standing"] == 3 for node in cluster.nodes), "all are members")
        for node in cluster.nodes:
            node.kill()
            set_level(node, LEVEL_MIN - 1)
        stopped = start_new("--config", cluster[1].config, "--node", "n1", "--stop-with-stdin")
        assert stopped.returncode == 0 and "standard input closed" in stopped.stdout + stopped.stderr

        cluster[2].data.rename(tmp_path / "kept")
        for node in cluster.nodes[:2]:
            node.start()
        wait_for_line(cluster[1], "start nodes 2, 3 with")
        assert identity_of(cluster[1])["level"] == LEVEL_MIN - 1 and identity_of(cluster[2])["standing"] < 2
        cluster[3].start()
        wait_for_line(cluster[3], f"feature level {LEVEL_MIN} is active")
        wait_for_line(cluster[1], "ready on")


def test_nodes_without_a_file_meet_when_all_have_moved_and_a_survivor_needs_nobody(tmp_path):
    with Commands(tmp_path) as commands:
        (former, moved), first, second = free_ports(2), commands.new(), commands.new()
        first.start("--peer-port", str(former)).ready()
        second.start("--join", first.address)
        wait_for(lambda: first.members() == [1, 2] and identity_of(second)["standing"] == 3, "both are members")
        wait_for(lambda: second.members() == [1, 2], "the new node has the members' addresses")
        write(second, "key")
        for node in commands.all:
            node.kill()
            set_level(node, LEVEL_MIN - 1)
        first.start("--peer-port", str(first.port + PEER_PORT_OFFSET))
        second.start("--peer-port", str(moved))
        wait_for(lambda: second.client().get("key"), "they serve")

        for node in commands.all:
            node.kill()
        set_level(first, LEVEL_MIN - 1)
        assert first.start("--alone").ready().client().get("key") == b"key"


@pytest.mark.parametrize(
    ("with_data", "upgraded", "running", "awaited"),
    [
        ({1}, {1}, {1}, [2, 3, 4]),
        ({1, 4}, {1, 4}, {1, 4}, [2, 3]),  # a learner has no vote
        ({1}, {1, 2}, {1, 2}, [2, 3, 4]),  # nor has an empty directory
        ({1, 2}, {1, 2}, {1, 2}, []),
        ({1, 2}, {1, 2, 3}, {1, 2, 3}, []),
        ({1, 2}, {1, 2}, {1, 2, 4}, [4]),
        ({1, 2}, {1, 2}, {1, 2, 9}, [9]),  # this node's members may be outdated
    ],
)
def test_the_level_rises_for_a_majority_beside_which_nothing_else_runs(with_data, upgraded, running, awaited):
    cluster = Configuration(voters=(1, 2, 3), learners=(4,))
    assert awaited_nodes(cluster, with_data, upgraded, running) == awaited
