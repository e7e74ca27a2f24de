"""Commands on hashes. Deadlines of fields are in `hashes_expiry`.

A hash may hold fields past their deadline. A handler names the fields that it uses, and `Access` deletes or hides the
expired ones among them.
"""

from functools import partial
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import (
    NAN_OR_INFINITY,
    NOT_A_FLOAT,
    SYNTAX_ERROR,
    fits_int64,
    int64,
    pick_count,
    wrong_arity,
)
from makoredis.commands.hash_picks import pick_unexpired
from makoredis.commands.publishing import publish_fields
from makoredis.commands.registry import command
from makoredis.commands.scan_options import parse_cursor, parse_scan_options
from makoredis.data import events
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.effects import HashDelete, HashSet
from makoredis.data.effects.bodies.hashes import hash_set_change
from makoredis.data.sampling import checked_picks, random_items, random_places
from makoredis.data.values import Hash
from resp.numbers import LongDouble, parse_integer
from resp.replies import OK, Map, Reply

_VALUE_NOT_AN_INTEGER = ClientError("ERR hash value is not an integer")
_VALUE_NOT_A_FLOAT = ClientError("ERR hash value is not a float")
_OVERFLOW = ClientError("ERR increment or decrement would overflow")
_AMOUNT_INFINITE = ClientError("ERR value is NaN or Infinity")
_NOVALUES = frozenset((b"NOVALUES",))
_LISTED_PER_PICK = 64
"""A hash is listed if it has at most this many fields for each that is picked. A larger one uses its index."""


@command("HSET", "Creates or modifies the value of a field in a hash.")
def hset(access: Access, key: bytes, *pairs: bytes) -> Reply:
    return _set_fields(access, "hset", key, pairs)


@command("HMSET", "Sets the values of multiple fields.")
def hmset(access: Access, key: bytes, *pairs: bytes) -> Reply:
    _set_fields(access, "hmset", key, pairs)
    return OK


def _set_fields(access: Access, name: str, key: bytes, pairs: tuple[bytes, ...]) -> int:
    if len(pairs) & 1:
        raise wrong_arity(name)
    value = access.get(key)
    if type(value) is Hash:
        if value.deadlines is not None:
            access.expire_among(key, value, pairs[::2])
        before = len(value)
        _put(access, key, value, list(pairs), b"hset")
        return len(value) - before
    if value is not None:
        raise WRONG_TYPE
    _put(access, key, None, list(pairs), b"hset")
    return 1 if len(pairs) == 2 else len(set(pairs[::2]))


def _put(
    access: Access, key: bytes, value: Hash | None, pairs: list[bytes], event: bytes, keep_deadlines: bool = False
) -> None:
    keep_deadlines = keep_deadlines and value is not None and value.deadlines is not None
    effect = HashSet(access.database.id, key, pairs, keep_deadlines)
    if value is None or access.is_replica:
        access.apply(effect)  # a replica's value may be a copy
    else:
        access.database.will_change(value)
        access.note(effect, hash_set_change(effect, value, access.space.config))
    if keep_deadlines and value is not None and access.space.config.is_followed:
        publish_fields(access, key, value, pairs)
    if access.space.config.notify_events:
        access.notify_fields(event, key, pairs[::2])


@command("HSETNX", "Sets the value of a field in a hash only when the field doesn't exist.")
def hsetnx(access: Access, key: bytes, field: bytes, content: bytes) -> Reply:
    value = access.hash_for_one(key, field)
    if value is not None and field in value:
        return 0
    _put(access, key, value, [field, content], b"hset")
    return 1


@command("HGET", "Returns the value of a field in a hash.")
def hget(access: Access, key: bytes, field: bytes) -> Reply:
    value = access.hash_for_one(key, field)
    return None if value is None else value.get(field)


@command("HMGET", "Returns the values of all fields in a hash.")
def hmget(access: Access, key: bytes, *fields: bytes) -> Reply:
    value = access.hash_for(key, fields)
    if value is None:
        return [None] * len(fields)
    return value.get_all(list(fields))


@command("HGETALL", "Returns all fields and values in a hash.")
def hgetall(access: Access, key: bytes) -> Reply:
    value = access.hash(key)
    if access.protocol == 2:
        return [] if value is None else value.flat()
    return Map([] if value is None else list(value.fields.items()))


@command("HKEYS", "Returns all fields in a hash.")
def hkeys(access: Access, key: bytes) -> Reply:
    value = access.hash(key)
    return [] if value is None else value.names()


@command("HVALS", "Returns all values in a hash.")
def hvals(access: Access, key: bytes) -> Reply:
    value = access.hash(key)
    return [] if value is None else value.values()


@command("HLEN", "Returns the number of fields in a hash.")
def hlen(access: Access, key: bytes) -> Reply:
    value = access.stored_hash(key)
    return 0 if value is None else len(value) - access.expired_count(value)


@command("HEXISTS", "Determines whether a field exists in a hash.")
def hexists(access: Access, key: bytes, field: bytes) -> Reply:
    value = access.hash_for_one(key, field)
    return 1 if value is not None and field in value else 0


@command("HSTRLEN", "Returns the length of the value of a field.")
def hstrlen(access: Access, key: bytes, field: bytes) -> Reply:
    value = access.hash_for_one(key, field)
    return 0 if value is None else len(value.get(field) or b"")


