"""Keeps work back while threads read its values from disk, so that other clients do not wait for that.

What waits is a request at its leader, a READONLY request at its node, the `Prepare` of a transaction over several
shards, as if the network had delayed it, and the snapshot before a transaction that a follower has to apply.

Any command can read a value by itself (`Database.get`), so nothing depends on this for being right. Where rows come
from the page cache that is several times cheaper, and it is done until a read is slow.

Writes of other nodes' clients, and the batches of a slot migration, wait here too while this node `holds_writes`.
"""

import os
import select
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from operator import attrgetter
from queue import SimpleQueue
from threading import Thread

from makoredis.base.ids import ShardId
from makoredis.base.uptime import monotonic
from makoredis.cluster.node import Node
from makoredis.cluster.stored.cold_rows import SHORT_BYTES_MAX, ColdRows
from makoredis.commands.table import COMPARISONS
from makoredis.data.effects import REPLACES_VALUE, Effect, MoveValue, SetDeadline
from makoredis.data.keyspace import Cold, Database, Keyspace
from makoredis.data.markers import Marked
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import Value
from makoredis.server.execute.held import Held, resume
from makoredis.server.execute.leader import Batch
from makoredis.server.execute.operations import Fetch, RunPart, decode_operation
from makoredis.server.execute.wire import requests_in
from makoredis.server.lookup.keys import Name, names_of
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.net.reactor import Reactor
from makoredis.server.request.pause import adds_data
from makoredis.server.request.router import Router
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.txn.messages import Prepare
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.slot_migration import HANDOVER

THREADS = 8
REQUEST_BYTES_MAX = 8 << 20
"""No more is read ahead for one request: it may stop between two commands."""
FOLLOWER_READS_MAX = 256
"""While so many values are being read, a follower looks no further ahead."""
SLOW_SECONDS_MIN = 0.002
SLOW_SHARE = 500
SLOW_PERIOD_SECONDS_MAX = 60.0
"""When the loop has waited so long for reads within a tick, threads read for `SLOW_SHARE` times as long, up to this."""

_WITHOUT_VALUE = frozenset((
    "DEL", "UNLINK", "EXISTS", "TYPE", "TOUCH", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "WATCH", "MSET", "SETEX",
    "PSETEX", "SETNX", "MSETNX", "OBJECT|IDLETIME", "OBJECT|FREQ", "OBJECT|REFCOUNT", "EXPIRE", "PEXPIRE", "EXPIREAT",
    "PEXPIREAT", "PERSIST", "RESTORE", "MSETEX", "MAKO.LOAD",
))  # fmt: skip
_DESTINATION_AT = {"RENAME": 2, "RENAMENX": 2, "COPY": 2, "BITOP": 2} | dict.fromkeys((
    "SUNIONSTORE", "SINTERSTORE", "SDIFFSTORE", "ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE", "ZRANGESTORE",
    "GEOSEARCHSTORE",
), 1)  # fmt: skip
"""The word that names a key which is only overwritten."""
_LARGEST = attrgetter("cold_size_max")
_SET_READS = COMPARISONS | {b"GET"}
_NEEDS_NO_VALUE = frozenset((*REPLACES_VALUE, SetDeadline))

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


Place = tuple[Database, bytes]


class _Wait:
    """For some values."""

    def __init__(self, then: Callable[[], None]) -> None:
        self.then = then
        self.lacking = 0


