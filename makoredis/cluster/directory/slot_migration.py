"""Has slots moved that are to be moved: the driver of `makoredis.txn.shard.slot_migration`.

The goals are in the shards' tables of slots. Whoever leads a shard that has one sends batches, one after the other,
each when the one before is final. Nothing has to be remembered beside the tables, so a new leader goes on where the
one before it has stopped, and a batch whose outcome is unknown is looked up there.

A batch is bounded by `BATCH_KEYS` and `BATCH_BYTES` (one key is always taken), so it locks little and not for long.
Slots without keys go in one batch with those around them. A large value is with the other nodes before its batch begins
(`makoredis.cluster.net.long_values`), so that others wait for neither locks nor logs while it is on its way. A key that
is more than an entry of the log may have stays where it is; all others go.

A draining shard (`shard_set`) sets goals for whatever it still has, and every shard drops its goals towards one.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from makoredis.base import console
from makoredis.base.ids import ShardId
from makoredis.base.record import record
from makoredis.cluster.directory.slots import SlotMap
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.net.long_values import Ahead, LongValues
from makoredis.data.effects import Effect
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_goals import Goal
from makoredis.data.slot_table import HASH_BITS, SlotTable
from makoredis.txn.commit.coordinator import Coordinator, Finished
from makoredis.txn.commit.messages import Part
from makoredis.txn.shard.slot_migration import aim, batch, batch_effects, content, keys_in, next_run, reach, runs_left

BATCH_KEYS = 128
BATCH_BYTES = 128 * 1024
"""Of encoded values."""
LOOK_AGAIN_TICKS = 12_000
"""After so many, ten minutes, it is seen whether keys that were too large still are: that takes seconds."""


@record
class MoveTicket:
    """A batch of a shard that is led here."""

    shard: int
    number: int

    def __hash__(self) -> int:
        return hash((self.shard, self.number))


class Mover:
    """Sends the batches of all shards that this node leads."""

    def __init__(
        self,
        replicas: dict[ShardId, ShardReplica],
        submit_own: Callable[[ShardId, Part], None],
        slots: SlotMap,
    ) -> None:
        self.slots = slots
        self.replicas = replicas
        self.submit_own = submit_own
        self.batches = 0
        """Since start."""
        self._under_way: dict[int, MoveTicket] = {}
        self._is_due = True
        self.long_values: LongValues | None = None
        self._sending: dict[int, tuple[Goal, int, int, int, Ahead]] = {}
        """By shard, the next batch and how long its value is, while that is sent ahead."""
        self._sent: dict[int, Ahead] = {}
        """By shard, what was sent ahead for the batch under way."""
        self._too_large: set[int] = set()
        """Positions of keys that cannot go."""
        self._ticks = 0

    def tick(self) -> None:
        """Time has passed: goals may have come, or leaderships; and what failed is tried again."""
        self._is_due = True
        self._ticks += 1
        if self._ticks % LOOK_AGAIN_TICKS == 0:
            self._too_large.clear()
        for shard, (goal, _, _, _, ahead) in list(self._sending.items()):
            replica = self.replicas.get(ShardId(shard))
            if replica is None or replica.participant is None or not self.slots.set.accepts_slots(goal.shard):
                del self._sending[shard]  # the next leader begins anew
                if self.long_values is not None:
                    self.long_values.end(ahead)

    def proceed(self, coordinator: Coordinator) -> bool:
        """Begins the next batch of each shard that has something to move. Returns whether there was anything."""
        if not self._is_due:
            return False
        self._is_due = False
        has_begun = False
        for shard, replica in self.replicas.items():
            participant = replica.participant
            if participant is not None and replica.is_serving() and shard not in self._under_way:
                has_begun |= self._begin(coordinator, shard, participant.space, replica.core.entry_bytes_max)
        return has_begun

    def _begin(self, coordinator: Coordinator, shard: ShardId, space: Keyspace, entry_bytes_max: int) -> bool:
        if shard in self._sending:
            return self._go_on(coordinator, shard)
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
                if not self._sends_ahead(space, shard, goal, *found):
                    self._move(coordinator, shard, goal, *found)
                return True
        if any(next_run(space, shard, goal) is None for goal in goals):
            self.submit_own(shard, reach(shard))
            return True
        return False

    def _aim(self, shard: ShardId, goals: list[Goal]) -> bool:
        """Sets goals in a shard that is led here. Returns whether there are any."""
        for goal in goals:
            self.submit_own(shard, aim([shard], goal)[shard])
        return bool(goals)

    def _sends_ahead(self, space: Keyspace, shard: ShardId, goal: Goal, first: int, last: int) -> bool:
        """Sends a batch's value to the other nodes, if it is large: there is only one then. Returns whether it does."""
        item = next(keys_in(space, first, last), None)
        encoded = b"" if item is None else content(space, *item[1:])[0]
        if self.long_values is None or len(encoded) <= AHEAD_BYTES:
            return False
        ahead = self.long_values.send([encoded], [shard, ShardId(goal.shard)], is_kept=True)
        self._sending[shard] = (goal, first, last, len(encoded), ahead)
        return True

    def _go_on(self, coordinator: Coordinator, shard: ShardId) -> bool:
        """Begins a batch whose value was sent ahead, once it is there. What has changed meanwhile the shards see."""
        goal, first, last, size, ahead = self._sending[shard]
        assert self.long_values is not None
        if not self.long_values.is_there(ahead) or not self.slots.set.accepts_slots(goal.shard):
            return False
        del self._sending[shard]
        self._sent[shard] = ahead
        self._move(coordinator, shard, goal, first, last, size)
        return True

    def _next_batch(self, space: Keyspace, shard: ShardId, goal: Goal, bytes_max: int) -> tuple[int, int] | None:
        """The first positions that are to go and can, from … to."""
        for first, last, _ in runs_left(space, shard, goal):
            while first in self._too_large:
                first += 1
            if first > last:
                continue
            end = batch_end(space, first, last, bytes_max)
            if end >= first:
                return first, end
            self._too_large.add(first)
            text = f"slot {first >> HASH_BITS} has a key that is too large to be moved; it stays here"
            console.log("warning", f"shard {shard}: {text}")
            return self._next_batch(space, shard, goal, bytes_max)
        return None

    def _move(
        self, coordinator: Coordinator, shard: ShardId, goal: Goal, first: int, last: int, size: int = 0
    ) -> None:
        self._begin_long(size)
        self.batches += 1
        ticket = self._under_way[shard] = MoveTicket(shard, self.batches)
        coordinator.begin(
            ticket,
            batch(shard, goal.shard, first, last),
            is_read_only=False,
            combine=partial(self._combine, shard, goal.shard, first, last, size),
            result_bytes=size,
        )

    def _combine(
        self, source: int, target: int, first: int, last: int, size: int, results: Mapping[int, bytes]
    ) -> dict[int, list[Effect]]:
        self._begin_long(size)
        return batch_effects(source, target, first, last, results)

    def _begin_long(self, size: int) -> None:
        """Others are told that this node may be busy with a large value."""
        if size and self.long_values is not None:
            self.long_values.outbox.begin_long_value(size)

    def finished(self, result: Finished) -> None:
        """A batch is over, one way or the other; the tables know."""
        ticket = result.ticket
        assert isinstance(ticket, MoveTicket)
        self._under_way.pop(ticket.shard, None)
        ahead = self._sent.pop(ticket.shard, None)
        if ahead is not None and self.long_values is not None:
            self.long_values.end(ahead)
        if result.ts:
            self._is_due = True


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


def batch_end(space: Keyspace, first: int, last: int, bytes_max: int) -> int:
    """Where a batch ends that begins at `first` and must not go beyond `last`.

    Before `first`, if the key there has more than `bytes_max`.
    """
    size = 0
    end = first - 1
    for count, (position, db, key) in enumerate(keys_in(space, first, last)):
        length = len(key) + len(content(space, db, key)[0])
        if length > bytes_max:
            return position - 1
        size += length
        if end >= first and position > end and (count >= BATCH_KEYS or size > BATCH_BYTES):
            return end
        end = position
    return last
