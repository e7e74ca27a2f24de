"""`cold-values`: near `maxmemory`, values that a checkpoint holds are dropped from memory (docs/adr/0137).

Values that were read back and not used again go first, as in 2Q: they need no search, and a scan leaves hot keys alone.
Then a sweep goes round the keys, and drops the least recently used quarter of what it may drop. Changed values wait
for a checkpoint, and above the limit writers wait for that too. Keys are evicted, or writes refused, only when the node
is *exhausted*: behind a checkpoint, a whole sweep has found next to nothing.

Checkpoints page out the large lists and streams that have changed, and the sweep those that have not. A large value of
another type stays while it is in use and memory is within the limit. One that could not stay is refused.
"""

from collections import deque
from collections.abc import Iterator
from itertools import groupby, islice
from math import inf
from operator import itemgetter
from random import Random
from time import perf_counter

from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.node import Node
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.cold_rows import ColdRows
from makoredis.data.cold import VALUE_BYTES_MIN, marker_for, memory_bytes
from makoredis.data.keyspace import Cold, Database
from makoredis.data.paging import Paged, is_paged, resident_bytes
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.server.state.conditions import OUT_OF_MEMORY, Conditions

TARGET_SHARE = 0.9
"""Of `maxmemory`. The log and the storage's buffers count too."""
LITTLE_SHARE = 64
"""Less than one part in so many of `maxmemory` is not worth a wait."""
GROUP_KEYS = 128
"""So many keys are compared by their last use."""
GROUP_SLOTS = 64
SWEEP_SECONDS = 0.001
"""Of one turn; ten times as much above the limit."""
STUCK_SECONDS = 3.0
"""Writers do not wait for checkpoints that have stood still so long: they get the errors that say why."""
VAIN_SWEEPS_MAX = 2
"""One before a checkpoint and one behind it. Further sweeps that find little do not prolong that wait."""
SAMPLES = 8
ACCOUNT_SAMPLES = 512
VALUE_SHARE = 0.75
"""Of `maxmemory`, for the keys and one value. History, buffers and the reply need the rest."""
KEY_BYTES = 150
PROBATION_SHARE = 4
"""Values that were read back get one part in so many of `maxmemory` to be used again."""
SAME_USE_MS = 5
LARGE_SHARE = 8
"""A value is large with one part in so many of `maxmemory`."""
LARGE_BYTES_MIN = 1 << 20
IN_USE_MS = 10_000
RESIDENT_BYTES_MIN = 64 << 10
"""Less of a paged value is not worth a write."""

