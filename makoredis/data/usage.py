"""The memory that counts against `maxmemory`: a steady figure from noisy readings of the allocator (docs/adr/0090).

A reading is the heap less estimates of history and storage, so it moves while the data does not. The figure follows it
only as far as the data can explain:

* The disk thread's copies make a reading a range. The figure moves to the nearest point of that range.
* Unless something has changed the data, the figure does not rise by noise.
* Unless the latest change may have freed memory, the figure does not fall by noise.
* While requests are under way, it rises at once only by what the writes explain. More than that has to last for
  `DOUBT_SECONDS`: a copy of a value on its way is gone by then.

So once a write is refused, all are until something is deleted, or memory falls by more than the noise.
"""

from collections import deque

from makoredis.base.record import record

CHANGE_BYTES_DEFAULT = 200.0
"""What a change adds until something was measured."""
AVERAGED_CHANGES_MIN = 32
"""Growth is averaged over at least so many changes, so that one step of a table is not taken for the rule."""
ROOM_SHARE = 4
"""A new reading is due when the changes since the last may have taken one part in so many of the room that it left."""
DOUBT_SECONDS = 0.25


@record
class Reading:
    """One look at the allocator. Sizes are bytes."""

    low: int
    high: int
    noise: int
    """How far both may be off."""
    version: int
    """How many requests have changed the data."""
    key_count: int
    explained: int = 0
    """The most that writes and disk reads are likely to have added to the data since the start."""
    seconds: float = 0.0
    """Monotonic."""
    is_doubtful: bool = False
    """Whether it may include buffers that no account knows."""


class Usage:
    """The figure, from one reading on.

    Attributes:
        bytes: as of the last reading, less what was evicted since.
    """

    def __init__(self, reading: Reading) -> None:
        self.bytes = reading.low
        self._version = reading.version
        self._key_count = reading.key_count
        self._may_shrink = True
        """Whether the latest changes did anything but add keys. Their memory may be freed much later."""
        self._has_evicted = False
        """Since the last reading."""
        self._change_bytes = CHANGE_BYTES_DEFAULT
        self._grown_bytes = self._grown_changes = 0
        """What is not in that average yet."""
        self._recent = deque([reading])
        """The readings within `DOUBT_SECONDS`, and the one before them."""

    def estimate(self, version: int) -> int:
        """The figure with what the changes since the last reading add on average."""
        return self.bytes + int((version - self._version) * self._change_bytes)

    def may_have_crossed(self, limit: int, version: int) -> bool:
        """Whether the data may be on the other side of a limit than the figure is."""
        changes = version - self._version
        growth = changes * max(self._change_bytes, CHANGE_BYTES_DEFAULT)
        return self._has_evicted or (changes > 0 and ROOM_SHARE * growth > limit - self.bytes)

    def note_eviction(self, freed_bytes: int, changes: int) -> None:
        """Takes off what evicted keys took. The changes of the version that deleted them add nothing."""
        self.bytes -= freed_bytes
        self._version += changes
        self._has_evicted = True

    def follow(self, reading: Reading) -> None:
        """Moves the figure as far as a new reading requires."""
        changes = reading.version - self._version
        is_changed = changes != 0 or self._has_evicted
        if is_changed:
            self._may_shrink = self._has_evicted or reading.key_count <= self._key_count
        before, low = self.bytes, min(reading.low, self._credible(reading))
        if low - before > (0 if is_changed else reading.noise):
            self.bytes = low
        elif before - reading.high > (0 if self._may_shrink else reading.noise):
            self.bytes = reading.high
        self._version, self._key_count, self._has_evicted = reading.version, reading.key_count, False
        if changes > 0 and before - self.bytes <= reading.noise:  # a large deletion says nothing of the next writes
            self._average(self.bytes - before, changes)

    def _credible(self, reading: Reading) -> int:
        """The highest figure that the recent readings and the writes since then allow."""
        recent = self._recent
        if not reading.is_doubtful:
            recent.clear()
        recent.append(reading)
        while len(recent) > 1 and recent[1].seconds <= reading.seconds - DOUBT_SECONDS:
            recent.popleft()
        return min(each.high for each in recent) + reading.explained - recent[0].explained

    def _average(self, grown_bytes: int, changes: int) -> None:
        self._grown_bytes += grown_bytes
        self._grown_changes += changes
        if self._grown_changes >= AVERAGED_CHANGES_MIN:
            self._change_bytes = (self._change_bytes + max(self._grown_bytes, 0) / self._grown_changes) / 2
            self._grown_bytes = self._grown_changes = 0
