"""`fast_path: adaptive`: whether a node uses the fast path for a shard, by the latencies that its clients get.

The fast path costs every voter a write and a message, so it can lose although its replies come first. Therefore whole
windows with and without it are compared. For clients that wait for their replies, latency also decides throughput.
"""

from math import inf

SAMPLES = 16
"""Requests in a window. They are timed one after the other."""
FAR_SECONDS = 0.01
"""If a request of a window took less, there is no round trip worth saving."""
LATENCY_SHARE_MAX = 0.9
"""The fast path stays on while the mean latency is below this share of that without it."""
ON_WINDOWS = 64
"""After so many windows with it, one without it renews the comparison."""
PAUSE_WINDOWS_MIN = 16
PAUSE_WINDOWS_MAX = 128
"""Between two trials. The pause doubles while they fail."""


class Adaptive:
    """For one node and one leadership of a shard. It begins with a window without the fast path."""

    def __init__(self) -> None:
        self.is_on = False
        self._windows_left = 0
        self._pause = PAUSE_WINDOWS_MIN
        self._mean_without = inf
        self._samples: list[float] = []

    def observe(self, seconds: float) -> None:
        """An eligible request has taken so long. It was sent after the last one that was observed."""
        samples = self._samples
        samples.append(seconds)
        if len(samples) < SAMPLES:
            return
        self._samples = []
        self._windows_left -= 1
        mean = sum(samples) / len(samples)
        if not self.is_on:
            self._mean_without = mean
            if self._windows_left <= 0 and min(samples) >= FAR_SECONDS:
                self.is_on, self._windows_left = True, ON_WINDOWS
        elif mean > LATENCY_SHARE_MAX * self._mean_without:
            self.is_on, self._windows_left = False, self._pause
            self._pause = min(2 * self._pause, PAUSE_WINDOWS_MAX)
        else:
            self.is_on, self._pause = self._windows_left > 0, PAUSE_WINDOWS_MIN
