"""The answers that are kept so that no request is executed twice.

A session has one request in flight, so only its last answer is kept, until the session is gone (`sessions`). The number
of sessions is bounded, oldest out first, whichever node's they are.
"""

from collections.abc import Collection, Iterable

from makoredis.txn.dedup.records import JointAnswers, Origin, RequestRecord
from makoredis.txn.dedup.sessions import GoneSessions, SessionRange

SESSIONS_MAX = 100_000
"""Sessions whose answers are kept; a session beyond that loses its protection against a second execution."""


class LatestAnswers:
    """The last answers of one process's sessions. Numbers and bytes are apart, so that those of many clients are
    recorded by two operations."""

    __slots__ = ("replies", "sequences")

    def __init__(self) -> None:
        self.sequences: dict[int, int] = {}
        """By session, the number of its last request."""
        self.replies: dict[int, bytes] = {}
        """A checkpoint of an earlier release may lack some."""


class RequestTable:
    """Answers by origin and sequence."""

    __slots__ = ("gone", "latest", "sessions")

    def __init__(self) -> None:
        self.sessions: dict[Origin, None] = {}
        """All sessions, oldest first."""
        self.latest: dict[int, LatestAnswers] = {}
        """By incarnation."""
        self.gone = GoneSessions()
        """Sessions whose answers nobody will ask for."""

    def __len__(self) -> int:
        """How many sessions are remembered."""
        return len(self.sessions)

    def find(self, incarnation: int, session: int, sequence: int) -> bytes | None:
        """The answer that was given, None if the request was not executed."""
        latest = self.latest.get(incarnation)
        if latest is None or latest.sequences.get(session) != sequence:
            return None
        return latest.replies.get(session)

    def is_past(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether a request without an answer here is a late copy: the client has the answer and has gone on, or is
        gone."""
        latest = self.latest.get(incarnation)
        if latest is not None and session in latest.sequences:
            return sequence < latest.sequences[session]
        return (incarnation, session) in self.gone

    def add(self, request: RequestRecord) -> "ForgetAnswers":
        """Records an answer in place of the session's last one. Returns what takes the record back."""
        undo = ForgetAnswers(self, request.incarnation, [request.session], [request.sequence])
        self.record(request)
        return undo

    def add_all(self, answers: JointAnswers) -> "ForgetAnswers":
        """The same for requests of several clients."""
        undo = ForgetAnswers(self, answers.incarnation, answers.sessions, answers.sequences)
        self.record_all(answers)
        return undo

    def record(self, request: RequestRecord) -> None:
        """The same for a response that will not be rolled back."""
        self._record(request.incarnation, request.session, request.sequence, request.reply)

    def record_all(self, answers: JointAnswers) -> None:
        """The same for several clients' answers."""
        incarnation, sessions = answers.incarnation, answers.sessions
        latest = self.latest.get(incarnation)
        if latest is not None and latest.sequences.keys() >= set(sessions):
            latest.sequences.update(zip(sessions, answers.sequences))
            latest.replies.update(zip(sessions, answers.replies))
            return
        for session, sequence, reply in zip(sessions, answers.sequences, answers.replies):
            self._record(incarnation, session, sequence, reply)

    def _record(self, incarnation: int, session: int, sequence: int, reply: bytes) -> None:
        latest = self.latest.get(incarnation)
        if latest is None or session not in latest.sequences:
            if not self._begin((incarnation, session)):
                return
            latest = self.latest.setdefault(incarnation, LatestAnswers())
        latest.sequences[session] = sequence
        latest.replies[session] = reply

    def _begin(self, origin: Origin) -> bool:
        """Makes room for a session that had no answer yet. Returns whether it is to be remembered."""
        if origin in self.gone:
            return False
        self.sessions[origin] = None
        if len(self.sessions) > SESSIONS_MAX:
            self.close(next(iter(self.sessions)))
        return True

    def close(self, origin: Origin) -> None:
        """Forgets a session that is gone."""
        if origin not in self.sessions:
            return
        incarnation, session = origin
        latest = self.latest[incarnation]
        del self.sessions[origin], latest.sequences[session]
        latest.replies.pop(session, None)
        if not latest.sequences:
            del self.latest[incarnation]

    def close_range(self, incarnation: int, first: int, last: int) -> None:
        """Forgets all these sessions of a node: they are gone, and what still comes of them is a late copy."""
        for low, high in self.gone.add(incarnation, first, last):
            for origin in self._within(incarnation, low, high):
                self.close(origin)

    def keeps(self, incarnation: int, first: int, last: int) -> bool:
        """Whether there are answers for any of these sessions."""
        return bool(self._within(incarnation, first, last))

    def _within(self, incarnation: int, first: int, last: int) -> list[Origin]:
        return origins_within(self.sessions, incarnation, first, last)

    def dump(self) -> list[tuple[int, int, dict[int, bytes]]]:
        """All answers, for a checkpoint."""
        rows: list[tuple[int, int, dict[int, bytes]]] = []
        for incarnation, session in self.sessions:
            latest = self.latest[incarnation]
            reply = latest.replies.get(session)
            rows.append((incarnation, session, {} if reply is None else {latest.sequences[session]: reply}))
        return rows

    def load(self, rows: list[tuple[int, int, dict[int, bytes]]], gone: Iterable[SessionRange] = ()) -> None:
        """Takes over what `dump` gave, and `gone.dump`."""
        self.gone = GoneSessions(gone)
        self.latest, self.sessions = {}, {}
        for incarnation, session, answers in rows:
            self.sessions[incarnation, session] = None
            latest = self.latest.setdefault(incarnation, LatestAnswers())
            latest.sequences[session] = sequence = max(answers, default=0)
            if answers:
                latest.replies[session] = answers[sequence]


def origins_within(origins: Collection[Origin], incarnation: int, first: int, last: int) -> list[Origin]:
    """Those that are sessions of an interval of numbers; costs what the smaller of both does."""
    if last - first < len(origins):
        candidates = [(incarnation, session) for session in range(first, last + 1)]
        return [origin for origin in candidates if origin in origins]
    return [origin for origin in origins if origin[0] == incarnation and first <= origin[1] <= last]


def numbers_within(numbers: Collection[int], first: int, last: int) -> list[int]:
    """The same for numbers alone."""
    if last - first < len(numbers):
        return [number for number in range(first, last + 1) if number in numbers]
    return [number for number in numbers if first <= number <= last]


class AskedLast:
    """What one leadership was asked last by each session. An answer that changed nothing is not kept, and a copy of the
    request that comes after the client has had it, and has gone on, might change something. So a client goes by the
    answer to its last attempt alone, and no attempt is taken up behind a later one."""

    __slots__ = ("_by_incarnation",)

    def __init__(self) -> None:
        self._by_incarnation: dict[int, dict[int, tuple[int, int]]] = {}
        """By session, sequence and attempt."""

    def is_new(self, request: RequestRecord, attempt: int) -> bool:
        """Takes note of a request. False: it is a late copy."""
        return self.note(request.incarnation, request.session, request.sequence, attempt)

    def note(self, incarnation: int, session: int, sequence: int, attempt: int) -> bool:
        """The same by the request's id."""
        known = self._by_incarnation.setdefault(incarnation, {})
        last = known.get(session)
        if last is not None and (sequence < last[0] or (sequence == last[0] and attempt <= last[1])):
            return False
        known[session] = (sequence, attempt)
        return True

    def knows(self, incarnation: int, session: int) -> bool:
        """Whether a session has sent anything."""
        known = self._by_incarnation.get(incarnation)
        return known is not None and session in known

    def count_others(self, incarnation: int) -> int:
        """How many sessions of other processes than this one have sent anything."""
        return sum(len(known) for each, known in self._by_incarnation.items() if each != incarnation)

    def is_last(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether the first attempt of a request is the last that its session has sent."""
        known = self._by_incarnation.get(incarnation)
        return known is not None and known.get(session) == (sequence, 1)

    def close_range(self, incarnation: int, first: int, last: int) -> None:
        """Forgets all these sessions."""
        known = self._by_incarnation.get(incarnation, {})
        for session in numbers_within(known, first, last):
            del known[session]
        if not known:
            self._by_incarnation.pop(incarnation, None)


class ForgetAnswers:
    """Inverse of recording answers; made before they are. It restores the sessions' previous requests exactly: by them
    the fast path's recovery tells what the log has."""

    def __init__(self, table: RequestTable, incarnation: int, sessions: list[int], sequences: list[int]) -> None:
        self.table = table
        self.incarnation = incarnation
        self.sessions = sessions
        self.sequences = sequences
        latest = table.latest.get(incarnation) or LatestAnswers()
        self.earlier = [latest.sequences.get(session) for session in sessions]
        self.replies = [latest.replies.get(session) for session in sessions]

    def apply(self, space: object) -> None:
        for session, sequence, earlier, reply in zip(self.sessions, self.sequences, self.earlier, self.replies):
            latest = self.table.latest.get(self.incarnation)
            if latest is None or latest.sequences.get(session) != sequence:
                continue  # the session is gone
            if earlier is None:
                self.table.close((self.incarnation, session))
                continue
            latest.sequences[session] = earlier
            if reply is None:
                latest.replies.pop(session, None)
            else:
                latest.replies[session] = reply
