"""`cold-values`: near `maxmemory`, values that a checkpoint holds are dropped from memory (docs/adr/0137).

Values that were read back and not used again go first, as in 2Q: they need no search, and a scan leaves hot keys alone.
Then a sweep goes round the keys, and drops the least recently used quarter of what it may drop. Changed values wait
for a checkpoint, and above the limit writers wait for that too. `policy` says how much to drop.

Checkpoints page out the large lists and streams that have changed, and the sweep those that have not. Large values of
other types stay while they are in use and fit. The one used last stays even if it does not fit: reading it back for
every command would take as much memory.
"""

from collections import deque
from collections.abc import Iterator
from itertools import groupby
from math import inf
from operator import itemgetter

from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT
from makoredis.base.uptime import monotonic
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.node import Node
from makoredis.cluster.stored.cold_rows import ColdRows
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.cold import marker_for
from makoredis.data.keyspace import Cold, Content, Database
from makoredis.data.paging import Paged
from makoredis.data.sizes import KEY_BYTES, can_be_cold, is_droppable, memory_bytes
from makoredis.data.tally import RESIDENT_BYTES_MIN
from makoredis.data.values import Value
from makoredis.server.memory.policy import LITTLE_SHARE, Counts, value_bytes_max
from makoredis.server.state.conditions import OUT_OF_MEMORY, Conditions

GROUP_KEYS = 128
"""So many keys are compared by their last use."""
SWEEP_SECONDS = 0.001
"""Of one turn; ten times as much above the limit."""
STUCK_SECONDS = 3.0
"""Writers do not wait for checkpoints that have stood still so long: they get the errors that say why."""
PROBATION_SHARE = 4
"""Values that were read back get one part in so many of `maxmemory` to be used again."""
SAME_USE_MS = 5
IN_USE_MS = 10_000

KEYS_FILL_MEMORY = ClientError(
    f"{OUT_OF_MEMORY.text} Keys, and values that cannot stay on disk, fill it; raise maxmemory or delete keys."
)

Place = tuple[Database, bytes]


