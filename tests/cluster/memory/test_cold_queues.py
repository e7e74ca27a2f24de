"""Real servers with lists and streams that are several times as large as `maxmemory`."""

import os
import subprocess
import sys
import time
from contextlib import suppress
from threading import Event, Thread

import pytest
import redis

from makoredis.admin.ctl.makoctl import main
from makoredis.copying.loader.requests import payload_of
from makoredis.data.rdb.file import Entry, read_file
from makoredis.data.slots import slot_of
from makoredis.data.values import List
from tests.cluster.backups.test_standby import catch_up, following
from tests.cluster.memory.test_cold_values import COLD, LIMIT, anonymous_bytes, value_of
from tests.cluster.processes import ROOT, WAIT_SECONDS, Cluster, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401

COUNT = 4000
FEWER = 2600
"""Still more than a value may take in memory."""
PEAK_LIMIT = 32 << 20
"""Where the peak is checked. Some buffers do not shrink with the limit."""
BOUNDED = COLD | {"maxmemory": str(PEAK_LIMIT)}


def fill(client, count=COUNT):
    for start in range(0, count, 25):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 25):
            pipeline.rpush("list", value_of(number))
            pipeline.xadd("stream", {"f": value_of(number)}, id=number + 1)
        pipeline.execute()


def check(client, first=0, count=COUNT):
    assert client.llen("list") == client.xlen("stream") == count - first
    for number in range(first, count, 199):
        assert client.lindex("list", number - first) == value_of(number)
        assert client.xrange("stream", number + 1, count=1)[0][1] == {b"f": value_of(number)}


class Peak:
    """Samples a server's anonymous memory, beyond that of the empty node."""

    def __init__(self, pid, empty_bytes=0):
        self._pid, self._is_over = pid, Event()
        self.empty_bytes = self._most = empty_bytes or anonymous_bytes(pid)
        Thread(target=self._sample, daemon=True).start()

    def _sample(self):
        with suppress(OSError, StopIteration):
            while not self._is_over.wait(0.01):
                self._most = max(self._most, anonymous_bytes(self._pid))

    def check(self, factor=1.25):
        self._is_over.set()
        assert self._most - self.empty_bytes < factor * PEAK_LIMIT


def test_they_are_filled_restarted_and_drained_within_the_limit(new_server):
    server = new_server(durability="interval", parameters=BOUNDED).start()
    client, peak = server.client(), Peak(server.pid)
    fill(client)
    assert client.rename("list", "renamed") and client.rename("renamed", "list") and client.expire("list", 9000)
    client.xgroup_create("stream", "group", 0)
    check(client)
    client.save()
    info = client.info("memory")
    assert info["values_on_disk"] == 2 and info["values_on_disk_bytes"] == pytest.approx(20_000 * COUNT, rel=0.05)
    peak.check()

    server.kill()
    client = server.start().client()
    peak = Peak(server.pid, peak.empty_bytes)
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
    peak.check()
    client.delete("stream")
    client.save()
    wait_for(lambda: client.info("memory")["values_on_disk_bytes"] == 0, "the pages are released")


def test_slow_readers_get_them_whole_within_the_limit(new_server):
    server = new_server(durability="interval", parameters=BOUNDED).start()
    client, peak = server.client(), Peak(server.pid)
    fill(client, FEWER)
    readers = [client.connection_pool.get_connection() for _ in range(3)]
    for reader, words in zip(readers, ("LRANGE list 0 -1", "XRANGE stream - +", "XREVRANGE stream + -")):
        reader.send_command(*words.split())
        assert reader.can_read(WAIT_SECONDS)
    for words in ("LPOP list 9999", "SORT list ALPHA", "XREAD STREAMS stream 0", "XINFO STREAM stream FULL COUNT 0"):
        with pytest.raises(redis.ResponseError, match=r"more of a list or stream than maxmemory allows.* 2,\d\d\d el"):
            client.execute_command(*words.split())
    client.xgroup_create("stream", "group", 0)
    for start in (">", ">", 0):
        [(_, entries)] = client.xreadgroup("group", "consumer", {"stream": start})
        assert 300 < len(entries) < 800
    assert client.delete("list", "stream") == 2 and client.save()
    assert readers[0].read_response() == [*map(value_of, range(FEWER))]
    entries = [[b"%d-0" % (number + 1), [b"f", value_of(number)]] for number in range(FEWER)]
    assert readers[1].read_response() == entries == readers[2].read_response()[::-1]
    peak.check(1.75)  # a checkpoint and the copies of a long reply may coincide; whole values would take 2.3
    wait_for(lambda: client.info("memory")["values_on_disk_bytes"] == 0, "the pages are released")