class Prefetch:
    """Of one node."""

    def __init__(self, node: Node, conditions: Conditions, router: Router, reactor: Reactor) -> None:
        self._node = node
        self._conditions = conditions
        self._router = router
        self._leader = router.leader
        self._threads = ReadThreads(reactor)
        self.is_eager = False
        """Whether threads read every value that a request names, for tests."""
        self._slow_until = 0.0
        self._reading: dict[tuple[ColdRows, bytes], list[_Wait]] = {}
        self._over: list[_Wait] = []
        """For `release`."""
        self._ready: list[Held] = []
        self._followed: dict[int, int] = {}
        """By shard, up to which entry a follower has looked ahead."""
        self._unapplied: list[int] = []
        """The timestamps of a follower's transactions whose values are being read."""
        self.writers: list[Held] = []
        self._batches: dict[int, Prepare] = {}
        """By shard, the latest of a slot migration. Its coordinator repeats one that is replaced."""
        self._is_releasing = False

    def configure(self, *, is_used: bool, is_eager: bool) -> None:
        self.is_eager = is_eager
        self._leader.hold = self._hold if is_used else None
        self._router.hold = self._hold_read if is_used else None
        self._node.shards.hold = self._hold_prepare if is_used else None
        self._node.shards.snapshot.hold = self._hold_snapshot if is_used else None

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
        space, holds_writes = replica.participant.space, self._conditions.holds_writes
        if not holds_writes and not self._needs_threads(space):
            return batch
        databases, rest = space.databases, list[Request]()
        for request in batch.requests:
            if holds_writes and batch.node != self._node.shards.node and any(map(adds_data, request.routes)):
                self.writers.append(Held(batch, request, replica.term))
            elif not _has_cold(space, request.names()) or not self._read_ahead(
                ((databases[number], key) for number, key in _names_read(request)),
                partial(self._ready.append, Held(batch, request, replica.term)),
            ):
                rest.append(request)
        return batch.of(rest)

    def _hold_read(self, session: Session) -> bool:
        """Returns whether a READONLY session's request has to wait."""
        request = session.request
        shards = self._node.shards
        spaces = {shard: each.space for shard, each in shards.snapshot.local.items() if self._needs_threads(each.space)}
        found = ((spaces.get(shards.slots.shard_of(key)), number, key) for number, key in _names_read(request))
        places = ((space.databases[number], key) for space, number, key in found if space is not None)
        return bool(spaces) and self._read_ahead(places, partial(self._router.resume, session, request.sequence))

    def _hold_prepare(self, participant: Participant, message: Prepare) -> bool:
        """Returns whether it has to wait."""
        part, space = message.part, participant.space
        if self._is_releasing or message.id in participant.prepared:
            return False
        if self._conditions.holds_writes and part.operation.startswith(HANDOVER) and len(part.locks) > 1:
            self._batches[participant.shard] = message
            return True
        if not self._needs_threads(space):
            return False
        names = part.names or [(each.db, each.key) for each in part.locks if each.key is not None]
        if not _has_cold(space, [name for name in names if name[0] != SLOT_TABLE_DB]):
            return False
        operation, read = decode_operation(part.operation), list[Name]()
        if type(operation) is Fetch:
            read = operation.keys
        elif type(operation) is RunPart:
            read = list(_names_read(requests_in(self._router.scripting, operation.batch)[0]))
        places = ((space.databases[number], key) for number, key in read)
        return self._read_ahead(places, partial(self._node.shards.deliver, ShardId(participant.shard), message))

    def _hold_snapshot(self, ts: int) -> int:
        """Returns how far the snapshot may go on the way to a timestamp."""
        for shard, local in self._node.shards.snapshot.local.items():
            if not isinstance(local, Replica) or not local.undecided or not self._needs_threads(local.space):
                continue
            seen, waiting = self._followed.get(shard, 0), local.undecided
            for each in waiting[bisect_right(waiting, seen, key=attrgetter("index")) :]:
                if each.index > seen and len(self._reading) >= FOLLOWER_READS_MAX:
                    break
                self._followed[shard] = seen = each.index
                record = each.record
                if self._read_ahead(_changed(local.space, record.effects), partial(self._let_apply, record.ts)):
                    self._unapplied.append(record.ts)
        return min(ts, min(self._unapplied) - 1) if self._unapplied else ts

    def _let_apply(self, ts: int) -> None:
        self._unapplied.remove(ts)
        self._node.shards.stir()

    def _bytes_min(self) -> int:
        """Of a value that is worth a thread."""
        reads, now = self._node.keepers.cold_reads, self._node.shards.turn_began
        if reads.slow_seconds >= SLOW_SECONDS_MIN:
            self._slow_until = now + min(SLOW_PERIOD_SECONDS_MAX, SLOW_SHARE * reads.slow_seconds)
            reads.slow_seconds = 0.0
        return 0 if self.is_eager or now < self._slow_until else SHORT_BYTES_MAX

    def _needs_threads(self, space: Keyspace) -> bool:
        bytes_min, used = self._bytes_min(), space.used()
        if max(map(_LARGEST, used), default=0) < bytes_min:  # the usual case, and each batch asks
            return False
        return any(each.cold_count and each.cold_size_max >= bytes_min for each in used)

    def _read_ahead(self, places: Iterable[Place], then: Callable[[], None]) -> bool:
        """Returns whether threads read any of these values. If so, `then` is called when they are done."""
        wait, size, bytes_min = _Wait(then), 0, self._bytes_min()
        for database, key in places:
            marker, rows = database.stored(key), database.cold
            if type(marker) is not Cold or marker.size < bytes_min or not isinstance(rows, ColdRows):
                continue
            if key not in rows.reading:
                rows.reading[key] = None
                self._threads.submit(partial(self._read, database, rows, key, marker))
            self._reading.setdefault((rows, key), []).append(wait)
            wait.lacking += 1
            size += marker.size
            if size > REQUEST_BYTES_MAX:
                break
        return wait.lacking > 0

    def _read(self, database: Database, rows: ColdRows, key: bytes, marker: Cold) -> Callable[[], None]:
        """In a thread. If it fails, the command reads the row itself and reports that."""
        started = monotonic()
        value: Value | None = None
        with suppress(Exception):
            found = rows.read(key, marker, is_in_thread=True)
            value = None if isinstance(found, Marked) else found
        return partial(self._take, database, rows, key, value, monotonic() - started)

    def _take(self, database: Database, rows: ColdRows, key: bytes, value: Value | None, seconds: float) -> None:
        del rows.reading[key]
        if value is not None and database.cold is rows and type(database.stored(key)) is Cold:
            database.put(key, value)
            rows.note_loaded(key, value, seconds)
        for wait in self._reading.pop((rows, key)):
            wait.lacking -= 1
            if not wait.lacking:
                self._over.append(wait)

    def release(self) -> None:
        """Goes on with what waits no longer."""
        if not self._over and not self.writers and not self._batches:
            return
        over, self._over, self._is_releasing = self._over, [], True
        try:
            for wait in over:
                wait.then()
            self._run_ready()
            while self._batches and not self._conditions.holds_writes:
                shard, message = self._batches.popitem()
                self._node.shards.deliver(ShardId(shard), message)
        finally:
            self._is_releasing = False

    def _run_ready(self) -> None:
        ready = self._ready.copy()
        self._ready.clear()
        if self.writers and not self._conditions.holds_writes:
            ready, self.writers = ready + self.writers, []
        resume(self._leader, ready)


