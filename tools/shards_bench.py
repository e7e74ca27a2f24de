"""What shards cost those who need only one at a time: `python -m tools.shards_bench [TABLE …]`.

Two clusters of three nodes, with one shard and with three, take turns under the same loads. Each figure is the median
of the rounds' ratios, three shards to one, with half the width of its 95 % interval; the rates are those with one
shard. Rounds are many and short: what a machine can do changes from one second to the next.

* `commands`: many clients, keys of one shard; at its leader, and through another node.
* `random`: many clients at all nodes, keys of all shards.
* `pipelines`: one connection that many callers share, keys of all shards; through a node that does not lead them all.
"""

import argparse
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from math import sqrt
from pathlib import Path
from random import Random

from resp.encode import encode_command
from tests.cluster.processes import Cluster
from tools.execution_bench import Case, Load, Next, drawn, start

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


def compare(one: Load, three: Load, rounds: int, seconds: float, depth: int = 1) -> str:
    """Two cells of a table. Who goes first changes with each round."""
    pairs = []
    with closing(one), closing(three):
        for number in range(rounds):
            step = 1 if number % 2 else -1
            pairs.append([rate_of(running, seconds) for running in (one, three)[::step]][::step])
    ratios = sorted(sharded / plain for plain, sharded in pairs)
    beyond = min(round(sqrt(rounds)), (rounds - 1) // 2)  # ranks: two standard deviations of the median's
    margin = (ratios[rounds // 2 + beyond] - ratios[rounds // 2 - beyond]) / 2
    rate = depth * statistics.median(plain for plain, _ in pairs)
    return f"{rate:,.0f} | {statistics.median(ratios):.2f} ± {margin:.2f}"


def print_tables(one: list[int], three: list[int], options: argparse.Namespace) -> None:
    """The first of either cluster's ports is that of the leader of `TAG`."""

    def cells(nodes: slice, load: str, clients: int, tag: str = "", depth: int = 1) -> str:
        plain, sharded = (Load(ports[nodes], clients, draws_of(load, tag, depth)) for ports in (one, three))
        return compare(plain, sharded, options.rounds, options.seconds, depth)

    def row(load: str, *found: str) -> None:
        print("|", " | ".join([load.replace(MIXED, "mixed").replace("|", "or"), *found]), "|", flush=True)

    leader, other, everywhere = slice(0, 1), slice(1, 2), slice(None)
    if "commands" in options.tables:
        print("\n| | at the leader | ratio | through another node | ratio |\n|---|---|---|---|---|")
        for load in COMMANDS:
            row(load, *(cells(nodes, load, options.clients, TAG) for nodes in (leader, other)))
    if "random" in options.tables:
        counts = (options.clients, 10 * options.clients)
        print(f"\n| | {counts[0]} clients | ratio | {counts[1]} clients | ratio |\n|---|---|---|---|---|")
        for load in RANDOM:
            row(load, *(cells(everywhere, load, clients) for clients in counts))
    if "pipelines" in options.tables:
        print("\n| | one connection | ratio |\n|---|---|---|")
        for load in PIPELINES:
            row(load, cells(other, load, 1, depth=DEPTH))


def main() -> int:
    parser = argparse.ArgumentParser(description="Three shards beside one, for commands that need one of them")
    parser.add_argument("tables", nargs="*", default=["commands", "random", "pipelines"])
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=0.06, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=60)
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        three = start(stack, folder, "speculative", Case())
        one = stack.enter_context(Cluster(folder / "one", **three.settings | {"shards": 1}).start())
        leader = one.leader()
        for node in (leader, three.nodes[0]):
            node.client().function_load(LIBRARY)
        ports = [node.port for node in (leader, *one.followers(leader))]
        print_tables(ports, [node.port for node in three.nodes], options)
    return 0


if __name__ == "__main__":
    sys.exit(main())