class ColdValues:
    """Of one node.

    Attributes:
        dropped_count: values, since the start.
    """

    def __init__(self, node: Node, conditions: Conditions) -> None:
        self._node = node
        self._conditions = conditions
        self.is_on = False
        self.is_eager = False
        """Whether every value is dropped as soon as it may be, for tests."""
        self.has_more = False
        """Whether the next turn should follow at once."""
        self.dropped_count = 0
        self._limit = 0
        self._sweep: Iterator[int] | None = None
        self._found_bytes = 0
        """What the sweep under way could have dropped."""
        self._began = (0, 0, 0)
        """The checkpoints, the reads and the spared values when it began."""
        self._swept: tuple[int, int, int] | None = None
        """The counts at a sweep that found little. Until one of them changes, the next sweep would too."""
        self._vain_sweeps = 0
        """Those that have found little since memory was last freed, or a checkpoint written."""
        self._moved_at = 0.0
        self._large_bytes_min = inf
        self._large: dict[Place, ShardCheckpointer] = {}
        """The large values in use that sweeps have met."""
        self._spared: set[Place] = set()
        self._probation: deque[tuple[int, int, list[tuple[ColdRows, bytes, int]]]] = deque()
        """By turn: its time, and the bytes and keys that were read back."""
        self._probation_bytes = 0

    def configure(self, mode: str, limit: int) -> None:
        self.is_on, self.is_eager, self._limit = mode != "no", mode == "always", limit
        reads = self._node.keepers.cold_reads
        reads.is_eager, reads.value_bytes_max = self.is_eager, value_bytes_max(limit) if self.is_on and limit else inf
        self._large_bytes_min = max(limit // 8, 1 << 20) if limit and not self.is_eager else inf
        self._large, self._spared = {}, set()
        self._conditions.out_of_memory_error = KEYS_FILL_MEMORY if self.is_on else OUT_OF_MEMORY
        self._relax()

    def counts(self) -> tuple[int, int, int]:
        """Values in memory, values on disk only or in pages, and about the bytes of these."""
        total = cold = size = 0
        for space in self._node.spaces():
            for database in space.used():
                total, cold, size = total + database.size, cold + database.cold_count, size + database.cold_bytes
        for each in self._node.keepers.checkpointers():
            if each.pages.has_pages():
                cold, size = cold + each.pages.value_count, size + each.pages.stored_bytes
        cold = min(total, cold)
        return total - cold, cold, size

    def counts_with(self, keys: int, values: int, *, has_disk_limit: bool) -> Counts:
        """Completes the accounts of the data for the policy."""
        buffers = self._node.memory_beside_data()
        spared = self._spare(self._limit - keys - buffers)
        return Counts(keys, values, spared, buffers, self.counts()[2] if has_disk_limit else 0)

    def _spare(self, room: int) -> int:
        """Chooses the large values that stay, the most recently used first. Returns their memory."""
        found, since_ms = list[tuple[int, int, Place]](), self._in_use_since_ms()
        for place, checkpointer in list(self._large.items()):
            size = _droppable_bytes(place[0].stored(place[1])) if self._node.keepers.has(checkpointer) else 0
            if size >= self._large_bytes_min and (used_ms := _used_ms(checkpointer, *place)) > since_ms:
                found.append((used_ms, size, place))
            else:
                del self._large[place]
        self._spared, total = set(), 0
        for _, size, place in sorted(found, key=itemgetter(0), reverse=True):
            if not total or total + size <= room:
                self._spared.add(place)
                total += size
        return total

    def _in_use_since_ms(self) -> int:
        return self._node.shards.roster.wall_us // 1000 - IN_USE_MS

    def drop_all(self) -> None:
        """Before each turn while `is_eager`."""
        for checkpointer in self._checkpointers():
            if checkpointer.has_changes() and not checkpointer.is_running:
                checkpointer.request()
        self._node.keepers.hurry()
        self._drop(inf, 10 * SWEEP_SECONDS, inf)

    def relieve(self, wanted_bytes: int, *, holds_writes: bool) -> None:
        """Carries out the policy's decision before a turn."""
        self._note_loaded(self._limit)
        if not wanted_bytes:
            self._relax()
            return
        freed = self._drop_read_once(wanted_bytes, self._limit // PROBATION_SHARE)
        seconds = SWEEP_SECONDS * (10 if holds_writes else 1)
        freed += self._drop(wanted_bytes - freed, seconds, max(1, self._limit // LITTLE_SHARE))
        self.has_more = freed < wanted_bytes and self._sweep is not None
        checkpointers, now = self._checkpointers(), self._node.now()
        for each in checkpointers if freed < wanted_bytes and self._sweep is None else ():
            if each.has_changes() and not each.is_running:
                each.request()
        is_short = self._node.keepers.is_short_of_memory = holds_writes and freed < wanted_bytes
        if freed or any(each.has_more for each in checkpointers) or not is_short:
            self._moved_at, self._vain_sweeps = now, 0
        elif self.has_more and self._vain_sweeps < 2:  # one before a checkpoint and one behind it
            self._moved_at = now
        self._hold_writes(is_short and now < self._moved_at + STUCK_SECONDS)

    def _relax(self) -> None:
        self.has_more = self._node.keepers.is_short_of_memory = False
        self._moved_at, self._vain_sweeps = self._node.now(), 0
        self._hold_writes(False)

    def _hold_writes(self, is_held: bool) -> None:
        self._conditions.hold_writes("memory", is_held and self._node.full_disk.refusal is None)

    def _checkpointers(self) -> list[ShardCheckpointer]:
        """Of the shards whose values can be dropped."""
        found = self._node.keepers.checkpointers()
        return [each for each in found if each.replica.shard != METADATA and not each.replica.is_volatile]

    # -- values that were read back

    def _note_loaded(self, limit: int) -> None:
        loaded = self._node.keepers.cold_reads.loaded
        if loaded:
            size = sum([each[2] for each in loaded]) + 4 * KEY_BYTES * len(loaded)
            self._probation.append((self._node.shards.roster.wall_us // 1000, size, list(loaded)))
            self._probation_bytes += size
            loaded.clear()
            while self._probation_bytes > 2 * limit // PROBATION_SHARE:
                self._probation_bytes -= self._probation.popleft()[1]

    def _drop_read_once(self, wanted_bytes: int, kept_bytes: int) -> int:
        freed, until = 0, monotonic() + 10 * SWEEP_SECONDS
        if self._probation_bytes <= kept_bytes:
            return 0
        places = {id(d.cold): (each, d) for each in self._checkpointers() for d in each.state().space.used()}
        while freed < wanted_bytes and self._probation_bytes > kept_bytes and monotonic() < until:
            loaded_ms, loaded_bytes, loaded = self._probation.popleft()
            self._probation_bytes -= loaded_bytes
            for rows, entries in groupby(loaded, itemgetter(0)):
                if id(rows) in places:
                    checkpointer, database = places[id(rows)]
                    names = {key: None for _, key, size in entries if size < self._large_bytes_min}
                    keys = checkpointer.droppable(database, list(names))
                    freed += self._drop_oldest(checkpointer, database, keys, loaded_ms + SAME_USE_MS)
        return freed

    # -- the sweep

    def _drop(self, wanted_bytes: float, seconds: float, little_bytes: float) -> int:
        """Goes on with the sweep, and begins another if that may find something."""
        keepers, until, freed = self._node.keepers, monotonic() + seconds, 0
        while freed < wanted_bytes and monotonic() < until:
            if self._sweep is None:
                events = (keepers.count(), keepers.cold_reads.count, len(self._spared))
                if events == self._swept:
                    break
                self._sweep, self._found_bytes, self._began = self._steps(), 0, events
            size = next(self._sweep, None)
            if size is not None:
                freed += size
                continue
            self._sweep = None
            if self._found_bytes < little_bytes:
                self._swept = self._began
                self._vain_sweeps += 1
                break
        return freed

    def _steps(self) -> Iterator[int]:
        """One sweep over all shards. Yields the bytes that each step has freed."""
        for checkpointer, space in [(each, each.state().space) for each in self._checkpointers()]:
            for database in space.used():
                for keys in _keys_in_memory(database):
                    if keys and self._node.keepers.has(checkpointer):
                        yield from self._drop_group(checkpointer, database, keys)
                    else:
                        yield 0

    def _drop_group(self, checkpointer: ShardCheckpointer, database: Database, keys: list[bytes]) -> Iterator[int]:
        values, pages = {key: database.stored(key) for key in keys}, checkpointer.used_pages()
        suited = {key for key, each in values.items() if isinstance(each, Paged) and pages and pages.suits(each)}
        for key in [key for key, each in values.items() if _droppable_bytes(each) >= self._large_bytes_min]:
            is_in_use = _used_ms(checkpointer, database, key) > self._in_use_since_ms()
            if is_in_use and key not in suited and (database, key) not in self._large:
                self._large[database, key] = checkpointer
                self._spared.add((database, key))  # until the next decision
        keys = checkpointer.droppable(database, keys)
        yield self._drop_oldest(checkpointer, database, [key for key in keys if key not in suited])
        least = 1 if self.is_eager else RESIDENT_BYTES_MIN
        for key in [key for key in keys if key in suited and self._node.full_disk.refusal is None]:
            while pages and self._node.keepers.has(checkpointer) and isinstance(value := database.stored(key), Paged):
                if value.resident_bytes < least or not pages.suits(value):
                    break
                database.will_page(key)
                size = 0 if pages.is_held() else pages.page_out(value)
                self._found_bytes += size
                yield size

    def _drop_oldest(
        self, checkpointer: ShardCheckpointer, database: Database, keys: list[bytes], until_ms: int = 0
    ) -> int:
        """Drops those that were last used up to a time; without one, the oldest quarter."""
        found: list[tuple[int, bytes, Value]] = []
        for key in keys:
            value = database.stored(key)
            if value is None or isinstance(value, Cold) or (self._spared and (database, key) in self._spared):
                continue
            size = memory_bytes(value)
            if can_be_cold(value) if self.is_eager else is_droppable(value, size):
                found.append((_used_ms(checkpointer, database, key), key, value))
                self._found_bytes += size
        if not found:
            return 0
        found.sort(key=itemgetter(0))
        latest_ms, freed = until_ms or found[-1 if self.is_eager else len(found) // 4][0], 0
        for used_ms, key, value in found:
            if used_ms > latest_ms:
                break
            marker = marker_for(value, is_eager=self.is_eager)
            assert marker is not None
            database.put_cold(key, marker)
            freed += memory_bytes(value)
            self.dropped_count += 1
        return freed


def _droppable_bytes(value: Content | None) -> int:
    return 0 if value is None or isinstance(value, Cold) or not can_be_cold(value) else memory_bytes(value)


def _used_ms(checkpointer: ShardCheckpointer, database: Database, key: bytes) -> int:
    """When a key was last used. A follower knows only of its writes."""
    written = checkpointer.state().written
    written_ts = written.of(database.id, key)
    return max(database.uses.last_ms(key), written_ts // 1000 if written_ts > written.floor else 0)


def _keys_in_memory(database: Database) -> Iterator[list[bytes]]:
    """Groups of the keys whose values are in memory, while the database changes. An empty one: it is still looking."""
    keys: list[bytes] = []
    number, looked = database.first_slot_used(0), 0
    while number < SLOT_COUNT and database.size > database.cold_count:
        cursor = 0
        while True:
            cursor, found = database.scan_slot(number, cursor, GROUP_KEYS)
            keys += [key for key in found if type(database.stored(key)) is not Cold]
            looked += 1
            if len(keys) >= GROUP_KEYS:
                yield keys
                keys = []
            elif cursor or not looked % GROUP_KEYS:
                yield []
            if not cursor:
                break
        number = database.first_slot_used(number + 1)
    yield keys
