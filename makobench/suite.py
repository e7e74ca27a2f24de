"""The runs behind docs/performance.md and the README: `makobench suite`.

Each experiment starts its own servers and writes a directory of results that `makobench report` reads. A step that
fails or takes too long is recorded in `suite.json`, and the suite goes on with the next one.
The most important experiments come first.

The README's rates are repeated in rounds, so redis-server and makoredis alternate, and a slow period of the machine
affects one round only. Each load begins when the servers are quiet. An experiment's directory has the median of each
measurement, and its subdirectory `rounds` has every run.
"""

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import msgspec

from makobench import machine, results
from makobench.console import BenchError, log
from makobench.costs import COLLECTION_KEYS, KINDS, bytes_per_collection, bytes_per_key
from makobench.driver import Load
from makobench.features import Costs, Features
from makobench.followers import lags_ms
from makobench.many_keys import ManyKeys
from makobench.quiet import wait_until_quiet
from makobench.report import problems, results_table
from makobench.results import Result
from makobench.run import Run
from makobench.servers import (
    REPLICATED_REDIS,
    Deployment,
    installed_makoctl,
    start_makoredis,
    start_redis,
    start_replicated_redis,
    topology_of,
)
from makobench.soak import Curves, Soak
from makobench.workloads.app import App
from makobench.workloads.bank import Script, Transfer
from makobench.workloads.base import Workload
from makobench.workloads.key_value import Micro, ReadWrite, Ycsb
from makobench.workloads.tpcc.workload import Tpcc

SUMMARY_FILE = "suite.json"
RETRY_SECONDS = 0.1
ROUNDS = 3
ROUNDS_FOLDER = "rounds"
STEP_SECONDS_MAX = 300
MANY_SECONDS_MAX = 900
"""A step may take the first of these, and the experiment with many keys the second."""
DISKS = "disks"
MANY = "many"
EXPERIMENTS = (
    *(DISKS, MANY, "memory", "simulated", "features", "overload", "soak", "applications"),
    *("tpcc", "failover", "followers", "compiler", "geo", "micro"),
)
"""The suite runs them in this order. The README needs the first five."""
REDIS = "redis-server"
EVERYSEC = "redis-server, everysec"
LAYOUTS = {"one node": (1, 1), "three replicas": (3, 1), "three shards": (3, 3)}
"""Nodes and shards."""
PEERS = {"one node": REDIS, "three replicas": REPLICATED_REDIS, "three shards": REPLICATED_REDIS}
"""The Redis deployment that is as durable as each layout."""
HEADLINE = (REDIS, "one node", REPLICATED_REDIS, "three replicas")
"""The servers of the README's table."""
HEADLINE_SECONDS = 5.0
SERVERS = (*HEADLINE, "three shards")
KEYS = 10_000
MEMORY_KEYS = 1_000_000
DISKS_SYNC_MS = (0.0, 2.0)
OVERLOAD_CLIENTS = {50: 1.5, 1000: 1.5, 3000: 2.0, 9000: 4.0}
"""The seconds for each number of clients. Many clients wait long for a reply, so they are measured for longer."""
SOAK_MINUTES = 1.0
SOAK_RATE = 2000.0
SIMULATED_NODES = (1, 3, 6, 12)
SIMULATED_LOADS = ("tpcc", "transfer", "app/16")
GEO_CLIENTS = {"speculative": (300, 800), "synchronous": (100, 250)}
"""By execution. With more clients the synchronous one is no faster, and takes up to minutes to answer them all."""
GEO_DRAIN_SECONDS = 15
GEO_ROUND_TRIP_MS = 50
GEO_SETTINGS = {"prefer_spread_leaders": False, "heartbeat_ms": 100, "election_ms": 4000}
"""All leaders on one node, and enough patience that overload causes no election and few restarted commits."""

Start = Callable[[], AbstractContextManager[Deployment]]
Runs = list[tuple[Workload, list[Load]]]


class Summary(msgspec.Struct):
    """Describes the run, and holds the figures that are no `Result`."""

    command: str
    seconds: float = 0.0
    failures: list[str] = []
    """Each begins with its experiment's name."""
    memory_keys: int = 0
    bytes_per_key: dict[str, list[float]] = {}
    """By kind, the figures of `costs.bytes_per_key`."""
    only: str = ""
    """The chosen experiments, with spaces between them; empty for all."""
    date: str = ""
    commit: str = ""
    hardware: str = ""
    bytes_per_collection: dict[str, list[float]] = {}
    lags_ms: dict[str, list[tuple[float, float]]] = {}
    simulated: dict[str, dict[int, tuple[float, float]]] = {}
    """By load and number of nodes, thousands of requests a second and the p99 in ms."""
    features: Costs = {}
    many_keys: int = 0
    many: Costs = {}
    soak_round_seconds: float = 0.0
    soak_curves: Curves = {}


