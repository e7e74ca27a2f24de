"""A node returns with committed entries that the majority has lost. Older copies of directories stand for that loss."""

import shutil

import pytest

from tests.cluster.processes import Cluster, wait_for


def _lose_writes_on_a_majority(cluster):
    """Returns the node that has kept the writes. It is down, and the others have gone on."""
    ahead, *others = cluster.nodes
    wait_for(lambda: ahead.info("replication")["role"] == "master", "no further election is due")
    ahead.client().set("kept", 1)
    cluster.wait_equal()
    for node in others:
        node.pause()
        shutil.copytree(node.data, f"{node.data}.old")
        node.resume()
    for number in range(30):
        wait_for(lambda: ahead.client().incr("lost"), f"write {number} works")
    ahead.client().save()
    for node in cluster.nodes:
        node.kill()
    for node in others:
        shutil.rmtree(node.data)
        shutil.move(f"{node.data}.old", node.data)
    cluster.start(*others)
    wait_for(lambda: others[0].client().set("later", 1), "the majority works")
    return ahead


@pytest.mark.parametrize("durability", ["interval", "sync"])
def test_the_node_is_repaired_and_the_others_go_on(tmp_path, durability):
    with Cluster(tmp_path, durability=durability, preferred_leader="n1", disk_ballast_bytes=0).start() as cluster:
        ahead = _lose_writes_on_a_majority(cluster)
        ahead.start()
        if durability == "sync":  # its data was promised to last, so an operator decides
            assert ahead.process.wait(60) == 1
            assert "but the leader has overwritten it" in ahead.output()
            assert not any(ahead.data.glob("damaged-*"))
            ahead.kill()
            ahead.start("--repair")
        wait_for(lambda: "the old data is in" in ahead.output(), "the node gives up its store")
        wait_for(lambda: ahead.client().get("later"), "the node serves")
        assert len(cluster.running()) == 3
        assert cluster.wait_equal() == {b"kept": b"1", b"later": b"1"}
