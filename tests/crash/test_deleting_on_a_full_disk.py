"""Below `disk_free_bytes_min` deleting works, and gives the space back."""

import os
import shutil
from contextlib import suppress
from tempfile import NamedTemporaryFile

import pytest
import redis

from tests.cluster.processes import Cluster, wait_for
from tests.crash.test_full_disk import MIB, accepts, fill, pytestmark, small_disk  # noqa: F401 - a fixture and a mark
from tools.ports import free_ports

KEYS = [f"k{number}" for number in range(300)]


def load(client) -> None:
    for key in KEYS:
        client.set(key, os.urandom(100_000))


@pytest.mark.parametrize(("shards", "how"), [(1, "DEL"), (1, "FLUSHALL"), (3, "UNLINK")])
def test_deleting_is_the_way_out(small_disk, new_server, shards, how) -> None:  # noqa: F811
    """Less is free than the compaction may need, so it takes the ballast."""
    settings = {"disk_ballast_bytes": 72 * MIB, "disk_free_bytes_min": 16 * MIB}
    arguments = []
    if shards > 1:
        settings |= {"shards": shards, "nodes": {"n1": {"id": 1, "peer_port": free_ports(1)[0]}}}
        arguments = ["--node", "n1"]
    server = new_server(data=small_disk / "data", settings=settings, arguments=arguments).start()
    client = server.client()
    load(client)
    client.hset("hash", mapping={"f": 1, "g": 2})
    fill(small_disk, 8 * MIB)
    wait_for(lambda: not accepts(client, "k0"), "writes are refused")

    with pytest.raises(redis.ResponseError, match="MISCONF"):
        client.pipeline().delete(*KEYS[:9]).set("new", 1).execute()
    with pytest.raises(redis.ResponseError, match="MISCONF"):
        client.pipeline().delete("k1").eval("return redis.call('SET', KEYS[1], 1)", 1, "k1").execute()
    mixed = client.pipeline(transaction=False).set("a", 1).delete(*KEYS[:9]).set("b", 1).execute(raise_on_error=False)
    deleted = 0 if isinstance(mixed[1], Exception) else mixed[1]
    assert client.dbsize() == len(KEYS) + 1 - deleted, "a reply says what was done"
    assert client.pipeline().hdel("hash", "f").exists("k20").delete("k20", "k21", "k22").execute() == [1, 1, 3]
    assert client.execute_command(how, *([] if how == "FLUSHALL" else KEYS[30:]))
    left = sorted(client.keys())
    assert len(left) == (0 if how == "FLUSHALL" else 28 - deleted)

    wait_for(lambda: accepts(client, "z"), "the space is given back")
    assert (server.data / "ballast").stat().st_size == 72 * MIB
    server.kill()
    assert sorted(server.start().client().keys()) == [*left, b"z"]


def test_deleting_when_all_nodes_are_short_of_space(small_disk) -> None:  # noqa: F811
    limits = {"disk_ballast_bytes": 0, "disk_free_bytes_min": 64 * MIB}
    with Cluster(small_disk, shards=3, **limits).start().wait_spread() as cluster:
        client = cluster[1].client()
        for key in KEYS[:100]:
            client.set(key, os.urandom(100_000))
        fill(small_disk, 56 * MIB)
        for node in cluster.nodes:
            wait_for(lambda node=node: "refuses writes" in node.output(), f"{node} refuses writes")
        assert [cluster[2].client().delete(key) for key in KEYS[:6]] == [1] * 6
        assert cluster[3].client().delete(*KEYS) == 94
        wait_for(lambda: client.mset({"a": 1, "b": 2, "c": 3}), "the space is given back")
        assert cluster.wait_equal() == {b"a": b"1", b"b": b"2", b"c": b"3"}


def cache(disk, new_server, policy, **settings):
    parameters = {"maxmemory": "16mb", "maxmemory-policy": policy, "cold-values": "yes"}
    return new_server(data=disk / "data", durability="interval", parameters=parameters, settings=settings).start()


@pytest.mark.release
def test_a_cache_evicts_when_its_disk_fills(small_disk, new_server) -> None:  # noqa: F811
    client = cache(small_disk, new_server, "allkeys-lru", disk_ballast_bytes=0, disk_free_bytes_min=32 * MIB).client()
    value = os.urandom(100_000)
    for number in range(3000):
        assert client.set(number, value) and client.get(0) == value
        assert shutil.disk_usage(small_disk).free > 8 * MIB, "without a ballast, a compaction that fails is the end"
    assert 350 < client.dbsize() < 650 and client.exists(*range(2950, 3000)) == 50


def test_a_cache_keeps_its_keys_when_others_leave_it_no_room(small_disk, new_server) -> None:  # noqa: F811
    client = cache(small_disk, new_server, "allkeys-lru", disk_ballast_bytes=0, disk_free_bytes_min=150 * MIB).client()
    for key in KEYS[:50]:
        client.set(key, os.urandom(100_000))
    fill(small_disk, 8 * MIB)
    wait_for(lambda: not accepts(client, "k0"), "writes are refused")
    assert client.dbsize() == 50


def test_a_follower_whose_disk_fills_has_the_leader_evict(small_disk, tmp_path) -> None:  # noqa: F811
    parameters = {"maxmemory": "16mb", "maxmemory-policy": "allkeys-lru", "cold-values": "yes"}
    limits = {"disk_ballast_bytes": 0, "disk_free_bytes_min": 140 * MIB, "preferred_leader": "n1"}
    cluster = Cluster(tmp_path, durability="interval", parameters=parameters, **limits)
    cluster[3].data = small_disk / "data"
    cluster.write_config()
    with cluster.start():
        wait_for(lambda: cluster.leader() is cluster[1], "node 1 leads")
        client = cluster[1].client()
        for number in range(450):
            client.set(number, os.urandom(100_000))
        wait_for(lambda: client.dbsize() < 330, "what does not fit is evicted")
        wait_for(lambda: cluster[3].info("persistence")["aof_last_write_status"] == "ok", "the follower has space")
        assert client.dbsize() > 200


def _take_all(disk) -> None:
    """But not the ballast's space. The node may take or free some meanwhile."""
    status = os.statvfs(disk)
    if (disk / "data/ballast").exists():
        with suppress(OSError), NamedTemporaryFile(dir=disk, delete=False) as file:
            os.posix_fallocate(file.fileno(), 0, status.f_bavail * status.f_frsize)


@pytest.mark.parametrize("is_own_doing", [pytest.param(True, marks=pytest.mark.long), False])
def test_deleting_works_after_the_last_byte_is_taken(small_disk, new_server, is_own_doing) -> None:  # noqa: F811
    server = cache(small_disk, new_server, "noeviction", disk_ballast_bytes=72 * MIB, disk_free_bytes_min=2 * MIB)
    client, count = server.client(), 0
    with suppress(redis.ResponseError):
        while is_own_doing or count < 300:
            count += client.set(count, os.urandom(100_000))
    if not is_own_doing:
        client.save()
        wait_for(lambda: _take_all(small_disk) or not (server.data / "ballast").exists(), "the ballast is released")
    wait_for(client.flushall, "FLUSHALL works", 10)
    wait_for(lambda: accepts(client, "z"), "the space is given back")
    assert (server.data / "ballast").stat().st_size == 72 * MIB
