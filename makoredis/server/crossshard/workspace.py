"""A command on values of several shards: it runs on a keyspace that holds just the keys that were fetched.

What it changes comes out as effects, to be applied by the shards that the keys belong to; those on whole databases by
all shards. A key that was not fetched is not a missing key: touching one makes the run void, and it has to be repeated
with that key (`Scratch.missing`). It goes on with a guess, what the node's snapshot has there or else no such key, so
that one run finds many of them, even those whose names are read from others. The same goes for commands on all keys:
they have to know how many keys there are in all shards, or all their names (`makoredis.server.crossshard.parts`).

Under locks on whole shards no key is missing: each is read when it is first touched (`escalation`). So are the free
keys of a request's home (`home_keys`).

Several runs may follow each other, of different clients. Large values are not copies (`delta_fetch`), so all that is
done here can be taken back.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random
from typing import Any

from makoredis.base.record import changed
from makoredis.cluster.node import Node
from makoredis.commands.glob import matcher
from makoredis.commands.search.questions import asker_of
from makoredis.data.access import Access, row_of
from makoredis.data.copying import copy_value
from makoredis.data.effects import Delete, Effect, ExchangeDatabases, FlushDatabase, Ordinal, PutValue, Undo
from makoredis.data.effects.time_series import TimeSeriesPut, TimeSeriesRemove, TimeSeriesTie
from makoredis.data.encoding import weight
from makoredis.data.key_order import KeyRange, Row
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.values import Value
from makoredis.server.crossshard.delta_fetch import Values
from makoredis.server.crossshard.home_keys import HomeKeys
from makoredis.server.crossshard.parts import Missing, Part, Whole
from makoredis.server.execute import limits
from makoredis.server.execute.definitions import is_change, lent, note_changes
from makoredis.server.execute.handlers import Handlers
from makoredis.server.execute.looks import Answers, asked_by, is_behind, joined, name_of
from makoredis.server.execute.loop import Execution, Undeclared
from makoredis.server.execute.operations import Look, Surveyed
from makoredis.server.execute.ranges import Ranges, is_building, merged_range
from makoredis.server.execute.values import NAMED_VALUES, WEIGHT_MIN, Stored
from makoredis.server.lookup.keys import Name
from makoredis.server.sessions.request import Request
from makoredis.txn.messages import WatchedKey
from makoredis.txn.shard.awaited import AwaitedKeys

NAMES_MAX = 30_000
"""About how many keys a command locks one by one if it does not name them all; with more it locks whole shards."""
LOOKS_MIN = 12_000
"""A run may look so often for keys that were not fetched, before it ends. What it does is true up to the first of them
only, so a loop may have no end that has one in truth."""
LOOKS_PER_KEY = 3
"""Or so often for every key that was fetched: what lacks many keys finds them in few runs."""
LOOKS_UNANSWERED_MAX = 256
"""A run that has looked so often for something that it lacks ends at its next unanswered look at all keys."""
ASKED_BYTES_MAX = 1 << 20
"""Each look repeats the keys that the run has changed. Beyond this, fetching all names is the cheaper way."""
GUESS_LENGTH_MAX = 1_000_000
"""Bytes or elements of the small values that a run may guess: copying them takes time."""
Guess = Callable[[Name], Stored | None]
"""A replica's value, and its deadline, for a key that was not fetched; None: nothing is known of it."""
LOOKS_PER_SIGN = 1000
"""After so many looks for keys a run shows the other nodes that it goes on."""
_UNOPENED = -1
"""The id of the one `Part` that stands for all databases which no run has used."""
_ORDERED = frozenset((TimeSeriesPut, TimeSeriesRemove, TimeSeriesTie))
"""The feed's commands for these effects also read and write a series' compactions, which may be in other shards."""


def _open(space: Keyspace, number: int) -> Database:
    """Returns a database of a workspace, which is made at its first use."""
    database = space.by_id[number]
    if isinstance(database, Part) and database.origin == _UNOPENED:
        database = space.by_id[number] = space.databases[number] = Part(number, database.missing)
    return database


def _put(database: Database, key: bytes, value: Value, deadline_ms: int) -> None:
    database.put(key, value)
    if deadline_ms:
        database.set_deadline(key, deadline_ms)