@command("HDEL", "Deletes one or more fields and their values from a hash. Deletes the hash if no fields remain.")
def hdel(access: Access, key: bytes, *fields: bytes) -> Reply:
    value = access.hash_for(key, fields)
    if value is None:
        return 0
    named = list(dict.fromkeys(fields))
    present = [field for field, content in zip(named, value.get_all(named)) if content is not None]
    if present:
        remove_fields(access, key, value, present)
    return len(present)


def remove_fields(access: Access, key: bytes, value: Hash, fields: list[bytes]) -> None:
    """Deletes fields, all of which are in the hash at `key`."""
    is_last = len(fields) == len(value)
    access.apply(HashDelete(access.database.id, key, fields))
    access.notify_fields(b"hdel", key, fields)
    if is_last:
        access.notify(events.GENERIC, b"del", key)


@command("HINCRBY", "Increments the integer value of a field in a hash by a number. Uses 0 as initial value.")
def hincrby(access: Access, key: bytes, field: bytes, amount: bytes) -> Reply:
    increment = int64(amount)
    value = access.hash_for_one(key, field)
    number = parse_integer(_number_text(value, field))
    if number is None:
        raise _VALUE_NOT_AN_INTEGER
    number += increment
    if not fits_int64(number):
        raise _OVERFLOW
    _put(access, key, value, [field, b"%d" % number], b"hincrby", keep_deadlines=True)
    return number


def _number_text(value: Hash | None, field: bytes) -> bytes:
    """A missing field counts as 0."""
    text = None if value is None else value.get(field)
    return b"0" if text is None else text


@command("HINCRBYFLOAT", "Increments the floating point value of a field by a number. Uses 0 as initial value.")
def hincrbyfloat(access: Access, key: bytes, field: bytes, amount: bytes) -> Reply:
    increment = LongDouble.parse(amount)
    if increment is None:
        raise NOT_A_FLOAT
    if not increment.is_finite:
        raise _AMOUNT_INFINITE
    value = access.hash_for_one(key, field)
    number = LongDouble.parse(_number_text(value, field))
    if number is None:
        raise _VALUE_NOT_A_FLOAT
    total = number + increment
    if not total.is_finite:
        raise NAN_OR_INFINITY
    text = total.format()
    _put(access, key, value, [field, text], b"hincrbyfloat", keep_deadlines=True)
    return text


@command("HRANDFIELD", "Returns one or more random fields from a hash.")
def hrandfield(access: Access, key: bytes, *options: bytes) -> Reply:
    if not options:
        value = access.stored_hash(key)
        return None if value is None else _pick(access, value, 1)[0]
    with_values = len(options) > 1
    count = pick_count(options[0], in_pairs=with_values)
    if len(options) > 2 or (with_values and options[1].upper() != b"WITHVALUES"):
        raise SYNTAX_ERROR
    value = access.stored_hash(key)
    if value is None or count == 0:
        return []
    if with_values:
        return checked_picks(partial(_pick_with_values, access, value), count, access.check_reply)
    return checked_picks(partial(_pick, access, value), count, access.check_reply)


def _pick_with_values(access: Access, value: Hash, count: int) -> list[Any]:
    fields = _pick(access, value, count)
    if access.protocol == 2:
        return _with_values(value, fields)
    return [[field, content] for field, content in zip(fields, value.get_all(fields))]


def _with_values(value: Hash, fields: list[bytes]) -> list[bytes | None]:
    words: list[bytes | None] = []
    for field, content in zip(fields, value.get_all(fields)):
        words.append(field)
        words.append(content)
    return words


def _pick(access: Access, value: Hash, count: int) -> list[bytes]:
    """Different fields; with a negative count, as many as it says, with repetitions."""
    if expired_count := access.expired_count(value):
        return pick_unexpired(access, value, count, len(value) - expired_count)
    size = len(value)
    if count >= size:
        return value.names()
    rng = access.rng
    if value.packed_bytes and -count < size:
        return [value.name_at(rank) for rank in random_places(rng, size, count)]
    if size <= _LISTED_PER_PICK * abs(count) or value.packed_bytes:
        return random_items(rng, value.names(), count)
    index = value.indexed()
    if count < 0:
        return [index.pick(rng) for _ in range(-count)]
    chosen: dict[bytes, None] = {}
    while len(chosen) < count:
        chosen[index.pick(rng)] = None
    return list(chosen)


@command("HSCAN", "Iterates over fields and values of a hash.")
def hscan(access: Access, key: bytes, cursor: bytes, *options: bytes) -> Reply:
    position = parse_cursor(cursor)
    value = access.stored_hash(key)
    if value is None:
        return [b"0", []]
    chosen = parse_scan_options(options, _NOVALUES)
    is_whole = position == 0 and len(value) <= chosen.count
    if is_whole or value.encoding(access.space.config) != b"hashtable":
        if chosen.has_values and chosen.matches is None:
            return [b"0", access.unexpired(value).flat()]
        position, fields = 0, value.names()
    else:
        position, fields = value.scan(position, chosen.count)
    if access.expired_count(value):
        fields = [field for field in fields if not access.is_field_expired(value, field)]
    if chosen.matches is not None:
        fields = [field for field in fields if chosen.matches(field)]
    return [b"%d" % position, _with_values(value, fields) if chosen.has_values else fields]
