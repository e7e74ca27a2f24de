"""Turns the results of `makobench suite` into the texts that the templates name, and draws their plots.

A measurement that is missing or failed its check shows as a dash.
"""

from collections.abc import Callable, Iterable
from itertools import groupby
from pathlib import Path
from statistics import geometric_mean, mean

import msgspec

from makobench import costs, features, followers, many_keys, plots, results, soak, suite
from makobench.driver import TIMELINE_SECONDS
from makobench.report import milliseconds, options_text, table
from makobench.results import Result
from makobench.servers import REPLICATED_REDIS
from makobench.suite import (
    DISKS,
    EVERYSEC,
    GEO_CLIENTS,
    GEO_DRAIN_SECONDS,
    GEO_ROUND_TRIP_MS,
    PEERS,
    REDIS,
    SERVERS,
    SUMMARY_FILE,
    Summary,
)

PICTURES = "performance"
MISSING = "–"
EXECUTIONS = ("speculative", "synchronous")
DISKS_SERVERS = (REDIS, EVERYSEC, *SERVERS[1:])
DISKS_LOADS = {"ycsb-b": "95 % reads", "app": "`app`", "rw": "`SET`"}
PAIRS = ("one node", "three replicas")
"""The README shows each of these beside its peer."""
APPLICATIONS = (("app", 1), ("app", 16), ("transfer", 1), ("script", 1))
SATURATED = 0.8
"""From this share of the CPU time that it could have, a process or a machine counts as CPU-bound."""
PAUSE_STEPS_MIN = 3
"""This many tenths of a second without a reply are a pause."""

Values = dict[str, str]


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


def paused_share(result: Result) -> float:
    lengths = (len(list(steps)) for rate, steps in groupby(result.timeline) if not rate)
    return sum(length for length in lengths if length >= PAUSE_STEPS_MIN) / max(len(result.timeline), 1)


def without_pauses(result: Result) -> Result:
    """Leaves the pauses out of the replicated Redis's rate, because they would flatter makoredis.

    Its replicas report a sync at the next WAITAOF, or else once a second. Closed loops can all wait at the same time,
    which an application's clients seldom do.
    """
    active = 1 - paused_share(result)
    if result.server != REPLICATED_REDIS or not active:
        return result
    rate = result.transactions_per_second / active
    shares = {node: share / active for node, share in result.server_cpu_shares.items()}
    return msgspec.structs.replace(result, transactions_per_second=rate, server_cpu_shares=shares)


def span(ratios: Iterable[str]) -> str:
    """Returns the range of ratios exactly as a table prints them. A range with a gap could mislead, so it is a dash."""
    printed = list(ratios)
    if MISSING in printed:
        return MISSING
    return " to ".join(dict.fromkeys((min(printed, key=float), max(printed, key=float))))


def mean_speed(found: features.Costs) -> str:
    """Returns the geometric mean of the work that makoredis does per CPU second, as a share of Redis's."""
    speeds = [other / own for own, other in found.values() if other]
    return f"{geometric_mean(speeds):.2f}" if speeds else MISSING


