"""Tells LATENCY what has held clients up, once a tick: the CPU, the disk, a peer, a job or a lock.

Slow commands report themselves. The node's own stalls lengthen everything that it measures, so the time that it has
waited for a CPU is subtracted from the other causes, and its longest turn from its peers' round trips.
"""

from collections import defaultdict

from makoredis.base.ids import NodeId
from makoredis.base.latencies import Histogram
from makoredis.cluster.node import Node
from makoredis.server.crossshard.contention import Contention
from makoredis.server.memory.meter import read_proc
from makoredis.server.stats.latency import LatencyMonitor, quoted

_REDIS_EVENTS = {"expiry": "expire-cycle", "eviction": "eviction-cycle"}
"""Redis has an event for these jobs."""


def cpu_wait_seconds() -> float:
    """Returns how long this thread has been runnable without a CPU; 0 where the kernel does not count that."""
    try:
        return int(read_proc("/proc/thread-self/schedstat").split()[1]) / 1e9
    except OSError:
        return 0.0


class Causes:
    """Keeps the histograms of turns and round trips, and samples all causes while LATENCY has a threshold."""

    def __init__(self, node: Node, latency: LatencyMonitor, contention: Contention, turns: Histogram) -> None:
        self._node = node
        self._latency = latency
        self._contention = contention
        self.turns = turns
        self.round_trips: defaultdict[NodeId, Histogram] = defaultdict(Histogram)
        """By peer, from this node's loop to the peer's and back."""
        self._waited_seconds = 0.0
        """The last reading of `cpu_wait_seconds`; 0 while LATENCY is off."""
        self._before = (0.0, 0.0)
        """The previous tick's CPU wait and longest turn. What a stall has delayed may end only after that tick."""

    def tick(self) -> None:
        node, note = self._node, self._latency.note
        sync, jobs, turn = node.disk.syncs.take_longest(), node.jobs.take_longest(), self.turns.take_longest()
        trips = {peer: each.take_longest() for peer, each in self.round_trips.items()}
        if not self._latency.threshold_ms:
            self._waited_seconds = 0.0
            return
        waited = cpu_wait_seconds()
        cpu = max(0.0, waited - self._waited_seconds) if self._waited_seconds else 0.0
        starved, stalled = max(cpu, self._before[0]), max(cpu, turn, *self._before)
        self._waited_seconds, self._before = waited, (cpu, turn)
        note("cpu", int(1000 * cpu))
        note("disk-sync", int(1000 * (sync - starved)))
        for peer, seconds in trips.items():
            note(f"peer-{peer}", int(1000 * (seconds - stalled)))
        for name, seconds in jobs.items():
            note(_REDIS_EVENTS.get(name, f"job-{name}"), int(1000 * (seconds - starved)))
        for since_us, key in self._oldest_waits():
            subject = "all keys" if key is None else f"key {quoted(key)}"
            note("lock-wait", int((node.shards.time_us - since_us) / 1000 - 1000 * starved), subject)

    def _oldest_waits(self) -> list[tuple[int, bytes | None]]:
        """Returns since when and for which key requests wait: in this node's queues and at its own shards."""
        led = [replica.participant for replica in self._node.shards.replicas.values()]
        waits = [self._contention.oldest_wait()]
        for each in filter(None, led):
            waits += [each.locks.oldest_wait(), each.order.oldest_wait()]
        return [wait for wait in waits if wait is not None]
