"""Active expiry: keys and fields past their deadline are deleted though nobody asks for them."""

from time import perf_counter

from makoredis.base.record import wire_encode
from makoredis.cluster.jobs import repeat
from makoredis.cluster.node import Node
from makoredis.server.execute.operations import Expire
from makoredis.server.lookup.keys import locks_on
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.messages import Part

KEYS_PER_STEP = 32
"""One transaction deletes this many keys of a database."""
LATE_MS = 5000
"""The job has a debt of 1 when the oldest deadline has passed this long ago."""


class ActiveExpiry:
    """Of the shards that this node leads."""

    def __init__(self, node: Node, clock: TurnClock, stats: Stats, conditions: Conditions) -> None:
        self.node = node
        self.clock = clock
        self.stats = stats
        self.conditions = conditions
        self.is_on = True
        """DEBUG SET-ACTIVE-EXPIRE."""
        self._late_ms = 0
        node.jobs.start("expiry", repeat(self.run), lambda: self._late_ms / LATE_MS)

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
        self._late_ms = 0
        if not self.is_on or not self.conditions.may_delete():
            return False
        started = perf_counter()
        has_more = self._expire_keys()
        self.stats.expiry_seconds += perf_counter() - started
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
            for database in participant.space.by_id:
                if not database.expires and not database.hash_deadlines.by_name:
                    continue
                due = database.take_due(self.clock.now_ms, KEYS_PER_STEP)
                due += database.take_due_hashes(self.clock.now_ms, KEYS_PER_STEP)
                names = [(database.id, key) for key in due]
                if names:
                    part = Part(wire_encode(Expire(names)), locks_on(names, is_exclusive=True))
                    self.node.shards.submit_own(shard, part)
                if len(names) >= KEYS_PER_STEP:
                    has_more, self._late_ms = True, max(self._late_ms, self.clock.now_ms - due_at)
        return has_more
