"""The record in which a leader announces its shard's watermark."""

from makoredis.base.record import Wire
from makoredis.txn.entries import ClosedEpochs


class Watermark(Wire):
    """A leader's announcement: everything of its log up to `ts` is chosen, and how its earlier epochs ended."""

    shard: int
    epoch: int
    ts: int
    closed: list[ClosedEpochs]
