"""The final changes of all shards as one stream, in the order of their timestamps (docs/adr/0072).

Each shard's changes come from one of two places. A replica that this node holds reports each committed entry. For any
other shard a *cursor* polls the leader for the committed entries behind a log index. Indexes are the same on all
replicas, so a cursor survives leader changes and lost messages. It takes over from a replica, or hands back to one, at
an exact entry.

A committed transaction may still be void. That is decided when the node's snapshot has passed it.

A node without peers or feed consumers does not log a transaction that only publishes (`Unlogged`). Its messages follow
the logged transactions that preceded it, so they need no entry and no watermark of their own.
"""

from bisect import bisect_right, insort
from collections.abc import Callable
from operator import attrgetter

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.net.feed_messages import (
    FROM_NOW,
    KEYS,
    NOTICES,
    BarrierRequest,
    BarrierResponse,
    Change,
    Changes,
    FetchChanges,
    Notices,
)
from makoredis.cluster.topology.shard_set import ShardSet
from makoredis.cluster.transactions.shards import Shards
from makoredis.data.events import POSITION_SHIFT
from makoredis.server.notify.source import Send, changes_of
from makoredis.txn.follower import replica_of
from makoredis.txn.gate import Waiter
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.vectors import from_wire

_TS = attrgetter("ts")
_AFTER_TS = attrgetter("after_ts")


class Cursor:
    """A position in the log of a shard."""

    def __init__(self, index: int, closed_ts: int = 0) -> None:
        self.index = index
        self.closed_ts = closed_ts
        """No transaction up to this timestamp is behind `index`."""
        self.asked = (0, 0)
        """The leader and term that have the request in flight."""


class Unlogged(Waiter):
    """The messages of a transaction that is in no log. They join the stream when the writes before them are final."""

    def __init__(self, stream: "ChangeStream", notices: Notices, after_ts: int, ts: int) -> None:
        self._stream = stream
        self.notices = notices
        self.after_ts = after_ts
        """The messages follow the logged transactions up to this timestamp, and precede the others."""
        self.ts = ts
        """The transaction's own timestamp, which no watermark has to reach."""

    def release(self) -> None:
        self._stream.add_unlogged(self)


