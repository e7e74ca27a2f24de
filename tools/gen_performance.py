"""Writes docs/performance.md and its plots from the results of `makobench suite`.

    python -m tools.gen_performance RESULTS [DOCS]

The prose is in `performance.template`. A measurement that is missing or failed its check shows as a dash, and the page
names the failure. The figures that the README repeats are printed.
The results of `makobench suite --only disks` replace that section alone.
"""

import re
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from statistics import mean, median
from string import Template

import msgspec

from makobench import plots, results, suite
from makobench.driver import TIMELINE_SECONDS
from makobench.report import escaped, milliseconds, options_text, table
from makobench.results import Result
from makobench.suite import GEO_CLIENTS, GEO_DRAIN_SECONDS, GEO_ROUND_TRIP_MS, LAYOUTS, REDIS, SUMMARY_FILE, Summary

ROOT = Path(__file__).parents[1]
TEMPLATE = Path(__file__).with_name("performance.template")
PICTURES = "performance"
MISSING = "–"
DISKS_SECTION = re.compile(r"^(## Disks\n.*?)?(?=^## More nodes)", re.MULTILINE | re.DOTALL)
EXECUTIONS = ("speculative", "synchronous")
SERVERS = (REDIS, *LAYOUTS)
APPLICATIONS = (("app", 1), ("app", 16), ("transfer", 1), ("script", 1))
SATURATED = 0.8
"""From this share of the CPU time that it could have, a process or a machine counts as CPU-bound."""


def select(found: Iterable[Result], **wanted: object) -> list[Result]:
    return [each for each in found if all(getattr(each, name) == value for name, value in wanted.items())]


def best(found: Iterable[Result], **wanted: object) -> Result | None:
    return max(select(found, **wanted), key=lambda each: each.transactions_per_second, default=None)


def ratio(mine: Result | None, other: Result | None, digits: int = 2) -> str:
    if mine is None or other is None or not other.transactions_per_second:
        return MISSING
    return f"{mine.transactions_per_second / other.transactions_per_second:.{digits}f}"


def figures(result: Result | None) -> list[str]:
    """Clients, rate, median and 99th percentile."""
    if result is None:
        return [MISSING] * 4
    latencies = (milliseconds(result.latency_ms[name]) for name in ("p50", "p99"))
    return [f"{result.clients:,}", f"{result.transactions_per_second:,.0f}", *latencies]


def shown(found: list[Result], text: Callable[[Result], object]) -> str:
    return str(text(found[0])) if found else MISSING


def bottleneck(result: Result) -> str:
    """What limits a measurement with all leaders on the first node, judged by its CPU shares and lock conflicts."""
    leader = next(iter(result.server_cpu_shares.values()))
    machine = (sum(result.server_cpu_shares.values()) + result.client_cpu_share) / result.cores
    used = f"the leaders' node uses {leader:.0%} of a core"
    if leader >= SATURATED:
        return f"is bound by CPU time ({used})"
    if machine >= SATURATED:
        return f"is bound by CPU time (nodes and client use {machine:.0%} of the machine)"
    conflicts = result.commit_conflicts / max(result.commit_attempts, 1)
    return (
        f"is bound by waiting ({used}, {conflicts:.0%} of the two-phase commits meet a lock, "
        f"and the median transaction takes {result.latency_ms['p50'] / result.round_trip_ms:.0f} round trips)"
    )


def recovery_seconds(result: Result) -> float | None:
    """From the kill until the rate, having fallen below half, is above it for half a second; None if it never is."""
    assert result.killed_at is not None
    killed, rates, width = int(result.killed_at / TIMELINE_SECONDS), result.timeline, 5
    half = mean(rates[: max(killed, 1)]) / 2
    means = {start: mean(rates[start : start + width]) for start in range(killed, len(rates) - width + 1)}
    fell = next((start for start in means if means[start] < half), None)
    if fell is None:
        return 0.0
    back = next((start for start in means if start > fell and min(means[start], rates[start]) >= half), None)
    return None if back is None else back * TIMELINE_SECONDS - result.killed_at


