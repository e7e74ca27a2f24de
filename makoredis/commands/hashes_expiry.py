"""Deadlines of single fields of a hash: HEXPIRE and its relatives, of Redis 7.4, and HGETEX and HSETEX, of 8.0.

Each of 7.4 answers an array with one integer per field, in which -2 stands for "no such field (or no such hash)".
"""

from collections.abc import Callable, Sequence

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import (
    INT64_MAX,
    OTHER,
    SYNTAX_ERROR,
    Counts,
    counted,
    each_option,
    int64,
    ranged,
    wrong_arity,
)
from makoredis.commands.deadlines import KEYWORDS
from makoredis.commands.hashes import remove_fields
from makoredis.commands.publishing import publish_fields
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.deadlines import FIELD_DEADLINE_MAX
from makoredis.data.effects import HashExpire, HashSet
from makoredis.data.values import Hash
from resp.replies import Reply

_NO_FIELD, _NO_DEADLINE = -2, -1
_NOT_MET, _SET, _DELETED = 0, 1, 2
_FIELD_COUNT_MAX = 2**31 - 1

_NEGATIVE = ClientError("ERR invalid expire time, must be >= 0")
_NO_FIELDS_KEYWORD = ClientError("ERR Mandatory argument FIELDS is missing or not at the right position")
_FIELD_COUNT_TOO_SMALL = ClientError("ERR Parameter `numFields` should be greater than 0")
_FIELD_COUNT_NOT_POSITIVE = ClientError("ERR Number of fields must be a positive integer")
_FIELD_COUNT_WRONG = ClientError("ERR The `numfields` parameter must match the number of arguments")
_FIELD_COUNT_INVALID = ClientError("ERR invalid number of fields")
_ONE_CONDITION = ClientError("ERR Only one of FXX or FNX arguments can be specified")
_MANY_CONDITIONS = ClientError("ERR Multiple condition flags specified")
_FIELDS_MISSING = ClientError("ERR missing FIELDS argument")
_FIELDS_TWICE = ClientError("ERR FIELDS keyword specified multiple times")
_FIELDS_EMPTY = ClientError("ERR FIELDS requires at least numfields and one field argument")
_TOO_FEW_FIELDS = ClientError("ERR wrong number of arguments")
_TIME_MISSING = ClientError("ERR missing expire time")

_CONDITIONS: dict[bytes, Callable[[int, int], bool]] = {
    b"NX": lambda old, new: old == 0,
    b"XX": lambda old, new: old != 0,
    b"GT": lambda old, new: 0 < old < new,
    b"LT": lambda old, new: old == 0 or new < old,
}
"""Whether a deadline may replace the old one (0 = none)."""
_EXPIRE_OPTIONS: Counts = {**dict.fromkeys(_CONDITIONS, 0), b"FIELDS": counted(1), OTHER: 1}
_GET_OPTIONS: Counts = {**dict.fromkeys(KEYWORDS, 1), b"PERSIST": 0, b"FIELDS": counted(1), OTHER: 1}
_SET_OPTIONS: Counts = {**dict.fromkeys(KEYWORDS, 1), b"KEEPTTL": 0, b"FIELDS": counted(2), OTHER: 1}
_SET_OPTIONS.update(dict.fromkeys((b"FNX", b"FXX", b"NX", b"XX"), 0))


@command("HEXPIRE", "Sets expiry for hash fields using relative time in seconds.")
def hexpire(access: Access, key: bytes, time: bytes, *rest: bytes) -> Reply:
    return _expire(access, "hexpire", key, time, 1000, access.now_ms, rest)


@command("HPEXPIRE", "Sets expiry for hash fields using relative time in milliseconds.")
def hpexpire(access: Access, key: bytes, time: bytes, *rest: bytes) -> Reply:
    return _expire(access, "hpexpire", key, time, 1, access.now_ms, rest)


@command("HEXPIREAT", "Sets expiry for hash fields using an absolute Unix time in seconds.")
def hexpireat(access: Access, key: bytes, time: bytes, *rest: bytes) -> Reply:
    return _expire(access, "hexpireat", key, time, 1000, 0, rest)


@command("HPEXPIREAT", "Sets expiry for hash fields using an absolute Unix time in milliseconds.")
def hpexpireat(access: Access, key: bytes, time: bytes, *rest: bytes) -> Reply:
    return _expire(access, "hpexpireat", key, time, 1, 0, rest)


def _expire(access: Access, name: str, key: bytes, time: bytes, unit: int, base: int, rest: tuple[bytes, ...]) -> Reply:
    """`time` counts in `unit` milliseconds from `base` on; `rest` has FIELDS, and perhaps a condition."""
    value = access.stored_hash(key)
    deadline = _deadline(name, time, unit, base)
    condition, fields = _expire_arguments(rest)
    value = access.expire_among(key, value, fields)
    if value is None:
        return [_NO_FIELD] * len(fields)
    old = value.deadlines.by_name if value.deadlines is not None else {}
    is_past = access.has_passed(deadline)
    chosen: dict[bytes, None] = {}
    results: list[int] = []
    for field in fields:
        if (field not in old and field not in value) or (is_past and field in chosen):
            results.append(_NO_FIELD)
        elif condition is not None and not condition(deadline if field in chosen else old.get(field, 0), deadline):
            results.append(_NOT_MET)
        else:
            chosen[field] = None
            results.append(_DELETED if is_past else _SET)
    if chosen:
        _put_deadline(access, key, value, list(chosen), deadline)
    return results


