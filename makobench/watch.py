"""Measures what a long operation costs a deployment: its time, the nodes' memory, and another client's latency."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from threading import Event
from time import monotonic

from makobench.machine import anonymous_bytes
from makobench.request import PREFIX
from makobench.servers import Deployment

PAUSE_SECONDS = 0.01
PROBE_KEY = f"{PREFIX}probe"


@dataclass
class Cost:
    seconds: float = 0.0
    peak_bytes: int = 0
    """The largest node's anonymous memory, which leaves out mapped files."""
    latencies: list[float] = field(default_factory=list)
    """The seconds that each probe took."""

    def latency_ms(self, percent: float) -> float:
        """Returns 0 if nothing was probed."""
        ordered = sorted(self.latencies) or [0.0]
        return 1000 * ordered[min(len(ordered) - 1, int(len(ordered) * percent / 100))]


@contextmanager
def watched(deployment: Deployment, *, probes: bool) -> Iterator[Cost]:
    """The cost is complete when the block ends. A probe is a SET, with a pause behind it. Raises: RedisError."""
    cost, is_over = Cost(), Event()

    def sample_memory() -> None:
        while not is_over.wait(PAUSE_SECONDS):
            for node in list(deployment.nodes):
                with suppress(OSError):  # the node is being restarted
                    cost.peak_bytes = max(cost.peak_bytes, anonymous_bytes(node.process.pid))

    def probe() -> None:
        with deployment.target.client() as client:
            while not (cost.latencies and is_over.wait(PAUSE_SECONDS)):
                sent = monotonic()
                client.set(PROBE_KEY, "")
                cost.latencies.append(monotonic() - sent)

    with ThreadPoolExecutor() as threads:
        jobs, began = [threads.submit(job) for job in [sample_memory, *[probe] * probes]], monotonic()
        try:
            yield cost
            cost.seconds = monotonic() - began
        finally:
            is_over.set()
        for job in jobs:
            job.result()
