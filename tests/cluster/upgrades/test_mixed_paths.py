"""A node of the previous release and a new one serve each other's requests on every path that reaches a leader."""

from contextlib import contextmanager

from tests.cluster.processes import wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster
from tests.cluster.shards_chaos import SETTINGS
from tests.cluster.upgrades.test_release import sources_of


@contextmanager
def half_upgraded(folder, factory, shards):
    """Node 2 runs the present code."""
    old = sources_of(LAST_RELEASE, factory)
    with UpgradableCluster(folder, **SETTINGS | {"shards": shards}).use(old).start() as cluster:
        cluster[2].stop()
        cluster[2].release = None
        cluster.start(cluster[2])
        yield cluster


def use_one_shard(node, key):
    client, tracking = node.client(), node.client(protocol=3, single_connection_client=True)
    assert client.set(key, 0)  # BATCH
    tracking.execute_command("CLIENT TRACKING ON NOLOOP")
    assert tracking.incr(key) == 1  # SIGNED
    assert client.pipeline().incr(key).client_getname().execute() == [2, None]  # ALONE


def test_paths_of_one_shard(tmp_path, tmp_path_factory):
    with half_upgraded(tmp_path, tmp_path_factory, 1) as cluster:
        for leader, other in ((cluster[1], cluster[2]), (cluster[2], cluster[1])):
            assert leader.client().execute_command("MAKO TRANSFER", leader.id)
            wait_for(lambda leader=leader: cluster.leader() is leader, "the leadership has moved")
            use_one_shard(other, "key")
            client = other.client()
            client.pipeline().delete("list").rpush("list", 1, 2).mset({"weight1": 9, "weight2": 8}).execute()
            assert client.sort("list", by="weight*", store="sorted") == 2  # WHOLE
            assert client.lrange("sorted", 0, -1) == [b"2", b"1"]


def test_paths_of_several_shards(tmp_path, tmp_path_factory):
    def guest_count(node):
        return node.info("everything")["home_last_requests"]

    with half_upgraded(tmp_path, tmp_path_factory, 3) as cluster:
        cluster.wait_spread()
        for leader, other in ((cluster[1], cluster[2]), (cluster[2], cluster[1])):
            before, client = guest_count(leader), other.client()
            for key, unnamed in ("ab", "bc", "ca"):
                use_one_shard(other, key)
                text = f"redis.call('INCR', '{{{unnamed}}}unnamed') return redis.call('INCR', KEYS[1])"
                assert client.eval(text, 1, key) == 3  # HOME
            assert guest_count(leader) > before
