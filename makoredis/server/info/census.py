"""The figures of INFO that need a pass over all clients.

Some client libraries send INFO on every new connection, so it must not take longer with each one. With few clients the
pass runs at once. With more a job repeats it, and INFO has its last result.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

from makoredis.cluster.jobs import WAIT, Steps
from makoredis.cluster.node import Node
from makoredis.server.memory.clients import session_bytes
from makoredis.server.request.waiting import Waiting
from makoredis.server.sessions.clients import ClientTable

AT_ONCE_MAX = 64
"""A pass over this many clients takes about a fifth of a millisecond."""
CLIENTS_PER_SECOND = 2000
"""The job pauses for a second after a pass, and longer with more clients than this: it takes under 1 % of the time."""


@dataclass(slots=True)
class ClientFigures:
    """The result of one pass. Sizes are in bytes."""

    input_max: int = 0
    output_max: int = 0
    memory: int = 0
    blocking_keys: tuple[int, int] = (0, 0)
    """See `Waiting.key_counts`."""


class Census:
    """Counts what this node's clients hold."""

    def __init__(self, node: Node, clients: ClientTable, waiting: Waiting) -> None:
        self._now = node.now
        self._sessions = clients.by_id
        self._waiting = waiting
        self._last = ClientFigures()
        node.jobs.start("census", self._steps())

    def clients(self) -> ClientFigures:
        if len(self._sessions) <= AT_ONCE_MAX:
            deque(self._count(), maxlen=0)
        return self._last

    def _steps(self) -> Steps:
        due = 0.0
        while True:
            if len(self._sessions) > AT_ONCE_MAX and self._now() >= due:
                yield from self._count()
                due = self._now() + max(1.0, len(self._sessions) / CLIENTS_PER_SECOND)
            yield WAIT

    def _count(self) -> Iterator[None]:
        figures = ClientFigures(blocking_keys=self._waiting.key_counts())
        for session in list(self._sessions.values()):
            figures.input_max = max(figures.input_max, session.parser.held_bytes)
            figures.output_max = max(figures.output_max, session.output_bytes())
            figures.memory += session_bytes(session)
            yield
        self._last = figures
