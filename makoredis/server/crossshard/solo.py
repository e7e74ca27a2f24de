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

from makoredis.cluster.shards import Ticket
from makoredis.server.crossshard.parts import Missing
from makoredis.server.jobs.job import Job
from makoredis.server.request.keys import Name
from makoredis.txn.commit.coordinator import Coordinator

RUNNING_MAX = 8
"""Jobs of one line that cannot share a transaction and run at a time; further ones wait. A job holds its locks for only
a part of its time, so with a single one the key would be idle during replication."""


class Member:
    """A job on its way to the coordinator, in a bundle or alone."""

    def __init__(self, job: Job, ticket: Ticket, divided: dict[int, list[Name]], *, may_join: bool) -> None:
        self.job = job
        self.ticket = ticket
        self.divided = divided
        self.may_join = may_join
        """Whether it may be in a bundle."""
        self.size = sum([sum(map(len, argv)) for _, argv in job.run.commands])
        self.missing = Missing()
        """What its runs have lacked; needed if its bundle cannot grow."""
        self.setbacks = 0
        """How many of its bundles came to nothing."""
        self.since_us = 0
        """When it first had to run alone, which is when its time limit began; 0: it has not had to."""


LineName = tuple[Name, frozenset[int], bool]
"""A key, the shards that its jobs need, and whether they may be in a bundle."""


class _Line:
    """Jobs that want one key. It exists as long as one of them runs."""

    def __init__(self) -> None:
        self.running = 0
        self.waiting: deque[Member] = deque()


class Solo:
    """The lines of one node."""

    def __init__(
        self,
        coordinator: Coordinator,
        coordinate: Callable[[Member, Callable[[], None]], None],
        rejoin: Callable[[Member], None],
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

    def add(self, member: Member) -> None:
        """Runs a job alone, or has it wait behind those that want one of its keys."""
        member.since_us = member.since_us or self._coordinator.now_us
        names = _line_names(member)
        running_max = 1 if member.may_join else RUNNING_MAX
        for name in names:
            line = self._lines.get(name)
            if line is not None and line.running >= running_max:
                line.waiting.append(member)
                return
        self._start(member, names)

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
                    member = line.waiting.popleft()
                    if member.may_join:
                        self._rejoin(member)
                    elif not is_abandoned(member.job):
                        # It counts in this line only. If it needed room in all of its lines at once, it could starve.
                        self._start(member, [name])
                if not line.running:
                    del self._lines[name]

    def take_overdue(self) -> list[Member]:
        """Removes the jobs that have waited for as long as a transaction may take. Nothing of them has happened."""
        latest_us = self._coordinator.now_us - self._coordinator.give_up_after_us
        overdue: list[Member] = []
        for line in self._lines.values():
            if any(member.since_us <= latest_us for member in line.waiting):
                overdue += [member for member in line.waiting if member.since_us <= latest_us]
                line.waiting = deque([member for member in line.waiting if member.since_us > latest_us])
        return overdue

    def _start(self, member: Member, names: list[LineName]) -> None:
        for name in names:
            line = self._lines.get(name)
            if line is None:
                line = self._lines[name] = _Line()
            line.running += 1
        self._coordinate(member, partial(self._end, names))

    def _end(self, names: list[LineName]) -> None:
        self._ended.append(names)


def is_abandoned(job: Job) -> bool:
    """Whether it would take an element for a client that has disconnected."""
    return job.run.may_block and job.session.closed_reason is not None


def _line_names(member: Member) -> list[LineName]:
    if member.job.run.is_read_only and not member.may_join:
        return []  # readers get a lock all at once, so their queue drains by itself
    shards = frozenset(member.divided)
    return list({(name, shards, member.may_join): None for names in member.divided.values() for name in names})
