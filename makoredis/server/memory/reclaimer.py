"""Keeps history within its budget, and returns the memory and disk space of what was deleted (docs/adr/0150).

The node compares its resident size and the size of its files with the data that it holds. When either excess has grown
by enough since it was lowest, a *reclaim* runs in the background: a checkpoint, the deletion of what that replaces, a
compaction of the store, and the release of in-memory history and free heap pages.

"Enough" is half of the data, so the cost of a reclaim is proportional to what it frees. It is also what the present
load writes in `HORIZON_SECONDS`: a busy node would fill the space again at once. Such a node's disk may also hold a
long log and a second state, whose ranges are compacted when a full checkpoint has replaced them.

Clients come first. While they keep the node busy, a reclaim neither begins nor goes on to its next stage, until it has
been due for `HORIZON_SECONDS`.

A node that has become idle drops its history of writes at once, if that takes more than `EXCESS_BYTES_MIN`.

While writes are refused for lack of disk space, `EXCESS_BYTES_MIN` is enough. A reclaim needs space before it frees
any, so it then begins only if that space is there, or the ballast provides it.
"""

import errno
from collections import deque
from collections.abc import Callable, Generator, Iterator
from functools import partial
from threading import Thread

from makoredis.cluster.checkpoints.room import work_bytes
from makoredis.cluster.jobs import Steps
from makoredis.cluster.log.budget import SPARE_FACTOR, budget_for
from makoredis.cluster.log.log_owner import Written, nothing
from makoredis.cluster.node import Node
from makoredis.server.memory.eviction import Eviction
from makoredis.server.memory.meter import (
    anonymous_bytes,
    mapped_bytes,
    release_free_pages,
    release_mapped_pages,
    resident_bytes,
)
from makoredis.server.stats.rates import Rates
from makoredis.server.turn.clock import TurnClock
from makoredis.storage.disk import Durability

LOOK_SECONDS = 1.0
EXCESS_BYTES_MIN = 4 << 20
HORIZON_SECONDS = 30
BUSY_COMMANDS = 1000
"""Per second."""
RATE_LOOKS = 3
"""The present load is the highest rate of so many looks."""
SETTLING_LOOKS = 5
"""Up to this many looks without a change, the heap's free pages are released. Jobs go on freeing memory meanwhile."""
MAPPED_BYTES_MAX = 32 << 20
FREE_PAGES_SHARE = 16
"""Above `maxmemory`, free pages are released whenever the process has grown by 1/N of it."""
FLUSHES_MAX = 8
"""Threads that flush the write buffer. Each may have to wait for a compaction of LevelDB's."""


class _Excess:
    """By how much a size exceeds the data, beyond the least that it has since the last reclaim."""

    def __init__(self, least: int | None = None) -> None:
        self._least = least

    def growth(self, size: int, data_bytes: int) -> int:
        excess = size - data_bytes
        self._least = excess if self._least is None else min(self._least, excess)
        return excess - self._least


