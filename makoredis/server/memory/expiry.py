"""Active expiry: keys and fields past their deadline are deleted though nobody asks for them."""

from math import ceil
from time import perf_counter

from makoredis.base.record import wire_encode
from makoredis.cluster.node import Node
from makoredis.server.execute.operations import Expire
from makoredis.server.lookup.keys import locks_on
from makoredis.server.state.conditions import Conditions
from makoredis.server.stats.counters import Stats
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.messages import Part

EXPIRE_KEYS_PER_TICK = 2000
"""Per database, over all shards."""


class ActiveExpiry:
    """Of the shards that this node leads."""

    def __init__(
        self, node: Node, clock: TurnClock, stats: Stats, conditions: Conditions, latency: LatencyMonitor
    ) -> None:
        self.node = node
        self.clock = clock
        self.stats = stats
        self.conditions = conditions
        self.latency = latency
        self.is_on = True
        """DEBUG SET-ACTIVE-EXPIRE."""

    def next_due_ms(self) -> int | None:
        """When there may be something to be deleted next by this node; None: nothing is scheduled."""
        node = self.node
        if not self.is_on:
            return None
        led = [replica.participant for replica in node.shards.replicas.values()]
        spaces = [participant.space for participant in led if participant is not None]
        return min((due for space in spaces if (due := space.next_due()) is not None), default=None)

    def run(self) -> None:
        """Deletes what is due, a bounded number of keys at a time."""
        if not self.is_on or not self.conditions.may_delete():
            return
        started = perf_counter()
        self._expire_keys()
        seconds = perf_counter() - started
        self.stats.expiry_seconds += seconds
        self.latency.note("expire-cycle", int(1000 * seconds))

    def _expire_keys(self) -> None:
        """Deletes keys past their deadline in the shards that are led here."""
        count = ceil(EXPIRE_KEYS_PER_TICK / max(1, len(self.node.shards.replicas)))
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
                due = database.take_due(self.clock.now_ms, count)
                due += database.take_due_hashes(self.clock.now_ms, count)
                names = [(database.id, key) for key in due]
                if names:
                    part = Part(wire_encode(Expire(names)), locks_on(names, is_exclusive=True))
                    self.node.shards.submit_own(shard, part)
