"""What a small key costs in memory, and a command in CPU time as its collection grows, beside redis-server."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any

from makobench.machine import cpu_seconds, resident_bytes
from makobench.report import table
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of

SIZES = (10, 10_000, 1_000_000)
PIPELINES = 100
DEPTH = 50
BIG = {
    "list": (
        "RPUSH big, v{v}",
        ("LPUSH big x", "RPUSH big x", "LPOP big", "RPOP big", "LINDEX big {i}", "LRANGE big 0 9", "LSET big {i} y",
         "LMOVE big big LEFT RIGHT", "LLEN big"),
    ),
    "hash": (
        "HSET big, f{v} x",
        ("HSET big f{i} y", "HSET big n{i} y", "HGET big f{i}", "HDEL big n{i}", "HINCRBY big c{i} 1", "HLEN big",
         "HRANDFIELD big", "HRANDFIELD big 10", "HSCAN big 0"),
    ),
    "set": (
        "SADD big, m{v}",
        ("SADD big m{i}", "SADD big n{i}", "SREM big n{i}", "SISMEMBER big m{i}", "SRANDMEMBER big",
         "SRANDMEMBER big 10", "SPOP big", "SSCAN big 0", "SCARD big"),
    ),
    "zset": (
        "ZADD big, {v} m{v}",
        ("ZADD big {i} m{i}", "ZADD big {i} n{i}", "ZINCRBY big 1 m{i}", "ZREM big n{i}", "ZRANK big m{i}",
         "ZSCORE big m{i}", "ZRANGE big {i} {j}", "ZRANGE big {i} {j} BYSCORE", "ZCOUNT big {i} {j}", "ZPOPMIN big",
         "ZRANDMEMBER big", "ZSCAN big 0"),
    ),
    "stream": (
        "XADD big {v}-1 f x,",
        ("XADD big * f x", "XADD big MAXLEN ~ {size} * f x", "XRANGE big {i} + COUNT 10",
         "XREVRANGE big {i} - COUNT 10", "XREAD COUNT 10 STREAMS big {i}", "XDEL big {i}-1", "XLEN big",
         "XREADGROUP GROUP g c STREAMS big >", "XACK big g {i}-1", "XPENDING big g", "XPENDING big g {i} + 10 c",
         "XCLAIM big g d 0 {i}-1", "XAUTOCLAIM big g d 0 {i} COUNT 10"),
    ),
    "bits": ("SETBIT big {size} 1", ("SETBIT big {i} 1", "GETBIT big {i}", "BITFIELD big INCRBY u8 {i} 1")),
    "string": ("SETBIT big {size}0 1", ("SETRANGE big {i} x", "GETRANGE big {i} {j}", "APPEND big x", "STRLEN big")),
    "geo": ("GEOADD big, 13.{v:07} 38.1 m{v}", ("GEOADD big 13.{i:07} 38.1 m{i}", "GEOPOS big m{i}",
            "GEOSEARCH big FROMMEMBER m{i} BYRADIUS 1 m COUNT 10")),
}  # fmt: skip
"""By type: what fills the key `big` (what follows the comma repeated for each `{v}`, as many at a time as the command
takes), and the commands to measure, on a random `{i}`, with `{j}` = i + 9."""


@contextmanager
def side_by_side(durability: str, program: Sequence[str]) -> Iterator[list[Deployment]]:
    """One node of makoredis, and a redis-server with the same durability."""
    topology = topology_of(1, durability=durability)
    with start_makoredis("makoredis", topology, program) as mine, start_redis(durability) as theirs:
        yield [mine, theirs]


def bytes_per_key(count: int, program: Sequence[str]) -> dict[str, float]:
    """By server, the resident memory that a key of 16 bytes with a value of 3 takes."""
    costs = {}
    with side_by_side("memory", program) as deployments:
        for deployment in deployments:
            pid = deployment.nodes[0].process.pid
            before = resident_bytes(pid)
            with deployment.target.client() as client:
                for start in range(0, count, 10_000):
                    client.mset({f"key:{number:012}": "xxx" for number in range(start, min(start + 10_000, count))})
            costs[deployment.name] = (resident_bytes(pid) - before) / count
    return costs


def collection_tables(program: Sequence[str], sizes: Sequence[int] = SIZES) -> Iterator[str]:
    """For each type, the server's CPU microseconds per pipelined command at each size."""
    with side_by_side("memory", program) as deployments:
        for kind, (fill, commands) in BIG.items():
            columns = {}
            for deployment in deployments:
                with deployment.target.client() as client:
                    client.response_callbacks.clear()
                    for size in sizes:
                        _fill(client, fill, size)
                        costs = [_cost(client, deployment.nodes[0].process.pid, each, size) for each in commands]
                        columns[f"{deployment.name} {size:,}"] = [f"{cost:.1f}" for cost in costs]
            yield table((f"{kind}, µs", *columns), zip(commands, *columns.values()))


def _fill(client: Any, template: str, size: int) -> None:
    client.delete("big")
    start, comma, item = template.partition(",")
    if not comma:
        client.execute_command(*start.format(size=size).split())
        return
    for first in range(0, size, 5_000):
        pipeline = client.pipeline(transaction=False)
        numbers = range(first, min(first + 5_000, size))
        if item:
            words = [word for number in numbers for word in item.format(v=number).split()]
            pipeline.execute_command(*start.split(), *words)
        else:
            for number in numbers:
                pipeline.execute_command(*start.format(v=number).split())
        pipeline.execute()
    if start.startswith("XADD"):
        client.xgroup_create("big", "g", "0")
        client.xreadgroup("g", "c", {"big": ">"}, count=size // 2)


def _cost(client: Any, pid: int, template: str, size: int) -> float:
    rng, before = Random(1), cpu_seconds(pid)
    for _ in range(PIPELINES):
        pipeline = client.pipeline(transaction=False)
        for _ in range(DEPTH):
            at = rng.randrange(size)
            pipeline.execute_command(*template.format(i=at, j=at + 9, size=size).split())
        pipeline.execute(raise_on_error=False)
    return 1e6 * (cpu_seconds(pid) - before) / (PIPELINES * DEPTH)
