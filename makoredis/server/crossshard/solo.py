"""Admission control for jobs that run as a transaction of their own (docs/adr/0084).

A hot key changes hands once per transaction, and each transaction in a leader's lock queue costs messages until it gets
its turn or times out. So the jobs of a node that want the same key wait in a *line* here, where waiting costs nothing,
and only a few of them are at the coordinator.

* Jobs whose bundle failed, or that need a shard without a leader, send one *probe*. The coordinator retries it until
  the fault is over. Then the rest of the line goes back to group commit.
* Jobs that cannot share a transaction, such as those with WATCH, run a few at a time in order of arrival.
* Jobs share a line only if they need the same shards, so no job waits for a shard that only another one needs.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from makoredis.server.jobs.job import Job
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import BLOCKING
from makoredis.txn.commit.coordinator import Coordinator

RUNNING_MAX = 8
"""Jobs of one line that cannot share a transaction and run at a time; further ones wait. A job holds its locks for only
a part of its time, so with a single one the key would be idle during replication."""

LineName = tuple[Name, frozenset[int], bool]
"""A key, the shards that its jobs need, and whether they may be in a bundle."""


class _Line:
    """Jobs that want one key. It exists as long as one of them runs."""

    def __init__(self) -> None:
        self.running = 0
        self.waiting: deque[Job] = deque()


class Solo:
    """The lines of one node."""

    def __init__(
        self,
        coordinator: Coordinator,
        coordinate: Callable[[Job, Callable[[], None]], None],
        rejoin: Callable[[Job], None],
    ) -> None:
        """
        Args:
            coordinate: begins a job's own transaction, and calls back when that has ended.
            rejoin: returns a job to group commit.
        """
        self._coordinator = coordinator
        self._coordinate = coordinate
        self._rejoin = rejoin
        self._lines: dict[LineName, _Line] = {}
        self._ended: list[list[LineName]] = []
        """The lines of each transaction that has ended since the last `advance`."""

    def add(self, job: Job) -> None:
        """Runs a job alone, or has it wait behind those that want one of its keys."""
        job.since_us = job.since_us or self._coordinator.now_us
        names = _line_names(job)
        running_max = 1 if job.may_join else RUNNING_MAX
        for name in names:
            line = self._lines.get(name)
            if line is not None and line.running >= running_max:
                line.waiting.append(job)
                return
        self._start(job, names)

    def has_work(self) -> bool:
        """Whether `advance` has something to do."""
        return bool(self._ended)

    def advance(self) -> None:
        """Moves the lines on whose transactions have ended."""
        ended, self._ended = self._ended, []
        for names in ended:
            for name in names:
                line = self._lines[name]
                line.running -= 1
                while line.waiting and line.running < RUNNING_MAX:
                    job = line.waiting.popleft()
                    if job.may_join:
                        self._rejoin(job)
                    elif not is_abandoned(job):
                        # It counts in this line only. If it needed room in all of its lines at once, it could starve.
                        self._start(job, [name])
                if not line.running:
                    del self._lines[name]

    def take_overdue(self) -> list[Job]:
        """Removes the jobs that have waited for as long as a transaction may take. Nothing of them has happened."""
        latest_us = self._coordinator.now_us - self._coordinator.give_up_after_us
        overdue: list[Job] = []
        for line in self._lines.values():
            if any(job.since_us <= latest_us for job in line.waiting):
                overdue += [job for job in line.waiting if job.since_us <= latest_us]
                line.waiting = deque([job for job in line.waiting if job.since_us > latest_us])
        return overdue

    def _start(self, job: Job, names: list[LineName]) -> None:
        for name in names:
            line = self._lines.get(name)
            if line is None:
                line = self._lines[name] = _Line()
            line.running += 1
        self._coordinate(job, partial(self._end, names))

    def _end(self, names: list[LineName]) -> None:
        self._ended.append(names)


def is_abandoned(job: Job) -> bool:
    """Whether it would take an element for a client that has disconnected."""
    return job.request.routes[0].kind == BLOCKING and job.session.closed_reason is not None


def _line_names(job: Job) -> list[LineName]:
    if not job.request.is_write and not job.may_join:
        return []  # readers get a lock all at once, so their queue drains by itself
    shards = frozenset(job.divided)
    return list({(name, shards, job.may_join): None for names in job.divided.values() for name in names})
