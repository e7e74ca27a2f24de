"""Sends a client replies with long ranges, piece by piece, as fast as it reads (`execute.range_views`).

The client counts as waiting for its request until the last piece, so nothing gets between them. If a range is lost
after its first piece, the connection is closed: the protocol has no way to end an array early.
"""

from collections import deque

from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.cluster.log.log_owner import nothing
from makoredis.cluster.net.batch_messages import RangePiece, RangeRequest
from makoredis.cluster.node import Node
from makoredis.commands import long_ranges
from makoredis.commands.long_ranges import Cursor
from makoredis.server.execute.range_views import RangeViews
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import Peer
from makoredis.server.sessions.session import Session
from makoredis.server.turn.agenda import LONG_REPLIES, Agenda

RESEND_SECONDS = 2.0
PATIENCE_SECONDS = 30.0
"""For one piece from another node."""
RECONNECT_SECONDS = 1.0
"""A node is gone if it has had no connection for so long."""


class _Reply:
    """What one client has yet to get."""

    def __init__(self, session: Session, data: bytes, ranges: list[tuple[int, bytes]], now: float) -> None:
        self.session = session
        self.data = data
        self.ranges = deque(ranges)
        """The node and the placeholder of each."""
        self.cursor: Cursor = (0, b"")
        self.asked_at = 0.0
        """When the next piece was first requested; 0: not yet."""
        self.resend_at = 0.0
        self.connected_at = now
        """When the node with the next piece was last seen connected."""


class LongReplies:
    """Of one node."""

    def __init__(self, node: Node, agenda: Agenda, clients: ClientTable, views: RangeViews) -> None:
        self._node = node
        self._agenda = agenda
        self._clients = clients
        self._views = views
        self.replies: list[_Reply] = []

    def begin(self, session: Session, data: bytes, ranges: list[tuple[int, bytes]]) -> None:
        """In place of `ClientTable.reply`. CLIENT REPLY may have hidden some of the ranges."""
        session.hold_pushes()
        shown = [each for each in ranges if not session.wait.is_silent and each[1] in data]
        self._release([each for each in ranges if each not in shown])
        self.replies.append(_Reply(session, data, shown, self._node.now()))
        self._agenda.announce(LONG_REPLIES)

    def end_turn(self) -> None:
        for reply in list(self.replies):
            session = reply.session
            if reply.ranges and self._node.is_connected(NodeId(reply.ranges[0][0])):
                reply.connected_at = self._node.now()
            if not reply.ranges or session.closed_reason is not None or session.connection.peer is Peer.GONE:
                self.replies.remove(reply)
                self._release(list(reply.ranges))
                self._clients.reply(session, b"" if reply.ranges else reply.data)
            elif session.connection.pending_bytes() < long_ranges.PIECE_BYTES:
                self._ask(reply)
            elif session.connection.is_flush_due:  # its socket may take everything, and then has no event
                self._clients.defer(nothing)

    def _ask(self, reply: _Reply) -> None:
        (holder, placeholder), now = reply.ranges[0], self._node.now()
        request = RangeRequest(placeholder, reply.cursor)
        if holder == self._node.settings.id:
            self._take(reply, self._views.answer(request))
        elif now > reply.connected_at + RECONNECT_SECONDS:
            self._take(reply, RangePiece(placeholder, 0), "there is no connection to node {}")
        elif reply.asked_at and now > reply.asked_at + PATIENCE_SECONDS:
            self._take(reply, RangePiece(placeholder, 0), "node {} does not answer")
        elif now >= reply.resend_at:
            reply.asked_at, reply.resend_at = reply.asked_at or now, now + RESEND_SECONDS
            self._node.shards.send(NodeId(holder), request)

    def take(self, sender: NodeId, piece: RangePiece) -> None:
        for reply in self.replies:
            is_due = piece.cursor is None or piece.start == reply.cursor[0]
            if is_due and reply.ranges and reply.ranges[0] == (sender, piece.placeholder):
                self._take(reply, piece)

    def _take(self, reply: _Reply, piece: RangePiece, loss: str = "node {} no longer has the range") -> None:
        session, is_first = reply.session, not reply.cursor[0]
        if piece.cursor is None and not is_first:
            reason = loss.format(reply.ranges[0][0])
            console.log("warning", f"closed client {session.address} in the middle of a long reply: {reason}")
            self._clients.hang_up(session, "the rest of a long reply is lost")
            self._clients.end(session, "the rest of a long reply is lost")
        elif is_first and not piece.is_pending:
            before, _, reply.data = reply.data.partition(piece.placeholder)
            header = (b"$%d\r\n" if piece.is_string else b"*%d\r\n") % piece.count
            head = piece.placeholder if piece.cursor is None else header
            session.connection.send(before + head)
        if piece.data:
            session.connection.send(piece.data)
        reply.asked_at = reply.resend_at = 0.0
        reply.connected_at = self._node.now()
        if piece.cursor is not None and (piece.is_pending or piece.cursor[0] < piece.count):
            reply.cursor = piece.cursor
        else:
            reply.cursor = (0, b"")
            self._release([reply.ranges.popleft()])
        self._clients.defer(nothing)

    def _release(self, ranges: list[tuple[int, bytes]]) -> None:
        for holder, placeholder in ranges:
            if holder == self._node.settings.id:
                self._views.answer(RangeRequest(placeholder, None))
            else:
                self._node.shards.send(NodeId(holder), RangeRequest(placeholder, None))
