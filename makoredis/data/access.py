"""What a command sees of the world: one transaction's view of the keyspace, the time, and chance.

A command reads through `Access`, and changes only by `apply`, which performs an effect at once and keeps it together
with its inverse. Whoever runs the transaction then takes `effects` for the log and `undo` for a roll-back. What should
happen outside the keyspace (notifications, published messages) is noted here too, and is performed when the
transaction is final, not before.
"""

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any, Final

from makoredis.base.clock import HybridClock
from makoredis.base.errors import ClientError, ReplyTooLong, TooLarge
from makoredis.data import events
from makoredis.data.deadlines import Deadlines
from makoredis.data.effects import Delete, Effect, ExchangeDatabases, HashDelete, PutValue, Undo
from makoredis.data.effects.base import Forget, put_back_record
from makoredis.data.key_order import BUILD_STEP_KEYS, KeyOrder, KeyRange, Row
from makoredis.data.keyspace import Cold, Content, Database, Keyspace, kind_of
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import TYPE_NAMES, Hash, List, Set, SortedSet, Stream, Value

_NEVER: Final = 1 << 61
"""Later than any `now_ms`."""
_Rows = list[Row]
_Fields = list[bytes]
"""Within `Access`, `list` is a method."""
FIELDS_AT_ONCE_MAX: Final = 32
"""A command deletes the expired fields of a hash that it uses if there are no more than this."""
REPLY_BYTES_CEILING: Final = 2 << 30
"""No reply but a single string is longer, whatever its client's limit."""
_SCRIPT_REPLY_BYTES: Final = 256 << 20
"""A script may read this much with one command, even if its client's limit is lower: it has so much memory."""
WRONG_TYPE: Final = ClientError("WRONGTYPE Operation against a key holding the wrong kind of value")


