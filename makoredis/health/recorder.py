"""Keeps a node's last hour for the console. It runs on every node, with or without an HTTP port.

Once a second it reads counters that exist anyway. It sends pings while the node is in use, and a report on request.
It also sends a report when the node has a new slow command, which would otherwise die with the node.
"""

import time
import traceback
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import trio

from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.base.latencies import percentile
from makoredis.base.record import wire_encode
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.messages import ReportRequest, ReportResponse, RunsScript
from makoredis.health import probe
from makoredis.health.events import Observer, growth
from makoredis.health.pings import Pings
from makoredis.health.readiness import Readiness
from makoredis.health.reports import EVENTS_MAX, HISTORY_SECONDS, SAMPLE_SECONDS, Event, Report, Sample
from makoredis.health.survey import NO_HISTORY, Survey
from makoredis.server.memory.meter import resident_bytes
from makoredis.server.server import Server
from makoredis.server.stats.slowlog import Slowest
from resp.replies import Reply


class Recorder:
    """Lives on the node's loop."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._samples: deque[Sample] = deque(maxlen=HISTORY_SECONDS // SAMPLE_SECONDS)
        self._events: defaultdict[str, deque[Event]] = defaultdict(lambda: deque(maxlen=EVENTS_MAX))
        """By kind."""
        self._observer = Observer(server.node.settings.id)
        self._totals = probe.totals(server)
        self._totals_at = monotonic()
        self._lag_us = 0
        """The highest since the last sample."""
        self._final_at = monotonic()
        """When everything was last seen to be final."""
        self._memory_bytes = 0
        self._sync_p99_us: int | None = None
        self._errors_per_second = 0.0
        self._peers: set[int] = set()
        """These members have been connected since the last sample."""
        self._slowest: list[Slowest] = []
        """These are the slow commands that the peers have been sent."""
        self._pings = Pings(server)
        self._has_failed = False
        self._durability = server.node.durability
        self._warned: dict[str, float] = {}
        """By certificate, the whole days that it had left when that was last logged."""
        self._events["start"].append(Event(time.time(), "start", f"node {server.node.settings.id} started"))
        self.survey = Survey(server, self.report)
        self.readiness = Readiness(server)

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """Its entries in the table of peer messages."""
        reports: dict[type, Callable[[NodeId, Any], None]]
        reports = {ReportRequest: self._respond, ReportResponse: self.survey.receive}
        return {**reports, RunsScript: self.survey.note_script, **self._pings.receivers()}

    def judge_health(self, reply: Callable[[Reply], None], *, names_keys: bool) -> None:
        """MAKO HEALTH."""
        self.survey.judge(reply, names_keys=names_keys)

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            with self._contained():
                self._look(time.time())
            await trio.sleep(1 - time.time() % 1)

    def report(self, since: int) -> Report:
        """With the samples and events from a time on, in Unix seconds."""
        samples = [sample for sample in self._samples if sample.at >= since]
        events = [event for kind in self._events.values() for event in kind if event.at >= since]
        vitals = probe.vitals(self._server, self._sync_p99_us, self._errors_per_second)
        state = probe.node_state(self._server, self._resident_bytes(), self._watermark_lag_us(), vitals)
        return Report(state, samples, events)

    def _respond(self, peer: NodeId, request: ReportRequest) -> None:
        with self._contained():
            self._server.node.outbox.send(peer, ReportResponse(wire_encode(self.report(request.since))))

    @contextmanager
    def _contained(self) -> Iterator[None]:
        """A node must not stop for its console. Only the first error is logged: it may repeat every second."""
        try:
            yield
        except Exception:  # noqa: BLE001 - see above
            if not self._has_failed:
                console.log("error", f"internal error while recording for the console:\n{traceback.format_exc()}")
            self._has_failed = True

    def _resident_bytes(self) -> int:
        with suppress(OSError):  # no descriptor is free: the last reading will do
            self._memory_bytes = resident_bytes()
        return self._memory_bytes

    def _look(self, now: float) -> None:
        self.readiness.look()
        self._pings.send()
        self._server.config.tls.refresh()
        self._warn_of_certificates(now)
        self._log_durability()
        observation = probe.observation(self._server)
        self._peers |= observation.connected & observation.members
        self._share_slow_commands(now, observation.connected & observation.members)
        for kind, text in self._observer.observe(observation, monotonic()):
            self._events[kind].append(Event(now, kind, text))
        self._lag_us = max(self._lag_us, self._watermark_lag_us())
        at = int(now) // SAMPLE_SECONDS * SAMPLE_SECONDS
        if not self._samples or at != self._samples[-1].at:  # also after the clock was set back
            self._samples.append(self._sample(at))

    def _share_slow_commands(self, now: float, peers: frozenset[int]) -> None:
        before, self._slowest = self._slowest, self._server.slowlog.slowest(now - HISTORY_SECONDS)
        if peers and self._slowest != before:
            response = ReportResponse(wire_encode(self.report(NO_HISTORY)))
            for peer in sorted(peers):
                self._server.node.outbox.send(NodeId(peer), response)

    def _log_durability(self) -> None:
        """Logs when the node begins or ceases to sync more than it was configured to."""
        node = self._server.node
        before, self._durability = self._durability, node.effective_durability()
        if self._durability is not before and node.is_replicated:
            cause = ": the cluster has several shards or a memory limit, or this node is a shard's only voter"
            console.log("info", f"the durability is {self._durability.value}{cause * (before is node.durability)}")

    def _warn_of_certificates(self, now: float) -> None:
        """Logs an overdue certificate once a day, and when it expires."""
        expiries, warned = self._server.config.tls.expiries, self._warned
        self._warned = {name: (each.at - now) // 86400 for name, each in expiries.items() if now > each.warning_at}
        for name, days in self._warned.items() - warned.items():
            end = f"{'expired' if days < 0 else 'expires'} at {console.time_text(expiries[name].at)}"
            console.log("warning", f"the {name} certificate {end}; renew it")

    def _watermark_lag_us(self) -> int:
        """An idle shard's watermark stands still. The next write must not show that whole pause as lag."""
        lag_us, now = probe.watermark_lag_us(self._server), monotonic()
        if not lag_us:
            self._final_at = now
        return min(lag_us, int((now - self._final_at) * 1e6))

    def _sample(self, at: int) -> Sample:
        before, now = self._totals, probe.totals(self._server)
        seconds = max(1.0, monotonic() - self._totals_at)
        lag_us, self._lag_us = self._lag_us, 0
        peers, self._peers = self._peers, set()
        self._totals, self._totals_at = now, monotonic()
        syncs = list(map(growth, before.syncs, now.syncs))
        self._sync_p99_us = int(percentile(syncs, 99)) if any(syncs) else None
        self._errors_per_second = growth(before.errors, now.errors) / seconds
        counts = enumerate(map(growth, before.latencies, now.latencies))
        return Sample(
            at=at,
            commands_per_second=growth(before.commands, now.commands) / seconds,
            retries_per_second=growth(before.retries, now.retries) / seconds,
            latencies={bucket: count for bucket, count in counts if count},
            memory_bytes=self._resident_bytes(),
            watermark_lag_us=lag_us,
            peers=tuple(sorted(peers)),
        )
