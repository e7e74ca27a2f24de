"""A shard repeats a large response only when it can no longer be on its way.

A coordinator asks again at every tick, and a copy for each request would be more than any network takes. The wait is
counted in ticks, so the time in which this node's own loop is blocked does not shorten it.
"""

from makoredis.txn.messages import TransactionId
from makoredis.txn.timing import LARGE_BYTES, QUIET_TICKS


class LongResponses:
    """Lists the attempts whose large response may still be on its way."""

    def __init__(self) -> None:
        self._sent: dict[TransactionId, tuple[int, int]] = {}
        """By attempt, its coordinator and the tick at which the response counts as lost."""
        self._tick = 0

    def has(self, id: TransactionId) -> bool:
        return id in self._sent

    def note(self, id: TransactionId, coordinator: int, size: int) -> None:
        """Records that a response has been sent."""
        if size >= LARGE_BYTES:
            self._sent[id] = (coordinator, self._tick + QUIET_TICKS)

    def wait_for(self, coordinator: int) -> None:
        """Starts the wait again for a node that shows progress."""
        for id in [id for id, sent in self._sent.items() if sent[0] == coordinator]:
            self._sent[id] = (coordinator, self._tick + QUIET_TICKS)

    def tick(self) -> None:
        self._tick += 1
        if len(self._sent) > 0:
            self._sent = {id: sent for id, sent in self._sent.items() if sent[1] >= self._tick}