class Access:
    """One transaction's reads and effects on one keyspace.

    Attributes:
        now_ms: the transaction's time, Unix milliseconds; the same for all its commands.
        clock: where that time comes from, if the transaction has a timestamp.
        rng: the only source of chance.
        database: the selected database.
        protocol: 2 or 3, for the few commands whose reply's shape depends on it.
        effects, undo: what was changed, in order.
        notices: notifications and messages to send when final: (class, event, key, database number).
        origin: the client whose transaction this is; 0 = the server's own (active expiry).
        leaves_no_trace: whether using keys is not to count as a use (CLIENT NO-TOUCH).
        lacks_key_order: whether a range was read from an incomplete index, so the transaction has to be repeated.
        may_await_index: whether the request can be repeated when a search index has caught up.
        lacks_index: whether it has to be.
        notes_new: whether a key that comes into being is worth a notification (the class is wanted).
        notes_misses: whether a read of a missing key is worth a notification (a reading command; the class is wanted).
        counts_lookups: whether the present command reads, so that its lookups add to `hits` and `misses`.
        reply_room: how many bytes the present command's reply may have (`check_reply`).
        may_block: whether a blocking command may wait (not inside MULTI or a script).
        may_stream: whether a long range may be read after its command has returned (`commands.long_ranges`).
        unnamed: where keys have to be locked: those that were used though no command names them. None: never mind.
        is_replica: reads on a follower: expired keys are hidden, but never deleted from here.
    """

    __slots__ = (
        "clock",
        "count_receivers",
        "counts_lookups",
        "database",
        "effects",
        "hits",
        "in_script",
        "is_replica",
        "lacks_index",
        "lacks_key_order",
        "leaves_no_trace",
        "may_await_index",
        "may_block",
        "may_stream",
        "misses",
        "notes_absent",
        "notes_misses",
        "notes_new",
        "notices",
        "now_ms",
        "number",
        "protocol",
        "reply_room",
        "rng",
        "space",
        "undo",
        "unnamed",
    )

    def __init__(self, space: Keyspace, rng: Random, number: int = 0, now_ms: int = 0, protocol: int = 2) -> None:
        self.space = space
        self.rng = rng
        self.number = number
        self.database: Database = space.databases[number]
        self.now_ms = now_ms
        self.clock: HybridClock | None = None
        self.protocol = protocol
        self.effects: list[Effect] = []
        self.undo: list[Undo] = []
        self.notices: list[tuple[int, bytes, bytes, int]] = []
        self.notes_new = bool(space.config.notify_events & events.NEW)
        self.notes_misses = False
        self.counts_lookups = False
        self.hits = 0
        self.misses = 0
        self.leaves_no_trace = False
        self.lacks_key_order = False
        self.may_await_index = False
        self.lacks_index = False
        self.reply_room = REPLY_BYTES_CEILING
        self.may_block = False
        self.may_stream = False
        self.in_script = False
        self.is_replica = False
        self.notes_absent = True
        """Whether a key that is looked up may be written next. Then it wakes, and a missing one counts as used."""
        self.unnamed: set[tuple[int, bytes]] | None = None
        self.count_receivers: Callable[[bytes, bool], int] = _nobody

    def read_clock(self, clock: HybridClock, wall_us: int) -> None:
        """Gives the transaction its time."""
        self.clock, self.now_ms = clock, clock.read_ms(wall_us)

    def check_reply(self, size: int) -> None:
        """Raises ReplyTooLong if the present command's reply may not have a size.

        Every reply is checked before it is encoded. A handler that copies a value for each of its arguments, which may
        all be the same, also calls this as it goes.
        """
        if size > self.reply_room and size > self.reply_bytes_max():
            raise ReplyTooLong

    def reply_bytes_max(self) -> int:
        """Returns how long the present command's reply may be."""
        return max(self.reply_room, _SCRIPT_REPLY_BYTES) if self.in_script else self.reply_room

    # -- reading

    def get(self, key: bytes) -> Value | None:
        """The value of a key, None when missing or past its deadline (then its deletion becomes an effect)."""
        database, is_use = self.database, not self.space.config.uses_are_changes
        if self.notes_absent and not self.is_replica:
            value = database.get(key)
            if is_use:
                database.note_use_now(key, self.now_ms)
        else:
            value = database.read(key, self.now_ms, is_use)
        if value is not None:
            deadline_ms = database.deadline(key)  # what `_live` does, without the call
            if deadline_ms != 0 and deadline_ms <= self.now_ms and self._has_deadlines():
                self.expire(key)
                value = None
            elif type(value) is Hash and value.deadlines is not None:
                value = self._live_fields(key, value)
        if value is None:
            self._miss(key)
        elif self.counts_lookups:
            self.hits += 1
        return value

    def _miss(self, key: bytes) -> None:
        if self.counts_lookups:
            self.misses += 1
        if self.notes_misses:
            self.notify(events.KEY_MISS, b"keymiss", key)

    def note_uses(self, names: Iterable[tuple[int, bytes]]) -> None:
        """Counts as using keys, by database number and name, whose values are read elsewhere."""
        if self.space.config.uses_are_changes:
            return
        for number, key in names:
            self.space.databases[number].note_use_now(key, self.now_ms)

    def use_count(self, key: bytes) -> int | None:
        """Returns the LFU counter of a key that was looked up, or None if this view does not know it."""
        return self.database.use_count(key, self.now_ms)

    def peek(self, key: bytes) -> Value | None:
        """The same as `get`, but doesn't count as using the key (TTL, TYPE, EXISTS, OBJECT), and may return a copy."""
        value = self.database.peek(key)
        if value is not None:
            value = self._live(key, value)
        if value is None:
            self._miss(key)
        elif self.counts_lookups:
            self.hits += 1
        return value

    def find(self, key: bytes, *, is_use: bool = False) -> Content | None:
        """The same as `peek`, or as `get`, but a value that is on disk or in a page stays there, unexpanded."""
        database = self.database
        if database.cold_count > 0 or database.resting is not None:
            content = database.head(key)
            if isinstance(content, Cold):
                if not self.has_expired(key):
                    if is_use and not self.space.config.uses_are_changes:
                        database.note_use_now(key, self.now_ms)
                    self.hits += 1 if self.counts_lookups else 0
                    return content
                self.expire(key)
                self._miss(key)
                return None
        return self.get(key) if is_use else self.peek(key)

    def scan(self, key: bytes) -> Value | None:
        """The same as `peek` for one of many keys: a value that is on disk is read, and does not stay in memory."""
        content = self.find(key)
        if isinstance(content, Hash):
            return self.unexpired(content)
        return self.database.scan(key) if isinstance(content, Cold) else content

    def has_passed(self, deadline_ms: int) -> bool:
        return deadline_ms <= self.now_ms and self._has_deadlines()

    def has_expired(self, key: bytes) -> bool:
        return self.database.is_expired(key, self.now_ms) and self._has_deadlines()

    def _has_deadlines(self) -> bool:
        """A standby hides expired keys from readers. The writes of its source still find them."""
        return self.is_replica or not self.space.config.is_standby

    def _live(self, key: bytes, value: Value) -> Value | None:
        """A value as it is now, after what has expired."""
        if self.has_expired(key):
            self.expire(key)
            return None
        if type(value) is Hash:
            return self._live_fields(key, value)
        return value

    def _live_fields(self, key: bytes, value: Hash) -> Hash | None:
        """Returns None if all fields of a hash are past their deadline. Otherwise it deletes those if they are few.

        Many expire in steps (`expire_fields`), and a replica may delete none. So the hash may still have some, and only
        `hash`, `hash_for` and `unexpired` hide them.
        """
        count = self.expired_count(value)
        if count == 0:
            return value
        is_gone = count == len(value)
        if count <= FIELDS_AT_ONCE_MAX:
            self.expire_fields(key, value, count)
        elif is_gone and not self.is_replica:
            self.apply(Delete(self.database.id, key))
            self.space.expired_field_count += count
            self.notify_fields(b"hexpired", key, value.names() if self.notes_fields() else ())
        if is_gone and not self.is_replica:
            self.notify(events.GENERIC, b"del", key)
        return None if is_gone else value

    def expired_count(self, value: Hash) -> int:
        """Returns how many fields of a hash are past their deadline."""
        deadlines = value.deadlines
        count = 0 if deadlines is None else deadlines.due_count(self.now_ms)
        return count if count and self._has_deadlines() else 0

    def is_field_expired(self, value: Hash, field: bytes) -> bool:
        return value.deadlines is not None and self.has_passed(value.deadlines.by_name.get(field, _NEVER))

    def expire_fields(self, key: bytes, value: Hash, count_max: int) -> int:
        """Deletes the earliest of the fields that are past their deadline, except on a replica. Returns how many."""
        if self.is_replica or value.deadlines is None or not self._has_deadlines():
            return 0
        fields = value.deadlines.due(self.now_ms, count_max)
        self._delete_expired(key, fields)
        return len(fields)

    def _delete_expired(self, key: bytes, fields: _Fields) -> None:
        if len(fields) > 0:
            self.apply(HashDelete(self.database.id, key, fields))
            self.space.expired_field_count += len(fields)
            self.notify_fields(b"hexpired", key, fields)

    def unexpired(self, value: Hash, fields: Iterable[bytes] | None = None) -> Hash:
        """Returns a hash for reading some fields, or all: a copy of the live ones among them if any has expired."""
        deadlines = value.deadlines
        if deadlines is None or self.expired_count(value) == 0:
            return value
        by_name, now_ms, wanted = deadlines.by_name, self.now_ms, value.fields if fields is None else {}
        for field in fields or ():
            content = value.get(field)
            if content is not None:
                wanted[field] = content
        live = {field: content for field, content in wanted.items() if by_name.get(field, _NEVER) > now_ms}
        copy = Hash(live)
        copy.deadlines = Deadlines({field: by_name[field] for field in live if field in by_name})
        return copy

    def get_unnamed(self, key: bytes) -> Value | None:
        """The same as `get` for a key that no command names: another value does."""
        if self.unnamed is not None:
            self.unnamed.add((self.database.id, key))
        return self.get(key)

    def string(self, key: bytes) -> bytes | bytearray | None:
        """Raises (as all typed reads): ClientError WRONGTYPE when the key holds something else."""
        value = self.get(key)
        if value is None or isinstance(value, (bytes, bytearray)):
            return value
        raise WRONG_TYPE

    def list(self, key: bytes) -> List | None:
        value = self.get(key)
        if value is None or isinstance(value, List):
            return value
        raise WRONG_TYPE

    def stored_hash(self, key: bytes) -> Hash | None:
        """Returns a hash that may have fields past their deadline, beside at least one that is not."""
        value = self.get(key)
        if value is None or isinstance(value, Hash):
            return value
        raise WRONG_TYPE

    def hash(self, key: bytes) -> Hash | None:
        """Returns a hash for reading all its fields. It may be a copy."""
        value = self.stored_hash(key)
        return value if value is None or value.deadlines is None else self.unexpired(value)

    def hash_for(self, key: bytes, fields: Sequence[bytes]) -> Hash | None:
        """Returns a hash for reading or changing these fields, of which none is past its deadline any more."""
        return self.expire_among(key, self.stored_hash(key), fields)

    def expire_among(self, key: bytes, value: Hash | None, fields: Sequence[bytes]) -> Hash | None:
        """Expires these fields of a `stored_hash` that was read before the fields were parsed."""
        if value is None or self.expired_count(value) == 0:
            return value
        if self.is_replica:
            return self.unexpired(value, fields)
        self._delete_expired(key, [field for field in dict.fromkeys(fields) if self.is_field_expired(value, field)])
        return value

    def hash_for_one(self, key: bytes, field: bytes) -> Hash | None:
        """The same as `hash_for`, without the cost of a list for the usual hash."""
        value = self.stored_hash(key)
        if value is None or not self.is_field_expired(value, field):
            return value
        if self.is_replica:
            return Hash()
        self._delete_expired(key, [field])
        return value

    def set(self, key: bytes) -> Set | None:
        value = self.get(key)
        if value is None or isinstance(value, Set):
            return value
        raise WRONG_TYPE

    def sorted_set(self, key: bytes) -> SortedSet | None:
        value = self.get(key)
        if value is None or isinstance(value, SortedSet):
            return value
        raise WRONG_TYPE

    def stream(self, key: bytes) -> Stream | None:
        value = self.get(key)
        if value is None or isinstance(value, Stream):
            return value
        raise WRONG_TYPE

    def deadline(self, key: bytes) -> int:
        """When a key expires, Unix milliseconds; 0 = never."""
        return self.database.deadline(key)

    def walk(self, pattern: bytes | None, kind: type | None = None) -> None:
        """A walk over all keys of the database begins or goes on, or over those that match. Not every view has them.

        Args:
            kind: the type of values that will be looked at on the way; None: only names are wanted.
        """

    def leaves_looks_to_shards(self, number: int) -> bool:
        """Returns whether a command on all keys of a database has to use `look_at_shards`."""
        return False

    def look_at_shards(self, number: int, words: Sequence[bytes], definition: Any = None) -> Any:
        """Returns the reply of such a command, which may concern a search index. Raises: ClientError."""
        raise NotImplementedError

    def build_key_order(self, count: int = BUILD_STEP_KEYS) -> bool:
        """Adds up to about `count` keys to the database's ordered index. Returns whether it is complete."""
        database = self.database
        if database.order is None:
            database.order = KeyOrder()
        return database.order.build(database.scan_slot, count)

    def key_range(self, wanted: KeyRange) -> _Rows:
        """The live keys of a range, in its direction. It counts as no use of them, and deletes no expired one.

        If one more step does not complete the index, it sets `lacks_key_order`, and the result means nothing.
        """
        if not self.build_key_order():
            self.lacks_key_order = True
            return []
        order, view = self.database.order, self.in_database(self.number)
        assert order is not None
        view.is_replica, view.notes_misses = True, False
        rows: _Rows = []
        for key in order.keys(wanted):
            if len(rows) == wanted.limit:
                break
            value = view.peek(key) if wanted.has_values else view.find(key)
            if value is not None:
                rows.append(row_of(key, value, wanted))
        return rows

    def has_own_indexes(self) -> bool:
        """Whether search indexes are built for this transaction alone, so that no background work completes them."""
        return False

    def lacking(self) -> int:
        """How many keys were touched that are not in this view; if any, the transaction will have to be repeated."""
        return 0

    def is_live(self, key: bytes) -> bool:
        """Whether a key that was met on such a walk is not past its deadline."""
        return not self.database.may_be_due(key, self.now_ms) or self.find(key) is not None

    # -- changing

    def apply(self, effect: Effect) -> None:
        """Performs an effect now, as part of this transaction. Raises: TooLarge, and then it has to be rolled back."""
        is_bounded = self.space.config.value_bytes_max > 0
        if is_bounded:
            self.database.tally.settle()
        undo = effect.apply(self.space)
        self.undo.append(undo)
        self.effects.append(effect)
        if self.space.config.uses_are_changes:
            note_change(self.space, effect, self.now_ms)
        if is_bounded:
            self._check_growth()
        if self.notes_new and isinstance(undo, Forget):
            self.notify(events.NEW, b"new", undo.key)

    def put_used(self, effect: PutValue, idle_ms: int, use_count: int | None) -> None:
        """Applies the effect, and notes how long ago and how often its value was used."""
        self.apply(effect)
        self.database.note_use(effect.key, self.now_ms, idle_ms, use_count)

    def note(self, effect: Effect, undo: Undo) -> None:
        """Takes over an effect on an existing key that was just performed on the very value this transaction has read,
        which saves `apply`'s second look-up of the key. `Database.will_change` comes before such a change."""
        if self.space.has_frozen and hasattr(undo, "noted"):  # it has changed a buffer in place
            undo.noted(self.space)
        self.undo.append(undo)
        self.effects.append(effect)
        if self.space.config.uses_are_changes:
            note_change(self.space, effect, self.now_ms)
        if self.space.config.value_bytes_max > 0:
            self._check_growth()

    def _check_growth(self) -> None:
        size, size_max = self.database.tally.grown_bytes(), self.space.config.value_bytes_max
        self.database.tally.settle()
        if size > size_max:
            raise TooLarge(
                f"this write would make a value take {size / 2**20:,.1f} MB of memory, and maxmemory allows "
                f"{size_max / 2**20:,.1f} MB for one; remove elements, split the value, or raise maxmemory"
            )

    def delete(self, key: bytes) -> bool:
        """Deletes a key; False if it did not exist."""
        if self.find(key, is_use=True) is None:
            return False
        self.apply(Delete(self.database.id, key))
        return True

    def expire(self, key: bytes) -> None:
        """Deletes a key because its deadline has passed. On a replica only the leader's log may do that."""
        if not self.is_replica:
            self.apply(Delete(self.database.id, key))
            self._note_expired(key)

    def expire_page(self, keys: _Fields) -> None:
        """Does the same for the keys that `Database.due_in_page` has just returned, with one change of their page."""
        db, removed = self.database.id, self.database.remove_due_in_page(self.now_ms)
        for at in range(len(keys)):
            self.effects.append(Delete(db, keys[at]))
            self.undo.append(put_back_record(db, keys[at], removed[at]))
            self._note_expired(keys[at])

    def _note_expired(self, key: bytes) -> None:
        self.database.forget_use(key)
        self.space.expired_count += 1
        self.notify(events.EXPIRED, b"expired", key)

    def swap(self, first: int, second: int) -> None:
        """Exchanges two databases (SWAPDB)."""
        self.apply(ExchangeDatabases(first, second))
        self.select(self.number)

    def select(self, number: int) -> None:
        """Goes to another database for the commands that follow in this transaction."""
        self.number = number
        self.database = self.space.databases[number]

    def in_database(self, number: int) -> "Access":
        """The same transaction, seen from another database (COPY … DB, MOVE)."""
        other = Access(self.space, self.rng, number, self.now_ms, self.protocol)
        other.effects, other.undo, other.notices = self.effects, self.undo, self.notices
        other.is_replica = self.is_replica
        other.notes_misses = self.notes_misses
        return other

    def rollback(self) -> None:
        """Takes back every effect so far."""
        for undo in reversed(self.undo):
            undo.apply(self.space)
        self.effects, self.undo, self.notices = [], [], []

    def rollback_to(self, effect_count: int, undo_count: int) -> None:
        """Takes back what was done since there were so many of either. Nothing was to be told of it."""
        while len(self.undo) > undo_count:
            self.undo.pop().apply(self.space)
        del self.effects[effect_count:]

    # -- for when the transaction is final

    def notify(self, event_class: int, event: bytes, key: bytes) -> None:
        """Notes a keyspace notification, if anybody wants its class."""
        if self.space.config.notify_events & event_class:
            self.notices.append((event_class, event, key, self.number))

    def notes_fields(self) -> bool:
        """Returns whether anybody wants to hear which fields of a hash have changed."""
        wanted = self.space.config.notify_events
        return wanted & events.HASH != 0 and wanted & events.SUBKEY_CHANNELS != 0

    def notify_fields(self, event: bytes, key: bytes, fields: Sequence[bytes]) -> None:
        """Notes a keyspace notification about some fields of a hash."""
        self.notify(events.HASH, event, key)
        if self.notes_fields():
            self.notices.append((events.FIELDS, events.fields_text(event, fields), key, self.number))

    def notify_overwritten(self, key: bytes, old: Content | None, kind: type) -> None:
        """Notes that a value of this type has replaced the old one as a whole, if there was one."""
        if old is not None and self.space.config.notify_events & (events.OVERWRITTEN | events.TYPE_CHANGED):
            self.notify(events.OVERWRITTEN, b"overwritten", key)
            if TYPE_NAMES[kind_of(old)] != TYPE_NAMES[kind]:
                self.notify(events.TYPE_CHANGED, b"type_changed", key)

    def publish(self, channel: bytes, message: bytes, is_sharded: bool = False) -> int:
        """Notes a message for a channel. Returns how many clients would get it now."""
        self.notices.append((events.SHARD_MESSAGE if is_sharded else events.MESSAGE, message, channel, 0))
        return self.count_receivers(channel, is_sharded)

    def force_record(self) -> None:
        """Has the transaction logged even if it changes nothing, by a notice of no class."""
        self.notices.append((0, b"", b"", 0))


def note_change(space: Keyspace, effect: Effect, now_ms: int) -> None:
    """Counts an applied effect as a use of its key, for the LRM policies."""
    key = effect.key
    if key is not None and 0 <= effect.db < SLOT_TABLE_DB and not isinstance(effect, Delete):
        space.by_id[effect.db].note_any_use(key, now_ms)


def first_deadline(database: Database, key: bytes) -> int:
    """When a key or the first of its fields expires, Unix milliseconds; 0: never."""
    deadline = database.deadline(key)
    value = database.stored(key) if len(database.hash_deadlines.by_name) > 0 else None
    if type(value) is Hash and value.deadlines is not None:
        of_field = value.deadlines.next() or deadline
        return min(deadline or of_field, of_field)
    return deadline


def row_of(key: bytes, value: Content, wanted: KeyRange) -> Row:
    """What a range shows of a key."""
    return key, bytes(value) if wanted.has_values and isinstance(value, (bytes, bytearray)) else None


def _nobody(channel: bytes, is_sharded: bool) -> int:
    return 0
