"""The one table of everything that clients wait for, from `accept` on (docs/adr/0108)."""

from collections.abc import Callable
from enum import Enum, IntEnum, auto
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from makoredis.server.sessions.session import Session


class Wait(IntEnum):
    """What keeps a session from running its next command. An `Enum` would be hashed by uncompiled code."""

    HANDSHAKE = auto()
    REPLY = auto()
    """A request is in flight, or a stage of this node prepares the reply."""
    RETRY = auto()
    """A request that nobody has starts over at the next tick (`Router.retry_later`)."""
    KEYS = auto()
    """A blocking command has found nothing."""
    REPLICAS = auto()
    """WAIT or WAITAOF."""
    PAUSE = auto()
    """CLIENT PAUSE or a stop holds the next command, or a request that was admitted before the pause."""
    MEMORY = auto()
    """A checkpoint has to let values leave the memory (`Conditions.holds_writes`)."""
    BARRIER = auto()
    """A subscription begins behind a read barrier (`feed`)."""
    DEFINITIONS = auto()
    """A restarted node does not have the functions and indexes yet, or a new cluster its replicas (`recovery`)."""
    SETTINGS = auto()
    """The metadata leader has to confirm the users and parameters (`settings.admission`)."""
    LONG_VALUE = auto()
    """A value is sent to the followers first (`long_requests`)."""
    SAVE = auto()
    SHUTDOWN = auto()
    MIGRATE = auto()
    FULL_COPY = auto()


class Ending(Enum):
    """Says how a wait ends if what it waits for never comes."""

    ERROR_AT_DEADLINE = auto()
    """The command gets an error at the request's deadline (`request.deadlines`)."""
    CLOSED_AT_DEADLINE = auto()
    """The connection is closed then."""
    CLOSED_WITHOUT_LEADER = auto()
    """The same, but the deadline runs only while a leader that it needs is missing or has to answer."""
    BY_CLIENT = auto()
    """A client has chosen how long it lasts, so it may last for ever."""
    WITH_JOB = auto()
    """Its job reports its own success, failure or timeout."""


class Rule:
    """Says how one kind of wait ends."""

    def __init__(self, ending: Ending, owes_reply: bool, ends_with_input: bool) -> None:
        self.ending = ending
        self.has_deadline = ending is Ending.ERROR_AT_DEADLINE or ending is Ending.CLOSED_AT_DEADLINE
        self.owes_reply = owes_reply
        """Whether the command may have an effect, so that a close recalls it and waits. Otherwise a close drops it."""
        self.ends_with_input = ends_with_input
        """Whether a client that shuts down its side is closed, as in Redis."""


RULES: Final = {
    #                      ending                        owes_reply  ends_with_input
    Wait.HANDSHAKE:   Rule(Ending.WITH_JOB,              False,      True),
    Wait.REPLY:       Rule(Ending.ERROR_AT_DEADLINE,     True,       False),
    Wait.RETRY:       Rule(Ending.ERROR_AT_DEADLINE,     True,       False),
    Wait.KEYS:        Rule(Ending.CLOSED_WITHOUT_LEADER, True,       True),
    Wait.REPLICAS:    Rule(Ending.BY_CLIENT,             False,      True),
    Wait.PAUSE:       Rule(Ending.BY_CLIENT,             False,      True),
    Wait.MEMORY:      Rule(Ending.ERROR_AT_DEADLINE,     False,      False),
    Wait.BARRIER:     Rule(Ending.CLOSED_AT_DEADLINE,    False,      False),
    Wait.DEFINITIONS: Rule(Ending.ERROR_AT_DEADLINE,     False,      False),
    Wait.SETTINGS:    Rule(Ending.ERROR_AT_DEADLINE,     False,      False),
    Wait.LONG_VALUE:  Rule(Ending.ERROR_AT_DEADLINE,     False,      False),
    Wait.SAVE:        Rule(Ending.WITH_JOB,              True,       False),
    Wait.SHUTDOWN:    Rule(Ending.WITH_JOB,              False,      False),
    Wait.MIGRATE:     Rule(Ending.WITH_JOB,              True,       False),
    Wait.FULL_COPY:   Rule(Ending.BY_CLIENT,             False,      True),
}  # fmt: skip
REPLY: Final = Wait.REPLY
_STALE_ALARMS_MAX: Final = 1000


