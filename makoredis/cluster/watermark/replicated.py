"""How many replicas have what clients were told, as the leaders know it: WAIT for more than a majority.

A client may have written to every shard, and read what others wrote to any. All of that is in the logs of the shards'
leaders by now. So each leader says once up to which entry its log goes, and then how many other replicas have it so far
on their disks; the least of all shards counts. Whoever leads a shard next begins with a log that has all of that, and
says anew up to where it goes.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from random import Random

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.messages import AskReplicas, ReplicaCount


@dataclass(slots=True)
class _Question:
    """One client's."""

    wanted: int
    are_synced: bool
    marks: dict[int, ReplicaCount] = field(default_factory=dict)
    """By shard, what its latest leader has answered."""


class Replicated:
    """The questions of this node's clients, and the answers of the shards that are led here."""

    def __init__(
        self,
        node: NodeId,
        replicas: Mapping[ShardId, ShardReplica],
        shards: Callable[[], Mapping[ShardId, bool]],
        leader_of: Callable[[ShardId], tuple[int, int]],
        send: Callable[[NodeId, AskReplicas | ReplicaCount], None],
        rng: Random,
    ) -> None:
        """
        Args:
            replicas: this node's.
            shards: all shards, and whether this node holds each.
            leader_of: who leads a shard (0: unknown), and its term.
        """
        self.node = node
        self.replicas = replicas
        self.shards = shards
        self.leader_of = leader_of
        self.send = send
        self._questions: dict[int, _Question] = {}
        self._probes: list[int] = []
        """The earliest question of each group with the same answers. No other one's answer changes before its own."""
        self._has_changed = False
        """Whether a question has begun, ended or got a new answer since the last tick."""
        self._number = rng.getrandbits(48)  # late answers to an earlier incarnation are to nobody's question

    def begin(self, wanted: int, *, are_synced: bool = False) -> int:
        """Begins to ask. Returns the question's number; `end` has to follow.

        Args:
            are_synced: whether only what would survive a power cut counts.
        """
        self._number, self._has_changed = self._number + 1, True
        question = self._questions[self._number] = _Question(wanted, are_synced)
        self._ask(self._number, question)
        return self._number

    def end(self, number: int) -> None:
        """The answer is of no interest any more."""
        del self._questions[number]
        self._has_changed = True

    def count(self, number: int) -> int:
        """How many replicas beside its leader every shard has, as far as this node knows."""
        for shard in self.replicas:
            found = self._answer(self._request(number, shard))
            if found is not None:
                self.answered(found)
        marks = self._questions[number].marks
        return min((marks[shard].count if shard in marks else 0) for shard in self.shards())

    def is_synced_here(self, number: int) -> bool:
        """Whether this node's disk has all of that for good; of a shard that it does not hold, the leader's."""
        marks = self._questions[number].marks
        return all(
            shard in marks
            and (self.replicas[shard].synced.index >= marks[shard].index if is_held else marks[shard].is_synced)
            for shard, is_held in self.shards().items()
        )

    def tick(self) -> None:
        """Asks again after a heartbeat: for all questions if anything has changed, and otherwise for the probes."""
        if self._has_changed:
            self._probes = self._find_probes()
        for number in self._questions if self._has_changed else self._probes:
            self._ask(number, self._questions[number])
        self._has_changed = False

    def _find_probes(self) -> list[int]:
        earliest: dict[object, tuple[int, int]] = {}
        for shard in self.shards() if self._questions else ():
            for number, question in self._questions.items():
                mark = question.marks.get(shard)
                answer = None if mark is None else (mark.term, mark.count, mark.is_synced)
                is_open = mark is None or mark.count < question.wanted
                group, place = (shard, answer, is_open, question.are_synced), (mark.index if mark else 0, number)
                earliest[group] = min(place, earliest.get(group, place))
        return sorted({number for _, number in earliest.values()})

    def _ask(self, number: int, question: _Question) -> None:
        """Asks the leaders of the other shards."""
        for shard, is_held in self.shards().items():
            mark = question.marks.get(shard)
            leader, _ = self.leader_of(shard)
            needs_disk = question.are_synced and not is_held and not (mark is not None and mark.is_synced)
            if leader not in (0, self.node) and (mark is None or mark.count < question.wanted or needs_disk):
                self.send(NodeId(leader), self._request(number, shard))

    def _request(self, number: int, shard: ShardId) -> AskReplicas:
        question = self._questions[number]
        mark = question.marks.get(shard)
        term, index = (0, 0) if mark is None else (mark.term, mark.index)
        return AskReplicas(shard, number, term, index, question.are_synced)

    def _answer(self, request: AskReplicas) -> ReplicaCount | None:
        """What a leader here knows. None: there is none, or not yet."""
        replica = self.replicas.get(ShardId(request.shard))
        if replica is None or not replica.is_settled():
            return None
        status = replica.core.status()
        index = request.index if request.term == status.term else status.last_index
        full = status.configuration.full_replicas()
        peers = [peer for node, peer in status.peers.items() if node in full]
        count = sum((peer.synced_index if request.are_synced else peer.match_index) >= index for peer in peers)
        return ReplicaCount(request.shard, request.number, status.term, index, count, replica.synced.index >= index)

    # -- messages

    def asked(self, sender: NodeId, message: AskReplicas) -> None:
        """Another node's client wants to know."""
        found = self._answer(message)
        if found is not None:
            self.send(sender, found)

    def answered(self, found: ReplicaCount) -> None:
        """A leader says what it knows."""
        question = self._questions.get(found.number)
        if question is None:
            return
        mark = question.marks.get(found.shard)
        if mark is None or found.term > mark.term:
            question.marks[found.shard] = found
        elif (found.term, found.index) == (mark.term, mark.index):
            count, is_synced = max(mark.count, found.count), mark.is_synced or found.is_synced
            question.marks[found.shard] = changed(mark, count=count, is_synced=is_synced)
        self._has_changed = self._has_changed or question.marks[found.shard] != mark
