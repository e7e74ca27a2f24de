"""Commands on keys of any type: whether they are there, deleting, renaming, copying."""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import database_number, each_option
from makoredis.commands.registry import command
from makoredis.commands.time_series.ties import cut_ties, take_ties_along
from makoredis.data import events, sizes
from makoredis.data.access import Access
from makoredis.data.effects import Delete, MoveValue, PutValue, SetDeadline
from makoredis.data.encoding import encode_put, weight
from makoredis.data.keyspace import kind_of
from makoredis.data.paging import check_copy, is_shared_by_copies
from makoredis.data.values import TYPE_NAMES, List, Set, Stream, TimeSeries, Value
from makoredis.data.values.packed_index import INDEXED_FROM
from resp.replies import OK, Reply, Simple

NO_SUCH_KEY = ClientError("ERR no such key")
SAME_OBJECT = ClientError("ERR source and destination objects are the same")

NO_TYPE = Simple(b"none")
_TYPE_REPLIES = {kind: Simple(name) for kind, name in TYPE_NAMES.items()}
_MOVED_FROM: Final = 256
"""A lighter value is logged whole, because a move ties two keys together until a checkpoint (`data.moves`)."""
_SET_MOVED_FROM: Final = INDEXED_FROM
"""A set with an index cannot be logged as it is: each of its members would have to be encoded again."""


@command("DEL", "Deletes one or more keys.")
def del_(access: Access, *keys: bytes) -> int:
    count, database = 0, access.database
    for key in keys:
        if access.find(key) is not None:
            access.apply(Delete(database.id, key))
            database.forget_use(key)
            access.notify(events.GENERIC, b"del", key)
            count += 1
    return count


@command("UNLINK", "Deletes one or more keys; the memory of large values is reclaimed as for DEL.")
def unlink(access: Access, *keys: bytes) -> int:
    return del_(access, *keys)


@command("EXISTS", "Determines whether one or more keys exist.")
def exists(access: Access, *keys: bytes) -> int:
    return sum(access.find(key) is not None for key in keys)


@command("TOUCH", "Returns the number of existing keys out of those specified after updating their last access time.")
def touch(access: Access, *keys: bytes) -> int:
    return sum(access.find(key, is_use=True) is not None for key in keys)


@command("TYPE", "Determines the type of value stored at a key.")
def type_(access: Access, key: bytes) -> Reply:
    value = access.find(key)
    return NO_TYPE if value is None else _TYPE_REPLIES[kind_of(value)]


@command("RENAME", "Renames a key and overwrites the destination.")
def rename(access: Access, source: bytes, destination: bytes) -> Reply:
    _rename(access, source, destination, overwrites=True)
    return OK


@command("RENAMENX", "Renames a key only when the target key name doesn't exist.")
def renamenx(access: Access, source: bytes, destination: bytes) -> int:
    return int(_rename(access, source, destination, overwrites=False))


def _rename(access: Access, source: bytes, destination: bytes, overwrites: bool) -> bool:
    """Moves a value and its deadline to another name; False if that is taken."""
    value = access.get(source)
    if value is None:
        raise NO_SUCH_KEY
    if source == destination:
        return False
    old = access.find(destination, is_use=True)
    if old is not None and not overwrites:
        return False
    _move(access, source, value, access, destination, is_taken=old is not None)
    if type(value) is TimeSeries:
        take_ties_along(access, source, destination)
    access.notify(events.GENERIC, b"rename_from", source)
    access.notify(events.GENERIC, b"rename_to", destination)
    access.notify_overwritten(destination, old, type(value))
    return True


def _move(access: Access, source: bytes, value: Value, target: Access, destination: bytes, *, is_taken: bool) -> None:
    """Moves a value and its deadline to a key of the target's database. A large one is not copied within a shard."""
    db, use_count = access.database.id, access.use_count(source)
    if access.space.config.is_followed:  # a consumer may resume with a pattern that only the destination matches
        is_heavy = weight(value) >= sizes.LARGE_LENGTH
    else:
        is_indexed_set = isinstance(value, Set) and len(value) >= _SET_MOVED_FROM
        is_heavy = is_indexed_set or isinstance(value, Stream) or weight(value) >= _MOVED_FROM
    if (is_heavy or sizes.is_large(value)) and _is_local(access, source, destination):
        target.apply(MoveValue(target.database.id, destination, db, source))
        target.database.note_use(destination, access.now_ms, 0, use_count)
        target.notify(events.NEW, b"new", destination)
    else:
        effect = PutValue(target.database.id, destination, _copied(access, value), access.deadline(source))
        target.put_used(effect, 0, use_count)
        if is_taken:
            target.notify(events.NEW, b"new", destination)
    access.apply(Delete(db, source))
    access.database.forget_use(source)


def _is_local(access: Access, source: bytes, destination: bytes) -> bool:
    """Whether an effect on one key may read the other.

    The workspace of a transaction over several shards has no slot table: its effects may go to different shards.
    """
    table = access.space.slot_table
    is_local = table is not None and table.shard_of_all([source, destination]) != 0
    return is_local and not access.space.config.is_followed_in_part


def _is_paged(value: Value) -> bool:
    return isinstance(value, (List, Stream)) and value.is_paged


def _copied(access: Access, value: Value) -> bytes:
    if _is_paged(value):
        check_copy(value)
    return encode_put(value, access.space, is_new=False)


@command("COPY", "Copies the value of a key to a new key.")
def copy(access: Access, source: bytes, destination: bytes, *options: bytes) -> int:
    number, replaces = _parse_copy_options(access, options)
    if number == access.number and source == destination:
        raise SAME_OBJECT
    value = access.get(source)
    if value is None:
        return 0
    access.notes_misses = access.counts_lookups = False
    target = access if number == access.number else access.in_database(number)
    old = target.find(destination, is_use=True)
    is_taken = old is not None
    if is_taken and not replaces:
        return 0
    if _is_paged(value) and is_shared_by_copies(value) and _is_local(access, source, destination):
        target.apply(MoveValue(target.database.id, destination, access.database.id, source, True))
        access.apply(SetDeadline(access.database.id, source, access.deadline(source)))
        is_taken = True  # `apply` has not noticed a new key
    else:
        target.apply(PutValue(target.database.id, destination, _copied(access, value), access.deadline(source)))
    if type(value) is TimeSeries:
        cut_ties(target, destination)
    if is_taken:
        target.notify(events.NEW, b"new", destination)
    target.notify(events.GENERIC, b"copy_to", destination)
    target.notify_overwritten(destination, old, type(value))
    return 1


def _parse_copy_options(access: Access, options: tuple[bytes, ...]) -> tuple[int, bool]:
    """Returns the number of the destination's database, and whether REPLACE was given."""
    number, replaces = access.number, False
    for option, values in each_option(options, {b"REPLACE": 0, b"DB": 1}):
        if option == b"REPLACE":
            replaces = True
        else:
            number = database_number(values[0], access.space.usable_count())
    return number, replaces


@command("MOVE", "Moves a key to another database.")
def move(access: Access, key: bytes, database: bytes) -> int:
    number = database_number(database, access.space.usable_count())
    if number == access.number:
        raise SAME_OBJECT
    value = access.get(key)
    if value is None:
        return 0
    target = access.in_database(number)
    if target.find(key, is_use=True) is not None:
        return 0
    _move(access, key, value, target, key, is_taken=False)
    access.notify(events.GENERIC, b"move_from", key)
    target.notify(events.GENERIC, b"move_to", key)
    return 1
