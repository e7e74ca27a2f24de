"""What a small key costs in memory, beside redis-server."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from makobench.machine import resident_bytes
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of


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