def _expire_arguments(rest: tuple[bytes, ...]) -> tuple[Callable[[int, int], bool] | None, list[bytes]]:
    """Returns the condition, which may stand before or behind the fields, and the fields."""
    conditions: dict[bytes, None] = {}
    fields: list[bytes] = []
    for option, values in each_option(rest, _EXPIRE_OPTIONS):
        if option in _CONDITIONS:
            conditions[option] = None
        elif option == OTHER and values[0].upper() != b"FIELDS":
            raise _unknown(values[0])
        elif fields:
            raise _FIELDS_TWICE
        elif len(values) < 2:
            raise _FIELDS_EMPTY
        else:
            fields = _listed(values, 1, _FIELD_COUNT_TOO_SMALL)
    if not fields:
        raise _FIELDS_MISSING
    if len(conditions) > 1:
        raise _MANY_CONDITIONS
    return _CONDITIONS[next(iter(conditions))] if conditions else None, fields


def _listed(values: tuple[bytes, ...], width: int, count_error: ClientError) -> list[bytes]:
    """Returns the arguments behind a count of fields, with `width` of them for each field."""
    if width * ranged(values[0], 1, _FIELD_COUNT_MAX, count_error) >= len(values):
        raise _TOO_FEW_FIELDS
    return list(values[1:])


def _unknown(word: bytes) -> ClientError:
    return ClientError(f"ERR unknown argument: {printable(word)}")


def _put_deadline(access: Access, key: bytes, value: Hash, fields: list[bytes], deadline: int) -> None:
    """Sets when fields, all of which are in the hash at `key`, expire; in the past, they go."""
    if access.has_passed(deadline):
        access.space.expired_field_count += len(fields)
        remove_fields(access, key, value, fields)
    else:
        access.apply(HashExpire(access.database.id, key, fields, deadline))
        access.notify_fields(b"hexpire", key, fields)


def _deadline(name: str, time: bytes, unit: int, base: int) -> int:
    amount = int64(time)
    if amount < 0:
        raise _NEGATIVE
    deadline = amount * unit + base
    if deadline > FIELD_DEADLINE_MAX:
        raise ClientError(f"ERR invalid expire time in '{name}' command")
    return deadline


def _deadline_option(access: Access, name: str, keyword: bytes, time: bytes) -> int:
    """The deadline that `EX seconds`, `PX milliseconds`, `EXAT` or `PXAT` says."""
    unit = 1000 if keyword in (b"EX", b"EXAT") else 1
    return _deadline(name, time, unit, access.now_ms if keyword in (b"EX", b"PX") else 0)


def _named(access: Access, key: bytes, value: Hash | None, rest: Sequence[bytes]) -> tuple[Hash | None, list[bytes]]:
    """Parses `FIELDS numfields field …`. Returns the hash in which none of them has expired, and the fields."""
    if rest[0].upper() != b"FIELDS":
        raise _NO_FIELDS_KEYWORD
    fields = list(rest[2:])
    if ranged(rest[1], 1, INT64_MAX, _FIELD_COUNT_NOT_POSITIVE) != len(fields):
        raise _FIELD_COUNT_WRONG
    return access.expire_among(key, value, fields), fields


