"""The leader's side of one comparison of a shard's replicas.

The leader takes the digests of a batch of keys as it has them now, pending writes included, and notes the timestamp of
each. The request travels ahead of all later entries, so each replica can take its own digests at the same timestamps.
A batch counts only if all that it showed has become final. Otherwise, or if a replica cannot tell, it is repeated.

A replica may have keys that the leader lacks. So each one lists its names, and those are compared too.

Outside the metadata group, a batch first has one digest for each run of small keys (docs/adr/0143). Only the
other keys, and those of a run that differs, are listed and compared by name.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice

from makoredis.base.errors import Retryable, Unreadable
from makoredis.base.ids import NodeId
from makoredis.base.record import changed, record
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import WAIT, Slice, Steps
from makoredis.cluster.net.verify_messages import Cursor, DigestRequest, DigestResponse, Name, Run
from makoredis.cluster.verify.listing import IN_LOG, IN_RUN, has_name, next_names
from makoredis.data.blocks import last_keyless_ts, written_after
from makoredis.data.digest import MARKED, MISSING, Terms, key_terms, total
from makoredis.data.run_digest import UNKNOWN, SmallKeys, digest_of
from makoredis.data.slot_table import HASH_BITS, SLOT_TABLE_DB, position_of
from makoredis.txn.shard.participant import Participant

BATCH_KEYS = 256
BATCHES_MAX, KEYS_MAX = 512, 8192
"""This much is in flight at most, which bounds the memory on both sides. A batch often ends with its slice after ten
keys, and waits a tick or two for the watermark."""
RUN_SHARE = 4
"""A key in a run counts for the window divided by this, since it has no name in the request."""
TERMS_AT_ONCE = 8
"""A value with more terms ends its batch, and is hashed in steps after the request has left."""
SILENCE_SECONDS = 3.0
"""A request counts as lost when its replica has been silent for this long."""
RETRY_SECONDS = 0.25
PATIENCE_SECONDS = 30.0
"""A replica that cannot answer for a batch within this time is left out of the comparison."""
DIFFERENCES_MAX = 100
"""This many differing keys are kept; the others are only counted. A replica that is outvoted in more is replaced."""


@record
class Difference:
    """One key on which the replicas disagree."""

    name: Name
    digests: dict[int, int]
    """By node, of its memory."""
    stored: dict[int, int]
    """By node, of its checkpoint and log."""
    majority: int | None
    """The digest that more than half of the voters have in memory, if there is one. Marks do not vote."""
    is_chosen: bool = False
    """Whether `majority` is instead the digest of the node that the operator trusts."""

    def outvoted(self) -> list[int]:
        """Returns the nodes whose memory or disk differs from the majority."""
        found = {node for each in (self.digests, self.stored) for node in each if each[node] != self.majority}
        return [] if self.majority is None else sorted(found)


class _Batch:
    """Some keys, some runs, or the next names of one replica, through all attempts."""

    def __init__(self, names: list[Name], since: float, listed: tuple[NodeId, Cursor] | None = None) -> None:
        self.names = names
        self.since = since
        self.listed = listed
        self.sent_at = since
        self.ts = 0
        """The highest timestamp of its keys."""
        self.voided_count = 0
        self.digests: list[int] | None = None
        """The leader's; None if it could not read a value."""
        self.responses: dict[NodeId, DigestResponse | None] = {}
        self.runs: list[Run] = []
        """In place of names."""
        self.small_keys: list[list[bytes]] = []
        """By run, the leader's keys that are in its digest."""

    def size(self) -> int:
        """Returns how much of the window it takes."""
        return len(self.names) + sum(len(run.apart) for run in self.runs) + sum(map(len, self.small_keys)) // RUN_SHARE


