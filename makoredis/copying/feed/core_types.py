"""The commands for effects on Redis's own types, on databases and on definitions, and those that create a value."""

from collections.abc import Callable, Iterable
from itertools import batched, chain, cycle
from typing import Any

from makoredis.copying.loader.requests import expiring, filling
from makoredis.data import effects as e
from makoredis.data import json_text
from makoredis.data.config import DataConfig
from makoredis.data.effects.bodies.strings import KEEP_DEADLINE
from makoredis.data.encoding import decode_value
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Array, Document, Hash, List, Set, SortedSet, Value
from makoredis.data.values.stream import id_text, unpack_id
from makoredis.data.values.vector_set import with_links
from resp.numbers import format_double

Command = tuple[Any, ...]
"""The name as `str`, and the arguments as `bytes`."""
WORDS_MAX = 1000
"""In one command that fills a collection. It is even, so no pair is split."""
_CONFIG = DataConfig()
_DATABASE_WORDS = {"SELECT": 1, "SWAPDB": 1, "MOVE": 2}
"""Where the numbers of databases begin."""


def number(value: int) -> bytes:
    return b"%d" % value


def databases_needed(commands: Iterable[Command]) -> int:
    """How many a server must have for them. It would go on in the wrong one."""
    named = (each[_DATABASE_WORDS[each[0]] :] for each in commands if each[0] in _DATABASE_WORDS)
    return 1 + max(map(int, chain.from_iterable(named)), default=0)


def whole_value(key: bytes, value: Value, deadline_ms: int) -> list[Command]:
    """Replaces whatever the key holds. RESTORE is the last resort, because most consumers cannot read its payload."""
    if isinstance(value, bytes | bytearray):
        return _set_string(e.SetString(0, key, bytes(value), deadline_ms))
    if isinstance(value, List | Set | SortedSet | Hash | Array):
        name, elements = filling(value)
        commands = _filled(name.decode(), key, elements)
        if isinstance(value, Array) and value.cursor:
            commands.append(("ARSEEK", key, number(value.cursor)))
    elif isinstance(value, Document):
        commands = [("JSON.SET", key, b"$", json_text.encode(value.root))]
    else:
        commands = [("RESTORE", key, b"0", dump(with_links(value), _CONFIG, compressible_bytes=0))]
    return [("DEL", key), *commands, *((each[0].decode(), *each[1:]) for each in expiring(key, value, deadline_ms))]


def _filled(name: str, key: bytes, elements: Iterable[tuple[bytes, ...]]) -> list[Command]:
    return [(name, key, *some) for some in batched(chain.from_iterable(elements), WORDS_MAX, strict=False)]


def _scored(members: Iterable[tuple[bytes, float]]) -> Iterable[bytes]:
    return chain.from_iterable((format_double(score), member) for member, score in members)


def _array_put(it: e.ArrayPut) -> list[Command]:
    commands = _filled("ARMSET", it.key, zip(map(number, it.indexes), it.elements))
    return commands if it.cursor is None else [*commands, ("ARSEEK", it.key, number(it.cursor))]


def _set_string(it: e.SetString) -> list[Command]:
    if it.deadline_ms == KEEP_DEADLINE:
        return [("SET", it.key, it.value, b"KEEPTTL")]
    return [("SET", it.key, it.value, b"PXAT", number(it.deadline_ms)) if it.deadline_ms else ("SET", it.key, it.value)]


def _set_deadline(it: e.SetDeadline) -> list[Command]:
    return [("PEXPIREAT", it.key, number(it.deadline_ms)) if it.deadline_ms else ("PERSIST", it.key)]


def _move(it: e.MoveValue) -> list[Command]:
    if it.is_copy and it.db == it.source_db:
        return [("COPY", it.source, it.key, b"REPLACE")]
    if it.is_copy:
        copy = ("COPY", it.source, it.key, b"DB", number(it.db), b"REPLACE")
        return [("SELECT", number(it.source_db)), copy, ("SELECT", number(it.db))]
    if it.db == it.source_db:
        return [("DEL", it.key), ("RENAME", it.source, it.key)]
    return [("SELECT", number(it.source_db)), ("MOVE", it.key, number(it.db)), ("SELECT", number(it.db))]


def _pop(it: e.ListPop) -> list[Command]:
    if it.count == 1:
        return [("LPOP" if it.left else "RPOP", it.key)]
    first, last = (it.count, -1) if it.left else (0, -1 - it.count)
    return [("LTRIM", it.key, number(first), number(last))]


def _hash_expire(it: e.HashExpire) -> list[Command]:
    start = ("HPEXPIREAT", it.key, number(it.deadline_ms)) if it.deadline_ms else ("HPERSIST", it.key)
    return [(*start, b"FIELDS", number(len(it.fields)), *it.fields)]


def _id(packed: bytes) -> bytes:
    return id_text(unpack_id(packed))


