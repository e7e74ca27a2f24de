"""Replies of a shard's leader that have to wait, and what for: that all they show is final, and, where a reply only
reads and there is no lease, that a majority has confirmed this leadership since.

A confirmation is a *round*: the driver asks a quorum once for all that has come to wait for one since it last asked.
Execution has to come before the question, so what is read later waits for the next round.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from makoredis.data.access import Access
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.messages import Commit, Part, TransactionId
from makoredis.txn.shard.order import Place
from makoredis.txn.shard.output import Reply, Turned
from makoredis.txn.shard.pending import PendingTransaction


class Submission:
    """A transaction of one shard that has come with a ticket."""

    def __init__(
        self, ticket: Hashable, part: Part, request: RequestRecord | None, program: Callable[[Access], bytes] | None
    ) -> None:
        self.program = program
        self.ticket = ticket
        self.part = part
        self.request = request
        """Without the answer."""
        self.attempt = 1
        self.floor = 0
        """The leader had this authority floor when it admitted the transaction."""
        self.place: Place | None = None
        """Its place in the shard's order, while it has one."""
        self.rerun_count = 0
        """How often its program has met the lock of a key that it had not named."""

    def is_look(self) -> bool:
        """Returns whether it is an operation that only reads the shard as a whole."""
        locks = self.part.locks
        return self.program is None and len(locks) == 1 and locks[0].key is None and not locks[0].is_exclusive


class Waiting:
    """A reply and what it shows."""

    def __init__(
        self, submission: Submission, seen: list[PendingTransaction], results: bytes, ts: int, round_: int
    ) -> None:
        self.submission = submission
        self.seen = seen
        self.results = results
        self.ts = ts
        self.round = round_
        """The round that it waits for; 0: none."""


@dataclass(slots=True, eq=False)
class Held:
    """What one leadership holds back."""

    waiting: list[Waiting] = field(default_factory=list)
    releases: dict[TransactionId, tuple[int, Commit]] = field(default_factory=dict)
    """Ends of read-only transactions over several shards, with the round that they wait for."""
    asked: int = 0
    """The last round that a quorum was asked for."""
    confirmed: int = 0
    """The last one that it has confirmed."""
    is_wanted: bool = False
    """Whether somebody waits for the round behind `asked`."""

    def next_round(self) -> int:
        """The round that has to be waited for by who reads now."""
        self.is_wanted = True
        return self.asked + 1

    def ask(self) -> int:
        """The driver asks a quorum now. Returns the number of the round."""
        self.is_wanted = False
        self.asked += 1
        return self.asked

    def hold(self, waiting: Waiting, replies: list[Reply | Turned]) -> None:
        """Puts a reply among those that leave, or keeps it."""
        if self._may_show(waiting):
            replies.append(Reply(waiting.submission.ticket, waiting.results, waiting.ts))
        else:
            self.waiting.append(waiting)

    def release(self, replies: list[Reply | Turned]) -> list[Waiting]:
        """Puts what may leave now among the replies that do. Returns those that show what is void."""
        kept, self.waiting = self.waiting, []
        void: list[Waiting] = []
        for one in kept:
            if any(item.is_void for item in one.seen):
                void.append(one)
            else:
                self.hold(one, replies)
        return void

    def _may_show(self, waiting: Waiting) -> bool:
        return waiting.round <= self.confirmed and all(item.is_final for item in waiting.seen)

    def take_releases(self) -> list[Commit]:
        """The read-only transactions that may end."""
        due = [id for id, (round_, _) in self.releases.items() if round_ <= self.confirmed]
        return [self.releases.pop(id)[1] for id in due]
