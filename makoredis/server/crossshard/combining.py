"""A job on keys of several shards, at its coordinator.

The values of all keys are fetched under locks, the commands run here on a keyspace that holds just those (`workspace`),
and the shards get their effects, all or none (`makoredis.txn.commit.coordinator`).
"""

import traceback
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from functools import partial
from itertools import islice
from random import Random
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal
from makoredis.base.record import wire_encode
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.data.slot_table import SlotTable
from makoredis.server.crossshard.delta_fetch import Borrowing, Values
from makoredis.server.crossshard.escalation import LockedShards
from makoredis.server.crossshard.group_commit import Bundle, Bundles, may_join
from makoredis.server.crossshard.parts import Missing
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.operations import Fetch, Surveyed, decode_surveyed
from makoredis.server.lookup.keys import Name, lock_on_all, locks_on
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.request import constants
from makoredis.server.request.handlers import Handlers
from makoredis.server.state.oversize import TOO_LARGE, Oversize
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.commit.coordinator import PATIENCE_MAX_US, Finished, Verdict
from makoredis.txn.commit.messages import Part
from resp.encode import encode
from resp.replies import NULL_ARRAY

if TYPE_CHECKING:
    from makoredis.server.jobs.jobs import Jobs

NAME_US = 25
"""What it takes to list, send and take in the name of a key, on a busy machine."""
FEW_NAMES = 1000
"""So many fit into the time that any transaction has."""


