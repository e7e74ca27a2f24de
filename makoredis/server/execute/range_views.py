"""The long ranges that commands on this node have answered with (`makoredis.commands.long_ranges`).

In its request's replies such a range has a *placeholder*, by which the client's node fetches it. That is also the error
which the client gets if the range is gone by then.
"""

from makoredis.base import console
from makoredis.base.errors import Unreadable
from makoredis.base.ids import NodeId
from makoredis.cluster.net.batch_messages import RangePiece, RangeRequest
from makoredis.cluster.node import Node
from makoredis.commands.long_ranges import LongRange, LongString

UNUSED_SECONDS = 30.0
"""A range is dropped if nobody asks for it, as when its request was rolled back."""
IDLE_SECONDS = 600.0
"""A range is dropped if its client has stopped reading. Until then it keeps its pages on the disk."""


class RangeViews:
    """Of one node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._ranges: dict[bytes, tuple[LongRange, float]] = {}
        """By placeholder, with the time at which it is dropped."""

    def add(self, long: LongRange) -> tuple[int, bytes]:
        """Returns this node and a placeholder. That is random, so no value contains it."""
        long.__traceback__ = None
        name = b"%032x" % self._node.rng.getrandbits(128)
        placeholder = b"-TRYAGAIN the node that has read this range has lost it (%b)\r\n" % name
        self._ranges[placeholder] = (long, self._node.now() + UNUSED_SECONDS)
        return self._node.settings.id, placeholder

    def answer(self, request: RangeRequest) -> RangePiece:
        placeholder, cursor = request.placeholder, request.cursor
        long, _ = self._ranges.pop(placeholder, (None, 0.0))
        if long is None or cursor is None:
            return RangePiece(placeholder, 0)
        if not long.prepare():
            self._ranges[placeholder] = (long, self._node.now() + UNUSED_SECONDS)
            return RangePiece(placeholder, cursor[0], cursor=cursor, is_pending=True)
        try:
            data, following = long.encoded_piece(cursor)
        except Unreadable as error:
            console.log("error" if error.__cause__ else "warning", f"a long reply ends early: {error}")
            return RangePiece(placeholder, 0)
        self._ranges[placeholder] = (long, self._node.now() + IDLE_SECONDS)
        return RangePiece(placeholder, cursor[0], data, following, long.count, isinstance(long, LongString))

    def serve(self, sender: NodeId, request: RangeRequest) -> None:
        piece = self.answer(request)
        if request.cursor is not None:
            self._node.shards.send(sender, piece)

    def tick(self) -> None:
        if self._ranges:
            now = self._node.now()
            self._ranges = {name: each for name, each in self._ranges.items() if each[1] > now}
