"""Commands on one set. Those that combine sets are in `sets_combined`."""

from functools import partial

from makoredis.commands.arguments import INT64_MAX, NOT_POSITIVE, SYNTAX_ERROR, pick_count, ranged
from makoredis.commands.registry import command
from makoredis.commands.scan_options import parse_cursor, parse_scan_options
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import SetAdd, SetRemove
from makoredis.data.effects.bodies.sets import set_add_change
from makoredis.data.sampling import checked_picks, random_items, random_place, random_places
from makoredis.data.values import Set
from resp.replies import Reply, SetReply


@command("SADD", "Adds one or more members to a set. Creates the key if it doesn't exist.")
def sadd(access: Access, key: bytes, *members: bytes) -> Reply:
    value = access.set(key)
    if value is None:
        new = [members[0]] if len(members) == 1 else list(dict.fromkeys(members))
        access.apply(SetAdd(access.database.id, key, new))
    else:
        new = value.select(list(members), False)
        if not new:
            return 0
        if len(new) > 1:
            new = list(dict.fromkeys(new))
        effect = SetAdd(access.database.id, key, new)
        access.database.will_change(value)
        access.note(effect, set_add_change(effect, value, access.space.config))
    access.notify(events.SET, b"sadd", key)
    return len(new)


@command("SREM", "Removes one or more members from a set. Deletes the set if the last member was removed.")
def srem(access: Access, key: bytes, *members: bytes) -> Reply:
    value = access.set(key)
    if value is None:
        return 0
    present = value.select(list(dict.fromkeys(members)), True)
    if present:
        remove(access, key, value, present, b"srem")
    return len(present)


def remove(access: Access, key: bytes, value: Set, members: list[bytes], event: bytes) -> None:
    """Removes members, all of which are in the set at `key`."""
    is_last = len(members) == len(value)
    access.apply(SetRemove(access.database.id, key, members))
    access.notify(events.SET, event, key)
    if is_last:
        access.notify(events.GENERIC, b"del", key)


@command("SISMEMBER", "Determines whether a member belongs to a set.")
def sismember(access: Access, key: bytes, member: bytes) -> Reply:
    value = access.set(key)
    return 1 if value is not None and member in value else 0


@command("SMISMEMBER", "Determines whether multiple members belong to a set.")
def smismember(access: Access, key: bytes, *members: bytes) -> Reply:
    value = access.set(key)
    return [0] * len(members) if value is None else value.has_each(list(members))


@command("SCARD", "Returns the number of members in a set.")
def scard(access: Access, key: bytes) -> Reply:
    value = access.set(key)
    return 0 if value is None else len(value)


@command("SMEMBERS", "Returns all members of a set.")
def smembers(access: Access, key: bytes) -> Reply:
    value = access.set(key)
    return SetReply([] if value is None else value.listed(access.space.config))


@command("SMOVE", "Moves a member from one set to another.")
def smove(access: Access, source: bytes, destination: bytes, member: bytes) -> Reply:
    value = access.set(source)
    if value is None:
        return 0
    target = access.set(destination)
    if member not in value:
        return 0
    if value is target:
        return 1
    remove(access, source, value, [member], b"srem")
    if target is None or member not in target:
        access.apply(SetAdd(access.database.id, destination, [member]))
        access.notify(events.SET, b"sadd", destination)
    return 1


@command("SPOP", "Returns one or more random members from a set after removing them. Deletes the set if it empties.")
def spop(access: Access, key: bytes, *counts: bytes) -> Reply:
    if counts:
        return _pop_many(access, key, counts)
    value = access.set(key)
    if value is None:
        return None
    member = value.member_at(random_place(access.rng, len(value)))
    remove(access, key, value, [member], b"spop")
    return member


def _pop_many(access: Access, key: bytes, counts: tuple[bytes, ...]) -> Reply:
    if len(counts) > 1:
        raise SYNTAX_ERROR
    count = ranged(counts[0], 0, INT64_MAX, NOT_POSITIVE)
    value = access.set(key)
    if value is None or count == 0:
        return SetReply([])
    chosen = _pick(access, value, count)
    remove(access, key, value, chosen, b"spop")
    return SetReply(chosen)


@command("SRANDMEMBER", "Get one or multiple random members from a set.")
def srandmember(access: Access, key: bytes, *counts: bytes) -> Reply:
    if not counts:
        value = access.set(key)
        return None if value is None else value.member_at(random_place(access.rng, len(value)))
    if len(counts) > 1:
        raise SYNTAX_ERROR
    count = pick_count(counts[0])
    value = access.set(key)
    if value is None or count == 0:
        return []
    return checked_picks(partial(_pick, access, value), count, access.check_reply)


def _pick(access: Access, value: Set, count: int) -> list[bytes]:
    if count >= len(value):
        return value.listed(access.space.config)
    if -count > len(value):
        return random_items(access.rng, value.members, count)
    return [value.member_at(place) for place in random_places(access.rng, len(value), count)]


@command("SSCAN", "Iterates over members of a set.")
def sscan(access: Access, key: bytes, cursor: bytes, *options: bytes) -> Reply:
    position = parse_cursor(cursor)
    value = access.set(key)
    if value is None:
        return [b"0", []]
    chosen = parse_scan_options(options)
    if value.encoding(access.space.config) == b"hashtable":
        position, members = value.scan(position, chosen.count)
    else:
        position, members = 0, value.listed(access.space.config)
    if chosen.matches is not None:
        members = [member for member in members if chosen.matches(member)]
    return [b"%d" % position, members]
