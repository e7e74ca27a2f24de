"""Results as CSV and as Markdown tables."""

import csv
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from makobench.results import PERCENTILES, Result

CLIENT_BOUND = 0.9
"""From this share of a core on, a client process is taken to be the limit."""
_CSV_FIELDS = (
    "server server_version shards execution round_trip_ms cluster_routing clients in_flight rate processes seconds "
    "transactions_per_second retries errors consistent client_cpu_share commit_attempts commit_conflicts killed_at "
    "commit hardware command date sync_ms"
)


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Markdown that is aligned as plain text too: the first column to the left, the others to the right."""
    cells = [[escaped(str(cell)) for cell in row] for row in (head, *rows)]
    widths = [max(3, *map(len, column)) for column in zip(*cells)]
    cells.insert(1, ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])])
    lines = ([row[0].ljust(widths[0]), *map(str.rjust, row[1:], widths[1:])] for row in cells)
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def escaped(text: str) -> str:
    return re.sub(r"[\\|<\[*`]", r"\\\g<0>", " ".join(text.split()))


def milliseconds(value: float) -> str:
    if not value:  # no transaction started and finished
        return "–"
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


def options_text(result: Result) -> str:
    return " ".join(f"--{name.replace('_', '-')} {value}" for name, value in result.options.items())


def settings(result: Result) -> dict[str, str]:
    """What was measured, as a phrase for each thing that may differ between results of one workload."""
    return {
        "server": result.server,
        "shards": f"{result.shards} shard{'s' * (result.shards > 1)}",
        "execution": result.execution,
        "round_trip_ms": f"{result.round_trip_ms} ms round trip",
        "sync_ms": f"syncs +{result.sync_ms:g} ms" if result.sync_ms else "",
        "cluster_routing": "cluster routing" if result.cluster_routing else "",
        **{name: f"{name.replace('_', ' ')} {value}" for name, value in result.options.items() if name != "partitions"},
        "clients": f"{result.clients} clients",
        "in_flight": f"{result.rate:g}/s offered" if result.rate else f"{result.in_flight} in flight",
        "killed_at": "" if result.killed_at is None else "leader killed",
        "commit": result.commit,
    }


def labels(results: Sequence[Result], without: Sequence[str] = ()) -> list[str]:
    """Names each result by its server, and by the settings that differ among the results of that server."""
    described = [settings(result) for result in results]
    found = []
    for own in described:
        peers = [other for other in described if other["server"] == own["server"]]
        differing = [name for name in own if name not in without and any(own[name] != p.get(name) for p in peers)]
        found.append(", ".join(own[name] for name in ("server", *differing) if own[name]))
    return found


def results_table(results: Sequence[Result]) -> str:
    head = ("server", "clients", "txn/s", "p50 ms", "p95", "p99", "p99.9", "retries", "errors", "client CPU", "check")
    rows = [
        (
            label,
            f"{result.clients} × {result.in_flight}" if not result.rate else f"{result.clients}, {result.rate:g}/s",
            f"{result.transactions_per_second:,.0f}",
            *(milliseconds(result.latency_ms[name]) for name in ("p50", "p95", "p99", "p99.9")),
            result.retries,
            result.errors,
            f"{result.client_cpu_share:.0%}",
            "passed" if result.consistent else "FAILED",
        )
        for result, label in zip(results, labels(results, ("clients", "in_flight")))
    ]
    return table(head, rows)


def problems(results: Sequence[Result]) -> list[str]:
    """A line for each reason why a run failed."""
    lines = []
    for result in results:
        run = f"{result.workload} on {result.server}"
        lines += [f"{run}: check failed: {name}: {found}" for name, found in result.checks.items() if found]
        if result.errors:
            lines.append(f"{run}: {result.errors} transactions failed, the first with: {result.first_error}")
    return list(dict.fromkeys(lines))


def by_workload(results: Sequence[Result]) -> dict[str, list[Result]]:
    names = dict.fromkeys(result.workload for result in results)
    return {name: [result for result in results if result.workload == name] for name in names}


def write_csv(results: Sequence[Result], path: Path) -> None:
    fields = _CSV_FIELDS.split()
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow(["workload", "options", *(f"{name}_ms" for name in PERCENTILES), "server_cpu_us", *fields])
        for result in results:
            options = " ".join(f"{name}={value}" for name, value in result.options.items())
            figures = [*(result.latency_ms[name] for name in PERCENTILES), round(result.server_cpu_us, 1)]
            row = [result.workload, options, *figures, *(getattr(result, name) for name in fields)]
            # A spreadsheet would run text that looks like a formula.
            writer.writerow([f"'{cell}" if str(cell).startswith(("=", "+", "-", "@")) else cell for cell in row])


def markdown(results: Sequence[Result], pictures: dict[str, list[Path]]) -> str:
    """Args: pictures: by workload, files beside the page."""
    parts = ["# makobench results"]
    for name, group in by_workload(results).items():
        parts += [f"## {escaped(name)}", results_table(group), *map(escaped, problems(group))]
        parts += [f"![{path.stem}]({path.name})" for path in pictures.get(name, ())]
    origins = dict.fromkeys((each.command, each.server_version, each.commit, each.hardware) for each in results)
    parts += ["## Runs", table(("command", "server", "commit", "hardware"), origins)]
    return "\n\n".join(parts) + "\n"