class ChangeStream:
    """Runs only while somebody wants it, and begins at the present each time."""

    def __init__(self, shards: Shards, send: Send, is_tracked: Callable[[Change], bool]) -> None:
        """
        Args:
            is_tracked: whether a caching client of this node has to hear of a change.
        """
        self._shards = shards
        self._send = send
        self._is_tracked = is_tracked
        self.wants = 0
        """A mask of `KEYS` and `NOTICES`."""
        self.cursors: dict[ShardId, Cursor] = {}
        self._reporting: dict[ShardId, Replica] = {}
        """The other shards. The object stays the same while this node leads, and outlives the replica's removal."""
        self._set = shards.slots.set
        self.waiting: list[Change] = []
        """Those that wait for other shards, by timestamp."""
        self.unlogged: list[Unlogged] = []
        """These messages wait for the changes before them, by `after_ts`."""
        self.awaited_ts = 0
        """This is the timestamp of the latest change that a client awaits. Other changes hurry no idle shard."""
        self.gap: str | None = None
        """Why changes are missing; the owner resets it."""

    def begin_turn(self, wants: int) -> None:
        """Starts or stops. To be called before the shards end their turn."""
        shards, before = self._shards, self.wants
        if wants & ~before:
            self._read_replicas()
        self.wants = wants
        if not wants:
            for replica in self._reporting.values():
                replica.reported = None
            self.cursors, self._reporting, self.waiting, self.unlogged = {}, {}, [], []
            return
        if not before:
            self._set = shards.slots.set
            for shard in self._set.replicated():
                if shards.holds(shard):
                    self._attach(shard)
                else:
                    self.cursors[shard] = Cursor(FROM_NOW)
        if self.cursors:
            self._hand_back()
        if wants & ~before & KEYS:  # a READONLY client may read what these are about to replace
            for shard in self._reporting:
                self._add(changes_of(shards.snapshot.local[shard].unsettled(), KEYS))
        if wants & ~before:
            self.poll_again(None)

    def _attach(self, shard: ShardId) -> None:
        replica = self._reporting[shard] = replica_of(self._shards.snapshot.local[shard])
        replica.reported = []

    def _read_replicas(self) -> None:
        """A cursor takes over from a replica that has left, has fallen behind, or was replaced by a snapshot."""
        snapshot, shard_set = self._shards.snapshot, self._shards.slots.set
        for shard, replica in list(self._reporting.items()):
            if replica.reported:
                self._add(changes_of(replica.reported, self.wants))
                replica.reported = []
            local = snapshot.local.get(shard)
            is_led = isinstance(local, Participant) and local.replica is replica
            is_current = is_led or (local is replica and snapshot.has(shard))
            if not is_current or (shard_set is not self._set and shard_set.is_removed(shard)):
                replica.reported = None
                del self._reporting[shard]
                self.cursors[shard] = Cursor(replica.index, replica.closed_ts)
                self._poll(shard)

    def _hand_back(self) -> None:
        """Replicas that are at their cursor's entry report those that follow."""
        shards = self._shards
        for shard in self.cursors.keys() & shards.replicas.keys():
            if replica_of(shards.snapshot.local[shard]).index == self.cursors[shard].index and shards.holds(shard):
                del self.cursors[shard]
                self._attach(shard)

    def _follow_set(self, new: ShardSet) -> None:
        """A new shard is read from the start of its log, and a removed one must have been read to its end."""
        old, self._set = self._set, new
        for tombstone in new.tombstones:
            if tombstone.watermark is not None and not old.is_removed(tombstone.shard):
                cursor = self.cursors.get(ShardId(tombstone.shard))
                if cursor is None or cursor.closed_ts < tombstone.watermark.ts:
                    self.gap = f"shard {tombstone.shard} was removed before its last changes arrived"
        shards = [shard for shard in new.replicated() if shard not in self._reporting]
        self.cursors = {shard: self.cursors.get(shard) or Cursor(0) for shard in shards}
        self.poll()

    # -- cursors

    def poll(self) -> None:
        """Sends each cursor's request to the present leader, unless that has it."""
        for shard in self.cursors:
            self._poll(shard)

    def _poll(self, shard: ShardId) -> None:
        cursor, leadership = self.cursors[shard], self._shards.leaders.of(shard)
        if leadership[0] and leadership != cursor.asked:
            cursor.asked = leadership
            self._send(NodeId(leadership[0]), FetchChanges(shard, cursor.index, self.wants))

    def poll_again(self, node: NodeId | None) -> None:
        """Repeats the requests to one node, or to all."""
        for cursor in self.cursors.values():
            if node is None or cursor.asked[0] == node:
                cursor.asked = (0, 0)
        self.poll()

    def receive(self, response: Changes) -> None:
        """Moves a cursor on. A late or repeated response does not fit it."""
        shard = ShardId(response.shard)
        cursor = self.cursors.get(shard)
        if cursor is None or cursor.index != response.after_index or self.wants & ~response.wants:
            return
        if response.has_gap:
            self.gap = f"the log of shard {shard} no longer has the changes that this node lacks"
        self._add(response.changes)
        self.cursors[shard] = Cursor(response.last_index, max(cursor.closed_ts, response.closed_ts))
        self._poll(shard)

    # -- merging

    def _add(self, changes: list[Change]) -> None:
        shown_ts = self._shards.snapshot.ts
        for change in changes:
            insort(self.waiting, change, key=_TS)
            if change.ts > max(shown_ts, self.awaited_ts) and (change.notices or self._is_tracked(change)):
                self.awaited_ts = change.ts

    def add_unlogged(self, messages: Unlogged) -> None:
        """Queues messages that are final, if anybody listens."""
        if not self.wants & NOTICES:
            return
        queue = self.unlogged
        if len(queue) > 0 and queue[-1].after_ts > messages.after_ts:
            insort(queue, messages, key=_AFTER_TS)
        else:
            queue.append(messages)
        if messages.after_ts > self._shards.snapshot.ts:
            self.awaited_ts = max(self.awaited_ts, messages.after_ts)

    def take_unlogged(self, ts: int) -> list[Unlogged]:
        """Returns the messages that are due once the changes up to a timestamp have been delivered."""
        queue = self.unlogged
        count = len(queue) if len(queue) == 0 or queue[-1].after_ts <= ts else bisect_right(queue, ts, key=_AFTER_TS)
        due = queue[:count]
        del queue[:count]
        return due

    def complete_ts(self) -> int:
        """After `take`: it has returned every final transaction up to here."""
        ts = self._shards.snapshot.ts
        for cursor in self.cursors.values():
            ts = min(ts, cursor.closed_ts)
        return ts

    def take(self) -> list[Change]:
        """The next final changes. To be called after the shards have ended their turn."""
        self._read_replicas()
        if self._shards.slots.set is not self._set:
            self._follow_set(self._shards.slots.set)
        if self.cursors:
            self._hand_back()
        count = bisect_right(self.waiting, self.complete_ts(), key=_TS) if self.waiting else 0
        if not count:
            return []
        passed, is_broken = self.waiting[:count], self._shards.knowledge.is_broken
        del self.waiting[:count]
        return _joined([each for each in passed if not (each.dependencies and is_broken(from_wire(each.dependencies)))])


