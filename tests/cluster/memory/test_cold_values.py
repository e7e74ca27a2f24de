"""Real servers with several times more data than `maxmemory`."""

import json
import time
from operator import itemgetter
from pathlib import Path

import pytest
import redis

from makoredis.data.rdb.file import Entry, read_file
from makoredis.server.memory.cold_values import IN_USE_MS
from makoredis.storage.engine import LevelDbEngine
from tests.cluster.processes import Cluster, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401

LIMIT = 16 << 20
COLD = {"maxmemory": str(LIMIT), "cold-values": "yes"}
COUNT = 6000


def value_of(number):
    return b"%09d " % number * 1000


def fill(client, count=COUNT):
    for start in range(0, count, 50):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 50):
            if number % 2:
                pipeline.set(f"key{number}", value_of(number))
            else:
                pipeline.hset(f"key{number}", "field", value_of(number))
        pipeline.execute()


def check(client, step=7):
    for number in range(0, COUNT, step):
        found = client.get(f"key{number}") if number % 2 else client.hget(f"key{number}", "field")
        assert found == value_of(number)


def anonymous_bytes(pid):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("RssAnon"))


@pytest.mark.parametrize("policy", [pytest.param("noeviction", marks=pytest.mark.long), "allkeys-lru"])
def test_a_node_holds_more_than_its_memory(new_server, policy):
    server = new_server(durability="interval", parameters={**COLD, "maxmemory-policy": policy}).start()
    client, empty = server.client(), anonymous_bytes(server.pid)
    fill(client)
    check(client)
    info = client.info()
    assert client.dbsize() == COUNT and info["evicted_keys"] == 0
    assert info["values_on_disk"] > 0.7 * COUNT and info["values_on_disk"] + info["values_in_memory"] == COUNT
    assert info["values_on_disk_bytes"] == pytest.approx(10_000 * info["values_on_disk"], rel=0.05)
    assert info["cold_reads"] > 0 and info["cold_read_seconds"] > 0
    assert anonymous_bytes(server.pid) - empty < 2 * LIMIT

    server.kill()
    client = server.start().client()
    assert anonymous_bytes(server.pid) - empty < LIMIT
    check(client)
    client.config_set("maxmemory", 0)
    client.config_set("cold-values", "no")
    check(client, 5)


@pytest.mark.long
def test_it_is_switched_on_in_a_full_node_and_keeps_the_hot_keys(new_server):
    client = new_server(durability="interval").start().client()
    fill(client)
    check(client, 61)
    client.config_set("maxmemory", LIMIT)
    with pytest.raises(redis.OutOfMemoryError):
        client.set("one", "more")
    client.config_set("cold-values", "yes")
    assert client.set("one", "more")
    wait_for(lambda: client.info("memory")["used_memory"] < 2 * LIMIT, "values are dropped")
    for _ in range(3):
        check(client, 61)
    reads = client.info("memory")["cold_reads"]
    check(client, 61)
    assert client.info("memory")["cold_reads"] - reads < 10


def test_the_error_says_when_keys_fill_the_memory(new_server):
    client = new_server(durability="interval", parameters={**COLD, "maxmemory": "4mb"}).start().client()
    with pytest.raises(redis.OutOfMemoryError, match="Keys, and values that cannot stay on disk, fill it"):
        for start in range(0, 100_000, 100):
            client.mset({b"%0600d" % number: "v" for number in range(start, start + 100)})
    client.flushall()
    wait_for(lambda: client.execute_command("SET", "k", "v") if client.info()["used_memory"] < 3 << 20 else 0, "room")


def test_without_a_log_the_setting_only_loads_lazily(new_server):
    server = new_server(durability="memory", parameters=COLD).start()
    for number in range(3):
        client = server.client()
        assert client.append("changed", "x" * 100) == 100 * (number + 1) and client.set(number, value_of(number))
        assert server.stop() == 0
        server.start()
    assert server.client().mget(range(3)) == [value_of(number) for number in range(3)]


