"""A job on keys of several shards, at its coordinator.

The values of all keys are fetched under locks, the commands run here on a keyspace that holds just those (`workspace`),
and the shards get their effects, all or none (`makoredis.txn.commit.coordinator`).
"""

import traceback
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.errors import Fatal
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.node import Node
from makoredis.data.effects import Effect
from makoredis.data.slot_table import SlotTable
from makoredis.server.clock import TurnClock
from makoredis.server.crossshard.delta_fetch import Borrowing, Values
from makoredis.server.crossshard.escalation import LockedShards
from makoredis.server.crossshard.group_commit import Bundles, may_join
from makoredis.server.crossshard.solo import Member
from makoredis.server.crossshard.workspace import Scratch
from makoredis.server.jobs.job import Job
from makoredis.server.jobs.operations import Fetch, Survey, Surveyed, decode_fetched, decode_surveyed
from makoredis.server.jobs.performing import refusal_among
from makoredis.server.jobs.ranges import Ranges
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.request import constants
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.keys import Name, lock_on_all, locks_on
from makoredis.server.request.oversize import TOO_LARGE, Oversize
from makoredis.txn.commit.coordinator import PATIENCE_MAX_US, Finished, Verdict
from makoredis.txn.commit.messages import Part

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
        ticket = self.requests.await_outcome(job.session, finished, again)
        member = Member(job, ticket, divided, may_join=may_join(job))
        if member.may_join:
            self.bundles.add(member)
        else:
            self.bundles.solo.add(member)

    def coordinate(self, member: Member, on_end: Callable[[], None]) -> None:
        """Makes it a transaction by itself."""
        job, divided = member.job, member.divided
        # An escalated job reads the local replicas, so it has to run under its locks even if it only reads. It commits
        # through the logs then, too: the lease that would confirm a read does not outlast a long run.
        is_read_only = job.run.is_read_only and not job.is_escalated
        shards = {key: shard for shard, names in divided.items() for _, key in names}
        parts = {shard: self._part(job, shard, names) for shard, names in divided.items()}
        combine = None if is_read_only else partial(self._combine, job, shards=shards)
        self.shards.coordinator.begin(
            member.ticket,
            parts,
            is_read_only=is_read_only,
            combine=combine,
            combine_us=self._expected_us(job),
            since_us=member.since_us,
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

    def _part(self, job: Job, shard: int, names: list[Name]) -> Part:
        """What a shard has to fetch for a job."""
        is_exclusive = not job.run.is_read_only
        locks, watches = locks_on(names, is_exclusive=is_exclusive), job.watched(names)
        after_ts = job.session.seen_ts
        if job.walks is None:
            # What only reads is run when the locks are gone, so that it may take as long as it likes.
            known_ts = self.borrowing.known_ts(shard) if is_exclusive and job.may_borrow else 0
            return Part(wire_encode(Fetch(names, job.run.no_touch, is_exclusive, known_ts)), locks, watches, after_ts)
        replica_ts = self.borrowing.known_ts(shard) if job.may_borrow else 0
        survey = Survey(names, sorted(job.walks), is_exclusive, replica_ts if job.is_escalated else None, [*job.ranges])
        return Part(wire_encode(survey), [*lock_on_all(is_exclusive=is_exclusive), *locks], watches, after_ts)

    def _combine(
        self, job: Job, results: Mapping[int, bytes], shards: Mapping[bytes, int]
    ) -> dict[int, list[Effect]] | None:
        """Runs the commands on what was fetched. Returns every shard's effects; None if the run was void, or there was
        none: a disk is full, or a value cannot be borrowed."""
        if b"" in results.values():
            job.fail()
            return {}
        surveys: dict[int, Surveyed] = {}
        if job.walks is None:
            fetched = {shard: decode_fetched(encoded) for shard, encoded in results.items()}
        else:
            surveys = {shard: decode_surveyed(encoded) for shard, encoded in sorted(results.items())}
            fetched = {shard: survey.values for shard, survey in surveys.items()}
        job.refusal = job.refusal or refusal_among(fetched.values())
        if job.refusal is not None and not job.run.is_read_only:
            return None
        values = self.borrowing.values(fetched)
        bases = self.borrowing.bases(surveys)
        if values is None or bases is None:
            job.may_borrow = False
            return None
        owner = self._owner(shards, surveys)
        if job.is_escalated:
            values.read_other = LockedShards(bases, surveys, owner).read
        scratch = self.run_alone(job, values, surveys.values())
        if job.missing:
            return None
        if not self.oversize.takes((scratch.effects, scratch.notices)):  # each shard logs it whole
            job.fail(self.handlers.stats.error_reply(TOO_LARGE))
            return {}
        if not job.run.is_read_only:
            self.shards.coordinator.notify(scratch.notices)
        return scratch.effects_by_shard(owner, results)

    def scratch(
        self,
        names: Iterable[Name],
        values: Values,
        surveys: Iterable[Surveyed] = (),
        seed: int | None = None,
        ranges: Ranges | None = None,
    ) -> Scratch:
        """A workspace that guesses from this node's snapshot."""
        guess = self.jobs.snapshot.guess
        return Scratch(self.node, self.clock, self.handlers, self.pubsub, names, values, surveys, seed, guess, ranges)

    def run_alone(self, job: Job, values: Values, surveys: Collection[Surveyed] = ()) -> Scratch:
        """Runs a job's commands on these values."""
        names, seed = job.locked_names(), None if job.walks is None else job.seed
        ranges = Ranges(job.ranges, [survey.ranges for survey in surveys])
        scratch = self.scratch(names, values, surveys, seed, ranges)
        with closing(scratch), self.requests.accounts.trying(job.run.commands, scratch.missing):
            self.run(job, scratch)
        job.missing = scratch.missing
        return scratch

    def run(self, job: Job, scratch: Scratch) -> None:
        """Runs a job's commands, behind whatever has run there before."""
        if job.is_killed:
            return
        self.scripting.session = job.session
        began, kill_count = self.node.now(), self.scripting.kill_count
        try:
            job.ran = scratch.run(
                job.run, job.refusal, inf if job.run_apart is None else constants.PIPELINE_SECONDS_MAX
            )
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            console.log("error", f"a command of {job.session.address} failed:\n{traceback.format_exc()}")
            job.fail()
        job.seconds = self.node.now() - began
        if job.seconds > self.node.settings.tick_seconds:
            self.node.keep_alive()
        job.is_killed = self.scripting.kill_count > kill_count and len(job.run.commands) == 1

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
            job.finish(None)
            return
        if finished.verdict is Verdict.DECLINED and not job.missing:
            if job.refusal is not None:
                job.run = changed(job.run, is_read_only=True, may_block=False)
            self.jobs.begin(job)
            return
        if job.run.is_read_only and finished.results and not job.is_escalated:  # in a bundle it has run already
            self._combine(job, finished.results, {})
        self.jobs.complete(job)
