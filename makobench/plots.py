"""Pictures of results. This is the only module that needs matplotlib, which is in the extra `plots`."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from matplotlib import colormaps, rc_context, ticker
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.rcsetup import cycler

from makobench.driver import TIMELINE_SECONDS
from makobench.histogram import percentile_ms
from makobench.report import labels
from makobench.results import Result

AXES = {
    "clients": "clients",
    "shards": "shards",
    "round_trip_ms": "round trip between nodes, ms",
    "cross_shard": "transactions across shards, %",
}
"""What throughput is plotted over."""
_TAIL = {"0": 1, "50": 2, "90": 10, "99": 100, "99.9": 1000}
"""A percentile, and one of how many transactions is slower."""


def plot_all(results: Sequence[Result], folder: Path) -> list[Path]:
    """Draws every picture that the results of one workload have the data for."""
    name, paths = re.sub(r"\W", "-", results[0].workload), []
    for axis in AXES:
        if has_curve(results, axis):
            paths.append(plot_throughput(results, axis, folder / f"{name}-{axis.replace('_', '-')}.png"))
    paths.append(plot_latency(peaks(results), folder / f"{name}-latency.png"))
    if killed := [result for result in results if result.killed_at is not None]:
        paths.append(plot_failover(killed, folder / f"{name}-failover.png"))
    return paths


def peaks(results: Sequence[Result]) -> list[Result]:
    """Of results that differ only in their number of clients, the fastest."""
    ranked = sorted(zip(labels(results, ("clients",)), results), key=lambda pair: pair[1].transactions_per_second)
    best = dict(ranked)
    return [result for result in results if any(result is each for each in best.values())]


def _position(result: Result, axis: str) -> float:
    if axis == "cross_shard":
        return 100 * float(result.options.get(axis, 0))
    return float(getattr(result, axis))


def _curves(results: Sequence[Result], axis: str) -> dict[str, dict[float, float]]:
    """By label and position on the axis, the best throughput over the numbers of clients."""
    steady = [result for result in results if result.killed_at is None]
    curves: dict[str, dict[float, float]] = {}
    for result, label in zip(steady, labels(steady, (axis, "clients"))):
        points, position = curves.setdefault(label, {}), _position(result, axis)
        points[position] = max(points.get(position, 0), result.transactions_per_second)
    return curves


def has_curve(results: Sequence[Result], axis: str) -> bool:
    return any(len(points) > 1 for points in _curves(results, axis).values())


def plot_throughput(results: Sequence[Result], axis: str, path: Path) -> Path:
    curves = {label: points for label, points in _curves(results, axis).items() if len(points) > 1}
    with _picture(path, f"{results[0].workload}: throughput", AXES[axis], "transactions per second") as axes:
        for label, points in curves.items():
            axes.plot(*zip(*sorted(points.items())), marker="o", label=label)
        if axis == "clients":
            axes.set_xscale("log")
            axes.minorticks_off()
        positions = sorted({position for points in curves.values() for position in points})
        axes.set_xticks(positions, [f"{position:g}" for position in positions])
        axes.set_ylim(0, 1.05 * axes.get_ylim()[1])
    return path


def plot_overload(curves: dict[str, list[Result]], path: Path) -> Path:
    with _picture(path, "overload", AXES["clients"], "requests per second") as axes:
        for label, found in curves.items():
            rates = [each.transactions_per_second for each in found]
            axes.plot([each.clients for each in found], rates, marker="o", label=label)
        positions = sorted({each.clients for found in curves.values() for each in found})
        axes.set_xscale("log")
        axes.minorticks_off()
        axes.set_xticks(positions, [f"{position:,}" for position in positions])
        axes.set_ylim(0, 1.05 * axes.get_ylim()[1])
    return path


def plot_latency(results: Sequence[Result], path: Path) -> Path:
    tails = [10 ** (step / 20) for step in range(61)]
    with _picture(path, f"{results[0].workload}: latency distribution", "percentile", "latency, ms") as axes:
        for result, label in zip(results, labels(results, ("clients",))):
            latencies = [percentile_ms(result.histogram, 100 - 100 / tail) or float("nan") for tail in tails]
            axes.plot(tails, latencies, label=f"{label}, {result.clients} clients")
        axes.set_xscale("log")
        axes.set_yscale("log")
        axes.set_xticks(list(_TAIL.values()), list(_TAIL))
        axes.yaxis.set_major_locator(ticker.LogLocator(subs=(1, 2, 5)))
        axes.minorticks_off()
    return path


def plot_failover(results: Sequence[Result], path: Path) -> Path:
    title = f"{results[0].workload}: failover"
    with _picture(path, title, "seconds since the leader was killed", "transactions per second") as axes:
        for result, label in zip(results, labels(results)):
            times = [step * TIMELINE_SECONDS - (result.killed_at or 0) for step in range(len(result.timeline))]
            axes.plot(times, result.timeline, drawstyle="steps-post", label=label)
        axes.axvline(0, color="black", linestyle=":")
        axes.set_ylim(bottom=0)
    return path


def plot_soak(curves: dict[str, dict[str, list[float]]], round_seconds: float, path: Path) -> Path:
    """Draws a panel for each figure of a soak, with a line for each node."""
    with rc_context({"font.size": 9}):
        figure = Figure(figsize=(8, 4.8), layout="constrained")
        for number, (name, nodes) in enumerate(curves.items(), 1):
            axes = figure.add_subplot(2, 2, number, title=name, xlabel="minutes")
            for node, values in nodes.items():
                axes.plot([(at + 1) * round_seconds / 60 for at in range(len(values))], values, label=node)
            axes.set_ylim(0, 1.1 * axes.get_ylim()[1])
            axes.grid(alpha=0.3)
            axes.legend(frameon=False)
        figure.savefig(path, dpi=80, pil_kwargs={"optimize": True})
    return path


@contextmanager
def _picture(path: Path, title: str, across: str, up: str) -> Iterator[Axes]:
    lines = cycler(linestyle=["-", "--", ":"]) * cycler(color=[colormaps["tab10"](number) for number in range(10)])
    with rc_context({"text.parse_math": False, "axes.prop_cycle": lines, "font.size": 9}):
        figure = Figure(figsize=(6.4, 3.2))
        axes = figure.add_subplot(title=title, xlabel=across, ylabel=up)
        yield axes
        axes.yaxis.set_major_formatter(ticker.StrMethodFormatter("{x:,g}"))
        axes.grid(alpha=0.3)
        axes.legend(loc="upper left", bbox_to_anchor=(1.01, 1), frameon=False)
        figure.savefig(path, dpi=80, bbox_inches="tight", pil_kwargs={"optimize": True})
