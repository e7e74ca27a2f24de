"""Whether a leader's followers are far away, measured by what it waits for."""

from typing import Final

FAR_SECONDS: Final = 0.005
"""If entries are always chosen so much later than this leader has written them, it is the way that takes the time."""
SAMPLES: Final = 16
"""The shortest of so many waits counts: on a busy machine some are long, but never all."""
UNSUPPORTED_MAX: Final = 64
"""After this many appends without a report of its disk, a follower takes its leader to be near again."""


class Distance:
    """How long entries wait for others once the leader has them on its own disk."""

    __slots__ = ("_count", "_index", "_least", "_since", "is_far")

    def __init__(self) -> None:
        self.is_far = False
        self._index = 0
        """The entry that is being watched; 0: none."""
        self._since = 0.0
        self._least = FAR_SECONDS
        self._count = 0

    def written(self, index: int, now: float) -> None:
        """The leader's disk has its log up to here, and it is not chosen yet."""
        if not self._index:
            self._index, self._since = index, now

    def chosen(self, index: int, now: float) -> bool:
        """A majority has it. Returns whether `is_far` was judged anew."""
        if not 0 < self._index <= index:
            return False
        self._index = 0
        self._least = min(self._least, now - self._since)
        self._count += 1
        if self._count < SAMPLES:
            return False
        self.is_far = self._least >= FAR_SECONDS
        self._least, self._count = FAR_SECONDS, 0
        return True