class Reclaimer:
    """Of one node. Blocking work runs in threads."""

    def __init__(self, node: Node, clock: TurnClock, eviction: Eviction, rates: Rates) -> None:
        self.node = node
        self.clock = clock
        self.eviction = eviction
        self.rates = rates
        self.collect_garbage: Callable[[], None] = nothing
        """Set by whoever owns the process. It is called only under a memory limit."""
        self.collect_young: Callable[[int], None] | None = None
        """Set with `collect_garbage`. It is called at every tick, with the bytes of the data."""
        self._steps: Iterator[None] | None = None
        self._is_requested = False
        self._flushes: list[Thread] = []
        self._release: Thread | None = None
        self._trim: Thread | None = None
        self._compaction: Thread | None = None
        self._trimmed_bytes = 0
        """The least resident size since free pages were released for the limit."""
        self._mapped_least = 0
        """The start has read all tables, so their pages are released at the first tick."""
        self._memory = _Excess()
        self._disk = _Excess(0)
        self._data_bytes = 0
        self._cold_bytes = self._spare_bytes = 0
        self._has_cold = False
        self._rates: deque[float] = deque([0.0], maxlen=RATE_LOOKS)
        """Bytes written to the store per second."""
        self._looked_at = 0.0
        self._written_bytes = 0
        self._version = -1
        self._quiet_looks = 0
        self._yields_until: float | None = None
        """Of the reclaim that is due or under way."""

    @property
    def is_running(self) -> bool:
        return self._steps is not None

    def request(self) -> None:
        """Has a reclaim begin soon, whatever it will free."""
        self._is_requested = True

    def tick(self) -> None:
        """Applies the budget, and begins or continues a reclaim."""
        if self.collect_young is not None:
            self.collect_young(self._data_bytes)
        try:
            self._tick()
        except OSError as error:
            # Measuring opens files. Without a free descriptor, a later tick tries again.
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise

    def _tick(self) -> None:
        node = self.node
        now = node.now()
        self._has_cold = self.eviction.cold.is_on or self._cold_bytes > 0
        is_urgent = self._steps is None and self.eviction.disk.is_tight
        self._is_requested |= is_urgent
        if now >= self._looked_at + LOOK_SECONDS or (is_urgent and not self._is_short() and now > self._looked_at):
            self._look(now)
        limit, spare_bytes = self.eviction.limit, self._spare_bytes
        budget = budget_for(limit, self._data_bytes, len(node.spaces()), spare_bytes, has_cold=self._has_cold)
        node.keepers.set_budget(budget)
        node.keepers.is_reclaiming = self._steps is not None and self._may_use_store()
        if not self._may_use_store():
            return
        if self._steps is None and self._is_short() and node.store.space.has_used_ballast():
            self._stop_checkpoints()
        if self._steps is not None and not self._yields(now):
            try:
                next(self._steps)
            except StopIteration:
                self._steps = self._yields_until = None
                self.eviction.disk.note_reclaim()
        if self._compaction is None or not self._compaction.is_alive():
            self._compact_dead_ranges()
        if self.eviction.limit and not self._is_short():
            self._limit_buffer(budget.buffer_bytes)
            self._limit_free_pages()
        if not self._has_cold:  # else requests read those pages
            self._limit_mapped(min(budget.buffer_bytes, MAPPED_BYTES_MAX))

    def _compact_dead_ranges(self) -> None:
        engine = self.node.store.engine
        due = [each for each in self.node.keepers.checkpointers() if each.cleaner.has_deleted_state]
        if due and self._is_short() and not self._make_room(0):
            return
        ranges = [span for each in due for span in each.take_dead_ranges()]
        if ranges and not engine.damage():  # a compaction that meets damage stops all writes
            self._compaction = _start(*(partial(self.node.store.compact, *span) for span in ranges))

    def _stop_checkpoints(self) -> None:
        """The ballast's space is for deletions. One that is under way might take all of it."""
        for each in self.node.keepers.of.values():
            if each.checkpointer.is_capturing():
                each.room.abandon()

    def _yields(self, now: float) -> bool:
        """Whether clients come first."""
        if self._is_requested or self.eviction.disk.is_tight:
            self._yields_until = now
        elif self._yields_until is None:
            self._yields_until = now + HORIZON_SECONDS
        return now < self._yields_until and self.rates.per_second()[0] > BUSY_COMMANDS

    def _limit_buffer(self, bytes_max: int) -> None:
        """Keeps the store's write buffer small. LevelDB cannot change its size while it is open."""
        engine = self.node.store.engine
        self._flushes = [flush for flush in self._flushes if flush.is_alive()]
        if self.node.settings.write_buffer_bytes <= bytes_max:
            return  # LevelDB flushes by itself, and a second flush would only add a nearly empty table
        if engine.buffered_bytes() > bytes_max and len(self._flushes) < FLUSHES_MAX:
            self._flushes.append(_start(engine.flush, release_free_pages))

    def _limit_free_pages(self) -> None:
        """Above the limit, returns the pages that buffers have left free. Below it they are reused for nothing."""
        memory, limit = self.eviction.memory, self.eviction.limit
        resident = anonymous_bytes() - memory.interpreter_bytes
        self._trimmed_bytes = min(self._trimmed_bytes, resident)
        is_due = resident > max(limit, self._trimmed_bytes + limit // FREE_PAGES_SHARE)
        if is_due and (self._trim is None or not self._trim.is_alive()):
            self._trimmed_bytes, self._trim = resident, _start(release_free_pages)

    def _limit_mapped(self, bytes_max: int) -> None:
        """The same for the mapped pages of its tables, which would otherwise grow to the size of the data on disk."""
        # A long compaction maps the most pages, and holds up the flushes: this must not wait for them.
        if self._release is None or not self._release.is_alive():
            mapped = mapped_bytes()
            self._mapped_least = min(self._mapped_least, mapped)
            if mapped > self._mapped_least + bytes_max:
                self._release = _start(self._release_tables)

    def _release_tables(self) -> None:
        release_mapped_pages(self.node.store.directory.database_path)
        self._mapped_least = mapped_bytes()

    def _may_use_store(self) -> bool:
        node = self.node
        return node.store.is_open and node.full_disk.takes_deletions()

    def _is_short(self) -> bool:
        return self.node.full_disk.refusal is not None

    def _make_room(self, written_bytes: int) -> bool:
        """Whether the store can take so many bytes, and then flush its write buffer and compact one step."""
        store, live_bytes = self.node.store, self._data_bytes + self._cold_bytes
        return store.space.make_room(written_bytes + work_bytes(store, written_bytes, live_bytes))

    def _look(self, now: float) -> None:
        node = self.node
        written, version = node.disk.submitted_bytes, self.eviction.version()
        self._rates.append((written - self._written_bytes) / (now - self._looked_at))
        self._quiet_looks = self._quiet_looks + 1 if version == self._version else 0
        self._looked_at, self._written_bytes, self._version = now, written, version
        node.keepers.expire_history(self.clock.wall_us)
        self.eviction.accounts.release_arguments()
        if not self._may_use_store():
            return
        if self._quiet_looks and not self._is_short() and node.keepers.drop_write_history(EXCESS_BYTES_MIN):
            _start(node.store.engine.flush, release_free_pages)
        if 1 < self._quiet_looks <= SETTLING_LOOKS:
            _start(release_free_pages)  # growing tables and buffers have left a tenth of the heap free
        self._count()
        self._spare_bytes = node.store.space.spare_share()
        if self._steps is not None:
            return
        share = 0 if self._is_short() else (self._data_bytes + self._cold_bytes) // 2
        enough = max(EXCESS_BYTES_MIN, share, HORIZON_SECONDS * max(self._rates))
        is_memory_due = self._memory.growth(self._resident_bytes(), self._data_bytes) > enough
        is_busy = self.rates.per_second()[0] > BUSY_COMMANDS and not (self._is_short() or self._has_cold)
        is_disk_due = self._disk_growth() > enough + (SPARE_FACTOR * self._data_bytes if is_busy else 0)
        if not (is_memory_due or is_disk_due or self._is_requested):
            self._yields_until = None
        elif not self._yields(now) and (not self._is_short() or node.keepers.has_room(is_short=True)):
            is_tight = self.eviction.disk.is_tight
            growth_min = 0 if is_tight or self._is_short() else enough / 2
            self._steps = self._reclaim(growth_min, compacts=is_disk_due or is_tight)
            self._is_requested = False
        elif self._is_short():
            self.eviction.disk.note_reclaim()

    def _disk_growth(self) -> int:
        return self._disk.growth(self.node.store.disk_bytes()[0], self._data_bytes + self._cold_bytes)

    def _count(self) -> None:
        self._data_bytes, self._cold_bytes = self.eviction.unpacked_bytes(), self.eviction.cold.counts()[2]

    def _resident_bytes(self) -> int:
        return resident_bytes() - (mapped_bytes() if self._has_cold else 0)

    def _reclaim(self, growth_min: float, *, compacts: bool) -> Iterator[None]:
        """One step for each tick."""
        node = self.node
        keepers, before = node.keepers, self._data_bytes
        if node.durability is not Durability.MEMORY:  # that one writes only when it is told to
            keepers.request()
        keepers.set_freeing(self._is_short() and not self._has_cold and self._make_room(self._data_bytes))
        while (keepers.is_busy() and not keepers.lacks_room()) or not keepers.is_clean():
            yield
        keepers.set_freeing(False)
        keepers.release_history(self._data_bytes)
        if self.eviction.limit:
            self.collect_garbage()
        shrunk: list[bool] = []
        node.jobs.start("freeing", self._shrink(shrunk))
        while not shrunk:
            yield
        while self._is_short() and not self._make_room(0):
            yield
        engine = node.store.engine
        yield from _run(release_free_pages, engine.flush)
        if compacts:
            compacts = yield from self._compact(growth_min)
        yield from _run(release_free_pages, *([] if self._has_cold else [self._release_tables]))
        # What was deleted meanwhile may not be freed yet: compare with the larger amount, so that it counts as excess.
        self._count()
        data_bytes = max(before, self._data_bytes)
        self._memory = _Excess(self._resident_bytes() - data_bytes)
        if compacts and node.store.engine is engine:  # else it has met a full disk, and is still due
            self._disk = _Excess(node.store.disk_bytes()[0] - data_bytes - self._cold_bytes)

    def _shrink(self, shrunk: list[bool]) -> Steps:
        for space in self.node.spaces():
            for database in space.distinct():
                yield from database.shrink()
        shrunk.append(True)

    def _compact(self, growth_min: float) -> Generator[None, None, bool]:
        """Compacts the store and returns True, unless views have caused most of its growth."""
        node = self.node
        if node.store.engine.has_views():  # they keep the old tables, until the first flush after they are closed
            while node.store.engine.has_views():
                yield
            yield from _run(node.store.engine.flush)
        if growth_min and self._disk_growth() < growth_min:
            return False
        # LevelDB rewrites a table of its last level only if a newer one overlaps it. Every write has the batch number.
        yield from self._write()
        yield from _run(node.store.compact)
        yield from self._write()  # only a write shows that the compaction has failed
        return True

    def _write(self) -> Iterator[None]:
        written: list[bool] = []
        self.node.disk.submit([(b"", None)], Written(lambda: written.append(True)))
        while not written:
            yield


def _start(*calls: Callable[[], None]) -> Thread:
    """Makes the calls in a new thread, in order."""

    def run() -> None:
        for call in calls:
            call()

    thread = Thread(target=run, name="reclaim", daemon=True)
    thread.start()
    return thread


def _run(*calls: Callable[[], None]) -> Iterator[None]:
    """The same, and yields until they have returned."""
    thread = _start(*calls)
    while thread.is_alive():
        yield
