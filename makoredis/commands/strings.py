"""Commands on whole strings: reading, setting, counting.

The most frequent commands of all are here, so they are written to cost few calls: SET without options and GET do no
more than one lookup each. Parts of strings are in `string_ranges`, single bits in `bits`.
"""

from collections.abc import Sequence
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import (
    INT64_MIN,
    NAN_OR_INFINITY,
    NOT_A_FLOAT,
    SYNTAX_ERROR,
    each_option,
    fits_int64,
    int64,
    ranged,
    wrong_arity,
)
from makoredis.commands.comparisons import is_met
from makoredis.commands.deadlines import KEYWORDS, deadline_from
from makoredis.commands.registry import command
from makoredis.commands.table import COMPARISONS
from makoredis.data import events
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.effects import Delete, SetDeadline, SetString
from makoredis.data.effects.base import PutBack
from makoredis.data.effects.bodies.strings import KEEP_DEADLINE, put_string
from resp.numbers import LongDouble
from resp.replies import OK, Reply

OVERFLOW = ClientError("ERR increment or decrement would overflow")
DECREMENT_OVERFLOW = ClientError("ERR decrement would overflow")
_BAD_KEY_COUNT = ClientError("ERR invalid numkeys value")
_KEY_COUNT_WRONG = ClientError("ERR wrong number of key-value pairs")
_SET_OPTIONS: Final = {b"GET": 0, b"NX": 0, b"XX": 0, b"KEEPTTL": 0, **dict.fromkeys(KEYWORDS | COMPARISONS, 1)}
_GETEX_OPTIONS: Final = {b"PERSIST": 0, **dict.fromkeys(KEYWORDS, 1)}


@command("GET", "Returns the string value of a key.")
def get(access: Access, key: bytes) -> bytes | None:
    value = access.get(key)
    if value is None:
        return None
    if type(value) is not bytes and type(value) is not bytearray:
        raise WRONG_TYPE
    return value if type(value) is bytes else bytes(value)


@command("SET", "Sets the string value of a key, ignoring its type. The key is created if it doesn't exist.")
def set_(access: Access, key: bytes, value: bytes, *options: bytes) -> Reply:
    if options:
        return _set_with_options(access, key, value, options)
    _put(access, key, value)
    return OK


def _put(access: Access, key: bytes, value: bytes, deadline_ms: int = 0, notes_expire: bool = False) -> None:
    """Sets a string whatever was there before, as SET does. With `notes_expire`, that event precedes `set`."""
    database = access.database
    if database.deadline_count:
        access.find(key)
    database.note_use_now(key, access.now_ms)
    effect = SetString(database.id, key, value, deadline_ms)
    if access.notes_new or access.space.config.uses_are_changes:
        access.apply(effect)
    else:
        access.undo.append(put_string(database, key, value, deadline_ms))  # access.apply, without the calls
        access.effects.append(effect)
    if access.space.config.notify_events:
        undo = access.undo[-1]
        access.notify_overwritten(key, undo.value if isinstance(undo, PutBack) else None, bytes)
        if notes_expire:
            access.notify(events.GENERIC, b"expire", key)
        access.notify(events.STRING, b"set", key)


