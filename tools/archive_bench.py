"""Measures continuous backup: what it costs the nodes, how current it is, and how fast a restore is.

    python -m tools.archive_bench load       the `app` load on three shards, without and with an archiver
    python -m tools.archive_bench restore    --megabytes of data, from a full backup and then with ten times as much log

It starts its own servers, and writes to TMPDIR. Linux only.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from subprocess import DEVNULL, PIPE
from typing import Any

from makoredis.admin.archive.moments import moment_text
from tests.cluster.archiving import Archiver
from tests.cluster.processes import ROOT, Cluster, Node

VALUE_BYTES = 1000
CATCH_UP_SECONDS = 1800


def cpu_seconds(process: Any) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory_mb(process: Any, field: str = "VmRSS") -> int:
    return int(Path(f"/proc/{process.pid}/status").read_text().partition(f"{field}:")[2].split()[0]) // 1024


@contextmanager
def loaded_cluster(folder: Path) -> Iterator[Cluster]:
    with Cluster(folder, shards=3).start().wait_spread() as cluster:
        urls = [f"--url=redis://127.0.0.1:{node.port}" for node in cluster.nodes]
        words = [sys.executable, "-m", "makobench", "run", "app", *urls, "--seconds", "3600"]
        bench = subprocess.Popen(words, cwd=ROOT, stdout=DEVNULL, stderr=DEVNULL, process_group=0)
        try:
            while not any("cmdstat_get" in node.info("commandstats") for node in cluster.nodes):
                assert bench.poll() is None, f"{words} has failed"
                time.sleep(1)  # it loads the data first
            yield cluster
        finally:
            os.killpg(bench.pid, signal.SIGKILL)  # with its workers
            bench.wait()


def used(cluster: Cluster) -> tuple[float, int]:
    calls = sum(node.info("stats")["total_commands_processed"] for node in cluster.nodes)
    return sum(cpu_seconds(node.process) for node in cluster.nodes), calls


def load(folder: Path, seconds: int, turns: int) -> None:
    """Two clusters run at once and take turns at being archived, so that the machine's noise affects both alike."""
    ratios = []
    with loaded_cluster(folder / "a") as first, loaded_cluster(folder / "b") as second:
        for turn, pair in enumerate([(first, second), (second, first)] * turns):
            with Archiver(Path(tempfile.mkdtemp(dir=folder)), is_quick=False) as archiver:
                archiver.start(pair[0][1]).wait()
                before, began, ages = [*map(used, pair)], time.monotonic(), []
                while time.monotonic() < began + seconds:
                    time.sleep(0.25)
                    ages.append(archiver.status()["age_seconds"])
                costs = [1e6 * (new[0] - old[0]) / (new[1] - old[1]) for new, old in zip(map(used, pair), before)]
                ratios.append(costs[0] / costs[1])
                shown = {"turn": turn, "node_us_with": round(costs[0], 1), "node_us_without": round(costs[1], 1)}
                shown |= {"age_seconds_max": max(ages), "archiver_mb": memory_mb(archiver.process)}
                print(json.dumps(shown), flush=True)
            for node in pair[0].nodes:
                node.client().execute_command("MAKO", "ARCHIVE", "FORGET", archiver.place[0])
    print(f"node CPU time per command with an archiver: {statistics.geometric_mean(ratios) - 1:+.1%}")


def write_all(node: Node, count: int, rng: Random) -> None:
    """Half of each value is compressible."""
    with node.client() as client:
        for first in range(0, count, 1000):
            names = (f"{{{first}}}:{number}" for number in range(1000))
            client.mset({name: rng.randbytes(VALUE_BYTES // 2).hex() for name in names})


def timed_restore(folder: Path, archiver: Archiver, ts: int) -> dict[str, Any]:
    with Cluster(folder, 1).start() as target:
        words = ["--json", "-p", str(target[1].port), "restore", "--at", moment_text(ts), *archiver.place]
        began = time.monotonic()
        tool = subprocess.Popen([sys.executable, "-m", "makoredis.admin.makoctl", *words], cwd=ROOT, stdout=PIPE)
        _, status, usage = os.wait4(tool.pid, 0)
        assert tool.stdout is not None and status == 0
        return {
            "keys": json.load(tool.stdout)["keys"],
            "seconds": round(time.monotonic() - began, 1),
            "tool_cpu_seconds": round(usage.ru_utime + usage.ru_stime, 1),
            "target_cpu_seconds": round(cpu_seconds(target[1].process), 1),
            "tool_mb": usage.ru_maxrss // 1024,
        }


def restore(folder: Path, megabytes: int, shards: int, rewrites: int) -> None:
    count, rng = megabytes * 1_000_000 // VALUE_BYTES, Random(1)
    with Cluster(folder, 1, shards=shards).start() as cluster, Archiver(folder, is_quick=False) as archiver:
        write_all(cluster[1], count, rng)
        moments = [archiver.start(cluster[1], "--node-log-max", "20gb").wait(CATCH_UP_SECONDS)]
        print(json.dumps({"archiver_peak_mb": memory_mb(archiver.process, "VmHWM")}), flush=True)
        for _ in range(rewrites):
            write_all(cluster[1], count, rng)
        moments.append(archiver.wait(CATCH_UP_SECONDS))
        print(json.dumps({"archiver_peak_mb": memory_mb(archiver.process, "VmHWM")}), flush=True)
    first = archiver.status()["full_backups"][0]["at"]
    for name, ts in zip(("full backup", f"{rewrites} times as much log"), moments[: 1 + bool(rewrites)]):
        measured = timed_restore(folder / str(ts), archiver, ts)
        print(json.dumps({"from": name, "megabytes": megabytes, **measured}), flush=True)
    assert [each["at"] for each in archiver.status()["full_backups"]] == [first], "a later full backup spared the log"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("load", "restore"))
    parser.add_argument("--seconds", type=int, default=10, help="of each turn of `load`")
    parser.add_argument("--turns", type=int, default=4)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--shards", type=int, default=4, help="of the source of `restore`")
    parser.add_argument("--rewrites", type=int, default=10, help="of all keys, behind the full backup")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        if options.what == "load":
            load(Path(folder), options.seconds, options.turns)
        else:
            restore(Path(folder), options.megabytes, options.shards, options.rewrites)


if __name__ == "__main__":
    main()
