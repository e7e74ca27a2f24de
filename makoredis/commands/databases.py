"""Commands on whole databases. Emptying one costs the same for any size, so SYNC and ASYNC make no difference."""

from makoredis.base.errors import ClientError
from makoredis.base.ids import DATABASES_MAX
from makoredis.commands.arguments import DATABASE_NOT_STORABLE, DATABASE_OUT_OF_RANGE, SYNTAX_ERROR
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, FlushDatabase
from makoredis.data.keyspace import Keyspace
from resp.numbers import parse_integer
from resp.replies import OK, Reply


@command("DBSIZE", "Returns the number of keys in the database.")
def dbsize(access: Access) -> int:
    return access.database.size


@command("FLUSHDB", "Removes all keys from the current database.")
def flushdb(access: Access, *mode: bytes) -> Reply:
    _check_mode(mode)
    if access.database.size:
        access.apply(FlushDatabase(access.database.id))
    if access.number == 0:
        forget_searches(access)
    return OK


@command("FLUSHALL", "Removes all keys from all databases.")
def flushall(access: Access, *mode: bytes) -> Reply:
    _check_mode(mode)
    for database in access.space.by_id:
        if database.size:
            access.apply(FlushDatabase(database.id))
    forget_searches(access)
    return OK


def flushed_definitions(space: Keyspace) -> list[bytes]:
    """Returns the indexes and dictionaries that go with the keys of the first database, as in Redis.

    They go in a second commit, which may not happen. So a standby keeps them until it gets that commit from its source.
    """
    return [] if space.config.is_standby else list(space.catalog)


def forget_searches(access: Access) -> None:
    for name in flushed_definitions(access.space):
        access.apply(DeleteDefinition(name))


def _check_mode(mode: tuple[bytes, ...]) -> None:
    if len(mode) > 1 or (mode and mode[0].upper() not in (b"SYNC", b"ASYNC")):
        raise SYNTAX_ERROR


@command("SWAPDB", "Swaps two Redis databases.")
def swapdb(access: Access, first: bytes, second: bytes) -> Reply:
    numbers = [_number(first, "first"), _number(second, "second")]
    if not all(0 <= number < access.space.usable_count() for number in numbers):
        raise DATABASE_OUT_OF_RANGE
    if max(numbers) >= DATABASES_MAX:
        raise DATABASE_NOT_STORABLE
    if numbers[0] != numbers[1]:
        access.swap(*numbers)
    return OK


def _number(raw: bytes, which: str) -> int:
    number = parse_integer(raw)
    if number is None or not -(2**31) <= number < 2**31:
        raise ClientError(f"ERR invalid {which} DB index")
    return number
