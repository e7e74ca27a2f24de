"""Three simulated nodes that lead a shard each, for tests that tell a story."""

from typing import Any

from makoredis.server.info import shards as info_shards
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.world import ShardsWorld


class SpreadWorld(ShardsWorld):
    """Node and shard 1 have the keys `b` and `{b}…`, 2 have `c`, 3 have `a`."""

    def __init__(self, seed: int = 1, **settings: Any) -> None:
        super().__init__(seed, spreads_leaders=True, **settings)

    def is_ready(self) -> bool:
        return all(self.node(number).group(number).is_settled() for number in self.members) and self.is_led()

    def participant(self, number: int) -> Participant:
        return self.node(number).group(number).participant

    def info(self, number: int, field: str) -> Any:
        """What INFO says about the shards of a node."""
        return info_shards.shards(self.node(number).server)[field]
