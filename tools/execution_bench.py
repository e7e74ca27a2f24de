"""Speculative against synchronous execution on real nodes: `python -m tools.execution_bench [SWEEP …]`.

For each network two clusters of three nodes with three shards run at the same time, one with either `execution`, and
take turns at being measured under the same load: clients that send the next transaction when the last one is answered,
an INCR of one key, or, now and then, MULTI with an INCR of each of four keys on at least two shards. `peer_delay_ms`
holds up everything that goes from node to node.

* `delay`: 0, 5, 20 and 50 ms, with keys drawn alike and by Zipf's law; leaders spread over the nodes, or all on one
  (then the delay is between replicas only, as between data centres whose leaders are together).
* `share`: from none to all of the transactions go over several shards.
* `skew`: how much some keys are preferred to others.

Clients that wait for their answers get no more done than there are round trips, so it takes thousands to find out what
a cluster can do at 50 ms, and few to see its latency. With several numbers behind `--clients` each is measured, and the
best of one `execution` is compared with the best of the other, as papers compare peak throughput. Where few
transactions want a hot key it takes hundreds of round trips until the queue for it no longer grows, and until then the
rate is higher than can be kept up: `--settle`. Whether it has ended, Little's law tells: `steady` is the rate times the
mean latency over the number of clients, and below 1 while more get stuck than come loose. `steady_ratio` compares the
best of those measurements in which it is at least 0.9.

Prints a line of JSON per comparison. `conflicts` is the share of two-phase commits that met a lock, so that some
of their clients' transactions were tried again; `bundled` is how many of these one had on average when it committed.
"""

import argparse
import json
import resource
import select
import socket
import sys
import tempfile
import time
from bisect import bisect
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import accumulate, cycle
from pathlib import Path
from random import Random
from typing import Any

import hiredis

from makoredis.base.ids import SLOT_COUNT
from makoredis.data.slots import slot_of
from tests.cluster.processes import Cluster, wait_for
from tools.cluster_bench import cpu_seconds

SHARDS = 3
DRAWN = 50_000
"""So many transactions are drawn beforehand, and sent in turn: the clients share the processors with the nodes."""
CROSS_SHARD_KEYS = 4
Names = list[list[bytes]]
Next = Callable[[], tuple[bytes, int]]
"""Draws a request, and says how many replies it has."""
COUNTERS = ("coordinated_attempts", "coordinated_conflicts", "bundles_committed", "bundled_requests")
STEADY_MIN = 0.9
EXECUTIONS = ("speculative", "synchronous")
SETTINGS = {"heartbeat_ms": 100, "election_ms": 4000, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}


@dataclass
class Case:
    """One load on one network."""

    delay_ms: int = 0
    are_leaders_near: bool = False
    share: float = 0.1
    skew: float = 0.0


def cases(sweeps: list[str], delays: list[int], skews: list[float]) -> Iterator[Case]:
    """What is to be measured; those of one network together."""
    for delay_ms in delays if "delay" in sweeps else ():
        for are_leaders_near in (False, True):
            for skew in skews:
                yield Case(delay_ms, are_leaders_near, skew=skew)
    for delay_ms in (0, 20):
        near = delay_ms > 0
        for share in (0.0, 0.01, 0.05, 0.1, 0.5, 1.0) if "share" in sweeps else ():
            yield Case(delay_ms, near, share)
        for skew in (0.0, 0.4, 0.8, 0.99, 1.2) if "skew" in sweeps else ():
            yield Case(delay_ms, near, skew=skew)


