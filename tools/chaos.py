"""`make chaos` runs the random test (tests/README.md) on real processes: fresh seeds, for ten minutes by default.

A preset fixes some rows of every seed, and so do most options. `failover` instead measures the time from killing the
leader to the next write.
"""

import argparse
import statistics
import sys
import tempfile
import time
from itertools import count, islice
from pathlib import Path
from random import SystemRandom

from tests.certificates import Authority
from tests.cluster.processes import Cluster, wait_for
from tests.swarm import hunt

SECONDS = 600
_FAULTS = "nodes=3,crowd,listeners,kill,stop,pause,partition,slow-link"
PRESETS = {
    "all": "",
    "faults": f"{_FAULTS},empty-disk,stranger,recover",
    "shards": f"{_FAULTS},empty-disk,stranger,recover,shards=3",
    "placement": f"{_FAULTS},nodes=5,shards=6,zone=abc,replication_factor,dead_after_ms,add,remove,death,reshard",
    "bank": "nodes=3,shards=3,numbers,once,kill,disconnect,slow-disk",
    "upgrade": "nodes=3,old-release,upgrade,step-back,finalize",
}


def failover(count: int, quiesce_ms: int = 0, **settings: object) -> list[float]:
    """Kills the leader again and again. Returns the seconds until the next acknowledged write through a survivor.

    Args:
        quiesce_ms: if not 0, the cluster is silent by then.
        settings: keys of the configuration file.
    """
    times: list[float] = []
    if quiesce_ms:
        settings["quiesce_ms"] = quiesce_ms
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), **settings).start() as cluster:
        for number in range(count):
            leader = cluster.leader()
            survivor = cluster.followers(leader)[0]
            client = survivor.client()
            client.set("before", number)
            if quiesce_ms:
                wait_for(lambda client=client: client.info("mako")["quiesced_groups"], "the cluster is silent")
            leader.kill()
            started = time.monotonic()
            client.set("after", number)
            times.append(time.monotonic() - started)
            cluster.start(leader)
            time.sleep(1)
    return times


def parse_arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("what", nargs="?", choices=(*PRESETS, "failover"), default="all")
    add("--seconds", type=float, default=SECONDS, help="start no further seed after this time")
    add("--seed", type=int, default=SystemRandom().randrange(10**9), help="the first seed")
    add("--runs", type=int, help="at most this many seeds")
    hunt.add_options(parser)
    add("--history", type=Path, help="gets the last run's list appends as JSON lines, for other checkers")
    add("--without-once", action="store_true", help="with bank: the oracle should find duplicates")
    add("--count", type=int, default=20, help="with failover: the number of kills")
    add("--execution", choices=("speculative", "synchronous"))
    add("--quiesce-ms", type=int, default=0)
    add("--tls", action="store_true")
    add("--delay-ms", type=int, default=0, help="on each way between nodes, as if they were far apart")
    add("--cold-values", action="store_true", help="nodes drop every value as soon as they may")
    add("--limit-mb", type=int, default=0, help="maxmemory, with cold values")
    add("--consensus", choices=("raft", "paxos"))
    add("--fast-path", choices=("never", "always", "adaptive"))
    options = parser.parse_args(words)
    if options.what != "failover":
        hunt.check_rows(parser, "chaos", options, _rows(options))
    return options


def _settings(options: argparse.Namespace) -> tuple[dict[str, object], dict[str, object]]:
    """Returns the keys of the configuration file, and the parameters."""
    keys = {name: getattr(options, name) for name in ("execution", "quiesce_ms", "consensus", "fast_path")}
    keys = {name: value for name, value in (keys | {"peer_delay_ms": options.delay_ms}).items() if value}
    parameters = {"cold-values": "yes", "maxmemory": options.limit_mb << 20} if options.limit_mb else {}
    parameters |= {"cold-values": "always"} if options.cold_values else {}
    return keys, parameters


def _rows(options: argparse.Namespace) -> str:
    flags = {"tls": options.tls, "once=no": options.without_once, "crowd": options.history}
    rows = [f"{name}={value}" for table in _settings(options) for name, value in table.items()]
    return ",".join([PRESETS[options.what], *rows, *filter(flags.get, flags)])


def main(words: list[str]) -> int:
    options = parse_arguments(words)
    if options.what != "failover":
        return _hunt(options, _rows(options))
    keys, parameters = _settings(options)
    with tempfile.TemporaryDirectory() as folder:
        if options.tls:
            parameters |= Authority(Path(folder, "authority")).parameters() | {"tls-cluster": "yes"}
        times = failover(options.count, **keys, parameters=parameters)
    median, quick = statistics.median(times), sum(each < 1 for each in times)
    print(f"{len(times)} kills: median {median:.3f} s, {quick} under 1 s, worst {max(times):.3f} s")
    return 0


def _hunt(options: argparse.Namespace, preset: str) -> int:
    results, end = [], time.monotonic() + options.seconds
    for seed in islice(count(options.seed), options.runs):
        results.append(result := hunt.run_seed(seed, "chaos", options, preset))
        print(f"seed {seed}, {result.seconds:.0f} s: {result.problem or 'all is well'}", flush=True)
        if result.problem:
            print(f"{result.story}\n  repeat with: make chaos ARGS='--seed {seed} --runs 1 --only {result.plan}'")
        if options.history and result.history:
            options.history.write_text(result.history, encoding="utf-8")
        if time.monotonic() >= end:
            break
    failed = sum(bool(each.problem) for each in results)
    print(f"{hunt.coverage(results)}\nall: {len(results)} runs, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