class Page:
    def __init__(self, folder: Path, docs: Path) -> None:
        self.docs = docs
        self.folder = folder
        self.summary = msgspec.json.decode((folder / SUMMARY_FILE).read_bytes(), type=Summary)
        self.measured = {path.parent.name: results.read(path.parent) for path in folder.glob(f"*/{results.FILE}")}
        self.passed = {name: select(found, has_passed=True) for name, found in self.measured.items()}
        self.all = [each for found in self.passed.values() for each in found]

    def write(self) -> dict[str, str]:
        """Returns what it has filled in."""
        (self.docs / PICTURES).mkdir(parents=True, exist_ok=True)
        for stale in (self.docs / PICTURES).glob("*.png"):
            stale.unlink()
        values = self._origin() | self._tpcc() | self._geo() | self._applications() | self._micro() | self._failover()
        values["memory"] = self._memory()
        values |= self._disks()
        template = Template(TEMPLATE.read_text(encoding="utf-8"))
        (self.docs / "performance.md").write_text(template.substitute(values), encoding="utf-8")
        return values

    def write_disks(self) -> str:
        """Replaces the section "Disks" of the existing page, and returns it."""
        path = self.docs / "performance.md"
        page = path.read_text(encoding="utf-8")
        old, new = DISKS_SECTION.search(page), DISKS_SECTION.search(TEMPLATE.read_text(encoding="utf-8"))
        if old is None or new is None:
            sys.exit(f'{path} and its template need the section "More nodes", which follows "Disks"')
        section = Template(new[0]).substitute(self._origin() | self._disks())
        path.write_text(page[: old.start()] + section + page[old.end() :], encoding="utf-8")
        return section

    def _disks(self) -> dict[str, str]:
        rounds = results.read(self.folder / suite.DISKS / suite.ROUNDS_FOLDER) if suite.DISKS in self.measured else []
        tables = []
        for sync_ms in suite.DISKS_SYNC_MS:
            closed, rows = select(self.passed.get(suite.DISKS, []), sync_ms=sync_ms, rate=0), []
            for server in (*suite.DISKS_REDIS, *LAYOUTS):
                rates = [
                    _rate(best(closed, server=server, workload=name), best(closed, server=REDIS, workload=name))
                    for name in ("ycsb-b", "app", "rw")
                ]
                paced = [each for each in select(rounds, server=server, sync_ms=sync_ms) if each.rate]
                rows.append([server, *rates, _median_ms(paced, "read"), _median_ms(paced, "write")])
            disk = f"simulated {sync_ms:g} ms volume" if sync_ms else "local disk"
            tables.append(table((disk, "95 % reads", "app", "SET", "GET, ms", "SET, ms"), rows))
        return {
            "disks_tables": "\n\n".join(tables),
            "disks_keys": shown(rounds, lambda each: f"{each.options['keys']:,}"),
            "disks_seconds": shown(rounds, lambda each: f"{each.seconds:g}"),
            "disks_client": f"{max(each.client_cpu_share for each in rounds):.0%}" if rounds else MISSING,
        }

    def _throughput(self, found: list[Result], axis: str, name: str, text: str) -> str:
        if not plots.has_curve(found, axis):
            return MISSING
        plots.plot_throughput(found, axis, self.docs / PICTURES / f"{name}.png")
        return f"![{text}]({PICTURES}/{name}.png)"

    def _origin(self) -> dict[str, str]:
        failures = "; ".join(escaped(failure.splitlines()[0]) for failure in self.summary.failures)
        return {
            "command": self.summary.command,
            "minutes": f"{self.summary.seconds / 60:.0f}",
            "date": shown(self.all, lambda each: each.date[:10]),
            "commit": shown(self.all, lambda each: each.commit),
            "hardware": shown(self.all, lambda each: each.hardware),
            "redis_version": shown(select(self.all, server=REDIS), lambda each: each.server_version),
            "verdict": f"**These steps failed, and their figures are missing:** {failures}."
            if failures
            else "Every run shown passed its consistency check, and no transaction ended in an error.",
        }

    def _tpcc(self) -> dict[str, str]:
        found, rows = self.passed.get("tpcc", []), []
        for server in SERVERS:
            peak = best(found, server=server)
            used = [f"{peak.server_cpu_us:,.0f}", f"{peak.client_cpu_share:.0%}"] if peak else [MISSING] * 2
            clients, rate, *latencies = figures(peak)
            rows.append([server, clients, rate, ratio(peak, best(found, server=REDIS)), *latencies, *used])
        if found:
            plots.plot_latency(plots.peaks(found), self.docs / PICTURES / "latency.png")
        return {
            "tpcc_latency_plot": f"![TPC-C latency percentiles]({PICTURES}/latency.png)" if found else MISSING,
            "tpcc_options": shown(found, options_text),
            "tpcc_table": table(("", "clients", "txn/s", "ratio", "p50 ms", "p99 ms", "CPU µs", "client"), rows),
            "tpcc_plot": self._throughput(found, "clients", "tpcc", "TPC-C throughput over the number of clients"),
            "tpcc_ratios": ", ".join(f"{row[3]} on {row[0]}" for row in rows[1:]),
        }

    def _geo(self) -> dict[str, str]:
        found = self.passed.get("geo", [])
        far = select(found, round_trip_ms=GEO_ROUND_TRIP_MS)
        speculative, synchronous = (best(far, execution=execution) for execution in EXECUTIONS)
        rows = [
            [f"{delay} ms, {execution}", *figures(best(found, round_trip_ms=delay, execution=execution))]
            for delay in sorted({each.round_trip_ms for each in found})
            for execution in EXECUTIONS
        ]
        few = sorted(select(far, execution="speculative"), key=lambda each: each.clients)
        limit = ""
        overloads = "".join(
            f"\nAt {each.round_trip_ms} ms, {each.execution} execution did not keep up with {each.clients} clients: "
            f"{each.unanswered} were still waiting {GEO_DRAIN_SECONDS} s after the end, so that run is left out."
            for each in self.measured.get("geo", [])
            if each.unanswered
        )
        if speculative and synchronous:
            limit = f"What limits the ratio: speculative execution {bottleneck(speculative)}, "
            limit += f"and synchronous execution {bottleneck(synchronous)}."
            if synchronous.clients == max(GEO_CLIENTS["synchronous"]):
                limit += " The latter was fastest with the most clients tried, so more might lower the ratio."
        return {
            "geo_clients": "; ".join(f"{name}: {', '.join(map(str, counts))}" for name, counts in GEO_CLIENTS.items()),
            "geo_table": table(("round trip, execution", "clients", "txn/s", "p50 ms", "p99 ms"), rows),
            "geo_plot": self._throughput(found, "round_trip_ms", "delay", "TPC-C throughput over the round trip"),
            "geo_clients_plot": self._throughput(far, "clients", "delay-clients", "The same over clients, at 50 ms"),
            "geo_ratio": ratio(speculative, synchronous, 1),
            "geo_limit": limit,
            "geo_overloads": overloads,
            "geo_kept": ratio(speculative, best(found, round_trip_ms=0, execution="speculative")),
            "geo_few": shown(few, lambda each: each.clients),
            "geo_latency": shown(few, lambda each: milliseconds(each.latency_ms["p50"])),
        }

    def _applications(self) -> dict[str, str]:
        found, rows = self.passed.get("applications", []), []
        for workload, depth in APPLICATIONS:
            peaks = [best(found, server=server, workload=workload, in_flight=depth) for server in SERVERS]
            name = workload if depth == 1 else f"{workload}, {depth} in flight"
            rows.append([name, *(_cell(peak, peaks[0]) for peak in peaks)])
        lone = [best(found, server=server, workload="app", clients=1) for server in SERVERS]
        rows.append(["app, one client", *(_cell(each, lone[0]) for each in lone)])
        app = {server: best(found, server=server, workload="app", in_flight=1) for server in SERVERS}
        return {
            "app_keys": shown(found, lambda each: f"{each.options['keys']:,}"),
            "app_client": f"{max(each.client_cpu_share for each in found):.0%}" if found else MISSING,
            "app_table": table(("", *SERVERS), rows),
            "app_ratios": ", ".join(f"{ratio(app[server], app[REDIS])} on {server}" for server in LAYOUTS),
        }

    def _micro(self) -> dict[str, str]:
        found = self.passed.get("micro", [])
        return {
            "micro_keys": shown(found, lambda each: each.options["keys"]),
            "micro_clients": shown(found, lambda each: each.clients),
            "cross_shard_plot": self._throughput(
                select(found, shards=3), "cross_shard", "cross-shard", "Throughput over the share across shards"
            ),
            "shards_plot": self._throughput(found, "shards", "shards", "Throughput over the number of shards"),
        }

    def _failover(self) -> dict[str, str]:
        found = self.passed.get("failover", [])
        if not found:
            return {"failover_clients": MISSING, "failover": "", "failover_plot": MISSING}
        [result], seconds = found, recovery_seconds(found[0])
        plots.plot_failover(found, self.docs / PICTURES / "failover.png")
        back = "did not return to half" if seconds is None else f"was back above half after {seconds:.1f} s"
        return {
            "failover_clients": str(result.clients),
            "failover": f"Throughput {back}, and the slowest transaction took {result.latency_ms['max'] / 1000:.1f} s. "
            f"Clients retried {result.retries:,} requests, and no acknowledged transaction was lost.",
            "failover_plot": f"![Throughput during a failover]({PICTURES}/failover.png)",
        }

    def _memory(self) -> str:
        if not self.summary.bytes_per_key:
            return MISSING
        mine, theirs = self.summary.bytes_per_key["makoredis"], self.summary.bytes_per_key[REDIS]
        return (
            f"A key of 16 bytes with a value of 3 takes {mine:.0f} bytes of resident memory, {mine / theirs:.1f} times "
            f"redis-server's {theirs:.0f} (`makobench compare --memory --keys {self.summary.memory_keys}`)."
        )