def _stream_info(it: e.StreamPutInfo) -> list[Command]:
    options = (b"ENTRIESADDED", number(it.entries_added), b"MAXDELETEDID", _id(it.max_deleted_id))
    return [("XSETID", it.key, _id(it.last_id), *options)]


def _group(it: e.StreamPutGroup) -> list[Command]:
    return [("XGROUP", b"SETID", it.key, it.group, _id(it.last_id), b"ENTRIESREAD", number(it.entries_read))]


def _pending(it: e.StreamPutPending) -> list[Command]:
    """As Redis replicates XREADGROUP and XCLAIM."""
    claim = (it.key, it.group, it.consumer, b"0")
    return [
        ("XCLAIM", *claim, _id(id), b"TIME", number(it.delivered_ms), b"RETRYCOUNT", number(count), b"FORCE", b"JUSTID")
        for id, count in zip(it.ids, cycle(it.delivery_counts))
    ]


def _release(it: e.StreamRelease) -> list[Command]:
    return [
        ("XNACK", it.key, it.group, b"FAIL", b"IDS", b"1", _id(id), b"RETRYCOUNT", number(count), b"FORCE")
        for id, count in zip(it.ids, it.delivery_counts)
    ]


def _configure(it: e.StreamConfigure) -> list[Command]:
    return [("XCFGSET", it.key, b"IDMP-DURATION", number(it.duration_seconds), b"IDMP-MAXSIZE", number(it.size_max))]


EFFECTS: dict[type, Callable[[Any], list[Command] | None]] = {
    e.Published: lambda it: [(name.decode(), *words) for name, *words in it.commands],
    e.Delete: lambda it: [("DEL", it.key)],
    e.SetDeadline: _set_deadline,
    e.PutValue: lambda it: whole_value(it.key, decode_value(it.encoded), it.deadline_ms),
    e.MoveValue: _move,
    e.SetString: _set_string,
    e.SetRange: lambda it: [("SETRANGE", it.key, number(it.offset), it.data)],
    e.ListPush: lambda it: [("LPUSH" if it.left else "RPUSH", it.key, *it.elements)],
    e.ListPop: _pop,
    e.ListSet: lambda it: [("LSET", it.key, number(it.at), it.element)],
    e.HashSet: lambda it: None if it.keep_deadlines else [("HSET", it.key, *it.pairs)],
    e.HashDelete: lambda it: [("HDEL", it.key, *it.fields)],
    e.HashExpire: _hash_expire,
    e.SetAdd: lambda it: [("SADD", it.key, *it.members)],
    e.SetRemove: lambda it: [("SREM", it.key, *it.members)],
    e.SortedSetPut: lambda it: [("ZADD", it.key, *_scored(it.members))],
    e.SortedSetRemove: lambda it: [("ZREM", it.key, *it.members)],
    e.SortedSetRemoveRange: lambda it: [("ZREMRANGEBYRANK", it.key, number(it.start), number(it.stop - 1))],
    e.StreamAdd: lambda it: [("XADD", it.key, _id(it.id), *it.fields)],
    e.StreamDelete: lambda it: [("XDEL", it.key, *map(_id, it.ids))],
    e.StreamPutInfo: _stream_info,
    e.StreamPutGroup: _group,
    e.StreamDeleteGroup: lambda it: [("XGROUP", b"DESTROY", it.key, it.group)],
    e.StreamPutConsumer: lambda it: [("XGROUP", b"CREATECONSUMER", it.key, it.group, it.consumer)],
    e.StreamDeleteConsumer: lambda it: [("XGROUP", b"DELCONSUMER", it.key, it.group, it.consumer)],
    e.StreamPutPending: _pending,
    e.StreamDeletePending: lambda it: [("XACK", it.key, it.group, *map(_id, it.ids))],
    e.StreamRelease: _release,
    e.StreamConfigure: _configure,
    e.StreamRemember: lambda it: [("XIDMPRECORD", it.key, it.producer, it.idempotent_id, _id(it.id))],
    e.StreamForget: lambda it: [],  # records expire on each server by its own clock
    e.StreamCountDuplicate: lambda it: [],
    e.ArrayPut: _array_put,
    e.ArrayRemove: lambda it: [("ARDELRANGE", it.key, *map(number, chain.from_iterable(it.ranges)))],
    e.FlushDatabase: lambda it: [("FLUSHDB",)],
    e.ExchangeDatabases: lambda it: [("SWAPDB", number(it.first), number(it.second))],
    e.PutLibrary: lambda it: [("FUNCTION", b"LOAD", b"REPLACE", it.source)],
    e.DeleteLibrary: lambda it: [("FUNCTION", b"DELETE", it.name)],
    e.PutDefinition: lambda it: [("MAKO", b"DEFINE", it.name, it.content)],
    e.DeleteDefinition: lambda it: [("MAKO", b"DEFINE", it.name, b"")],
}
"""An effect that is missing here, or gives None, needs a `Published` behind it."""
