"""One scheduler for all background work of a node (docs/adr/0160).

A node has one thread, so the longest piece of background work is every client's p99. A *job* is therefore an iterator
of small steps, and the reactor runs jobs between its turns in *slices* of half a millisecond, as Seastar does.

* A step yields None to go on, or `WAIT` to sleep until `Job.wake` or the next tick. The job ends with its iterator.
* A step takes well under a slice. One that is costly to begin loops until `Slice.is_over` instead.
* If no socket has had input since a slice, the next one follows at once. Otherwise clients get a pause first.
* A job's *debt* says how far it is behind: 0 on schedule, 1 as far as is tolerable. The highest debt sets the share of
  all jobs, a fifth of the time at 0 and half at 1. So clients slow down smoothly when jobs cannot keep up.

A slice is part of a turn of its own: the turn's clock is set, and what a step proposes or sends leaves at its end.
"""

from collections import deque
from collections.abc import Callable, Iterator
from enum import Enum
from math import inf
from typing import Final

from makoredis.base.uptime import monotonic

SLICE_SECONDS = 0.0005
QUIET_SLICES = 8
QUIET_FACTOR_MAX = 4
"""Without input a slice grows by `SLICE_SECONDS` in this many slices, up to this multiple: each costs a turn."""
SLICE_SECONDS_MAX = 0.05
"""Behind a long turn a slice is longer too, or jobs would not get their share. This bounds it."""
RATIO_MIN = 0.25
"""Jobs without debt get this much time for each second that is left to clients."""
DEBT_MAX = 5.0
"""At this debt jobs take nine tenths of the time, and clients always keep the rest."""


class Wait(Enum):
    """The type of `WAIT`."""

    WAIT = 0


WAIT: Final = Wait.WAIT
Steps = Iterator[Wait | None]


def repeat(step: Callable[[], bool]) -> Steps:
    """Makes an endless job of a function that returns whether it can go on at once."""
    while True:
        yield None if step() else WAIT


class Slice:
    """What the running job may use; unlimited between slices. The simulation has a subclass that counts steps."""

    def __init__(self) -> None:
        self.until = inf
        """Its end in monotonic seconds."""
        self.writes_max = inf
        """How many small writes the job may have queued for the disk. The log's next entry waits behind them."""

    def is_over(self) -> bool:
        """Returns whether the job has to yield. It is asked after each piece of work, so one is always done."""
        return monotonic() > self.until


class Job:
    """A handle on one job."""

    def __init__(self, jobs: "Jobs", name: str, steps: Steps, debt: Callable[[], float]) -> None:
        self._jobs = jobs
        self.name = name
        self.steps = steps
        self.debt = debt

    def wake(self) -> None:
        """Ends the job's wait. It has no effect on a job that is ready, running or over."""
        if self in self._jobs.waiting:
            del self._jobs.waiting[self]
            self._jobs.ready.append(self)

    def cancel(self) -> None:
        """Drops the remaining steps."""
        self.steps = iter(())
        self._jobs.waiting.pop(self, None)


class Jobs:
    """The jobs of one node. Those that are ready take turns."""

    def __init__(self) -> None:
        self.ready: deque[Job] = deque()
        self.waiting: dict[Job, None] = {}
        self.slice = Slice()
        self.seconds: dict[str, float] = {}
        """By name, the time that jobs have had since the start."""
        self._longest: dict[str, float] = {}
        self._ratio = RATIO_MIN
        self._paused_until = 0.0
        self._quiet_slices = 0

    def start(self, name: str, steps: Steps, debt: Callable[[], float] = float) -> Job:
        """Adds a job that is ready. Its name labels its time in the metrics and in LATENCY, and need not be unique."""
        job = Job(self, name, steps, debt)
        self.seconds.setdefault(name, 0.0)
        if not self.ready:
            self._paused_until = 0.0  # the request that starts a job is no reason to pause it
        self.ready.append(job)
        return job

    def wake_all(self) -> None:
        """Has every waiting job look for work. Each tick calls it."""
        self.ready.extend(self.waiting)
        self.waiting.clear()

    def pause_seconds(self) -> float:
        """Returns how much longer clients have the node to themselves, if they have sent anything."""
        return max(0.0, self._paused_until - monotonic())

    def run_slice(self, *, has_input: bool = False, turn_seconds: float = 0.0) -> None:
        """Runs ready jobs until the slice is over or all of them wait.

        Args:
            has_input: whether a socket has had input since the last slice.
            turn_seconds: the length of the turn before this slice.
        """
        weight = (1 + min(DEBT_MAX, max([0.0, *(job.debt() for job in self.ready)]))) ** 2
        ratio = self._ratio = RATIO_MIN * weight
        self._quiet_slices = 0 if has_input else self._quiet_slices + 1
        began = now = monotonic()
        seconds = SLICE_SECONDS * min(QUIET_FACTOR_MAX, 1 + self._quiet_slices // QUIET_SLICES)
        self.slice.until = began + min(SLICE_SECONDS_MAX, max(seconds, ratio * turn_seconds))
        self.slice.writes_max = weight * weight + self._quiet_slices
        while self.ready:
            job = self.ready.popleft()
            is_over = self._run(job)
            before, now = now, monotonic()
            self.seconds[job.name] += now - before
            self._longest[job.name] = max(now - before, self._longest.get(job.name, 0.0))
            if is_over:
                break
        self.slice.until = self.slice.writes_max = inf
        self._paused_until = now + min(SLICE_SECONDS_MAX, now - began) / ratio - turn_seconds

    def charge(self, seconds: float) -> None:
        """Counts the end of a slice's turn, which writes and sends what the jobs have done, towards their share."""
        self._paused_until += seconds + min(SLICE_SECONDS_MAX, seconds) / self._ratio

    def _run(self, job: Job) -> bool:
        """Runs a job until it waits or ends. Returns True if the slice was over before that."""
        steps = job.steps
        for step in steps:
            if job.steps is not steps:  # the step has cancelled its own job
                break
            if step is WAIT:
                self.waiting[job] = None
                break
            if self.slice.is_over():
                self.ready.append(job)
                return True
        return False

    def take_longest(self) -> dict[str, float]:
        """Returns, by name, the longest time that a job has held the node since the last call."""
        longest, self._longest = self._longest, {}
        return longest
