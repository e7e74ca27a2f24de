"""What transactions over several shards cost: `python -m tools.transaction_bench [LOAD …]`.

Three nodes with three shards, and a redis-server with `appendfsync always`, take turns under the same loads: clients,
spread over the nodes, that send the next transaction when the last one is answered. The keys `a`, `b` and `c` are in
three different shards.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random

import redis

from resp.encode import encode_command
from tools.cluster_bench import processes, wait_for
from tools.execution_bench import Case, Load, start
from tools.ports import free_ports

KEYS = 100_000
ELEMENTS = 100_000
"""Of the list `a` and the sorted set `b`."""
TRANSFER = "redis.call('DECR',KEYS[1]);return(redis.call('INCR',KEYS[2]))"
ENQUEUE = "redis.call('RPUSH',KEYS[1],ARGV[1]);return(redis.call('ZADD',KEYS[2],1,ARGV[1]))"
CREATE = "return(redis.call('HSET','job:'..redis.call('INCR',KEYS[1]),'state','new'))"


def keys(rng: Random, count: int, among: int = KEYS) -> list[str]:
    return [f"k{number}" for number in rng.sample(range(among), count)]


def multi(*commands: str) -> list[str]:
    return ["MULTI", *commands, "EXEC"]


LOADS: dict[str, Callable[[Random], list[str]]] = {
    "mset": lambda rng: [f"MSET {' 1 '.join(keys(rng, 4))} 1"],
    "mget": lambda rng: [f"MGET {' '.join(keys(rng, 4))}"],
    "multi": lambda rng: multi(*(f"INCR {key}" for key in keys(rng, 4))),
    "multi-hot": lambda rng: multi(*(f"INCR {key}" for key in keys(rng, 4, 10))),
    "multi-large": lambda rng: multi("RPUSH a job", "ZADD b 1 job", "INCR jobs"),
    "pipeline-hot": lambda rng: [f"{name} {key}" for name, key in zip(("INCR", "GET", "DECR"), keys(rng, 3, 10))],
    "script": lambda rng: [f"EVAL {TRANSFER} 2 {' '.join(keys(rng, 2))}"],
    "script-hot": lambda rng: [f"EVAL {TRANSFER} 2 {' '.join(keys(rng, 2, 10))}"],
    "script-large": lambda rng: [f"EVAL {ENQUEUE} 2 a b job"],
    "script-unnamed": lambda rng: [f"EVAL {CREATE} 1 id"],
    "lmove-large": lambda rng: [rng.choice(("LMOVE a c LEFT RIGHT", "LMOVE c a LEFT RIGHT"))],
}
"""By name, what draws the requests of one transaction."""


def fill(port: int) -> None:
    """Makes the large values."""
    with redis.Redis(port=port) as client:
        for first in range(0, ELEMENTS, 5000):
            elements = [f"job:{number}" for number in range(first, first + 5000)]
            client.rpush("a", *elements)
            client.zadd("b", dict.fromkeys(elements, 0))


def measure(ports: list[int], name: str, clients: int, seconds: float) -> tuple[float, str]:
    """Transactions per second, and their latencies as text."""
    rng = Random(7)

    def draw() -> tuple[bytes, int]:
        requests = LOADS[name](rng)
        return b"".join(encode_command(request.encode().split()) for request in requests), len(requests)

    load = Load(ports, clients, draw)
    try:
        load.run(1)
        load.forget()
        started = time.monotonic()
        load.run(seconds)
        latencies = sorted(load.single + load.across)
        rate = len(latencies) / (time.monotonic() - started)
        load.finish()
    finally:
        load.close()
    if load.failed or not latencies:
        return rate, f"{load.failed} of {len(latencies)} failed"
    return rate, ", ".join(f"{1000 * latencies[len(latencies) * share // 100]:.1f}" for share in (50, 99))


def main() -> int:
    parser = argparse.ArgumentParser(description="Transactions over several shards beside redis-server")
    parser.add_argument("loads", nargs="*", default=list(LOADS), help=", ".join(LOADS))
    parser.add_argument("--clients", type=int, default=60)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--delay-ms", type=int, default=0, help="between nodes, each way")
    options = parser.parse_args()
    if unknown := set(options.loads) - LOADS.keys():
        parser.error(f"no such load: {', '.join(sorted(unknown))}")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ports = [node.port for node in start(stack, folder, "speculative", Case(options.delay_ms)).nodes]
        [port] = free_ports(1)
        words = f"redis-server --port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always".split()
        stack.enter_context(processes([[*words, "--dir", str(folder), "--save", ""]], folder / "redis.log"))
        wait_for(redis.Redis(port=port).ping, "redis-server answers")
        fill(ports[0])
        fill(port)
        print("| load | makoredis/s | median, p99 ms | redis/s | ratio |\n|---|---|---|---|---|")
        for name in options.loads:
            ours, latencies = measure(ports, name, options.clients, options.seconds)
            theirs, _ = measure([port], name, options.clients, options.seconds)
            print(f"| {name} | {ours:,.0f} | {latencies} | {theirs:,.0f} | {ours / theirs:.2f} |", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
