"""Appending to an array at its cursor, without end or around a ring, and reading what was appended last."""

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, int64, wrong_arity
from makoredis.commands.arrays.arguments import array_at, index_reply, parse_index
from makoredis.commands.arrays.elements import positions
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import ArrayPut, ArrayRepack
from makoredis.data.values.array import INDEX_MAX, Array
from resp.replies import Reply


@command("ARINSERT", "Appends elements at the cursor of an array. Creates the key if it doesn't exist.")
def arinsert(access: Access, key: bytes, *elements: bytes) -> Reply:
    value = array_at(access, key)
    first = 0 if value is None else value.cursor
    stop = first + len(elements)
    if stop - 1 > INDEX_MAX:
        raise ClientError("ERR insert index overflow")
    access.apply(ArrayPut(access.database.id, key, list(range(first, stop)), list(elements), stop))
    access.notify(events.ARRAY, b"arinsert", key)
    return index_reply(stop - 1)


@command("ARRING", "Appends elements to an array that is used as a ring buffer. Creates the key if it doesn't exist.")
def arring(access: Access, key: bytes, raw_size: bytes, *elements: bytes) -> int:
    size = int64(raw_size, ClientError("ERR invalid size"))
    if size <= 0:
        raise ClientError("ERR size must be positive")
    value = array_at(access, key)
    is_resized = value is not None and _resize(access, key, value, size)
    first = 0 if value is None else value.cursor
    indexes = [index % size for index in range(first, first + len(elements))]
    access.apply(ArrayPut(access.database.id, key, indexes, list(elements), indexes[-1] + 1))
    if is_resized:
        publish(access, key, [b"ARRING", key, raw_size, *elements])
    access.notify(events.ARRAY, b"arring", key)
    return indexes[-1]


def _resize(access: Access, key: bytes, value: Array, size: int) -> bool:
    """Puts the newest elements in order if the ring shrinks, or grows after it has wrapped. Returns whether it did."""
    span = value.span()
    if size == span or (size > span and not 0 < value.cursor < span):
        return False
    access.apply(ArrayRepack(access.database.id, key, (value.cursor - 1) % span, min(size, span)))
    publish(access, key)
    return True


@command("ARNEXT", "Returns the index at which ARINSERT would write.")
def arnext(access: Access, key: bytes) -> Reply:
    value = array_at(access, key)
    if value is None:
        return 0
    return index_reply(value.cursor) if value.cursor <= INDEX_MAX else None


@command("ARSEEK", "Sets the index at which ARINSERT and ARRING write next.")
def arseek(access: Access, key: bytes, index: bytes) -> int:
    cursor = parse_index(index, INDEX_MAX + 1)
    if array_at(access, key) is None:
        return 0
    access.apply(ArrayPut(access.database.id, key, [], [], cursor))
    access.notify(events.ARRAY, b"arseek", key)
    return 1


@command("ARLASTITEMS", "Returns what is at the positions before the cursor of an array.")
def arlastitems(access: Access, key: bytes, raw_count: bytes, *options: bytes) -> Reply:
    count = int64(raw_count, ClientError("ERR invalid COUNT"))
    if count <= 0:
        return []
    if len(options) > 1:
        raise wrong_arity("ARLASTITEMS")
    if options and options[0].upper() != b"REV":
        raise SYNTAX_ERROR
    value = array_at(access, key)
    if value is None:
        return []
    count, span = min(count, len(value)), value.span()
    stop = value.cursor or span
    found = positions(value, span - (count - stop), span - 1) if count > stop else []
    found += positions(value, max(0, stop - count), stop - 1)
    return found[::-1] if options else found
