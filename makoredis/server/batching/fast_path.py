"""The fast path at the client's node: sends eligible requests to all voters, and counts their votes.

The leader gets the usual batch, and its usual response or a retry ends the request if the votes do not come first. A
leader's own clients have no use for it: their commit takes one round trip to a majority.
"""

from collections.abc import Callable
from functools import partial

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.membership.members import wanted_group
from makoredis.cluster.net.batch_messages import BatchRecorded, RecordBatch, Result
from makoredis.cluster.node import Node
from makoredis.fastpath.adaptive import Adaptive
from makoredis.fastpath.quorum import VOTERS_MIN, Tally, fast_quorum
from makoredis.server.batching import request as limits
from makoredis.server.batching.leader import Batch, Send
from makoredis.server.batching.replayable import is_eligible, record_of
from makoredis.server.request.in_flight import Outstanding, Requests
from makoredis.server.state.conditions import Conditions


class _Choice:
    """What `adaptive` knows of one leadership of a shard."""

    def __init__(self, term: int) -> None:
        self.term = term
        self.policy = Adaptive()
        self.timed: Outstanding | None = None


class FastPath:
    """For the requests of this node's clients."""

    def __init__(self, node: Node, conditions: Conditions, requests: Requests, send: Send) -> None:
        self.node = node
        self.shards = node.shards
        self.conditions = conditions
        self.requests = requests
        self.send = send
        settings = node.settings
        self.is_on = settings.fast_path != "never" and settings.lease_reads and not settings.is_synchronous
        """Without a lease, and with synchronous execution, a leader accepts nothing."""
        self.attempt_count = 0
        self.success_count = 0
        self._is_adaptive = settings.fast_path == "adaptive"
        self._choices: dict[ShardId, _Choice] = {}
        self._voters: dict[ShardId, list[NodeId]] = {}
        """See `_voters_of`; for one tick."""

    def tick(self) -> None:
        self._voters.clear()

    def choose(self, shard: ShardId, term: int, members: list[Outstanding]) -> list[Outstanding]:
        """Marks the requests of a turn that are to be recorded, and returns them."""
        if shard not in self._voters:
            self._voters[shard] = self._voters_of(shard)
        if not self._voters[shard] or self.conditions.is_special or self.conditions.config.data.notify_events:
            return []
        if self._is_adaptive and not self._is_worthwhile(shard, term, members):
            return []
        chosen: list[Outstanding] = []
        size = 0
        for outstanding in members:
            request = outstanding.own_request()
            if is_eligible(request) and (size := size + request.size()) <= limits.REQUEST_BYTES_MAX:
                request.is_recorded, outstanding.tally = True, Tally()
                chosen.append(outstanding)
        self.attempt_count += len(chosen)
        return chosen

    def _voters_of(self, shard: ShardId) -> list[NodeId]:
        """The voters that can be reached; none if an attempt is futile. The leader says whose votes count."""
        shards = self.shards
        if shards.holds(shard):
            voters = shards.replicas[shard].core.plain_voters()
        else:
            group = wanted_group(shards.cluster(), shard)
            voters = () if group.witnesses else group.voters
        if self._is_adaptive and len(voters) == 3 and shards.node in voters:
            return []  # such a follower knows of the commit as early (`consensus.support`)
        reached = [voter for voter in voters if voter == shards.node or self.node.is_connected(voter)]
        return reached if len(voters) >= VOTERS_MIN and len(reached) >= fast_quorum(len(voters)) else []

    def _is_worthwhile(self, shard: ShardId, term: int, members: list[Outstanding]) -> bool:
        """Also times one of the requests, unless another one is being timed."""
        choice = self._choices.get(shard)
        if choice is None or choice.term != term:
            choice = self._choices[shard] = _Choice(term)
        timed = choice.timed
        if timed is None or self.requests.waiting.get(timed.session.id) is not timed:
            timed = choice.timed = next((each for each in members if is_eligible(each.own_request())), None)
            if timed is not None and timed.on_result is not None:
                timed.on_result = partial(self._observe, choice.policy, self.node.now(), timed.on_result)
        return choice.policy.is_on

    def _observe(
        self,
        policy: Adaptive,
        began: float,
        on_result: Callable[[Outstanding, Result, int], None],
        outstanding: Outstanding,
        result: Result,
        ts: int,
    ) -> None:
        policy.observe(self.node.now() - began)
        on_result(outstanding, result, ts)

    def record(self, batch: Batch, leader: int, term: int) -> None:
        """Sends chosen requests to the voters beside the leader, and marks their batch for the leader."""
        batch.now_ms = self.shards.wall_us // 1000
        records = [record_of(each, batch.incarnation, term, batch.after_ts, batch.now_ms) for each in batch.requests]
        message = RecordBatch(batch.shard, records)
        for voter in self._voters[batch.shard]:
            if voter != leader:
                self.send(voter, message)

    def count(self, sender: NodeId, vote: BatchRecorded) -> None:
        """Ends the requests that a fast quorum has accepted."""
        for at, session in enumerate(vote.sessions):
            outstanding = self.requests.find(vote.incarnation, session, vote.sequences[at], 1)
            if outstanding is None or outstanding.tally is None:
                continue
            if vote.results:
                outstanding.tally.lead(vote.voters, (vote.results[at], vote.ts))
            outcome = outstanding.tally.accept(sender)
            if outcome is not None:
                self.success_count += 1
                self.requests.resolve(outstanding, *outcome)
