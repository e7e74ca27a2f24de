"""A job on keys of several shards, at its coordinator.

The values of all keys are fetched under locks, the commands run here on a keyspace that holds just those (`scratch`),
and the shards get their effects, all or none (`makoredis.txn.coordinator`).
"""

import traceback
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from makoredis.base.errors import Fatal
from makoredis.base.record import wire_encode
from makoredis.data.effects import Effect
from makoredis.data.slot_table import SlotTable
from makoredis.data.values import Value
from makoredis.server.oversize import TOO_LARGE
from makoredis.server.shards import pipelines
from makoredis.server.shards.job import Job
from makoredis.server.shards.keys import Name, lock_on_all, locks_on
from makoredis.server.shards.operations import Fetch, Run, Survey, Surveyed, decode_fetched, decode_surveyed
from makoredis.server.shards.performing import decoded, refusal_among
from makoredis.server.shards.scratch import Scratch
from makoredis.txn.coordinator import Finished, Verdict
from makoredis.txn.messages import Part

if TYPE_CHECKING:
    from makoredis.server.shards.router import Router


class Combining:
    """Runs jobs on values from anywhere."""

    def __init__(self, router: "Router") -> None:
        self.router = router
        self.server = router.server
        self.requests = router.requests

    def begin(self, job: Job, divided: dict[int, list[Name]]) -> None:
        """Begins a transaction over the shards of these keys."""
        is_read_only = job.run.is_read_only
        shards = {key: shard for shard, names in divided.items() for _, key in names}
        parts = {shard: self._part(job, names) for shard, names in divided.items()}
        self.requests.coordinate(
            job.session,
            parts,
            lambda finished: self._finished(job, finished),
            partial(self.router.again, job),
            is_read_only=is_read_only,
            combine=None if is_read_only else lambda results: self._combine(job, results, shards),
            held=job.held,
        )

    def _part(self, job: Job, names: list[Name]) -> Part:
        """What a shard has to fetch for a job."""
        is_exclusive = not job.run.is_read_only
        locks, watches = locks_on(names, is_exclusive=is_exclusive), job.watched(names)
        after_ts = job.session.seen_ts
        if job.walks is None:
            return Part(wire_encode(Fetch(names, job.run.no_touch, is_exclusive)), locks, watches, after_ts)
        survey = Survey(names, sorted(job.walks), is_exclusive)
        return Part(wire_encode(survey), [*lock_on_all(is_exclusive=is_exclusive), *locks], watches, after_ts)

    def _combine(
        self, job: Job, results: Mapping[int, bytes], shards: Mapping[bytes, int]
    ) -> dict[int, list[Effect]] | None:
        """Runs the commands on what was fetched. Returns every shard's effects; None if the run was void, or the job is
        to be declined because a disk is full."""
        if b"" in results.values():
            job.fail()
            return {}
        surveys: dict[int, Surveyed] = {}
        if job.walks is None:
            fetched = [row for encoded in results.values() for row in decode_fetched(encoded)]
        else:
            surveys = {shard: decode_surveyed(encoded) for shard, encoded in sorted(results.items())}
            fetched = [row for survey in surveys.values() for row in survey.values]
        job.refusal = job.refusal or refusal_among(fetched)
        if job.refusal is not None and not job.run.is_read_only:
            return None
        scratch = self.run(job, decoded(fetched), surveys.values())
        if scratch is None:
            return None if job.missing else {}
        if not self.server.oversize.fits(scratch.access, None):  # every shard that takes part logs it whole
            job.fail(self.server.error_reply(TOO_LARGE))
            return {}
        return scratch.effects(self._owner(shards, surveys), results)

    def run(
        self, job: Job, rows: Iterable[tuple[int, bytes, Value, int]], surveys: Iterable[Surveyed]
    ) -> Scratch | None:
        """Runs a job's commands on these values. None: it has failed, or is void."""
        seed = None if job.walks is None else job.seed
        scratch = Scratch(self.server, [*job.names, *job.watches], rows, surveys, seed, self.router.snapshot.guess)
        self.server.dispatcher.session = job.session
        is_sure = not job.is_open and job.walks is None
        seconds_max = inf if job.together is None else pipelines.SECONDS_MAX
        try:
            with nullcontext() if is_sure else self.requests.accounts.trying(scratch.missing):
                job.ran = scratch.run(job.run, job.refusal, seconds_max)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            self.server.log("error", f"a command of {job.session.address} failed:\n{traceback.format_exc()}")
            job.fail()
            return None
        job.missing = scratch.missing
        if job.session.tracking is not None:
            job.session.tracking.script_reads = scratch.access.script_reads
        return None if job.missing else scratch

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
            return next(claims, self.router.slots.shard_of(key))

        return owner

    def _finished(self, job: Job, finished: Finished) -> None:
        if finished.verdict is Verdict.WATCH_FAILED:
            job.finish(None)
            return
        if finished.verdict is Verdict.DECLINED and not job.missing:
            job.run = Run(job.run.protocol, job.run.commands, is_read_only=True, no_touch=job.run.no_touch)
            self.router.begin(job)
            return
        if job.run.is_read_only:
            self._combine(job, finished.results, {})
        self.router.complete(job)
