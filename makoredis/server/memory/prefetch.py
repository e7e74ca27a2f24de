"""Keeps a request at its leader while threads read its values from disk, so that other clients do not wait for that.

Any command can read a value by itself (`Database.get`), so nothing depends on this for being right. Where rows come
from the page cache that is several times cheaper, and it is done until a read is slow.

Writes of other nodes' clients wait here too while this node `holds_writes`.
"""

import os
import select
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from threading import Thread
from time import perf_counter

from makoredis.cluster.node import Node
from makoredis.cluster.state.cold_rows import SHORT_BYTES_MAX, ColdRows
from makoredis.commands.table import COMPARISONS
from makoredis.data.keyspace import Cold, Database, Keyspace
from makoredis.data.values import Value
from makoredis.server.execute.leader import Batch, Leader
from makoredis.server.lookup.keys import Name, names_of
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.net.reactor import Reactor
from makoredis.server.request.pause import adds_data
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session, State
from makoredis.server.state.conditions import Conditions

THREADS = 8
REQUEST_BYTES_MAX = 8 << 20
"""No more is read ahead for one request: it may stop between two commands."""
SLOW_SECONDS_MIN = 0.002
SLOW_SHARE = 500
SLOW_PERIOD_SECONDS_MAX = 60.0
"""When the loop has waited so long for reads within a tick, threads read for `SLOW_SHARE` times as long, up to this."""

_WITHOUT_VALUE = frozenset((
    "DEL", "UNLINK", "EXISTS", "TYPE", "TOUCH", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "WATCH", "MSET", "SETEX",
    "PSETEX", "SETNX", "MSETNX", "OBJECT|IDLETIME", "OBJECT|FREQ",
))  # fmt: skip
_SET_READS = COMPARISONS | {b"GET"}

Job = Callable[[], Callable[[], None]]
"""Runs in a thread, and returns what the loop has to call."""


