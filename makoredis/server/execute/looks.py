"""Looks at all keys, which each shard takes for its own: searches, selections of time series, SCAN and RANDOMKEY.

A block or script that comes to such a command lacks the shards' answers, as it may lack a key. Its next run locks all
shards and has them. If it has changed keys before the command, each shard answers as if it had those changes.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from random import Random
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.base.record import changed, from_wire_text, wire_encode
from makoredis.commands.search.engine import BEHIND
from makoredis.commands.search.questions import QUESTIONS, Asker
from makoredis.commands.time_series.selections import SELECTIONS, parse, show
from makoredis.data.access import Access
from makoredis.data.encoding import encode_value
from makoredis.data.sampling import random_place
from makoredis.data.slot_table import position_of
from makoredis.data.values import Array, Document, Hash, List, ModuleValue, Set, SortedSet, Stream, TimeSeries, Value
from makoredis.server.execute.operations import Asked, Fetched, Look, Looked

Answers = dict[bytes, Sequence[Looked]]
"""What all shards have answered, by the encoded `Asked`."""


def asked_by(access: Access, look: Look, number: int) -> Asked:
    """Returns a transaction's look with the keys that it sees otherwise than the shards may.

    Those are the keys that it has changed, and those that have expired by its clock. Deadlines are left out, and so are
    values that do not matter, so that the next run asks the same.

    Args:
        number: how many looks the run has taken before.
    """
    database, definition, name = access.database, look.definition, look.words[0].decode()
    keys = {each.key for each in access.effects if each.key is not None and each.db == database.id}
    keys.update(key for key, _ in database.deadlines() if access.has_expired(key))
    kinds: tuple[type, ...] = (TimeSeries,) if name in SELECTIONS else ()
    if definition is not None:
        keys, kinds = {key for key in keys if key.startswith(tuple(definition.prefixes))}, (Hash, Document)
    elif name == "SCAN" and b"TYPE" in map(bytes.upper, look.words):
        kinds = (ModuleValue, Array)
    own = [Fetched(look.database, key, _shown(access, key, kinds), 0) for key in sorted(keys)]
    return Asked(look, own, number if name == "RANDOMKEY" else 0)


def _shown(access: Access, key: bytes, kinds: tuple[type, ...]) -> bytes:
    value = None if access.has_expired(key) else access.database.get(key)
    if isinstance(value, Hash) and value.deadlines is not None:
        value = Hash(dict(access.unexpired(value).fields))
        value = value if len(value) > 0 else None
    return b"" if value is None else encode_value(value if isinstance(value, kinds) else _stand_in(value))


def _stand_in(value: Value) -> Value:
    """Returns a small value, which has the same type if that is one of the core types."""
    if isinstance(value, List):
        return List([b""])
    if isinstance(value, Set):
        return Set([b""])
    if isinstance(value, SortedSet):
        return SortedSet({b"": 0.0})
    if isinstance(value, Hash):
        return Hash({b"": b""})
    return Stream() if isinstance(value, Stream) else b""


def for_shard(looks: Iterable[Asked], names: Iterable[tuple[int, bytes]], seed: int) -> list[Asked]:
    """Returns the looks for the shard that has some of the transaction's keys."""
    here = set(names)
    seed += 1  # the coordinator picks a shard with the seed itself
    return [
        changed(each, own=[row for row in each.own if (row.database, row.key) in here], seed=seed + each.seed)
        for each in looks
    ]


def name_of(asked: Asked) -> bytes:
    """Returns a key of `Answers`."""
    return wire_encode(asked)


def is_behind(parts: Iterable[Looked]) -> bool:
    """Returns whether a shard's search index has yet to catch up."""
    return any(part.error.startswith(BEHIND) for part in parts)


def joined(name: str, look: Look, parts: Sequence[Looked], asker: Callable[[], Asker], rng: Random) -> Any:
    """Returns one reply of what the shards have found. Raises: ClientError."""
    for part in parts:
        if part.error:
            raise ClientError(from_wire_text(part.error))
    if look.definition is not None:
        question = QUESTIONS[name]
        return question.show(look.definition, look.words[2:], [question.decode(part.found) for part in parts], asker())
    if name == "DBSIZE":
        return sum(part.number for part in parts)
    if name in SELECTIONS:
        return show(parse(name, look.words[1:]), [each for part in parts for each in part.series], asker().protocol)
    if name == "KEYS":
        return [key for part in parts for key in part.keys]
    if name == "SCAN":
        cursor = min([part.number for part in parts if part.number], default=0)
        placed = sorted((position_of(key), key) for part in parts for key in part.keys)
        return [b"%d" % cursor, [key for position, key in placed if not cursor or position < cursor]]
    found = [part for part in parts if part.keys]
    ends = list(accumulate([max(1, part.number) for part in found]))
    return found[bisect_right(ends, random_place(rng, ends[-1]))].keys[0] if found else None
