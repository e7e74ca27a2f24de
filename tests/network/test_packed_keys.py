"""A node with more small keys than `unpacked-keys` packs the others, within `maxmemory` and across a restart."""

import re
import time
from contextlib import closing

import pytest
import redis

from makoredis.boot.offline import salvage
from makoredis.data.blocks import BLOCK_KEYS
from makoredis.storage.engine import LevelDbEngine
from tests.cluster.archiving import ctl
from tests.cluster.damage.test_flipped_bit import compact, saved
from tests.cluster.processes import Cluster, wait_for
from tests.network.test_eviction import counted
from tests.unit.data.test_resting import session
from tools.ports import free_series

FEW = {"unpacked-keys": 500}
LIMIT = 2_000_000
DICTIONARY_MAGIC = b"\x37\xa4\x30\xec"


def name(number):
    """Few slots have the keys, because each used slot takes as much as several of them."""
    return b"{%d}:%d" % (number % 40, number)


def write(client, numbers):
    for start in range(0, len(numbers), 200):
        client.mset({name(number): session(number) for number in numbers[start : start + 200]})


def read_all(client, count):
    values = [each for start in range(0, count, 500) for each in client.mget(names(range(start, start + 500)))]
    return [number for number, value in enumerate(values) if value is not None and value == session(number)]


def names(numbers):
    return [name(number) for number in numbers]


def packed(client):
    return client.info("memory")["packed_keys"]


def test_keys_rest_down_to_the_setting_and_come_back_packed(new_server):
    server = new_server(parameters=FEW).start()
    client = server.client()
    write(client, range(500))
    unpacked_bytes = counted(client)
    assert packed(client) == 0
    write(client, range(500, 6000))
    client.pexpire(name(5999), 300)
    wait_for(lambda: packed(client) >= 5990 and client.dbsize() == 5999, "keys rest and expire")
    assert counted(client) - unpacked_bytes < 5500 * 130, "an unpacked key takes 240 bytes"
    assert len(set(client.scan_iter(count=1000))) == 5999 and packed(client) >= 5499
    client.save()
    server.kill()
    client = server.start().client()
    assert packed(client) > 5000 and read_all(client, 6000) == list(range(5999))


def test_a_cache_holds_more_keys_and_no_read_evicts_one(new_server):
    server = new_server(parameters=FEW | {"maxmemory": LIMIT, "maxmemory-policy": "allkeys-lru"}).start()
    client = server.client()
    write(client, range(16_000))
    wait_for(lambda: counted(client) <= LIMIT, "the node is within its limit")
    size, evicted = client.dbsize(), client.info("stats")["evicted_keys"]
    assert 9000 < size == 16_000 - evicted < 16_000, "about 4,000 fit unpacked"
    kept = read_all(client, 16_000)
    assert len(kept) == size and sum(number >= 12_000 for number in kept) > 3900
    assert read_all(client, 16_000) == kept and client.info("stats")["evicted_keys"] == evicted


@pytest.mark.parametrize("saves", [False, True], ids=["mostly from the log", "from a checkpoint"])
def test_a_full_node_starts_within_its_limit(new_server, saves):
    server = new_server(parameters=FEW | {"maxmemory": LIMIT}).start()
    client = server.client()
    with pytest.raises(redis.OutOfMemoryError):
        write(client, range(30_000))
    client.delete(*names(range(300)))
    wait_for(lambda: client.info("persistence")["rdb_saves"], "the dictionary is in a checkpoint")
    size, before = client.dbsize(), counted(client)
    assert size > 9000 and before <= LIMIT
    client.config_set("maxmemory-policy", "allkeys-random")
    if saves:
        client.save()
    server.kill()
    client = server.start().client()
    assert counted(client) <= before and client.set(name(300), session(300)) and client.dbsize() == size


def test_large_writes_in_a_row_are_refused_once_one_has_exceeded_the_limit(new_server):
    client = new_server(parameters=FEW | {"maxmemory": LIMIT}).start().client()
    batches = [{name(each): session(each) for each in range(start, start + 2000)} for start in range(0, 30_000, 2000)]
    with pytest.raises(redis.OutOfMemoryError):
        for batch in batches:
            client.mset(batch)
    client.delete(*names(range(2100)))
    assert client.dbsize() > 7000 and counted(client) <= LIMIT


def test_cold_values_are_refused_where_they_would_evict_packed_keys(new_server):
    parameters = FEW | {"maxmemory": LIMIT, "maxmemory-policy": "allkeys-lru"}
    client = new_server(parameters=parameters).start().client()
    write(client, range(16_000))
    wait_for(lambda: counted(client) <= LIMIT, "the node is within its limit")
    size = client.dbsize()
    with pytest.raises(redis.ResponseError, match="raise maxmemory to at least") as refusal:
        client.config_set("cold-values", "yes")
    assert client.config_get("cold-values") == {"cold-values": "no"}
    client.config_set("maxmemory", re.search(r"\d+mb", str(refusal.value))[0], "cold-values", "yes")
    assert len(read_all(client, 16_000)) == client.dbsize() == size


def test_a_backup_of_a_full_node_fits_into_the_same_limit(new_server, tmp_path):
    parameters, file = FEW | {"maxmemory": 2 * LIMIT}, tmp_path / "backup"
    source, target = (new_server(parameters=parameters).start() for _ in range(2))
    write(source.client(), range(25_000))
    ctl("-p", source.port, "backup", file)
    ctl("-p", target.port, "restore", file)
    assert target.client().dbsize() == 25_000


