"""How many replicas have what clients were told, as the leaders know it: WAIT for more than a majority.

A client may have written to every shard, and read what others wrote to any. All of that is in the logs of the shards'
leaders by now. So each leader says once up to which entry its log goes, and then how many other replicas have it so far
on their disks; the least of all shards counts. Whoever leads a shard next begins with a log that has all of that, and
says anew up to where it goes.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import product
from random import Random

from sortedcontainers import SortedList

from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.messages import AskReplicas, ReplicaCount

_Group = tuple[int, tuple[int, int, bool] | None, bool, bool]
"""The questions of a group have the same shard and answer, and are alike in whether that is enough, and in kind."""


@dataclass(slots=True)
class _Question:
    """One client's."""

    wanted: int
    are_synced: bool
    marks: dict[int, ReplicaCount] = field(default_factory=dict)
    """By shard, what its latest leader has answered."""

    def group(self, shard: int) -> _Group:
        mark = self.marks.get(shard)
        answer = None if mark is None else (mark.term, mark.count, mark.is_synced)
        return shard, answer, mark is None or mark.count < self.wanted, self.are_synced

    def index(self, shard: int) -> int:
        return self.marks[shard].index if shard in self.marks else 0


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
        self._groups: dict[_Group, SortedList[tuple[int, int]]] = {}
        """Each has its questions' indexes and numbers. No question's answer changes before that of the first one."""
        self._grouped: list[ShardId] = []
        """There are groups for these shards."""
        self._changed: set[_Group] = set()
        """A question of each of these groups has got a new answer since the last tick."""
        self._number = rng.getrandbits(48)  # late answers to an earlier incarnation are to nobody's question

    def begin(self, wanted: int, *, are_synced: bool = False) -> int:
        """Begins to ask. Returns the question's number; `end` has to follow.

        Args:
            are_synced: whether only what would survive a power cut counts.
        """
        self._number += 1
        question = self._questions[self._number] = _Question(wanted, are_synced)
        for shard in self._grouped:
            self._join(shard, self._number)
        self._ask(self._number, question)
        return self._number

    def end(self, number: int) -> None:
        """The answer is of no interest any more."""
        for shard in self._grouped:
            self._leave(shard, number)
        del self._questions[number]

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
        """Repeats the first question of each group, and all of a group in which an answer has changed."""
        if self._questions and self._grouped != [*self.shards()]:
            self._groups, self._grouped = {}, [*self.shards()]
            for shard, number in product(self._grouped, self._questions):
                self._join(shard, number)
        moved, self._changed = self._changed, set()
        due = [places if group in moved else places[:1] for group, places in self._groups.items()]
        for number in sorted({number for places in due for _, number in places}):
            self._ask(number, self._questions[number])

    def _join(self, shard: int, number: int) -> None:
        question = self._questions[number]
        group = question.group(shard)
        if group not in self._groups:
            self._groups[group] = SortedList()
        self._groups[group].add((question.index(shard), number))

    def _leave(self, shard: int, number: int) -> None:
        question = self._questions[number]
        group = question.group(shard)
        self._groups[group].remove((question.index(shard), number))
        if not self._groups[group]:
            del self._groups[group]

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
        if mark is not None and found.term <= mark.term:
            if (found.term, found.index) != (mark.term, mark.index):
                return
            found = changed(mark, count=max(mark.count, found.count), is_synced=mark.is_synced or found.is_synced)
        if found != mark and found.shard in self._grouped:
            self._changed.add(question.group(found.shard))
            self._leave(found.shard, found.number)
            question.marks[found.shard] = found
            self._join(found.shard, found.number)
        question.marks[found.shard] = found
