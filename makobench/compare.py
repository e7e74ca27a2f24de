"""SET and GET on several nodes, mostly by redis-benchmark: `makobench compare --cluster` and `--shards`.

The servers run at the same time and take turns in rounds, so that noise hits both; the medians are compared. Keys are
drawn from 100,000 and values have 100 bytes.
"""

import csv
import os
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from statistics import median
from time import monotonic

from makobench.connections import Call, Connections
from makobench.console import BenchError, Progress
from makobench.machine import cpu_seconds
from makobench.report import milliseconds, table
from makobench.request import Command, prepare
from makobench.servers import Deployment, require_running, start_makoredis, start_redis, topology_of
from makobench.target import REPLY_SECONDS

KEYS = 100_000
VALUE = "x" * 100
ONE_SHARD_KEY = "{b}:__rand_int__"

Figures = tuple[float, float]
"""Requests per second, and the 99th percentile in milliseconds."""


@dataclass(frozen=True)
class Row:
    title: str
    pair: Sequence[Deployment]
    measure: Callable[[Deployment], Figures]
    requests: int


@dataclass(frozen=True)
class Comparison:
    program: Sequence[str]
    rounds: int
    requests: int
    clients: int
    wanted_row: str = ""
    """A title, or a part of several."""

    def replicas(self, processor: int | None) -> str:
        """Three replicas beside one redis-server that syncs, and beside one with two replicas and WAIT."""
        with (
            start_makoredis("makoredis", topology_of(3), self.program) as mine,
            start_redis() as alone,
            start_redis(replicas=2) as replicated,
        ):
            if processor is not None:
                for thread in Path(f"/proc/{mine.nodes[0].process.pid}/task").iterdir():
                    os.sched_setaffinity(int(thread.name), {processor})
            rows = self._set_and_get([mine, alone], "key:__rand_int__")
            for depth, title in ((1, "SET"), (16, "16 SET")):
                for replicas in (1, 2):
                    measure = partial(self._set_and_wait, depth, replicas)
                    rows.append(Row(f"{title}, WAIT {replicas}", [mine, replicated], measure, self._count(depth)))
            return self._table("three replicas", self._wanted(rows))

    def shards(self) -> str:
        """Keys of one shard, at its leader: three shards on three nodes beside one shard on three nodes."""
        with (
            start_makoredis("three shards", topology_of(3, 3), self.program) as three,
            start_makoredis("one shard", topology_of(3), self.program) as one,
        ):
            slot = prepare("", ONE_SHARD_KEY).slot
            leader = next(address for first, last, address in three.target.slot_ranges() if first <= slot <= last)
            three.nodes.sort(key=lambda node: node.address != leader)
            return self._table("keys of one shard", self._wanted(self._set_and_get([three, one], ONE_SHARD_KEY)))

    def _count(self, depth: int) -> int:
        return self.requests * (1 if depth == 1 else 5)

    def _set_and_get(self, pair: Sequence[Deployment], key: str) -> list[Row]:
        return [
            Row(words[0] + suffix, pair, partial(self._benchmark, self._count(depth), depth, words), self._count(depth))
            for words in (("SET", key, VALUE), ("GET", key))
            for depth, suffix in ((1, ""), (16, " -P 16"))
        ]

    def _wanted(self, rows: list[Row]) -> list[Row]:
        wanted = [row for row in rows if row.title == self.wanted_row]
        wanted = wanted or [row for row in rows if self.wanted_row in row.title]
        if not wanted:
            raise BenchError(f"--row: '{self.wanted_row}' is in none of: {'; '.join(row.title for row in rows)}")
        return wanted

    def _benchmark(self, requests: int, depth: int, words: Sequence[str], deployment: Deployment) -> Figures:
        if shutil.which("redis-benchmark") is None:
            raise BenchError("there is no redis-benchmark on the PATH (Debian: redis-tools)")
        host, port = deployment.nodes[0].address
        options = f"-h {host} -p {port} -n {requests} -c {self.clients} -P {depth} -r {KEYS} -d {len(VALUE)} --csv"
        done = subprocess.run(["redis-benchmark", *options.split(), *words], capture_output=True, text=True)
        rows = list(csv.DictReader(done.stdout.splitlines()))
        if done.returncode or not rows:
            raise BenchError(f"redis-benchmark {' '.join(words)} measured nothing. {done.stderr.strip()}")
        return float(rows[0]["rps"]), float(rows[0]["p99_latency_ms"])

    def _set_and_wait(self, depth: int, replicas: int, deployment: Deployment) -> Figures:
        """Pipelines of SETs, which redis-server gets with a WAIT at the end. redis-benchmark cannot send that."""
        rng, latencies = Random(1), list[float]()
        wait: list[Command] = [] if deployment.execution else [("WAIT", replicas, 0)]
        count = max(self._count(depth) // depth, self.clients)
        sets = ([("SET", f"key:{rng.randrange(KEYS)}", VALUE) for _ in range(depth)] for _ in range(count))
        requests = cycle([prepare("", "", *each, *wait) for each in sets])
        with closing(Connections(deployment.target, range(self.clients))) as connections:
            idle, started = list(range(self.clients)), monotonic()
            deadline = started + REPLY_SECONDS
            while len(latencies) < count:
                for client in idle:
                    connections.submit(Call(next(requests), client, monotonic()))
                calls = connections.poll(0.1)
                if monotonic() > deadline or any(call.error for call in calls):
                    raise BenchError(next((call.error for call in calls if call.error), "SET got no reply"))
                deadline = monotonic() + REPLY_SECONDS if calls else deadline
                latencies += [monotonic() - call.started for call in calls]
                idle = [call.client for call in calls]
            rate = len(latencies) * depth / (monotonic() - started)
        return rate, 1000 * sorted(latencies)[len(latencies) * 99 // 100]

    def _table(self, title: str, rows: list[Row]) -> str:
        samples: defaultdict[str, tuple[list[tuple[float, ...]], ...]] = defaultdict(lambda: ([], []))
        progress = Progress(title)
        for row in rows:
            for number in range(1, self.rounds + 1):
                for side, deployment in enumerate(row.pair):
                    progress.show(f"{row.title} round {number} of {self.rounds}")
                    before = _cpu_seconds(deployment)
                    figures = row.measure(deployment)
                    cpu_us = 1e6 * (_cpu_seconds(deployment) - before) / row.requests
                    samples[row.title][side].append((*figures, cpu_us))
        lines = []
        for name, sides in samples.items():
            (rate, p99, *cpu), (other, other_p99, *other_cpu) = ([median(c) for c in zip(*side)] for side in sides)
            rates = (f"{rate:,.0f}", f"{other:,.0f}", f"{rate / other:.2f}")
            costs = (f"{cost:.1f}" for cost in (*cpu, *other_cpu))
            lines.append((name, *rates, milliseconds(p99), milliseconds(other_p99), *costs))
        mine, theirs = (deployment.name for deployment in rows[0].pair)
        head = [title, f"{mine}/s", f"{theirs}/s", "ratio", "p99 ms", theirs, "CPU µs", theirs]
        return f"{table(head, lines)}\n{self.clients} clients, {KEYS:,} keys, medians of {self.rounds} rounds\n"


def _cpu_seconds(deployment: Deployment) -> float:
    require_running(deployment.nodes)
    return sum(cpu_seconds(node.process.pid) for node in deployment.nodes)
