"""Tells the nodes without a replica of a shard which slots it has, so that their slot maps follow migrations.

Requests do not depend on it: a shard redirects what is not its own. It keeps CLUSTER SLOTS right on a node that has
not asked for the moved keys.
"""

from math import inf

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.messages import OwnedSlots
from makoredis.cluster.transactions.shards import Shards
from makoredis.data.slot_table import SlotTable

REPEAT_SECONDS = 1.0
"""A table is sent once more after so long, since older news from another leader may have arrived behind it."""


class SlotGossip:
    """Of the shards that are led on one node."""

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._sent: dict[ShardId, tuple[SlotTable, float]] = {}
        """The table that was sent last, and when it is to be repeated."""

    def tick(self, now: float) -> None:
        shards, sent = self._shards, {}
        for shard, replica in shards.replicas.items():
            table = None if replica.participant is None else replica.participant.space.slot_table
            if table is None:
                continue
            last, due = self._sent.get(shard, (None, inf))
            if table is not last or now >= due:
                due = inf if table is last else now + REPEAT_SECONDS
                for peer in sorted({*shards.peers()} - replica.core.state.configuration.members()):
                    shards.send(peer, OwnedSlots(list(table.runs_of(shard))))
            sent[shard] = (table, due)
        self._sent = sent

    def peer_connected(self, peer: NodeId) -> None:
        """It may have restarted, or missed something."""
        for shard, (table, _) in self._sent.items():
            if peer not in self._shards.holders(shard):
                self._shards.send(peer, OwnedSlots(list(table.runs_of(shard))))
