"""A hold on the log belongs to its user, and the previous release's library works or ends with an error."""

import pytest
import redis

import makoredis
from makoredis.base.record import wire_encode
from makoredis.cluster.log.hold import Hold
from makoredis.server.transfer.archives import HoldRequest
from tests.cluster.archiving import ctl
from tests.cluster.processes import Cluster, wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster, run_python
from tests.cluster.upgrades.test_release import sources_of

RULES = ("on", ">word", "+mako|archive", "+mako|status", "+mako|backup", "+mako|snapshot", "+dbsize")
BYTES = 1 << 30
ARCHIVE = HoldRequest("", "/backups", Hold(BYTES), "archive-id")
CONSUMER = HoldRequest("", "search", Hold(BYTES, is_consumer=True), "consumer search")


def with_users(cluster):
    for name in ("archiver", "feed", "other"):
        cluster[1].client().execute_command("ACL", "SETUSER", name, *RULES)
    return cluster


def send(node, user, action, argument):
    with node.client(username=user, password="word") as client:
        return client.execute_command("MAKO", "ARCHIVE", action, argument)


def holders(node):
    """Returns the holds of this node itself. Without LOCAL, the leader would answer."""
    with node.client(protocol=3, decode_responses=True) as client:
        status = client.execute_command("MAKO", "STATUS", "LOCAL")
    return [each["place"] for each in status["archives"]] + [each["name"] for each in status["consumers"]]


def test_a_user_retires_its_consumer_after_a_restart_and_through_any_node(tmp_path):
    with with_users(Cluster(tmp_path, 3, disk_ballast_bytes=0).start().wait_spread()) as cluster:
        send(cluster[1], "feed", "HOLD", wire_encode(CONSUMER))
        wait_for(lambda: all(holders(node) == ["search"] for node in cluster.nodes), "all nodes have the hold")
        wait_for(lambda: len(list(tmp_path.rglob("archives"))) == 3, "all nodes have stored it")
        for node in cluster.nodes:
            node.kill()
        cluster.start().wait_spread()
        with pytest.raises(redis.exceptions.NoPermissionError):
            send(cluster[2], "other", "FORGET", "search")
        assert send(cluster[2], "feed", "FORGET", "search") == 1
        wait_for(lambda: not holders(cluster[3]), "the other nodes have dropped it")
        assert send(cluster[3], "feed", "FORGET", "search") == 0


def test_no_request_ends_another_users_hold(tmp_path):
    with with_users(Cluster(tmp_path, 1, disk_ballast_bytes=0).start().wait_spread()) as cluster:
        node = cluster[1]
        send(node, "archiver", "HOLD", wire_encode(ARCHIVE))
        send(node, "feed", "HOLD", wire_encode(CONSUMER))
        for request in [
            HoldRequest("", "mine", Hold(BYTES, is_consumer=True), "archive-id"),
            HoldRequest("", "/backups", Hold(0), "archive-id"),
            HoldRequest("", "/backups", Hold(BYTES, lifetime_us=1), "archive-id"),
            HoldRequest("", "/backups", Hold(BYTES, {0: 1 << 40, 1: 1 << 40}, user=b"archiver"), "archive-id"),
            HoldRequest("", "archive-id", Hold(BYTES), "new-id"),
            HoldRequest("", "consumer search", Hold(BYTES), "new-id"),
            CONSUMER,
        ]:
            with pytest.raises(redis.exceptions.NoPermissionError, match="another user's"):
                send(node, "other", "HOLD", wire_encode(request))
        with pytest.raises(redis.exceptions.NoPermissionError, match="upgrade it"):  # as 0.2.0 asks
            send(node, "other", "HOLD", wire_encode(HoldRequest("", "archive-id", Hold(BYTES))))
        assert holders(node) == ["/backups", "search"]

        node.client().execute_command("ACL", "SETUSER", "archiver", "off")
        send(node, "other", "HOLD", wire_encode(ARCHIVE))
        node.client().execute_command("MAKO", "ARCHIVE", "HOLD", wire_encode(CONSUMER))


SNAPSHOT = """
import sys, makoredis
try:
    print(next(makoredis.connect(sys.argv[1]).changes(snapshot=True)).commands)
except makoredis.DatabaseError as error:
    print(error)
"""


def test_an_earlier_library_takes_a_snapshot_or_is_told_to_upgrade(tmp_path, tmp_path_factory):
    old = sources_of(LAST_RELEASE, tmp_path_factory)
    with UpgradableCluster(tmp_path, 2, disk_ballast_bytes=0).use(old).start().wait_spread() as cluster:
        node = cluster[1]
        url = f"redis://127.0.0.1:{node.port}"
        node.client().set("key", "value")
        for each in cluster.nodes:
            each.kill()
        cluster.use(None).start().wait_spread()
        assert "b'value'" in run_python(old, "-c", SNAPSHOT, url)
        wait_for(lambda: ctl("-p", node.port, "status")["health"]["verdict"] == "healthy", "both nodes are up")
        ctl("-p", node.port, "finalize")
        assert "levels up to 10, and the cluster is at" in run_python(old, "-c", SNAPSHOT, url)
        with makoredis.connect(url) as database, database.changes(snapshot=True) as changes:
            assert next(changes).commands == [("SET", b"key", b"value")]