def keys_by_shard(count: int) -> Names:
    """Names of keys, so many in each shard."""
    found: Names = [[] for _ in range(SHARDS)]
    number = 0
    while any(len(names) < count for names in found):
        name = b"k%d" % number
        names = found[slot_of(name) * SHARDS // SLOT_COUNT]
        if len(names) < count:
            names.append(name)
        number += 1
    return found


class Draw:
    """Transactions, drawn from a seed. The most wanted keys take turns over the shards."""

    def __init__(self, case: Case, names: Names) -> None:
        self.rng = Random(7)
        self.share = case.share
        self.names = names
        self.weights = list(accumulate(1 / (rank + 1) ** case.skew for rank in range(sum(map(len, names)))))

    def _rank(self) -> int:
        return bisect(self.weights, self.rng.random() * self.weights[-1])

    def next(self) -> tuple[bytes, int]:
        """A request and how many replies it has."""
        if self.rng.random() >= self.share:
            return self._increment(self._rank()), 1
        ranks: set[int] = set()
        while len(ranks) < CROSS_SHARD_KEYS or len({rank % SHARDS for rank in ranks}) < 2:
            ranks = {self._rank() for _ in range(CROSS_SHARD_KEYS)}
        commands = [self._increment(rank) for rank in ranks]
        return b"".join([b"*1\r\n$5\r\nMULTI\r\n", *commands, b"*1\r\n$4\r\nEXEC\r\n"]), len(commands) + 2

    def _increment(self, rank: int) -> bytes:
        name = self.names[rank % SHARDS][rank // SHARDS]
        return b"*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n" % (len(name), name)


def drawn(draw: Next, count: int = DRAWN) -> Next:
    """The same at no cost while the clock runs."""
    return cycle([draw() for _ in range(count)]).__next__


class Client:
    """One connection, one transaction under way."""

    def __init__(self, port: int, draw: Next) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = hiredis.Reader()
        self.draw = draw
        self.missing = 0
        self.sent_at = 0.0
        self.is_across = False
        self.has_failed = False

    def send(self) -> None:
        request, self.missing = self.draw()
        self.is_across = self.missing > 1
        self.has_failed = False
        self.sent_at = time.monotonic()
        self.socket.sendall(request)

    def receive(self) -> bool:
        """Whether the transaction is answered."""
        self.reader.feed(self.socket.recv(16_384))
        while self.missing:
            reply = self.reader.gets()
            if reply is False:
                return False
            self.missing -= 1
            self.has_failed |= isinstance(reply, hiredis.ReplyError)
        return True


class Load:
    """Many clients in one thread."""

    def __init__(self, ports: list[int], count: int, draw: Next) -> None:
        self.epoll = select.epoll()
        self.clients = [Client(ports[number % len(ports)], draw) for number in range(count)]
        self.by_fd = {client.socket.fileno(): client for client in self.clients}
        for client in self.clients:
            self.epoll.register(client.socket, select.EPOLLIN)
        self.single: list[float] = []
        self.across: list[float] = []
        self.failed = 0

    def run(self, seconds: float) -> None:
        """Has all clients that wait for nothing begin, and go on for so long."""
        for client in self.clients:
            if not client.missing:
                client.send()
        ends_at = time.monotonic() + seconds
        while time.monotonic() < ends_at:
            for fd, _ in self.epoll.poll(0.1):
                client = self.by_fd[fd]
                if client.receive():
                    (self.across if client.is_across else self.single).append(time.monotonic() - client.sent_at)
                    self.failed += client.has_failed
                    client.send()

    def finish(self) -> None:
        """Waits for what is under way, which would weigh on the next measurement."""
        ends_at = time.monotonic() + 60
        while any(client.missing for client in self.clients) and time.monotonic() < ends_at:
            for fd, _ in self.epoll.poll(0.1):
                self.by_fd[fd].receive()

    def forget(self) -> None:
        """Begins to count anew."""
        self.single, self.across, self.failed = [], [], 0

    def close(self) -> None:
        self.epoll.close()
        for client in self.clients:
            client.socket.close()


def counters(cluster: Cluster) -> dict[str, float]:
    """What the nodes have counted so far, and their processor time in seconds."""
    found = dict.fromkeys((*COUNTERS, "cpu"), 0.0)
    for node in cluster.nodes:
        info = node.client().info("mako")
        for field in COUNTERS:
            found[field] += info[field]
        assert node.process is not None
        found["cpu"] += cpu_seconds(node.process.pid)
    return found


def measure(cluster: Cluster, case: Case, clients: int, options: argparse.Namespace, names: Names) -> dict[str, Any]:
    """Transactions per second and their latency under one load."""
    nodes = cluster.nodes[:1] if case.are_leaders_near else cluster.nodes
    load = Load([node.port for node in nodes], clients, drawn(Draw(case, names).next))
    try:
        load.run(1 + options.settle * 2 * case.delay_ms / 1000)
        load.forget()
        before, started = counters(cluster), time.monotonic()
        load.run(options.seconds + 0.05 * case.delay_ms)
        taken = time.monotonic() - started
        after = counters(cluster)
        load.finish()
    finally:
        load.close()
    used = {field: after[field] - before[field] for field in after}
    latencies = sorted(load.single + load.across) or [0.0]
    across = sorted(load.across) or [0.0]
    return {
        "clients": clients,
        "per_second": round(len(latencies) / taken),
        "steady": round(sum(latencies) / taken / clients, 2),
        "median_ms": round(1000 * latencies[len(latencies) // 2], 1),
        "p99_ms": round(1000 * latencies[len(latencies) * 99 // 100], 1),
        "across_median_ms": round(1000 * across[len(across) // 2], 1),
        "conflicts": round(used["coordinated_conflicts"] / max(1.0, used["coordinated_attempts"]), 3),
        "bundled": round(used["bundled_requests"] / max(1.0, used["bundles_committed"]), 1),
        "failed": load.failed,
        "cpu_us": round(1e6 * used["cpu"] / len(latencies)),
    }


def peaks(
    clusters: dict[str, Cluster], case: Case, options: argparse.Namespace, names: Names
) -> dict[str, dict[str, Any]]:
    """By execution, the best of its measurements with all numbers of clients, the best steady rate, and all rates."""
    rows: dict[str, list[dict[str, Any]]] = {execution: [] for execution in clusters}
    for clients in options.clients:
        for execution, cluster in clusters.items():
            rows[execution].append(measure(cluster, case, clients, options, names))
    return {
        execution: {
            **max(each, key=lambda row: row["per_second"]),
            "steady_per_second": max((row["per_second"] for row in each if row["steady"] >= STEADY_MIN), default=0),
            "rates": [(row["per_second"], row["steady"]) for row in each],
        }
        for execution, each in rows.items()
    }


def ratio_of(rows: dict[str, dict[str, Any]], field: str) -> float | None:
    """Speculative to synchronous; None if one of them has no such rate."""
    speculative, synchronous = (rows[execution][field] for execution in EXECUTIONS)
    return round(speculative / synchronous, 2) if speculative and synchronous else None


def start(stack: ExitStack, folder: Path, execution: str, case: Case) -> Cluster:
    """A cluster on one network, with its leaders where they are to be."""
    cluster = Cluster(
        folder / execution,
        SHARDS,
        shards=SHARDS,
        execution=execution,
        peer_delay_ms=case.delay_ms,
        prefer_spread_leaders=not case.are_leaders_near,
        **SETTINGS,
    )
    stack.enter_context(cluster.start())

    def are_leaders_there() -> bool:
        led = [node.client().info("mako")["shards_led"] for node in cluster.nodes]
        return led[0] == SHARDS if case.are_leaders_near else led == [1] * SHARDS

    wait_for(are_leaders_there, "the leaders are where they are wanted", 120)
    return cluster


def main() -> int:
    parser = argparse.ArgumentParser(description="Speculative against synchronous execution")
    parser.add_argument("sweeps", nargs="*", default=["delay", "share", "skew"])
    parser.add_argument("--clients", type=int, nargs="+", default=[150])
    parser.add_argument("--keys", type=int, default=3000, help="in all shards together")
    parser.add_argument("--skews", type=float, nargs="+", default=[0.0, 0.99], help="for the sweep of delays")
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--settle", type=int, default=10, help="round trips before anything is counted")
    parser.add_argument("--delays", type=int, nargs="*", default=[0, 5, 20, 50])
    options = parser.parse_args()
    names = keys_by_shard(options.keys // SHARDS)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    network: Case | None = None
    with ExitStack() as outer:
        stack = outer.enter_context(ExitStack())
        clusters: dict[str, Cluster] = {}
        for case in cases(options.sweeps, options.delays, options.skews):
            if network != (network := Case(case.delay_ms, case.are_leaders_near)):
                stack.close()
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
                clusters = {execution: start(stack, folder, execution, case) for execution in EXECUTIONS}
            rows = peaks(clusters, case, options, names)
            ratios = {f"{kind}ratio": ratio_of(rows, f"{kind}per_second") for kind in ("", "steady_")}
            print(json.dumps({**case.__dict__, **ratios, **rows}), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