def _median_ms(rounds: list[Result], kind: str) -> str:
    """All rounds of an open loop have the same rate, so the median is taken of their latencies."""
    if not rounds or not all(each.has_passed and kind in each.median_ms for each in rounds):
        return MISSING
    return milliseconds(median(each.median_ms[kind] for each in rounds))


def _cell(result: Result | None, baseline: Result | None) -> str:
    return MISSING if result is None else f"{_rate(result, baseline)} · {result.server_cpu_us:,.0f} µs"


def _rate(result: Result | None, baseline: Result | None) -> str:
    if result is None:
        return MISSING
    rate = f"{result.transactions_per_second:,.0f}"
    share = [] if result is baseline else [ratio(result, baseline)]
    return " · ".join([rate, *share])


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    page = Page(Path(sys.argv[1]), Path(sys.argv[2]) if sys.argv[2:] else ROOT / "docs")
    if page.summary.only:
        print(page.write_disks())
    else:
        values = page.write()
        print(
            f"Wrote {page.docs / 'performance.md'}. For the README, as shares of redis-server's rate:\n"
            f"TPC-C: {values['tpcc_ratios']}\napp: {values['app_ratios']}\n"
            f"At 50 ms: {values['geo_ratio']} times synchronous execution, {values['geo_kept']} of the rate at 0 ms\n"
            f"{values['memory']}"
        )
    if page.summary.failures:
        sys.exit("Failed steps:\n" + "\n".join(page.summary.failures))


if __name__ == "__main__":
    main()
