"""A replica's side of a comparison: the digests of the keys that the leader names, and the names of its own keys."""

import traceback
from collections import deque
from collections.abc import Callable, Generator
from functools import partial

from makoredis.base import console
from makoredis.base.errors import StorageError, Unreadable
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.jobs import WAIT, Steps, Wait
from makoredis.cluster.net.verify_messages import Cursor, DigestRequest, DigestResponse, Name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.shards import Shards
from makoredis.cluster.verify.listing import IN_LOG, IN_MEMORY, IN_ROWS, IN_RUN, next_names
from makoredis.cluster.verify.stored import Outdated, StoredReplica
from makoredis.data.blocks import cut
from makoredis.data.digest import total
from makoredis.data.run_digest import UNKNOWN, digest_of
from makoredis.data.slot_table import position_of
from makoredis.txn.follower import Local
from makoredis.txn.replica.replica import Replica
from makoredis.txn.replica.samples import RunSample, Sample, Sampler

PATIENCE_SECONDS = 5.0
"""A request is given up if the replica has not reached its timestamps by then, and so is an unused stored replica."""
ALIVE_SECONDS = 1.0
"""While a request takes long, the leader hears this often that it is being worked on."""
REQUESTS_MAX = 4096
"""More requests are dropped, and the leader repeats them."""
LISTED_BYTES, NAME_OVERHEAD_BYTES = 64 << 10, 16
"""A response lists names of about this size. The next request waits for it, and often for a tick too."""
RUN_NAMES_MAX = 4096


class _Unable(Exception):
    """The replica cannot tell for a request's timestamps."""


class _Task:
    """One request, with the samples that were registered when it arrived."""

    def __init__(self, sender: NodeId, request: DigestRequest, local: Local, since: float) -> None:
        self.sender = sender
        self.request = request
        self.local = local
        self.since = since
        self.memory: Sampler | None = None
        """None on the leader, which has its own digests."""
        self.stored: StoredReplica | None = None
        self.samples: dict[Sampler, list[Sample]] = {}
        self.runs: dict[Sampler, list[RunSample]] = {}