@command("HTTL", "Returns the TTL in seconds of a hash field.")
def httl(access: Access, key: bytes, *rest: bytes) -> Reply:
    return _deadlines(access, key, rest, lambda deadline: max(0, deadline + 999 - access.now_ms) // 1000)


@command("HPTTL", "Returns the TTL in milliseconds of a hash field.")
def hpttl(access: Access, key: bytes, *rest: bytes) -> Reply:
    return _deadlines(access, key, rest, lambda deadline: max(0, deadline - access.now_ms))


@command("HEXPIRETIME", "Returns the expiration time of a hash field as a Unix timestamp, in seconds.")
def hexpiretime(access: Access, key: bytes, *rest: bytes) -> Reply:
    return _deadlines(access, key, rest, lambda deadline: (deadline + 999) // 1000)


@command("HPEXPIRETIME", "Returns the expiration time of a hash field as a Unix timestamp, in msec.")
def hpexpiretime(access: Access, key: bytes, *rest: bytes) -> Reply:
    return _deadlines(access, key, rest, lambda deadline: deadline)


def _deadlines(access: Access, key: bytes, rest: Sequence[bytes], show: Callable[[int], int]) -> Reply:
    value, fields = _named(access, key, access.stored_hash(key), rest)
    results: list[int] = []
    for field in fields:
        deadline = _deadline_of(value, field)
        results.append(show(deadline) if deadline > 0 else deadline)
    return results


def _deadline_of(value: Hash | None, field: bytes) -> int:
    if value is None:
        return _NO_FIELD
    deadline = 0 if value.deadlines is None else value.deadlines.by_name.get(field, 0)
    return deadline or (_NO_DEADLINE if field in value else _NO_FIELD)


@command("HPERSIST", "Removes the expiration time for each specified field.")
def hpersist(access: Access, key: bytes, *rest: bytes) -> Reply:
    value, fields = _named(access, key, access.stored_hash(key), rest)
    kept: dict[bytes, None] = {}
    results: list[int] = []
    for field in fields:
        deadline = _NO_DEADLINE if field in kept else _deadline_of(value, field)
        if deadline > 0:
            kept[field] = None
        results.append(_SET if deadline > 0 else deadline)
    _persist(access, key, list(kept))
    return results


def _persist(access: Access, key: bytes, fields: list[bytes]) -> None:
    """Clears the deadlines of fields, all of which have one."""
    if fields:
        access.apply(HashExpire(access.database.id, key, fields, 0))
        access.notify_fields(b"hpersist", key, fields)


# -- with the values


@command("HGETEX", "Returns the values of fields in a hash after setting or clearing their expiration time.")
def hgetex(access: Access, key: bytes, *rest: bytes) -> Reply:
    value = access.stored_hash(key)
    _, _, keyword, deadline, fields = _options(access, "hgetex", rest)
    value = access.expire_among(key, value, fields)
    if value is None:
        return [None] * len(fields)
    replies = value.get_all(fields)
    present = list({field: None for field, content in zip(fields, replies) if content is not None})
    if keyword == b"PERSIST":
        _persist(access, key, [field for field in present if _deadline_of(value, field) > 0])
    elif keyword in KEYWORDS and present:
        _put_deadline(access, key, value, present, deadline)
    return replies


@command("HGETDEL", "Returns the values of fields in a hash after deleting them.")
def hgetdel(access: Access, key: bytes, *rest: bytes) -> Reply:
    value, fields = _named(access, key, access.stored_hash(key), rest)
    if value is None:
        return [None] * len(fields)
    found = {field: content for field, content in zip(fields, value.get_all(fields)) if content is not None}
    if found:
        remove_fields(access, key, value, list(found))
    return [found.pop(field, None) for field in fields]


@command("HSETEX", "Sets the values of fields in a hash, and optionally their expiration time.")
def hsetex(access: Access, key: bytes, *rest: bytes) -> Reply:
    of_key, condition, keyword, deadline, pairs = _options(access, "hsetex", rest)
    fields = list(dict.fromkeys(pairs[::2]))
    value = access.hash_for(key, fields)
    if of_key and (value is None) is not (of_key == b"NX"):
        return 0
    if condition:
        count = 0 if value is None else sum(field in value for field in fields)
        if count != (len(fields) if condition == b"FXX" else 0):
            return 0
    access.apply(HashSet(access.database.id, key, pairs, keyword == b"KEEPTTL" and value is not None))
    if keyword == b"KEEPTTL" and value is not None and access.space.config.is_followed:
        publish_fields(access, key, value, pairs)
    access.notify_fields(b"hset", key, pairs[::2])
    if keyword in KEYWORDS:
        value = access.stored_hash(key)
        assert value is not None
        _put_deadline(access, key, value, fields, deadline)
    return 1


def _options(access: Access, name: str, rest: tuple[bytes, ...]) -> tuple[bytes, bytes, bytes, int, list[bytes]]:
    """Parses the arguments of HGETEX or HSETEX, which may come in any order.

    Returns: Valkey's NX or XX, FNX or FXX, the deadline's keyword, the deadline, and the arguments behind FIELDS.
    """
    sets = name == "hsetex"
    timeless = b"KEEPTTL" if sets else b"PERSIST"
    of_key = condition = keyword = b""
    listed: list[bytes] = []
    deadline = 0
    for option, values in each_option(rest, _SET_OPTIONS if sets else _GET_OPTIONS):
        word = values[0].upper() if option == OTHER else option
        if word == b"FIELDS":
            if listed or option == OTHER:
                raise _FIELDS_TWICE if listed else wrong_arity(name)
            listed = _listed(values, 2 if sets else 1, _FIELD_COUNT_INVALID)
        elif word in KEYWORDS or word == timeless:
            if keyword:
                keywords = f"EX, PX, EXAT, PXAT or {timeless.decode()}"
                raise ClientError(f"ERR Only one of {keywords} arguments can be specified")
            if option == OTHER:
                raise _TIME_MISSING
            keyword, deadline = option, _deadline_option(access, name, option, values[0]) if values else 0
        elif option == OTHER:
            raise _unknown(values[0])
        elif option in (b"FNX", b"FXX"):
            if condition:
                raise _ONE_CONDITION
            condition = option
        elif of_key in (b"", option):
            of_key = option
        else:
            raise SYNTAX_ERROR
    if not listed:
        raise _FIELDS_MISSING
    return of_key, condition, keyword, deadline, listed
