"""`makoctl verify` on real nodes: every type, in memory, cold and on disk, and a wrong row."""

import json
import signal
import time

import pytest

from makoredis.admin.ctl.makoctl import main
from makoredis.cluster.membership.connectivity import CONFIRM_SECONDS
from makoredis.storage.leveldb import binding
from tests.cluster.every_type import write_round
from tests.cluster.processes import Cluster, wait_for
from tests.forked_process import pause


def verify(node, capsys, *words, status=0):
    assert main(["--port", str(node.port), "verify", *words]) == status, capsys.readouterr()
    return capsys.readouterr().out


@pytest.mark.parametrize("cold", ["no", "always"])
def test_every_type_is_equal_after_replicas_have_restarted_at_different_moments(cold, tmp_path, capsys):
    with Cluster(tmp_path, shards=2, parameters={"cold-values": cold}).start() as cluster:
        for round, node in enumerate(cluster.nodes[1:]):
            write_round(cluster[1], round)
            assert node.client().save()
            node.kill()
            cluster.start(node)
        write_round(cluster[1], 2)
        wait_for(lambda: main(["--port", str(cluster[1].port), "health"]) == 0, "all replicas have caught up")
        capsys.readouterr()
        report = json.loads(verify(cluster[2], capsys, "--stored", "--json"))
        keys = sum(each["keys"] for each in cluster[1].info("keyspace").values())
        assert report["agrees"] and sum(shard["keys"] for shard in report["shards"]) == keys > 150
        cluster[3].kill()
        assert "shard 1: node 3 was not compared: it is not reachable" in verify(cluster[1], capsys, status=1)


def delete_row(node, key):
    """Deletes the row of a key that is too large for a block, as a fault of the checkpoint would."""
    (folder,) = {path.parent for path in node.data.rglob("CURRENT")}
    with binding().DB(str(folder)) as store:
        (row,) = [row for row, _ in store.iterator(prefix=b"s") if row.endswith(key)]
        store.delete(row)


def test_a_replica_that_has_lost_a_key_is_named_and_repaired(tmp_path, capsys):
    with Cluster(tmp_path).start() as cluster:
        victim = cluster.followers()[0]
        cluster[1].client().mset({f"key:{number}": number for number in range(50)} | {b"lost\xff\x1b": "x" * 3000})
        cluster.wait_equal()
        assert victim.client().save()
        victim.stop()
        delete_row(victim, b"lost\xff\x1b")
        cluster.start(victim)
        wait_for(lambda: len(victim.contents()) == 50, "it serves again")
        text = verify(cluster.leader(), capsys, status=1)
        assert "shard 1: 1 of 51 keys differ" in text and r"key 'lost\ufffd\x1b'" in text
        assert f"missing on node {victim.id}" in text and f"to be repaired: node {victim.id}" in text
        wait_for(lambda: len(victim.contents()) == 51, "the key is repaired")
        wait_for(lambda: main(["--port", str(cluster.leader().port), "health"]) == 0, "the cluster is healthy")
        assert all(node.info("mako")["verify_findings"] == 1 for node in cluster.nodes)
        assert "the copies of shard 1 differ in key 'lost" in victim.output()
        leader = cluster.leader()
        assert "51 keys are equal on nodes 1, 2, 3" in verify(leader, capsys)
        hung = cluster.followers()[0]
        pause(hung.process.pid)
        try:
            verify(leader, capsys, "--timeout", "1", status=3)
        finally:
            hung.process.send_signal(signal.SIGCONT)


def test_the_operator_chooses_a_node_when_only_the_leader_has_a_list(tmp_path, capsys):
    with Cluster(tmp_path, election_ms=2000).start() as cluster:  # the leader must outlast a busy machine's stalls
        leader = cluster.leader()
        elements = [b"%d" % number * 3000 for number in range(3)]
        leader.client().rpush("list", *elements)
        cluster.wait_equal()
        for follower in cluster.followers(leader):
            assert follower.client().save()
            follower.stop()
            delete_row(follower, b"list")
            cluster.start(follower)
            time.sleep(CONFIRM_SECONDS)  # two restarts without a pause look like one cut link, which moves the leader
        assert cluster.leader() is leader and leader.client().lpop("list") == elements[0]
        wait_for(lambda: all(node.info("mako")["damaged_keys"] for node in cluster.followers(leader)), "marks")
        assert "no majority decides this" in verify(leader, capsys, status=1)
        assert "to be repaired: nodes" in verify(leader, capsys, "--trust", str(leader.id))
        wait_for(lambda: main(["--port", str(leader.port), "health"]) == 0, "the cluster is healthy")
        assert "functions, indexes and users are equal on nodes 1, 2, 3" in verify(leader, capsys, "--stored")
        assert leader.client().lrange("list", 0, -1) == elements[1:]
