"""When the next entry waits a moment for the clients who have just been answered.

Clients that send their next request when the last is answered fall into two groups: while one group's entry is written,
the other group's requests come together, and so on for ever. Entries are half as large as they could be, and every node
pays twice for reading, writing and acknowledging them. redis-server with `appendfsync always` does not know this,
because it does nothing at all while it syncs.

So after answers the next entry waits until as many requests have come as there were answers, as long as they keep
coming: it ends when for `seconds` none did, or after `PAUSES_MAX` times that. Where clients do not come back in time,
the next entry does not wait, and if that happens again and again, ever more do not: one late client on a busy machine
costs next to nothing, and clients that never come back soon are hardly ever waited for. On three replicas with 50
clients all this brings half as many SET/s again as not to wait.
"""

from typing import Final

PAUSES_MAX: Final = 5
"""The longest wait, in `seconds`."""

PAUSE_ENTRIES_MAX: Final = 64
"""So many entries do not wait after one that has waited in vain, as several before it had: one after the first, then
twice as many each time."""


class Gathering:
    """One shard's leader. `is_on`: the next entry waits."""

    __slots__ = (
        "_came", "_is_new", "_latest", "_next_pause", "_pause", "_until",
        "goal", "is_on", "keeps_clients", "seconds",
    )  # fmt: skip

    def __init__(self) -> None:
        self.seconds = 0.0
        """The longest wait for the next request; 0: none."""
        self.is_on = False
        self.goal = 0
        """Transactions for which the next entry waits."""
        self.keeps_clients = True
        """Whether who is answered comes back to this shard. Otherwise half of them are waited for: some go to other
        shards, and to lack a single one costs all of the wait."""
        self._is_new = False
        self._until = 0.0
        self._latest = 0.0
        self._came = 0
        self._pause = 0
        """Entries that do not wait."""
        self._next_pause = 1

    def answered(self, count: int, waiting: int) -> None:
        """So many transactions were answered, while `waiting` others are not proposed."""
        if not self.keeps_clients:
            count = (count + 1) // 2
        if count < 2 or not self.seconds:
            return
        if self._pause:
            self._pause -= 1
            return
        self.is_on = self._is_new = True
        self.goal = waiting + count

    def look(self, waiting: int, now: float) -> None:
        """Ends the wait if it has been long enough, or all are there."""
        if self._is_new:
            self._is_new = False
            self._latest = now + PAUSES_MAX * self.seconds
            self._came = -1
        if waiting > self._came:
            self._came = waiting
            self._until = min(now + self.seconds, self._latest)
        if waiting < self.goal and now < self._until:
            return
        self.is_on = False
        if waiting >= self.goal * 3 // 4:
            self._next_pause = 1
        else:
            self._pause = self._next_pause
            self._next_pause = min(2 * self._pause, PAUSE_ENTRIES_MAX)

    def end(self) -> None:
        """The entry is proposed."""
        self.is_on = False
