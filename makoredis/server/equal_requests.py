"""Equal requests of many sessions, taken together (`makoredis.server.series`)."""

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import accumulate, chain
from math import ceil
from operator import itemgetter
from typing import Final

from makoredis.cluster.messages import SubmitSeries
from makoredis.server.request import ForwardKind, Request
from makoredis.server.session import Session, Work
from makoredis.txn.gate import Gate

SERIES_MIN: Final = 3
"""Fewer requests are as cheap one by one."""
MESSAGE_BYTES_MAX: Final = 256 * 1024
"""Of arguments that go to another node together."""
MESSAGE_COMMANDS_MAX: Final = 1024
"""So many commands do."""
_NAME = itemgetter(0)


class Series:
    """Requests of one command, and whose they are; those of a session in their order, behind one another."""

    __slots__ = ("_requests", "columns", "counts", "name", "origin", "sessions", "slow", "total")

    def __init__(
        self,
        name: bytes,
        sessions: list[Session],
        counts: list[int],
        columns: Sequence[Sequence[bytes]] | None,
        requests: list[list[bytes]] | None = None,
    ) -> None:
        """
        Args:
            counts: how many requests each session has sent.
            columns: the arguments, if there is the same number of them in each; else `requests` is given.
        """
        self.name = name
        self.sessions = sessions
        self.counts = counts
        self.columns = columns
        self._requests = requests
        self.total = sum(counts)
        self.origin: tuple[int, list[int], list[int]] | None = None
        """Of requests from another node: its incarnation, and the session and sequence of each client's; `sessions` are
        their proxies."""
        self.slow: list[tuple[int, int]] = []
        """Of the requests that have taken long: the place, and microseconds."""

    @classmethod
    def of_items(cls, name: bytes, items: list[Work]) -> "Series":
        """Of requests of one command."""
        requests = list(chain.from_iterable([item[1] for item in items]))
        return cls.of_requests(name, [item[0] for item in items], [len(item[1]) for item in items], requests)

    @classmethod
    def of_requests(
        cls, name: bytes, sessions: list[Session], counts: list[int], requests: list[list[bytes]]
    ) -> "Series":
        """The same where they are already one behind the other."""
        columns = list(zip(*requests))[1:] if len(set(map(len, requests))) == 1 else None
        return cls(name, sessions, counts, columns, requests)

    def note_last_commands(self) -> None:
        """For CLIENT LIST."""
        words = [self.name]
        for session in self.sessions:
            session.last_command = words

    @property
    def requests(self) -> list[list[bytes]]:
        """All of them, one behind the other."""
        if self._requests is None:
            self._requests = [[self.name, *arguments] for arguments in self.arguments()]
        return self._requests

    def arguments(self) -> Iterable[Sequence[bytes]]:
        """The arguments of each request, one behind the other."""
        if self.columns is None:
            return [request[1:] for request in self.requests]
        return zip(*self.columns) if self.columns else [()] * self.total

    def are_equal(self) -> bool:
        """Whether all requests have the same arguments too."""
        total = self.total
        return self.columns is not None and all(column.count(column[0]) == total for column in self.columns)

    def sizes(self) -> set[int]:
        """How many words requests have, their name included."""
        return set(map(len, self.requests)) if self.columns is None else {len(self.columns) + 1}

    def by_session(self) -> Iterator[tuple[Session, list[list[bytes]]]]:
        """Each session with its requests."""
        end = 0
        for session, count in zip(self.sessions, self.counts):
            end += count
            yield session, self.requests[end - count : end]

    def of_sessions(self, places: Sequence[int]) -> "Series":
        """What some of the sessions have sent, by their places in `sessions`."""
        commands = commands_at(places, self.counts)
        columns = None if self.columns is None else [[column[at] for at in commands] for column in self.columns]
        requests = None if self._requests is None else [self._requests[at] for at in commands]
        sessions = [self.sessions[place] for place in places]
        return Series(self.name, sessions, [self.counts[place] for place in places], columns, requests)

    def size(self) -> int:
        """Bytes of all arguments, where `columns` are given."""
        return sum([sum(map(len, column)) for column in self.columns or ()])

    def portions(self, commands_max: int = MESSAGE_COMMANDS_MAX) -> "Iterator[Series]":
        """What of it goes to another node together."""
        everyone = len(self.sessions)
        count = max(ceil(self.size() / MESSAGE_BYTES_MAX), ceil(self.total / commands_max))
        if count < 2 or everyone == 1:
            yield self
            return
        step = ceil(everyone / count)
        for start in range(0, everyone, step):
            yield self.of_sessions(range(start, min(start + step, everyone)))

    def message(self, term: int, incarnation: int, sequences: list[int]) -> SubmitSeries:
        """What another node is asked; for the arguments see there."""
        first, names = self.sessions[0], [session.id for session in self.sessions]
        columns = [list(column) for column in self.columns or ()]
        described = (self.counts, first.database, first.protocol, self.name, columns)
        return SubmitSeries(term, incarnation, names, sequences, *described)