class _PutBackDatabases:
    """Inverse of an effect on whole databases."""

    def __init__(self, databases: list[Database]) -> None:
        self.databases = list(databases)

    def apply(self, space: Keyspace) -> None:
        space.by_id, space.databases = self.databases, list(self.databases)
        for id, database in enumerate(self.databases):
            database.id = id


class _ScratchAccess(Access):
    """Notes what is touched without having been fetched."""

    __slots__ = (
        "_applied", "_fetched", "_guess", "_guess_length_left", "_home", "_keep_alive", "_looks", "_looks_max",
        "_missing", "_ranges", "_read_other", "_walked", "answers", "use_counts",
    )  # fmt: skip

    def __init__(
        self,
        space: Keyspace,
        rng: Random,
        fetched: set[Name],
        missing: Missing,
        guess: Guess,
        read_other: Guess | None,
        home: HomeKeys | None,
        keep_alive: Callable[[], None],
        ranges: Ranges,
    ) -> None:
        super().__init__(space, rng)
        self._ranges = ranges
        self._read_other = read_other
        self._home = home
        self._keep_alive = keep_alive
        self._looks = 0
        self.notes_new = True
        """Has commands go through `apply` that would put a value into the keyspace without having looked there."""
        self._applied: list[Effect] = []
        """Effects on keys that were looked for: all there are."""
        self._fetched = fetched
        self._guess = guess
        self._guess_length_left = GUESS_LENGTH_MAX
        self._missing = missing
        self._looks_max = max(LOOKS_MIN, LOOKS_PER_KEY * len(fetched))
        self._walked: list[tuple[int, bytes | None]] = []
        """Databases, and patterns of keys whose names the run was told there."""
        self.use_counts: dict[Name, int] | None = None
        """The known LFU counters, by the names that were fetched. It is None if effects carry no counters."""
        self.answers: Answers = {}

    def select(self, number: int) -> None:
        _open(self.space, number)
        super().select(number)

    def begin(self) -> None:
        """Another run begins."""
        self._applied = []

    def _look(self, number: int, key: bytes) -> None:
        part = _open(self.space, number)
        assert isinstance(part, Part | Whole)
        self._looks += 1
        if not self._looks % LOOKS_PER_SIGN:
            self._keep_alive()
        if (part.origin, key) in self._fetched or (isinstance(part, Whole) and part.is_emptied):
            return
        if self._read_other is not None:
            self._load(part, key, self._read_other((part.origin, key)))
            return
        home = self._home
        if home is not None and home.admits((part.origin, key)):
            found = home.read((part.origin, key))
            self._fetched.add((part.origin, key))
            if found is not None:
                _put(part, key, found[0], found[1])
                if self.use_counts is not None:
                    database = home.participant.space.databases[part.origin]
                    self.use_counts[part.origin, key] = database.use_count(key, self.now_ms)
            return
        if isinstance(part, Whole):
            if part.get(key) is None:  # and nobody can make it meanwhile
                self._fetched.add((part.origin, key))
                return
            self._miss_walked(part)
            part.remove(key)  # what stands for its value is for nobody to see
        name = part.origin, key
        if name not in self._missing.names:
            self._missing.names[name] = None
            if isinstance(part, Part):
                self._put_guess(part, name)
        self._missing.looks += 1
        if self._missing.looks > self._looks_max or len(self._missing.names) + len(self._fetched) > NAMES_MAX:
            raise Undeclared

    def _load(self, part: Part | Whole, key: bytes, found: Stored | None) -> None:
        self._fetched.add((part.origin, key))
        if found is not None:
            size = part.size  # it counts this key already
            _put(part, key, found[0], found[1])
            part.size = size

    def _put_guess(self, part: Part, name: Name) -> None:
        guess = self._guess(name) if self._guess_length_left > 0 else None
        if guess is not None:
            value, deadline_ms = guess
            if weight(value) < WEIGHT_MIN:
                self._guess_length_left -= len(value)
                value = copy_value(value)
            _put(part, name[1], value, deadline_ms)

    def _miss_walked(self, part: Whole) -> None:
        """Whoever uses one of the keys that it was told will use the others, too."""
        for pattern in {pattern for origin, pattern in self._walked if origin == part.origin}:
            found = part.keys() if pattern is None else filter(matcher(pattern), part.keys())
            names = [(part.origin, key) for key in found]
            self._missing.names.update(dict.fromkeys(name for name in names if name not in self._fetched))

    def get(self, key: bytes) -> Value | None:
        self._look(self.database.id, key)
        return super().get(key)

    def peek(self, key: bytes) -> Value | None:
        self._look(self.database.id, key)
        return super().peek(key)

    def deadline(self, key: bytes) -> int:
        self._look(self.database.id, key)
        return super().deadline(key)

    def _name(self, number: int, key: bytes) -> Name:
        part = self.space.by_id[number]
        assert isinstance(part, Part | Whole)
        return part.origin, key

    def use_count(self, key: bytes) -> int | None:
        return None if self.use_counts is None else self.use_counts.get(self._name(self.database.id, key))

    def put_used(self, effect: PutValue, idle_ms: int, use_count: int | None) -> None:
        if self.use_counts is not None and use_count is not None:
            effect = changed(effect, use=(self.now_ms, use_count))
            self.use_counts[self._name(effect.db, effect.key)] = use_count
        super().put_used(effect, idle_ms, use_count)

    def walk(self, pattern: bytes | None, kind: type | None = None) -> None:
        if isinstance(self.database, Part):
            raise self.database.lacks_names()
        assert isinstance(self.database, Whole)
        origin = self.database.origin
        if kind is None:
            self._walked.append((origin, pattern))
            return
        database = self.database
        keys = [key for number in database.used_slots() for key, its_kind in database.kinds(number) if its_kind is kind]
        if self._read_other is not None:
            for key in keys:
                self._look(self.database.id, key)
        elif not self.database.is_emptied:
            self._missing.names.update({(origin, key): None for key in keys if (origin, key) not in self._fetched})

    def leaves_looks_to_shards(self, number: int) -> bool:
        """The shards know nothing of a run's changes of definitions and of whole databases."""
        if self._read_other is not None or isinstance(self.space.by_id[number], Whole):
            return False
        return all(effect.key is not None for effect in self.effects)

    def look_at_shards(self, number: int, words: Sequence[bytes], definition: Any = None) -> Any:
        missing, name = self._missing, words[0].decode()
        asked = asked_by(self.in_database(number), Look(number, [*words], definition=definition), len(missing.asked))
        key = name_of(asked)
        missing.asked[key] = asked
        parts = self.answers.get(key)
        is_partial = parts is not None and any(part.is_partial for part in parts)  # a compaction's source is elsewhere
        if is_partial or sum(map(len, missing.asked)) - len(key) > ASKED_BYTES_MAX:
            missing.asked.clear()
            missing.walks.add(number)
            raise Undeclared
        if parts is not None and not is_behind(parts):
            return joined(name, asked.look, parts, partial(asker_of, self), self.rng)
        missing.lacks_answers, missing.is_building = True, missing.is_building or parts is not None
        missing.looks += 1
        if missing.looks > LOOKS_UNANSWERED_MAX:
            raise Undeclared
        return [b"0", []] if name == "SCAN" else None if name == "RANDOMKEY" else []

    def key_range(self, wanted: KeyRange) -> list[Row]:
        database, missing = self.database, self._missing
        assert isinstance(database, Part | Whole)
        if isinstance(database, Whole) and (database.is_emptied or self._read_other is not None):
            self.build_key_order(database.size + 1)
            return super().key_range(wanted)
        own: dict[bytes, Row | None] = {}
        view = self.in_database(self.number)
        view.is_replica = True
        for key in [key for origin, key in self._fetched if origin == database.origin and wanted.includes(key)]:
            value = view.peek(key)
            own[key] = None if value is None else row_of(key, value, wanted)
        found = merged_range(self._ranges, database.origin, wanted, own)
        if isinstance(found, list):
            return found
        missing.is_building = is_building(self._ranges)
        if self._read_other is not None and not missing.is_building:
            missing.walks.add(database.origin)  # its ranges may differ in every run; with all names it needs no more
        else:
            missing.ranges[found] = None
        missing.looks += 1
        if missing.looks > self._looks_max:
            raise Undeclared
        return []

    def is_live(self, key: bytes) -> bool:
        database = self.database
        assert isinstance(database, Whole)
        if database.is_emptied or (database.origin, key) in self._fetched:
            return super().is_live(key)
        return not self.has_expired(key)

    def apply(self, effect: Effect) -> None:
        if effect.key is not None:
            self._look(effect.db, effect.key)
            if self.use_counts is not None and isinstance(effect, Delete):
                self.use_counts.pop(self._name(effect.db, effect.key), None)
        if effect.key is not None or is_change(effect):
            super().apply(effect)
            self._applied.append(effect)
            return
        databases = self.space.by_id
        for number in range(len(databases)):
            _open(self.space, number)
        self.undo.append(_PutBackDatabases(databases))
        if isinstance(effect, FlushDatabase):
            emptied = databases[effect.db]
            assert isinstance(emptied, Part | Whole)
            databases[effect.db] = Whole(effect.db, emptied.origin, is_emptied=True)
        else:
            assert isinstance(effect, ExchangeDatabases)
            first, second = effect.first, effect.second
            _ = databases[first].size  # known only if all shards take part, as they must
            databases[first], databases[second] = databases[second], databases[first]
            databases[first].id, databases[second].id = first, second
        self.space.databases = list(databases)
        self.select(self.number)
        self.effects.append(effect)
        self._applied.append(effect)

    def note(self, effect: Effect, undo: Undo) -> None:
        super().note(effect, undo)
        self._applied.append(effect)

    def rollback_to(self, effect_count: int, undo_count: int) -> None:
        super().rollback_to(effect_count, undo_count)
        del self._applied[effect_count:]

    def has_own_indexes(self) -> bool:
        return True

    def lacking(self) -> int:
        return len(self._missing.names) + int(self._missing.lacks_answers)

    def has_looked(self) -> bool:
        """Whether no command has changed a key behind this view's back, perhaps one that was not fetched."""
        return len(self._applied) == len(self.effects)

    def swap(self, first: int, second: int) -> None:
        self.apply(ExchangeDatabases(first, second))

    def in_database(self, number: int) -> Access:
        other = _ScratchAccess(
            self.space, self.rng, self._fetched, self._missing, self._guess, self._read_other, self._home,
            self._keep_alive, self._ranges,
        )  # fmt: skip
        other.select(number)
        other.now_ms, other.protocol, other.is_replica = self.now_ms, self.protocol, self.is_replica
        other.effects, other.undo, other.notices = self.effects, self.undo, self.notices
        other._walked, other._applied, other.use_counts = self._walked, self._applied, self.use_counts
        return other


