"""Walking the keys: SCAN, KEYS, RANDOMKEY.

SCAN goes through the slots in order, and within a slot through the CRC32 of its keys. So its cursor is a place, not a
state: it survives any change, a restart, and a slot's move to another node; a key that is there throughout is returned.
Hash order within a slot is looked up anew on each call, which is cheap for the few keys of a normal slot; a slot with
many keys keeps them in that order (`ScanDict`).
"""

from typing import Any

from makoredis.base.ids import SLOT_COUNT
from makoredis.commands.glob import matching, slot_of_pattern
from makoredis.commands.registry import command
from makoredis.commands.scan_options import ScanOptions, parse_cursor, parse_scan_options
from makoredis.data.access import Access
from makoredis.data.keyspace import kind_of
from makoredis.data.values import TYPE_NAMES

_HASH_BITS = 32
"""A cursor is `slot << 32 | hash of the next key`; 0 begins and ends."""
_HASH_MASK = (1 << _HASH_BITS) - 1
_RANDOM_TRIES = 100
SCAN_TAKES = frozenset((b"TYPE",))


@command("SCAN", "Iterates over the key names in the database.")
def scan(access: Access, cursor: bytes, *options: bytes) -> list[Any]:
    start = parse_cursor(cursor)
    chosen = parse_scan_options(options, SCAN_TAKES)
    if access.leaves_looks_to_shards(access.number):
        reply: list[Any] = access.look_at_shards(access.number, [b"SCAN", cursor, *options])
        return reply
    access.walk(chosen.pattern)
    following, keys = _scan_slots(access, start, chosen)
    if chosen.pattern is not None:
        keys = matching(chosen.pattern, keys)
    if chosen.type_name is not None:
        keys = [key for key in keys if _type_name(access, key) == chosen.type_name]
    if access.database.deadline_count:
        keys = [key for key in keys if access.is_live(key)]
    return [b"%d" % following, keys]


def _type_name(access: Access, key: bytes) -> bytes:
    content = access.database.stored(key)
    return b"" if content is None else TYPE_NAMES[kind_of(content)].lower()


def _scan_slots(access: Access, cursor: int, options: ScanOptions) -> tuple[int, list[bytes]]:
    """The next cursor, and the keys from a cursor on, expired or not: about `count`, fewer only at the end."""
    database = access.database
    number, hashed = cursor >> _HASH_BITS, cursor & _HASH_MASK
    only = slot_of_pattern(options.pattern) if options.pattern is not None else None
    if only is not None:
        if number > only:
            return 0, []
        if number < only:
            number, hashed = only, 0
    end = SLOT_COUNT if only is None else only + 1
    found: list[bytes] = []
    while number < end:
        if only is None and (used := database.first_slot_used(number)) != number:
            # What the cursor's own slot still had is gone; the next one is not scanned yet.
            number, hashed = used, 0
        if number >= end:
            break
        hashed, keys = database.scan_slot(number, hashed, options.count - len(found))
        found += keys
        if not hashed:
            number += 1
        if len(found) >= options.count:
            break
    return (number << _HASH_BITS | hashed if number < end else 0), found


@command("KEYS", "Returns all key names that match a pattern.")
def keys(access: Access, pattern: bytes) -> list[bytes]:
    access.walk(None if pattern == b"*" else pattern)
    database = access.database
    only = None if pattern == b"*" else slot_of_pattern(pattern)
    found = matching(pattern, database.all_keys() if only is None else list(database.slot_keys(only)))
    if database.deadline_count:
        found = [key for key in found if not access.has_expired(key)]
    return found


@command("RANDOMKEY", "Returns a random key name from the database.")
def randomkey(access: Access) -> bytes | None:
    if access.leaves_looks_to_shards(access.number):
        found: bytes | None = access.look_at_shards(access.number, [b"RANDOMKEY"])
        return found
    database = access.database
    # On a replica expired keys stay until the leader's deletion arrives, hence the limit.
    for _ in range(_RANDOM_TRIES if access.is_replica else database.size):
        if not database.size:
            break
        key = database.random_key(access.rng)
        if access.is_live(key):
            return key
    return None
