"""Transactions that change keys and also publish, load functions or create indexes: the same with any shard count."""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
import redis

from tests.cluster.processes import Cluster, wait_for

KEYS = ("b", "c", "a")
"""With three shards, keys of the first, the second and the third."""
LIBRARY = "#!lua name=lib\nredis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"
SCRIPT = """
for _, key in ipairs(KEYS) do redis.call('SET', key, 1) redis.call('PUBLISH', 'news', 'after ' .. key) end
"""


@pytest.fixture(scope="module", params=[1, 3], ids=["1 shard", "3 shards"])
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"shards": request.param, "disk_ballast_bytes": 0, "parameters": {"notify-keyspace-events": "E$"}}
    with Cluster(tmp_path_factory.mktemp("mixed"), **settings).start() as cluster:
        yield cluster.wait_spread()


@pytest.fixture
def clients(cluster: Cluster) -> Iterator[list[Any]]:
    with ExitStack() as stack:
        yield [stack.enter_context(node.client(protocol=2, decode_responses=True)) for node in cluster.nodes]


def multi(client: Any, *commands: tuple[object, ...]) -> list[Any]:
    pipeline = client.pipeline(transaction=True)
    for command in commands:
        pipeline.execute_command(*command)
    return pipeline.execute()


@pytest.mark.sample(2)
@pytest.mark.parametrize("keys", [KEYS[1:2], KEYS], ids=["one key", "three keys"])
def test_multi_with_keys_loads_a_function_and_creates_an_index(clients: list[Any], keys: tuple[str, ...]) -> None:
    for client in clients:
        client.flushall()
        client.function_flush()
        replies = multi(
            client,
            *(("HSET", f"{{{key}}}:document", "text", "word") for key in keys),
            ("SET", keys[0], "value"),
            ("FUNCTION LOAD", LIBRARY),
            ("FCALL", "read", 1, keys[0]),
            ("FT.CREATE", "index", "SCHEMA", "text", "TEXT"),
            ("FT._LIST",),
        )
        assert replies[len(keys) :] == [True, "lib", "value", "OK", ["index"]]
        for other in clients:
            assert other.fcall("read", 1, keys[0]) == "value"
            assert other.execute_command("FT.SEARCH", "index", "word", "NOCONTENT")[0] == len(keys)


def test_multi_that_a_watch_aborts_defines_nothing(clients: list[Any]) -> None:
    client, rival, _ = clients
    client.flushall()
    client.function_flush()
    with client.pipeline() as pipeline:
        pipeline.watch(KEYS[0])
        rival.set(KEYS[0], 1)
        pipeline.multi()
        pipeline.set(KEYS[1], 1).function_load(LIBRARY).execute_command("FT.CREATE", "index", "SCHEMA", "t", "TAG")
        with pytest.raises(redis.WatchError):
            pipeline.execute()
    assert rival.function_list() == rival.execute_command("FT._LIST") == [] and rival.get(KEYS[1]) is None


def publish_in_multi(client: Any, keys: tuple[str, ...]) -> None:
    multi(client, *(each for key in keys for each in (("SET", key, 1), ("PUBLISH", "news", f"after {key}"))))


def publish_in_script(client: Any, keys: tuple[str, ...]) -> None:
    client.eval(SCRIPT, len(keys), *keys)


@pytest.mark.parametrize("keys", [KEYS[1:2], KEYS[::-1]], ids=["one key", "three keys"])
@pytest.mark.parametrize("publish", [publish_in_multi, publish_in_script])
def test_messages_arrive_once_and_in_order_with_notifications(
    clients: list[Any], publish: Any, keys: tuple[str, ...]
) -> None:
    with ExitStack() as stack:
        subscribers = [stack.enter_context(client.pubsub()) for client in clients]
        for subscriber in subscribers:
            subscriber.subscribe("news", "__keyevent@0__:set")
            assert [next_message(subscriber)["type"] for _ in range(2)] == ["subscribe"] * 2
        expected = []
        for client in clients:
            client.publish("news", "before")
            publish(client, keys)
            client.set(KEYS[2], 2)
            expected += ["before", *(each for key in keys for each in (key, f"after {key}")), KEYS[2]]
        clients[0].publish("news", "end")
        for subscriber in subscribers:
            assert list(iter(lambda each=subscriber: next_message(each)["data"], "end")) == expected


def next_message(subscriber: Any) -> dict[str, Any]:
    return wait_for(lambda: subscriber.get_message(timeout=1), "a message arrives")
