"""Requests that a leader keeps back for a while, before they have run."""

from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.sessions.client_request import ClientRequest, State
from makoredis.server.sessions.request import Request


class Held:
    """One attempt of a request."""

    def __init__(self, batch: Batch, request: Request, term: int) -> None:
        self.batch = batch
        self.request = request
        self.term = term
        self.attempt = (request.sequence, request.attempt)

    def is_wanted(self) -> bool:
        """The request of a session here is reused, and may have gone on to another attempt. The leader recognises a
        late copy from another node, as one that the network has delayed."""
        request = self.request
        if not isinstance(request, ClientRequest):
            return True
        return request.state is State.SENT and (request.sequence, request.attempt) == self.attempt


def resume(leader: Leader, ready: list[Held]) -> None:
    """Runs held requests, those of one batch together. Those of a former leadership are turned away."""
    by_batch: dict[Batch, list[Held]] = {}
    for held in ready:
        by_batch.setdefault(held.batch, []).append(held)
    for origin, members in by_batch.items():
        requests = [held.request for held in members if held.is_wanted()]
        batch = origin.with_requests(requests)
        replica = leader.shards.replicas.get(origin.shard)
        if replica is None or replica.term != members[0].term:
            batch.refuse()
        elif requests:
            leader.run(batch)