class Comparison:
    """Runs as a job on the leader, and ends with its leadership."""

    def __init__(
        self,
        id: int,
        group: ShardReplica,
        participant: Participant,
        send: Callable[[NodeId, DigestRequest], None],
        is_connected: Callable[[NodeId], bool],
        *,
        is_stored: bool,
        trusted: int = 0,
    ) -> None:
        """
        Args:
            trusted: the node whose copy wins where there is no majority; 0 for none.
        """
        self.id = id
        self._group = group
        self._participant = participant
        self._send = send
        self._is_connected = is_connected
        self.is_stored = is_stored
        self._trusted = trusted
        status = group.core.status()
        self._own = status.node
        self.nodes = sorted(status.configuration.members() - set(status.configuration.witnesses))
        """The nodes that are compared."""
        self.left_out: dict[NodeId, str] = {}
        """The others, each with the reason."""
        self.key_count = 0
        self.differences: dict[Name, Difference] = {}
        self.difference_count = 0
        self.undecided_count = 0
        """The differences without a majority."""
        self.outvoted_counts: Counter[int] = Counter()
        """By node, the keys in which it is outvoted."""
        self.replaced: set[int] = set()
        """The nodes that differ in too much for the log. The driver sets it at the end."""
        self.damaged: list[Name] = []
        """The first keys that are marked on all replicas."""
        self.is_done = False
        self._names: deque[Name] = deque()
        self._named: dict[Name, int] = {}
        """The keys that are compared whether or not a replica lists them, with their positions."""
        self._runs: deque[Run] = deque()
        """What is left to be cut into runs of one block each."""
        self._cursors: deque[tuple[NodeId, Cursor]] = deque()
        """Where the listings go on that have no request in flight."""
        self._batches: dict[int, _Batch] = {}
        self._retries: deque[_Batch] = deque()
        self._window_keys = 0
        """The number of keys in the batches that are in flight or wait for a retry."""
        self._batch_count = 0
        self._heard_at: dict[NodeId, float] = {}

    @property
    def outvoted(self) -> set[int]:
        return set(self.outvoted_counts)

    def is_led(self) -> bool:
        """Returns whether the leadership in which it began goes on."""
        return self._group.participant is self._participant

    def has_quorum(self) -> bool:
        """Returns whether no replica is left out, or those that take part are a majority of the voters."""
        voters = self._group.core.state.configuration.voters
        return not self.left_out or 2 * sum(node in voters for node in self.nodes) > len(voters)

    def give_up(self, reason: str) -> None:
        """Ends the comparison because the leader cannot go on."""
        self._leave_out(self._own, reason)
        self.is_done = self.is_led()

    def take(self, sender: NodeId, response: DigestResponse) -> None:
        """Notes a replica's response."""
        self._heard_at[sender] = self._group.now()
        batch = self._batches.get(response.number)
        if response.problem:
            self._leave_out(sender, response.problem)
        elif batch is not None and sender in batch.responses:
            batch.responses[sender] = response

    def steps(self, names: list[Name], slots: range, slice_: Slice, *, uses_runs: bool) -> Steps:
        """Compares some keys, and all that are in a run of slots."""
        self._names += names
        self._named = {name: position_of(name[1]) for name in names}
        own = Cursor(slots.start, slots.stop - 1) if slots and not uses_runs else None
        if own is not None:
            self._cursors += [(node, own) for node in self.nodes if node != self._own]
            self._cursors += [(self._own, changed(own, source=IN_LOG))] * self.is_stored
        elif slots:
            first, last = slots.start << HASH_BITS, (slots.stop << HASH_BITS) - 1
            self._runs += [Run(database.id, first, last, []) for database in self._participant.space.distinct()]
        while self.is_led() and self._own in self.nodes:
            self._collect()
            if self._retries and self._group.now() >= self._retries[0].sent_at + RETRY_SECONDS:
                self._window_keys -= self._retries[0].size()
                yield from self._ask(self._retries.popleft(), slice_)
            elif len(self._batches) + len(self._retries) >= BATCHES_MAX or self._window_keys >= KEYS_MAX:
                yield WAIT
            elif self._names:
                some = [self._names.popleft() for _ in range(min(BATCH_KEYS, len(self._names)))]
                yield from self._ask(_Batch(some, self._group.now()), slice_)
            elif self._cursors:
                yield from self._ask(_Batch([], self._group.now(), self._cursors.popleft()), slice_)
            elif self._runs:
                batch = _Batch([], self._group.now())
                batch.runs = [self._runs.popleft() for _ in range(min(BATCH_KEYS, len(self._runs)))]
                yield from self._ask(batch, slice_)
            elif own is not None:
                found, own = next_names(self._participant.space, own)
                self._names += [name for name in found if name not in self._named]
                yield None
            elif self._batches or self._retries:
                yield WAIT
            else:
                break
        self.is_done = self.is_led()

    # -- asking

    def _ask(self, batch: _Batch, slice_: Slice) -> Steps:
        """Takes the leader's digests and sends the request within one step. Names that do not fit are put back."""
        if batch.runs:
            self._take_runs(batch, slice_)
            self._request(batch, [])
            yield None
            return
        participant, keys, sums = self._participant, [], []
        rest: Terms = iter(())
        batch.digests = None
        with suppress(Unreadable):
            for db, key in batch.names:
                keys.append((db, key, max(participant.closed_ts, participant.row_ts(db, key))))
                rest = key_terms(participant.space, db, key)
                sums.append(sum(terms := list(islice(rest, TERMS_AT_ONCE))))
                if len(terms) == TERMS_AT_ONCE or slice_.is_over():
                    break
        self._names.extendleft(reversed(batch.names[len(keys) :]))
        del batch.names[len(keys) :]
        self._request(batch, keys)
        yield None
        with suppress(Unreadable):
            for term in rest:
                sums[-1] += term
                yield None
            batch.digests = [total([each]) for each in sums] if len(sums) == len(keys) else None

    def _take_runs(self, batch: _Batch, slice_: Slice) -> None:
        """Takes the leader's digests as of its closed timestamp. Keys that were written since are kept apart."""
        participant, wanted = self._participant, deque(batch.runs)
        later = [item.record for item in participant.pending.items if item.record.ts > participant.closed_ts]
        batch.runs, batch.small_keys, batch.digests = [], [], []
        while wanted and not (batch.runs and (slice_.is_over() or batch.size() >= BATCH_KEYS // RUN_SHARE)):
            run = wanted.popleft()
            apart = written_after(later, participant.closed_ts, run.db, run.first, run.last)
            named = [key for (db, key), at in self._named.items() if db == run.db and run.first <= at <= run.last]
            apart.update(dict.fromkeys(named))
            small = SmallKeys(participant.space.by_id[run.db], run.first, run.last, apart)
            others = [key for key in apart if position_of(key) <= small.last] + small.others
            batch.runs.append(Run(run.db, run.first, small.last, others))
            batch.small_keys.append(small.keys)
            batch.digests.append(UNKNOWN if last_keyless_ts(later) else digest_of(small.total))
            if small.last < run.last:
                wanted.appendleft(Run(run.db, small.last + 1, run.last, []))
        self._runs.extendleft(reversed(wanted))

    def _request(self, batch: _Batch, keys: list[tuple[int, bytes, int]]) -> None:
        participant = self._participant
        self._batch_count += 1
        self._batches[self._batch_count] = batch
        self._window_keys += batch.size()
        batch.ts = max([participant.closed_ts, *(ts for _, _, ts in keys)])
        batch.sent_at, batch.voided_count = self._group.now(), participant.voided_count
        asked = [node for node in self.nodes if node != self._own or self.is_stored]
        batch.responses = dict.fromkeys(node for node in asked if batch.listed is None or node == batch.listed[0])
        request = DigestRequest(
            participant.shard, participant.epoch, self.id, self._batch_count, participant.closed_ts, keys,
            self.is_stored, None if batch.listed is None else batch.listed[1], batch.runs,
        )  # fmt: skip
        for node in list(batch.responses):
            self._send(node, request)

    # -- judging

    def _collect(self) -> None:
        """Judges or repeats the batches for which nothing more is expected, in order."""
        now, participant = self._group.now(), self._participant
        members = self._group.core.state.configuration.members()
        self.nodes = [node for node in self.nodes if node in members]
        for node in [node for node in self.nodes if node != self._own and not self._is_connected(node)]:
            self._leave_out(node, "it is not reachable")
        while self._batches:
            number, batch = next(iter(self._batches.items()))
            responses = {node: response for node, response in batch.responses.items() if node in self.nodes}
            silent = [node for node, response in responses.items() if response is None]
            if any(now < max(batch.sent_at, self._heard_at.get(node, 0.0)) + SILENCE_SECONDS for node in silent):
                return
            is_final = participant.complete_to >= batch.ts and not participant.pending.bound_to(batch.ts)
            if not is_final and now < batch.sent_at + SILENCE_SECONDS:
                return
            del self._batches[number]
            answers = {node: each for node, each in responses.items() if each is not None and each.digests is not None}
            unable = [node for node in responses if node not in answers]
            if not is_final or batch.digests is None or batch.voided_count != participant.voided_count:
                unable = [self._own]
            if unable:
                self._retry(batch, unable, now)
            else:
                self._window_keys -= batch.size()
                (self._judge_runs if batch.runs else self._judge)(batch, answers)

    def _retry(self, batch: _Batch, unable: list[NodeId], now: float) -> None:
        if now > batch.since + PATIENCE_SECONDS:
            batch.since = now
            for node in unable:
                self._leave_out(node, "it is behind, cannot read a value, or waits for a shard that is down")
        if self.is_stored:  # a replica may need a checkpoint behind a flush, and that needs a new entry
            with suppress(Retryable):
                self._group.propose_empty()
        self._retries.append(batch)

    def _leave_out(self, node: NodeId, reason: str) -> None:
        if node in self.nodes:
            self.nodes.remove(node)
            self.left_out[node] = reason
            self._cursors = deque(each for each in self._cursors if each[0] != node)

    def _judge_runs(self, batch: _Batch, answers: dict[NodeId, DigestResponse]) -> None:
        for at, (run, keys, own) in enumerate(zip(batch.runs, batch.small_keys, batch.digests or ())):
            differing = [
                node
                for node, each in answers.items()
                if own == UNKNOWN or any(found and found[at] != own for found in (each.digests, each.stored))
            ]
            self._cursors += [(node, Cursor(0, 0, IN_RUN, run.db, 0, run.first, b"", run.last)) for node in differing]
            by_name = run.apart + keys if differing else run.apart
            self._names += [(run.db, key) for key in by_name if (run.db, key) not in self._named]
            self.key_count += 0 if differing else len(keys)

    def _judge(self, batch: _Batch, answers: dict[NodeId, DigestResponse]) -> None:
        space = self._participant.space
        for node, response in answers.items() if batch.listed is not None else ():
            self._names += [name for name in response.names or () if not (name in self._named or has_name(space, name))]
            if response.cursor is not None:
                self._cursors.append((node, response.cursor))
        own = batch.digests or []
        memory = {node: each.digests or own for node, each in answers.items()} | {self._own: own}
        stored = {node: each.stored for node, each in answers.items() if each.stored is not None}
        self.key_count += sum(digest != MISSING and db != SLOT_TABLE_DB for (db, _), digest in zip(batch.names, own))
        if any(digests != own for digests in (*memory.values(), *stored.values())):
            for difference in self._differences(batch.names, memory, stored):
                self._note(difference)
        if MARKED in own:
            marked = [name for name, digest in zip(batch.names, own) if digest == MARKED]
            self.damaged += [name for name in marked if name not in self.differences]
            del self.damaged[DIFFERENCES_MAX:]

    def _note(self, difference: Difference) -> None:
        if difference.name not in self.differences:  # several replicas may list a key that the leader lacks
            self.difference_count += 1
            self.undecided_count += difference.majority is None
            self.outvoted_counts.update(difference.outvoted())
            if len(self.differences) < DIFFERENCES_MAX:
                self.differences[difference.name] = difference

    def _differences(
        self, names: list[Name], memory: dict[NodeId, list[int]], stored: dict[NodeId, list[int]]
    ) -> Iterator[Difference]:
        voters = self._group.core.state.configuration.voters
        for at, name in enumerate(names):
            digests, on_disk = ({int(node): each[node][at] for node in sorted(each)} for each in (memory, stored))
            if len({*digests.values(), *on_disk.values()}) > 1:
                votes = Counter(digest for node, digest in digests.items() if node in voters and digest != MARKED)
                majority = next((digest for digest, count in votes.items() if 2 * count > len(voters)), None)
                if len(voters) == 1 and on_disk.get(voters[0], MARKED) not in (majority, MARKED):
                    majority = None  # the only voter's memory does not outvote its own disk
                is_chosen = majority is None and self._trusted in digests
                yield Difference(name, digests, on_disk, digests[self._trusted] if is_chosen else majority, is_chosen)
