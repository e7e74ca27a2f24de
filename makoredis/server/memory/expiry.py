"""Active expiry: keys and fields past their deadline are deleted though nobody asks for them."""

from makoredis.base.record import wire_encode
from makoredis.base.uptime import monotonic
from makoredis.cluster.jobs import repeat
from makoredis.cluster.node import Node
from makoredis.data.keyspace import Database
from makoredis.data.values import Hash
from makoredis.server.execute.operations import Expire
from makoredis.server.lookup.keys import locks_on
from makoredis.server.memory.victims import expire_resting
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.messages import Part

KEYS_PER_STEP = 32
"""One transaction deletes this many awake keys of a database."""
RESTING_KEYS_PER_STEP = 256
PENDING_MAX = 1024
"""With this many transactions that are not final, resting keys expire as slowly as awake ones."""
GROWTH_KEYS = 50_000
"""The job has a debt of 1 when it is behind, and this many more keys have got a deadline than it has deleted."""


class ActiveExpiry:
    """Of the shards that this node leads."""

    def __init__(self, node: Node, clock: TurnClock, stats: Stats, conditions: Conditions) -> None:
        self.node = node
        self.clock = clock
        self.stats = stats
        self.conditions = conditions
        self.is_on = True
        """DEBUG SET-ACTIVE-EXPIRE."""
        self._fewest_deadlines: int | None = None
        """The lowest number of keys with a deadline since the job fell behind; None if it is not behind."""
        node.jobs.start("expiry", repeat(self.run), self.debt)

    def debt(self) -> float:
        """Many keys with one deadline are no reason to hurry, but writers that outrun the job are."""
        fewest = self._fewest_deadlines
        return 0.0 if fewest is None else (self._deadline_count() - fewest) / GROWTH_KEYS

    def _deadline_count(self) -> int:
        databases = [database for space in self.node.spaces() for database in space.used()]
        return sum([each.deadline_count + len(each.hash_deadlines.by_name) for each in databases])

    def next_due_ms(self) -> int | None:
        """When there may be something to be deleted next by this node; None: nothing is scheduled."""
        node = self.node
        if not self.is_on:
            return None
        led = [replica.participant for replica in node.shards.replicas.values()]
        spaces = [participant.space for participant in led if participant is not None]
        return min((due for space in spaces if (due := space.next_due()) is not None), default=None)

    def run(self) -> bool:
        """Deletes some keys that are due. Returns whether there are more."""
        fewest, self._fewest_deadlines = self._fewest_deadlines, None
        if not self.is_on or not self.conditions.may_evict():
            return False
        started = monotonic()
        has_more = self._expire_keys()
        if has_more:
            count = self._deadline_count()
            self._fewest_deadlines = count if fewest is None else min(fewest, count)
        self.stats.expiry_seconds += monotonic() - started
        return has_more

    def _expire_keys(self) -> bool:
        """Takes one step in each shard that is led here."""
        has_more = False
        for shard, replica in self.node.shards.replicas.items():
            participant = replica.participant
            if participant is None or not replica.is_serving():
                continue
            due_at = participant.space.next_due()
            if due_at is None or due_at > self.clock.now_ms:
                continue  # the lease is not looked at for nothing: that would count as use
            if not (replica.has_lease() or replica.is_leaseless()):
                continue
            for number, database in participant.space.used_by_number():
                if not database.deadline_count and not database.hash_deadlines.by_name:
                    continue
                count, resting = 0, database.resting
                is_due = resting is not None and resting.table.next_deadline() <= self.clock.now_ms
                if is_due and len(participant.pending) < PENDING_MAX:
                    replica.announce()
                    count = expire_resting(participant, number, RESTING_KEYS_PER_STEP)
                    has_more |= count > 0
                # Resting keys that could not go at once wake, and wait for their locks like the others.
                due = database.take_due(self.clock.now_ms, KEYS_PER_STEP, count == 0)
                hashes = due_hashes(database, self.clock.now_ms, KEYS_PER_STEP)
                names, field_count = [(database.id, key) for key in due + hashes], _field_count(database, hashes)
                if names:
                    part = Part(wire_encode(Expire(names)), locks_on(names, is_exclusive=True))
                    self.node.shards.submit_own(shard, part)
                # A hash that is locked loses no fields now, and is tried again at the next tick.
                has_more |= len(names) >= KEYS_PER_STEP or _field_count(database, hashes) < field_count
                has_more |= not hashes and bool(database.hash_deadlines.due(self.clock.now_ms, 1))  # all were outdated
        return has_more


def due_hashes(database: Database, now_ms: int, count_max: int) -> list[bytes]:
    """Returns up to `count_max` keys of hashes with fields past their deadline, until those are deleted."""
    due: list[bytes] = []
    for key in database.hash_deadlines.due(now_ms, count_max):
        value = database.head(key)
        deadline = value.deadlines.next() if isinstance(value, Hash) and value.deadlines is not None else None
        if deadline is not None and deadline <= now_ms:
            due.append(key)
        else:
            database.hash_deadlines.put(key, deadline or 0)
    return due


def _field_count(database: Database, keys: list[bytes]) -> int:
    return sum([len(value) for key in keys if isinstance(value := database.stored(key), Hash)])
