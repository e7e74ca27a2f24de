"""Hybrid logical clock: wall time made unique and monotone (Kulkarni et al., "Logical Physical Clocks", 2014).

Wall time comes from outside, so that a simulation can skew it.
"""

from typing import Final

from makoredis.base.ids import Timestamp

AHEAD_US_MIN: Final = 10_000
"""Timestamps may be so far ahead of real time with exact clocks: each proposal takes a few microseconds."""
PLACED_MAX: Final = 64


class Skew:
    """Tells timestamps that are ahead by the skew between nodes from those of a wall clock that has been set back."""

    def __init__(self, offset_us: int = 0) -> None:
        self.ahead_us_max = 2 * offset_us + AHEAD_US_MIN
        """Skew explains this much. A leader of an earlier release may start one offset ahead of its own clock."""
        self.set_back_ts = 0
        """The highest timestamp that was further ahead. Time must not jump when the wall clock comes near to it."""

    def observe(self, ts: int, wall_us: int) -> None:
        if ts > wall_us + self.ahead_us_max:
            self.set_back_ts = max(self.set_back_ts, ts)

    def time_us(self, ts: int, wall_us: int) -> int:
        """Returns the time that commands see at a timestamp."""
        return wall_us if ts > wall_us + self.ahead_us_max or wall_us < self.set_back_ts else ts


class HybridClock:
    """One shard's clock on one node. Invariant: `last` never decreases, and no two `tick`s return the same.

    It also gives commands their time, which therefore follows the order of timestamps (protocol.md, "Time").
    """

    __slots__ = ("_placed", "fixed_ts", "last", "now_us", "shown_us", "skew")

    def __init__(self, last: int = 0) -> None:
        self.last = last
        self.skew = Skew()
        """A node replaces it with the one that all its clocks share."""
        self.fixed_ts = 0
        """The timestamp of the running transaction, if it had one before its run."""
        self.now_us = 0
        """The time of the running transaction."""
        self.shown_us = 0
        """The last time that TIME has given a script."""
        self._placed: list[tuple[int, int]] = []
        """(timestamp, last time shown) of the latest transactions that had a timestamp before their run."""

    def tick(self, wall_us: int) -> Timestamp:
        """A new timestamp: wall time in microseconds, or one more than the last if the wall is behind."""
        last = self.last + 1
        if wall_us > last:
            last = wall_us
        self.last = last
        return Timestamp(last)

    def observe(self, ts: int) -> None:
        """Moves to at least `ts`, which somebody else's clock showed."""
        if ts > self.last:
            self.last = ts

    def notice_set_back(self, wall_us: int) -> None:
        """Notes a wall clock that has been set back, and forgets the times that scripts saw before that step."""
        self.skew.observe(self.last, wall_us)
        latest_us = wall_us + self.skew.ahead_us_max
        if self.last > latest_us:
            self._placed = [each for each in self._placed if each[1] <= latest_us]
            if self.shown_us > latest_us:
                self.shown_us = 0

    def read_ms(self, wall_us: int) -> int:
        """Begins a transaction, and returns its time. Later timestamps are above it."""
        if wall_us > self.last and not self.fixed_ts:
            self.last = wall_us
        self.now_us = self.skew.time_us(self.fixed_ts or self.last, wall_us)
        return self.now_us // 1000

    def show_us(self) -> int:
        """The time for one script of that transaction: a later microsecond than the scripts before it have seen."""
        before_us = self.shown_before_us()
        shown_us = before_us + 1 if self.now_us <= before_us <= self.now_us + self.skew.ahead_us_max else self.now_us
        if self.fixed_ts:
            self.note_shown(shown_us, self.fixed_ts)
        else:
            self.shown_us = shown_us
            self.observe(shown_us)
        return shown_us

    def shown_before_us(self) -> int:
        """The last time that a script before the running transaction has seen.

        One with a timestamp runs behind later ones on other keys. Those that ran in place on its keys are below it.
        """
        if not self.fixed_ts:
            return self.shown_us
        return max([shown_us for ts, shown_us in self._placed if ts <= self.fixed_ts], default=0)

    def note_shown(self, shown_us: int, ts: int) -> None:
        """A script has seen this time, or none if it is 0, in a transaction with that timestamp."""
        if not shown_us:
            return
        placed = self._placed
        if len(placed) > 0 and placed[-1][0] == ts:
            shown_us = max(shown_us, placed.pop()[1])
        placed.append((ts, shown_us))
        del placed[:-PLACED_MAX]
        self.shown_us = max(self.shown_us, shown_us)
        self.observe(shown_us)
