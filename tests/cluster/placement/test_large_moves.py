"""Large collections in memory change their shard in steps, beside writers, an archiver, a standby and a restart."""

from itertools import count

import pytest

from tests.cluster.archiving import Archiver, ctl
from tests.cluster.backups.test_standby import check_equal, following
from tests.cluster.following import everything
from tests.cluster.memory.test_cold_queues import other_shard, reshard
from tests.cluster.processes import Cluster, wait_for

LENGTH = 30_000
KEYS = [b"{a}" + kind for kind in (b"list", b"set", b"hash", b"zset", b"stream")]


def add(client, numbers):
    names = [f"element {number}" for number in numbers]
    pipeline = client.pipeline().rpush("{a}list", *names).sadd("{a}set", *names)
    pipeline.hset("{a}hash", mapping=dict(zip(names, numbers))).zadd("{a}zset", dict(zip(names, numbers)))
    for number in numbers[::3]:
        pipeline.xadd("{a}stream", {"number": number, "filler": "x" * 100})
    pipeline.execute()


@pytest.mark.release
def test_every_kind_of_collection_moves_while_it_changes(tmp_path, new_server):
    with (
        Cluster(tmp_path / "source", shards=2, durability="interval").start() as cluster,
        Cluster(tmp_path / "standby", 1, durability="interval").start() as standby,
        Archiver(tmp_path).start(cluster.wait_spread()[1]) as archiver,
        following(tmp_path, cluster[1], standby[1]),
    ):
        client, numbers, copied = cluster[1].client(), count(LENGTH), set()
        for start in range(0, LENGTH, 500):
            add(client, range(start, start + 500))
        assert client.expire("{a}zset", 9000) and client.hexpire("{a}hash", 9000, "element 1") == [1]
        reshard(cluster[1], KEYS[0], other_shard(KEYS[0]), "--no-wait")
        while (facts := client.execute_command("MAKO", "SLOTS"))[b"moves"]:
            add(client, [next(numbers)])
            if facts[b"waits_for"] and not copied:
                ctl("--port", cluster[1].port, "backup", tmp_path / "backup")
            copied.update(each[b"key"] for each in facts[b"waits_for"])
        assert len(copied) > 1 and copied <= set(KEYS)
        length = next(numbers)
        assert client.llen("{a}list") == client.scard("{a}set") == client.hlen("{a}hash") == length
        assert client.zcard("{a}zset") == length and client.ttl("{a}zset") > 8000
        assert client.httl("{a}hash", "element 1")[0] > 8000

        check_equal(cluster[1], standby[1])
        target = new_server(durability="interval").start()
        archiver.restore(target, archiver.wait())
        assert everything(target.port) == everything(cluster[1].port)
        ctl("--port", target.port, "restore", "--replace", tmp_path / "backup")
        assert LENGTH <= target.client().zcard("{a}zset") == target.client().llen("{a}list") <= length

        cluster[3].kill()
        cluster.start(cluster[3])
        wait_for(lambda: client.execute_command("MAKO", "HEALTH")[b"verdict"] == b"healthy", "it has caught up")
        assert ctl("--port", cluster[1].port, "verify", "--stored")["agrees"]
