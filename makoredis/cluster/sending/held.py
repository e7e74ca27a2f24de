"""What one group's leader holds back for one follower (docs/adr/0041).

The messages are joined while they wait. So the follower decodes and acknowledges one request for many entries, and a
commit notice that a later entry overtakes is never sent.
"""

from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.consensus.messages import AppendRequest, Heartbeat

REQUEST_BYTES_MAX: Final = 32 * 1024
"""A joined request takes no more entries once it has this many bytes, so that it does not leave in pieces."""


class Held:
    """Holds either requests with entries, or one heartbeat that only has a commit index. All are of one term."""

    def __init__(self, shard: ShardId, node: NodeId, term: int, now: float) -> None:
        self.shard = shard
        self.node = node
        self.term = term
        self.first_at = self.last_at = now
        """When the first and the last message came."""
        self._requests: list[AppendRequest] = []
        self._notice: Heartbeat | None = None
        self._bytes = 0
        """The payload of the last request."""

    def add_request(self, request: AppendRequest, size: int) -> None:
        self._notice = None
        last = self._requests.pop() if len(self._requests) > 0 else None
        if last is not None and self._bytes < REQUEST_BYTES_MAX and _follows(request, last):
            last.entries.extend(request.entries)
            self._bytes += size
            first, entries = last, last.entries
        else:
            if last is not None:
                self._requests.append(last)
            self._bytes = size
            first, entries = request, request.entries.copy()
        self._requests.append(
            AppendRequest(request.term, first.previous_index, first.previous_term, request.commit, entries)
        )

    def add_notice(self, notice: Heartbeat) -> None:
        self._notice = notice

    def messages(self, *, has_notice: bool) -> list[AppendRequest | Heartbeat]:
        """Returns them in order, without the notice if a later message has the commit index."""
        notice = self._notice if has_notice else None
        return [*self._requests] if notice is None else [*self._requests, notice]


def _follows(request: AppendRequest, last: AppendRequest) -> bool:
    """A question without entries stays a request of its own, so that the leader can match a refusal to it."""
    return len(request.entries) > 0 and len(last.entries) > 0 and request.previous_index == last.entries[-1].index
