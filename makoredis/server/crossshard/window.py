"""The one queue in which a node's transactions over several shards wait to begin (docs/adr/0122).

* At most `IN_FLIGHT_MAX` transactions are in flight. The others wait in order of arrival, and no timer concerns them.
* A transaction that needs a *stalled* shard, one that is silent or late, does not count. Nor does one that has seen
  pending work of such a shard, and waits for its watermark, or one that a healthy shard has refused, as for such work
  on its keys. So a failed shard cannot use up the window.
* One transaction at a time probes a stalled shard. Further ones are held, and return to the front of the queue when
  the shard responds or the probe ends.
"""

from collections import deque
from collections.abc import Collection

from makoredis.txn.coordinator.coordinator import Coordinator

IN_FLIGHT_MAX = 256
"""The work that this many transactions cause fits into a turn, so load alone makes no node seem silent."""


class Entry:
    """An entry stands for the transactions that begin when it reaches the front of the queue."""

    def shards(self) -> Collection[int]:
        """Returns the shards that have to respond. An entry whose client has given up needs none."""
        return ()


class Window:
    """Decides when each entry may begin."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._liveness = coordinator.liveness
        self._queue: deque[Entry] = deque()
        self._held: dict[int, list[Entry]] = {}
        """The entries that wait for a stalled shard are listed under it, oldest first."""
        self._attempts_max = 0
        """Beside a stalled shard, the room that was last counted lasts until the coordinator has so many attempts."""

    def add(self, entry: Entry) -> None:
        self._queue.append(entry)

    def has_work(self) -> bool:
        """Returns whether `take` would change anything."""
        if len(self._queue) > 0 and self._has_room():
            return True
        return len(self._held) > 0 and not all(self._is_probed(shard) for shard in self._held)

    def take(self) -> Entry | None:
        """Returns the next entry that may begin. The caller begins it before it asks for another."""
        queue = self._queue
        if len(self._held) > 0:
            for shard in [each for each in self._held if not self._is_probed(each)]:
                queue.extendleft(reversed(self._held.pop(shard)))
        while len(queue) > 0 and self._has_room():
            entry = queue.popleft()
            stalled = self._liveness.stalled_among(entry.shards())
            probed = [shard for shard in stalled if shard in self._held or self._is_probed(shard)]
            if len(probed) == 0:
                return entry
            self._held.setdefault(probed[0], []).append(entry)
        return None

    def _has_room(self) -> bool:
        coordinator, liveness = self._coordinator, self._liveness
        if len(coordinator) < IN_FLIGHT_MAX or not liveness.has_stalled():
            return len(coordinator) < IN_FLIGHT_MAX
        if coordinator.attempts >= self._attempts_max:
            counted = [each for each in coordinator.in_flight() if not each.plan.was_refused]
            count = sum([len(liveness.stalled_among(each.needed_shards())) == 0 for each in counted])
            self._attempts_max = coordinator.attempts + IN_FLIGHT_MAX - count
        return coordinator.attempts < self._attempts_max

    def _is_probed(self, shard: int) -> bool:
        """Returns whether a shard is stalled, and a transaction keeps asking it."""
        if not self._liveness.is_stalled(shard):
            return False
        return any(each.asks(shard) for each in self._coordinator.in_flight())
