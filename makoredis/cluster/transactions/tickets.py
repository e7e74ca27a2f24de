"""How a node names a client's request to the shards, and how a log answers it."""

from makoredis.base.record import record
from makoredis.txn.dedup.records import JointAnswers

ANY_ATTEMPT = -1
"""Of a ticket whose answer is in the log: it is the same for all of them."""


class Ticket:
    """Whose request it is: a client of a node. `node` is this one for its own clients."""

    def __init__(self, node: int, incarnation: int, session: int, sequence: int, attempt: int = 1) -> None:
        self.node = node
        self.incarnation = incarnation
        self.session = session
        self.sequence = sequence
        self.attempt = attempt
        """Numbers how often it was asked, whomever."""

    def _fields(self) -> tuple[int, int, int, int, int]:
        return self.node, self.incarnation, self.session, self.sequence, self.attempt

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Ticket) and self._fields() == other._fields()

    def __hash__(self) -> int:
        return hash(self._fields())


@record
class Logged:
    """What a shard's log says that clients of this node were answered, whose requests were one transaction."""

    answers: JointAnswers
    ts: int
