"""ACL LOG: who was refused what. Repetitions within a minute are counted in one entry."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from makoredis.server.config.config import Config
from makoredis.server.sessions.client import Client
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock

SAME_SECONDS = 60.0
COMPARED = 10
"""Latest entries that a new one is compared with."""


@dataclass(slots=True)
class LogEntry:
    """`reason`: command, key, channel or auth. `context`: toplevel, multi or lua. `at`: when it happened last."""

    reason: str
    context: str
    object: bytes
    user: bytes
    client: bytes
    at: float
    created_at: float
    id: int
    steady_at: float
    count: int = 1


class AclLog:
    """The latest refusals, newest first, up to `acllog-max-len`."""

    def __init__(self, config: Config, clock: TurnClock, stats: Stats, describe: Callable[[Client], str]) -> None:
        """
        Args:
            describe: gives the line that CLIENT LIST has for a session.
        """
        self.config = config
        self.clock = clock
        self.stats = stats
        self.describe = describe
        self.entries: deque[LogEntry] = deque()
        self._next_id = 0
        """Counts entries, also past ACL LOG RESET, so that no two that a client sees have the same id."""

    def add(self, session: Client, reason: str, context: str, object: bytes, user: bytes) -> None:
        denied = self.stats.denied
        denied[reason] = denied.get(reason, 0) + 1
        client = self.describe(session).encode("utf-8", "surrogateescape")
        now, steady = self.clock.now, self.clock.steady
        entry = LogEntry(reason, context, object, user, client, now, now, self._next_id, steady)
        entries = self.entries
        for number in range(min(COMPARED, len(entries))):
            old = entries[number]
            is_same = (old.reason, old.context, old.object, old.user) == (reason, context, object, user)
            if is_same and steady - old.steady_at <= SAME_SECONDS:
                del entries[number]
                entry.count, entry.created_at, entry.id = old.count + 1, old.created_at, old.id
                break
        else:
            self._next_id += 1
        entries.appendleft(entry)
        limit = self.config.table.integer("acllog-max-len")
        while len(entries) > limit:
            entries.pop()
