"""The job that builds search indexes and keeps them current between requests.

A query reads the few documents that are left, or else waits for this job (`makoredis.commands.search.engine`).
Followers run it too, or a new leader would begin with no index.

Indexing a document takes several times as long as writing it, so no share of the time keeps up with a bulk load. A
leader therefore holds the requests that write documents while its indexes have no room. Other requests go on.
"""

from collections import deque
from typing import Final

from makoredis.base.ids import ShardId
from makoredis.cluster.jobs import repeat
from makoredis.cluster.node import Node
from makoredis.commands.search.engine import SearchEngine, engine_of
from makoredis.data.access import Access
from makoredis.search.catalog import is_index_entry
from makoredis.search.definition import Definition, decode_definition
from makoredis.server.execute.held import Held, resume
from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.sessions.request import Request
from makoredis.server.turn.clock import TurnClock

_DOCUMENTS_PER_STEP = 4
_WRITERS_OF_DOCUMENTS: Final = frozenset(("hash", "json", "search", "scripting"))
"""Groups of commands."""


class Indexing:
    """What one node does for the indexes of all its keyspaces."""

    def __init__(self, node: Node, clock: TurnClock, leader: Leader) -> None:
        self.node = node
        self.clock = clock
        self.leader = leader
        self._catalog: dict[bytes, bytes] = {}
        """As it was when `_definitions` were read from it."""
        self._definitions: list[Definition] = []
        self._decoded: dict[bytes, Definition] = {}
        self._held: dict[int, deque[Held]] = {}
        """By shard, the writers that wait for room; no queue is empty."""
        self._run_count = 0
        self._is_releasing = False
        self._is_urgent = False
        """Whether a query or a writer waits, or an index that was complete has fallen behind."""
        self._job = node.jobs.start("indexing", repeat(self.run), lambda: 1 if self._is_urgent else 0)

    def run(self) -> bool:
        """Indexes documents until the slice is over. Returns whether more are waiting."""
        catalog, spaces = self.node.definitions().catalog, self.node.spaces()
        if not catalog and not self._held and all(space.changes is None for space in spaces):
            return False
        if catalog != self._catalog:
            self._take(catalog)
        self.leader.throttle = self._hold if self._definitions else None
        engines = deque(map(engine_of, spaces))
        self._run_count += 1
        engines.rotate(self._run_count)  # shards take turns
        has_more = any(map(self._work, sorted(engines, key=SearchEngine.is_urgent, reverse=True)))
        self._is_urgent = bool(self._held) or any(map(SearchEngine.is_urgent, engines))
        return self._release() or has_more

    def _take(self, catalog: dict[bytes, bytes]) -> None:
        """Decodes the definitions that have changed. The engines compare their indexes only with a new list."""
        known, self._catalog = self._decoded, dict(catalog)
        contents = [content for entry, content in catalog.items() if is_index_entry(entry)]
        if contents != list(known):
            self._decoded = {each: known.get(each) or decode_definition(each) for each in contents}
            self._definitions = list(self._decoded.values())

    def _work(self, engine: SearchEngine) -> bool:
        """Returns whether the slice is over before a keyspace's indexes are current."""
        engine.retain(self._definitions)
        if not self._definitions:
            return False  # to work would be to have changes noted, which nobody would ever take
        access = Access(engine.space, self.node.rng, now_ms=self.clock.now_ms)
        access.is_replica = True
        while engine.work(access, self._definitions, _DOCUMENTS_PER_STEP):
            if self.node.jobs.slice.is_over():
                return True
        return False

    def _engine_of(self, shard: int) -> SearchEngine | None:
        """Returns the engine of a shard that is led here."""
        replica = self.node.shards.replicas.get(ShardId(shard))
        return None if replica is None or replica.participant is None else engine_of(replica.participant.space)

    def _hold(self, batch: Batch) -> Batch:
        """Returns the requests that can run now."""
        engine = self._engine_of(batch.shard)
        if engine is None or self._is_releasing or batch.now_ms:
            return batch
        rest: list[Request] = []
        for request in batch.requests:
            count = _document_count(engine, request) if request.is_write else 0
            if count and (engine.room <= 0 or batch.shard in self._held):
                term = self.node.shards.replicas[batch.shard].term
                self._held.setdefault(batch.shard, deque()).append(Held(batch, request, term))
            else:
                engine.room -= count
                rest.append(request)
        if engine.room <= 0:
            self._job.wake()
        return batch.of(rest)

    def _release(self) -> bool:
        """Runs the held writers for which there is room. Returns whether there were any."""
        ready: list[Held] = []
        for shard, queue in list(self._held.items()):
            engine = self._engine_of(shard) if self._definitions else None
            while queue and (engine is None or engine.room > 0):
                ready.append(queue.popleft())
                if engine is not None:
                    engine.room -= _document_count(engine, ready[-1].request)
            if not queue:
                del self._held[shard]
        self._is_releasing = True
        try:
            resume(self.leader, ready)
        finally:
            self._is_releasing = False
        return bool(ready)


def _document_count(engine: SearchEngine, request: Request) -> int:
    """Returns about how many documents the indexes have to read after a request."""
    count = 0
    for at, route in enumerate(request.routes):
        if route.may_change and route.row.group in _WRITERS_OF_DOCUMENTS and not request.context_at(at)[0]:
            count += sum([len(engine.covering(key)) for key in route.keys(request.commands[at])])
    return count