class Combining:
    """Runs jobs on values from anywhere."""

    def __init__(
        self, jobs: "Jobs", node: Node, clock: TurnClock, handlers: Handlers, pubsub: PubSub, oversize: Oversize
    ) -> None:
        self.jobs = jobs
        self.node = node
        self.clock = clock
        self.handlers = handlers
        self.pubsub = pubsub
        self.oversize = oversize
        self.shards = node.shards
        self.requests = jobs.requests
        self.scripting = handlers.scripting
        self.borrowing = Borrowing(node)
        self.bundles = Bundles(self)

    def begin(self, job: Job, divided: dict[int, list[Name]]) -> None:
        """Begins a job over the shards of these keys, with others if that may be."""
        finished, again = partial(self._finished, job), partial(self.jobs.again, job)
        outstanding = self.requests.await_outcome(job.session, finished, again)
        self.jobs.own(job, outstanding)
        job.ticket = self.requests.ticket(outstanding, 0)
        job.divided, job.may_join, job.setbacks, job.since_us = divided, may_join(job), 0, 0
        if job.may_join:
            self.bundles.add(job)
        else:
            self.bundles.solo.add(job)

    def coordinate(self, job: Job, on_end: Callable[[], None]) -> None:
        """Makes it a transaction by itself."""
        bundle = _alone(job)
        self.shards.coordinator.begin(
            job.ticket,
            self.parts(bundle, job.divided, runs_locked=not bundle.is_read_only),
            is_read_only=bundle.is_read_only,
            combine=None if bundle.is_read_only else partial(self.combine, bundle, run=partial(self.run, job)),
            combine_us=self._expected_us(job),
            since_us=job.since_us,
            on_end=on_end,
        )

    def _expected_us(self, job: Job) -> int:
        """About how long a job holds its locks."""
        if job.is_escalated:
            return PATIENCE_MAX_US
        walked = 0
        for number in job.walks or ():
            walked += sum(self._sizes(number))
        for number, wanted in job.ranges:
            sizes = self._sizes(number)
            walked += sum(sizes) if wanted.limit is None else sum([min(size, wanted.limit) for size in sizes])
        return int(job.seconds * 1e6) + NAME_US * max(0, walked - FEW_NAMES)

    def _sizes(self, number: int) -> list[int]:
        """How many keys each shard has in a database."""
        shards, sizes = self.shards, list[int]()
        for shard in shards.slots.shards:
            if shards.holds(shard):
                sizes.append(shards.snapshot.local[shard].space.databases[number].size)
            elif (summary := self.node.summaries.of(shard)) is not None and number in summary.databases:
                sizes.append(summary.databases[number][0])
        return sizes

    def parts(self, bundle: Bundle, divided: dict[int, list[Name]], *, runs_locked: bool) -> dict[int, Part]:
        """What each shard has to fetch. Jobs that share a bundle differ only in their keys, as far as shards know.

        Args:
            runs_locked: False for what is run when the locks are gone, so that it may take as long as it likes.
        """
        job, parts = bundle.jobs[0], dict[int, Part]()
        writes, after_ts = job.request.is_write, max([each.session.seen_ts for each in bundle.jobs])
        may_borrow = runs_locked and all(each.may_borrow for each in bundle.jobs)
        walks = None if job.walks is None else sorted(job.walks)
        whole = [] if walks is None else lock_on_all(is_exclusive=writes)
        for shard, names in divided.items():
            known_ts = self.borrowing.known_ts(shard) if may_borrow else 0
            fetch = Fetch(names, job.request.no_touch, writes, known_ts, walks, [*job.ranges], job.is_escalated)
            locks = whole + locks_on(names, is_exclusive=writes)
            parts[shard] = Part(wire_encode(fetch), locks, job.watched(names), after_ts)
        return parts

    def combine(
        self, bundle: Bundle, results: Mapping[int, bytes], run: Callable[[Scratch], None]
    ) -> dict[int, list[Effect]] | None:
        """Has `run` run the commands on what was fetched. Returns every shard's effects; None if the run was void, or
        there was none: a disk is full, or a value cannot be borrowed."""
        if b"" in results.values():
            return self._fail(bundle, None)
        job, surveys = bundle.jobs[0], {shard: decode_surveyed(results[shard]) for shard in sorted(results)}
        refusal = next((survey.refusal for survey in surveys.values() if survey.refusal is not None), None)
        if refusal is not None:
            bundle.dissolve()
            if not bundle.is_shared:
                job.refusal, job.request.is_write = refusal, False
            return None
        values = self.borrowing.values(surveys, bundle.owners)
        if values is None:
            bundle.could_not_borrow = True
            for each in bundle.jobs:
                each.may_borrow = False
            return None
        owner = self._owner({key: shard for (_, key), shard in bundle.owners.items()}, surveys)
        if job.is_escalated:
            values.read_other = LockedShards(self.shards, surveys, owner).read
        scratch = self._try(bundle.jobs, bundle.owners, values, run)
        if scratch.missing:
            return None
        if not self.oversize.takes((scratch.effects, scratch.notices)):  # each shard logs it whole
            return self._fail(bundle, TOO_LARGE)
        if job.request.is_write:
            self.shards.coordinator.notify(scratch.notices)
        return scratch.effects_by_shard(owner, results)

    def _fail(self, bundle: Bundle, error: ClientError | None) -> dict[int, list[Effect]] | None:
        """Nothing may take place. A job that is alone is answered with the error; None: with an internal one."""
        if bundle.is_shared:
            bundle.dissolve()
            return None
        bundle.jobs[0].fail(constants.INTERNAL_ERROR if error is None else self.handlers.stats.error_reply(error))
        return {}

    def run_alone(self, job: Job, values: Values) -> None:
        """Runs a job's commands on these values, outside any transaction."""
        self._try([job], job.locked_names(), values, partial(self.run, job))

    def _try(self, jobs: list[Job], names: Iterable[Name], values: Values, run: Callable[[Scratch], None]) -> Scratch:
        """Has `run` run jobs in a workspace that guesses from this node's snapshot."""
        first = jobs[0]
        rng = self.node.rng if first.walks is None else Random(first.seed)
        ranges = dict(zip(first.ranges, zip(*[survey.ranges for survey in values.surveys])))
        scratch = Scratch(self.node, self.handlers, names, values, rng, self.jobs.snapshot.guess, ranges)
        scratch.access.count_receivers = self.pubsub.count_receivers
        routes = [route for job in jobs for route in job.request.routes]
        with closing(scratch), self.requests.accounts.trying(routes, scratch.missing):
            run(scratch)
        return scratch

    def run(self, job: Job, scratch: Scratch) -> None:
        """Runs a job's commands, behind whatever has run there before, and notes what it is the first to lack."""
        if job.is_killed:
            return
        self.scripting.session = job.session
        began, kill_count = self.node.now(), self.scripting.kill_count
        missing, known_count = scratch.missing, len(scratch.missing.names)
        try:
            scratch.run(job, self.clock.now_ms)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            console.log("error", f"a command of {job.session.address} failed:\n{traceback.format_exc()}")
            job.fail()
        if missing:
            names = job.missing.names | dict.fromkeys(islice(missing.names, known_count, None))
            job.missing = Missing(names, missing.sizes, set(missing.walks), dict(missing.ranges), missing.is_building)
        job.seconds = self.node.now() - began
        if job.seconds > self.node.settings.tick_seconds:
            self.node.keep_alive()
        if self.scripting.kill_count > kill_count:
            job.is_killed = sum([route.kind not in (MULTI, EXEC) for route in job.request.routes]) == 1

    def _owner(self, shards: Mapping[bytes, int], surveys: Mapping[int, Surveyed]) -> Callable[[bytes], int]:
        """Says whose a key is: whom it was fetched from, or who says so of itself."""
        tables: dict[int, SlotTable] = {}

        def owner(key: bytes) -> int:
            known = shards.get(key)
            if known is not None:
                return known
            if not tables:
                tables.update({shard: SlotTable.decode(each.table) for shard, each in surveys.items() if each.table})
            claims = (shard for shard, table in tables.items() if table.shard_of(key) == shard)
            return next(claims, self.shards.slots.shard_of(key))

        return owner

    def _finished(self, job: Job, finished: Finished) -> None:
        if finished.verdict is Verdict.WATCH_FAILED:
            job.finish(job.request.failed(encode(NULL_ARRAY, job.request.protocol)))
        elif finished.verdict is Verdict.DONE:
            job.missing = Missing()  # its bundle may have grown by that
            if finished.results and _runs_unlocked(job):  # in a shared bundle it has run already
                self.combine(_alone(job), finished.results, partial(self.run, job))
            self.jobs.complete(job)
        elif job.missing:
            self.jobs.complete(job)
        else:
            self.jobs.begin(job)


def _runs_unlocked(job: Job) -> bool:
    """An escalated job reads the local replicas, so it has to run under its locks even if it only reads. It commits
    through the logs then, too: the lease that would confirm a read does not outlast a long run."""
    return not job.request.is_write and not job.is_escalated


def _alone(job: Job) -> Bundle:
    bundle = Bundle(is_read_only=_runs_unlocked(job), is_shared=False)
    bundle.add(job)
    return bundle