class Job:
    """What the stage that has a wait knows of it. It may last through several waits, such as the tries of a BLPOP."""

    def recall(self) -> None:
        """Brings the command to its end: it is answered, or certainly has no effect."""

    def forget(self) -> None:
        """Is called when the session is closed before the command has ended."""

    def has_waited(self) -> bool:
        """Returns whether it is a blocking command that leaders have had in their queues."""
        return False

    def home_key(self) -> bytes | None:
        """Returns the key whose leader has to run the present try of a blocking command, if any."""
        return None

    def has_alarm(self, when_ms: int) -> bool:
        """Returns whether it still wants to be woken at a time that it has passed to `WaitTable.set_alarm`."""
        return False

    def on_alarm(self, when_ms: int) -> None: ...

    def on_pause(self) -> None:
        """Is called when a pause has begun to hold its request."""


class WaitEntry:
    """The one wait that a session has at most. It is reused. Invariant: the table has every waiting session."""

    def __init__(self) -> None:
        self.reason: Wait | None = None
        self.job: Job | None = None
        self.again: Callable[[], None] | None = None
        """While a request is held in RETRY or PAUSE, this starts it over with all that its admission has decided."""
        self.began = 0.0
        """When the wait for the reply began, over all steps of the request; monotonic seconds."""
        self.since = 0.0
        """The time from which the deadline counts; 0 if that starts at the next wait."""
        self.is_silent = False
        """Whether CLIENT REPLY hides the reply that the wait is for."""
        self.is_listed = False
        """Whether `WaitTable.running` has it. That list is pruned lazily, so that a request does not pay for it."""

    def restart(self, since: float = 0.0) -> None:
        """Moves the deadline, because the request has made progress."""
        self.since = since

    def set_job(self, job: Job | None) -> None:
        self.job = job

    def unmute(self) -> None:
        self.is_silent = False

    def has_request(self) -> bool:
        """Returns whether the present command has been admitted, and its reply follows when its request ends."""
        return self.reason is REPLY or self.again is not None

    def ends_with_input(self) -> bool:
        reason = self.reason
        return reason is not None and reason is not REPLY and RULES[reason].ends_with_input


