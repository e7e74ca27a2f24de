"""Group commit over shards: jobs of several clients share one two-phase commit (docs/adr/0043).

A *bundle* locks the keys of all its jobs, runs them one after the other, and commits their effects as one transaction.
So they share messages and records, and a hot key changes hands once for all of them instead of once for each.

* Jobs go together if they need the same other nodes, or write the same keys: they fail together in any case.
* A bundle takes the locks that are free. Jobs that want others leave it, and cost those that stay nothing.
* Jobs that have to wait for locks go in *waves*: they stay here until the last wave has run. So the leaders' queues are
  short however many clients there are. A wave has about as many jobs as there is time to run, oldest first, so the work
  per job does not grow with the number of clients either.
* If jobs touch keys that they have not named, the run counts for nothing and the bundle *grows*: one with these keys,
  too, takes over its locks. So what the names were made of, a counter for example, is still the same in the next run.
* A bundle has a single attempt. If it is refused for locks, as one that has a single job or grows may be, its jobs go
  again, and those that want these wait for them. If for anything else, nothing has happened: one job for each key goes
  on by itself, and the others are bundled again when that one is through (`solo`).
"""

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.ids import ShardId
from makoredis.data.effects import Effect
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.solo import Solo, is_abandoned
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.jobs.job import Job
from makoredis.server.lookup.keys import Name
from makoredis.server.request.in_flight import SharedTicket
from makoredis.txn.commit.coordinator import Finished, Verdict
from makoredis.txn.commit.messages import TransactionId
from makoredis.txn.shard.slot_migration import decode_moved

if TYPE_CHECKING:
    from makoredis.server.crossshard.combining import Combining

NAMES_MAX = 2000
"""Keys of a bundle's jobs; the next job begins another one."""
BYTES_MAX = 1024 * 1024
"""The same for their arguments."""
SECONDS_MAX = 0.02
"""After running for so long, a bundle leaves its other jobs to the next one."""
HOT_JOBS = 2
"""Where leaders are far away, a wave takes several round trips: a job waits for the next one only if so many others of
this node are in its way. At 50 ms and without hot keys, waves for all had twice the 99th percentile."""
WAVE_PATIENCE = 4
"""The next wave waits for the last one so many times as long as a coordinator does for votes: a second by default."""
WAVE_JOBS_FIRST = 1000
"""The limit on a wave's jobs at the start. It doubles with each wave that reaches it, and falls when a bundle runs out
of time or fails. Jobs beyond it wait for a later wave."""
WAVE_JOBS_MIN = 100
CONFLICTS_MAX = 2
"""So often a job's bundle is refused for others' keys; then it waits with them."""
SETBACKS_MAX = 4
"""After so many bundles that came to nothing, or runs that lacked keys, a job goes on by itself."""
GROWTHS_MAX = 3
"""So often in a row a bundle passes its locks on, while others wait for them."""


class Bundle:
    """One transaction."""

    def __init__(self, *, is_read_only: bool, is_shared: bool = True) -> None:
        self.is_read_only = is_read_only
        self.is_shared = is_shared
        """False: it is one job's own, and the coordinator retries it."""
        self.jobs: list[Job] = []
        self.owners: dict[Name, int] = {}
        """The shard of each key."""
        self.name_count = 0
        self.size = 0
        self.growths = 0
        """How many have passed their locks on to this one."""
        self.is_locking = True
        """Until it runs, or is refused."""
        self.could_not_borrow = False
        """Whether it was given up because a large value has to be fetched whole."""

    def has_room(self, job: Job) -> bool:
        return self.name_count + len(job.names) <= NAMES_MAX and self.size + job.size <= BYTES_MAX

    def add(self, job: Job) -> None:
        self.jobs.append(job)
        self.name_count += len(job.names)
        self.size += job.size
        for shard, names in job.divided.items():
            for name in names:
                self.owners[name] = shard

    def dissolve(self) -> None:
        """Another bundle of these jobs would fail in the same way: each has to run alone."""
        for job in self.jobs:
            job.may_join = False


def may_join(job: Job) -> bool:
    """Whether the shards need to know nothing of a job but its keys, and nobody who it was that changed them."""
    is_plain = job.walks is None and not job.request.watches and job.refusal is None
    return is_plain and not job.request.no_touch and job.session.tracking is None and job.runs <= SETBACKS_MAX


