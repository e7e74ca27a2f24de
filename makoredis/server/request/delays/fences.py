"""Keeps a write that was given up from taking effect behind the later commands of its connection (docs/adr/0006).

Such a write may still be in the network, or wait at its leader. A *fence* is an empty request of the same session with
the next sequence number. Once the shard's leader has answered it, the write is either in the shard's order or never
runs. Until then the session's requests for that shard wait (`Session.awaits_fence`).
"""

from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.tickets import Ticket
from makoredis.server.execute.operations import WAS_IT_EXECUTED
from makoredis.server.execute.wire import message_of
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.request import HOME, Request
from makoredis.server.sessions.session import Session

SWEEP_SECONDS: Final = 1.0


class _Fence(Request):
    def __init__(self, session: Session) -> None:
        super().__init__(session.id, 0, 2, session.caller)
        self.session = session
        self.shard = ShardId(session.request.shard)
        self.sequence = session.request.sequence
        # A new leader recovers a request from the fast path's pools unless its log has a later one.
        self.part = changed(WAS_IT_EXECUTED, is_logged=session.request.is_recorded)
        self.leader = self.term = 0
        """The leadership that has the present attempt; 0 if it has to be sent."""


class Fences:
    """Sends the fences of this node's sessions until they are answered."""

    def __init__(self, scripting: Scripting) -> None:
        self._scripting = scripting
        self._shards = scripting.node.shards
        self.open: dict[tuple[int, int], _Fence] = {}
        """The unanswered fences, by session and sequence number."""
        self._has_changed = False
        self._fenced_shards: set[ShardId] = set()
        """Only these shards can have fences."""
        self._sweep_at = 0.0

    def add(self, session: Session) -> None:
        """Fences a session's request, which was sent to one leader."""
        session.request.begin()
        session.unfenced[session.request.shard] = session.request.path == HOME
        self.open[session.id, session.request.sequence] = _Fence(session)
        self._fenced_shards.add(ShardId(session.request.shard))

    def tick(self) -> None:
        """Sends the fences that no leader has. While all lack a leader, it looks at them only once a second."""
        shards, fenced = self._shards, self._fenced_shards
        if len(self.open) == 0:
            return
        is_leaderless = not any(shards.leaders.reachable(each)[0] for each in fenced)
        if is_leaderless and shards.turn_began < self._sweep_at:
            return
        self._fenced_shards = {fence.shard for fence in self.open.values()}
        self._sweep_at, self._has_changed = shards.turn_began + SWEEP_SECONDS, True
        for fence in list(self.open.values()):
            leader, term = shards.leaders.reachable(fence.shard)
            is_removed = fence.shard != METADATA and shards.slots.set.is_removed(fence.shard)
            if is_removed or fence.session.closed_reason is not None:
                self._end(fence)
            elif leader and (leader, term) != (fence.leader, fence.term):
                fence.leader, fence.term, fence.attempt = leader, term, fence.attempt + 1
                shards.wake(fence.shard)
                shards.tell(NodeId(leader), message_of(self._scripting, [fence], fence.shard, term))

    def take_change(self) -> bool:
        """Returns whether a fence has ended, or a sweep has been made, since the last call."""
        has_changed, self._has_changed = self._has_changed, False
        return has_changed

    def note_response(self, ticket: Ticket, *, is_answered: bool) -> None:
        """Takes a leader's response that no session waits for. A fence that was turned away is sent again."""
        fence = self.open.get((ticket.session, ticket.sequence))
        if fence is not None and ticket.incarnation == self._shards.incarnation:
            fence.leader = 0
            if is_answered:
                self._end(fence)

    def peer_connected(self, node: int) -> None:
        """Has the fences sent again that a broken connection may have lost."""
        for fence in self.open.values():
            if fence.leader == node:
                fence.leader = 0

    def _end(self, fence: _Fence) -> None:
        del self.open[fence.id, fence.sequence], fence.session.unfenced[fence.shard]
        self._has_changed = True
