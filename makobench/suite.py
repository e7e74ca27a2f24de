"""The runs behind docs/performance.md: `makobench suite`.

Each experiment starts its own servers and writes a directory of results that `makobench report` reads. A step that
fails or takes too long is recorded in `suite.json`, and the suite goes on with the next one.
The most important steps come first.

All steps are repeated in rounds, so redis-server and makoredis alternate, and a slow period of the machine affects one
round only. Each load begins when the servers are quiet. An experiment's directory has the median of each measurement,
and its subdirectory `rounds` has every run.
"""

import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import msgspec

from makobench import results
from makobench.console import BenchError, log
from makobench.costs import bytes_per_key
from makobench.driver import Load
from makobench.quiet import wait_until_quiet
from makobench.report import problems, results_table
from makobench.results import Result
from makobench.run import Run
from makobench.servers import Deployment, start_makoredis, start_redis, topology_of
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
REDIS = "redis-server"
LAYOUTS = {"one node": (1, 1), "three replicas": (3, 1), "three shards": (3, 3)}
"""Nodes and shards."""
GEO_CLIENTS = {"speculative": (100, 300, 800), "synchronous": (30, 100, 250)}
"""By execution. With more clients the synchronous one is no faster, and takes up to minutes to answer them all."""
GEO_DRAIN_SECONDS = 15
GEO_ROUND_TRIP_MS = 50
GEO_SETTINGS = {"prefer_spread_leaders": False, "heartbeat_ms": 100, "election_ms": 4000}
"""All leaders on one node, and enough patience that overload causes no election and few restarted commits."""
DISKS = "disks"
DISKS_KEYS = 10_000
DISKS_SYNC_MS = (0.0, 2.0)
DISKS_REDIS = {REDIS: "sync", "redis-server, everysec": "interval"}
"""The durability of each redis-server in that experiment."""

Start = Callable[[], AbstractContextManager[Deployment]]


class Summary(msgspec.Struct):
    command: str
    seconds: float = 0.0
    failures: list[str] = []
    memory_keys: int = 0
    bytes_per_key: dict[str, float] = {}
    only: str = ""


@dataclass
class Step:
    """Runs on one kind of deployment."""

    experiment: str
    name: str
    start: Start
    runs: list[tuple[Workload, list[Load]]]
    is_cluster: bool = True
    kill_at: float | None = None
    overload: Load | None = None
    """Tried after the other loads are checked. If the servers do not finish it, that is a result and no failure."""
    is_brief: bool = False
    """A brief step has little data, so its workloads share their servers, and wait less for them to be quiet."""


