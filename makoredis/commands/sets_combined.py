"""Intersections, unions and differences of sets.

A reply ascends where Redis takes it from an intset. Any other result keeps the order of one of the sets:
nothing here depends on how Python happens to hash bytes.
"""

from collections.abc import Callable, Sequence
from itertools import chain

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, NO_KEYS, SYNTAX_ERROR, ranged
from makoredis.commands.registry import command
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import Delete, PutValue
from makoredis.data.encoding import encode_members
from makoredis.data.listpack import is_int64
from makoredis.data.values import Set
from resp.numbers import parse_integer
from resp.replies import Reply, SetReply

_NUMKEYS_TOO_LARGE = ClientError("ERR Number of keys can't be greater than number of args")
_LIMIT_NEGATIVE = ClientError("ERR LIMIT can't be negative")

_STEP_MEMBERS = 256
"""An intersection with a limit takes at least this many members at a time."""

_Combine = Callable[[Sequence[Set | None]], list[bytes]]


def _intersection(sets: Sequence[Set | None], limit: int = 0) -> list[bytes]:
    """The members of the smallest set that are in all others, or `limit` of them; a missing set is an empty one."""
    if None in sets:
        return []
    present = [value for value in dict.fromkeys(sets) if value is not None]
    present.sort(key=len)
    common: list[bytes] = []
    start, size = 0, len(present[0])
    limit = limit or size
    while start < size and len(common) < limit:
        stop = min(size, start + max(limit, _STEP_MEMBERS))
        members, start = present[0].between(start, stop), stop
        for other in present[1:]:
            members = other.select(members, True)
        common += members
    return common[:limit]


def _union(sets: Sequence[Set | None]) -> list[bytes]:
    return list(dict.fromkeys(chain.from_iterable(value.members for value in sets if value is not None)))


def _difference(sets: Sequence[Set | None]) -> list[bytes]:
    """The members of the first set that are in no other."""
    first = sets[0]
    members = [] if first is None or first in sets[1:] else first.between(0, len(first))
    for other in sets[1:]:
        if other is not None:
            members = other.select(members, False)
    return members


def _reply(access: Access, members: list[bytes]) -> Reply:
    if len(members) <= access.space.config.set_max_intset_entries and all(is_int64(member) for member in members):
        members.sort(key=parse_integer)  # type: ignore[arg-type]  # none is None
    return SetReply(members)


@command("SINTER", "Returns the intersect of multiple sets.")
def sinter(access: Access, *keys: bytes) -> Reply:
    return _reply(access, _intersection([access.set(key) for key in keys]))


@command("SUNION", "Returns the union of multiple sets.")
def sunion(access: Access, *keys: bytes) -> Reply:
    return _reply(access, _union([access.set(key) for key in keys]))


@command("SDIFF", "Returns the difference of multiple sets.")
def sdiff(access: Access, *keys: bytes) -> Reply:
    return _reply(access, _difference([access.set(key) for key in keys]))


@command("SINTERCARD", "Returns the number of members of the intersect of multiple sets.")
def sintercard(access: Access, *arguments: bytes) -> Reply:
    key_count = ranged(arguments[0], 1, INT64_MAX, NO_KEYS)
    if key_count > len(arguments) - 1:
        raise _NUMKEYS_TOO_LARGE
    keys, options = arguments[1 : key_count + 1], arguments[key_count + 1 :]
    limit = 0
    for at in range(0, len(options), 2):
        if options[at].upper() != b"LIMIT" or at + 1 == len(options):
            raise SYNTAX_ERROR
        limit = ranged(options[at + 1], 0, INT64_MAX, _LIMIT_NEGATIVE)
    return len(_intersection([access.set(key) for key in keys], limit))


@command("SINTERSTORE", "Stores the intersect of multiple sets in a key.")
def sinterstore(access: Access, destination: bytes, *keys: bytes) -> Reply:
    return _store(access, destination, keys, _intersection, b"sinterstore")


@command("SUNIONSTORE", "Stores the union of multiple sets in a key.")
def sunionstore(access: Access, destination: bytes, *keys: bytes) -> Reply:
    return _store(access, destination, keys, _union, b"sunionstore")


@command("SDIFFSTORE", "Stores the difference of multiple sets in a key.")
def sdiffstore(access: Access, destination: bytes, *keys: bytes) -> Reply:
    return _store(access, destination, keys, _difference, b"sdiffstore")


def _store(access: Access, destination: bytes, keys: Sequence[bytes], combine: _Combine, event: bytes) -> int:
    """Replaces what `destination` held by the result, whatever it was; an empty result only deletes it."""
    members = combine([access.set(key) for key in keys])
    access.notes_misses = access.counts_lookups = False
    old = access.find(destination, is_use=True)
    if members:
        access.apply(PutValue(access.database.id, destination, encode_members(members)))
        access.notify_overwritten(destination, old, Set)
        access.notify(events.SET, event, destination)
    elif old is not None:
        access.apply(Delete(access.database.id, destination))
        access.notify(events.GENERIC, b"del", destination)
    return len(members)
