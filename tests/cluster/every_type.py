"""Writes values of every type in rounds, and reads back everything that a client can see of them."""

from collections.abc import Iterator
from typing import Any

import redis

from tests.cluster.processes import Node

Words = tuple[object, ...]

_DEADLINE_MS = 4_102_444_800_000  # the year 2100
_DATABASES = (0, 3, 9)
_ITEMS = [f"item{number}" for number in range(20)]
_KEY = object()
_LIBRARY = "#!lua name=library{0}\nredis.register_function('twice{0}', function(keys, args) return args[1] * 2 end)"

READS: dict[bytes, list[Words]] = {
    b"string": [("GET", _KEY)],
    b"list": [("LRANGE", _KEY, 0, -1)],
    b"hash": [("HGETALL", _KEY), ("HPEXPIRETIME", _KEY, "FIELDS", 3, "field0", "field1", "field2")],
    b"set": [("SORT_RO", _KEY, "ALPHA")],
    b"zset": [("ZRANGE", _KEY, 0, -1, "WITHSCORES")],
    b"stream": [("XINFO", "STREAM", _KEY, "FULL", "COUNT", 0)],
    b"array": [("ARSCAN", _KEY, 0, 1 << 62), ("ARNEXT", _KEY)],
    b"ReJSON-RL": [("JSON.GET", _KEY)],
    b"TSDB-TYPE": [("TS.RANGE", _KEY, "-", "+")],
    b"vectorset": [("VSIM", _KEY, "VALUES", 2, 1, 0, "WITHSCORES", "COUNT", 100), ("VGETATTR", _KEY, "east")],
    b"MBbloom--": [("BF.CARD", _KEY), ("BF.MEXISTS", _KEY, *_ITEMS)],
    b"MBbloomCF": [("CF.MEXISTS", _KEY, *_ITEMS), ("CF.COUNT", _KEY, "item0")],
    b"CMSk-TYPE": [("CMS.INFO", _KEY), ("CMS.QUERY", _KEY, *_ITEMS)],
    b"TopK-TYPE": [("TOPK.LIST", _KEY, "WITHCOUNT")],
    b"TDIS-TYPE": [("TDIGEST.QUANTILE", _KEY, 0, 0.3, 0.5, 1)],
    b"trietype0": [("FT.SUGGET", _KEY, "item", "WITHSCORES", "MAX", 20)],
}
"""By the name that TYPE answers: the commands that show a value."""


def _create(name: str) -> Iterator[Words]:
    """Keys that begin with a name. Some collections are long enough to take several rows of a checkpoint."""
    yield "MSET", *(word for number in range(40) for word in (f"{name}:string:{number}", "x" * number))
    yield "SET", f"{name}:large", b"\0\xfflarge" * 30_000, "PXAT", _DEADLINE_MS
    yield "RPUSH", f"{name}:list", *range(2500)
    yield "HSET", f"{name}:hash", *(word for number in range(700) for word in (f"field{number}", number))
    yield "SADD", f"{name}:set", *(f"member{number}" for number in range(600))
    yield "ZADD", f"{name}:zset", *(word for number in range(300) for word in (number / 7, f"member{number}"))
    yield from (("XADD", f"{name}:stream", f"{number}-1", "number", number) for number in range(1, 30))
    yield "XGROUP", "CREATE", f"{name}:stream", "group", 0
    yield "JSON.SET", f"{name}:json", "$", '{"name":"Ada","visits":[],"ratio":0.5,"more":{"null":null}}'
    yield "TS.CREATE", f"{name}:{{ts}}series", "LABELS", "kind", "sensor"
    yield "TS.CREATE", f"{name}:{{ts}}sums"
    yield "TS.CREATERULE", f"{name}:{{ts}}series", f"{name}:{{ts}}sums", "AGGREGATION", "sum", 1000
    yield "VADD", f"{name}:vectors", "VALUES", 2, 0.9, 0.1, "east", "SETATTR", '{"far":true}'
    yield "CMS.INITBYDIM", f"{name}:sketch", 50, 3
    yield "TOPK.RESERVE", f"{name}:top", 5
    yield "TDIGEST.CREATE", f"{name}:digest"
    yield "FUNCTION", "LOAD", _LIBRARY.format(name)
    yield "FT.CREATE", f"index{name}", "PREFIX", 1, f"{name}:user", "SCHEMA", "name", "TEXT", "age", "NUMERIC"


