"""What is begun for slots that move, and does not come to its end."""

from types import SimpleNamespace
from typing import Any

from makoredis.base.ids import ShardId
from makoredis.cluster.directory.slot_migration import Mover, MoveTicket
from makoredis.cluster.directory.slots import SlotMap
from makoredis.data.keyspace import Keyspace


def test_a_value_that_was_sent_ahead_is_forgotten_with_the_leadership() -> None:
    snapshot = SimpleNamespace(local={1: SimpleNamespace(space=Keyspace())})
    replica, ended = SimpleNamespace(participant=object(), snapshot=snapshot), []
    replicas: Any = {ShardId(1): replica}
    long_values: Any = SimpleNamespace(end=ended.append)
    mover = Mover(replicas, lambda shard, part: None, SlotMap(2), long_values)
    ahead: Any = object()
    mover._batches[1] = MoveTicket(ShardId(1), 2, 0, 1, ahead, 2)
    mover.tick()
    assert mover._batches and not ended
    replica.participant = None
    mover.tick()
    assert not mover._batches and ended == [ahead]
