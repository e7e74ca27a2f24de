"""When keys were last written, as far back as somebody may ask: what WATCH compares with. And which were written since
the last checkpoint began.

Bounded: there are two generations of keys, and when the younger is full the older is forgotten. What is not known
counts as written at `floor`, the latest time among all that is forgotten; so a WATCH older than that may fail although
its key was left alone, and one that should fail always does. The keys that were watched last are exempt from the floor,
until the sessions that have watched them are gone, the only one has run its block, or a transaction over several
shards has written them.

What arrives from another shard counts as written when it did, also where there is no key: this shard does not know what
was there before.

What a checkpoint has to write is what was changed: written, or taken back. If that is too much to be remembered, or a
change of whole databases was rolled back, it is everything.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import chain, repeat
from typing import Any, Final

from makoredis.data.disposal import LENGTH_MIN, Disposal
from makoredis.data.effects import AssignSlots, Delete, Effect, ExchangeDatabases, FlushDatabase
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB, position_of
from makoredis.txn.dedup.records import Origin
from makoredis.txn.dedup.sessions import Intervals, within
from makoredis.txn.replica.definition_times import DefinitionTimes
from makoredis.txn.replica.journal import Journals

WRITES_MAX: Final = 200_000
"""Keys per generation."""
ENTRY_BYTES: Final = 120
"""What a key takes in a generation beside its name."""
DELETED_BYTES: Final = 80
"""What a deleted key takes besides: the keyspace no longer shares the object that holds its name."""
RUNS_MAX = 128
"""Runs of keys that were handed over lately."""
RUNS_KEEP_US = 10_000_000
"""For how long they are known; then all that is as old counts as written then."""
WATCHED_BYTES_MAX = 64 * 1024 * 1024
"""Of the watched keys whose last write is kept exactly. Beyond it the older half counts as any other key."""
WATCHED_ENTRY_BYTES = 260
_SWEPT_SHARE: Final = 8
"""The watched keys are swept when closed sessions may own an eighth of them."""
_NONE: Final[dict[bytes, int]] = {}
_Watched = dict[tuple[int, bytes], tuple[int, bool, int, int]]


def _count(by_database: dict[int, dict[bytes, Any]]) -> int:
    count = 0
    for keys in by_database.values():
        count += len(keys)
    return count


def _has_any(ordered: list[int], lowest: int, highest: int) -> bool:
    at = bisect_left(ordered, lowest)
    return at < len(ordered) and ordered[at] <= highest


class WriteTimes:
    """Timestamps of last writes by database and key."""

    __slots__ = (
        "_changed",
        "_closed_count",
        "_exchange",
        "_latest",
        "_old",
        "_old_bytes",
        "_old_latest",
        "_runs",
        "_runs_first",
        "_runs_last",
        "_taken_ts",
        "_watched",
        "_watched_bytes",
        "_watchers",
        "_young",
        "_young_bytes",
        "_young_count",
        "_young_latest",
        "bytes_max",
        "copied",
        "definitions",
        "disposal",
        "emptied",
        "floor",
        "has_exchanged",
        "journals",
    )

    def __init__(self, floor: int = 0) -> None:
        self.floor = floor
        self.definitions = DefinitionTimes(floor)
        self._young: dict[int, dict[bytes, int]] = {}
        """By database and key. Pairs of both would take twice the time, on every replica for every write."""
        self._old: dict[int, dict[bytes, int]] = {}
        self._exchange: tuple[int, ExchangeDatabases, WriteTimes] | None = None
        """If the last change of the whole shard was SWAPDB: its timestamp, and the times before it."""
        self._watched: _Watched = {}
        """The last write of each, unless a generation has a later one; whether the key was missing after it; and the
        lowest and the highest of the sessions that have watched it."""
        self._watchers: dict[int, int] = {}
        """By open session, at least how many keys it watches. A session is its node's incarnation and its id in one
        number, because compiled code would make two new tuples for each key."""
        self._closed_count = 0
        """The sum of that over the sessions that have closed since the last sweep."""
        self._watched_bytes = 0
        self._young_bytes = self._old_bytes = 0
        self._young_count = 0
        self._young_latest = self._old_latest = 0
        """The highest timestamp in each generation."""
        self.disposal: Disposal | None = None
        """Takes the large generations that have aged; None: they are freed at once."""
        self.bytes_max = 1 << 60
        """Of both generations together."""
        self._latest = 0
        """Of all that were noted."""
        self._runs: list[tuple[int, int, int]] = []
        """First and last position, and when all between them changed hands last."""
        self._runs_first, self._runs_last = 0, POSITION_MAX
        """No run has a position outside these. A migration's last runs are close together, so most keys are outside."""
        self._changed: dict[int, dict[bytes, None]] | None = None
        """Since `take_changed`, in order, so that simulated runs repeat; None: any key may have."""
        self._taken_ts = 0
        """`_latest` at `take_changed`: a key with a later time is in `_changed` already."""
        self.emptied: set[int] = set()
        self.has_exchanged = False
        """The databases that were flushed since `take_changed`, and whether any were swapped."""
        self.journals = Journals()
        """How the large collections among them changed."""
        self.copied = Journals()
        """The journals of the collections that a slot migration is copying."""

    def __len__(self) -> int:
        return _count(self._young) + _count(self._old)

    def of(self, db: int, key: bytes) -> int:
        """When a key was last written, or later."""
        ts = self._young.get(db, _NONE).get(key)
        if ts is None:
            ts = self._old.get(db, _NONE).get(key)
        if self._runs:
            ts = max(ts or 0, self._handed_over(position_of(key)))
        return self.floor if ts is None or ts < self.floor else ts

    def latest(self) -> int:
        """The highest timestamp that was noted."""
        return self._latest

    def watch(self, db: int, key: bytes, origin: Origin, *, is_missing: bool) -> None:
        """Keeps a key's last write exact while other keys and databases change."""
        if self._runs:
            return
        ts = self._of_watched(db, key)
        if not self._watched:
            self._watched_bytes = 0
        known, watcher = self._watched.pop((db, key), None), origin[0] << 64 | origin[1]
        if known is None:
            self._watched_bytes += WATCHED_ENTRY_BYTES + len(key)
        lowest, highest = (watcher, watcher) if known is None else (min(watcher, known[2]), max(watcher, known[3]))
        self._watched[db, key] = (ts, is_missing, lowest, highest)
        self._watchers[watcher] = self._watchers.get(watcher, 0) + 1
        if self._watched_bytes > WATCHED_BYTES_MAX:
            self._keep_watched(list(self._watched)[len(self._watched) // 2 :])

    def unwatch(self, db: int, key: bytes, origin: Origin) -> None:
        """Forgets a watched key whose block has run, unless another session may have watched it too."""
        known, watcher = self._watched.get((db, key)), origin[0] << 64 | origin[1]
        if known is not None and known[2] == watcher and known[3] == watcher and watcher in self._watchers:
            del self._watched[db, key]
            self._watched_bytes -= WATCHED_ENTRY_BYTES + len(key)
            self._watchers[watcher] = self._watchers[watcher] - 1

    def drop_failed_watches(self, effects: list[Effect]) -> None:
        """Forgets the watched keys that these effects have written. Their watches fail by any upper bound too."""
        if len(self._watched) == 0:
            return
        for effect in effects:
            key = effect.key
            if key is not None and self._watched.pop((effect.db, key), None) is not None:
                self._watched_bytes -= WATCHED_ENTRY_BYTES + len(key)

    def close_watchers(self, incarnation: int, closed: Intervals) -> None:
        """Forgets the watched keys that no open session can have watched."""
        for first, last in closed:
            for watcher in within(self._watchers, incarnation << 64 | first, incarnation << 64 | last):
                self._closed_count += self._watchers.pop(watcher)
        if _SWEPT_SHARE * self._closed_count > len(self._watched) or len(self._watchers) == 0:
            self._closed_count, left = 0, sorted(self._watchers)
            self._keep_watched([name for name, known in self._watched.items() if _has_any(left, known[2], known[3])])

    def _keep_watched(self, names: list[tuple[int, bytes]]) -> None:
        self._watched = {name: self._watched[name] for name in names}
        self._watched_bytes = sum([WATCHED_ENTRY_BYTES + len(name[1]) for name in names])

    def forget_watched(self) -> None:
        """Forgets all watched keys, because only a leader hears that their sessions are gone."""
        self._watched, self._watchers = {}, {}

    def _of_watched(self, db: int, key: bytes) -> int:
        known = self._watched.get((db, key))
        if known is None:
            return self.of(db, key)
        return max(known[0], self._young.get(db, _NONE).get(key, 0), self._old.get(db, _NONE).get(key, 0))

    def _watched_now(self) -> _Watched:
        """`_watched` with what the generations say."""
        current: _Watched = {}
        for (db, key), (ts, is_missing, lowest, highest) in self._watched.items():
            latest = self._of_watched(db, key)
            current[db, key] = (latest, is_missing and latest == ts, lowest, highest)
        return current

    def is_unchanged(self, db: int, key: bytes, ts: int, space: Keyspace, now_ms: int) -> bool:
        """Whether a key is certainly as it was at a timestamp. SWAPDB changes only the keys of its two databases.

        A key that has expired and is not deleted yet counts as changed, unless SWAPDB has brought it in like that.
        """
        if self._of_watched(db, key) <= ts:
            return not space.by_id[db].is_expired(key, now_ms)
        if self._exchange is None:
            return False
        exchanged_ts, effect, before = self._exchange
        swapped_ms = min(now_ms, exchanged_ts // 1000)
        both = (effect.first, effect.second) if db in (effect.first, effect.second) else ()
        for each in both or (db,):
            is_written = key in self._young.get(each, _NONE) or self.of(each, key) > exchanged_ts
            if is_written or before.of(each, key) > ts:
                return False
            database = space.by_id[each]
            is_there = database.stored(key) is not None and not (each == db and database.is_expired(key, swapped_ms))
            if is_there if both else database.is_expired(key, now_ms):
                return False
        return True

    def written_after(self, ts: int) -> list[tuple[int, bytes]] | None:
        """Database and key of all that was written after a timestamp, some perhaps twice; None: that is not known."""
        if ts < self.floor or any(handed_ts > ts for _, _, handed_ts in self._runs):
            return None
        found: list[tuple[int, bytes]] = []
        for generation in (self._old, self._young):
            for db, times in generation.items():
                if db != SLOT_TABLE_DB:
                    found += [(db, key) for key, written_ts in times.items() if written_ts > ts]
        return found

    def _note_whole(self, effect: Effect, ts: int) -> None:
        self.definitions.note(effect, ts)
        before = WriteTimes(self.floor)
        before._young, before._old, before._runs = self._young, self._old, self._runs
        before._old_bytes = self._young_bytes + self._old_bytes
        watched, changed = self._watched_now(), self._changed
        self.forget(ts)
        if changed is not None:
            self._changed = self._changed_behind(changed, effect)
        if isinstance(effect, FlushDatabase):
            self._watched = {name: known for name, known in watched.items() if name[0] != effect.db or known[1]}
        elif isinstance(effect, ExchangeDatabases):
            self._exchange = (ts, effect, before)
            swapped = (effect.first, effect.second)
            self._watched = {name: known for name, known in watched.items() if name[0] not in swapped}

    def _changed_behind(
        self, changed: dict[int, dict[bytes, None]], effect: Effect
    ) -> dict[int, dict[bytes, None]] | None:
        """Returns the changed keys after an effect without a key. The marks of a content move with it."""
        if isinstance(effect, FlushDatabase):
            changed.pop(effect.db, None)
            self.emptied.add(effect.db)
            return changed
        if not isinstance(effect, ExchangeDatabases):
            return None
        other = {effect.first: effect.second, effect.second: effect.first}
        self.emptied, self.has_exchanged = {other.get(db, db) for db in self.emptied}, True
        return {other.get(db, db): keys for db, keys in changed.items()}

    def note_rolled_back(self, effects: list[Effect]) -> None:
        """Follows `note` for effects that were rolled back: a key that was missing may be back."""
        if any(effect.key is None for effect in effects):
            self.lose_changed()
        self.drop_journals(effects)
        self._watched = {}

    def drop_journals(self, effects: list[Effect]) -> None:
        """Ends the journals of the keys of some effects, which they no longer describe."""
        self.journals.note_rolled_back(effects)
        self.copied.note_rolled_back(effects)

    def _handed_over(self, position: int) -> int:
        if not self._runs_first <= position <= self._runs_last:
            return 0
        return max((ts for first, last, ts in self._runs if first <= position <= last), default=0)

    def note(self, effects: list[Effect], ts: int) -> None:
        """A transaction with these effects happened, or was taken back, at `ts`."""
        if self.journals.by_db:
            self.journals.note(effects, ts)
        if self.copied.by_db:
            self.copied.note(effects, ts)
        self._latest = max(self._latest, ts)
        boxed_ts: Any = ts  # one object for all keys
        db, times = -1, _NONE
        changed: dict[bytes, None] | None = None
        for effect in effects:
            key = effect.key
            if key is None:
                self._note_whole(effect, ts)
                db = -1
                continue
            if effect.db != db:
                db, self._young_latest = effect.db, max(self._young_latest, ts)
                times = self._young.get(db) or self._young.setdefault(db, {})
                changed = None if self._changed is None else self._changed.get(db) or self._changed.setdefault(db, {})
            previous = times.get(key, -1)
            if changed is not None and previous <= self._taken_ts:
                changed[key] = None
            if ts >= previous:
                times[key] = boxed_ts
                if previous < 0:
                    self._young_count += 1
                    self._young_bytes += ENTRY_BYTES + len(key)
                if type(effect) is Delete:
                    self._young_bytes += DELETED_BYTES
            if db == SLOT_TABLE_DB and isinstance(effect, AssignSlots):
                self._runs.append((effect.first, effect.last, ts))
                self._runs_first = min([run[0] for run in self._runs])
                self._runs_last = max([run[1] for run in self._runs])
                self._watched = {}
        if self._runs:
            self._forget_runs(ts)
        if self._young_count > WRITES_MAX or 2 * self._young_bytes > self.bytes_max:
            self._age()

    def _forget_runs(self, ts: int) -> None:
        runs = self._runs
        while runs and (len(runs) > RUNS_MAX or runs[0][2] < ts - RUNS_KEEP_US):
            self.floor = max(self.floor, runs.pop(0)[2])

    def _age(self) -> None:
        self._exchange = None
        self._watched = self._watched_now()
        self.floor = max(self.floor, self._old_latest)
        self._dispose(self._old)
        self._old, self._young, self._young_count = self._young, {}, 0
        self._old_bytes, self._young_bytes = self._young_bytes, 0
        self._old_latest, self._young_latest = self._young_latest, 0

    def _dispose(self, generation: dict[int, dict[bytes, int]]) -> None:
        """Freeing a full generation at once would stop the node for 20 ms."""
        if self.disposal is not None and _count(generation) >= LENGTH_MIN:
            self.disposal.add(generation)

    def memory_bytes(self) -> int:
        """About what both generations take."""
        return self._young_bytes + self._old_bytes + (0 if self._exchange is None else self._exchange[2].memory_bytes())

    def watched_bytes(self) -> int:
        """The same for the watched keys, which have their own limit."""
        return self._watched_bytes if len(self._watched) > 0 else 0

    def shrink_to(self, bytes_max: int) -> None:
        """Forgets generations, the older one first, until they take no more than this."""
        while self.memory_bytes() > bytes_max:
            self._age()

    def forget(self, ts: int) -> None:
        """All keys count as written at `ts`."""
        self._exchange, self._watched = None, {}
        self._young, self._old, self._runs, self._changed = {}, {}, [], None
        self._young_bytes = self._old_bytes = self._young_count = self._young_latest = self._old_latest = 0
        self.floor = max(self.floor, ts)

    # -- what a checkpoint has to write

    def changed_keys(self) -> list[dict[bytes, None]]:
        """The keys that are remembered as changed, for each database; not to be changed."""
        return [] if self._changed is None else list(self._changed.values())

    def take_changed(self) -> Iterable[tuple[int, bytes]] | None:
        """The keys that were changed since the last call; None if it may be any. What follows is for the next call."""
        changed, self._changed, self._taken_ts = self._changed, {}, self._latest
        self.emptied, self.has_exchanged = set(), False
        # Not a generator expression: mypyc makes a list of it.
        return None if changed is None else chain(*[zip(repeat(db), keys) for db, keys in changed.items()])

    def changed(self) -> dict[int, dict[bytes, None]] | None:
        """By database, what `take_changed` would return now; not to be changed before that."""
        return self._changed

    def put_back_changed(self, taken: dict[int, dict[bytes, None]]) -> None:
        """A checkpoint was abandoned: the next one has to write its keys too."""
        if self._changed is not None:
            for db, keys in taken.items():
                keys.update(self._changed.get(db) or {})
                self._changed[db] = keys

    def lose_changed(self) -> None:
        """What was taken last could not be made use of: the next call says that any key may have changed."""
        self._changed = None