class Scratch:
    """The runs of one transaction. `close` has to follow."""

    def __init__(
        self,
        node: Node,
        handlers: Handlers,
        names: Iterable[Name],
        values: Values,
        rng: Random,
        guess: Guess,
        ranges: Ranges,
    ) -> None:
        """
        Args:
            names: all keys that were fetched, existing or not.
            values: of those that exist.
            guess: what a run goes on with that is void already.
            ranges: those that the surveys have.
        """
        self.node = node
        self.handlers = handlers
        config = self.node.definitions()
        self.space = Keyspace(0, config.config)
        self.missing = Missing()
        unopened: Database = Part(_UNOPENED, self.missing)
        self.space.by_id = [unopened] * len(config.by_id)
        self.space.databases = list(self.space.by_id)
        _open(self.space, 0)
        counts = self._survey(values.surveys)
        self.space.scripting = self.handlers.scripting.engine
        self.access = _ScratchAccess(
            self.space, rng, set(names), self.missing, guess, values.read_other, values.home, node.keep_alive, ranges
        )
        if config.config.counts_uses:
            self.access.use_counts = values.use_counts.copy()
        for (database, key), (value, deadline_ms) in values.rows.items():
            _put(_open(self.space, database), key, value, deadline_ms)
        for database, count in counts.items():
            _open(self.space, database).size = count
        self._are_borrowed = values.are_borrowed or values.read_other is not None or values.home is not None
        self._awaited = AwaitedKeys()
        self._awaited.names = values.awaited
        for effect in values.changes:  # one may create the only key of its database
            _open(self.space, effect.db)
        self._undo = values.apply_changes(self.space)
        self.effects: list[Effect] = []
        self.notices: list[tuple[int, bytes, bytes, int]] = []
        self._before = (0, 0, 0)
        """How many effects, inverses and notices there were before the last run."""
        self._values = values
        self._written: set[tuple[int, bytes | None]] = set()
        """This has the keys of the first `_written_count` effects."""
        self._written_count = 0

    def _survey(self, surveys: Iterable[Surveyed]) -> dict[int, int]:
        """Makes databases whole of which all names are known. Returns the sizes of the others, if they are known."""
        counts: dict[int, int] = {}
        for survey in surveys:
            for number, count in enumerate(survey.sizes):
                counts[number] = counts.get(number, 0) + count
            for names in survey.names:
                database = self.space.by_id[names.database]
                if not isinstance(database, Whole):
                    database = Whole(names.database, names.database)
                    self.space.by_id[names.database] = self.space.databases[names.database] = database
                for key, kind in zip(names.keys, names.kinds):
                    database.put(key, NAMED_VALUES[kind])
                for key, deadline_ms in names.deadlines:
                    database.set_deadline(key, deadline_ms)
        return {number: count for number, count in counts.items() if isinstance(self.space.by_id[number], Part)}

    def watches_hold(self, watches: list[WatchedKey]) -> bool:
        """Returns False if a watched key had changed at its leader, has expired since, or was written by a run here."""
        for effect in self.effects[self._written_count :]:
            self._written.add((effect.db, effect.key))
        self._written_count = len(self.effects)
        for watch in watches:
            name = (watch.db, watch.key)
            if name in self._written or watch in self._values.changed:
                return False
            if name in self._values.rows and self.space.databases[watch.db].is_expired(watch.key, self.access.now_ms):
                return False
        return True

    def run(self, request: Request, refusal: str | None) -> None:
        """Runs a request, behind those before. The results of all are of use only if nothing is `missing`.

        A run that raises is rolled back.
        """
        access = self.access
        access.begin()
        self._before = (len(self.effects), len(self._undo), len(self.notices))
        access.is_replica = not request.is_write
        execution = Execution(self.handlers, access, None, is_write=request.is_write, is_shared=False)
        execution.refusal, execution.awaited, execution.follows_others = refusal, self._awaited, bool(self.effects)
        execution.limit(limits.PIPELINE_SECONDS_MAX, limits.REPLY_BYTES_MAX)
        self._awaited.ready.clear()
        try:
            with lent(self.node.definitions(), access) as changes:
                execution.run(request)
                assert access.has_looked(), "a command has changed a key without looking at it"
            note_changes(self.node, request, changes)
            if access.effects:
                self.notices += access.notices
            elif access.notices:
                request.own_notes().notices.extend(access.notices)
            self.effects += self.access.effects
            self._undo += self.access.undo
            self.access.undo = []
        except Undeclared:
            assert self.missing
        finally:
            self.access.rollback()

    def discard_last(self) -> None:
        """Rolls the last run back, and forgets what it has lacked. The runs before it count."""
        effect_count, undo_count, notice_count = self._before
        while len(self._undo) > undo_count:
            self._undo.pop().apply(self.space)
        del self.effects[effect_count:], self.notices[notice_count:]
        self.missing.clear()

    def close(self) -> None:
        """Leaves what was borrowed, or guessed, as it was."""
        while self._undo and (self._are_borrowed or self.missing):
            self._undo.pop().apply(self.space)

    def effects_by_shard(self, owner: Callable[[bytes], int], everywhere: Iterable[int]) -> dict[int, list[Effect]]:
        """What was changed, by shard.

        Args:
            owner: says whose a key is.
            everywhere: the shards that take part, for what is done to whole databases.
        """
        divided: dict[int, list[Effect]] = {}
        is_ordered, last_shard = self.space.config.is_followed and not _ORDERED.isdisjoint(map(type, self.effects)), -1
        for place, effect in enumerate(self.effects):
            for shard in everywhere if effect.key is None else (owner(effect.key),):
                if is_ordered and effect.key is not None and shard != last_shard:
                    divided.setdefault(shard, []).append(Ordinal(effect.db, effect.key, place))
                    last_shard = shard
                divided.setdefault(shard, []).append(effect)
        return divided