class Responder:
    """Answers the requests of all shards' leaders, in the order of their arrival."""

    def __init__(
        self,
        shards: Shards,
        keepers: Keepers,
        send: Callable[[NodeId, DigestResponse], None],
        now: Callable[[], float],
        report_damage: Callable[[str], None],
        is_slice_over: Callable[[], bool],
    ) -> None:
        self._is_slice_over = is_slice_over
        self._shards = shards
        self._keepers = keepers
        self._send = send
        self._now = now
        self._report_damage = report_damage
        self.tasks: deque[_Task] = deque()
        self._samplers: dict[Replica, Sampler] = {}
        self._stored: dict[int, tuple[StoredReplica, float]] = {}
        """By comparison, with the time of its last use."""
        self._alive_at = 0.0

    def take(self, sender: NodeId, request: DigestRequest) -> None:
        """Registers a request's samples at once, before the entries that follow it are applied."""
        group = self._shards.groups.get(ShardId(request.shard))
        if len(self.tasks) >= REQUESTS_MAX:
            return
        if group is None or group.is_witness() or (request.is_stored and group.is_volatile):
            problem = "durability 'memory' has no log" if group and group.is_volatile else "it has no data of the shard"
            self._send(sender, DigestResponse(request.comparison, request.number, problem=problem))
            return
        task = _Task(sender, request, group.snapshot.local[request.shard], self._now())
        self.tasks.append(task)
        if isinstance(task.local, Replica):
            task.memory = self._samplers.setdefault(task.local, Sampler(task.local))
            task.memory.attach()
        if request.is_stored and self._is_current(task):
            task.stored = self._stored_for(request)
        for sampler in filter(None, (task.memory, task.stored)):
            runs = [RunSample(run.db, run.first, run.last, run.apart, request.ts) for run in request.runs]
            if (not runs or sampler.add_runs(runs)) and (samples := sampler.add(request.keys)) is not None:
                task.samples[sampler], task.runs[sampler] = samples, runs

    def _stored_for(self, request: DigestRequest) -> StoredReplica | None:
        stored, _ = self._stored.get(request.comparison, (None, 0.0))
        if stored is None or stored.is_closed:
            keeper = self._keepers.of[ShardId(request.shard)]
            if not keeper.checkpointer.store.is_open or keeper.receiver.is_installing:
                return None
            try:
                stored = StoredReplica(keeper.checkpointer)
            except StorageError as error:
                self._report_damage(str(error))
                return None
            except Exception as error:  # noqa: BLE001 - a check must not end the node that it checks
                failure_text(error)
                return None
        self._stored[request.comparison] = (stored, self._now())
        return stored

    def tick(self) -> None:
        """Tells the leaders that wait that this node is at work, and closes the stored replicas that nobody uses."""
        now, used = self._now(), {task.request.comparison: task.sender for task in self.tasks}
        if now >= self._alive_at + ALIVE_SECONDS:
            self._alive_at = now
            for comparison, sender in used.items():
                self._send(sender, DigestResponse(comparison, 0))
        for comparison, (stored, used_at) in list(self._stored.items()):
            if comparison not in used and now > used_at + PATIENCE_SECONDS:
                stored.close()
                del self._stored[comparison]

    def close(self) -> None:
        while self._stored:
            self._stored.popitem()[1][0].close()

    def steps(self) -> Steps:
        """The job, which ends when no request is left."""
        while self.tasks:
            task = self.tasks[0]
            respond = partial(DigestResponse, task.request.comparison, task.request.number)
            try:
                response = yield from self._while_current(task, self._answer(task))
            except (_Unable, Unreadable, Outdated) as error:
                if task.stored is not None and isinstance(error, Outdated):
                    task.stored.close()
                response = respond()
            except StorageError as error:
                self._report_damage(str(error))
                response = respond(problem=str(error))
            except Exception as error:  # noqa: BLE001 - a check must not end the node that it checks
                if task.stored is not None:
                    task.stored.close()
                response = respond(problem=failure_text(error))
            for sampler, samples in task.samples.items():
                for sample in samples:
                    sampler.discard(sample)
                for run in task.runs[sampler]:
                    del sampler.runs[run]
            self._send(self.tasks.popleft().sender, response)
        while self._samplers:
            self._samplers.popitem()[0].before_apply = None

    def _is_current(self, task: _Task) -> bool:
        """Returns whether the replica has been the same, under the same leader, since the request arrived."""
        request, stored = task.request, task.stored
        group = self._shards.groups.get(ShardId(request.shard))
        if group is None or group.term != request.epoch or group.snapshot.local[request.shard] is not task.local:
            return False
        store = self._keepers.of[group.shard].checkpointer.store
        return stored is None or (store.is_open and store.engine is stored.engine and not stored.is_closed)

    def _while_current(
        self, task: _Task, steps: Generator[Wait | None, None, DigestResponse]
    ) -> Generator[Wait | None, None, DigestResponse]:
        while self._is_current(task):
            try:
                while (step := next(steps)) is None and not self._is_slice_over():
                    continue
                yield step
            except StopIteration as end:
                response: DigestResponse = end.value
                return response
        raise Outdated

    def _answer(self, task: _Task) -> Generator[Wait | None, None, DigestResponse]:
        request, memory, stored = task.request, task.memory, task.stored
        if len(task.samples) < (memory is not None) + request.is_stored:
            raise _Unable
        digests = [] if memory is None else (yield from self._digests(task, memory))
        on_disk = None if stored is None else (yield from self._digests(task, stored))
        names, cursor = (None, None) if request.cursor is None else (yield from self._listed(task, request.cursor))
        return DigestResponse(request.comparison, request.number, digests, on_disk, names, cursor)

    def _digests(self, task: _Task, sampler: Sampler) -> Generator[Wait | None, None, list[int]]:
        ts = max([task.request.ts, *(sample.ts for sample in task.samples[sampler])])
        while not sampler.has_passed(ts):
            if isinstance(sampler, StoredReplica) and (yield from sampler.replay(ts)):
                task.since = self._now()
                yield None
            elif self._now() > task.since + PATIENCE_SECONDS:
                raise _Unable
            else:
                if task.request.shard != METADATA:
                    self._shards.freshness.want(ts)
                yield WAIT
        digests = []
        for sample in task.samples[sampler]:
            if isinstance(sampler, StoredReplica):
                yield from sampler.take_in_steps(sample)
            else:
                sampler.take(sample)
            terms, sample.terms, digest = sample.terms, None, 0
            if terms is None:
                raise _Unable
            for term in terms:
                digest += term
                yield None
            digests.append(total([digest]))
        for run in task.runs[sampler]:
            run.is_known &= run.db < len(sampler.replica.space.by_id)
            yield from sampler.run_steps(run) if run.is_known else ()
            digests.append(digest_of(run.total) if run.is_known else UNKNOWN)
        return digests

    def _listed(self, task: _Task, cursor: Cursor) -> Generator[None, None, tuple[list[Name], Cursor | None]]:
        """Lists the names for one response in steps, up to the end of the cursor's source."""
        names, behind = yield from self._names(task, cursor)
        size = _name_bytes(names)
        while behind is not None and behind.source == cursor.source and size < LISTED_BYTES:
            yield None
            more, behind = yield from self._names(task, behind)
            names, size = names + more, size + _name_bytes(more)
        return names, behind

    def _names(self, task: _Task, cursor: Cursor) -> Generator[None, None, tuple[list[Name], Cursor | None]]:
        stored = task.stored
        if cursor.source == IN_RUN:
            return (yield from _run_names(task, cursor))
        if stored is not None and cursor.source == IN_ROWS:
            return (yield from stored.row_names(cursor))
        space = task.local.space
        names, behind = next_names(stored.replica.space if stored and cursor.source == IN_LOG else space, cursor)
        if behind is None and stored is not None:
            behind = Cursor(cursor.first_slot, cursor.last_slot, IN_LOG if cursor.source == IN_MEMORY else IN_ROWS)
        return names, behind


def _run_names(task: _Task, cursor: Cursor) -> Generator[None, None, tuple[list[Name], Cursor | None]]:
    """Returns the next names of one run in memory and on disk, and the cursor behind them."""
    databases, db = task.local.space.by_id, cursor.db
    if db >= len(databases):
        return [], None
    found = cut(databases[db], cursor.position, cursor.last, holds_values=False)
    keys, end = found.others, found.last
    if task.stored is not None:
        keys = list(dict.fromkeys(keys + (yield from task.stored.run_keys(db, cursor.position, end))))
    if len(keys) > RUN_NAMES_MAX:
        end = sorted(map(position_of, keys))[RUN_NAMES_MAX]
        keys = [key for key in keys if position_of(key) <= end]
    return [(db, key) for key in keys], changed(cursor, position=end + 1) if end < cursor.last else None


def failure_text(error: Exception) -> str:
    """Logs an error that no part of a comparison expects, and returns why the node is left out."""
    console.log("error", f"a comparison has failed:\n{traceback.format_exc()}")
    return f"it has failed with {type(error).__name__}; see its log"


def _name_bytes(names: list[Name]) -> int:
    return sum([NAME_OVERHEAD_BYTES + len(key) for _, key in names])
