"""Has slots moved that are to be moved: the driver of `makoredis.txn.shard.slot_migration`.

The goals are in the shards' tables of slots. Whoever leads a shard that has one sends batches, one after the other,
each when the one before is final. Nothing has to be remembered beside the tables, so a new leader goes on where the
one before it has stopped, and a batch whose outcome is unknown is looked up there.

A batch is bounded by `BATCH_KEYS` and `BATCH_BYTES` (one key is always taken), so it locks little and not for long.
Slots without keys go in one batch with those around them. A large value is with the other nodes before its batch begins
(`cluster.sending.long_values`), so that others wait for neither locks nor logs while it is on its way. A large
collection is copied in steps before its batch (`large_keys`). A key that is more than an entry of
the log may have, or cannot be read, stays where it is; all others go.

A draining shard (`shard_set`) sets goals for whatever it still has, and every shard drops its goals towards one.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from makoredis.base.ids import ShardId
from makoredis.cluster.directory.large_keys import Receiver, Sender, Unmovable, large_values, warn, whole_bytes
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.sending.long_values import Ahead, LongValues
from makoredis.data import blocks, staging
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_goals import Goal
from makoredis.data.slot_table import HASH_BITS, SlotTable, position_of
from makoredis.data.staging import Copy
from makoredis.txn.coordinator.attempt import Finished, Verdict
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.messages import Part
from makoredis.txn.shard.slot_migration import BUSY, aim, batch, batch_effects, content, keys_in, runs_left, stage

BATCH_KEYS = 512
BATCH_BYTES = 128 * 1024
"""This limits the encoded values of the other keys in a batch."""
LOOK_AGAIN_TICKS = 12_000
"""After so many, ten minutes, it is seen whether keys that could not go can now: that takes seconds."""
READ_AGAIN_TICKS = 600
"""The retry interval for keys that could not be read, as while a store is reopened."""


@dataclass(slots=True, eq=False)
class MoveTicket:
    """A batch of a shard that is led here: the positions from `first` to `last`."""

    shard: ShardId
    target: int
    first: int
    last: int
    ahead: Ahead | None = None
    """Its value, if that is large and is sent ahead."""
    size: int = 0
    """Of that value."""
    is_begun: bool = False
    sender: Sender | None = None
    """Set if the batch has values that are sent in chunks."""
    copy: Copy | None = None
    """One of those, if this is only a step of it."""


class Mover:
    """Sends the batches of all shards that this node leads."""

    def __init__(
        self,
        replicas: dict[ShardId, ShardReplica],
        submit_own: Callable[[ShardId, Part], None],
        slots: SlotMap,
        long_values: LongValues,
    ) -> None:
        self.slots = slots
        self.replicas = replicas
        self.submit_own = submit_own
        self._batches: dict[int, MoveTicket] = {}
        """By shard, the one that is under way or waits for its value."""
        self.is_due = True
        """Whether `proceed` may have work. The server then wakes the job that calls it."""
        self.long_values = long_values
        self._senders: dict[int, Sender] = {}
        self._receivers: dict[int, Receiver] = {}
        self._copy_count = 0
        self.wanted_ts = 0
        """Of the last step of a copy. Replicas have it in memory until all shards' watermarks are there."""
        self._ticks = 0

    def tick(self) -> None:
        """Time has passed: goals may have come, or leaderships; and what failed is tried again."""
        self.is_due = True
        self._ticks += 1
        self._tick_large_keys()
        for ticket in [each for each in self._batches.values() if not each.is_begun]:
            replica = self.replicas.get(ticket.shard)
            if replica is None or replica.participant is None or not self.slots.set.accepts_slots(ticket.target):
                self._end(ticket)  # the next leader begins anew

    def _tick_large_keys(self) -> None:
        receivers: dict[int, Receiver] = {}
        for shard, replica in self.replicas.items():
            space = replica.snapshot.local[shard].space
            if space.outgoing is not None:
                table = space.slot_table
                if replica.participant is None or table is None or not table.goals:
                    space.outgoing = None
                elif self._ticks % LOOK_AGAIN_TICKS == 0:
                    staging.outgoing(space).stuck.clear()
                elif self._ticks % READ_AGAIN_TICKS == 0:
                    outgoing = staging.outgoing(space)
                    while outgoing.unreadable:
                        outgoing.stuck.pop(outgoing.unreadable.pop(), None)
            if space.staged is not None and space.staged.size:
                receiver = receivers[shard] = self._receivers.get(shard) or Receiver()
                part = receiver.tick(replica, space)
                if part is not None:
                    self.submit_own(shard, part)
        self._receivers = receivers
        for number, sender in list(self._senders.items()):
            if not sender.is_current(self.replicas.get(ShardId(number))):
                self._end_copies(ShardId(number))

    def proceed(self, coordinator: Coordinator) -> bool:
        """Begins the next batch of each shard that has something to move. Returns whether there was anything."""
        if not self.is_due:
            return False
        self.is_due = False
        has_begun = False
        for replica in self.replicas.values():
            participant = replica.participant
            if participant is not None and replica.is_serving():
                has_begun |= self._begin(coordinator, replica, participant.space)
        return has_begun

    def _begin(self, coordinator: Coordinator, replica: ShardReplica, space: Keyspace) -> bool:
        shard = replica.shard
        if shard in self._batches:
            return self._go_on(coordinator, self._batches[shard])
        table, known = space.slot_table, self.slots.set
        if table is None:
            return False
        goals = table.goals
        if known.draining == shard and not goals:
            return self._aim(shard, drain_goals(table, shard, [each for each in known.shards if each != shard]))
        for goal in goals:
            if goal.shard > known.last:
                continue  # this node has not heard of that shard yet
            if not known.accepts_slots(goal.shard):
                return self._aim(shard, [Goal(goal.first, goal.last, 0)])
            ticket = self._next_batch(replica, space, goal, coordinator.incarnation)
            if ticket is None:
                continue
            sender, copy = ticket.sender, ticket.copy
            if sender is not None and copy is not None and not sender.may_send(copy, coordinator.knowledge.global_ts):
                return False
            self._batches[shard] = ticket
            self._go_on(coordinator, ticket)
            return True
        self._end_copies(shard)
        is_reached = not all(any(runs_left(space, shard, goal)) for goal in goals)
        return is_reached and self._aim(shard, [None])

    def _aim(self, shard: ShardId, goals: Sequence[Goal | None]) -> bool:
        """Sets goals in a shard that is led here; None forgets the reached ones. Returns whether there are any."""
        for goal in goals:
            self.submit_own(shard, aim([shard], goal)[shard])
        return bool(goals)

    def _send_ahead(self, space: Keyspace, ticket: MoveTicket) -> None:
        """Sends a batch's value to the other nodes, if it is large: there is only one then."""
        item = next(keys_in(space, ticket.first, ticket.last), None)
        encoded = b"" if item is None else content(space, *item[1:])[0]
        if len(encoded) > AHEAD_BYTES:
            ticket.ahead = self.long_values.send([encoded], [ticket.shard, ShardId(ticket.target)], is_kept=True)
            ticket.size = len(encoded)

    def _go_on(self, coordinator: Coordinator, ticket: MoveTicket) -> bool:
        """Begins a batch, once a value that was sent ahead is there. What has changed meanwhile the shards see."""
        if ticket.is_begun or not self.slots.set.accepts_slots(ticket.target):
            return False
        if ticket.ahead is not None and not self.long_values.is_there(ticket.ahead):
            return False
        ticket.is_begun = True
        if ticket.copy is not None:
            part = stage(ticket.copy)
            coordinator.begin(ticket, {ticket.target: part}, is_read_only=False)
            return True
        copies = [] if ticket.sender is None else ticket.sender.outgoing.copies
        parts = batch(ticket.shard, ticket.target, ticket.first, ticket.last, copies)
        combine = partial(self._combine, ticket)
        coordinator.begin(ticket, parts, is_read_only=False, combine=combine, is_large=ticket.size > 0)
        return True

    def _next_batch(self, replica: ShardReplica, space: Keyspace, goal: Goal, process: int) -> MoveTicket | None:
        """For the first positions that are to go and can."""
        stuck = staging.outgoing(space).stuck
        for first, last, _ in runs_left(space, replica.shard, goal):
            for position in range(first, last + 1):
                known = stuck.get(position)
                if known is not None and space.by_id[known[0]].stored(known[1]) is not None:
                    continue
                stuck.pop(position, None)
                try:
                    return self._ticket(replica, space, MoveTicket(replica.shard, goal.shard, position, last), process)
                except Unmovable as error:
                    stuck[position] = (error.name[0], error.name[1], error.reason)
                    if error.__cause__ is not None:
                        staging.outgoing(space).unreadable.append(position)
                    warn(replica.shard, error.name, error.reason)
        return None

    def _ticket(self, replica: ShardReplica, space: Keyspace, ticket: MoveTicket, process: int) -> MoveTicket:
        """Cuts a run down to a batch, or to a step for its first position. Raises: Unmovable."""
        end = batch_end(replica, space, ticket.first, ticket.last)
        if end >= ticket.first:
            ticket.last = end
            self._end_copies(ticket.shard)
            self._send_ahead(space, ticket)
            return ticket
        ticket.last = ticket.first
        values = large_values(replica, space, ticket.first)
        outgoing, sender = staging.outgoing(space), self._senders.get(ticket.shard)
        if sender is None or not sender.is_for(outgoing, ticket.target, values):
            self._end_copies(ticket.shard)
            self._copy_count += 1
            sender = self._senders[ticket.shard] = Sender(replica, ticket.target, values, process, self._copy_count)
        ticket.sender, ticket.copy = sender, sender.next_step(values)
        return ticket

    def _end_copies(self, shard: ShardId) -> None:
        sender = self._senders.pop(shard, None)
        if sender is not None:
            sender.close()

    def _combine(self, ticket: MoveTicket, results: Mapping[int, bytes]) -> dict[int, list[Effect]]:
        return batch_effects(ticket.shard, ticket.target, ticket.first, ticket.last, results)

    def finished(self, result: Finished) -> None:
        """A batch is over, one way or the other; the tables know."""
        ticket = result.ticket
        assert isinstance(ticket, MoveTicket)
        self._end(ticket)
        answer = result.results.get(ticket.target, b"")
        if ticket.sender is not None and result.verdict is Verdict.DONE:
            ticket.sender.note_answer(ticket.copy, answer, result.ts)
            self.wanted_ts = max(self.wanted_ts, result.ts)
        if result.ts and answer != BUSY:
            self.is_due = True

    def _end(self, ticket: MoveTicket) -> None:
        self._batches.pop(ticket.shard, None)
        if ticket.ahead is not None:
            self.long_values.end(ticket.ahead)


