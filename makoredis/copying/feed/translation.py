"""From the effects of one timestamp, or from existing keys, to Redis commands.

A list of commands begins and ends in database 0. Most effects have a command of their own. Where an effect lacks what
the command needs, such as the pivot of LINSERT, the node logs the command behind it (`data.effects.published`).
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Any

from makoredis.cluster.topology.shard_set import METADATA
from makoredis.copying.feed import core_types, module_types
from makoredis.copying.feed.core_types import Command
from makoredis.copying.feed.timeline import MESSAGES
from makoredis.data.effects import (
    Effect,
    ExchangeDatabases,
    FlushDatabase,
    MoveValue,
    Ordinal,
    Published,
    PutDefinition,
    PutLibrary,
)
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump_libraries

Wanted = Callable[[bytes], object]
"""Takes a key."""
Step = tuple[int, list[Command]]
"""A database, or a negative number for any, and commands in it."""

INTERNAL_KEYS = b"__table__::"
"""The prefix of the records by which the library retries its writes."""
_TRANSLATIONS: dict[type, Callable[[Any], list[Command] | None]] = core_types.EFFECTS | module_types.EFFECTS


class NotPublished(Exception):
    """An effect was logged while no node had such a consumer, and lacks its command. The argument is the key."""


def commands_of(
    by_shard: dict[int, list[Effect]], wanted: Wanted | None, hidden: bytes = INTERNAL_KEYS
) -> list[Command]:
    """With `wanted`, functions and indexes are left out. So are keys with the prefix `hidden`. Raises: NotPublished."""
    logs = [_shown(effects, wanted, hidden) for shard, effects in by_shard.items() if shard not in (METADATA, MESSAGES)]
    effects = logs[0] if len(logs) == 1 else _by_ordinals(_interleaved(logs), by_shard.values())
    effects += by_shard.get(MESSAGES, ())
    steps = [(effect.db, _translated(effect)) for effect in effects]
    if wanted is None:  # the metadata group's only key has the users and their passwords
        steps += _definition_steps(effect for effect in by_shard.get(METADATA, ()) if effect.key is None)
    return in_databases(steps)


def _definition_steps(effects: Iterable[Effect]) -> Iterator[Step]:
    """Libraries that change together are one FUNCTION RESTORE: a function may have moved from one to another."""
    for _, group in groupby(effects, type):
        run = list(group)
        sources = {effect.name: effect.source for effect in run if isinstance(effect, PutLibrary)}
        if len(sources) > 1:
            yield -1, [("FUNCTION", b"RESTORE", dump_libraries(sources.values()), b"REPLACE")]
        else:
            yield from ((-1, _translated(effect)) for effect in run)


def steps_of(space: Keyspace, wanted: Wanted | None) -> Iterator[Step]:
    """What creates a keyspace's definitions and keys."""
    if wanted is None:
        yield from ((-1, _translated(PutLibrary(*pair))) for pair in space.libraries.items())
        yield from ((-1, _translated(PutDefinition(*pair))) for pair in space.catalog.items())
    for number, database in enumerate(space.databases):
        for key in database.keys() if database.size else ():
            value = database.get(key)
            if value is not None and is_shown(key, wanted):
                yield number, core_types.whole_value(key, value, database.deadline(key))


def in_databases(steps: Iterable[Step]) -> list[Command]:
    commands: list[Command] = []
    selected = 0
    for db, more in steps:
        if more and 0 <= db != selected:
            selected = db
            commands.append(("SELECT", b"%d" % db))
        commands += more
    return [*commands, ("SELECT", b"0")] if selected else commands


def is_shown(key: bytes, wanted: Wanted | None, hidden: bytes = INTERNAL_KEYS) -> bool:
    return not key.startswith(hidden) and (wanted is None or bool(wanted(key)))


def _shown(effects: list[Effect], wanted: Wanted | None, hidden: bytes) -> list[Effect]:
    """Of one shard. `Published` takes the place of the effect before it."""
    shown: list[Effect] = []
    for effect in effects:
        if effect.key is None:
            if isinstance(effect, FlushDatabase | ExchangeDatabases):
                shown.append(effect)
        elif type(effect) is not Ordinal and is_shown(effect.key, wanted, hidden):
            if type(effect) is Published:
                shown.pop()
            elif type(effect) is MoveValue and not is_shown(effect.source, wanted, hidden):
                raise NotPublished(effect.key)
            shown.append(effect)
    return shown


def _translated(effect: Effect) -> list[Command]:
    translate = _TRANSLATIONS.get(type(effect))
    commands = None if translate is None else translate(effect)
    if commands is None:
        raise NotPublished(effect.key)
    return commands


def _by_ordinals(effects: list[Effect], logs: Iterable[list[Effect]]) -> list[Effect]:
    """Restores the order that the logs state, between the effects on whole databases."""
    places: dict[int, int] = {}
    for log in logs:
        place = 0
        for effect in log:
            place = effect.place if type(effect) is Ordinal else place
            places[id(effect)] = 0 if effect.key is None else place
    runs = groupby(effects, lambda effect: effect.key is None)
    return [effect for _, run in runs for effect in sorted(run, key=lambda each: places[id(each)])]


def _interleaved(logs: list[list[Effect]]) -> list[Effect]:
    """One order of several shards' effects. Only those on whole databases do not commute; every shard logs a swap."""
    sections: list[list[deque[Effect]]] = [[]]
    swaps: list[list[Effect]] = []
    for effects in logs:
        at = 0
        sections[0].append(deque())
        for effect in effects:
            if type(effect) is not ExchangeDatabases:
                sections[at][-1].append(effect)
                continue
            at += 1
            if at == len(sections):
                sections.append([])
                swaps.append([effect])
            sections[at].append(deque())
    return [effect for queues, swap in zip(sections, [*swaps, []]) for effect in (*_around_flushes(queues), *swap)]


def _around_flushes(queues: list[deque[Effect]]) -> Iterator[Effect]:
    """A shard may log no flush of a database in which it has no keys. What it writes there waits for all flushes."""
    left = [Counter(effect.db for effect in queue if effect.key is None) for queue in queues]
    while any(queues):
        pending = {db for flushes in left for db, count in flushes.items() if count}
        for queue, flushes in zip(queues, left):
            while queue and queue[0].key is not None and (flushes[queue[0].db] or queue[0].db not in pending):
                yield queue.popleft()
        heads = [queue[0] for queue in queues if queue]
        ready: list[Effect] = [
            head
            for head in heads
            if head.key is None and all(queue[0] == head for queue, own in zip(queues, left) if own[head.db])
        ]
        for effect in (ready or [head for head in heads if head.key is not None] or heads)[:1]:
            yield effect
            for queue, flushes in zip(queues, left):
                if queue and queue[0] == effect:
                    flushes[effect.db] -= queue.popleft().key is None
