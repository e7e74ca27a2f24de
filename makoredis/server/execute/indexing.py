"""The job that builds search indexes and keeps them current between requests.

What is left when a query comes is done then (`makoredis.commands.search.engine`). Followers do it too, or a new leader
would begin with none.
"""

from makoredis.cluster.jobs import repeat
from makoredis.cluster.node import Node
from makoredis.commands.search.engine import engine_of
from makoredis.data.access import Access
from makoredis.search.catalog import definitions
from makoredis.search.definition import Definition
from makoredis.server.turn.clock import TurnClock

_DOCUMENTS_PER_STEP = 4


class Indexing:
    """What one node does for the indexes of all its keyspaces."""

    def __init__(self, node: Node, clock: TurnClock) -> None:
        self.node = node
        self.clock = clock
        self._catalog: dict[bytes, bytes] = {}
        """As it was when `_definitions` were read from it."""
        self._definitions: list[Definition] = []
        node.jobs.start("indexing", repeat(self.run))

    def run(self) -> bool:
        """Indexes documents until the slice is over. Returns whether more are waiting."""
        catalog, spaces = self.node.definitions().catalog, self.node.spaces()
        if not catalog and all(space.changes is None for space in spaces):
            return False
        if catalog != self._catalog:
            self._catalog = dict(catalog)
            self._definitions = list(definitions(catalog))
        for space in spaces:
            engine = engine_of(space)
            engine.retain(self._definitions)
            if not self._definitions:
                continue  # to work would be to have changes noted, which nobody would ever take
            access = Access(space, self.node.rng, now_ms=self.clock.now_ms)
            access.is_replica = True
            while engine.work(access, self._definitions, _DOCUMENTS_PER_STEP):
                if self.node.jobs.slice.is_over():
                    return True
        return False