def stored_dictionaries(data):
    with closing(LevelDbEngine(data / "db", create=False)) as engine:
        return sum(DICTIONARY_MAGIC in row for _, row in engine.scan(b"", b"\xff"))


def saved_with_pages(server):
    client = server.start().client()
    write(client, range(6000))
    wait_for(lambda: packed(client) == 6000, "all keys rest")
    saved(client)
    return client


def test_tools_read_stored_pages(new_server, tmp_path):
    source, target = new_server(parameters=FEW), new_server().start()
    saved_with_pages(source)
    ctl("-p", source.port, "verify", "--stored")
    ctl("-p", source.port, "backup", tmp_path / "backup")
    ctl("-p", target.port, "restore", tmp_path / "backup")
    assert DICTIONARY_MAGIC in (tmp_path / "backup").read_bytes()
    assert read_all(target.client(), 6000) == list(range(6000))


def test_a_flush_takes_the_dictionary_off_the_disk(new_server):
    server = new_server(parameters=FEW)
    saved_with_pages(server)
    server.kill()
    assert stored_dictionaries(server.data) > 5
    client = server.start().client()
    count = client.info("persistence")["rdb_saves"]
    client.flushall()
    wait_for(lambda: client.info("persistence")["rdb_saves"] > count, "a checkpoint follows")
    server.stop()
    assert stored_dictionaries(server.data) == 0


@pytest.mark.parametrize(
    ("durability", "workers"), [("sync", 1), ("memory", 1), ("sync", 2)], ids=["alone", "in memory", "two workers"]
)
def test_a_backup_has_nothing_of_a_deleted_customer(new_server, tmp_path, durability, workers):
    """One customer has a tenth of the values, and another has a single one."""
    server = new_server(
        parameters=FEW, durability=durability, port=free_series(), arguments=["--workers", f"{workers}"]
    )
    often, once = b"frequent.buyer@private.example", b"only@once.example"
    client = server.start().client()
    values = {name(each): session(each) + often * (each % 10 == 0) for each in range(3000)} | {"once": once}

    def found():
        (file := tmp_path / "backup").unlink(missing_ok=True)
        ctl("-p", server.port, "backup", file)
        return [each in file.read_bytes() for each in (often, once, DICTIONARY_MAGIC)]

    wait_for(lambda: client.mset(values) and all(found()), "the blocks have a dictionary")
    client.delete("once", *names(range(0, 3000, 10)))
    assert found() == [False, False, True]
    assert len(read_all(client, 3000)) == 2700


def test_a_damaged_dictionary_costs_one_block(new_server):
    server = new_server(parameters=FEW, settings={"disk_ballast_bytes": 0})
    saved_with_pages(server)
    server.stop()
    compact(server.data)
    table = max((server.data / "db").glob("*.ldb"), key=lambda each: each.stat().st_size)
    content = bytearray(table.read_bytes())
    content[content.index(DICTIONARY_MAGIC) + 100] ^= 1
    table.write_bytes(content)
    assert salvage.main([str(server.data)]) == 0
    client = server.start().client()
    assert 6000 - BLOCK_KEYS <= len(read_all(client, 6000)) == client.dbsize() - client.exists("saved") < 6000


def test_a_full_follower_installs_a_snapshot_within_its_limit(tmp_path):
    parameters = FEW | {"maxmemory": LIMIT}
    with Cluster(tmp_path, parameters=parameters, log_keep_bytes=4096).start() as cluster:
        wait_for(lambda: cluster[1].client().set("saved", 1), "the shard has a leader")
        roles = {number: cluster[number].client().role()[0] for number in (1, 2, 3)}
        follower, *others = (cluster[number] for number in sorted(roles, key=roles.get, reverse=True))
        client = others[-1].client()
        write(client, range(3000))
        follower.kill()
        with pytest.raises(redis.OutOfMemoryError):
            write(client, range(3000, 30_000))
        client.delete(*names(range(400)))
        size, second = client.dbsize(), others[0].client()
        wait_for(lambda: second.info("memory")["values_in_memory"] == size, "the other follower has deleted them")
        wait_for(lambda: second.set("saved", 1), "it has told the leader that it has room")
        saved(client, *(each.client() for each in others))
        for each in others:  # neither has the entries in memory then
            each.stop()
            each.start()
        size, reader = wait_for(client.dbsize, "the shard has a leader"), follower.start().client()
        counts = []

        def has_all():
            counts.append(counted(reader))
            return reader.info("memory")["values_in_memory"] == size

        wait_for(has_all, "the follower has all keys")
        assert size > 9000 and max(counts) <= LIMIT and packed(reader) > size - 600
        assert reader.info("everything")["snapshots_installed"] == 1


def test_every_key_rests_at_once_and_keeps_its_idle_time(new_server):
    client = new_server(parameters={"unpacked-keys": 0}).start().client()
    client.hset("hash", "field", "value")
    client.restore("old", 0, client.dump("hash"), idletime=1000)
    began = time.monotonic()
    assert packed(client) == 2 and client.hget("hash", "field") == b"value"
    assert 1000 <= client.object("idletime", "old") <= 1001 + time.monotonic() - began
