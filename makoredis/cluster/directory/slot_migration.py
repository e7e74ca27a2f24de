"""Has slots moved that are to be moved: the driver of `makoredis.txn.shard.slot_migration`.

The goals are in the shards' tables of slots. Whoever leads a shard that has one sends batches, one after the other,
each when the one before is final. Nothing has to be remembered beside the tables, so a new leader goes on where the
one before it has stopped, and a batch whose outcome is unknown is looked up there.

A batch is bounded by `BATCH_KEYS` and `BATCH_BYTES` (one key is always taken), so it locks little and not for long.
Slots without keys go in one batch with those around them. A large value is with the other nodes before its batch begins
(`makoredis.cluster.net.long_values`), so that others wait for neither locks nor logs while it is on its way. A key that
is more than an entry of the log may have stays where it is, as does a list or stream that is larger than memory; all
others go.

A draining shard (`shard_set`) sets goals for whatever it still has, and every shard drops its goals towards one.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from makoredis.base import console
from makoredis.base.ids import ShardId
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.net.long_values import Ahead, LongValues
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.data.paging import exceeds_memory
from makoredis.data.slot_goals import Goal
from makoredis.data.slot_table import HASH_BITS, SlotTable
from makoredis.txn.coordinator.attempt import Finished
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.messages import Part
from makoredis.txn.shard.slot_migration import aim, batch, batch_effects, content, keys_in, runs_left

BATCH_KEYS = 128
BATCH_BYTES = 128 * 1024
"""Of encoded values."""
LOOK_AGAIN_TICKS = 12_000
"""After so many, ten minutes, it is seen whether keys that were too large still are: that takes seconds."""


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
        self._is_due = True
        self.long_values = long_values
        self._in_pages: set[int] = set()
        """Positions with a value that was too large for memory. Looking at it again costs little."""
        self._too_large: set[int] = set()
        """Positions of keys that cannot go."""
        self._ticks = 0

    def tick(self) -> None:
        """Time has passed: goals may have come, or leaderships; and what failed is tried again."""
        self._is_due = True
        self._ticks += 1
        if self._ticks % LOOK_AGAIN_TICKS == 0:
            self._too_large.clear()
            self._in_pages.clear()
        for ticket in [each for each in self._batches.values() if not each.is_begun]:
            replica = self.replicas.get(ticket.shard)
            if replica is None or replica.participant is None or not self.slots.set.accepts_slots(ticket.target):
                self._end(ticket)  # the next leader begins anew

    def proceed(self, coordinator: Coordinator) -> bool:
        """Begins the next batch of each shard that has something to move. Returns whether there was anything."""
        if not self._is_due:
            return False
        self._is_due = False
        has_begun = False
        for shard, replica in self.replicas.items():
            participant = replica.participant
            if participant is not None and replica.is_serving():
                has_begun |= self._begin(coordinator, shard, participant.space, replica.core.entry_bytes_max)
        return has_begun

    def _begin(self, coordinator: Coordinator, shard: ShardId, space: Keyspace, entry_bytes_max: int) -> bool:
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
            found = self._next_batch(space, shard, goal, entry_bytes_max // 10 * 9)  # an entry says more than that
            if found is not None:
                ticket = self._batches[shard] = MoveTicket(shard, goal.shard, found[0], found[1])
                self._send_ahead(space, ticket)
                self._go_on(coordinator, ticket)
                return True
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
        self._begin_long(ticket.size)
        parts, combine = batch(ticket.shard, ticket.target, ticket.first, ticket.last), partial(self._combine, ticket)
        coordinator.begin(ticket, parts, is_read_only=False, combine=combine, result_bytes=ticket.size)
        return True

    def _next_batch(self, space: Keyspace, shard: ShardId, goal: Goal, bytes_max: int) -> tuple[int, int] | None:
        """The first positions that are to go and can, from … to."""
        for first, last, _ in runs_left(space, shard, goal):
            while first in self._too_large or (first in self._in_pages and _exceeds_memory(space, first)):
                first += 1
            if first > last:
                continue
            end = batch_end(space, first, last, bytes_max)
            if end >= first:
                return first, end
            (self._in_pages if _exceeds_memory(space, first) else self._too_large).add(first)
            text = f"slot {first >> HASH_BITS} has a key that is too large to be moved; it stays here"
            console.log("warning", f"shard {shard}: {text}")
            return self._next_batch(space, shard, goal, bytes_max)
        return None

    def _combine(self, ticket: MoveTicket, results: Mapping[int, bytes]) -> dict[int, list[Effect]]:
        self._begin_long(ticket.size)
        return batch_effects(ticket.shard, ticket.target, ticket.first, ticket.last, results)

    def _begin_long(self, size: int) -> None:
        """Others are told that this node may be busy with a large value."""
        if size:
            self.long_values.outbox.begin_long_value(size)

    def finished(self, result: Finished) -> None:
        """A batch is over, one way or the other; the tables know."""
        ticket = result.ticket
        assert isinstance(ticket, MoveTicket)
        self._end(ticket)
        if result.ts:
            self._is_due = True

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


def _exceeds_memory(space: Keyspace, position: int) -> bool:
    """A batch copies its values, so one that is in pages has to fit whole."""
    return any(exceeds_memory(space.by_id[db].stored(key)) for _, db, key in keys_in(space, position, position))


def batch_end(space: Keyspace, first: int, last: int, bytes_max: int) -> int:
    """Where a batch ends that begins at `first` and must not go beyond `last`.

    Before `first`, if the key there has more than `bytes_max`.
    """
    size = 0
    end = first - 1
    for count, (position, db, key) in enumerate(keys_in(space, first, last)):
        if exceeds_memory(space.by_id[db].stored(key)):
            return position - 1
        length = len(key) + len(content(space, db, key)[0])
        if length > bytes_max:
            return position - 1
        size += length
        if end >= first and position > end and (count >= BATCH_KEYS or size > BATCH_BYTES):
            return end
        end = position
    return last
