"""`python -m tests.sim.virtual`: throughput of a simulated cluster in which every node has a core of its own.

N nodes have N shards with three replicas each. `--nodes 1` is one shard on three replicas, with all clients at its
leader. A turn takes the CPU time that it uses here, scaled by a reference loop, plus 5 µs per socket call. Clients are
closed loops. Bandwidth, faults and the garbage collector are not simulated.
Each load has a new cluster, so it does not pay for background work on another load's keys.

Loads: `app`, `transfer`, `zipf` (transfers on hot accounts), `script-zipf`, `mget` (10 keys), `mix` (`app` with
10 % transfers), and `tpcc` (a warehouse for each shard, at a tenth of its size). `name/16` is a pipeline of 16, and
`name@routed` sends each request to the leader of its first key. `reads` is GETs with 5 % SETs, and `name@followers` has
as many READONLY clients on each replica. `name@watched` adds a reader and a subscriber on each node; `delay` is their
median and p99 in ms.

`CPU` and `in sync` are shares of the nodes' time. `µs`, `frames`, `turns` and `entries` are per request. `group` is
requests per group commit, and `refused` the share of attempts that could not take their locks at once.
"""

import argparse
import gc
import itertools
import sys

from tests.sim.compiled import use_compiled_build, use_sources

COLUMNS = "nodes, load, clients, k/s, p50 ms, p99 ms, CPU, in sync, µs, frames, turns, entries, group, refused, delay"


def main(arguments):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", default="1,3,6,12")
    parser.add_argument("--loads", default="app,app@routed,app/16,transfer,zipf,mget,mix")
    parser.add_argument("--clients", default="50", help="per node")
    parser.add_argument("--rounds", type=int, default=12, help="measured replies per client, after a third as many")
    parser.add_argument("--sources", help="a folder with makoredis/ and resp/, in place of the installed build")
    parser.add_argument("--speed", type=float, default=1.0, help="of the simulated cores")
    parser.add_argument("--network-us", type=int, default=100, help="one way")
    parser.add_argument("--sync-us", type=int, default=300)
    given = parser.parse_args(arguments)
    if given.sources:
        use_sources()
        sys.path.insert(0, given.sources)
    else:
        use_compiled_build()
    from tests.sim.cluster.cores import Cluster

    gc.disable()
    print(_row(COLUMNS.split(", ")))
    for size, load in itertools.product(map(int, given.nodes.split(",")), given.loads.split(",")):
        cluster = Cluster(size, given.speed, given.network_us, given.sync_us)
        for clients in map(int, given.clients.split(",")):
            print(_row([size, load, clients, *cluster.measure(load, clients, given.rounds)]), flush=True)
            gc.collect()


def _row(cells):
    return "| " + " | ".join(map(str, cells)) + " |"


if __name__ == "__main__":
    main(sys.argv[1:])