class Figures:
    """The results of one run."""

    def __init__(self, folder: Path, docs: Path) -> None:
        self.docs = docs
        self.summary = msgspec.json.decode((folder / SUMMARY_FILE).read_bytes(), type=Summary)
        self.rounds = {
            path.parents[1].name: [without_pauses(each) for each in results.read(path.parent)]
            for path in folder.glob(f"*/{suite.ROUNDS_FOLDER}/{results.FILE}")
        }
        self.measured = {name: results.medians(found) for name, found in self.rounds.items()}
        self.passed = {name: select(found, has_passed=True) for name, found in self.measured.items()}

    def of(self, experiment: str) -> Values:
        """Returns the texts of one experiment, and replaces its plots, whose names begin with the experiment's."""
        (self.docs / PICTURES).mkdir(parents=True, exist_ok=True)
        for stale in (self.docs / PICTURES).glob(f"{experiment}*.png"):
            stale.unlink()
        return {
            DISKS: lambda: self._disks() | self._readme(),
            suite.MANY: self._many,
            "memory": self._memory,
            "simulated": self._simulated,
            "features": self._features,
            "overload": self._overload,
            "soak": self._soak,
            "applications": self._applications,
            "tpcc": self._tpcc,
            "failover": self._failover,
            "followers": self._followers,
            "compiler": self._compiler,
            "geo": self._geo,
            "micro": self._micro,
        }[experiment]()

    def _picture(self, name: str, text: str, draw: Callable[[Path], object]) -> str:
        draw(self.docs / PICTURES / f"{name}.png")
        return f"![{text}]({PICTURES}/{name}.png)"

    def _throughput(self, found: list[Result], axis: str, name: str, text: str) -> str:
        if not plots.has_curve(found, axis):
            return MISSING
        return self._picture(name, text, lambda path: plots.plot_throughput(found, axis, path))

    def _on_disk(self, server: str, sync_ms: float, **wanted: object) -> Result | None:
        return best(self.passed.get(DISKS, []), server=server, sync_ms=sync_ms, **wanted)

    def _closed(self, server: str, sync_ms: float, workload: str) -> Result | None:
        return self._on_disk(server, sync_ms, workload=workload, clients=50)

    def _ratio(self, server: str, other: str, sync_ms: float, workload: str) -> str:
        return ratio(self._closed(server, sync_ms, workload), self._closed(other, sync_ms, workload))

    def _paced_ms(self, server: str, sync_ms: float, kind: str) -> str:
        found = self._on_disk(server, sync_ms, clients=100)
        return milliseconds(found.median_ms.get(kind, 0) if found else 0)

    def _lone_ms(self, server: str, sync_ms: float, reads: float) -> str:
        found = select(self.passed.get(DISKS, []), server=server, sync_ms=sync_ms, clients=1)
        found = [each for each in found if each.options["reads"] == reads]
        return shown(found, lambda each: milliseconds(each.latency_ms["p50"]))

    def _disks(self) -> Values:
        tables, costs, lone = [], [], []
        for sync_ms in suite.DISKS_SYNC_MS:
            rows = []
            for server in DISKS_SERVERS:
                peer = PEERS.get(server, REDIS if server == EVERYSEC else server)
                rates = [_rate(*(self._closed(each, sync_ms, load) for each in (server, peer))) for load in DISKS_LOADS]
                rows.append([server, *rates, *(self._paced_ms(server, sync_ms, kind) for kind in ("read", "write"))])
            disk = f"simulated {sync_ms:g} ms volume" if sync_ms else "local disk"
            tables.append(table((disk, "95 % reads", "app", "SET", "GET, ms", "SET, ms"), rows))
        for server in SERVERS:
            costs.append([server, *(_costs(self._closed(server, 0.0, load)) for load in DISKS_LOADS)])
            lone.append([server, *(self._lone_ms(server, ms, reads) for ms in suite.DISKS_SYNC_MS for reads in (1, 0))])
        closed = select(self.rounds.get(DISKS, []), clients=50, has_passed=True)
        rates: dict[object, list[float]] = {}
        for each in closed:
            rates.setdefault((each.server, each.sync_ms, each.workload), []).append(each.transactions_per_second)
        spread = max((max(found) / max(min(found), 1) - 1 for found in rates.values()), default=0)
        pauses = [paused_share(each) for each in select(closed, server=REPLICATED_REDIS)]
        return {
            "disks_tables": "\n\n".join(tables),
            "disks_keys": shown(closed, lambda each: f"{each.options['keys']:,}"),
            "disks_seconds": shown(closed, lambda each: f"{each.seconds:g}"),
            "disks_spread": f"{spread:.0%}" if closed else MISSING,
            "disks_client": f"{max(each.client_cpu_share for each in closed):.0%}" if closed else MISSING,
            "disks_pauses": f"{mean(pauses):.0%}" if pauses else MISSING,
            "cpu_table": table(("", "95 % reads", "app", "SET"), costs),
            "lone_table": table(("", "GET", "SET", "GET, 2 ms volume", "SET, 2 ms volume"), lone),
            "version": shown(select(closed, server="one node"), lambda each: each.server_version),
            "redis_version": shown(select(closed, server=REDIS), lambda each: each.server_version),
            "processor": shown(closed, lambda each: each.hardware.partition(", ")[0].replace("(R)", "")),
        }

    def _readme(self) -> Values:
        """The sentences take their ratios from the same function as the table."""

        def both(text: Callable[..., str], *before: str, last: str) -> str:
            return " / ".join(text(*before, sync_ms, last) for sync_ms in suite.DISKS_SYNC_MS)

        def thousands(server: str, sync_ms: float, load: str) -> str:
            found = self._closed(server, sync_ms, load)
            return f"{found.transactions_per_second / 1000:.1f}" if found else MISSING

        def ratios(server: str, other: str, *disks: float) -> str:
            return span(self._ratio(server, other, sync_ms, load) for sync_ms in disks for load in DISKS_LOADS)

        rows = []
        for load, title in (DISKS_LOADS | {"app": "ten kinds of command"}).items():
            rows.append([f"{title}, thousands a second"])
            for server in PAIRS:
                rows[-1] += [both(thousands, each, last=load) for each in (PEERS[server], server)]
                rows[-1].append(both(self._ratio, server, PEERS[server], last=load))
        for kind, title in (("read", "median `GET` beside writers, ms"), ("write", "median `SET`, ms")):
            rows.append([title])
            for server in PAIRS:
                rows[-1] += [*(both(self._paced_ms, each, last=kind) for each in (PEERS[server], server)), ""]
        local, volume = suite.DISKS_SYNC_MS
        return {
            "speed_rows": "\n".join(f"| {' | '.join(row)} |" for row in rows),
            "node_local": ratios("one node", REDIS, local),
            "node_volume": ratios("one node", REDIS, volume),
            "replicas_local": ratios("three replicas", REPLICATED_REDIS, local),
            "replicas_volume": ratios("three replicas", REPLICATED_REDIS, volume),
            "shards_ratio": ratios("three shards", "three replicas", local, volume),
        }

    def _memory(self) -> Values:
        sizes = self.summary.bytes_per_key
        packed = self.summary.bytes_per_collection
        rows = [[name, *(f"{size:,.0f}" for size in pair)] for name, pair in packed.items()]
        return {
            "memory_keys": str(self.summary.memory_keys),
            "memory_count": f"{self.summary.memory_keys:,}",
            "memory_table": costs.memory_table(sizes) if sizes else MISSING,
            "memory_density": span(f"{other / max(own, 1):.1f}" for own, other, *_ in sizes.values())
            if sizes
            else MISSING,
            "packed_table": table(("collection", "makoredis", REDIS), rows) if rows else MISSING,
        }

    def _features(self) -> Values:
        found = self.summary.features
        return {"features_table": features.report(found) if found else MISSING, "features_speed": mean_speed(found)}

    def _many(self) -> Values:
        found, count = self.summary.many, self.summary.many_keys
        return {
            "many_keys": str(count),
            "many_count": f"{count:,}",
            "many_table": many_keys.report(found) if found else MISSING,
            "many_speed": mean_speed(found),
        }

    def _simulated(self) -> Values:
        found = self.summary.simulated
        sizes = sorted({nodes for cells in found.values() for nodes in cells})
        rows = [[load, *("{:.1f} · {:.0f}".format(*cells[nodes]) for nodes in sizes)] for load, cells in found.items()]
        head = ("load", *("one shard" if nodes == 1 else f"{nodes} nodes" for nodes in sizes))
        tpcc = {nodes: f"{1000 * rate:,.0f}" for nodes, (rate, _) in found.get("tpcc", {}).items()}
        return {
            "simulated_loads": ",".join(suite.SIMULATED_LOADS),
            "simulated_table": table(head, rows) if rows else MISSING,
            "simulated_first": tpcc.get(1, MISSING),
            "simulated_last": tpcc[sizes[-1]] if tpcc else MISSING,
            "simulated_nodes": str(sizes[-1]) if sizes else MISSING,
        }

    def _overload(self) -> Values:
        curves: dict[str, list[Result]] = {}
        for each in select(self.rounds.get("overload", []), has_passed=True):
            curves.setdefault(f"{each.server}, {each.workload}", []).append(each)
        if not curves:
            return {"overload_table": MISSING, "overload_plot": MISSING}
        rising = {label: found[:-1] for label, found in curves.items()}
        head = ("clients", *(f"{each.clients:,}" for each in next(iter(rising.values()))), "afterwards")
        rows = [
            [label, *(f"{_rate(each, each)} · {milliseconds(each.latency_ms['p99'])}" for each in found)]
            for label, found in curves.items()
        ]
        text = "Throughput over the number of clients"
        return {
            "overload_table": table(head, rows),
            "overload_plot": self._picture("overload", text, lambda path: plots.plot_overload(rising, path)),
        }

    def _soak(self) -> Values:
        curves, seconds = self.summary.soak_curves, self.summary.soak_round_seconds
        if not curves:
            return dict.fromkeys(("soak_seconds", "soak_rate", "soak_verdict", "soak_plot"), MISSING)
        rising = "; ".join(
            f"{name} of {node}"
            for name, nodes in curves.items()
            for node, values in nodes.items()
            if soak.keeps_rising(values, *soak.TOLERANCES[name])
        )
        text = "Memory, disk, descriptors and p99 during the soak"
        return {
            "soak_seconds": f"{seconds * len(curves[soak.P99]['clients']):.0f}",
            "soak_rate": f"{suite.SOAK_RATE:,.0f}",
            "soak_verdict": f"**These figures kept rising:** {rising}." if rising else "No figure kept rising.",
            "soak_plot": self._picture("soak", text, lambda path: plots.plot_soak(curves, seconds, path)),
        }

    def _applications(self) -> Values:
        found, rows = self.passed.get("applications", []), []
        for server in SERVERS:
            rows.append([server])
            for workload, depth in APPLICATIONS:
                pair = (server, PEERS.get(server, server))
                rows[-1].append(_cell(*(best(found, server=each, workload=workload, in_flight=depth) for each in pair)))
        head = (name if depth == 1 else f"{name}, {depth} in flight" for name, depth in APPLICATIONS)
        return {
            "app_keys": shown(found, lambda each: f"{each.options['keys']:,}"),
            "app_client": f"{max(each.client_cpu_share for each in found):.0%}" if found else MISSING,
            "app_table": table(("", *head), rows),
        }

    def _tpcc(self) -> Values:
        found, rows, picture = self.passed.get("tpcc", []), [], MISSING
        for server in SERVERS:
            peak, peer = (best(found, server=each) for each in (server, PEERS.get(server, server)))
            used = [f"{peak.server_cpu_us:,.0f}", f"{peak.client_cpu_share:.0%}"] if peak else [MISSING] * 2
            clients, _, *latencies = figures(peak)
            rows.append([server, clients, _rate(peak, peer), *latencies, *used])
        if found:
            peaks = plots.peaks(found)
            picture = self._picture("tpcc", "TPC-C latency percentiles", lambda path: plots.plot_latency(peaks, path))
        return {
            "tpcc_options": shown(found, options_text),
            "tpcc_table": table(("", "clients", "txn/s", "p50 ms", "p99 ms", "CPU µs", "client"), rows),
            "tpcc_plot": picture,
        }

    def _failover(self) -> Values:
        found = self.passed.get("failover", [])
        if not found:
            return {"failover_clients": MISSING, "failover": "", "failover_plot": MISSING}
        [result], seconds = found, recovery_seconds(found[0])
        plot = self._picture("failover", "Throughput during a failover", lambda path: plots.plot_failover(found, path))
        back = "did not return to half" if seconds is None else f"was back above half after {seconds:.1f} s"
        return {
            "failover_clients": str(result.clients),
            "failover": f"Throughput {back}, and the slowest transaction took {result.latency_ms['max'] / 1000:.1f} s. "
            f"Clients retried {result.retries:,} requests, and no acknowledged transaction was lost.",
            "failover_plot": plot,
        }

    def _followers(self) -> Values:
        found = self.summary.lags_ms
        rows = [[name, *(f"{middle:.1f}, {high:.1f}" for middle, high in lags)] for name, lags in found.items()]
        return {
            "followers_writes": str(followers.WRITES),
            "followers_table": table(("", *followers.KINDS), rows) if rows else MISSING,
        }

    def _compiler(self) -> Values:
        found = self.passed.get("compiler", [])
        return {"compiler_ratio": ratio(best(found, server="compiled"), best(found, server="sources"), 1)}

    def _geo(self) -> Values:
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
            "geo_plot": self._throughput(found, "round_trip_ms", "geo", "TPC-C throughput over the round trip"),
            "geo_ratio": ratio(speculative, synchronous, 1),
            "geo_limit": limit,
            "geo_overloads": overloads,
            "geo_kept": ratio(speculative, best(found, round_trip_ms=0, execution="speculative")),
            "geo_few": shown(few, lambda each: each.clients),
            "geo_latency": shown(few, lambda each: milliseconds(each.latency_ms["p50"])),
        }

    def _micro(self) -> Values:
        found = self.passed.get("micro", [])
        return {
            "micro_keys": shown(found, lambda each: each.options["keys"]),
            "micro_clients": shown(found, lambda each: each.clients),
            "micro_plot": self._throughput(found, "cross_shard", "micro", "Throughput over the share across shards"),
        }


def _costs(result: Result | None) -> str:
    """Returns the CPU time per request of the leader, or the busiest of several, and that of all nodes."""
    if result is None or not result.transactions_per_second or not result.server_cpu_shares:
        return MISSING
    shares = list(result.server_cpu_shares.values())
    leader = max(shares) if result.shards > 1 else shares[0]
    return f"{1e6 * leader / result.transactions_per_second:,.0f} · {result.server_cpu_us:,.0f}"


def _cell(result: Result | None, baseline: Result | None) -> str:
    return MISSING if result is None else f"{_rate(result, baseline)} · {result.server_cpu_us:,.0f} µs"


def _rate(result: Result | None, baseline: Result | None) -> str:
    if result is None:
        return MISSING
    rate = f"{result.transactions_per_second:,.0f}"
    share = [] if result is baseline else [ratio(result, baseline)]
    return " · ".join([rate, *share])
