"""Exactly-once: which requests have been executed, and what they were answered.

A request is named by where it came from: `(incarnation of the node, session, sequence)`. Its answer is recorded by the
same transaction that carries its effects, so it is replicated, undone and part of checkpoints together with them.
"""

from makoredis.base.record import Wire, field

Origin = tuple[int, int]
"""Incarnation and session."""


class RequestRecord(Wire):
    """What a transaction's record says of the request that caused it."""

    incarnation: int
    session: int
    sequence: int
    acknowledged: int
    reply: bytes
    earlier: list[tuple[int, bytes]] = field(default_factory=list)
    """This and `acknowledged` are ignored; only logs of format 2 have several answers for a session."""

    def answered(self, reply: bytes) -> "RequestRecord":
        """The same with its answer."""
        return RequestRecord(self.incarnation, self.session, self.sequence, self.acknowledged, reply)


class JointAnswers(Wire):
    """What clients of one node were answered whose requests were one transaction. Each has had all answers before."""

    incarnation: int
    sessions: list[int]
    """One for each of them, as the following."""
    sequences: list[int]
    replies: list[bytes]

    def has(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether a request of this name is among them."""
        return incarnation == self.incarnation and (session, sequence) in zip(self.sessions, self.sequences)