@dataclass
class Step:
    """Runs on one deployment. Its workloads share the servers."""

    name: str
    start: Start
    runs: Runs
    is_cluster: bool = False
    kill_at: float | None = None
    overload: Load | None = None
    """Tried after the other loads are checked. If the servers do not finish it, that is a result and no failure."""
    quiet_seconds: float = 0.1
    """Each load begins when the servers have been quiet for this long."""


@dataclass
class Suite:
    folder: Path
    program: Sequence[str]
    command: str
    is_quick: bool
    """With little data and one short round: shows that everything works, and nothing else."""
    minutes: float
    only: Sequence[str] = ()
    """The experiments to run; empty for all."""
    checkout: Path | None = None
    """The project's sources. Without them, the experiments `simulated` and `compiler` have no steps."""
    summary: Summary = field(init=False)

    def run(self) -> bool:
        """Returns whether every step passed."""
        started, date = time.monotonic(), datetime.now(UTC).date().isoformat()
        self.summary = Summary(self.command, only=" ".join(self.only), date=date)
        self.summary.commit, self.summary.hardware = machine.commit(), machine.hardware()
        for name, action in self._actions():
            began = time.monotonic()
            try:
                seconds_max = MANY_SECONDS_MAX if name == MANY else STEP_SECONDS_MAX
                with _time_limit(min(seconds_max, started + 60 * self.minutes - began)):
                    action()
            except Exception as error:  # noqa: BLE001 (whatever ends one step, the others are still worth running)
                self.summary.failures.append(f"{name}: {error}")
                log(f"FAILED {name}: {error}")
            self.summary.seconds = round(time.monotonic() - started)
            log(f"{name} took {time.monotonic() - began:.0f} s; {self.summary.seconds} s so far")
            (self.folder / SUMMARY_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(self.summary)))
        return not self.summary.failures

    def _actions(self) -> Iterator[tuple[str, Callable[[], None]]]:
        steps = {
            DISKS: self._disk_steps(),
            "overload": self._overload_steps(),
            "applications": self._application_steps(),
            "tpcc": self._tpcc_steps(),
            "failover": self._failover_steps(),
            "compiler": self._compiler_steps(),
            "geo": self._geo_steps(),
            "micro": self._micro_steps(),
        }
        others = {"features": self._measure_features, "soak": self._soak, "followers": self._measure_followers}
        others[MANY] = self._measure_many
        for experiment in (name for name in EXPERIMENTS if name in (self.only or EXPERIMENTS)):
            if experiment == "memory":
                for kind in KINDS:
                    yield f"memory, {kind}", partial(self._measure_memory, kind)
                yield "memory, collections", self._measure_collections
            elif experiment in others:
                yield experiment, others[experiment]
            elif experiment in steps:
                for step in steps[experiment]:
                    yield f"{experiment}, {step.name}", partial(self._take, experiment, step)
            elif self.checkout:
                for nodes in SIMULATED_NODES[: 2 if self.is_quick else None]:
                    yield f"{experiment}, nodes: {nodes}", partial(self._simulate, nodes)

    def _measure_features(self) -> None:
        features = Features(self.program, installed_makoctl(), 1 if self.is_quick else ROUNDS)
        self.summary.features = features.measure("GET,MSET" if self.is_quick else "")

    def _measure_many(self) -> None:
        self.summary.many_keys = MEMORY_KEYS // 250 if self.is_quick else MEMORY_KEYS
        [self.summary.many] = ManyKeys(self.summary.many_keys).measure(self.program)

    def _measure_memory(self, kind: str) -> None:
        self.summary.memory_keys = MEMORY_KEYS // 100 if self.is_quick else MEMORY_KEYS
        self.summary.bytes_per_key[kind] = bytes_per_key(kind, self.summary.memory_keys, self.program)

    def _measure_collections(self) -> None:
        self.summary.bytes_per_collection = bytes_per_collection(self._size(COLLECTION_KEYS), self.program)

    def _measure_followers(self) -> None:
        for name, (nodes, shards) in LAYOUTS.items():
            if nodes > 1:
                self.summary.lags_ms[name] = lags_ms(shards, self.program)

    def _soak(self) -> None:
        soak = Soak(self.program, 1, SOAK_MINUTES / (8 if self.is_quick else 1), SOAK_RATE)
        soak.run()
        print(soak.report(), flush=True)
        self.summary.soak_round_seconds, self.summary.soak_curves = soak.round_seconds, soak.curves

    def _simulate(self, nodes: int) -> None:
        words = [sys.executable, "-m", "tests.sim.virtual", "--nodes", str(nodes), "--loads", ",".join(SIMULATED_LOADS)]
        words += ["--rounds", "1"] if self.is_quick else []
        done = subprocess.run(words, cwd=self.checkout, capture_output=True, text=True, check=False)
        print(done.stdout, flush=True)
        if done.returncode:
            raise BenchError(f"the simulation ended with status {done.returncode}:\n{done.stderr}")
        head, *rows = ([cell.strip() for cell in line.split("|")] for line in done.stdout.splitlines())
        for cells in (dict(zip(head, row)) for row in rows):
            self.summary.simulated.setdefault(cells["load"], {})[nodes] = float(cells["k/s"]), float(cells["p99 ms"])

    def _take(self, experiment: str, step: Step) -> None:
        with step.start() as started:
            wait = None if self.is_quick else partial(wait_until_quiet, started, step.quiet_seconds)
            for workload, loads in step.runs:
                run = Run(started.routed(is_cluster=step.is_cluster), workload, self.command)
                self._record(experiment, run.measure(loads, step.kill_at, before=wait))
                if step.overload:
                    self._record(experiment, run.measure([step.overload], before=wait), allows_unanswered=True)

    def _record(self, experiment: str, found: list[Result], *, allows_unanswered: bool = False) -> None:
        rounds = self.folder / experiment / ROUNDS_FOLDER
        rounds.mkdir(parents=True, exist_ok=True)
        results.append(rounds, found)
        results.write(rounds.parent, results.medians(results.read(rounds)))
        print(results_table(found), flush=True)
        judged = [result for result in found if not (allows_unanswered and result.unanswered)]
        self.summary.failures += [f"{experiment}, {line}" for line in problems(judged)]

    def _size(self, full: int) -> int:
        return full // 20 if self.is_quick else full

    def _loads(self, seconds: float, *clients: int, warmup: float = 0.3, prepared: int = 30_000) -> list[Load]:
        if self.is_quick:
            seconds, warmup = seconds / 8, warmup / 4
        return [Load(count, seconds=seconds, warmup=warmup, prepared=self._size(prepared)) for count in clients]

    def _start(self, name: str, nodes: int, shards: int, **settings: object) -> Start:
        return partial(start_makoredis, name, topology_of(nodes, shards, **settings), self.program)

    def _server(self, name: str, sync_ms: float = 0.0) -> Start:
        if name in LAYOUTS:
            return partial(start_makoredis, name, topology_of(*LAYOUTS[name]), self.program, sync_ms=sync_ms)
        if name == REPLICATED_REDIS:
            return partial(start_replicated_redis, sync_ms=sync_ms)
        return partial(start_redis, name=name, durability="interval" if name == EVERYSEC else "sync", sync_ms=sync_ms)

    def _tpcc(self) -> Tpcc:
        return Tpcc(warehouses=3, scale=0.005 if self.is_quick else 0.1)

    def _disk_steps(self) -> Iterator[Step]:
        """The README's servers have all rounds, and the others have one. Latencies are measured once."""
        keys, closed = self._size(KEYS), self._loads(HEADLINE_SECONDS, 50)
        rates: Runs = [(ReadWrite(keys, reads=0.0), closed), (App(keys), closed), (Ycsb("b", keys), closed)]
        # A connection sends every 50 ms, so a read does not queue behind a write of its own connection.
        paced = [replace(load, clients=100, rate=2000.0) for load in closed]
        latencies: Runs = [(ReadWrite(keys), paced), (ReadWrite(keys, reads=1.0), self._loads(0.5, 1, warmup=0.1))]
        latencies.append((ReadWrite(keys, reads=0.0), self._loads(1.0, 1, warmup=0.0)))
        rounds = [(HEADLINE, latencies + rates), *[(HEADLINE, rates)] * (0 if self.is_quick else ROUNDS - 1)]
        for number, (servers, runs) in enumerate([*rounds, (("three shards", EVERYSEC), latencies + rates)]):
            for sync_ms in DISKS_SYNC_MS:
                for name in servers:
                    title = f"{name}, {sync_ms:g} ms, round {number % len(rounds) + 1}"
                    yield Step(title, self._server(name, sync_ms), runs)

    def _overload_steps(self) -> Iterator[Step]:
        """The last load repeats the first, to show whether the rate returns."""
        keys, loads = self._size(KEYS), []
        for clients, seconds in OVERLOAD_CLIENTS.items():
            loads += self._loads(seconds, self._size(clients), warmup=seconds / 4)
        for name in (REDIS, *LAYOUTS):
            yield Step(f"app, {name}", self._server(name), [(App(keys), [*loads, loads[0]])])
        yield Step("transfer, three shards", self._server("three shards"), [(Transfer(keys), [*loads, loads[0]])])

    def _application_steps(self) -> Iterator[Step]:
        keys, plain = self._size(KEYS), self._loads(2, 50)
        both = [*plain, *(replace(load, in_flight=16) for load in plain)]
        for name in SERVERS:
            yield Step(name, self._server(name), [(Transfer(keys), plain), (Script(keys), plain), (App(keys), both)])

    def _tpcc_steps(self) -> Iterator[Step]:
        for name in SERVERS:
            runs: Runs = [(self._tpcc(), self._loads(2.5, 50, 200))]
            yield Step(name, self._server(name), runs, is_cluster=True, quiet_seconds=0.5)

    def _failover_steps(self) -> Iterator[Step]:
        runs: Runs = [(self._tpcc(), [replace(load, seconds=max(load.seconds, 4)) for load in self._loads(6, 50)])]
        yield Step("three shards", self._server("three shards"), runs, is_cluster=True, kill_at=1.5, quiet_seconds=0.5)

    def _compiler_steps(self) -> Iterator[Step]:
        if self.checkout:
            sources = ["env", f"PYTHONPATH={self.checkout.resolve()}", sys.executable, "-P", "-m", "makoredis"]
            for name, program in (("compiled", self.program), ("sources", sources)):
                start = partial(start_makoredis, name, topology_of(1), program)
                yield Step(name, start, [(App(self._size(KEYS)), self._loads(3, 50))])

    def _geo_steps(self) -> Iterator[Step]:
        for round_trip_ms in (GEO_ROUND_TRIP_MS, 0):
            for execution in GEO_CLIENTS:
                # Replies come in bursts that are up to a latency apart, so slow configurations are measured for longer.
                seconds = 3 + (round_trip_ms / 10 if execution == "synchronous" else round_trip_ms / 50)
                clients = [self._size(count) for count in GEO_CLIENTS[execution]]
                loads = self._loads(seconds, *clients, warmup=seconds / 4)
                if (round_trip_ms, execution) == (GEO_ROUND_TRIP_MS, "speculative"):
                    loads = self._loads(1, 3) + loads  # for the latency without queues
                settings = {**GEO_SETTINGS, "execution": execution, "peer_delay_ms": round_trip_ms // 2}
                start, name = self._start(execution, 3, 3, **settings), f"{execution}, {round_trip_ms} ms"
                overload = replace(loads.pop(), drain_seconds=GEO_DRAIN_SECONDS)
                yield Step(name, start, [(self._tpcc(), loads)], is_cluster=True, overload=overload, quiet_seconds=0.5)

    def _micro_steps(self) -> Iterator[Step]:
        for share in (0.0, 0.05, 0.25, 1.0):
            runs: Runs = [(Micro(self._size(KEYS), share), self._loads(1.5, 200))]
            yield Step(f"{share:.0%} across shards", self._server("three shards"), runs, is_cluster=True)


@contextmanager
def _time_limit(seconds: float) -> Iterator[None]:
    """Raises: BenchError, wherever the block is when the time is up."""
    stopped = BenchError(f"stopped after {seconds:.0f} s")
    previous_hook = sys.unraisablehook

    def expire(*_: object) -> None:
        raise stopped

    def retry(unraisable: "sys.UnraisableHookArgs") -> None:
        """An exception cannot leave a finaliser or a weak reference's callback, so the signal comes again."""
        if unraisable.exc_value is stopped:
            signal.setitimer(signal.ITIMER_REAL, RETRY_SECONDS)
        else:
            previous_hook(unraisable)

    if seconds <= 0:
        raise BenchError("skipped, because the suite's time is up")
    previous = signal.signal(signal.SIGALRM, expire)
    sys.unraisablehook = retry
    try:
        signal.setitimer(signal.ITIMER_REAL, seconds)
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        sys.unraisablehook = previous_hook
        signal.signal(signal.SIGALRM, previous)
