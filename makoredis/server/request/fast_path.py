"""The fast path at the client's node: sends eligible requests to all voters, and counts their votes.

The leader gets the usual batch, and its usual response or a retry ends the request if the votes do not come first. A
leader's own clients have no use for it: their commit takes one round trip to a majority.
"""

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import BatchRecorded, RecordBatch, Result
from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import wanted_group
from makoredis.fastpath.adaptive import Adaptive
from makoredis.fastpath.quorum import VOTERS_MIN, fast_quorum
from makoredis.server.execute.limits import REQUEST_BYTES_MAX
from makoredis.server.execute.replayable import is_eligible, record_of
from makoredis.server.sessions.client_request import ClientRequest
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions


class _Choice:
    """What `adaptive` knows of one leadership of a shard."""

    def __init__(self, term: int) -> None:
        self.term = term
        self.policy = Adaptive()
        self.timed: ClientRequest | None = None
        self.sequence = 0
        """Of the request that is being timed."""


class FastPath:
    """For the requests of this node's clients."""

    def __init__(self, node: Node, conditions: Conditions) -> None:
        self.node = node
        self.shards = node.shards
        self.conditions = conditions
        self.is_on = node.shards.fast_path.is_used
        self.attempt_count = 0
        self.success_count = 0
        self._is_adaptive = node.settings.fast_path == "adaptive"
        self._choices: dict[ShardId, _Choice] = {}
        self._voters: dict[ShardId, list[NodeId]] = {}
        """See `_voters_of`; for one tick."""

    def tick(self) -> None:
        self._voters.clear()

    def choose(self, shard: ShardId, term: int, requests: list[Request]) -> list[Request]:
        """Marks the first attempts of a turn that are to be recorded, and returns them."""
        if shard not in self._voters:
            self._voters[shard] = self._voters_of(shard)
        if not self._voters[shard] or self.conditions.is_special or self.conditions.config.data.notify_events:
            return []
        eligible = [each for each in requests if each.attempt == 1 and is_eligible(each)]
        if self._is_adaptive and not self._is_worthwhile(shard, term, eligible):
            return []
        chosen: list[Request] = []
        size = 0
        for request in eligible:
            size += request.size()
            if size <= REQUEST_BYTES_MAX and isinstance(request, ClientRequest):
                request.record()
                chosen.append(request)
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

    def _is_worthwhile(self, shard: ShardId, term: int, eligible: list[Request]) -> bool:
        """Also times one of the requests, unless another one is being timed."""
        choice = self._choices.get(shard)
        if choice is None or choice.term != term:
            choice = self._choices[shard] = _Choice(term)
        timed = choice.timed
        if timed is None or timed.observe is None or timed.sequence != choice.sequence:
            timed = choice.timed = next((each for each in eligible if isinstance(each, ClientRequest)), None)
            if timed is not None:
                choice.sequence = timed.sequence
                timed.time(choice.policy.observe)
        return choice.policy.is_on

    def record(self, shard: ShardId, requests: list[Request], leader: int, term: int, after_ts: int) -> int:
        """Sends chosen requests to the voters beside the leader. Returns the time in their records."""
        now_ms = self.shards.wall_us // 1000
        incarnation, authority = self.shards.incarnation, self.shards.authority.known
        records = [record_of(each, incarnation, term, after_ts, now_ms, authority) for each in requests]
        for voter in self._voters[shard]:
            if voter != leader:
                self.shards.tell(voter, RecordBatch(shard, records))
        return now_ms

    def count(self, session: Session, sender: NodeId, vote: BatchRecorded, at: int) -> tuple[Result, int] | None:
        """Counts one position of a vote. Returns the result and its timestamp if a fast quorum has accepted it."""
        if session.request.tally is None or not session.request.is_recorded:
            return None
        if vote.results:
            session.request.tally.lead(vote.voters, (vote.results[at], vote.ts))
        outcome = session.request.tally.accept(sender)
        self.success_count += outcome is not None
        return outcome
