"""The files and replication streams of Redis 8.12 and Valkey 9.2 are taken over.

Each recording is an append-only file that Redis 8.12.2 or Valkey 9.2.2 wrote. The same commands ran twice: the keys
that begin with `a` are in its RDB part, and those that begin with `b` are in the commands behind that.
"""

import gzip
from pathlib import Path
from random import Random

import pytest
import redis

from makoredis.admin.tools.rdb_tool import import_file
from makoredis.client.wire import Address
from tests.compat.test_follow import following, told
from tests.compat.test_follow_completeness import stop

DATA = Path(__file__).parents[1] / "data"


@pytest.fixture
def client(makoredis_server):
    with redis.Redis(port=makoredis_server.port, protocol=2) as connection:
        connection.flushall()
        yield connection


def imported(server, name, folder):
    (folder / "appendonly.aof").write_bytes(gzip.decompress((DATA / name).read_bytes()))
    return import_file(Address("127.0.0.1", server.port, "default", ""), folder / "appendonly.aof", replaces=False)


def check_shared(client, x):
    assert client.zrange(f"{x}big", 0, -1) == [b"m%d" % number for number in range(140)]
    assert client.lrange(f"{x}ll", 0, -1) == [b"x" * 16_378, b"b"] and client.pfcount(f"{x}p") == 2
    assert client.xrange(f"{x}long") == [(b"1-1", {b"a": b"x" * 16_378})]
    assert [each["message_id"] for each in client.xpending_range(f"{x}x", "g", "-", "+", 9)] == [b"1-3"]
    assert client.hgetall(f"{x}h") == {b"f": b"v"} and not client.exists(f"{x}c")


def test_hash_templates_and_compressed_bitmaps_of_redis(makoredis_server, client, tmp_path):
    imported(makoredis_server, "redis8.12.aof.gz", tmp_path)
    dense = bytearray(Random(1).randbytes(9000))
    dense[0] |= 0x40
    for x in "ab":
        check_shared(client, x)
        assert [client.hgetall(f"{x}t{number}") for number in range(1, 5)] == [
            {b"name": b"Ada", b"age": b"36", b"7": b"x", b"more": b"1"},
            {b"name": b"Bob", b"age": b"41", b"7": b"y" * 100},
            {b"f" * 100: b"1", b"g": b"2"},
            {b"f" * 100: b"z" * 100, b"g": b"2"},
        ]
        assert client.mget(f"{x}b{name}" for name in "01235f") == [
            bytes(3),
            b"\x01" + bytes(8749) + b"\x40" + bytes(2500),
            dense,
            b"\xbf" + b"\xff" * 39_999 + b"\x0f",
            bytes([ord("v") ^ 255]),
            b"\x09\xa0",
        ]
        assert client.get(f"{x}b4") == client.get(f"{x}b3")


def test_a_file_of_valkey(makoredis_server, client, tmp_path):
    imported(makoredis_server, "valkey9.2.aof.gz", tmp_path)
    for x in "ab":
        check_shared(client, x)


@pytest.fixture
def empty(tmp_path):
    (tmp_path / "empty.rdb").write_bytes(b"REDIS0017\xff" + bytes(8))
    return tmp_path / "empty.rdb"


def test_a_top_k_is_followed_without_its_seeds(makoredis_server, client, empty, tmp_path):
    writes = "SELECT 0\nTOPK.RESERVE top 3\nTOPK._ADD_SEEDED top 77 a b\nTOPK._INCRBY_SEEDED top 78 b 4"
    with told(empty, writes) as port, following(client, makoredis_server, tmp_path / "log", port=port) as process:
        status, text = stop(process, tmp_path / "log")
    assert status == 0, text
    assert client.execute_command("TOPK.LIST", "top", "WITHCOUNT") == [b"b", 5, b"a", 1]


@pytest.mark.parametrize("write", ["MULTI\nSET a 1\nSPEXPIREAT job 9 MEMBERS 1 a\nEXEC", "BLESS SET job NO-EVICT"])
def test_a_command_that_is_missing_is_named_with_its_key(makoredis_server, client, empty, tmp_path, write):
    with told(empty, write) as port, following(client, makoredis_server, tmp_path / "log", port=port) as process:
        assert process.wait(60) == 1
    name, text = "BLESS" if "BLESS" in write else "SPEXPIREAT", (tmp_path / "log").read_text()
    assert f"{name} succeeded on" in text and "makoredis lacks that command; the key is 'job'" in text, text
