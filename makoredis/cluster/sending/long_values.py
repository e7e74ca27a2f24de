"""Long values reach the followers before the log has them.

What is behind an entry in the log is chosen after it. So a value of 100 MB would keep everybody's writes waiting for as
long as it takes to send it. Instead only its client waits, until a majority has been sent the value. Then the request
runs, and its entry is short on the way, because the value is left out there (`chunked_stream`).

It is a matter of time alone: a follower that does not have the value after all is sent the whole entry.

Left out: what is long in other ways than by a string of the request, such as a copy of a long value.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import Submit
from makoredis.cluster.net.chunked_stream import Bytes
from makoredis.cluster.net.messages import PeerMessage
from makoredis.cluster.sending.outbox import Outbox
from makoredis.consensus.types import Configuration

MORE_SECONDS = 1.0
"""So much more than a majority needed the others have, where all are waited for."""
KEPT_SECONDS = 30.0
"""What no entry has by then is in none: the request has failed, for example."""
CROWDED_SECONDS = 1.0
SUPERSEDED_SECONDS = 0.05


class Ahead:
    """Long values of one request on their way to the followers."""

    def __init__(self, numbers: list[tuple[NodeId, int]], needed: int, began_at: float, *, is_kept: bool) -> None:
        self.numbers = numbers
        """Where values have gone, and as what; below 0: who has lent them."""
        self.needed = needed
        """So many nodes that were sent something make a majority, with this one and who has lent it."""
        self.began_at = began_at
        self.is_kept = is_kept
        self.enough_at = 0.0
        """When a majority had everything; monotonic seconds, as the others."""
        self.ended_at = 0.0
        """When the request ran."""


class LongValues:
    """All that this node has sent ahead, and messages that wait for it."""

    def __init__(
        self, node: NodeId, outbox: Outbox, members_of: Callable[[ShardId], Configuration], now: Callable[[], float]
    ) -> None:
        self.node = node
        self.outbox = outbox
        self._members_of = members_of
        self._now = now
        self._ended: deque[Ahead] = deque()
        self._waiting: list[tuple[NodeId, PeerMessage, Ahead]] = []
        """Requests of other nodes, by what has to keep its order."""

    def send(
        self,
        values: Collection[bytes],
        shards: Collection[ShardId],
        lender: NodeId | None = None,
        borrowed: Sequence[int] = (),
        *,
        is_kept: bool = False,
    ) -> Ahead:
        """Sends values to the other voters of the groups whose logs will have them.

        Args:
            is_kept: whether several messages will have them, as those of a transaction over several shards.
            lender: who has them already.
            borrowed: their numbers there.
        """
        transport, groups = self.outbox.transport, [self._members_of(shard) for shard in shards]
        voters = {node for group in groups for node in group.voters}
        followers = voters.difference([self.node], *(group.witnesses for group in groups))
        needed = min(len(followers), len(voters) // 2) - (lender in followers)
        numbers: list[tuple[NodeId, int]] = []
        if transport is not None and needed > 0:
            for node in sorted(followers - {lender}):
                sent = [transport.send_ahead(node, value, is_kept=is_kept) for value in values]
                numbers += [(node, number) for number in sent if number]
        if lender is not None:
            numbers += [(lender, -number) for number in borrowed]
        return Ahead(numbers, needed, self._now(), is_kept=is_kept)

    def is_there(self, ahead: Ahead) -> bool:
        """Whether a majority has been sent everything; or cannot be, so that there is nothing to wait for."""
        transport = self.outbox.transport
        if transport is None or ahead.needed <= 0:
            return True
        have: dict[NodeId, bool] = {}
        for node, number in ahead.numbers:
            has_left = transport.has_left(node, number)
            if has_left is not None:
                have[node] = have.get(node, True) and has_left
        if len(have) < ahead.needed or all(have.values()):
            return True
        return sum(have.values()) >= ahead.needed and not (ahead.is_kept and self._waits_for_all(ahead))

    def _waits_for_all(self, ahead: Ahead) -> bool:
        """What several messages will have is of use only to who has all of it before: the others have as long again."""
        now = self._now()
        ahead.enough_at = ahead.enough_at or now
        return now < 2 * ahead.enough_at - ahead.began_at + MORE_SECONDS

    def end(self, ahead: Ahead) -> None:
        """The request runs now, or never will."""
        ahead.ended_at = self._now()
        self._ended.append(ahead)

    def holds(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int]) -> bool:
        """Whether another node's request has to wait here for a long value."""
        if not borrowed or type(message) is not Submit or self.outbox.transport is None:
            return False
        values = self.outbox.transport.callers.assembly(sender).borrowed
        known = [values[number] for number in borrowed if number in values]
        ahead = self.send(known, [ShardId(message.shard)], sender, borrowed)
        if self.is_there(ahead):
            self.end(ahead)
            return False
        self._waiting.append((sender, message, ahead))
        return True

    def has_waiting(self) -> bool:
        return len(self._waiting) > 0

    def end_turn(self, take: Callable[[NodeId, PeerMessage], None]) -> None:
        """Hands on the requests whose values have arrived."""
        for waiting in [each for each in self._waiting if self.is_there(each[2])]:
            self._waiting.remove(waiting)
            sender, message, ahead = waiting
            self.end(ahead)
            take(sender, message)

    def tick(self) -> None:
        """Has others forget what no entry has had."""
        latest = self._now() - KEPT_SECONDS
        while self._ended and self._ended[0].ended_at < latest:
            self._forget(self._ended.popleft())

    def keep_at_most(self, size: int) -> None:
        """Drops values early: after `CROWDED_SECONDS` while more is in flight, or once another request has run
        `SUPERSEDED_SECONDS` later. A kept value may be in a message on its way."""
        if len(self._ended) == 0:
            return
        latest = max(self._now() - CROWDED_SECONDS, self._ended[-1].ended_at - SUPERSEDED_SECONDS)
        if self._ended[0].ended_at < latest and self.transport_bytes() > size:
            for ahead in [each for each in self._ended if each.ended_at < latest and not each.is_kept]:
                self._ended.remove(ahead)
                self._forget(ahead)

    def _forget(self, ahead: Ahead) -> None:
        if (transport := self.outbox.transport) is not None:
            for node, number in ahead.numbers:
                transport.forget(node, number)

    def transport_bytes(self) -> int:
        """The memory of everything on its way to or from other nodes. An object counts once, and whole."""
        transport = self.outbox.transport
        if transport is None:
            return 0
        buffers: list[Bytes] = []
        for link in transport.links.values():
            buffers += link.lanes.buffers()
            buffers += [frame for _, frame in link.queue]
            buffers += link.out
        size = 0
        for caller in transport.callers.by_fd.values():
            buffers += caller.assembly.buffers()
            size += caller.parser.held_bytes
        views = [memoryview(each) for each in buffers]
        return size + sum({id(view.obj): memoryview(view.obj).nbytes for view in views}.values())

    def peer_gone(self, sender: NodeId) -> None:
        """What a node has asked for on a connection that has ended it will ask for again."""
        for waiting in [each for each in self._waiting if each[0] == sender]:
            self._waiting.remove(waiting)
            self.end(waiting[2])
