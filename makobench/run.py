"""One run: load a workload's data, measure it under one or more loads, and check what the server holds afterwards."""

import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from itertools import count

from makobench import machine
from makobench.console import Progress, log
from makobench.database import Database
from makobench.driver import TIMELINE_SECONDS, Load, Tally, drive
from makobench.histogram import percentile_ms
from makobench.results import PERCENTILES, Result
from makobench.servers import Deployment, require_running
from makobench.workloads.base import Checks, Outcomes, Workload
from makobench.workloads.key_value import Micro


class Run:
    """A workload on a deployment that has no keys of an earlier run. Its methods raise BenchError."""

    def __init__(self, deployment: Deployment, workload: Workload, command: str) -> None:
        """Loads the data. `command` is the command line, for the record."""
        self.deployment = deployment
        self.workload = fitted(workload, deployment)
        self.command = command
        self.outcomes = Outcomes()
        self.rounds = count()
        self._log("loading")
        _database(deployment).write("loading", self.workload.rows())
        for address in {*deployment.target.addresses, *deployment.target.leaders()}:
            with deployment.target.client(address) as client:
                for source in self.workload.scripts:
                    client.script_load(source)

    def measure(
        self,
        loads: Sequence[Load],
        kill_at: float | None = None,
        during: Callable[[], None] | None = None,
        before: Callable[[], None] | None = None,
    ) -> list[Result]:
        """One check at the end counts for all loads. A load that the server does not finish is the last.

        Args:
            kill_at: seconds after the warm-up at which a leader is killed.
            during: called when the warm-up ends.
            before: called before each load.
        """
        results = []
        for load in loads:
            if before is not None:
                before()
            self._log(f"{load.clients} clients for {load.seconds:g} s")
            result, tally = _measure(self, load, kill_at, during)
            self.outcomes.acknowledged += tally.acknowledged
            self.outcomes.in_doubt += tally.in_doubt
            results.append(result)
            if result.unanswered:
                left = f"{result.unanswered} were still under way {load.drain_seconds:g} s after the end"
                checks = {"all transactions finish, so that the data can be checked": left}
                break
        else:
            checks = self._check()
        for result in results:
            result.checks, result.consistent = checks, not any(checks.values())
        return results

    def _check(self) -> Checks:
        self._log("checking")
        try:
            return self.workload.check(_database(self.deployment), self.outcomes)
        except ValueError as error:
            return {"the rows are well-formed": str(error)}

    def _log(self, step: str) -> None:
        log(f"{self.workload.name} on {self.deployment.name}: {step}")


def fitted(workload: Workload, deployment: Deployment) -> Workload:
    """The workload with the options filled in that depend on the server."""
    if isinstance(workload, Micro) and not workload.partitions:
        return replace(workload, partitions=deployment.shards)
    return workload


def _database(deployment: Deployment) -> Database:
    """Nodes that makobench started are reached directly, which spares them the forwarding."""
    return Database(deployment.routed(is_cluster=deployment.target.is_cluster or bool(deployment.nodes)).target)


@dataclass
class _Usage:
    """Counters that only grow, at one moment."""

    at: float
    cpu_seconds: dict[int, float]
    """By process."""
    commits: dict[str, dict[str, int]]
    """By node, its `INFO mako`."""

    def cpu_share(self, earlier: "_Usage", pid: int) -> float:
        return round((self.cpu_seconds[pid] - earlier.cpu_seconds[pid]) / (self.at - earlier.at), 4)

    def growth(self, earlier: "_Usage", name: str) -> int:
        return sum(info.get(name, 0) - earlier.commits[node].get(name, 0) for node, info in self.commits.items())


def _usage(deployment: Deployment, client_pids: list[int]) -> _Usage:
    nodes = [*deployment.nodes, *deployment.spares]
    require_running(nodes)
    pids = [*client_pids, *(node.process.pid for node in nodes)]
    usage = _Usage(time.monotonic(), {pid: machine.cpu_seconds(pid) for pid in pids}, {})
    for node in nodes if deployment.shards > 1 else ():
        with deployment.target.client(node.address) as client:
            usage.commits[node.name] = client.info("mako")
    return usage


def _sleep_until(starts_at: float, seconds: float, load: Load) -> None:
    progress = Progress("running")
    while (elapsed := time.monotonic() - starts_at) < seconds:
        progress.show(f"{elapsed:.0f} of {load.seconds:g} s" if elapsed >= 0 else "warming up")
        time.sleep(min(seconds - elapsed, 0.5))


def _measure(run: Run, load: Load, kill_at: float | None, during: Callable[[], None] | None) -> tuple[Result, Tally]:
    deployment, workload = run.deployment, run.workload
    killed_at, version = None, _version(deployment)
    with drive(deployment.target, workload, load, next(run.rounds)) as workers:
        _sleep_until(workers.starts_at, 0, load)
        before = _usage(deployment, workers.pids)
        if during is not None:
            during()
        if kill_at is not None:
            _sleep_until(workers.starts_at, kill_at, load)
            log(f"  killed {deployment.kill_leader().name}")
            killed_at = round(time.monotonic() - workers.starts_at, 3)
        _sleep_until(workers.starts_at, load.seconds, load)
        after = _usage(deployment, workers.pids)
        tally = workers.tally()
    require_running(deployment.nodes)
    steps = range(max(1, round(load.seconds / TIMELINE_SECONDS)))
    result = Result(
        workload=workload.name,
        options=asdict(workload),
        server=deployment.name,
        server_version=version,
        shards=deployment.shards,
        execution=deployment.execution,
        round_trip_ms=deployment.round_trip_ms,
        sync_ms=deployment.sync_ms,
        cluster_routing=deployment.target.is_cluster,
        clients=load.clients,
        in_flight=load.in_flight,
        rate=load.rate,
        processes=len(workers.pids),
        seconds=load.seconds,
        transactions_per_second=round(tally.finished.total() / load.seconds, 1),
        transactions=dict(tally.finished),
        latency_ms={name: percentile_ms(tally.histogram, percent) for name, percent in PERCENTILES.items()},
        median_ms=_medians_by_kind(tally),
        retries=tally.retries,
        errors=tally.errors.total(),
        first_error=next(iter(tally.errors), ""),
        unanswered=tally.unanswered,
        client_cpu_share=max(after.cpu_share(before, pid) for pid in workers.pids),
        server_cpu_shares={node.name: after.cpu_share(before, node.process.pid) for node in deployment.nodes},
        commit_attempts=after.growth(before, "coordinated_attempts"),
        commit_conflicts=after.growth(before, "coordinated_conflicts"),
        killed_at=killed_at,
        histogram=dict(sorted(tally.histogram.items())),
        timeline=[round(tally.timeline[step] / TIMELINE_SECONDS) for step in steps],
        command=run.command,
        commit=machine.commit(),
        hardware=machine.hardware(),
        cores=machine.cores(),
        date=datetime.now(UTC).isoformat(timespec="seconds"),
    )
    return result, tally


def _medians_by_kind(tally: Tally) -> dict[str, float]:
    histograms: dict[str, dict[int, int]] = {}
    for (kind, bucket), number in sorted(tally.kind_histogram.items()):
        histograms.setdefault(kind, {})[bucket] = number
    return {kind: percentile_ms(histogram, 50) for kind, histogram in histograms.items()}


def _version(deployment: Deployment) -> str:
    with deployment.target.client() as client:
        info = client.info("server")
    if "makoredis_version" in info:
        return f"makoredis {info['makoredis_version']}"
    return f"redis-server {info.get('redis_version', 'unknown')}"
