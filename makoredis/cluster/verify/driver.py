"""Starts the comparisons of the groups that this node leads, sends their findings to all nodes, and repairs keys.

The time says which slots are due, so that the periodic comparison goes on across elections and restarts.

A key is repaired when a second comparison has confirmed its finding. By then the outvoted nodes have kept their values.
"""

from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT, NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import Job, Steps
from makoredis.cluster.net.verify_messages import (
    DigestRequest,
    DigestResponse,
    Finding,
    Findings,
    Name,
    Suspects,
    VerifyMessage,
)
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.verify.comparison import DIFFERENCES_MAX, Comparison
from makoredis.cluster.verify.findings import is_outvoted, merged
from makoredis.cluster.verify.repair import is_too_large, repair
from makoredis.cluster.verify.responder import Responder, failure_text
from makoredis.cluster.verify.standing import Standing
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY

if TYPE_CHECKING:
    from makoredis.cluster.node import Node

SEGMENTS = 1024
"""The periodic comparison takes the slots in this many equal runs. With each, it takes the whole metadata group."""
ABANDONED_SECONDS = 30.0
"""A requested comparison is dropped when nobody has asked about it for this long."""
HUNG_SECONDS = 8.0
"""A replica is left out of a comparison when nothing at all has come from its node for this long."""
REST_FACTOR = 10
"""A whole comparison that has found nothing to repair is not repeated for this multiple of its duration."""
REQUESTED_MAX = 8
JOB = "comparison"
_SLOT_TABLE = (SLOT_TABLE_DB, SLOT_TABLE_KEY)
_ALL_SLOTS = range(SLOT_COUNT)


class _Own(Enum):
    """The comparisons that no client has requested. A shard has at most one of each kind."""

    PERIODIC = 1
    RECHECK = 2
    WHOLE = 3


class _Running:
    """A comparison and its job."""

    def __init__(self, comparison: Comparison, job: Job, asked_at: float) -> None:
        self.comparison = comparison
        self.job = job
        self.asked_at = asked_at


