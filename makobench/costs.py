"""What small keys and collections cost in memory, beside redis-server."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from random import Random
from time import sleep

from makobench.machine import resident_bytes
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of

COLLECTION_KEYS = 500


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


def bytes_per_collection(count: int, program: Sequence[str]) -> dict[str, list[float]]:
    """Returns, for each kind of small collection, the bytes per key that makoredis and redis-server count."""
    ids = partial(Random(1).sample, range(100_000))
    commands: dict[str, Sequence[object]] = {
        "hash of 300 pairs of ids": ("HSET", *ids(600)),
        "set of 200 ids": ("SADD", *ids(200)),
        "sorted set of 100 members": ("ZADD", *(word for id in ids(100) for word in (id, f"user:{id}"))),
        "list of 1,000 digits": ("RPUSH", *(id % 10 for id in ids(1000))),
    }
    costs: dict[str, list[float]] = {title: [] for title in commands}
    with side_by_side("memory", program) as deployments:
        for deployment, field in zip(deployments, ("mem_account_keys", "used_memory")):
            with deployment.target.client() as client:
                for title, (name, *words) in commands.items():
                    before = client.info("memory")[field]
                    for number in range(count):
                        client.execute_command(name, f"{name}:{number}", *words)
                    sleep(1 if deployment.execution else 0)  # a node updates its accounts periodically
                    costs[title].append((client.info("memory")[field] - before) / count)
    return costs