@dataclass
class Suite:
    folder: Path
    program: Sequence[str]
    command: str
    is_quick: bool
    """With little data and one short round: shows that everything works, and nothing else."""
    minutes: float
    only: str = ""
    """The one experiment to run; empty for all."""
    summary: Summary = field(init=False)

    def run(self) -> bool:
        """Returns whether every step passed."""
        started = time.monotonic()
        self.summary = Summary(self.command, only=self.only)
        actions: dict[str, Callable[[], None]] = {} if self.only else {"memory": self._measure_memory}
        for number in range(1, 2 if self.is_quick else ROUNDS + 1):
            for step in self._steps():
                if self.only in ("", step.experiment):
                    actions[f"{step.experiment}, {step.name}, round {number}"] = partial(self._take, step)
        for name, action in actions.items():
            began = time.monotonic()
            try:
                with _time_limit(min(STEP_SECONDS_MAX, started + 60 * self.minutes - began)):
                    action()
            except Exception as error:  # noqa: BLE001 (whatever ends one step, the others are still worth running)
                self.summary.failures.append(f"{name}: {error}")
                log(f"FAILED {name}: {error}")
            self.summary.seconds = round(time.monotonic() - started)
            log(f"{name} took {time.monotonic() - began:.0f} s; {self.summary.seconds} s so far")
            (self.folder / SUMMARY_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(self.summary)))
        return not self.summary.failures

    def _measure_memory(self) -> None:
        self.summary.memory_keys = self._size(200_000)
        self.summary.bytes_per_key = bytes_per_key(self.summary.memory_keys, self.program)

    def _take(self, step: Step) -> None:
        """A workload with much data gets new servers, so that the previous one's data does not affect it."""
        for runs in [step.runs] if step.is_brief else [[each] for each in step.runs]:
            with step.start() as started:
                wait = None if self.is_quick else partial(wait_until_quiet, started, 0.1 if step.is_brief else 1)
                for workload, loads in runs:
                    run = Run(started.routed(is_cluster=step.is_cluster), workload, self.command)
                    self._record(step, run.measure(loads, step.kill_at, before=wait))
                    if step.overload:
                        self._record(step, run.measure([step.overload], before=wait), allows_unanswered=True)

    def _record(self, step: Step, found: list[Result], *, allows_unanswered: bool = False) -> None:
        rounds = self.folder / step.experiment / ROUNDS_FOLDER
        rounds.mkdir(parents=True, exist_ok=True)
        results.append(rounds, found)
        results.write(rounds.parent, results.medians(results.read(rounds)))
        print(results_table(found), flush=True)
        judged = [result for result in found if not (allows_unanswered and result.unanswered)]
        self.summary.failures += [f"{step.experiment}, {line}" for line in problems(judged)]

    def _size(self, full: int) -> int:
        return full // 20 if self.is_quick else full

    def _loads(self, seconds: float, *clients: int, warmup: float = 0.5, prepared: int = 30_000) -> list[Load]:
        if self.is_quick:
            seconds, warmup = seconds / 8, warmup / 4
        return [Load(count, seconds=seconds, warmup=warmup, prepared=self._size(prepared)) for count in clients]

    def _start(self, name: str, nodes: int, shards: int, **settings: object) -> Start:
        return partial(start_makoredis, name, topology_of(nodes, shards, **settings), self.program)

    def _steps(self) -> Iterator[Step]:
        tpcc = Tpcc(warehouses=3, scale=0.005 if self.is_quick else 0.1)
        starts: dict[str, Start] = {REDIS: start_redis}
        starts |= {name: self._start(name, *layout) for name, layout in LAYOUTS.items()}
        for name, start in starts.items():
            yield Step("tpcc", name, start, [(tpcc, self._loads(3, 10, 50, 200))])
        yield from self._geo_steps(tpcc, (GEO_ROUND_TRIP_MS, 0))
        keys, plain = self._size(100_000), self._loads(2.5, 50, prepared=100_000)
        pipelined = [replace(load, in_flight=16) for load in plain]
        lone = [replace(load, clients=1) for load in plain]
        for name, start in starts.items():
            runs: list[tuple[Workload, list[Load]]] = [(Transfer(keys), plain), (Script(keys), plain)]
            yield Step("applications", name, start, [*runs, (App(keys), plain + lone + pipelined)], is_cluster=False)
        yield from self._disk_steps()
        [failover] = self._loads(8, 50)
        failover = replace(failover, seconds=max(failover.seconds, 4))
        kill_at = failover.seconds / 4
        yield Step("failover", "three shards", starts["three shards"], [(tpcc, [failover])], kill_at=kill_at)
        loads = self._loads(2, 200)
        micros = [Micro(self._size(10_000), share) for share in (0.0, 0.05, 0.25, 1.0)]
        yield Step("micro", "three shards", self._start("three nodes", 3, 3), [(micro, loads) for micro in micros])
        for shards in (1, 6):
            yield Step("micro", f"shards: {shards}", self._start("three nodes", 3, shards), [(micros[1], loads)])
        yield from self._geo_steps(tpcc, (10,))

    def _disk_steps(self) -> Iterator[Step]:
        keys, closed = self._size(DISKS_KEYS), self._loads(0.8, 50, warmup=0.15)
        # A connection sends every 50 ms, so a read does not queue behind a write of its own connection.
        paced = [replace(load, clients=100, rate=2000.0) for load in closed]
        runs: list[tuple[Workload, list[Load]]] = [(ReadWrite(keys), paced), (ReadWrite(keys, reads=0.0), closed)]
        runs += [(App(keys), closed), (Ycsb("b", keys), closed)]
        for sync_ms in DISKS_SYNC_MS:
            starts: dict[str, Start] = {}
            for name, durability in DISKS_REDIS.items():
                starts[name] = partial(start_redis, name=name, durability=durability, sync_ms=sync_ms)
            for name, layout in LAYOUTS.items():
                starts[name] = partial(start_makoredis, name, topology_of(*layout), self.program, sync_ms=sync_ms)
            for name, start in starts.items():
                yield Step(DISKS, f"{name}, {sync_ms:g} ms", start, runs, is_cluster=False, is_brief=True)

    def _geo_steps(self, tpcc: Tpcc, round_trips_ms: Sequence[int]) -> Iterator[Step]:
        for round_trip_ms in round_trips_ms:
            for execution in GEO_CLIENTS:
                # Replies come in bursts that are up to a latency apart, so slow configurations are measured for longer.
                seconds = 4 + (round_trip_ms / 10 if execution == "synchronous" else round_trip_ms / 50)
                clients = [self._size(count) for count in GEO_CLIENTS[execution]]
                loads = self._loads(seconds, *clients, warmup=seconds / 4)
                if (round_trip_ms, execution) == (GEO_ROUND_TRIP_MS, "speculative"):
                    loads = self._loads(2, 3) + loads  # for the latency without queues
                settings = {**GEO_SETTINGS, "execution": execution, "peer_delay_ms": round_trip_ms // 2}
                start = self._start(execution, 3, 3, **settings)
                overload = replace(loads.pop(), drain_seconds=GEO_DRAIN_SECONDS)
                yield Step("geo", f"{execution}, {round_trip_ms} ms", start, [(tpcc, loads)], overload=overload)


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