def _has_cold(space: Keyspace, names: list[Name]) -> bool:
    databases = space.databases
    return any(type(databases[number].stored(key)) is Cold for number, key in names)


def _changed(space: Keyspace, effects: list[Effect]) -> Iterator[Place]:
    """The keys whose values these effects need."""
    for effect in effects:
        if isinstance(effect, MoveValue):
            if effect.source_db != SLOT_TABLE_DB:  # a staged value is never cold
                yield space.by_id[effect.source_db], effect.source
        elif effect.key is not None and effect.db != SLOT_TABLE_DB and type(effect) not in _NEEDS_NO_VALUE:
            yield space.by_id[effect.db], effect.key


def _names_read(request: Request) -> Iterator[Name]:
    """The keys whose values its commands need."""
    for at, (route, argv) in enumerate(zip(request.routes, request.commands)):
        is_plain_set = route.name == "SET" and not any(word.upper() in _SET_READS for word in argv[3:])
        if not (is_plain_set or route.name in _WITHOUT_VALUE or route.kind in (MULTI, EXEC)):
            place = _DESTINATION_AT.get(route.name, len(argv))
            skipped = argv[place] if place < len(argv) and argv.count(argv[place]) == 1 else None
            yield from (name for name in names_of(route, argv, request.context_at(at)[0]) if name[1] != skipped)
