"""Measures the change feed under the `app` load: how late changes arrive, and what the feed costs.

    python -m tools.feed_bench --nodes 3 --shards 3 --share 0.5     the latency at half of the full rate
    python -m tools.feed_bench                                      one node at its full rate
    python -m tools.feed_bench --standby --share 0.5                a standby's lag, and how fast it catches up

The consumer is this process. It starts its own servers, and writes to TMPDIR. Linux only.
"""

import argparse
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import DEVNULL
from types import SimpleNamespace

import makoredis
from tests.cluster.processes import ROOT, Cluster
from tools.archive_bench import memory_mb, used


def reads(cluster: Cluster) -> int:
    return sum(node.info("commandstats").get("cmdstat_get", {}).get("calls", 0) for node in cluster.nodes)


@contextmanager
def load(cluster: Cluster, *options: str) -> Iterator[None]:
    urls, before = [f"--url=redis://127.0.0.1:{node.port}" for node in cluster.nodes], reads(cluster)
    words = [sys.executable, "-m", "makobench", "run", "app", *urls, "--seconds", "3600", *options]
    bench = subprocess.Popen(words, cwd=ROOT, stdout=DEVNULL, stderr=DEVNULL, process_group=0)
    try:
        while reads(cluster) == before:
            assert bench.poll() is None, f"{words} has failed"
            time.sleep(1)  # it loads the data first
        yield
    finally:
        os.killpg(bench.pid, signal.SIGKILL)  # with its workers
        bench.wait()


def turn(cluster: Cluster, seconds: float, *, has_consumer: bool) -> dict[str, float]:
    ages_ms: list[float] = []
    with makoredis.connect(f"redis://127.0.0.1:{cluster[1].port}") as db:
        feed = db.changes(consumer="bench") if has_consumer else None
        before, began, own_before = used(cluster), time.monotonic(), time.process_time()
        for change in feed or ():
            ages_ms += [(time.time_ns() // 1000 - change.ts) / 1000] * len(change.commands)
            if time.monotonic() > began + seconds:
                break
        time.sleep(max(0.0, began + seconds - time.monotonic()))
        (cpu, calls), passed = (new - old for new, old in zip(used(cluster), before)), time.monotonic() - began
        own = time.process_time() - own_before
    for node in cluster.nodes:
        node.client().execute_command("MAKO", "ARCHIVE", "FORGET", "bench")
    shown = {"commands_per_second": calls / passed, "node_us": 1e6 * cpu / calls}
    if has_consumer:
        shares = statistics.quantiles(ages_ms, n=100)
        shown |= {"median_ms": shares[49], "p99_ms": shares[98], "consumer_cpu_share": own / cpu}
        shown["consumer_mb"] = memory_mb(SimpleNamespace(pid=os.getpid()))
    print(json.dumps({name: round(value, 2) for name, value in shown.items()}), flush=True)
    return shown


@contextmanager
def following(source: Cluster, standby: Cluster) -> Iterator[None]:
    words = [sys.executable, "-m", "makoredis", "follow", f"127.0.0.1:{source[1].port}", "--port", str(standby[1].port)]
    with subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None and process.stdout.readline(), f"{words} has failed"
            yield
        finally:
            process.kill()


def lag_seconds(source: Cluster, standby: Cluster) -> float:
    """From the acknowledgement of a write until the standby shows it."""
    with source[1].client() as client, standby[1].client() as other:
        value, began = client.incr("probe"), time.monotonic()
        while int(other.get("probe") or 0) < value:
            time.sleep(0.005)
    return time.monotonic() - began


def measure_standby(source: Cluster, standby: Cluster, seconds: float) -> None:
    """The load goes on while the standby catches up."""
    with following(source, standby):
        lag_seconds(source, standby)
        lags, end = [], time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(random.uniform(0, 0.05))
            lags.append(1000 * lag_seconds(source, standby))
    stopped = time.monotonic()
    time.sleep(seconds)
    with following(source, standby):
        backlog = time.monotonic() - stopped
        speed = backlog / lag_seconds(source, standby)
    shares = statistics.quantiles(lags, n=100, method="inclusive")
    print(f"lag: median {shares[49]:.0f} ms, p99 {shares[98]:.0f} ms; catches up at {speed:.1f} times the load's rate")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--share", type=float, default=1.0, help="of the full rate")
    parser.add_argument("--seconds", type=float, default=5, help="of each turn")
    parser.add_argument("--turns", type=int, default=4)
    parser.add_argument("--keys", type=int, default=10_000, help="users of `app`")
    parser.add_argument("--standby", action="store_true", help="measure a standby of the same shape")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), options.nodes, shards=options.shards) as cluster:
        cluster.start()
        limit, keys = [], ["--keys", str(options.keys)]
        if options.share < 1:
            words = [sys.executable, "-m", "makobench", "run", "app", "--json", "--seconds", str(options.seconds)]
            words += keys + [f"--url=redis://127.0.0.1:{node.port}" for node in cluster.nodes]
            full = json.loads(subprocess.run(words, cwd=ROOT, capture_output=True, check=True).stdout)
            limit = ["--rate", str(round(options.share * full["transactions_per_second"]))]
        if options.standby:
            standby = Cluster(Path(name, "standby"), options.nodes, shards=options.shards)
            with standby.start(), load(cluster, *keys, *limit):
                return measure_standby(cluster, standby, options.seconds * options.turns)
        with load(cluster, *keys, *limit):
            pairs = [
                [turn(cluster, options.seconds, has_consumer=each)["node_us"] for each in (False, True)]
                for _ in range(options.turns)
            ]
    ratio = statistics.geometric_mean(followed / alone for alone, followed in pairs)
    print(f"node CPU time per command with a consumer: {ratio - 1:+.1%}")


if __name__ == "__main__":
    main()
