"""Decides whether this node is much slower than its peers (docs/adr/0085). Pure.

A node's *delay* is how long its disk takes for a write, or how late its event loop is for a tick. The node *lags* while
its own work does not explain that delay, and most of its peers have a much shorter one. A score counts the time of
lagging up, and all other time down. The node is *slow* from the moment the score is full until it is back at zero.

`connectivity` exchanges the reports and moves the leaderships. No safety property depends on any of this.
"""

from collections.abc import Sequence

from makoredis.cluster.net.messages import Delay

DELAY_SECONDS_MIN = 0.1
"""A shorter delay of the disk is not worth a leadership transfer."""
LATE_SECONDS_MIN = 0.03
"""A tick that is less late is on time. A CPU limit stops a process for a part of every 100 ms, and ticks are 50 ms
apart, so even the tightest limit makes them only 50 ms late."""
CPU_SHARE_MIN = 1 / 6
"""A process is starved if its tick is late although it has used less than this share of a core."""
PEER_FACTOR = 4
"""A node lags behind a peer whose delay is this many times shorter."""
WORK_FACTOR = 8
"""Own CPU time explains this many times as much delay of the disk, because the disk thread waits for the GIL."""
CONFIRM_SECONDS = 2.5
"""The full score. If all nodes become slow together, their reports show it sooner."""
TICK_SECONDS_MAX = 0.5
"""One tick counts for no more, so a single pause of any length decides nothing."""
HUNG_SECONDS = 5.0
"""A disk hangs once it has completed nothing for so long, whatever the peers' disks do."""


class Slowness:
    """Keeps one node's score. Times are seconds."""

    def __init__(self) -> None:
        self.score = 0.0
        self.cause = ""
        """`disk` or `cpu` while the node is slow."""
        self._delay = 0.0
        """A moving average over about a second."""
        self._work = 0.0
        """How long the node's own work has kept the loop in the last ticks."""
        self._stuck = 0.0

    def tick(self, elapsed: float, cpu: float, late: float, write: float, wait: float, peers: Sequence[float]) -> None:
        """Takes the measurements of one tick.

        Args:
            cpu: the CPU time that the process has used in the `elapsed` time.
            late: how long ago the tick was due.
            write: how long the last write took.
            wait: how long the unfinished write has taken; 0 without one.
            peers: the delay of each other member; infinite if it is unknown.
        """
        weight, disk = min(elapsed, TICK_SECONDS_MAX), max(write, wait)
        delay = max(disk, late)
        self._delay += (delay - self._delay) * weight
        self._work = max(min(late, cpu), self._work / 2)
        self._stuck = min(wait, self._stuck + weight)
        is_starved = late > max(LATE_SECONDS_MIN, cpu) and cpu < CPU_SHARE_MIN * elapsed
        is_unexplained = is_starved or disk > max(DELAY_SECONDS_MIN, WORK_FACTOR * self._work)
        lags = is_unexplained and 2 * sum(PEER_FACTOR * each < delay for each in peers) > len(peers)
        self.score = min(CONFIRM_SECONDS, self.score + weight) if lags else max(0.0, self.score - weight)
        if self.score == CONFIRM_SECONDS:
            self.cause = self.cause or ("cpu" if is_starved else "disk")
        elif not self.score:
            self.cause = ""

    @property
    def is_hung(self) -> bool:
        return self._stuck >= HUNG_SECONDS

    def report(self) -> Delay:
        return Delay(int(1000 * self._delay), self.score > TICK_SECONDS_MAX, bool(self.cause), self.is_hung)

    def problem(self) -> str:
        """Returns what health and the log say of this node; empty while it is well."""
        if self.is_hung:
            return "its disk hangs"
        if self.cause == "cpu":
            return "its process is stalled or gets too little CPU time"
        return self.cause and "its disk is much slower than those of its peers"
