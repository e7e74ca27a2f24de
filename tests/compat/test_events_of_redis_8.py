"""The notifications of overwritten keys, of changed types and of hash fields, against Redis 8.8."""

import pytest
import redis

from tests.compat.newer_servers import drawn, running


@pytest.fixture
def clients(makoredis_server, tmp_path):
    with running("MAKOREDIS_REDIS_8", tmp_path) as path, redis.Redis(unix_socket_path=str(path)) as theirs:
        ours = makoredis_server.client()
        yield ours, theirs
        ours.config_set("notify-keyspace-events", "")


def heard(client, classes, requests):
    """Returns the channel and text of each message that the requests cause in an empty database."""
    client.flushall()
    client.config_set("notify-keyspace-events", classes)
    with client.pubsub() as listener:
        listener.psubscribe("*")
        assert listener.get_message(timeout=30)["type"] == "psubscribe"
        pipeline = client.pipeline(transaction=False)
        for words in requests:
            pipeline.execute_command(*words)
        pipeline.execute(raise_on_error=False)
        client.publish("end", "")
        messages = []
        while (message := listener.get_message(timeout=30))["channel"] != b"end":
            messages.append((message["channel"], message["data"]))
        return messages


REPLACEMENTS = """
SET <k> 1 NX|XX|GET|KEEPTTL|EX,1000||
SETNX|GETSET|APPEND|INCRBY|RPUSH|SADD|PFADD <k> 1
SETEX|PSETEX|SETRANGE|ZADD|HSET <k> 100000 1
MSET|MSETNX <k> 1 <k> 2
MSETEX 2 <k> 1 <k> 2 EX,1000|XX|
INCREX|DEL <k>
RENAME|RENAMENX <k> <k>
COPY <k> <k> REPLACE|REPLACE|DB,1,REPLACE|
RESTORE <k> 0 <dump> REPLACE|REPLACE|
SUNIONSTORE|SINTERSTORE|SDIFFSTORE <k> set|set|no
SORT set|no STORE <k>
ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE <k> 1 places|places|no
ZRANGESTORE <k> places 0 -1
GEOSEARCHSTORE <k> places FROMMEMBER a BYRADIUS 1 km
BITOP NOT|OR <k> text|text|no
"""


def test_overwritten_keys_and_changed_types(clients):
    start = [line.split() for line in ("SADD set 1", "GEOADD places 1 1 a", "SET text a")]
    blanks = {"<k>": ["a", "b", "c"], "<dump>": [clients[0].set("x", 1) and clients[0].dump("x")]}
    blanks["<dump>"].append(clients[0].rpush("y", 1) and clients[0].dump("y"))
    for classes, requests in zip(["EAocn", "Ko", "Ec"] * 3, drawn(REPLACEMENTS, blanks, 100)):
        ours, theirs = (heard(client, classes, start + requests) for client in clients)
        assert ours == theirs and any(b"overwritten" in a + b or b"type_changed" in a + b for a, b in ours)


FIELDS = """
HSET|HMSET <k> <f> 1 <f> 2
HSETNX|HINCRBY|HINCRBYFLOAT <k> <f> 1
HDEL <k> <f> <f>
HGETDEL|HPERSIST <k> FIELDS 2 a <g>
HEXPIRE <k> 1000|0 NX|XX| FIELDS 2 a <g>
HGETEX <k> EX,1000|EXAT,1 FIELDS 2 a <g>
HSETEX <k> EX,1000|EXAT,1|KEEPTTL| FNX|| FIELDS 2 a 1 <g> 2
"""


def test_fields_of_hashes(clients):
    blanks = {"<k>": ["h", "h", "a|b", "two\nlines"], "<g>": ["", "1:x,2:y", "b|\n"]}
    blanks["<f>"] = ["a", *blanks["<g>"]]
    for classes, requests in zip(["hS", "hT", "hI", "hV", "KEASTIV", "gSTIV"], drawn(FIELDS, blanks, 100)):
        ours, theirs = (heard(client, classes, requests) for client in clients)
        assert ours == theirs and bool(ours) == (classes != "gSTIV")


@pytest.mark.parametrize("count", [1, 40])
def test_expired_fields_are_named(makoredis_server, count):
    client, names = makoredis_server.client(), [b"f%d" % number for number in range(count)]
    client.config_set("notify-keyspace-events", "hI")
    with client.pubsub() as listener:
        listener.psubscribe("__subkeyspaceitem@0__:expiring\n*")
        assert listener.get_message(timeout=30)["type"] == "psubscribe"
        client.hsetex("expiring", mapping=dict.fromkeys(names, 1), px=1)
        messages = [listener.get_message(timeout=30) for _ in range(3 * count)]
    client.config_set("notify-keyspace-events", "")
    expired = [each["channel"].partition(b"\n")[2] for each in messages if each["data"] == b"hexpired"]
    assert sorted(expired) == sorted(names)