class Bundles:
    """Those of one node."""

    def __init__(self, combining: "Combining") -> None:
        self.combining = combining
        self.node = combining.node
        self.shards = combining.shards
        self.committed = 0
        """Bundles."""
        self.committed_jobs = 0
        """In all of them."""
        self.solo = Solo(self.shards.coordinator, combining.coordinate, self._rejoin)
        self._ready: list[Job] = []
        self._readers: dict[Name, int] = {}
        self._writers: dict[Name, int] = {}
        """By key, how many jobs want it in bundles that are locking."""
        self._next_wave: list[Job] = []
        self._wave: set[Bundle] = set()
        """The bundles of the last one that are locking."""
        self._wave_began = 0.0
        self._wave_jobs_max = WAVE_JOBS_FIRST

    def add(self, job: Job) -> None:
        """Has a job begin at the end of the turn."""
        self._ready.append(job)

    def _rejoin(self, job: Job) -> None:
        self._next_wave.append(job)

    def has_work(self) -> bool:
        """Whether `begin` has something to do."""
        return bool(self._ready or (self._next_wave and not self._wave)) or self.solo.has_work()

    def tick(self) -> None:
        """A heartbeat has passed."""
        waited_us = 1e6 * (self.node.now() - self._wave_began)
        if waited_us > WAVE_PATIENCE * self.shards.coordinator.prepare_timeout_us:
            self._wave.clear()
        for job in self.solo.take_overdue():
            self._answer(job, Verdict.NOT_DONE, 0)

    # -- who goes with whom

    def begin(self) -> None:
        """Makes bundles of the jobs that need not wait."""
        self.solo.advance()
        # A node that is lost may have left locks in any shard, and nobody is to wait for them on another's account.
        is_outage = not self.shards.coordinator.hears(self.shards.slots.shards)
        if self._next_wave and not self._wave:
            wave, self._next_wave = self._next_wave[: self._wave_jobs_max], self._next_wave[self._wave_jobs_max :]
            self._wave = set(self._begin(wave, is_ordered=True, are_apart=is_outage))
            self._wave_began = self.node.now()
            if self._wave and self._next_wave:
                self._wave_jobs_max *= 2
        ready, self._ready = self._ready, []
        is_far = any(replica.knows_early for replica in self.shards.replicas.values())
        free: list[Job] = []
        contended: list[Job] = []
        for job in ready:
            rivals = self.rivals(job.names, is_read_only=not job.request.is_write)
            if not rivals and not job.has_met_locks:
                free.append(job)
            elif (is_far or is_outage) and rivals < HOT_JOBS:
                contended.append(job)
            else:
                self._next_wave.append(job)
        self._begin(free, is_ordered=False)
        self._begin(contended, is_ordered=True, are_apart=True)

    def rivals(self, names: list[Name], *, is_read_only: bool) -> int:
        """How many jobs of this node are in the way at the most wanted of these keys."""
        most = 0
        for name in names:
            most = max(most, self._writers.get(name, 0) + (0 if is_read_only else self._readers.get(name, 0)))
        return most

    def _count(self, bundle: Bundle, step: int) -> None:
        counts = self._readers if bundle.is_read_only else self._writers
        for job in bundle.jobs:
            for names in job.divided.values():
                for name in names:
                    count = counts.pop(name, 0) + step
                    if count:
                        counts[name] = count

    def _begin(self, jobs: list[Job], *, is_ordered: bool, are_apart: bool = False) -> list[Bundle]:
        """Begins jobs. For `is_ordered` see `Coordinator.begin`, for `are_apart` `_pack`."""
        readers: list[Job] = []
        writers: list[Job] = []
        for job in jobs:
            if is_abandoned(job):
                continue
            if not self.shards.coordinator.hears(job.divided):
                self.solo.add(job)
            elif not job.request.is_write:
                readers.append(job)
            else:
                writers.append(job)
        kinds = (_conflicting(readers) if are_apart else [[each] for each in readers], _conflicting(writers))
        bundles = [bundle for sets in kinds if sets for bundle in self._pack(sets, are_apart=are_apart)]
        for bundle in bundles:
            self._prepare(bundle, is_ordered=is_ordered)
        return bundles

    def _pack(self, sets: list[list[Job]], *, are_apart: bool) -> list[Bundle]:
        """Bundles in which these sets of jobs stay together, as far as there is room.

        Args:
            are_apart: whether no set joins another.
        """
        used = {shard for jobs in sets for one in jobs for shard in one.divided}
        leaders = {shard: self.shards.leaders.of(ShardId(shard))[0] for shard in used}
        bundles: list[Bundle] = []
        last: dict[frozenset[int], Bundle] = {}
        for jobs in sets:
            nodes = frozenset([self.shards.node, *[leaders[each] for one in jobs for each in one.divided]])
            bundle = None if are_apart else last.get(nodes)
            for job in jobs:
                if bundle is None or not bundle.has_room(job):
                    bundle = last[nodes] = Bundle(is_read_only=not job.request.is_write)
                    bundles.append(bundle)
                bundle.add(job)
        return bundles

    # -- one of them

    def _prepare(self, bundle: Bundle, *, is_ordered: bool = False, replaces: TransactionId | None = None) -> None:
        self._count(bundle, 1)
        divided: dict[int, list[Name]] = {}
        for name, shard in bundle.owners.items():
            divided.setdefault(shard, []).append(name)
        self.shards.coordinator.begin(
            SharedTicket(partial(self._finished, bundle)),
            self.combining.parts(bundle, divided, runs_locked=True),
            is_read_only=bundle.is_read_only,
            combine=partial(self._combine, bundle),
            is_tentative=True,
            is_ordered=is_ordered,
            replaces=replaces,
            may_lack=len(bundle.jobs) > 1 and not is_ordered and replaces is None,
        )

    def _combine(self, bundle: Bundle, results: Mapping[int, bytes]) -> dict[int, list[Effect]] | None:
        """All shards have voted: runs the jobs. Returns every shard's effects; None: nothing is to be committed."""
        is_in_wave = bundle in self._wave
        self._make_way(bundle)
        blocked = {(lock.db, lock.key) for lock in self.shards.coordinator.lacking(self.shards.coordinator.combined)}
        if blocked:
            self._leave_out(bundle, blocked)
        return self.combining.combine(bundle, results, partial(self._run, bundle, is_in_wave)) if bundle.jobs else None

    def _leave_out(self, bundle: Bundle, blocked: set[tuple[int, bytes | None]]) -> None:
        """It has not got these keys. Who wants one waits for it in another bundle."""
        jobs, bundle.jobs = bundle.jobs, []
        for job in jobs:
            if blocked.isdisjoint(job.names):
                bundle.jobs.append(job)
            else:
                job.has_met_locks = True
                self._ready.append(job)
        bundle.owners = {name: shard for name, shard in bundle.owners.items() if name not in blocked}

    def _run(self, bundle: Bundle, is_in_wave: bool, scratch: Scratch) -> None:
        """Runs the jobs that there is time for. The others leave."""
        now, missing = self.node.now, scratch.missing
        latest = now() + SECONDS_MAX
        for count, job in enumerate(bundle.jobs, 1):
            self.combining.run(job, scratch)
            is_late = now() > latest
            if is_late and count < len(bundle.jobs):
                self._wave_jobs_max = max(WAVE_JOBS_MIN, 2 * count)
            if missing.needs_all_shards() or is_late:
                self._ready += bundle.jobs[count:]
                bundle.jobs = bundle.jobs[:count]
                break
        if missing:
            self._grow(bundle, missing, is_in_wave=is_in_wave)

    def _grow(self, bundle: Bundle, missing: Missing, *, is_in_wave: bool) -> None:
        """Passes jobs and locks on to a bundle that has these keys, too, if there may be one."""
        more = {name: int(self.shards.slots.shard_of(name[1])) for name in missing.names}
        is_much = missing.needs_all_shards() or len(more) > NAMES_MAX
        if is_much or bundle.growths >= GROWTHS_MAX or not self.shards.coordinator.hears(more.values()):
            return
        heir = Bundle(is_read_only=bundle.is_read_only)
        heir.jobs, bundle.jobs = bundle.jobs, []
        heir.owners, heir.growths = bundle.owners | more, bundle.growths + 1
        if is_in_wave:
            self._wave.add(heir)
        self._prepare(heir, replaces=self.shards.coordinator.combined)

    def _make_way(self, bundle: Bundle) -> None:
        """Its commit, or its abort, reaches the leaders ahead of whatever begins now."""
        if bundle.is_locking:
            bundle.is_locking = False
            self._wave.discard(bundle)
            self._count(bundle, -1)

    def _finished(self, bundle: Bundle, result: Finished) -> None:
        """Its only attempt is over."""
        self._make_way(bundle)
        jobs, bundle.jobs, bundle.owners = bundle.jobs, [], {}  # the coordinator keeps tickets for a while
        if result.verdict in (Verdict.DONE, Verdict.UNKNOWN):
            self.committed += 1
            self.committed_jobs += len(jobs)
            for job in jobs:
                self._answer(job, result.verdict, result.ts)
            return
        if result.verdict is Verdict.MOVED:
            for moved in result.results.values():
                self.shards.slots.learn(decode_moved(moved))
            for job in jobs:
                self._answer(job, Verdict.MOVED, 0)
            return
        blocked = {(lock.db, lock.key) for lock in result.blocked}
        may_repeat = bool(blocked) or bundle.could_not_borrow or any(bool(job.missing) for job in jobs)
        for job in jobs:
            job.setbacks += 1
            if blocked and (job.setbacks >= CONFLICTS_MAX or not blocked.isdisjoint(job.names)):
                job.has_met_locks = True
            if job.missing:
                self._answer(job, Verdict.DECLINED, 0)  # it begins anew, with these keys
            elif may_repeat and job.may_join and job.setbacks < SETBACKS_MAX:
                self._ready.append(job)
            else:
                self._wave_jobs_max = WAVE_JOBS_MIN  # long turns may be why it has failed
                self.solo.add(job)

    def _answer(self, job: Job, verdict: Verdict, ts: int) -> None:
        self.combining.requests.answered(Finished(job.ticket, verdict, {}, ts))


def _conflicting(jobs: list[Job]) -> list[list[Job]]:
    """Divides jobs into as many sets as possible of which no two have a key in common (union-find). Keeps the order."""
    parents = list(range(len(jobs)))
    first: dict[Name, int] = {}
    for at, job in enumerate(jobs):
        for name in job.names:
            other = first.setdefault(name, at)
            if other != at:
                parents[_root(parents, at)] = _root(parents, other)
    sets: dict[int, list[Job]] = {}
    for at, job in enumerate(jobs):
        sets.setdefault(_root(parents, at), []).append(job)
    return list(sets.values())


def _root(parents: list[int], at: int) -> int:
    while parents[at] != at:
        parents[at] = parents[parents[at]]
        at = parents[at]
    return at
