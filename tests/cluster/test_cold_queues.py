"""Real servers with lists and streams that are several times as large as `maxmemory`."""

import os
import subprocess
import sys

import pytest
import redis

from makoredis.admin.makoctl import main
from makoredis.data.rdb.file import Entry, read_file
from makoredis.data.slots import slot_of
from tests.cluster.processes import ROOT, Cluster, wait_for
from tests.cluster.test_cold_values import COLD, LIMIT, anonymous_bytes, value_of
from tests.compat.test_redis_files import configured  # noqa: F401

COUNT = 4000


def fill(client, count=COUNT):
    for start in range(0, count, 25):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 25):
            pipeline.rpush("list", value_of(number))
            pipeline.xadd("stream", {"f": value_of(number)}, id=number + 1)
        pipeline.execute()


def check(client, first=0):
    assert client.llen("list") == client.xlen("stream") == COUNT - first
    for number in range(first, COUNT, 199):
        assert client.lindex("list", number - first) == value_of(number)
        assert client.xrange("stream", number + 1, count=1)[0][1] == {b"f": value_of(number)}


def test_they_are_filled_restarted_and_drained_within_the_limit(new_server):
    server = new_server(durability="interval", parameters=COLD).start()
    client, empty = server.client(), anonymous_bytes(server.pid)
    fill(client)
    assert client.rename("list", "renamed") and client.rename("renamed", "list") and client.expire("list", 9000)
    client.xgroup_create("stream", "group", 0)
    check(client)
    client.save()
    info = client.info("memory")
    assert info["values_on_disk"] == 2 and info["values_on_disk_bytes"] == pytest.approx(20_000 * COUNT, rel=0.05)
    assert anonymous_bytes(server.pid) - empty < 2 * LIMIT

    server.kill()
    client = server.start().client()
    assert client.info("memory")["cold_reads"] == 0
    assert client.ltrim("list", 2000, -1) and client.xtrim("stream", minid=2001, approximate=False) == 2000
    assert client.info("memory")["cold_reads"] <= 4
    check(client, 2000)
    for start in range(2000, COUNT, 50):
        expected = [value_of(number) for number in range(start, start + 50)]
        assert client.lpop("list", 50) == expected
        [(_, entries)] = client.xreadgroup("group", "consumer", {"stream": ">"}, count=50)
        assert [fields[b"f"] for _, fields in entries] == expected
        client.xack("stream", "group", *(id for id, _ in entries))
    assert anonymous_bytes(server.pid) - empty < 2 * LIMIT
    client.delete("stream")
    client.save()
    wait_for(lambda: client.info("memory")["values_on_disk_bytes"] == 0, "the pages are released")


def test_a_list_from_before_the_setting_is_paged_out(new_server):
    client = new_server(durability="interval").start().client()
    fill(client, 1500)
    client.save()
    client.config_set("maxmemory", LIMIT, "cold-values", "yes")
    wait_for(lambda: client.info("memory")["values_on_disk_bytes"] > 15_000_000, "it is paged out")
    assert client.rpush("list", "more") == 1501 and client.lindex("list", 700) == value_of(700)


def test_a_dump_has_the_pages(configured, tmp_path):  # noqa: F811
    client = configured("cold-values yes").start().client()
    fill(client, 300)
    client.save()
    client.rpush("list", "last")
    client.save()
    with (tmp_path / "dump.rdb").open("rb") as file:
        values = {each.key: each.value for each in read_file(file) if isinstance(each, Entry)}
    assert list(values[b"list"]) == [*map(value_of, range(300)), b"last"]
    assert [fields[1] for _, fields in values[b"stream"].range(0, 1 << 100)] == [*map(value_of, range(300))]


def test_another_type_that_does_not_fit_is_refused_and_not_read_again(new_server):
    client = new_server(durability="interval", parameters=COLD).start().client()
    with pytest.raises(redis.ResponseError, match=r"this hash needs about \d+ MB of memory.*raise maxmemory"):
        for number in range(COUNT):
            client.hset("hash", number, value_of(number))
    reads = client.info("memory")["cold_reads"]
    with pytest.raises(redis.ResponseError, match="raise maxmemory"):
        client.hget("hash", 0)
    assert client.set("other", "v") and client.info("memory")["cold_reads"] == reads < 10
    client.config_set("maxmemory", 4 * LIMIT)
    assert client.hget("hash", 0) == value_of(0)


@pytest.mark.long
def test_followers_snapshots_shards_and_backups(tmp_path, new_server):
    with Cluster(tmp_path / "cluster", 3, shards=2, durability="interval", parameters=COLD) as cluster:
        cluster.start().wait_spread()
        late, client = cluster[3], cluster[1].client()
        late.stop()
        fill(client)
        cluster.start(late)
        wait_for(lambda: late.info("memory")["values_on_disk_bytes"] > 19_000 * COUNT, "it is filled")
        assert late.info("mako")["snapshots_installed"] > 0
        for name in "abcd":  # some are in the other shard
            assert client.lmove("list", name, "RIGHT", "LEFT") == value_of(COUNT - 1)
            assert client.lmove(name, "list", "LEFT", "RIGHT") == value_of(COUNT - 1)
        assert all(node.info("memory")["used_memory_peak"] < 3 * LIMIT for node in cluster.nodes)
        assert main(["--port", str(late.port), "backup", str(tmp_path / "backup")]) == 0
        cluster[1].kill()
        check(late.client())
    target = new_server(durability="interval", parameters=COLD).start()
    assert main(["--port", str(target.port), "restore", str(tmp_path / "backup")]) == 0
    check(target.client())
    assert target.client().info("memory")["used_memory_peak"] < 2 * LIMIT


def test_the_differential_tests_pass_with_pages_of_a_few_elements():
    tests = ["tests/compat/test_lists.py", "tests/compat/test_streams.py::test_random_changes"]
    words, environment = [sys.executable, "-m", "pytest", *tests], os.environ | {"DIFFERENTIAL_COLD_VALUES": "1"}
    environment = {name: value for name, value in environment.items() if not name.startswith("PYTEST_")}
    done = subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


@pytest.mark.long
def test_a_list_changes_its_shard_only_when_it_fits_into_memory(tmp_path):
    with Cluster(tmp_path, 1, shards=2, durability="interval", parameters=COLD).start() as cluster:
        node = cluster[1]
        client, slot = node.client(), slot_of(b"list")
        other = next(name for name in (b"a", b"b") if (slot_of(name) < 8192) != (slot < 8192))
        for start in range(0, 2000, 20):
            client.rpush("list", *map(value_of, range(start, start + 20)))
        client.save()
        assert client.lmove("list", other, "RIGHT", "LEFT") == value_of(1999)
        for words in (("RENAME", "list", other), ("COPY", "list", "{list}copy")):
            with pytest.raises(redis.ResponseError, match="larger than maxmemory"):
                client.execute_command(*words)
        words = ["--port", str(node.port), "reshard", str(slot), str(slot), "2" if slot < 8192 else "1"]
        assert main(["--no-wait", *words]) == 0
        wait_for(lambda: "too large to be moved" in node.output(), "the list stays")
        assert node.info("memory")["used_memory_peak"] < 2 * LIMIT
        client.ltrim("list", 0, 199)
        assert main(words) == 0
        assert client.lrange("list", 0, -1) == [*map(value_of, range(200))]