class Verifier:
    """Compares the replicas of one node's groups."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self.period_seconds = 0
        """`verify-period-seconds`; 0 switches the periodic comparison off."""
        self.key_count = 0
        """The keys of shards that comparisons on this node have covered since its start."""
        self.standing = Standing(node, self._send)
        self._responder = Responder(
            node.shards, node.keepers, self._send, node.now, self._report, lambda: node.jobs.slice.is_over()
        )
        self._running: dict[tuple[int, bytes | _Own], _Running] = {}
        """By shard, and the name that its requester has chosen or its kind."""
        self._next_segment: dict[tuple[int, int], int] = {}
        """By shard and period, counted from the beginning of `Roster.time_us`, which no step of the clock moves."""
        self._suspects: dict[int, dict[Name, None]] = {}
        """By shard, the keys of the next recheck."""
        self._wanted_whole: set[int] = set()
        self._whole_at: dict[int, float] = {}

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        """Returns its entries in the table of peer messages."""
        return {
            DigestRequest: self._take_request,
            DigestResponse: self._take_response,
            Findings: self.standing.learn,
            Suspects: self._take_suspects,
        }

    @property
    def differing(self) -> list[int]:
        """The shards whose copies differed when they were last compared."""
        return self.standing.differing()

    def problems(self) -> list[str]:
        """Returns sentences on the keys that differ or are damaged."""
        return list(self.standing.problems())

    def requested(self, shard: ShardId, name: bytes, *, is_stored: bool, trusted: int = 0) -> Comparison:
        """Returns the comparison with this name, which begins if there is none. Raises: ClientError."""
        running, group = self._running.get((shard, name)), self._node.shards.groups.get(shard)
        if running is None or not (running.comparison.is_done or running.comparison.is_led()):
            if group is None or not group.is_settled():
                raise ClientError(f"TRYAGAIN this node does not lead shard {shard} any more")
            others = [each for key, each in self._running.items() if key[0] == shard and not each.comparison.is_done]
            if len(others) >= REQUESTED_MAX:
                raise ClientError(f"TRYAGAIN {REQUESTED_MAX} comparisons of shard {shard} are running")
            members = group.core.state.configuration
            if trusted in members.members() and not members.may_lead(NodeId(trusted)):
                raise ClientError(f"ERR node {trusted} cannot lead shard {shard}; trust a voter that stores data")
            running = self._start(group, name, [], _ALL_SLOTS, is_stored=is_stored, trusted=trusted)
        running.asked_at = self._node.now()
        return running.comparison

    def tick(self) -> None:
        """Starts what is due, and drops what nobody waits for."""
        node, now = self._node, self._node.now()
        self._responder.tick()
        self.standing.tick()
        for key, running in list(self._running.items()):
            is_over = running.comparison.is_done or not running.comparison.is_led()
            if is_over if isinstance(key[1], _Own) else now > running.asked_at + ABANDONED_SECONDS:
                self._running.pop(key).job.cancel()
        for group in node.shards.groups.values():
            self._start_due(group, now)

    def _start_due(self, group: ShardReplica, now: float) -> None:
        shard, has_log = group.shard, not group.is_volatile
        may_run = group.is_settled() and not group.core.state.configuration.is_joint
        if not group.is_leader:
            self._suspects.pop(shard, None)
            self._wanted_whole.discard(shard)
        if may_run and shard in self._suspects and (shard, _Own.RECHECK) not in self._running:
            is_stored = any(each.is_stored for each in self.standing.findings(shard))
            self._start(group, _Own.RECHECK, [*self._suspects.pop(shard)], range(0), is_stored=is_stored and has_log)
        is_due = shard in self._wanted_whole and now >= self._whole_at.get(shard, now)
        if may_run and is_due and (shard, _Own.WHOLE) not in self._running:
            self._start(group, _Own.WHOLE, [], _ALL_SLOTS, is_stored=has_log)
        if self.period_seconds and (shard, _Own.PERIODIC) not in self._running:
            slots = self._take_due_slots(group)
            if slots and may_run and len(group.core.state.peers) > 0:
                self._start(group, _Own.PERIODIC, [], _ALL_SLOTS if shard == METADATA else slots, is_stored=False)

    def _take_due_slots(self, group: ShardReplica) -> range:
        """Returns the slots whose time has come since the last call, up to the last slot."""
        key, due = (group.shard, self.period_seconds), group.roster.time_us * SEGMENTS // (self.period_seconds * 10**6)
        first = max(due - SEGMENTS, min(due, self._next_segment.get(key, due)))
        start, width = first % SEGMENTS, SLOT_COUNT // SEGMENTS
        count = min(due - first, SEGMENTS - start)
        self._next_segment[key] = first + count
        return range(start * width, (start + count) * width)

    def _start(
        self,
        group: ShardReplica,
        key: bytes | _Own,
        asked: list[Name],
        slots: range,
        *,
        is_stored: bool,
        trusted: int = 0,
    ) -> _Running:
        """Compares some keys, a run of slots, and all keys that have a finding."""
        node, participant = self._node, group.participant
        assert participant is not None
        is_there = partial(self._is_there, node.now())
        comparison = Comparison(
            node.rng.getrandbits(62), group, participant, self._send, is_there, is_stored=is_stored, trusted=trusted
        )
        job = node.jobs.start(JOB, self._steps(group, comparison, asked, slots))
        running = self._running[group.shard, key] = _Running(comparison, job, node.now())
        return running

    def _is_there(self, began: float, peer: NodeId) -> bool:
        """Returns whether a peer is connected and does not hang. It may have had nothing to say before `began`."""
        node, transport = self._node, self._node.transport
        if transport is None or not node.is_connected(peer):
            return False
        return min(node.now() - began, transport.callers.silent_seconds(peer)) < HUNG_SECONDS

    def _steps(self, group: ShardReplica, comparison: Comparison, asked: list[Name], slots: range) -> Steps:
        """Runs a comparison, and acts on what it has found."""
        shard, began, known = group.shard, self._node.now(), self.standing.findings(group.shard)
        space = group.snapshot.local[shard].space
        exchanged_count = space.exchanged_count
        names = dict.fromkeys([*[_SLOT_TABLE] * bool(slots), *(each.name for each in known), *asked])
        try:
            yield from comparison.steps([*names], slots, self._node.jobs.slice, uses_runs=shard != METADATA)
        except Exception as error:  # noqa: BLE001 - a check must not end the node that it checks
            comparison.give_up(failure_text(error))
        self.key_count += comparison.key_count if shard != METADATA else 0
        if not comparison.is_done or self._node.settings.id not in comparison.nodes:
            return
        findings = merged(self.standing.findings(shard), comparison, names)
        message = self._message(group, comparison, findings, is_whole=slots == _ALL_SLOTS)
        if not slots or findings or message.cleared or self.standing.findings(shard):
            message = changed(message, compared=asked if comparison.has_quorum() else [])
            for node in sorted({self._node.settings.id, *self._node.shards.peers()}):
                self._send(node, message)
        if slots == _ALL_SLOTS:
            self._wanted_whole.discard(shard)
            rest_seconds = 0 if any(each.right for each in findings) else REST_FACTOR * (self._node.now() - began)
            self._whole_at[shard] = self._node.now() + rest_seconds
        elif slots and comparison.differences:
            self._wanted_whole.add(shard)  # the rest of the shard decides between the log and a new replica
        if not slots and space.exchanged_count == exchanged_count:
            self._repair(group, [each for each in findings if each.name in comparison.differences], known)

    def _message(
        self, group: ShardReplica, comparison: Comparison, found: list[Finding], *, is_whole: bool
    ) -> Findings:
        shard, space = group.shard, group.snapshot.local[group.shard].space
        replaced = comparison.replaced
        replaced.update(node for node, count in comparison.outvoted_counts.items() if count > DIFFERENCES_MAX)
        for each in found:
            is_decided_here = each.name in comparison.differences and self._node.settings.id in each.right
            if is_decided_here and is_too_large(space, each.name):
                replaced.update(node for node in comparison.nodes if is_outvoted(each, node))
        if replaced and len(group.core.state.peers) == 0:  # the disk of a single node
            self._node.keepers.of[shard].checkpointer.request_rewrite()
            replaced.clear()
        is_partial = comparison.difference_count > DIFFERENCES_MAX
        is_complete = is_whole and comparison.has_quorum() and (comparison.is_stored or group.is_volatile)
        outvoted = {node for each in found for node in comparison.nodes if is_outvoted(each, node)}
        cleared = {*comparison.nodes} - outvoted - comparison.outvoted if is_complete else set()
        is_partial |= self.standing.is_partial(shard) and not is_complete
        return Findings(shard, group.term, found, sorted(replaced & {*comparison.nodes}), sorted(cleared), is_partial)

    def _repair(self, group: ShardReplica, found: list[Finding], known: list[Finding]) -> None:
        """Repairs the keys whose outvoted nodes knew that before the comparison began."""
        space, before = group.snapshot.local[group.shard].space, {each.name: each for each in known if each.right}
        own = self._node.settings.id
        confirmed = [
            each
            for each in found
            if each.right and each.name in before and not (own in each.right and is_too_large(space, each.name))
            and all(is_outvoted(before[each.name], node) for node in each.wrong)
        ]  # fmt: skip
        if confirmed and group.is_settled():
            repair(group, confirmed)
            self._suspects.setdefault(group.shard, {})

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

    def _take_suspects(self, sender: NodeId, message: Suspects) -> None:
        suspects = self._suspects.setdefault(message.shard, {})
        suspects.update(dict.fromkeys(message.names))
        if message.is_whole:
            self._wanted_whole.add(message.shard)

    def _report(self, reason: str) -> None:
        if self._node.is_replicated:
            self._node.repairs.report(reason)
