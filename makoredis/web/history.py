"""Merges the samples and events of all nodes into the console's charts and its list of events."""

from collections import Counter
from collections.abc import Collection, Mapping
from math import inf
from typing import Any

from makoredis.base.latencies import no_latencies, percentile
from makoredis.health.events import REACHABLE, UNREACHABLE
from makoredis.health.reports import EVENTS_MAX, HISTORY_SECONDS, SAMPLE_SECONDS, Event, Report, Sample

SAME_EVENT_SECONDS = 10.0
"""Equal texts of different nodes within this time are one event."""
SHOWN_EVENTS_MAX = 20
"""Per kind."""


class History:
    """What one node has reported, across its restarts."""

    def __init__(self) -> None:
        self.samples: dict[int, Sample] = {}
        self.events: set[Event] = set()
        self.latest = 0
        """The time of the sample that the node took last."""

    def add(self, report: Report) -> None:
        self.samples.update((sample.at, sample) for sample in report.samples)
        self.events.update(report.events)
        self.latest = report.samples[-1].at if report.samples else 0

    def trim(self, now: float) -> None:
        """Drops what the node itself would have dropped."""
        self.samples = {at: sample for at, sample in self.samples.items() if at > now - HISTORY_SECONDS}
        counts: Counter[str] = Counter()
        for event in sorted(self.events, key=lambda event: -event.at):
            counts[event.kind] += 1
            if counts[event.kind] > EVENTS_MAX:
                self.events.remove(event)


def charts(histories: Mapping[int, History], up: Collection[int], since: int) -> dict[str, Any]:
    """Columns with one value per time; None where nothing was measured.

    `missing` names the nodes that were running at each time, but whose share is lost. The sums there are partial.
    The newest interval is left out until all nodes that are `up` have reported it: its sums would be too low.
    """
    latest = [histories[node].latest for node in up]
    end = max(min(latest), max(latest) - SAMPLE_SECONDS)
    start = min((at for history in histories.values() for at in history.samples), default=end)
    start = max(start, since - since % SAMPLE_SECONDS, end - HISTORY_SECONDS)
    times = range(start, end + 1, SAMPLE_SECONDS)
    by_node = [{node: each.samples[at] for node, each in histories.items() if at in each.samples} for at in times]
    rows = [list(samples.values()) for samples in by_node]
    percentiles = [_percentiles_ms(row) for row in rows]
    return {
        "time": list(times),
        "missing": [sorted({peer for each in row.values() for peer in each.peers} - row.keys()) for row in by_node],
        "commands": [round(sum(each.commands_per_second for each in row), 1) if row else None for row in rows],
        "retries": [round(sum(each.retries_per_second for each in row), 1) if row else None for row in rows],
        "p50_ms": [p50 for p50, _ in percentiles],
        "p99_ms": [p99 for _, p99 in percentiles],
        "watermark_lag_ms": [max(each.watermark_lag_us for each in row) / 1000 if row else None for row in rows],
        "memory_bytes": {
            node: [history.samples[at].memory_bytes if at in history.samples else None for at in times]
            for node, history in sorted(histories.items())
        },
    }


def _percentiles_ms(samples: list[Sample]) -> tuple[float | None, float | None]:
    """Of all requests of all nodes: histograms add up, percentiles do not."""
    latencies = no_latencies()
    for sample in samples:
        for bucket, count in sample.latencies.items():
            latencies[bucket] += count
    if not any(latencies):
        return None, None
    return round(percentile(latencies, 50) / 1000, 3), round(percentile(latencies, 99) / 1000, 3)


def recent_events(histories: Mapping[int, History]) -> list[dict[str, Any]]:
    """The newest first, each with the nodes that observed it."""
    observed = sorted((each.at, node, each.kind, each.text) for node, of in histories.items() for each in of.events)
    merged: list[dict[str, Any]] = []
    last_by_text: dict[str, dict[str, Any]] = {}
    for at, node, kind, text in observed:
        last = last_by_text.get(text)
        window = inf if kind == "election" else SAME_EVENT_SECONDS  # a term has one election
        if last is None or at - last["time"] > window or (node in last["nodes"] and kind != "election"):
            last = last_by_text[text] = {"time": at, "kind": kind, "text": text, "nodes": []}
            merged.append(last)
        if text.endswith(REACHABLE):  # the node's next absence is a new event, however soon that begins
            last_by_text.pop(text.removesuffix(REACHABLE) + UNREACHABLE, None)
        last["nodes"] = sorted({*last["nodes"], node})
    counts: Counter[str] = Counter()
    shown = []
    for event in reversed(merged):
        counts[event["kind"]] += 1
        if counts[event["kind"]] <= SHOWN_EVENTS_MAX:
            shown.append(event)
    return shown