KEYS_FILL_MEMORY = ClientError(
    f"{OUT_OF_MEMORY.text} Keys, and values that cannot stay on disk, fill it; raise maxmemory or delete keys."
)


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
        self.is_exhausted = False
        self.has_more = False
        """Whether the next turn should follow at once."""
        self.dropped_count = 0
        self._sweep: Iterator[int] | None = None
        self._found_bytes = 0
        """What the sweep under way could have dropped."""
        self._is_behind_checkpoint = False
        """Whether it began when the `_goals` were reached."""
        self._goals: dict[ShardCheckpointer, int] | None = None
        """After a sweep that found little, the index that each shard's checkpoint has to reach."""
        self._swept: tuple[int, int] | None = None
        """Checkpoints and reads when a sweep began that found little. Until there are more, the next one would too."""
        self._began = (0, 0)
        self._moved_at = 0.0
        self._vain_sweeps = 0
        """Those that have found little since memory was last freed, or a checkpoint written."""
        self._spared_bytes_min = inf
        """A value of this size is not dropped while it is in use."""
        self._has_spared = False
        self._counted_at = 0.0
        self._probation: deque[tuple[int, int, list[tuple[ColdRows, bytes, int]]]] = deque()
        """By turn: its time, and the bytes and keys that were read back."""
        self._probation_bytes = 0

    def configure(self, mode: str) -> None:
        self.is_on, self.is_eager = mode != "no", mode == "always"
        self._node.keepers.cold_reads.is_eager = self.is_eager
        self._node.keepers.cold_reads.value_bytes_max = self._spared_bytes_min = inf
        self._conditions.out_of_memory_error = KEYS_FILL_MEMORY if self.is_on else OUT_OF_MEMORY
        self._relax()

    def counts(self) -> tuple[int, int, int]:
        """Values in memory, values on disk only or in pages, and about the bytes of these."""
        databases = [database for space in self._node.spaces() for database in space.by_id]
        stores = [each.pages for each in self._node.keepers.checkpointers() if each.pages.has_pages()]
        total, size = sum(each.size for each in databases), sum(each.cold_bytes for each in databases)
        cold = min(total, sum(each.cold_count for each in databases) + sum(each.value_count for each in stores))
        return total - cold, cold, size + sum(each.stored_bytes for each in stores)

    def droppable_bytes(self) -> int:
        """About the memory of the values that may go cold, by a sample. It may miss a few large ones."""
        databases = [each for keeper in self._checkpointers() for each in keeper.state().space.by_id if each.size]
        total, rng, size = sum(each.size for each in databases), Random(0), 0
        for database in databases if self.is_on else ():
            keys = database.sample(rng, max(SAMPLES, ACCOUNT_SAMPLES * database.size // total))
            values = [each for each in map(database.stored, keys) if each is not None and not isinstance(each, Cold)]
            sampled = sum(memory_bytes(each) for each in values if is_paged(each) or marker_for(each, VALUE_BYTES_MIN))
            size += sampled * max(0, database.size - database.cold_count) // max(1, len(values))
        return size

    def drop_all(self) -> None:
        """Before each turn while `is_eager`."""
        for checkpointer in self._checkpointers():
            if checkpointer.has_changes() and not checkpointer.is_running:
                checkpointer.request()
        self._node.keepers.hurry()
        self._drop(inf, 10 * SWEEP_SECONDS, inf)

    def relieve(self, used: int, limit: int) -> int:
        """Before each turn while there is a limit. Returns about how many bytes it has freed."""
        excess, little = used - int(TARGET_SHARE * limit), max(limit // LITTLE_SHARE, VALUE_BYTES_MIN)
        self._note_limit(used, limit)
        self._note_loaded(limit)
        if excess <= 0:
            self._relax()
            return 0
        freed = self._drop_read_once(excess, limit // PROBATION_SHARE)
        if freed:
            self.is_exhausted = False
        freed += self._drop(excess - freed, SWEEP_SECONDS * (10 if used > limit else 1), little)
        self.has_more = freed < excess and self._sweep is not None
        if self._found_bytes >= little or (self.is_exhausted and self._changed_bytes() >= little):
            self.is_exhausted, self._goals = False, None
        if freed < excess and self._sweep is None and self._goals is None:
            self._ask_for_checkpoints()
        keepers, now = self._node.keepers, self._node.now()
        keepers.is_short_of_memory = used - freed > limit and not self.is_exhausted
        if freed or any(each.has_more for each in self._checkpointers()) or not keepers.is_short_of_memory:
            self._moved_at, self._vain_sweeps = now, 0
        elif self.has_more and self._vain_sweeps < VAIN_SWEEPS_MAX:
            self._moved_at = now
        self._hold_writes(keepers.is_short_of_memory and now < self._moved_at + STUCK_SECONDS)
        return freed

    def _note_limit(self, used: int, limit: int) -> None:
        large, reads = max(limit // LARGE_SHARE, LARGE_BYTES_MIN), self._node.keepers.cold_reads
        if reads.value_bytes_max == inf or self._node.now() >= self._counted_at + 1:
            self._counted_at = self._node.now()
            key_count = sum(database.size for space in self._node.spaces() for database in space.by_id)
            reads.value_bytes_max = max(2 * large, VALUE_SHARE * limit - KEY_BYTES * key_count)
        self._spared_bytes_min = large if used <= limit else inf
        if used > limit and self._has_spared:
            self._has_spared, self.is_exhausted, self._is_behind_checkpoint = False, False, False
            self._swept = self._goals = None

    def _relax(self) -> None:
        self.is_exhausted = self.has_more = self._node.keepers.is_short_of_memory = False
        self._goals, self._moved_at, self._vain_sweeps = None, self._node.now(), 0
        self._hold_writes(False)

    def _hold_writes(self, is_held: bool) -> None:
        self._conditions.hold_writes("memory", is_held and self._node.full_disk.refusal is None)

    def _checkpointers(self) -> list[ShardCheckpointer]:
        """Of the shards whose values can be dropped."""
        found = self._node.keepers.checkpointers()
        return [each for each in found if each.replica.shard != METADATA and not each.replica.is_volatile]

    def _ask_for_checkpoints(self) -> None:
        self._goals = {each: each.state().index for each in self._checkpointers() if each.has_changes()}
        self._is_behind_checkpoint, self._swept = False, None
        for checkpointer in self._goals:
            checkpointer.request()

    def _has_reached_goals(self) -> bool:
        goals, present = self._goals, self._checkpointers()
        return goals is not None and all(each.saved_index >= goals.get(each, 0) for each in present)

    def _changed_bytes(self) -> int:
        """About what could be dropped after a checkpoint, judged by the keys that have changed last."""
        size = 0
        for checkpointer in self._checkpointers():
            state = checkpointer.state()
            for db, keys in (state.written.changed() or {}).items():
                if db == SLOT_TABLE_DB:
                    continue
                latest = map(state.space.by_id[db].stored, islice(reversed(keys), SAMPLES))
                values = [each for each in latest if each is not None and not isinstance(each, Cold)]
                sizes = [resident_bytes(each) for each in values if isinstance(each, Paged) and each.is_paged]
                sizes += [memory_bytes(each) for each in values if marker_for(each, VALUE_BYTES_MIN)]
                size += sum(sizes) * len(keys) // max(1, min(len(keys), SAMPLES))
        return size

    # -- values that were read back

    def _note_loaded(self, limit: int) -> None:
        loaded = self._node.keepers.cold_reads.loaded
        if loaded:
            size = sum([each[2] for each in loaded]) + 2 * KEY_BYTES * len(loaded)
            self._probation.append((self._node.shards.roster.wall_us // 1000, size, list(loaded)))
            self._probation_bytes += size
            loaded.clear()
            while self._probation_bytes > 2 * limit // PROBATION_SHARE:
                self._probation_bytes -= self._probation.popleft()[1]

    def _drop_read_once(self, wanted_bytes: int, kept_bytes: int) -> int:
        freed, until = 0, perf_counter() + 10 * SWEEP_SECONDS
        if self._probation_bytes <= kept_bytes:
            return 0
        places = {id(d.cold): (each, d) for each in self._checkpointers() for d in each.state().space.by_id if d.size}
        while freed < wanted_bytes and self._probation_bytes > kept_bytes and perf_counter() < until:
            loaded_ms, size, loaded = self._probation.popleft()
            self._probation_bytes -= size
            for rows, entries in groupby(loaded, itemgetter(0)):
                if id(rows) in places:
                    checkpointer, database = places[id(rows)]
                    keys = checkpointer.droppable(database, list({each[1]: None for each in entries}))
                    freed += self._drop_oldest(checkpointer, database, keys, loaded_ms + SAME_USE_MS)
        return freed

    # -- the sweep

    def _drop(self, wanted_bytes: float, seconds: float, little_bytes: float) -> int:
        """Goes on with the sweep, and begins another if that may find something."""
        keepers, until, freed = self._node.keepers, perf_counter() + seconds, 0
        while freed < wanted_bytes and perf_counter() < until:
            if self._sweep is None:
                events = (keepers.count(), keepers.cold_reads.count)
                if events == self._swept:
                    break
                self._sweep, self._found_bytes, self._began = self._steps(), 0, events
                self._is_behind_checkpoint = self._has_reached_goals()
            size = next(self._sweep, None)
            if size is not None:
                freed += size
                continue
            self._sweep = None
            if self._found_bytes < little_bytes:
                self._swept = self._began
                self._vain_sweeps += 1
                self.is_exhausted |= self._is_behind_checkpoint and self._goals is not None
                break
        return freed

    def _steps(self) -> Iterator[int]:
        """One sweep over all shards. Yields the bytes that each step has freed."""
        for checkpointer, space in [(each, each.state().space) for each in self._checkpointers()]:
            for database in space.by_id:
                for keys in _keys_in_memory(database):
                    if keys and self._node.keepers.has(checkpointer):
                        yield from self._drop_group(checkpointer, database, keys)
                    else:
                        yield 0

    def _drop_group(self, checkpointer: ShardCheckpointer, database: Database, keys: list[bytes]) -> Iterator[int]:
        keys, pages, paged = checkpointer.droppable(database, keys), checkpointer.used_pages(), list[Paged]()
        if pages is not None:
            values = {key: database.stored(key) for key in keys}
            suited = {key: each for key, each in values.items() if isinstance(each, Paged) and pages.suits(each)}
            keys, paged = [key for key in keys if key not in suited], list(suited.values())
        yield self._drop_oldest(checkpointer, database, keys)
        least = 1 if self.is_eager else RESIDENT_BYTES_MIN
        for value in paged if self._node.full_disk.refusal is None else ():
            while pages and self._node.keepers.has(checkpointer) and resident_bytes(value, least) >= least:
                size = 0 if pages.is_held() else pages.page_out(value)
                self._found_bytes += size
                yield size

    def _drop_oldest(
        self, checkpointer: ShardCheckpointer, database: Database, keys: list[bytes], until_ms: int = 0
    ) -> int:
        """Drops those that were last used up to a time; without one, the oldest quarter."""
        bytes_min, written = 0 if self.is_eager else VALUE_BYTES_MIN, checkpointer.state().written
        found: list[tuple[int, bytes, Cold]] = []
        for key in keys:
            value = database.stored(key)
            if value is not None and not isinstance(value, Cold) and (marker := marker_for(value, bytes_min)):
                written_ts = written.of(database.id, key)  # a follower knows no other use
                used_ms = max(database.known_use(key), written_ts // 1000 if written_ts > written.floor else 0)
                if marker.memory_bytes >= self._spared_bytes_min and self._is_spared(marker, used_ms):
                    continue
                found.append((used_ms, key, marker))
                self._found_bytes += marker.size
        if not found:
            return 0
        found.sort(key=itemgetter(0))
        latest_ms, freed = until_ms or found[-1 if self.is_eager else len(found) // 4][0], 0
        for used_ms, key, marker in found:
            if used_ms > latest_ms:
                break
            value = database.put_cold(key, marker)
            assert value is not None and not isinstance(value, Cold)
            freed += len(value) if type(value) is bytes else memory_bytes(value)
            self.dropped_count += 1
        return freed

    def _is_spared(self, marker: Cold, used_ms: int) -> bool:
        node = self._node
        is_spared = used_ms + IN_USE_MS > node.shards.roster.wall_us // 1000 and not self.is_eager
        is_spared = is_spared and marker.memory_bytes <= node.keepers.cold_reads.value_bytes_max
        self._has_spared |= is_spared
        return is_spared


def _keys_in_memory(database: Database) -> Iterator[list[bytes]]:
    """Groups of the keys whose values are in memory, while the database changes. An empty one: it is still looking."""
    keys: list[bytes] = []
    number, looked = database.first_slot_used(0), 0
    while number < SLOT_COUNT and database.size > database.cold_count:
        slot, cursor = database.slots[number], 0
        while True:
            if isinstance(slot, dict):
                keys += [key for key, value in slot.items() if type(value) is not Cold]
            else:
                cursor, pairs = slot.scan(cursor, GROUP_KEYS)
                keys += [key for key, value in pairs if type(value) is not Cold]
            looked += 1
            if len(keys) >= GROUP_KEYS:
                yield keys
                keys = []
            elif cursor or not looked % GROUP_SLOTS:
                yield []
            if not cursor:
                break
        number = database.first_slot_used(number + 1)
    yield keys
