"""Search where there are several shards: one index over all of them, at one moment."""

from typing import Any

import pytest

from makoredis.server.server import Server
from resp.replies import Simple
from tests.unit.server.test_shard_time_series import Client

KEYS = ("d:a", "d:b", "d:c", "d:e")


@pytest.fixture
def client(server_with_shards: Server) -> Client:
    slots = server_with_shards.node.shards.slots  # type: ignore[union-attr]
    assert len({slots.shard_of(key.encode()) for key in KEYS}) == 3
    client = Client(server_with_shards)
    vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    client.run(f"FT.CREATE index PREFIX 1 d: SCHEMA text TEXT number NUMERIC SORTABLE tag TAG vector {vector}")
    for number, key in enumerate(KEYS):
        vector = f"\\x00\\x00\\x80{chr(64 + number)}"
        client.run(f'HSET {key} text "some words" number {number} tag t{number % 2} vector "{vector}"')
    return client


def keys(reply: Any) -> list[str]:
    return [each.decode() for each in reply[1:]]


def test_documents_of_all_shards(client: Client) -> None:
    assert sorted(keys(client.run("FT.SEARCH index word NOCONTENT"))) == sorted(KEYS)
    assert keys(client.run("FT.SEARCH index * SORTBY number DESC LIMIT 1 2 NOCONTENT")) == ["d:c", "d:b"]
    assert client.run("FT.SEARCH index @tag:{t1} RETURN 1 number SORTBY number") == [
        *(2, b"d:b", [b"number", b"1"], b"d:e", [b"number", b"3"])
    ]
    rows = client.run("FT.AGGREGATE index * GROUPBY 1 @tag REDUCE SUM 1 @number AS sum SORTBY 1 @tag")
    assert rows == [2, [b"tag", b"t0", b"sum", b"2"], [b"tag", b"t1", b"sum", b"4"]]
    assert sorted(client.run("FT.TAGVALS index tag")) == [b"t0", b"t1"]


def test_the_nearest_of_all_shards(client: Client) -> None:
    words = '"*=>[KNN 2 @vector $v]" PARAMS 2 v "\\x00\\x00\\x80B" DIALECT 2 NOCONTENT'
    reply = client.run(f"FT.SEARCH index {words}")
    assert reply[0] == 2 and keys(reply)[0] == "d:c"


def test_words_and_vectors_of_all_shards(client: Client) -> None:
    client.run("HSET d:e text other")
    words = 'KNN 2 K 2 COMBINE RRF 2 CONSTANT 1 PARAMS 2 v "\\x00\\x00\\x80B"'  # nearest are d:c, then d:b
    reply = client.run(f"FT.HYBRID index SEARCH other VSIM @vector $v {words}")
    assert reply[:2] == [Simple("total_results"), 3]
    rows = sorted((row[1], row[3]) for row in reply[3])
    assert rows == [(b"d:b", b"0.333333333333"), (b"d:c", b"0.5"), (b"d:e", b"0.5")]


def test_within_a_transaction(client: Client) -> None:
    for line in ("MULTI", "HSET d:a number 10", "DEL d:b", "FT.SEARCH index * SORTBY number NOCONTENT"):
        client.run(line)
    assert keys(client.run("EXEC")[-1]) == ["d:c", "d:e", "d:a"]
    assert keys(client.run("FT.SEARCH index * SORTBY number NOCONTENT")) == ["d:c", "d:e", "d:a"]


def test_a_script_finds_what_it_has_written(client: Client) -> None:
    search = "redis.call('FT.SEARCH', 'index', '@number:[20 20]', 'NOCONTENT')"
    assert client.run(f"""EVAL "redis.call('HSET', KEYS[1], 'number', 20) return {search}" 1 d:z""") == [1, b"d:z"]


def test_an_index_is_dropped_with_or_without_its_documents(client: Client) -> None:
    client.run("SET other 1")
    client.run("FT.CREATE second PREFIX 1 d:a SCHEMA number NUMERIC")
    assert client.run("FT.DROPINDEX second") == Simple("OK") and client.run("DBSIZE") == 5
    assert client.run("FT.GET index d:b")[:2] == [b"text", b"some words"]
    assert client.run("FT.MGET index d:c d:x d:e")[1] is None
    assert client.run("FT.DROPINDEX index DD") == Simple("OK") and client.run("KEYS *") == [b"other"]
    assert client.run("FT._LIST") == []
    assert "no such index" in str(client.run("FT.DROPINDEX index DD"))


def test_a_transaction_with_keys_changes_indexes(client: Client) -> None:
    for line in ("MULTI", "SET other 1", "FT.DROPINDEX index DD"):
        client.run(line)
    assert client.run("EXEC") == [Simple("OK"), Simple("OK")]
    assert client.run("FT._LIST") == [] and client.run("KEYS *") == [b"other"]
    script = "redis.call('SET', KEYS[1], 2) return redis.call('FT.CREATE', 'i', 'SCHEMA', 'a', 'TAG')"
    assert client.run(f'EVAL "{script}" 1 other') == Simple("OK")
    assert client.run("FT._LIST") == [Simple("i")] and client.run("GET other") == b"2"


def test_indexes_go_with_the_keys(client: Client) -> None:
    assert client.run("FT._LIST") == [Simple("index")]
    client.run("SELECT 1")
    client.run("FLUSHDB")
    client.run("SELECT 0")
    assert client.run("FT._LIST") == [Simple("index")]
    client.run("FLUSHALL")
    assert client.run("FT._LIST") == []
    assert "no such index" in str(client.run("FT.SEARCH index *")).lower()