def test_very_large_values_come_back(new_server):
    server = new_server(durability="interval", parameters={"cold-values": "always"}).start()
    client, fields = server.client(), {b"f%d" % number: b"%d" % number for number in range(30_000)}
    client.execute_command("SELECT", 2)
    client.set("string", b"x" * 20_000_000)
    client.hset("hash", mapping=fields)
    for number in range(3):
        wait_for(lambda: client.info("memory")["values_on_disk"] == 2, "both are dropped")
        fields[b"f%d" % number] = b"changed"
        assert client.hset("hash", f"f{number}", "changed") == 0 and client.append("string", "y") == 20_000_001 + number
    wait_for(lambda: client.info("memory")["values_on_disk"] == 2, "both are dropped")
    client.swapdb(2, 0)
    client.save()
    client.execute_command("SELECT", 0)
    assert client.hgetall("hash") == fields and client.getrange("string", -4, -1) == b"xyyy"


def test_large_values_stay_only_while_they_are_in_use(new_server):
    server = new_server(durability="interval", parameters={"cold-values": "yes"}).start()
    client, members = server.client(), [b"%01000d" % number for number in range(5000)]
    client.set("string", b"x" * 5_000_000)
    client.hset("hash", mapping=dict.fromkeys(members, 1))
    client.sadd("set", *members)
    client.zadd("sorted set", dict.fromkeys(members, 1))
    client.execute_command("JSON.SET", "document", "$", json.dumps("x" * 5_000_000))
    time.sleep(IN_USE_MS / 1000)
    client.sadd("used", *members)
    client.config_set("maxmemory", LIMIT // 2)

    def on_disk():
        assert client.scard("used") == len(members)
        return client.info("memory")["values_on_disk"]

    wait_for(lambda: on_disk() == 5, "the unused values are dropped")
    assert client.info("memory")["mem_account_values"] > 5_000_000 and client.set("other", 1)


@pytest.mark.parametrize("is_at_stop", [False, True])
def test_a_dump_has_the_values_on_disk(configured, tmp_path, is_at_stop):  # noqa: F811
    server = configured("cold-values always", "save 3600 1").start()
    client = server.client()
    client.set("string", "v", ex=10_000)
    client.rpush("list", *range(3000))
    client.execute_command("SELECT", 3)
    client.set("long", b"x" * 300_000)
    client.execute_command("TS.ADD", "series", 1, 1)
    wait_for(lambda: client.info("memory")["values_on_disk"] == 3, "they are dropped")
    assert server.stop() == 0 if is_at_stop else client.save()
    with (tmp_path / "dump.rdb").open("rb") as file:
        entries = {(each.db, each.key): each for each in read_file(file) if isinstance(each, Entry)}
    assert entries.keys() == {(0, b"string"), (0, b"list"), (3, b"long"), (3, b"series")}
    assert entries[0, b"string"].deadline_ms and list(entries[0, b"list"].value) == [b"%d" % n for n in range(3000)]
    assert entries[3, b"long"].value == b"x" * 300_000


def test_long_values_stay_out_of_leveldbs_journal_and_tables(new_server):
    """There they would be written twice for the log, twice for the checkpoint, and again at each compaction."""
    server = new_server(parameters={"cold-values": "yes"}).start()
    client, values = server.client(), {b"%d" % number: b"%5d" % number * 20_000 for number in range(40)}
    assert all(client.set(key, value) for key, value in values.items()) and client.save()
    server.stop()
    assert sum(each.stat().st_size for each in server.data.glob("db/*") if each.suffix != ".values") < 400_000
    assert server.start().client().mget(list(values)) == list(values.values())


def test_a_damaged_row_is_an_error_that_names_the_remedy(new_server):
    server = new_server(parameters={"cold-values": "yes"}).start()
    client = server.client()
    client.mset({"damaged": b"marker" * 2000, "sound": b"other" * 2000, "zzz": b"third" * 2000})
    client.save()
    server.stop()
    engine = LevelDbEngine(server.data / "db", create=False)
    engine.compact()
    engine.close()
    client = server.start().client()
    for table in [*server.data.glob("db/*.ldb"), *server.data.glob("db/*.values")]:
        with table.open("r+b") as file:
            content, at = file.read(), -1
            while (at := content.find(b"marker" * 2000, at + 1)) >= 0:
                file.seek(at + 6000)
                file.write(b"!")
    for command in (("GET", "damaged"), ("MGET", "damaged"), ("EVAL", "return redis.pcall('GET', 'damaged')", 0)):
        with pytest.raises(redis.ResponseError, match=r"cannot be read.*--repair"):
            client.execute_command(*command)
    assert client.exists("damaged") and client.set("damaged", "new") and client.get("damaged") == b"new"


@pytest.mark.long
def test_a_replica_is_filled_and_takes_over_within_the_limit(tmp_path):
    with Cluster(tmp_path, 3, shards=2, durability="interval", parameters=COLD) as cluster:
        cluster.start().wait_spread()
        late = cluster[3]
        late.stop()
        fill(cluster[1].client())
        cluster.start(late)
        counts = itemgetter("values_on_disk", "values_in_memory")
        wait_for(lambda: sum(counts(late.info("memory"))) == COUNT, "it is filled")
        assert late.info("mako")["snapshots_installed"] > 0
        assert all(node.info("memory")["used_memory_peak"] < 2 * LIMIT for node in cluster.nodes)
        cluster[1].kill()
        check(late.client(), 13)


@pytest.mark.long
@pytest.mark.parametrize("cold", ["yes", "no"])
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_snapshot_beside_the_old_keys_refuses_and_evicts_nothing(tmp_path, policy, cold):
    """The data takes more than half of the limit, and a replica has it twice while it installs a snapshot."""
    parameters = {"maxmemory": str(4 * LIMIT), "maxmemory-policy": policy, "cold-values": cold}
    with Cluster(tmp_path, 3, durability="interval", parameters=parameters).start() as cluster:
        leader = cluster.leader()
        late, client = next(node for node in cluster.nodes if node is not leader), leader.client()
        for number in range(4000):  # a field's deadline keeps the hash in memory
            client.execute_command("HSETEX", number, "EX", 10_000, "FIELDS", 1, "field", value_of(number))
        wait_for(lambda: late.info("memory")["values_in_memory"] == 4000, "the replica has the keys")
        late.stop()
        for number in range(4000):
            client.set("churn", value_of(number))
        cluster.start(late)
        while not late.info("mako")["snapshots_installed"]:
            client.set("churn", "during the copy")
        for _ in range(300):
            client.set("churn", "after the copy")
        assert client.dbsize() == 4001
        status = dict(line.split(":", 1) for line in Path(f"/proc/{late.pid}/status").read_text().splitlines())
        peak_kb = int(status["VmHWM"].split()[0]) - int(status["RssFile"].split()[0])
        assert (peak_kb << 10) - late.info("memory")["interpreter_memory"] > 4 * LIMIT


def test_a_scan_leaves_the_hot_keys_in_memory(new_server):
    client = new_server(durability="interval", parameters=COLD).start().client()
    fill(client, 3000)
    client.save()
    hot = [f"key{number}" for number in range(1, 200, 2)]
    for start in range(201, 3000, 200):
        client.mget(hot + [f"key{number}" for number in range(start, start + 200, 2)])
    for _ in range(3):
        time.sleep(0.02)  # a later use
        client.mget(hot)
    for number in range(200, 3000):
        client.strlen(f"key{number}") if number % 2 else client.hlen(f"key{number}")
    reads = client.info("memory")["cold_reads"]
    client.mget(hot)
    assert client.info("memory")["cold_reads"] - reads < 20