class WaitTable:
    """Has a row for each reason but REPLY, with its sessions in the order in which they began to wait.

    The sessions that wait for a reply, or whose deadline runs, are in `running`. No tick looks at the others.
    """

    def __init__(self, by_id: dict[int, "Session"], now: Callable[[], float], wake_at: Callable[[int], None]) -> None:
        self._by_id = by_id
        self._now = now
        self._wake_at = wake_at
        self.running: list[Session] = []
        self._rows: dict[Wait, dict[Session, None]] = {wait: {} for wait in Wait if wait is not REPLY}
        self._timed_rows = [row for wait, row in self._rows.items() if RULES[wait].has_deadline]
        self._alarms: list[tuple[int, int, int]] = []
        """A heap of `TurnClock.steady_ms`, a serial number and a session's id."""
        self._alarm_count = 0

    def hold(self, session: "Session", began: float = 0.0) -> None:
        """Has a session wait for `ClientTable.reply`. A request passes the time, from which its deadline counts."""
        entry = session.wait
        reason = entry.reason
        if reason is not REPLY:
            if reason is not None:
                del self._rows[reason][session]
                entry.again = None
            else:
                entry.is_silent = session.is_special and session.is_quiet()
            entry.reason, entry.began = REPLY, began or self._now()
            if not entry.is_listed:
                entry.is_listed = True
                self.running.append(session)
        entry.since = entry.since or began
        if session.tracking is not None:
            session.hold_pushes()

    def enter(self, session: "Session", wait: Wait, job: Job | None = None) -> None:
        """Has a session wait for anything else. Its further commands stay in its backlog."""
        entry = session.wait
        reason = entry.reason
        if reason is None:
            entry.is_silent = session.is_quiet()
        elif reason is not REPLY:
            del self._rows[reason][session]
        entry.reason, entry.job, entry.again = wait, job, None
        self._rows[wait][session] = None
        if RULES[wait].has_deadline:
            self.start_deadline(session)
        else:
            entry.since = 0.0

    def suspend(self, session: "Session", wait: Wait, again: Callable[[], None]) -> None:
        """Holds a session's request, which no leader or stage has, in RETRY or PAUSE. Its job stays."""
        entry = session.wait
        if entry.reason is not REPLY:
            entry.began = self._now()  # a wait for keys or for the end of a pause is no latency
        self.enter(session, wait, entry.job)
        entry.again = again

    def unsuspend(self, session: "Session") -> Callable[[], None]:
        """Has a session whose request was held wait for its reply again. Returns what starts the request over."""
        entry = session.wait
        again, since = entry.again, entry.since
        assert again is not None
        self.hold(session, entry.began)
        entry.since = since
        return again

    def start_deadline(self, session: "Session") -> None:
        """Has the deadline of a waiting session run from now, unless it runs already."""
        entry = session.wait
        entry.since = entry.since or self._now()
        if not entry.is_listed:
            entry.is_listed = True
            self.running.append(session)

    def leave(self, session: "Session", since: float = 0.0) -> None:
        """Ends a session's wait, if it has one. A command that has not run yet keeps the `since` of its deadline."""
        entry = session.wait
        reason = entry.reason
        if reason is not REPLY and reason is not None:
            del self._rows[reason][session]
            entry.again = None
        entry.reason, entry.job, entry.since = None, None, since

    def row(self, wait: Wait) -> list["Session"]:
        return list(self._rows[wait])

    def count(self, wait: Wait) -> int:
        return len(self._rows[wait])

    def prune(self) -> list["Session"]:
        """Returns a copy of `running`, without the sessions that no longer belong there."""
        for session in self.running:
            entry = session.wait
            entry.is_listed = entry.reason is REPLY or entry.since > 0
        self.running = [session for session in self.running if session.wait.is_listed]
        return self.running[:]

    def requesting(self) -> list["Session"]:
        """Returns the sessions that may have a request in flight, the blocked ones first."""
        asking = [session for session in self.running if session.wait.reason is REPLY]
        return [*self._rows[Wait.KEYS], *self._rows[Wait.RETRY], *asking]

    def has_held_commands(self) -> bool:
        """Returns whether a command waits, with a deadline, before it has begun."""
        return any(self._timed_rows)

    # -- alarms

    def set_alarm(self, session: "Session", when_ms: int) -> None:
        """Has the job of a session's wait woken at a moment of `TurnClock.steady_ms`."""
        if len(self._alarms) > 2 * len(self._by_id) + _STALE_ALARMS_MAX:
            self._alarms = sorted([each for each in self._alarms if self._job_at(each[0], each[2]) is not None])
        self._alarm_count += 1
        heappush(self._alarms, (when_ms, self._alarm_count, session.id))
        self._wake_at(when_ms)

    def next_alarm_ms(self) -> int | None:
        return self._alarms[0][0] if len(self._alarms) > 0 else None

    def ring(self, now_ms: int) -> None:
        """Wakes the jobs whose time has come."""
        while len(self._alarms) > 0 and self._alarms[0][0] <= now_ms:
            when_ms, _, id = heappop(self._alarms)
            job = self._job_at(when_ms, id)
            if job is not None:
                job.on_alarm(when_ms)

    def _job_at(self, when_ms: int, id: int) -> Job | None:
        session = self._by_id.get(id)
        job = None if session is None else session.wait.job
        return job if job is not None and job.has_alarm(when_ms) else None