class ReadThreads:
    """They start with the first job."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._done: deque[Callable[[], None]] = deque()
        self._threads: list[Thread] = []
        self._wakeup_fd = -1

    def submit(self, job: Job) -> None:
        if not self._threads:
            self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            self._reactor.watch(self._wakeup_fd, select.EPOLLIN, self._on_wakeup)
            self._threads = [Thread(target=self._run, name="cold read", daemon=True) for _ in range(THREADS)]
            for thread in self._threads:
                thread.start()
        self._jobs.put(job)

    def close(self) -> None:
        for _ in self._threads:
            self._jobs.put(None)
        for thread in self._threads:
            thread.join()
        if self._threads:
            self._reactor.unwatch(self._wakeup_fd)
            os.close(self._wakeup_fd)

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            self._done.append(job())
            os.eventfd_write(self._wakeup_fd, 1)

    def _on_wakeup(self, event: int) -> None:
        os.eventfd_read(self._wakeup_fd)
        for _ in range(len(self._done)):
            self._done.popleft()()


class _Held:
    """One attempt of a request."""

    def __init__(self, batch: Batch, request: Request, term: int) -> None:
        self.batch = batch
        self.request = request
        self.term = term
        self.attempt = (request.sequence, request.attempt)
        self.lacking = 0
        """Values that are being read."""

    def is_wanted(self) -> bool:
        """A session of this node is its own request, and may have gone on to another attempt. The leader recognises a
        late copy from another node, as one that the network has delayed."""
        request = self.request
        if not isinstance(request, Session):
            return True
        return request.state is State.SENT and (request.sequence, request.attempt) == self.attempt


class Prefetch:
    """For the shards that this node leads."""

    def __init__(self, node: Node, conditions: Conditions, leader: Leader, reactor: Reactor) -> None:
        self._node = node
        self._conditions = conditions
        self._leader = leader
        self._threads = ReadThreads(reactor)
        self.is_eager = False
        """Whether threads read every value that a request names, for tests."""
        self._slow_until = 0.0
        self._reading: dict[tuple[ColdRows, bytes], list[_Held]] = {}
        self.ready: list[_Held] = []
        """For `release`."""
        self.writers: list[_Held] = []
        self._is_releasing = False

    def configure(self, *, is_used: bool, is_eager: bool) -> None:
        self.is_eager = is_eager
        self._leader.hold = self._hold if is_used else None

    def reading_count(self) -> int:
        return len(self._reading)

    def tick(self) -> None:
        self._node.keepers.cold_reads.slow_seconds = 0.0

    def close(self) -> None:
        self._threads.close()

    def _hold(self, batch: Batch) -> Batch:
        """Returns the requests that can run now."""
        replica = self._node.shards.replicas.get(batch.shard)
        if self._is_releasing or replica is None or replica.participant is None:
            return batch
        bytes_min = 0 if self.is_eager or self._is_disk_slow() else SHORT_BYTES_MAX
        space, holds_writes = replica.participant.space, self._conditions.holds_writes
        if not holds_writes and not any(each.cold_count and each.cold_size_max >= bytes_min for each in space.by_id):
            return batch
        rest: list[Request] = []
        for request in batch.requests:
            if holds_writes and batch.node != self._node.shards.node and any(map(adds_data, request.routes)):
                self.writers.append(_Held(batch, request, replica.term))
            elif not self._read_ahead(space, bytes_min, batch, request, replica.term):
                rest.append(request)
        return batch.of(rest)

    def _is_disk_slow(self) -> bool:
        reads, now = self._node.keepers.cold_reads, self._node.shards.turn_began
        if reads.slow_seconds >= SLOW_SECONDS_MIN:
            self._slow_until = now + min(SLOW_PERIOD_SECONDS_MAX, SLOW_SHARE * reads.slow_seconds)
            reads.slow_seconds = 0.0
        return now < self._slow_until

    def _read_ahead(self, space: Keyspace, bytes_min: int, batch: Batch, request: Request, term: int) -> bool:
        """Returns whether the request has to wait."""
        databases = space.databases
        for number, key in request.names():
            if type(databases[number].stored(key)) is Cold:
                break
        else:
            return False
        held, size = _Held(batch, request, term), 0
        for number, key in _names_read(request):
            database = databases[number]
            marker, rows = database.stored(key), database.cold
            if not isinstance(marker, Cold) or marker.size < bytes_min or not isinstance(rows, ColdRows):
                continue
            if key not in rows.reading:
                rows.reading.add(key)
                self._threads.submit(partial(self._read, database, rows, key, marker))
            self._reading.setdefault((rows, key), []).append(held)
            held.lacking += 1
            size += marker.size
            if size > REQUEST_BYTES_MAX:
                break
        return held.lacking > 0

    def _read(self, database: Database, rows: ColdRows, key: bytes, marker: Cold) -> Callable[[], None]:
        """In a thread. If it fails, the command reads the row itself and reports that."""
        started = perf_counter()
        value: Value | None = None
        with suppress(Exception):
            value = rows.read(key, marker, is_in_thread=True)
        return partial(self._take, database, rows, key, value, perf_counter() - started)

    def _take(self, database: Database, rows: ColdRows, key: bytes, value: Value | None, seconds: float) -> None:
        rows.reading.remove(key)
        if value is not None and database.cold is rows and isinstance(database.stored(key), Cold):
            database.put(key, value)
            rows.note_loaded(key, value, seconds)
        for held in self._reading.pop((rows, key)):
            held.lacking -= 1
            if not held.lacking:
                self.ready.append(held)

    def release(self) -> None:
        """Runs the requests that wait no longer; those of one batch together."""
        if not self.ready and not self.writers:
            return
        ready, self.ready = self.ready, []
        if self.writers and not self._conditions.holds_writes:
            ready, self.writers = ready + self.writers, []
        by_batch: dict[Batch, list[_Held]] = {}
        for held in ready:
            by_batch.setdefault(held.batch, []).append(held)
        for origin, members in by_batch.items():
            requests = [held.request for held in members if held.is_wanted()]
            batch = Batch(self._leader, origin.node, origin.incarnation, origin.shard, requests)
            batch.ts, batch.now_ms = origin.ts, origin.now_ms
            replica = self._node.shards.replicas.get(origin.shard)
            if replica is None or replica.term != members[0].term:
                for request in requests:
                    self._node.shards.turn_away(batch.ticket(request))
            elif requests:
                self._is_releasing = True
                try:
                    self._leader.run(batch)
                finally:
                    self._is_releasing = False


def _names_read(request: Request) -> Iterator[Name]:
    """The keys whose values its commands need."""
    for at, (route, argv) in enumerate(zip(request.routes, request.commands)):
        is_plain_set = route.name == "SET" and not any(word.upper() in _SET_READS for word in argv[3:])
        if not (is_plain_set or route.name in _WITHOUT_VALUE or route.kind in (MULTI, EXEC)):
            yield from names_of(route, argv, request.context_at(at)[0])