def _change(name: str, round: int) -> Iterator[Words]:
    """Changes the keys that begin with a name, differently in each round."""
    item = _ITEMS[round]
    yield "DEL", f"{name}:string:{round}"
    yield "RENAME", f"{name}:string:{10 + round}", f"{name}:renamed:{round}"
    yield "PEXPIREAT", f"{name}:string:{20 + round}", _DEADLINE_MS + round
    yield "SETRANGE", f"{name}:large", 1000 * round, item
    yield "PFADD", f"{name}:hyperloglog", *range(100 * round, 100 * round + 100)
    yield "SETBIT", f"{name}:bits", 1000 * round, 1
    yield "LPOP", f"{name}:list", 3
    yield "LSET", f"{name}:list", 1200, item
    yield "HDEL", f"{name}:hash", f"field{100 + round}"
    yield "HPEXPIREAT", f"{name}:hash", _DEADLINE_MS + round, "FIELDS", 1, f"field{round % 3}"
    yield "HSET", f"{name}:user:{round}", "name", f"Ada {item}", "age", round
    yield "SMOVE", f"{name}:set", f"{name}:small-set", f"member{round}"
    yield "SADD", f"{name}:integers", round, -round
    yield "ZINCRBY", f"{name}:zset", 100.25, f"member{round}"
    yield "GEOADD", f"{name}:places", round, 2 * round, item
    yield "XADD", f"{name}:stream", f"{100 + round}-1", "item", item
    yield "XREADGROUP", "GROUP", "group", f"consumer{round}", "COUNT", 3, "STREAMS", f"{name}:stream", ">"
    yield "XACK", f"{name}:stream", "group", f"{round + 1}-1"
    yield "JSON.ARRAPPEND", f"{name}:json", "$.visits", round
    yield "TS.MADD", f"{name}:{{ts}}series", 1000 * round + 1, round / 4, f"{name}:{{ts}}series", 1000 * round + 2, 7
    yield "VADD", f"{name}:vectors", "VALUES", 2, round / 10, 1, item
    yield "BF.ADD", f"{name}:bloom", item
    yield "CF.ADD", f"{name}:cuckoo", item
    yield "CMS.INCRBY", f"{name}:sketch", item, round + 1
    yield "TOPK.INCRBY", f"{name}:top", item, round + 1
    yield "TDIGEST.ADD", f"{name}:digest", round, 10 * round + 0.5
    yield "FT.SUGADD", f"{name}:suggestions", item, round + 1
    yield "FT.DICTADD", "dictionary", f"{name}{item}"
    yield "EVAL", "redis.call('INCR', KEYS[1]) redis.call('DECR', KEYS[2])", 2, f"{name}:left", f"{name}:right"
    yield from [("MULTI",), ("INCRBY", f"{name}:credit", 30), ("DECRBY", f"{name}:debit", 30), ("EXEC",)]
    for database in reversed(_DATABASES):
        yield from [("SELECT", database), ("APPEND", f"{name}:where", f"{database} {round};")]


def _connect(node: Node) -> redis.Redis:
    """A client that returns replies unconverted."""
    client = node.client(single_connection_client=True, protocol=2)
    client.response_callbacks.clear()
    return client


def _send(client: redis.Redis, commands: list[Words]) -> list[Any]:
    """The replies to a pipeline. Raises: redis.ResponseError for the first error among them."""
    client.connection.send_packed_command(client.connection.pack_commands(commands))
    return [client.connection.read_response() for _ in commands]


def write_round(node: Node, round: int) -> None:
    """Creates keys of every type, and changes them and those of all earlier rounds."""
    changes = [words for earlier in range(round + 1) for words in _change(f"r{earlier}", round)]
    with _connect(node) as client:
        _send(client, [*_create(f"r{round}"), *changes])


def read_all(node: Node, *, as_replica: bool = False) -> dict[object, Any]:
    """Every key's type, deadline and value, the functions, and what the indexes find.

    Args:
        as_replica: read the node's own copy, not the leaders'.
    """
    found: dict[object, Any] = {}
    with _connect(node) as client:
        ask = client.execute_command
        if as_replica:
            ask("READONLY")
        found["functions"] = sorted(ask("FUNCTION", "LIST", "WITHCODE"))
        found["dictionary"] = sorted(ask("FT.DICTDUMP", "dictionary"))
        found["labels"] = sorted(ask("TS.QUERYINDEX", "kind=sensor"))
        for index in ask("FT._LIST"):
            found["index", index] = ask("FT.SEARCH", index, "ada @age:[0 99]", "SORTBY", "age")
        for database in _DATABASES:
            ask("SELECT", database)
            keys = ask("KEYS", "*")
            types = _send(client, [("TYPE", key) for key in keys])
            reads = [(key, read) for key, type in zip(keys, types) for read in [("PEXPIRETIME", _KEY), *READS[type]]]
            replies = _send(client, [tuple(key if word is _KEY else word for word in read) for key, read in reads])
            found.update({(database, key, "TYPE"): type for key, type in zip(keys, types)})
            for (key, (command, *_)), reply in zip(reads, replies):
                found[database, key, command] = dict(zip(reply[::2], reply[1::2])) if command == "HGETALL" else reply
    return found


def differences(expected: dict[object, Any], found: dict[object, Any]) -> list[str]:
    """A line for each read that has another reply."""
    return [
        f"{name}: {expected.get(name)!r:.300} became {found.get(name)!r:.300}"
        for name in sorted(expected.keys() | found.keys(), key=repr)
        if expected.get(name) != found.get(name)
    ]