def may_join(session: Session) -> bool:
    """Whether it is a plain one, whose requests may be run with those of others."""
    return not (session.is_special or session.remote_count or session.closed_reason is not None)


def by_command(work: Iterable[Work], names: Container[bytes]) -> tuple[dict[bytes, list[Work]], list[Work]]:
    """Finds what may be series: what plain sessions have sent, if all of it is for one of these commands. Those of one
    command have selected the same database and protocol.

    Returns: by command; and all else.
    """
    found: dict[bytes, list[Work]] = {}
    left: list[Work] = []
    for item in work:
        session, requests = item
        name = requests[0][0]
        items = found.get(name)
        if (
            (items is None and name not in names)
            or not may_join(session)
            or (len(requests) > 1 and list(map(_NAME, requests)).count(name) != len(requests))
        ):
            left.append(item)
        elif items is None:
            found[name] = [item]
        elif session.database != items[0][0].database or session.protocol != items[0][0].protocol:
            left.append(item)
        else:
            items.append(item)
    return found, left


def commands_at(places: Sequence[int], counts: Sequence[int]) -> Sequence[int]:
    """Where the commands of some sessions are among those of all, who have sent so many each."""
    if counts.count(1) == len(counts):
        return places
    ends = list(accumulate(counts))
    return [at for place in places for at in range(ends[place] - counts[place], ends[place])]


def requests_in(message: SubmitSeries) -> Iterator[tuple[int, int, list[list[bytes]]]]:
    """Session, sequence and commands of each request."""
    commands = [[message.name, *arguments] for arguments in zip(*message.columns)]
    end = 0
    for session, sequence, count in zip(message.sessions, message.sequences, message.counts):
        end += count
        yield session, sequence, commands[end - count : end]


def request_of(session: Session, sequence: int, requests: list[list[bytes]], batch_kind: ForwardKind) -> Request:
    """What a session has in a series, as one request that can be asked again; `batch_kind` if it is several."""
    kind = ForwardKind.SINGLE if len(requests) == 1 else batch_kind
    return Request(sequence, kind, session.database, session.protocol, requests)


class SeriesReplies:
    """What the sessions of a series are answered, while they all wait for one gate and for nothing else.

    Nearly always it opens before any of them goes on. Then nothing has had to be kept for each of them.
    """

    __slots__ = ("answers", "batch_kind", "gate", "is_spread", "sequences", "series")

    def __init__(
        self, series: Series, sequences: Sequence[int], answers: Sequence[bytes], gate: Gate, batch_kind: ForwardKind
    ) -> None:
        """
        Args:
            sequences: the number of each session's request.
            batch_kind: what kind of request several of one session are.
        """
        self.series = series
        self.sequences = sequences
        self.answers = answers
        self.gate = gate
        self.batch_kind = batch_kind
        self.is_spread = False

    def wait(self) -> None:
        """Begins to wait. No session may be waiting for anything."""
        self.gate.waiters.append(self)
        for session in self.series.sessions:
            session.joint = self

    def release(self) -> None:
        """The gate has opened."""
        if self.is_spread:
            return
        for session, data in zip(self.series.sessions, self.answers):
            session.joint = None
            session.out.append(data)
            session.want_flush()

    def spread(self) -> None:
        """Has each session hold its own, with its request, so that this can be asked again."""
        self.is_spread = True
        for session in self.series.sessions:
            session.joint = None
        for (session, requests), sequence, data in zip(self.series.by_session(), self.sequences, self.answers):
            session.send_bytes(data, self.gate, request_of(session, sequence, requests, self.batch_kind))


def sessions_at(gate: Gate) -> list[Session]:
    """Whose replies wait at a gate, each with its own."""
    for waiter in tuple(gate.waiters):
        if isinstance(waiter, SeriesReplies) and not waiter.is_spread:
            waiter.spread()
    return [waiter for waiter in gate.waiters if isinstance(waiter, Session)]
