"""`makobench scale`: what more nodes and more cores give, and what adding and healing a node cost.

All nodes share this machine, so capacity shows as the busiest node's CPU time per request, and as throughput under an
equal CPU quota per node. Clients go to each shard's leader. The numbers of shards and clients stay the same.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field, replace

from makobench import machine
from makobench.console import log
from makobench.driver import Load
from makobench.quota import NoQuota, cpu_quota
from makobench.report import milliseconds, problems, table
from makobench.results import Result
from makobench.run import Run
from makobench.servers import Deployment, start_makoredis, start_workers, topology_of
from makobench.workloads.app import App
from makobench.workloads.base import Workload
from makobench.workloads.tpcc.workload import Tpcc

PARTS = ("nodes", "workers", "changes", "paxos")
FACTOR = 3
ROUNDS = 5
CLIENTS_PER_SHARD = 10
CLIENT_CORES = 0.6
"""What the nodes' quotas leave to the client."""
DEAD_AFTER_SECONDS = 2.5
MOVE_SECONDS_MAX = 60.0

Row = tuple[str, ...]


@dataclass
class Scale:
    program: Sequence[str]
    command: str
    nodes: Sequence[int]
    shards: int
    keys: int
    seconds: float
    rate: float
    """Of the open loop while nodes change."""
    results: list[Result] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    def tables(self, parts: Sequence[str]) -> Iterator[str]:
        """Measures each part, and adds to `results` and `failures`. Raises: BenchError."""
        steps = {"nodes": self._nodes, "workers": self._workers, "changes": self._changes, "paxos": self._paxos}
        for part in parts:
            yield steps[part]()

    def _start(self, nodes: int, spares: int = 0, **settings: object) -> AbstractContextManager[Deployment]:
        topology = topology_of(nodes, self.shards, replication_factor=FACTOR, **settings)
        for number, node in enumerate(topology["nodes"].values()):
            node["zone"] = f"zone-{number % FACTOR}"
        name = " ".join([f"{nodes} nodes", *(f"{key}={value}" for key, value in settings.items())])
        return start_makoredis(name, topology, self.program, spares)

    def _run(self, deployment: Deployment, workload: Workload) -> Run:
        return Run(deployment.routed(is_cluster=True), workload, self.command)

    def _load(self) -> Load:
        return Load(CLIENTS_PER_SHARD * self.shards, seconds=self.seconds, warmup=self.seconds / 5, prepared=self.keys)

    def _measure(self, run: Run, load: Load, during: Callable[[], None] | None = None) -> Result:
        [result] = run.measure([load], during=during)
        self.results.append(result)
        self.failures += problems([result])
        return result

    # -- more nodes

    def _nodes(self) -> str:
        cores = min(1.0, (machine.cores() - CLIENT_CORES) / max(self.nodes))
        workloads = (App(self.keys), Tpcc(self.shards, max(0.001, self.keys / 3_000_000)))
        figures: dict[str, list[tuple[float, float, float, float]]] = {each.name: [] for each in workloads}
        for count in self.nodes:
            with self._start(count) as deployment:
                for workload in workloads:
                    before, run = _key_counts(deployment), self._run(deployment, workload)
                    free = self._measure(run, self._load())
                    total, *held = (now - then for now, then in zip(_key_counts(deployment), before))
                    rate = free.transactions_per_second
                    busiest_us = 1e6 * max(free.server_cpu_shares.values()) / max(rate, 1)
                    figures[workload.name].append((max(held) / total, rate, busiest_us, self._limited(run, cores)))
        rows = [
            (name, count, f"{share:.2f}", f"{rate:,.0f}", *_beside(cpu_us, found[0][2]), *_beside(limited, found[0][3]))
            for name, found in figures.items()
            for count, (share, rate, cpu_us, limited) in zip(self.nodes, found)
        ]
        head = ("workload", "nodes", "most keys on a node", "txn/s", "busiest node, CPU µs/txn", "ratio")
        return table((*head, f"txn/s at {cores:.2f} cores a node", "ratio"), rows)

    def _limited(self, run: Run, cores: float) -> float:
        """The throughput under a quota; 0 if none can be set."""
        limited = replace(run.deployment, name=f"{run.deployment.name}, {cores:.2f} cores each")
        try:
            with cpu_quota([node.process.pid for node in limited.nodes], cores):
                run.deployment = limited
                return self._measure(run, self._load()).transactions_per_second
        except NoQuota as error:
            log(f"No CPU quota: {error}")
            return 0.0

    # -- side by side

    def _workers(self) -> str:
        starts = {str(count): start_workers(count, self.program) for count in (1, 2)}
        return self._compare("workers", starts, replace(self._load(), clients=50, in_flight=16))

    def _paxos(self) -> str:
        starts = {name: self._start(FACTOR, consensus=name) for name in ("raft", "paxos")}
        return self._compare("consensus", starts, self._load())

    def _compare(self, title: str, starts: Mapping[str, AbstractContextManager[Deployment]], load: Load) -> str:
        """The deployments take turns, so that a slow moment of the machine does not decide. Each shows its median."""
        rounds: dict[str, list[Result]] = {name: [] for name in starts}
        with ExitStack() as stack:
            runs = {name: self._run(stack.enter_context(start), App(self.keys)) for name, start in starts.items()}
            for _ in range(ROUNDS):
                for name, run in runs.items():
                    rounds[name].append(self._measure(run, replace(load, seconds=load.seconds / 2)))
        found = {name: sorted(each, key=_rate)[ROUNDS // 2] for name, each in rounds.items()}
        first = next(iter(found.values())).transactions_per_second
        rows = [
            (name, *_beside(each.transactions_per_second, first), f"{each.client_cpu_share:.0%}")
            for name, each in found.items()
        ]
        return table((title, f"app txn/s, {load.in_flight} in flight", "ratio", "client CPU"), rows)

    # -- a node more, and one less

    def _changes(self) -> str:
        """Healing is measured from just before the rebuild begins. The elections after the kill are over by then."""
        count = max(FACTOR, sorted(self.nodes)[(len(self.nodes) - 1) // 2])
        load = replace(self._load(), rate=self.rate, seconds=2 * self.seconds)
        with self._start(count, spares=1, dead_after_ms=int(1000 * DEAD_AFTER_SECONDS)) as deployment:
            run = self._run(deployment, App(self.keys))
            normal = self._measure(run, load)
            [spare], share = deployment.spares, max(1, FACTOR * self.shards // (count + 1) - 1)

            def add() -> bool:
                if spare not in deployment.nodes:
                    deployment.add(spare)
                return deployment.shards_held(spare) >= share

            rows = [_change_row(f"{count} nodes", normal, normal, 0.0)]
            rows.append(self._change("adding a node", run, load, normal, add))
            run.deployment.kill_leader()
            rows.append(self._change("healing", run, replace(load, warmup=DEAD_AFTER_SECONDS), normal, lambda: True))
        head = (f"app, {self.rate:g} txn/s offered", "p99 ms", "ratio", "errors", "retries", "moves took, s")
        return table(head, rows)

    def _change(self, name: str, run: Run, load: Load, normal: Result, step: Callable[[], bool]) -> Row:
        """Measures while replicas move. `step` begins the change, and says whether it is far enough."""
        deployment, took = run.deployment, 0.0

        def wait() -> None:
            nonlocal took
            began = time.monotonic()
            while not (step() and sum(map(deployment.shards_held, deployment.nodes)) == FACTOR * self.shards):
                if time.monotonic() > began + MOVE_SECONDS_MAX:
                    self.failures.append(f"{name}: replicas still move after {MOVE_SECONDS_MAX:.0f} s")
                    break
                time.sleep(0.2)
            took = time.monotonic() - began

        result = self._measure(run, load, wait)
        if took > load.seconds:
            log(f"{name}: the moves outlasted the measurement; raise --seconds")
        return _change_row(name, result, normal, took)


def _rate(result: Result) -> float:
    return result.transactions_per_second


def _key_counts(deployment: Deployment) -> list[int]:
    """All keys, then those on each node."""
    with deployment.target.client() as client:
        counts = [int(client.dbsize())]
    for node in deployment.nodes:
        with deployment.target.client(node.address) as client:
            counts.append(int(client.memory_stats()["keys.count"]))
    return counts


def _beside(value: float, first: float) -> Row:
    return (f"{value:,.0f}", f"{value / first:.2f}") if value and first else ("–", "–")


def _change_row(name: str, result: Result, normal: Result, seconds: float) -> Row:
    p99 = result.latency_ms["p99"]
    ratio = _beside(p99, normal.latency_ms["p99"])[1]
    return name, milliseconds(p99), ratio, str(result.errors), str(result.retries), f"{seconds:.1f}" if seconds else "–"
