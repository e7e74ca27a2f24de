"""How many replicas have what clients were told, as the leaders know it: WAIT for more than a majority.

A client may have written to every shard, and read what others wrote to any. All of that is in the logs of the shards'
leaders by now. So each leader says once up to which entry its log goes, and then how many other replicas have it so far
on their disks; the least of all shards counts. Whoever leads a shard next begins with a log that has all of that, and
says anew up to where it goes.
"""

from collections.abc import Callable, Mapping
from dataclasses import astuple, dataclass, field
from random import Random

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.membership.driver import Group
from makoredis.cluster.net.messages import AskReplicas, ReplicaCount
from makoredis.consensus.core import Status


def count_replicas(leader: Status, index: int, *, are_synced: bool = False) -> int:
    """How many replicas beside its leader have a log up to an index; `are_synced`: whatever happens."""
    peers = leader.peers.values()
    return sum((peer.synced_index if are_synced else peer.match_index) >= index for peer in peers)


@dataclass(slots=True)
class _Mark:
    """What is known of one shard."""

    term: int
    index: int
    count: int
    is_synced: bool = False
    """Whether the leader's own disk has it."""


@dataclass(slots=True)
class _Question:
    """One client's."""

    wanted: int
    are_synced: bool
    marks: dict[int, _Mark] = field(default_factory=dict)


class Replicated:
    """The questions of this node's clients, and the answers of the shards that are led here."""

    def __init__(
        self,
        node: NodeId,
        replicas: Mapping[ShardId, Group],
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
        self._number = rng.getrandbits(48)  # late answers to an earlier incarnation are to nobody's question

    def begin(self, wanted: int, *, are_synced: bool = False) -> int:
        """Begins to ask. Returns the question's number; `end` has to follow.

        Args:
            are_synced: whether only what would survive a power cut counts.
        """
        self._number += 1
        question = self._questions[self._number] = _Question(wanted, are_synced)
        self._ask(self._number, question)
        return self._number

    def end(self, number: int) -> None:
        """The answer is of no interest any more."""
        del self._questions[number]

    def count(self, number: int) -> int:
        """How many replicas beside its leader every shard has, as far as this node knows."""
        question = self._questions[number]
        self._look(question)
        marks = question.marks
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
        """One heartbeat has passed: asks again."""
        for number, question in self._questions.items():
            self._ask(number, question)

    def _look(self, question: _Question) -> None:
        """At the shards that are led here."""
        for shard in self.replicas:
            found = self._found(shard, question.marks.get(shard), question.are_synced)
            if found is not None:
                self._note(question, shard, found)

    def _ask(self, number: int, question: _Question) -> None:
        """Asks the leaders of the other shards."""
        for shard, is_held in self.shards().items():
            mark = question.marks.get(shard)
            leader, _ = self.leader_of(shard)
            needs_disk = question.are_synced and not is_held and not (mark is not None and mark.is_synced)
            if leader in (0, self.node) or (mark is not None and mark.count >= question.wanted and not needs_disk):
                continue
            term, index = (0, 0) if mark is None else (mark.term, mark.index)
            self.send(NodeId(leader), AskReplicas(shard, number, term, index, question.are_synced))

    def _found(self, shard: ShardId, mark: _Mark | None, are_synced: bool) -> _Mark | None:
        """What a leader here knows. None: there is none, or not yet."""
        replica = self.replicas.get(shard)
        if replica is None or not replica.is_settled():
            return None
        status = replica.core.status()
        is_known = mark is not None and mark.term == status.term
        index = mark.index if mark is not None and is_known else status.last_index
        count = count_replicas(status, index, are_synced=are_synced)
        return _Mark(status.term, index, count, replica.synced.index >= index)

    @staticmethod
    def _note(question: _Question, shard: int, found: _Mark) -> None:
        mark = question.marks.get(shard)
        if mark is None or found.term > mark.term:
            question.marks[shard] = found
        elif (found.term, found.index) == (mark.term, mark.index):
            mark.count = max(mark.count, found.count)
            mark.is_synced |= found.is_synced

    # -- messages

    def asked(self, sender: NodeId, message: AskReplicas) -> None:
        """Another node's client wants to know."""
        shard = ShardId(message.shard)
        found = self._found(shard, _Mark(message.term, message.index, 0), message.are_synced)
        if found is not None:
            self.send(sender, ReplicaCount(shard, message.number, *astuple(found)))

    def answered(self, message: ReplicaCount) -> None:
        """A leader says what it knows."""
        question = self._questions.get(message.number)
        if question is not None:
            self._note(question, message.shard, _Mark(message.term, message.index, message.count, message.is_synced))
