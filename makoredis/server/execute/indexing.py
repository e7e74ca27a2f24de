"""Indexes for search are made, and kept up, between requests: a little at a time, so that nobody waits for it long.
While there are no requests it takes all the time there is.

What is left when a query comes is done then (`makoredis.commands.search.engine`). Followers do it too, or a new leader
would begin with none.
"""

from time import perf_counter

from makoredis.cluster.node import Node
from makoredis.commands.search.engine import engine_of
from makoredis.data.access import Access
from makoredis.search.catalog import definitions
from makoredis.search.definition import Definition
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.clock import TurnClock

SECONDS_AT_ONCE = 0.003
PAUSE_MS = 6
"""Between two such turns, for requests, if there were any since the last one."""
_DOCUMENTS_BETWEEN_LOOKS = 16


class Indexing:
    """What one node does for the indexes of all its keyspaces."""

    def __init__(self, node: Node, clock: TurnClock, stats: Stats) -> None:
        self.node = node
        self.clock = clock
        self.stats = stats
        self._catalog: dict[bytes, bytes] = {}
        """As it was when `_definitions` were read from it."""
        self._definitions: list[Definition] = []
        self.has_more = False
        self._last_turn = 0
        self._is_alone = False
        """Whether nothing else has happened since the last time."""

    def next_deadline_ms(self) -> int | None:
        """When to go on, Unix milliseconds; None: with the next tick, if there is anything."""
        return self.clock.now_ms + PAUSE_MS * (not self._is_alone) if self.has_more else None

    def run(self) -> None:
        """Goes on for some milliseconds, if there is an index."""
        turn = self.stats.turns
        self._last_turn, self._is_alone = turn, turn == self._last_turn + 1
        catalog, spaces = self.node.definitions().catalog, self.node.spaces()
        if not catalog and all(space.changes is None for space in spaces):
            return
        if catalog != self._catalog:
            self._catalog = dict(catalog)
            self._definitions = list(definitions(catalog))
        until, self.has_more = perf_counter() + SECONDS_AT_ONCE, False
        for space in spaces:
            engine = engine_of(space)
            engine.retain(self._definitions)
            if not self._definitions:
                continue  # to work would be to have changes noted, which nobody would ever take
            access = Access(space, self.node.rng, now_ms=self.clock.now_ms)
            access.is_replica = True
            while engine.work(access, self._definitions, _DOCUMENTS_BETWEEN_LOOKS):
                if perf_counter() > until:
                    self.has_more = True
                    return
