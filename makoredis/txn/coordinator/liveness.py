"""Which shards a coordinator should not wait for while others hold something.

A place or a vote holds back its shard's watermark, and with it everybody who depends on that. So a shard is asked
first, and alone, if it is *silent*: the driver does not hear its leader. The same holds if it is *late*: a response has
taken much longer than usual, which shows a hung node long before it is suspected.
"""

from collections.abc import Iterable
from typing import Final

from makoredis.txn.coordinator.attempt import Attempt, Phase
from makoredis.txn.messages import Way

LATE_FACTOR: Final = 4
"""A response is late after so many times as long as those of its shard have taken lately, and one resend."""


class Liveness:
    """Of all shards, as one coordinator sees them. Times are microseconds."""

    def __init__(self) -> None:
        self.silent: frozenset[int] = frozenset()
        """Shards that the driver does not hear, and that have not answered since it said so."""
        self.late: set[int] = set()
        """Shards that have sent nothing since a response of theirs was late."""
        self._suspected: frozenset[int] = frozenset()
        """Those that the driver has named last."""
        self._has_paused = False
        """Whether this tick is late, so that responses may be waiting to be read."""
        self._heard_us: dict[int, int] = {}
        self._response_us: dict[int, int] = {}
        """By shard, about the longest that its last responses took, of those that waited for no lock."""

    def suspect(self, silent: frozenset[int]) -> frozenset[int]:
        """Takes the driver's list. Returns the shards that are new in it."""
        lost = silent - self._suspected
        if silent != self._suspected:
            self._suspected, self.silent = silent, (self.silent & silent) | lost
        return lost

    def hear(self, shard: int, now_us: int, *, is_serving: bool) -> None:
        """A shard has responded."""
        if is_serving and shard in self.silent:
            self.silent -= {shard}
        self._heard_us[shard] = now_us
        self.late.discard(shard)

    def expect(self, shards: Iterable[int], now_us: int) -> None:
        """A long message of these shards is arriving."""
        self._heard_us.update(dict.fromkeys(shards, now_us))

    def forgive_pause(self, attempts: Iterable[Attempt], now_us: int, pause_us: int) -> None:
        """Takes the time before this tick in which the node has not listened off every shard's silence."""
        self._has_paused = pause_us > 0
        if pause_us:
            self._heard_us = {shard: min(now_us, at_us + pause_us) for shard, at_us in self._heard_us.items()}
            for attempt in attempts:
                if attempt.phase is not Phase.PAUSING:
                    attempt.phase_ends_us = min(attempt.phase_ends_us + pause_us, now_us + attempt.phase_us)

    def note_response(self, shard: int, took_us: int) -> None:
        self._response_us[shard] = max(took_us, self._response_us.get(shard, 0) * 7 // 8)

    def hears(self, shards: Iterable[int]) -> bool:
        """Whether the leaders of all these are likely to answer."""
        return not self.silent or self.silent.isdisjoint(shards)

    def has_stalled(self) -> bool:
        return len(self.silent) > 0 or len(self.late) > 0

    def is_stalled(self, shard: int) -> bool:
        return shard in self.silent or shard in self.late

    def stalled_among(self, shards: Iterable[int]) -> list[int]:
        """Returns the shards that are silent or late."""
        return [shard for shard in shards if self.is_stalled(shard)] if self.has_stalled() else []

    def is_over(self, attempt: Attempt, now_us: int) -> bool:
        """Returns whether an attempt's phase has timed out."""
        return now_us >= attempt.phase_ends_us and now_us >= self._last_heard_us(attempt, now_us) + attempt.phase_us

    def note_timeout(self, attempt: Attempt, now_us: int) -> None:
        """Marks the shards late that have sent nothing during a group's whole prepare, however large the group is."""
        if attempt.phase is Phase.PREPARING and attempt.plan.is_tentative and not attempt.plan.conflict_count:
            asked = attempt.asked_first.intersection(attempt.missing()) or frozenset(attempt.missing())
            quiet = [shard for shard in asked if now_us >= self._heard_us.get(shard, 0) + attempt.phase_us]
            self.late.update([shard for shard in quiet if shard not in attempt.withheld])

    def _last_heard_us(self, attempt: Attempt, now_us: int) -> int:
        """Returns when the quietest shard that an attempt waits for was last heard; 0 if that does not extend the wait.

        A shard that responds to other transactions is busy, and a retry would only queue again. A group that waits for
        a lock is given up all the same, because some of its clients do not need that lock.
        """
        phase, plan = attempt.phase, attempt.plan
        if phase is Phase.AWAITING:  # any stalled shard may hold back the watermarks that it waits for
            return 0 if self.has_stalled() else now_us
        is_queued = phase is Phase.LOCKING or len(attempt.withheld) > 0 or plan.conflict_count > 0
        if phase is Phase.PAUSING or (plan.is_tentative and is_queued):
            return 0
        missing = attempt.missing()
        if phase is Phase.COMMITTING:
            missing = [shard for shard in plan.parts if shard not in attempt.committed]
        asked = [shard for shard in missing if shard in attempt.asked_first] or missing
        return min([self._heard_us.get(shard, 0) for shard in asked], default=0)

    def first_to_ask(self, shards: Iterable[int], blocked: Iterable[int]) -> frozenset[int]:
        """Those of a transaction's shards for which the others must not wait. `blocked` ones will wait for a lock."""
        return self.silent.intersection(shards) or frozenset(self.late.intersection(shards)).union(blocked)

    def is_held_up(self, attempt: Attempt, now_us: int, late_us_min: int) -> bool:
        """Whether some shards should have answered long ago, while others hold something for an attempt."""
        plan, has_answers = attempt.plan, len(attempt.votes) > 0 or len(attempt.proposals) > 0
        is_harmless = attempt.way is Way.READ and not plan.is_mixed
        if attempt.phase is not Phase.PREPARING or not has_answers or is_harmless:
            return False
        if plan.conflict_count or attempt.asked_first or self._has_paused:
            return False
        waited_us = now_us - attempt.started_ts
        for shard in attempt.proposals:
            attempt.withheld.pop(shard, None)
        if attempt.withheld:
            return waited_us >= max(late_us_min, LATE_FACTOR * max(self._response_us.values(), default=0))
        late = [
            shard
            for shard in attempt.missing()
            if shard in self._response_us and plan.may_be_late
            and min(waited_us, now_us - self._heard_us[shard])
            >= max(late_us_min, LATE_FACTOR * self._response_us[shard])
        ]  # fmt: skip
        self.late.update(late)
        return len(late) > 0
