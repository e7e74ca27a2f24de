"""Three simulated nodes that lead a shard each, for tests that tell a story."""

from functools import partial
from typing import Any

import hiredis

from makoredis.base.ids import NodeId, ShardId
from makoredis.server.info import shards as info_shards
from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.shards_node import Client, ShardsWorld


class SpreadWorld(ShardsWorld):
    """Node and shard 1 have the keys `b` and `{b}…`, 2 have `c`, 3 have `a`."""

    def __init__(self) -> None:
        super().__init__()
        for process in self.processes.values():
            for shard, replica in process.node.shards.replicas.items():
                if replica.is_leader and shard != process.id:
                    process.deliver(partial(replica.transfer_leadership, NodeId(shard)))
        self.run(3000)

    def node(self, number: int) -> Any:
        return self.processes[NodeId(number)]

    def participant(self, number: int) -> Participant:
        return self.node(number).node.shards.replicas[ShardId(number)].participant

    def send(self, number: int, *requests: str | list[str]) -> Client:
        """Has a new client of a node send requests: their words, or these with blanks between."""
        client = Client(self.node(number))
        words = [request.split() if isinstance(request, str) else request for request in requests]
        client.say(*[[word.encode() for word in each] for each in words])
        return client

    def ask(self, number: int, *requests: str | list[str]) -> Any:
        """The same, and waits for the last reply."""
        client = self.send(number, *requests)
        for _ in range(2000):
            self.run(5)
            if len(found := replies(client)) == len(requests):
                return found[-1]
        raise AssertionError(f"no answer to {requests}")

    def info(self, number: int, field: str) -> Any:
        """What INFO says about the shards of a node."""
        return info_shards.shards(self.node(number).server)[field]


def replies(client: Client) -> list[Any]:
    """All that have come."""
    reader, found = hiredis.Reader(encoding="latin-1"), []
    reader.feed(client.replies)
    while (reply := reader.gets()) is not False:
        found.append(reply)
    return found