def test_a_restore_stays_within_the_limit(new_server, tmp_path):
    source, file = new_server(durability="interval").start(), str(tmp_path / "backup")
    fill(source.client(), 1200)
    assert main(["--port", str(source.port), "backup", file]) == 0
    target = new_server(durability="interval", parameters=BOUNDED).start()
    peak = Peak(target.pid)
    assert main(["--port", str(target.port), "restore", file]) == 0
    check(target.client(), count=1200)
    peak.check()


@pytest.mark.long
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_the_copies_of_a_long_restore_command_do_not_count_as_keys(tmp_path, policy):
    parameters = COLD | {"maxmemory": "12mb", "maxmemory-policy": policy}
    with Cluster(tmp_path, 3, shards=3, parameters=parameters, election_ms=3000, heartbeat_ms=250) as cluster:
        clients = [node.client() for node in cluster.start().wait_spread().nodes]
        assert clients[0].mset({f"key{number}": "v" for number in range(100)})
        clients[0].restore("{b}list", 0, payload_of(List([*map(value_of, range(2000))])))
        for _ in range(10):
            for client in clients:
                assert client.info("memory")["mem_account_keys"] < 12 << 20 and client.set("{a}other", "v")
            time.sleep(0.3)
        assert clients[0].dbsize() == 102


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


