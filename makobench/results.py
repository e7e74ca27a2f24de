"""What a measurement records. A directory of results has one JSON object per line in `results.jsonl`."""

from pathlib import Path

import msgspec

from makobench.console import BenchError

FILE = "results.jsonl"
PERCENTILES = {"p50": 50, "p95": 95, "p99": 99, "p99.9": 99.9, "max": 100}


class Result(msgspec.Struct, kw_only=True):
    workload: str
    options: dict[str, int | float | str]
    server: str
    server_version: str
    shards: int
    execution: str
    round_trip_ms: int
    """Injected between nodes. Like `execution`, it is known only of servers that makobench started."""
    sync_ms: float = 0.0
    """The time that was added to each sync."""
    cluster_routing: bool
    clients: int
    in_flight: int
    rate: float
    """Offered by an open loop; 0: a closed loop."""
    processes: int
    seconds: float

    transactions_per_second: float
    transactions: dict[str, int]
    latency_ms: dict[str, float]
    median_ms: dict[str, float] = {}
    """An open loop records the median latency of each kind of transaction."""
    retries: int
    """Requests that clients sent again."""
    errors: int
    first_error: str
    unanswered: int
    """Transactions that the clients gave up waiting for."""
    consistent: bool = False
    checks: dict[str, str] = {}
    """By condition, its first violation; empty if it holds."""

    client_cpu_share: float
    """Of one core, by the busiest client process. Near 1 the client is the limit."""
    server_cpu_shares: dict[str, float]
    """Of one core, by each node that makobench started; leaders first."""
    commit_attempts: int
    commit_conflicts: int
    """Two-phase commits that those nodes began, and how many of them met a lock."""
    killed_at: float | None
    histogram: dict[int, int]
    timeline: list[float]
    """Transactions per second in each tenth of a second."""

    command: str
    commit: str
    hardware: str
    cores: int
    date: str

    @property
    def has_passed(self) -> bool:
        return self.consistent and not self.errors

    @property
    def server_cpu_us(self) -> float:
        """Per transaction, over all nodes; 0 if it is not known."""
        rate = self.transactions_per_second
        return 1e6 * sum(self.server_cpu_shares.values()) / rate if rate else 0.0


def medians(results: list[Result]) -> list[Result]:
    """Returns, for each repeated measurement, the run with the median rate, or the slower of the two in the middle.

    A failed run is returned in place of the median, so that repetition hides no failure.
    """
    repeats: dict[tuple[object, ...], list[Result]] = {}
    for each in results:
        server = each.server, each.shards, each.execution, each.round_trip_ms, each.sync_ms
        load = each.workload, *each.options.items(), each.clients, each.in_flight, each.rate
        repeats.setdefault((server, load), []).append(each)
    chosen = []
    for runs in repeats.values():
        median = sorted(runs, key=lambda each: each.transactions_per_second)[(len(runs) - 1) // 2]
        chosen.append(next((each for each in runs if not each.has_passed), median))
    return chosen


def append(folder: Path, results: list[Result]) -> None:
    with (folder / FILE).open("ab") as file:
        file.write(msgspec.json.Encoder().encode_lines(results))


def write(folder: Path, results: list[Result]) -> None:
    """Replaces the folder's results in one step."""
    unfinished = folder / f"{FILE}.new"
    unfinished.write_bytes(msgspec.json.Encoder().encode_lines(results))
    unfinished.replace(folder / FILE)


def read(folder: Path) -> list[Result]:
    path, results = folder / FILE, []
    if not path.is_file():
        raise BenchError(f"{folder} has no {FILE}; `makobench run --out {folder}` writes it")
    for number, line in enumerate(path.read_bytes().splitlines(), 1):
        try:
            if line.strip():
                results.append(msgspec.json.decode(line, type=Result))
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise BenchError(f"{path}, line {number}: {error}") from None
    if not results:
        raise BenchError(f"{path} is empty")
    return results
