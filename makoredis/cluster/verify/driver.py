"""Starts the comparisons of the shards that this node leads, and acts on the differences that any leader finds.

The wall clock says which slots are due, so that the periodic comparison goes on across elections and restarts.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from makoredis.base import console
from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT, NodeId, ShardId
from makoredis.base.levels import VERIFY
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import Job, Steps
from makoredis.cluster.net.verify_messages import Differences, DigestRequest, DigestResponse, Name, VerifyMessage
from makoredis.cluster.verify.comparison import DIFFERENCES_MAX, Comparison
from makoredis.cluster.verify.responder import Responder
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY

if TYPE_CHECKING:
    from makoredis.cluster.node import Node

SEGMENTS = 1024
"""The periodic comparison takes the slots in this many equal runs."""
RECHECK_SECONDS = 10.0
"""Keys that differ are compared again this often."""
ABANDONED_SECONDS = 30.0
"""A requested comparison is dropped when nobody has asked about it for this long."""
HUNG_SECONDS = 8.0
"""A replica is left out of a comparison when nothing at all has come from its node for this long."""
REQUESTED_MAX = 8
JOB = "comparison"
_SLOT_TABLE = (SLOT_TABLE_DB, SLOT_TABLE_KEY)


class _Running:
    """A comparison and its job."""

    def __init__(self, comparison: Comparison, job: Job, asked_at: float) -> None:
        self.comparison = comparison
        self.job = job
        self.asked_at = asked_at


class Verifier:
    """Compares the replicas of one node's shards."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self.period_seconds = 0
        """`verify-period-seconds`; 0 switches the periodic comparison off."""
        self.key_count = 0
        """The keys that comparisons on this node have covered since its start."""
        self.differing: dict[int, list[Name]] = {}
        """By shard, the first keys that differed when they were last compared."""
        self._responder = Responder(
            node.shards, node.keepers, self._send, node.now, self._report, lambda: node.jobs.slice.is_over()
        )
        self._running: dict[tuple[int, bytes], _Running] = {}
        """By shard and the name that its requester has chosen. The periodic comparison's is empty."""
        self._next_segment: dict[tuple[int, int], int] = {}
        """By shard and period, counted from the beginning of the wall clock."""
        self._recheck_at: dict[int, float] = {}

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """Returns its entries in the table of peer messages."""
        return {DigestRequest: self._take_request, DigestResponse: self._take_response, Differences: self._learn}

    def problems(self) -> list[str]:
        """Returns a sentence for each shard whose data differs."""
        return [f"the copies of shard {each} differ; run `makoctl verify --stored`" for each in sorted(self.differing)]

    def requested(self, shard: ShardId, name: bytes, *, is_stored: bool) -> Comparison:
        """Returns the comparison with this name, which begins if there is none. Raises: ClientError."""
        running, group = self._running.get((shard, name)), self._node.shards.replicas.get(shard)
        if running is None or not (running.comparison.is_done or running.comparison.is_led()):
            if group is None or not group.is_settled():
                raise ClientError(f"TRYAGAIN this node does not lead shard {shard} any more")
            others = [each for key, each in self._running.items() if key[0] == shard and not each.comparison.is_done]
            if len(others) >= REQUESTED_MAX:
                raise ClientError(f"TRYAGAIN {REQUESTED_MAX} comparisons of shard {shard} are running")
            running = self._start(group, name, range(SLOT_COUNT), is_stored=is_stored)
        running.asked_at = self._node.now()
        return running.comparison

    def tick(self) -> None:
        """Starts what is due, and drops what nobody waits for."""
        node, now = self._node, self._node.now()
        self._responder.tick()
        for key, running in list(self._running.items()):
            is_over = running.comparison.is_done or not running.comparison.is_led()
            if now > running.asked_at + ABANDONED_SECONDS if key[1] else is_over:
                self._running.pop(key).job.cancel()
        for shard in self.differing.keys() - node.shards.replicas.keys():
            del self.differing[shard]
        for shard, group in node.shards.replicas.items() if node.levels.active >= VERIFY else ():
            if (shard, b"") not in self._running:
                self._start_due(group, now)

    def _start_due(self, group: ShardReplica, now: float) -> None:
        shard = group.shard
        may_run = group.is_settled() and not group.core.state.configuration.is_joint
        if may_run and shard in self.differing and now >= self._recheck_at[shard]:
            self._recheck_at[shard] = now + RECHECK_SECONDS
            self._start(group, b"", range(0), is_stored=not group.is_volatile)  # it may be a disk that differs
        elif self.period_seconds:
            slots = self._take_due_slots(group)
            if slots and may_run and len(group.core.state.peers) > 0:
                self._start(group, b"", slots, is_stored=False)

    def _take_due_slots(self, group: ShardReplica) -> range:
        """Returns the slots whose time has come since the last call, up to the last slot."""
        key, due = (group.shard, self.period_seconds), group.roster.wall_us * SEGMENTS // (self.period_seconds * 10**6)
        first = max(due - SEGMENTS, min(due, self._next_segment.get(key, due)))
        start, width = first % SEGMENTS, SLOT_COUNT // SEGMENTS
        count = min(due - first, SEGMENTS - start)
        self._next_segment[key] = first + count
        return range(start * width, (start + count) * width)

    def _start(self, group: ShardReplica, name: bytes, slots: range, *, is_stored: bool) -> _Running:
        """Compares a run of slots and the slot table; without slots, the keys that are known to differ."""
        node, participant = self._node, group.participant
        assert participant is not None
        id, names = node.rng.getrandbits(62), [_SLOT_TABLE] if slots else self.differing[group.shard]
        is_there = partial(self._is_there, node.now())
        comparison = Comparison(id, group, participant, self._send, is_there, is_stored=is_stored)
        steps = self._steps(group, comparison, names, slots, is_whole=is_stored or not slots)
        running = self._running[group.shard, name] = _Running(comparison, node.jobs.start(JOB, steps), node.now())
        return running

    def _is_there(self, began: float, peer: NodeId) -> bool:
        """Returns whether a peer is connected and does not hang. It may have had nothing to say before `began`."""
        node, transport = self._node, self._node.transport
        if transport is None or not node.is_connected(peer):
            return False
        return min(node.now() - began, transport.callers.silent_seconds(peer)) < HUNG_SECONDS

    def _steps(
        self, group: ShardReplica, comparison: Comparison, names: list[Name], slots: range, *, is_whole: bool
    ) -> Steps:
        """Runs a comparison, and tells the replicas what it has found.

        Args:
            is_whole: whether it covers the known differences, so that these are gone if it does not find them.
        """
        yield from comparison.steps(names, slots, self._node.jobs.slice)
        self.key_count += comparison.key_count
        found, known = list(comparison.differences), self.differing.get(group.shard, [])
        kept = [] if is_whole and not comparison.left_out else known
        if comparison.is_done and (found or kept != known):
            outvoted = sorted(comparison.outvoted.intersection(comparison.nodes))
            message = Differences(group.shard, list(dict.fromkeys(found + kept))[:DIFFERENCES_MAX], outvoted)
            for node in sorted(group.core.state.configuration.members()):
                self._send(node, message)

    def close(self) -> None:
        self._responder.close()

    # -- messages

    def _send(self, to: NodeId, message: VerifyMessage) -> None:
        if to == self._node.settings.id:
            self.receivers()[type(message)](to, message)
        else:
            self._node.outbox.send(to, message)

    def _take_request(self, sender: NodeId, request: DigestRequest) -> None:
        was_idle = not self._responder.tasks
        self._responder.take(sender, request)
        if was_idle and self._responder.tasks:
            self._node.jobs.start(JOB, self._responder.steps())

    def _take_response(self, sender: NodeId, response: DigestResponse) -> None:
        for running in self._running.values():
            if running.comparison.id == response.comparison:
                running.comparison.take(sender, response)
                running.job.wake()

    def _learn(self, sender: NodeId, message: Differences) -> None:
        shard, is_known = message.shard, message.shard in self.differing
        if not message.names:
            if self.differing.pop(shard, None):
                console.log("info", f"shard {shard}: the keys that differed are equal on all replicas again")
            return
        self.differing[shard] = message.names
        self._recheck_at[shard] = self._node.now() + RECHECK_SECONDS
        if not is_known:
            nodes = ", ".join(map(str, message.outvoted))
            blame = f"outvoted by a majority: node {nodes}" if nodes else "no majority has the same"
            console.log("warning", f"shard {shard}: its copies differ ({blame}); `makoctl verify` names the keys")
        if self._node.settings.id in message.outvoted:
            self._report(f"shard {shard} differs from a majority of its replicas")

    def _report(self, reason: str) -> None:
        if self._node.is_replicated:
            self._node.repairs.report(reason)
