"""What a participant hands to its driver."""

from collections.abc import Hashable

from makoredis.base.record import record
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Answer, CoordinatorMessage, Query
from makoredis.txn.watermark.messages import Watermark


class Reply:
    """The answer to a `submit`: final, may be shown."""

    def __init__(self, ticket: Hashable, results: bytes, ts: int) -> None:
        self.ticket = ticket
        self.results = results
        self.ts = ts
        """The leader's clock when it was executed: what a WATCH remembers."""


@record
class Turned:
    """A `submit` that was not executed here and never will be: this leader may not, or no longer."""

    ticket: Hashable


class Output:
    """What to do now. Messages go to a coordinator's node or to a shard's leader."""

    def __init__(self) -> None:
        self.to_nodes: list[tuple[int, CoordinatorMessage]] = []
        self.to_shards: list[tuple[int, Query | Answer]] = []
        self.replies: list[Reply | Turned] = []
        self.watermark: Watermark | None = None
        self.voided: list[Gate] = []
        """Gates that never open; whoever waits there has to run again."""

    def is_empty(self) -> bool:
        """Whether there is nothing to do."""
        return not (self.to_nodes or self.to_shards or self.replies or self.watermark or self.voided)
