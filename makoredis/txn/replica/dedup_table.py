"""The answers that are kept so that no request is executed twice.

A session has one request in flight, so only its last answer is kept, until the session is gone (`sessions`). The number
of sessions is bounded, oldest out first, whichever node's they are.
"""

from collections.abc import Iterable
from typing import Final

from makoredis.txn.dedup.records import JointAnswers, Origin
from makoredis.txn.dedup.sessions import GoneSessions, SessionRange, within
from makoredis.txn.entries import TransactionRecord

SESSIONS_MAX = 100_000
"""Sessions whose answers are kept; a session beyond that loses its protection against a second execution."""
COORDINATOR_SESSIONS: Final = 1 << 61
"""Above this, sessions stand for a coordinator's transactions. Clients have lower numbers."""


def answers_of(record: TransactionRecord) -> JointAnswers | None:
    """A transaction's answers, in whichever of the three forms it has them."""
    request, cross = record.request, record.cross
    if cross is not None and cross.id is not None and cross.results is not None:
        return JointAnswers(cross.id[0], [COORDINATOR_SESSIONS + cross.results[0]], [cross.id[1]], [cross.results[1]])
    if request is None:
        return record.others
    return JointAnswers(request.incarnation, [request.session], [request.sequence], [request.reply])


def request_count(record: TransactionRecord) -> int:
    """How many clients' requests a transaction was."""
    others = record.others
    return 1 if others is None else len(others.sessions)


class RequestTable:
    """Answers by origin and sequence."""

    __slots__ = ("gone", "latest", "sessions")

    def __init__(self) -> None:
        self.sessions: dict[Origin, None] = {}
        """All sessions, oldest first."""
        self.latest: dict[int, dict[int, tuple[int, bytes]]] = {}
        """By incarnation and session, the number of the last request and its reply."""
        self.gone = GoneSessions()
        """Sessions whose answers nobody will ask for."""

    def __len__(self) -> int:
        """How many sessions are remembered."""
        return len(self.sessions)

    def client_count(self) -> int:
        """How many of them are clients'. A coordinator has a few, which it uses again and again until it ends."""
        return len([session for _, session in self.sessions if session < COORDINATOR_SESSIONS])

    def find(self, incarnation: int, session: int, sequence: int) -> bytes | None:
        """The answer that was given, None if the request was not executed."""
        last = self.latest.get(incarnation, {}).get(session)
        return last[1] if last is not None and last[0] == sequence else None

    def is_past(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether a request without an answer here is a late copy: the client has the answer and has gone on, or is
        gone."""
        last = self.latest.get(incarnation, {}).get(session)
        return (incarnation, session) in self.gone if last is None else sequence < last[0]

    def add(self, answers: JointAnswers, *, is_late: bool = False) -> "ForgetAnswers":
        """Records answers in place of their sessions' last ones. Returns what takes the record back.

        Args:
            is_late: a session may have given up on its answer and have had a later request executed, which stays.
        """
        undo = ForgetAnswers(self, answers)
        self.record(answers, is_late=is_late)
        return undo

    def record(self, answers: JointAnswers, *, is_late: bool = False) -> None:
        """The same for answers that will not be rolled back."""
        incarnation, sequences, replies = answers.incarnation, answers.sequences, answers.replies
        latest = None if is_late else self.latest.get(incarnation)
        for at, session in enumerate(answers.sessions):
            if latest is not None and session in latest:
                latest[session] = (sequences[at], replies[at])
            elif not (is_late and self.is_past(incarnation, session, sequences[at])):
                self._record((incarnation, session), sequences[at], replies[at])

    def _record(self, origin: Origin, sequence: int, reply: bytes) -> None:
        if origin not in self.sessions and origin in self.gone:
            return
        self.sessions[origin] = None
        self.latest.setdefault(origin[0], {})[origin[1]] = (sequence, reply)
        if len(self.sessions) > SESSIONS_MAX:
            self.close(*next(iter(self.sessions)))

    def drop_reply(self, incarnation: int, session: int, sequence: int) -> None:
        """Frees a reply that its client's node has. The request stays known, so a late copy of it does not run."""
        if self.find(incarnation, session, sequence):
            self.latest[incarnation][session] = (sequence, b"")

    def close(self, incarnation: int, session: int) -> None:
        """Forgets a session that is gone."""
        latest = self.latest[incarnation]
        del self.sessions[incarnation, session], latest[session]
        if not latest:
            del self.latest[incarnation]

    def close_range(self, incarnation: int, first: int, last: int) -> None:
        """Forgets all these sessions of a node: they are gone, and what still comes of them is a late copy."""
        for low, high in self.gone.add(incarnation, first, last):
            for session in within(self.latest.get(incarnation, {}), low, high):
                self.close(incarnation, session)

    def keeps(self, incarnation: int, first: int, last: int) -> bool:
        """Whether there are answers for any of these sessions."""
        return bool(within(self.latest.get(incarnation, {}), first, last))

    def dump(self) -> list[tuple[int, int, dict[int, bytes]]]:
        """All answers, for a checkpoint."""
        return [(each, session, dict([self.latest[each][session]])) for each, session in self.sessions]

    def load(self, rows: list[tuple[int, int, dict[int, bytes]]], gone: Iterable[SessionRange] = ()) -> None:
        """An empty table takes over what `dump` gave, and `gone.dump`."""
        for incarnation, session, answers in rows:
            if answers:  # a checkpoint of an earlier release may have none for a session, or several
                self._record((incarnation, session), *max(answers.items()))
        self.gone = GoneSessions(gone)


class AskedLast:
    """What one leadership was asked last by each session. An answer that changed nothing is not kept, and a copy of the
    request that comes after the client has had it, and has gone on, might change something. So a client goes by the
    answer to its last attempt alone, and no attempt is taken up behind a later one."""

    __slots__ = ("_by_incarnation",)

    def __init__(self) -> None:
        self._by_incarnation: dict[int, dict[int, tuple[int, int]]] = {}
        """By session, sequence and attempt."""

    def note(self, incarnation: int, session: int, sequence: int, attempt: int) -> bool:
        """Takes note of a request. False: it is a late copy."""
        known = self._by_incarnation.get(incarnation) or self._by_incarnation.setdefault(incarnation, {})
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

    def is_last(self, incarnation: int, session: int, sequence: int, attempt: int) -> bool:
        """Whether an attempt of a request is the last that its session has sent."""
        known = self._by_incarnation.get(incarnation)
        return known is not None and known.get(session) == (sequence, attempt)

    def close_range(self, incarnation: int, first: int, last: int) -> None:
        """Forgets all these sessions."""
        known = self._by_incarnation.get(incarnation, {})
        for session in within(known, first, last):
            del known[session]
        if not known:
            self._by_incarnation.pop(incarnation, None)


class ForgetAnswers:
    """Inverse of recording answers; made before they are. It restores the sessions' previous requests exactly: by them
    the fast path's recovery tells what the log has."""

    def __init__(self, table: RequestTable, answers: JointAnswers) -> None:
        self.table = table
        self.answers = answers
        latest = table.latest.get(answers.incarnation) or {}
        self.earlier = [latest.get(session) for session in answers.sessions]

    def apply(self, space: object) -> None:
        incarnation = self.answers.incarnation
        for session, sequence, earlier in zip(self.answers.sessions, self.answers.sequences, self.earlier):
            if self.table.find(incarnation, session, sequence) is None:
                continue  # the session is gone, or has had a later request executed
            if earlier is None:
                self.table.close(incarnation, session)
            else:
                self.table.latest[incarnation][session] = earlier
