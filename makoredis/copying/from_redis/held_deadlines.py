"""Keeps keys from expiring on a server while a Redis's writes are replayed on it.

A replication stream and an append-only file assume that their reader never expires a key or hash field by itself: the
master sends DEL or HDEL. A reader that lags would otherwise drop a key whose deadline a later write renews. So every
deadline is moved ahead by `SHIFT_MS` on its way to the server, and moved back at the end (docs/adr/0220).

Invariants:
* only deadlines between `SHIFT_MS` and `SHIFT_MS + HELD_BEFORE_MS` are held ones;
* `_keys` contains every key that has a held deadline, and may contain others. The release touches no other key, so
  several tools can write to one server;
* a key's deadline that is released early lies behind `horizon_ms`, so the replay must be complete before that time.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import islice
from math import inf
from operator import gt, lt

from makoredis.base.uptime import monotonic
from makoredis.client.wire import BATCH_KEYS, Failed, Words, plain
from makoredis.copying.loader.requests import field_deadlines
from makoredis.copying.loader.target import Target
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import Entry
from makoredis.data.rdb.payload import dump, is_intact, restore
from makoredis.data.rdb.types import HASH_LISTPACK_DEADLINES, OPCODE_KEY_NOTES, VALKEY_HASH_DEADLINES
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.values import Hash, Value
from makoredis.server.state.takeovers import HELD_BEFORE_MS, SHIFT_MS, released
from resp.parser import Request
from resp.replies import Reply

SAMPLE_KEYS = 4096
_UNITS = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""Milliseconds per unit, and whether the time is relative."""
_EXPIRE = {b"EXPIRE": b"EX", b"PEXPIRE": b"PX", b"EXPIREAT": b"EXAT", b"PEXPIREAT": b"PXAT"}
_FIELD_EXPIRE = {b"H" + name: unit for name, unit in _EXPIRE.items()}
_SETEX = {b"SETEX": b"EX", b"PSETEX": b"PX"}
_FIRST_OPTION = {b"SET": 3, b"GETEX": 2, b"HSETEX": 2, b"HGETEX": 2}
_WITH_OPERAND = (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE")
_HAS_FIELD_DEADLINES = range(VALKEY_HASH_DEADLINES, HASH_LISTPACK_DEADLINES + 1)


class HeldDeadlines:
    """The deadlines that one replay has moved ahead."""

    def __init__(self) -> None:
        self._keys: defaultdict[int, dict[bytes, bool]] = defaultdict(dict)
        """By database and key: whether fields of it may have held deadlines."""
        self.horizon_ms: float = inf
        """Keys' deadlines behind this moment are not held."""
        self.are_exact = True
        """False once a deadline was relative (Redis before 7.0): it then counts from the replay, so it is later."""
        self.are_fields_in_order = True
        """This is False once a field had a deadline that is truly later than held ones, but has a lower number."""

    def hold_entry(self, entry: Entry) -> Entry:
        """A key of an RDB file as it is to be written. Raises: Failed."""
        self._hold_fields(entry.db, entry.key, entry.value)
        if not entry.deadline_ms:
            return entry
        held_ms = self._hold(entry.db, [entry.key], entry.deadline_ms)
        return Entry(entry.db, entry.key, entry.value, held_ms, entry.position)

    def hold_command(self, db: int, request: Request) -> Request:
        """A write, whose name is in capitals, as it is to be sent.

        Raises: Failed; ValueError or IndexError if it is malformed.
        """
        name, keys = request[0], request[1:2]
        if name in _EXPIRE:
            # Without NX, GT and the like: the source sends only those whose condition was met.
            return [b"PEXPIREAT", *keys, self._hold_time(db, keys, _EXPIRE[name], request[2])]
        if name in _FIELD_EXPIRE:
            held = self._hold_time(db, keys, _FIELD_EXPIRE[name], request[2], of_fields=True)
            return [b"HPEXPIREAT", *keys, held, *request[3:]]
        if name in _SETEX:
            return [b"SET", *keys, request[3], b"PXAT", self._hold_time(db, keys, _SETEX[name], request[2])]
        if name in _FIRST_OPTION:
            return self._hold_option(db, keys, request, _FIRST_OPTION[name])
        if name == b"MSETEX":
            end = 2 + 2 * int(request[1])
            return self._hold_option(db, request[2:end:2], request, end)
        if name in (b"RESTORE", b"RESTORE-ASKING"):
            return self._hold_restore(db, request)
        self._track(db, request)
        return request

    def __len__(self) -> int:
        """Returns how many keys may have held deadlines."""
        return sum(map(len, self._keys.values()))

    def reading_seconds(self, target: Target, between: Callable[[], None]) -> float:
        """Estimates from a sample how long it takes to read all held deadlines, beside `between`. Raises: Refused."""
        sample = list(islice(((db, key) for db, keys in self._keys.items() for key in keys), SAMPLE_KEYS))
        began = monotonic()
        for at in range(0, len(sample), BATCH_KEYS):
            target.ask_all([(db, (b"PEXPIRETIME", key)) for db, key in sample[at : at + BATCH_KEYS]])
            between()
        return (monotonic() - began) * len(self) / max(1, len(sample))

    def release_behind(self, target: Target, horizon_ms: int, between: Callable[[], None]) -> None:
        """Releases the keys' deadlines behind a moment, while `between` goes on with the replay. Raises: Refused."""
        self.horizon_ms = min(self.horizon_ms, horizon_ms)
        names = iter([(db, key) for db, keys in self._keys.items() for key, of_fields in keys.items() if not of_fields])
        while batch := list(islice(names, BATCH_KEYS)):
            releases: list[tuple[int, Words]] = []
            for (db, key), held_ms in zip(batch, target.ask_all([(db, (b"PEXPIRETIME", key)) for db, key in batch])):
                assert isinstance(held_ms, int)
                is_held = released(held_ms) != held_ms
                if self._keys[db].get(key) is False and (not is_held or released(held_ms) > self.horizon_ms):
                    del self._keys[db][key]
                    releases += [(db, (b"PEXPIREAT", key, b"%d" % released(held_ms)))] * is_held
            target.ask_all(releases)
            between()

    def release(self, target: Target, between: Callable[[], None] = lambda: None) -> None:
        """Gives all keys and fields their true deadlines. Those that have passed are deleted. Raises: Refused."""
        names = (((db, key), flag) for db, keys in self._keys.items() for key, flag in keys.items())
        while batch := list(islice(names, BATCH_KEYS)):
            release_keys(target, iter(batch))
            between()
        self._keys.clear()

    def _hold(self, db: int, keys: list[bytes], deadline_ms: int, *, of_fields: bool = False) -> int:
        if released(deadline_ms) != deadline_ms:
            raise Failed(f"{keys[0]!r} expires between the years 3554 and 3712, which is not supported; change its TTL")
        if deadline_ms >= HELD_BEFORE_MS:
            self.are_fields_in_order &= not of_fields or deadline_ms > SHIFT_MS
            return deadline_ms
        if deadline_ms > self.horizon_ms and not of_fields:
            return deadline_ms
        for key in keys:
            self._note(db, key, of_fields=of_fields)
        return max(1, deadline_ms) + SHIFT_MS

    def _note(self, db: int, key: bytes, *, of_fields: bool) -> None:
        self._keys[db][key] = of_fields or self._keys[db].get(key, False)

    def _hold_time(self, db: int, keys: list[bytes], unit: bytes, amount: bytes, *, of_fields: bool = False) -> bytes:
        factor, is_relative = _UNITS[unit]
        deadline_ms = int(amount) * factor
        if is_relative:
            self.are_exact = False
            deadline_ms += time.time_ns() // 1_000_000
        return b"%d" % self._hold(db, keys, deadline_ms, of_fields=of_fields)

    def _hold_option(self, db: int, keys: list[bytes], request: Request, at: int) -> Request:
        """For a command that may have `EX seconds` or the like among the options that begin at a position."""
        while at < len(request) and (word := request[at].upper()) != b"FIELDS":
            if word in _UNITS:
                held = self._hold_time(db, keys, word, request[at + 1], of_fields=request[0].startswith(b"H"))
                return [*request[:at], b"PXAT", held, *request[at + 2 :]]
            at += 2 if word in _WITH_OPERAND else 1
        return request

    def _hold_fields(self, db: int, key: bytes, value: Value) -> None:
        for field, deadline_ms in field_deadlines(value).items():
            assert isinstance(value, Hash)
            value.set_deadline(field, self._hold(db, [key], deadline_ms, of_fields=True))

    def _hold_restore(self, db: int, request: Request) -> Request:
        _, key, ttl, payload, *options = request
        if payload[0] in (*_HAS_FIELD_DEADLINES, OPCODE_KEY_NOTES) and is_intact(payload):
            try:
                value = restore(payload)
            except BadFormat as error:
                raise ValueError(error) from None
            self._hold_fields(db, key, value)
            payload = dump(value, DataConfig())
        others = [word for word in options if word.upper() != b"ABSTTL"]
        if int(ttl):
            ttl = self._hold_time(db, [key], b"PX" if others == options else b"PXAT", ttl)
        return [b"RESTORE", key, ttl, payload, *others, b"ABSTTL"]

    def _track(self, db: int, request: Request) -> None:
        """Follows held deadlines to other keys and databases, and forgets deleted keys."""
        name, keys = request[0], self._keys[db]
        if name in (b"DEL", b"UNLINK"):
            for key in request[1:]:
                keys.pop(key, None)
        elif name in (b"RENAME", b"RENAMENX", b"COPY") and request[1] in keys:
            options = [word.upper() for word in request[3:]]
            target = int(options[options.index(b"DB") + 1]) if b"DB" in options else db
            self._note(target, request[2], of_fields=keys[request[1]])
        elif name == b"MOVE" and request[1] in keys:
            self._note(int(request[2]), request[1], of_fields=keys[request[1]])
        elif name == b"SWAPDB":
            first, second = int(request[1]), int(request[2])
            self._keys[first], self._keys[second] = self._keys[second], self._keys[first]
        elif name == b"FLUSHDB":
            keys.clear()
        elif name == b"FLUSHALL":
            self._keys.clear()
        elif name in (b"EVAL", b"EVALSHA"):  # Redis before 5.0 sends scripts, which may rename their keys
            self.are_exact = False
            for key in request[3 : 3 + int(request[2])]:
                self._note(db, key, of_fields=False)


def is_expiry(target: Target, db: int, request: Request, now_ms: int) -> bool:
    """Returns whether a write deletes only keys or fields whose true deadlines have passed, or that are gone."""
    if request[0] in (b"DEL", b"UNLINK"):
        deadlines = plain(target.ask_all([(db, (b"PEXPIRETIME", key)) for key in request[1:]]))
    elif request[0] == b"HDEL":
        fields = b"FIELDS", b"%d" % len(request[2:]), *request[2:]
        (deadlines,) = plain(target.ask_all([(db, (b"HPEXPIRETIME", request[1], *fields))]))
    else:
        return False
    return all(each != -1 and released(each) <= now_ms for each in deadlines)


def without_comparison(target: Target, db: int, request: Request) -> list[Request]:
    """Returns a held `HPEXPIREAT … GT` or `LT` as a command on the fields that truly meet its condition, if any do."""
    name, key, held_ms, condition, *rest = request
    (present,) = target.ask_all([(db, (b"HPEXPIRETIME", key, *rest))])
    meets = gt if condition.upper() == b"GT" else lt
    deadlines = [inf if each < 0 else released(each) for each in plain(present)]
    fields = [field for field, each in zip(rest[2:], deadlines) if meets(released(int(held_ms)), each)]
    return [[name, key, held_ms, b"FIELDS", b"%d" % len(fields), *fields]] if fields else []


def release_keys(target: Target, keys: Iterator[tuple[tuple[int, bytes], bool]]) -> int:
    """Moves held deadlines back, and returns their number.

    Each key has its database, and whether its fields may have some. Raises: Refused.
    """
    count = 0
    while batch := dict(islice(keys, BATCH_KEYS)):
        count += len(target.ask_all(list(_releases(target, batch))))
    return count


def _releases(target: Target, batch: dict[tuple[int, bytes], bool]) -> Iterator[tuple[int, Words]]:
    def ask(command: bytes, names: list[tuple[int, bytes]]) -> Iterator[tuple[tuple[int, bytes], Reply]]:
        return zip(names, target.ask_all([(db, (command, key)) for db, key in names]))

    for (db, key), deadline_ms in ask(b"PEXPIRETIME", list(batch)):
        assert isinstance(deadline_ms, int)
        if released(deadline_ms) != deadline_ms:
            yield db, (b"PEXPIREAT", key, b"%d" % released(deadline_ms))
    types = ask(b"TYPE", [name for name, of_fields in batch.items() if of_fields])
    for (db, key), payload in ask(b"DUMP", [name for name, kind in types if plain(kind) == "hash"]):
        if isinstance(payload, bytes) and payload[0] in _HAS_FIELD_DEADLINES:
            for field, held_ms in field_deadlines(restore(payload)).items():
                if released(held_ms) != held_ms:
                    yield db, (b"HPEXPIREAT", key, b"%d" % released(held_ms), b"FIELDS", b"1", field)