def drain_goals(table: SlotTable, shard: int, targets: Sequence[int]) -> list[Goal]:
    """Goals that divide a shard's slots evenly among others."""
    runs = table.runs_of(shard)
    slots = sorted({slot for first, last, _ in runs for slot in range(first >> HASH_BITS, (last >> HASH_BITS) + 1)})
    goals: list[Goal] = []
    for number, target in enumerate(targets):
        share = slots[number * len(slots) // len(targets) : (number + 1) * len(slots) // len(targets)]
        if share:
            goals.append(Goal(share[0], share[-1], target))
    return goals


def batch_end(replica: ShardReplica, space: Keyspace, first: int, last: int) -> int:
    """Where a batch ends that begins at `first` and must not go beyond `last`.

    Before `first`, if a value there goes in parts. Raises: Unmovable, of a key there.
    """
    databases = space.used()
    cuts = [(each.id, blocks.cut(each, first, last, True, max(1, BATCH_KEYS // len(databases)))) for each in databases]
    last = min([last, *(found.last for _, found in cuts)])
    others = sorted((position_of(key), db, key) for db, found in cuts for key in found.others)
    size = 0
    for position, db, key in others:
        if position > last:
            break
        try:
            length = whole_bytes(replica, space, (db, key))
        except Unmovable:
            if position == first:
                raise
            return position - 1
        if length is None:
            return position - 1
        size += length
        if size > BATCH_BYTES:  # a large value has a batch of its own
            last = position if next(keys_in(space, first, position))[0] == position else position - 1
    return last