def test_another_type_stops_growing_and_can_always_be_read_and_emptied(new_server):
    server = new_server(durability="interval", parameters=COLD).start()
    client = server.client()
    with pytest.raises(redis.OutOfMemoryError, match=r"would make a value take 12\.\d MB.*raise maxmemory"):
        for number in range(COUNT):
            client.hset("hash", number, value_of(number))
    assert client.hlen("hash") == number and client.set("other", "v")
    for refused in (
        lambda: client.eval("redis.call('DEL', 'other') redis.call('HSET', 'hash', 'x', ARGV[1])", 0, value_of(0)),
        lambda: client.pipeline().delete("other").hset("hash", "x", value_of(0)).execute(),
    ):
        with pytest.raises(redis.OutOfMemoryError):
            refused()
        assert client.exists("other") and not client.hexists("hash", "x")
    client.mset({f"key:{each}": 1 for each in range(10_000)})
    client.config_set("maxmemory", LIMIT // 2)
    client.save()
    server.kill()
    client = server.start().client()
    client.config_set("maxmemory", LIMIT // 2)
    for each in range(0, number, 20):
        assert client.hget("hash", each) == value_of(each) and client.hdel("hash", *range(each, each + 20))
        assert client.set("other", value_of(each))
    assert not client.exists("hash") and client.info("memory")["cold_reads"] < 10, "it has stayed in memory"


@pytest.mark.long
def test_followers_snapshots_shards_and_backups(tmp_path, new_server):
    with Cluster(tmp_path / "cluster", 3, shards=2, durability="interval", parameters=BOUNDED) as cluster:
        cluster.start().wait_spread()
        late, client = cluster[3], cluster[1].client()
        peaks = [Peak(node.process.pid) for node in cluster.nodes]
        late.stop()
        fill(client)
        cluster.start(late)
        peaks[2] = Peak(late.process.pid, peaks[2].empty_bytes)
        wait_for(lambda: late.info("memory")["values_on_disk_bytes"] > 19_000 * COUNT, "it is filled")
        assert late.info("mako")["snapshots_installed"] > 0
        for name in "abcd":  # some are in the other shard
            assert client.lmove("list", name, "RIGHT", "LEFT") == value_of(COUNT - 1)
            assert client.lmove(name, "list", "LEFT", "RIGHT") == value_of(COUNT - 1)
        assert all(node.client().lrange("list", 0, -1) == [*map(value_of, range(COUNT))] for node in cluster.nodes)
        assert main(["--port", str(late.port), "backup", str(tmp_path / "backup")]) == 0
        for peak in peaks:
            peak.check()
        cluster[1].kill()
        check(late.client())
    target = new_server(durability="interval", parameters=BOUNDED).start()
    peak = Peak(target.pid)
    assert main(["--port", str(target.port), "restore", str(tmp_path / "backup")]) == 0
    check(target.client())
    peak.check()


@pytest.mark.release
def test_the_differential_tests_pass_with_pages_of_a_few_elements():
    tests = ["tests/compat/test_lists.py", "tests/compat/test_streams.py::test_random_changes"]
    words, environment = [sys.executable, "-m", "pytest", *tests], os.environ | {"DIFFERENTIAL_COLD_VALUES": "1"}
    environment = {name: value for name, value in environment.items() if not name.startswith("PYTEST_")}
    done = subprocess.run(words, cwd=ROOT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def reshard(node, key, shard, *options):
    slot = str(slot_of(key))
    assert main(["--port", str(node.port), *options, "reshard", slot, slot, str(shard)]) == 0


def other_shard(key):
    """Of two."""
    return 2 if slot_of(key) < 8192 else 1


@pytest.mark.release
def test_they_are_copied_and_change_their_shard_within_the_limit(tmp_path, capsys):
    with Cluster(tmp_path, 1, shards=2, durability="interval", parameters=BOUNDED).start() as cluster:
        node = cluster[1]
        client, peak = node.client(), Peak(node.process.pid)
        fill(client, FEWER)
        client.xgroup_create("stream", "group", 0)
        client.xreadgroup("group", "consumer", {"stream": ">"}, count=3)
        assert client.expire("list", 9000) and client.copy("list", "{list}copy") and client.lpop("{list}copy", 2)
        other = next(name for name in (b"a", b"b") if other_shard(name) != other_shard(b"list"))
        with pytest.raises(redis.ResponseError, match=r"larger than maxmemory.*makoctl reshard"):
            client.rename("list", other)
        client.rename("{list}copy", "{list}renamed")
        assert client.lindex("{list}renamed", 1000) == value_of(1002) and client.delete("{list}renamed")
        reshard(node, b"list", other_shard(b"list"), "--no-wait")
        shown = ""
        while client.execute_command("MAKO", "SLOTS")[b"moves"]:
            assert client.lmove("list", "list", "LEFT", "RIGHT") == client.lmove("list", "list", "RIGHT", "LEFT")
            main(["--port", str(node.port), "slots"])
            shown += capsys.readouterr().out
            time.sleep(0.1)
        assert "key 'list' in database 0: it is being copied in parts (" in shown
        assert client.rename("list", other) and client.rename(other, "list")
        reshard(node, b"stream", other_shard(b"stream"))
        peak.check()
        node.kill()
        client = cluster.start(node)[1].client()
        check(client, count=FEWER)
        assert client.xpending("stream", "group")["pending"] == 3 and client.ttl("list") > 8000


@pytest.mark.long
def test_a_shard_is_removed_with_them_while_a_node_restarts(tmp_path):
    with Cluster(tmp_path / "cluster", 3, shards=2, durability="interval", parameters=BOUNDED) as cluster:
        client = cluster.start().wait_spread()[1].client()
        peaks = [Peak(node.process.pid) for node in cluster.nodes[:2]]
        fill(client)
        words = ["--port", str(cluster[1].port), "--timeout", "120"]
        assert main([*words, "--no-wait", "remove-shard", str(3 - other_shard(b"list"))]) == 0
        wait_for(lambda: client.execute_command("MAKO", "SLOTS")[b"waits_for"], "a copy has begun")
        assert main([*words, "backup", str(tmp_path / "during")]) == 0
        cluster[3].kill()
        cluster.start(cluster[3])
        assert main([*words, "remove-shard", str(3 - other_shard(b"list"))]) == 0
        assert main([*words, "backup", str(tmp_path / "after")]) == 0
        for peak in peaks:
            peak.check()
        for name in ("during", "after"):
            assert main([*words, "restore", "--replace", str(tmp_path / name)]) == 0
            check(client)
        cluster[1].kill()
        check(cluster[3].client())


@pytest.mark.long
def test_a_standby_follows_a_rename_and_a_copy_between_its_shards(tmp_path):
    with (
        Cluster(tmp_path / "source", 1, durability="interval", parameters=COLD).start() as source,
        Cluster(tmp_path / "standby", 1, shards=2, durability="interval", parameters=COLD).start() as standby,
        following(tmp_path, source[1], standby[1]) as process,
    ):
        client = source[1].client()
        fill(client)
        for command, key in (("RENAME", b"list"), ("COPY", b"stream")):
            other = next(name + key for name in (b"{a}", b"{b}") if other_shard(name) != other_shard(key))
            assert client.execute_command(command, key, other) and client.rename(other, key)
        catch_up(source[1], standby[1])
        check(standby[1].client())
        assert process.poll() is None and "have to be in one shard" in process.output()
