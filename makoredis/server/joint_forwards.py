"""Equal requests of many clients for the leader, where there is one group of nodes: one message instead of one each.

To each client it is a request of its own, under its own name. While all goes well nothing is kept for any of them. As
soon as one has to be looked at by itself (its client has sent more, or something may have been lost) all are spread:
each is one of `Forwarding.waiting` then, like any other.

The leader's side is `Proxies.serve_series`. Where there are several shards it is `batching`.
"""

from typing import TYPE_CHECKING

from makoredis.base.ids import NodeId
from makoredis.server.equal_requests import MESSAGE_BYTES_MAX, SERIES_MIN, Series, request_of
from makoredis.server.request import ForwardKind
from makoredis.server.routes import Route
from makoredis.server.session import Session

if TYPE_CHECKING:
    from makoredis.server.forwarding import Forwarding

PORTION_BYTES_MAX = 2 * MESSAGE_BYTES_MAX
"""Nothing may pass what goes together. So if somebody's requests make it longer, all go by themselves."""
PATIENCE_SECONDS = 0.2
"""What is not answered by then is waited for one by one: that is what looks for leaders, and gives up."""


class JointForward:
    """Requests under way; `Session.joint` of each client that has no answer yet, while that is all it waits for."""

    def __init__(self, joint: "JointForwards", series: Series, since: float) -> None:
        """
        Args:
            since: monotonic seconds.
        """
        self.joint = joint
        self.series = series
        self.since = since
        self.sequences: list[int] = []
        """The number of each session's request."""
        self.left = len(series.sessions)
        """So many sessions wait."""

    def spread(self) -> None:
        """Has each session that waits do so by itself."""
        self.joint.under_way.pop(self, None)
        for (session, commands), sequence in zip(self.series.by_session(), self.sequences):
            if session.joint is self:
                session.joint = None
                session.remote_count = 0
                request = request_of(session, sequence, commands, ForwardKind.SERIES)
                self.joint.forwarding.await_answer(session, request, self.since)


class JointForwards:
    """All that clients of this node wait for together."""

    def __init__(self, forwarding: "Forwarding") -> None:
        self.forwarding = forwarding
        self.under_way: dict[JointForward, None] = {}
        """Oldest first."""

    def ask(self, route: Route, series: Series) -> bool:
        """Has the leader run a series. False: nothing has happened, and each request is to be asked by itself."""
        forwarding, node = self.forwarding, self.forwarding.server.node
        leader, term = forwarding.leadership()
        if leader in (0, node.settings.id) or not forwarding.is_in_touch() or series.total < SERIES_MIN:
            return False
        if series.columns is None or not route.row.accepts(len(series.columns) + 1):
            return False
        if any(session.remote_count or session.held for session in series.sessions):
            return False
        portions = list(series.portions())
        if any(portion.size() > PORTION_BYTES_MAX for portion in portions):
            return False
        node.host.core.wake()  # the leader may be gone, and nobody have noticed
        words = [series.name]
        for portion in portions:
            request = JointForward(self, portion, node.now())
            self.under_way[request] = None
            for session, count in zip(portion.sessions, portion.counts):
                session.sequence = sequence = session.sequence + 1
                request.sequences.append(sequence)
                session.joint = request
                session.remote_count = count
                session.last_command = words
            message = portion.message(term, node.incarnation, request.sequences)
            forwarding.send(NodeId(leader), message)
            forwarding.forwarded_count += 1
        return True

    def answer(self, session: Session, sequence: int, reply: bytes, index: int) -> bool:
        """Hands out an answer if it is what a session waits for together with others. Returns whether it is."""
        request = session.joint
        if not isinstance(request, JointForward) or session.sequence != sequence:
            return False
        self.leave(session)
        session.note_remote(len(reply), session.remote_count)
        if index > session.seen_index:
            session.seen_index = index
        session.out.append(reply)
        session.want_flush()
        if session.backlog and session.blocked is None:
            self.forwarding.server.reactor.resume(session)
        return True

    def waiting(self) -> list[tuple[int, int]]:
        """The id of each session that waits, and the number of its request."""
        return [
            (session.id, sequence)
            for request in self.under_way
            for session, sequence in zip(request.series.sessions, request.sequences)
            if session.joint is request
        ]

    def leave(self, session: Session) -> None:
        """A session waits with the others no longer, if it did."""
        request = session.joint
        if isinstance(request, JointForward):
            session.joint = None
            request.left -= 1
            if not request.left:
                del self.under_way[request]

    def spread_all(self) -> None:
        """Something may have been lost."""
        for request in list(self.under_way):
            request.spread()

    def tick(self) -> None:
        """Spreads what is not answered soon."""
        latest = self.forwarding.server.node.now() - PATIENCE_SECONDS
        for request in list(self.under_way):
            if request.since > latest:
                return
            request.spread()