def _put_all(access: Access, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
    for key, value in zip(keys, values):
        _put(access, key, value)


def _set_with_options(access: Access, key: bytes, value: bytes, options: tuple[bytes, ...]) -> Reply:
    keyword, expiry, condition, operand, wants_old = _parse_set_options(options)
    deadline_ms = _new_deadline(access, keyword, expiry, "set")
    access.counts_lookups = wants_old
    old = access.string(key) if wants_old else None
    access.counts_lookups = False
    if wants_old and old is None:
        access.notify(events.KEY_MISS, b"keymiss", key)
    if condition:
        if condition in COMPARISONS:
            may_set = is_met(condition, operand, access.string(key))
        else:
            may_set = (access.find(key, is_use=True) is None) is (condition == b"NX")
        if not may_set:
            return None if old is None else bytes(old)
    _put(access, key, value, deadline_ms)
    if deadline_ms > 0:
        access.notify(events.GENERIC, b"expire", key)
    if wants_old:
        return None if old is None else bytes(old)
    return OK


def _parse_set_options(options: tuple[bytes, ...]) -> tuple[bytes, bytes, bytes, bytes, bool]:
    """Returns the deadline's keyword (empty = none) with its argument, the condition with its operand, and whether GET
    was given."""
    keyword = expiry = condition = operand = b""
    wants_old = False
    for option, values in each_option(options, _SET_OPTIONS):
        value = values[0] if len(values) > 0 else b""
        if option in KEYWORDS or option == b"KEEPTTL":
            if keyword not in (b"", option):
                raise SYNTAX_ERROR
            keyword, expiry = option, value
        elif option == b"GET":
            wants_old = True
        elif condition in (b"", option):
            condition, operand = option, value
        else:
            raise SYNTAX_ERROR
    return keyword, expiry, condition, operand, wants_old


def _new_deadline(access: Access, keyword: bytes, expiry: bytes, name: str) -> int:
    """What `_put` is to make of a deadline's keyword (empty = none) and its argument."""
    if keyword == b"KEEPTTL":
        return KEEP_DEADLINE
    return deadline_from(access, keyword, expiry, name) if keyword else 0


@command("SETEX", "Sets the string value and expiration time of a key. Creates the key if it doesn't exist.")
def setex(access: Access, key: bytes, seconds: bytes, value: bytes) -> Reply:
    return _set_expiring(access, key, value, b"EX", seconds, "setex")


@command("PSETEX", "Sets both string value and expiration time in milliseconds of a key.")
def psetex(access: Access, key: bytes, milliseconds: bytes, value: bytes) -> Reply:
    return _set_expiring(access, key, value, b"PX", milliseconds, "psetex")


def _set_expiring(access: Access, key: bytes, value: bytes, keyword: bytes, expiry: bytes, name: str) -> Reply:
    _put(access, key, value, deadline_from(access, keyword, expiry, name))
    access.notify(events.GENERIC, b"expire", key)
    return OK


@command("SETNX", "Set the string value of a key only when the key doesn't exist.")
def setnx(access: Access, key: bytes, value: bytes) -> int:
    if access.find(key, is_use=True) is not None:
        return 0
    _put(access, key, value)
    return 1


@command("GETSET", "Returns the previous string value of a key after setting it to a new value.")
def getset(access: Access, key: bytes, value: bytes) -> bytes | None:
    old = get(access, key)
    _put(access, key, value)
    return old


@command("GETDEL", "Returns the string value of a key after deleting the key.")
def getdel(access: Access, key: bytes) -> bytes | None:
    value = get(access, key)
    if value is not None:
        access.apply(Delete(access.database.id, key))
        access.notify(events.GENERIC, b"del", key)
    return value


@command("GETEX", "Returns the string value of a key after setting its expiration time.")
def getex(access: Access, key: bytes, *options: bytes) -> bytes | None:
    keyword, expiry = _parse_getex_options(options)
    value = get(access, key)
    if value is None or not keyword:
        return value
    if keyword == b"PERSIST":
        if access.deadline(key):
            access.apply(SetDeadline(access.database.id, key, 0))
            access.notify(events.GENERIC, b"persist", key)
        return value
    deadline_ms = deadline_from(access, keyword, expiry, "getex")
    if deadline_ms <= access.now_ms and not access.is_replica:
        access.apply(Delete(access.database.id, key))
        access.notify(events.GENERIC, b"del", key)
    else:
        access.apply(SetDeadline(access.database.id, key, deadline_ms))
        access.notify(events.GENERIC, b"expire", key)
    return value


def _parse_getex_options(options: tuple[bytes, ...]) -> tuple[bytes, bytes]:
    """Returns the keyword (empty = none; given twice, the last counts) and its argument."""
    keyword = expiry = b""
    for option, values in each_option(options, _GETEX_OPTIONS):
        if keyword not in (b"", option):
            raise SYNTAX_ERROR
        keyword, expiry = option, values[0] if len(values) > 0 else b""
    return keyword, expiry


@command("MGET", "Atomically returns the string values of one or more keys.")
def mget(access: Access, *keys: bytes) -> list[Any]:
    read = access.get
    values: list[Any] = []
    size = 0
    for key in keys:
        value = read(key)
        found = value if type(value) is bytes else bytes(value) if type(value) is bytearray else None
        values.append(found)
        if found is not None:
            size += len(found)
            access.check_reply(size)
    return values


@command("MSET", "Atomically creates or modifies the string values of one or more keys.")
def mset(access: Access, *pairs: bytes) -> Reply:
    if len(pairs) % 2:
        raise wrong_arity("MSET")
    _put_all(access, pairs[::2], pairs[1::2])
    return OK


@command("MSETNX", "Atomically modifies the string values of one or more keys only when all keys don't exist.")
def msetnx(access: Access, *pairs: bytes) -> int:
    if len(pairs) % 2:
        raise wrong_arity("MSETNX")
    if any(access.find(key, is_use=True) is not None for key in pairs[::2]):
        return 0
    _put_all(access, pairs[::2], pairs[1::2])
    return 1


@command("MSETEX", "Sets the string values of keys, with one expiration time for all, if all or none of them exist.")
def msetex(access: Access, key_count: bytes, *rest: bytes) -> int:
    end = 2 * ranged(key_count, 1, 2**31 - 1, _BAD_KEY_COUNT)
    if end > len(rest):
        raise _KEY_COUNT_WRONG
    keyword, expiry, condition, _, wants_old = _parse_set_options(rest[end:])
    if wants_old or condition in COMPARISONS:
        raise SYNTAX_ERROR
    deadline_ms = _new_deadline(access, keyword, expiry, "msetex")
    keys = rest[:end:2]
    if condition and any((access.find(key, is_use=True) is None) is not (condition == b"NX") for key in keys):
        return 0
    for key, value in zip(keys, rest[1:end:2]):
        _put(access, key, value, deadline_ms, notes_expire=deadline_ms > 0)
    return 1


@command("STRLEN", "Returns the length of a string value.")
def strlen(access: Access, key: bytes) -> int:
    value = access.string(key)
    return 0 if value is None else len(value)


def _add(access: Access, key: bytes, amount: int) -> int:
    """Adds to the integer of a string; a missing key counts as 0. The deadline stays."""
    value = access.get(key)
    if value is None:
        total = amount
    elif type(value) is bytes or type(value) is bytearray:
        total = int64(value) + amount
    else:
        raise WRONG_TYPE
    if not fits_int64(total):
        raise OVERFLOW
    text = b"%d" % total
    effect = SetString(access.database.id, key, text, KEEP_DEADLINE)
    if access.notes_new or access.space.config.uses_are_changes:
        access.apply(effect)
    else:
        access.undo.append(put_string(access.database, key, text, KEEP_DEADLINE))  # access.apply, without the calls
        access.effects.append(effect)
    if access.space.config.notify_events:
        access.notify(events.STRING, b"incrby", key)
    return total


@command("INCR", "Increments the integer value of a key by one. Uses 0 as initial value if the key doesn't exist.")
def incr(access: Access, key: bytes) -> int:
    return _add(access, key, 1)


@command("DECR", "Decrements the integer value of a key by one. Uses 0 as initial value if the key doesn't exist.")
def decr(access: Access, key: bytes) -> int:
    return _add(access, key, -1)


@command("INCRBY", "Increments the integer value of a key by a number. Uses 0 as initial value if it doesn't exist.")
def incrby(access: Access, key: bytes, amount: bytes) -> int:
    return _add(access, key, int64(amount))


@command("DECRBY", "Decrements a number from the integer value of a key. Uses 0 as initial value if it doesn't exist.")
def decrby(access: Access, key: bytes, amount: bytes) -> int:
    decrement = int64(amount)
    if decrement == INT64_MIN:
        raise DECREMENT_OVERFLOW
    return _add(access, key, -decrement)


@command("INCRBYFLOAT", "Increment the floating point value of a key by a number. Uses 0 as initial value.")
def incrbyfloat(access: Access, key: bytes, amount: bytes) -> bytes:
    value = access.string(key)
    number, increment = LongDouble.parse(b"0" if value is None else bytes(value)), LongDouble.parse(amount)
    if number is None or increment is None:
        raise NOT_A_FLOAT
    if not (number.is_finite and increment.is_finite and (total := number + increment).is_finite):
        raise NAN_OR_INFINITY
    text = total.format()
    access.apply(SetString(access.database.id, key, text, KEEP_DEADLINE))
    access.notify(events.STRING, b"incrbyfloat", key)
    return text
