"""When a node's next group commits begin (docs/adr/0122).

A node has one *round* in flight. Whatever arrives meanwhile forms the next one, so groups, frames and log entries grow
with the load. The next round also waits for the clients that the last one has answered, as long as they keep coming.
Both waits are measured in the time that rounds take, so they follow the network and the disks.
"""

from typing import Final

from makoredis.cluster.log.commit_delay import Gathering
from makoredis.server.crossshard.member import NAMES_MAX, Group, Member
from makoredis.server.crossshard.window import Entry
from makoredis.server.sessions.session import Session

PATIENCE: Final = 4
"""A round that takes so many times as long as usual no longer keeps the next one waiting."""
AVERAGED_ROUNDS: Final = 8
BYTES_PER_NAME: Final = 4096
"""A round has about `NAMES_MAX` keys, and this many bytes of arguments count as one more."""


class Rounds(Entry):
    """The successive rounds of requests that may share their fate. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.waiting: list[Member] = []
        self.is_queued = False
        """Whether the next round is due, and waits for its admission. It takes its requests only then."""
        self._is_sorted = True
        """Whether `waiting` is in order of arrival. Requests that return from a group are older than the last."""
        self._groups: set[Group] = set()
        """Of the round in flight."""
        self._began = 0.0
        self._seconds = 0.0
        """How long a round takes, as a moving average."""
        self._answered: list[tuple[Session, int]] = []
        """The clients of the last round that have sent nothing since, each with its last request's number."""
        self._expected = 0
        """They and those that were waiting when it ended."""
        self._delay = Gathering()

    def add(self, member: Member) -> None:
        if len(self.waiting) > 0 and member.since_us < self.waiting[-1].since_us:
            self._is_sorted = False
        self.waiting.append(member)

    def take(self) -> list[Member]:
        """Removes and returns the oldest requests, as many as one round has room for."""
        waiting, count, weight = self.waiting, 0, 0
        if not self._is_sorted:
            waiting.sort(key=_since)
        self.is_queued, self._is_sorted = False, True
        while count < len(waiting) and weight < NAMES_MAX:
            weight += max(1, len(waiting[count].names)) + waiting[count].size // BYTES_PER_NAME
            count += 1
        self.waiting = waiting[count:]
        return waiting[:count]

    def begin(self, groups: list[Group], now: float) -> None:
        self._groups, self._began, self._answered = set(groups), now, []
        for group in groups:
            group.rounds = self

    def join(self, group: Group) -> None:
        """A group takes over from one of the round in flight."""
        self._groups.add(group)
        group.rounds = self

    def leave(self, group: Group, now: float, *, is_answered: bool, has_failed: bool) -> None:
        """The next round need not wait for a group any longer."""
        if group not in self._groups:
            return
        self._groups.remove(group)
        if is_answered:
            self._answered += [(member.session, member.request.sequence) for member in group.members]
        if self._groups:
            return
        if not has_failed:  # a timeout says nothing of the network and the disks, and one slow round says little
            seconds = now - self._began
            usual = self._seconds or seconds
            self._seconds = usual + (min(seconds, PATIENCE * usual) - usual) / AVERAGED_ROUNDS
        if self._answered:
            self._expected = len(self._answered) + len(self.waiting)
            self._delay.seconds = self._seconds / 2
            self._delay.answered(self._expected, 0)

    def is_idle(self) -> bool:
        return len(self.waiting) == 0 and not self._groups and not self.is_queued

    def is_delayed(self) -> bool:
        """Whether requests wait for something that no event may end."""
        return len(self.waiting) > 0 and self._delay.is_on and not self.is_queued

    def is_due(self, now: float, patience_min: float) -> bool:
        """Whether the waiting requests begin now."""
        if self._groups and now - self._began < max(patience_min, PATIENCE * self._seconds):
            return False
        if self._delay.is_on:
            self._answered = [each for each in self._answered if _is_away(each[0], each[1])]
            self._delay.look(self._expected - len(self._answered), now)
        return len(self.waiting) > 0 and not self._delay.is_on


def _since(member: Member) -> int:
    return member.since_us


def _is_away(session: Session, sequence: int) -> bool:
    """Whether a client has sent nothing since its request with this number, and still may."""
    return session.request.sequence == sequence and session.closed_reason is None