def _joined(changes: list[Change]) -> list[Change]:
    """Gives all notices of a transaction over several shards to its first change, in the order of their commands."""
    firsts: dict[tuple[int, int], int] = {}
    joined: set[int] = set()
    for at, change in enumerate(changes):
        if change.id is not None and change.notices and (first := firsts.setdefault(change.id, at)) != at:
            changes[first] = changed(changes[first], notices=changes[first].notices + change.notices)
            changes[at] = changed(change, notices=[])
            joined.add(first)
    for at in joined:
        changes[at].notices.sort(key=lambda notice: notice[3] >> POSITION_SHIFT)
    return changes


class Barrier:
    """Is reached when the stream has passed everything that any node had acknowledged before the barrier began."""

    def __init__(self, shards: Shards, stream: ChangeStream, send: Send, number: int) -> None:
        """
        Args:
            number: differs from that of every earlier barrier of this node, also across restarts.
        """
        self._shards = shards
        self._stream = stream
        self._send = send
        self._number = number
        self._asked: dict[ShardId, tuple[int, int]] = {}
        """The leader and term that have each request."""
        self._answers: dict[int, int] = {}
        self._wanted_at = 0.0

    def ask(self, now: float) -> None:
        """Asks the leaders for their timestamps, and then has all watermarks advance to the highest."""
        shards, missing = self._shards, self._missing()
        for shard in missing:
            leadership, cursor = shards.leaders.of(shard), self._stream.cursors.get(shard)
            has_begun = cursor is None or cursor.index != FROM_NOW  # the timestamp has to cover what a cursor skips
            if has_begun and leadership[0] and leadership != self._asked.get(shard):
                self._asked[shard] = leadership
                shards.wake(shard)
                self._send(NodeId(leadership[0]), BarrierRequest(shard, self._number))
        if not missing and now - self._wanted_at > shards.leaders.silent_seconds / 4:
            self._wanted_at = now
            shards.freshness.want(max(self._answers.values()))

    def ask_again(self, node: NodeId) -> None:
        """Messages to or from a node may have been lost."""
        self._asked = {shard: leadership for shard, leadership in self._asked.items() if leadership[0] != node}

    def receive(self, response: BarrierResponse) -> None:
        if response.number == self._number:
            self._answers.setdefault(response.shard, response.ts)
            self._shards.knowledge.note_version(response.set_version)

    def _missing(self) -> list[ShardId]:
        return [shard for shard in self._shards.slots.set.replicated() if shard not in self._answers]

    def is_reached(self) -> bool:
        if self._missing() or self._shards.knowledge.is_outdated:
            return False
        return self._stream.complete_ts() >= max(self._answers.values())
