"""What shards cost those who need only one at a time: `python -m tools.shards_bench [TABLE …]`.

Two clusters of three nodes, with one shard and with three, take turns under the same loads. Rounds are many and short:
what a machine can do changes from one second to the next. Two clusters of the same kind differ too, for as long as they
live (`--control` shows by how much), so all is repeated with new ones. Each figure is the mean over these pairs of the
median of the rounds' ratios, three shards to one, with half the width of its 95 % interval; the rates are those with
one shard.

* `commands`: many clients, keys of one shard; at its leader, and through another node.
* `random`: many clients at all nodes, keys of all shards.
* `pipelines`: one connection that many callers share, keys of all shards; through a node that does not lead them all.
"""

import argparse
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import product
from math import sqrt
from pathlib import Path
from random import Random
from statistics import mean, median, stdev

from resp.encode import encode_command
from tests.cluster.processes import Cluster
from tools.execution_bench import SETTINGS, Case, Load, Next, drawn, start

KEYS = 10_000
DEPTH = 100
"""So many callers share a connection."""
TAG = "{b}"
"""Of keys in the shard that the first node leads."""
SCRIPT = "EVAL return(redis.call('INCR',KEYS[1])) 1 @"
LIBRARY = "#!lua name=bench\nredis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)"
MULTI = "MULTI; INCR @; EXPIRE @ 1000; EXEC"
MIXED = "GET @ | GET @ | SET @ 1 EX 1000 | INCR @ | HSET h@ f 1 | HGETALL h@ | EXPIRE @ 1000 | ZADD z@ 1 m | EXISTS @"
"""One of these is drawn. `@` stands for a key, `#` for another one; `;` is between requests that go together."""
COMMANDS = (
    *("SET @ 1", "GET @", "SET @ 1 EX 1000", "HGETALL h@", "ZINCRBY z@ 1 m", "MSET @ 1 # 1", "MGET @ #", MIXED, MULTI),
    *("DEL @", SCRIPT, "FCALL count 1 @", f"WATCH @; GET @ | {MULTI}", "RPUSH l@ 1; BLPOP l@ 0"),
)
RANDOM = ("SET @ 1", "GET @", MIXED)
PIPELINES = (MIXED, MULTI, f"{MIXED} | {SCRIPT} | MGET @ # | {MULTI}", "TS.ADD t@ * 1 ON_DUPLICATE LAST")


def draws_of(load: str, tag: str = "", depth: int = 1) -> Next:
    """What clients send: `depth` at a time of what is drawn from `load`."""
    rng, choices = Random(7), load.split("|")

    def draw() -> tuple[bytes, int]:
        requests: list[str] = []
        for _ in range(depth):
            one, other = (f"{tag}{rng.randrange(KEYS)}" for _ in range(2))
            requests += rng.choice(choices).replace("@", one).replace("#", other).split(";")
        return b"".join(encode_command(request.encode().split()) for request in requests), len(requests)

    return drawn(draw, KEYS // depth)


@dataclass(frozen=True)
class Column:
    """How the loads of a table are put on a cluster."""

    nodes: tuple[int, ...]
    """Places in `ports_of`."""
    clients: int
    tag: str = ""
    depth: int = 1

    def load(self, ports: list[int], load: str) -> Load:
        return Load([ports[node] for node in self.nodes], self.clients, draws_of(load, self.tag, self.depth))


def rate_of(running: Load, seconds: float) -> float:
    """Answers per second."""
    running.run(seconds / 3)
    running.forget()
    started = time.monotonic()
    running.run(seconds)
    rate = len(running.single + running.across) / (time.monotonic() - started)
    running.finish()
    assert not running.failed, "requests were answered with errors"
    return rate


def compare(one: Load, three: Load, rounds: int, seconds: float) -> tuple[float, float]:
    """The first one's rate, and the ratio of the other's to it. Who goes first changes with each round."""
    rates = []
    with closing(one), closing(three):
        for number in range(rounds):
            step = 1 if number % 2 else -1
            rates.append([rate_of(running, seconds) for running in (one, three)[::step]][::step])
    return median(plain for plain, _ in rates), median(sharded / plain for plain, sharded in rates)


def tables(clients: int) -> dict[str, tuple[tuple[str, ...], dict[str, Column]]]:
    """By name, the loads of each and its columns."""
    where = {"at the leader": (0,), "through another node": (1,)}
    return {
        "commands": (COMMANDS, {title: Column(nodes, clients, TAG) for title, nodes in where.items()}),
        "random": (RANDOM, {f"{count} clients": Column((0, 1, 2), count) for count in (clients, 10 * clients)}),
        "pipelines": (PIPELINES, {"one connection": Column((1,), 1, depth=DEPTH)}),
    }


def ports_of(cluster: Cluster) -> list[int]:
    """That of the leader of `TAG` is the first. The cluster has `LIBRARY` from then on."""
    first = cluster.nodes[0] if "shards" in cluster.settings else cluster.leader()
    first.client().function_load(LIBRARY)
    return [node.port for node in (first, *cluster.followers(first))]


def measure_pair(options: argparse.Namespace) -> Iterator[tuple[tuple[str, Column], tuple[float, float]]]:
    """By load and column, what `compare` says of two new clusters."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        plain = stack.enter_context(Cluster(folder / "one", **SETTINGS).start())
        if options.control:
            other = stack.enter_context(Cluster(folder / "control", **SETTINGS).start())
        else:
            other = start(stack, folder, "speculative", Case())
        both = [ports_of(plain), ports_of(other)]
        for name in options.tables:
            loads, columns = tables(options.clients)[name]
            for load, column in product(loads, columns.values()):
                one, three = (column.load(ports, load) for ports in both)
                rate, ratio = compare(one, three, options.rounds, options.seconds)
                yield (load, column), (column.depth * rate, ratio)


def cells(found: list[tuple[float, float]]) -> str:
    """What the pairs of clusters say together."""
    rates, ratios = zip(*found)
    student = 1.96 + 2.4 / (len(found) - 1) + 3.3 / (len(found) - 1) ** 2  # t, to 3 % from four pairs on
    return f"{median(rates):,.0f} | {mean(ratios):.2f} ± {student * stdev(ratios) / sqrt(len(found)):.2f}"


def main() -> int:
    parser = argparse.ArgumentParser(description="Three shards beside one, for commands that need one of them")
    parser.add_argument("tables", nargs="*", default=["commands", "random", "pipelines"])
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=0.06, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=14, help="with each pair of clusters")
    parser.add_argument("--pairs", type=int, default=8, help="of clusters, four at least")
    parser.add_argument("--control", action="store_true", help="both clusters have one shard: ratios should be 1")
    options = parser.parse_args()
    if options.pairs < 4:
        parser.error("an interval takes four pairs at least")
    found: dict[tuple[str, Column], list[tuple[float, float]]] = defaultdict(list)
    for number in range(options.pairs):
        print(f"pair {number + 1} of {options.pairs}", file=sys.stderr)
        for cell, figures in measure_pair(options):
            found[cell].append(figures)
    for name in options.tables:
        loads, columns = tables(options.clients)[name]
        print("\n| |", *(f"{title} | ratio |" for title in columns))
        print("|---" * (1 + 2 * len(columns)) + "|")
        for load in loads:
            title = load.replace(MIXED, "mixed").replace("|", "or")
            print(f"| {title} |", *(f"{cells(found[load, column])} |" for column in columns.values()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
