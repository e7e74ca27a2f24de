"""Readers of one value that take many steps, as checkpoints, dumps, digests and cursors do.

Each is a generator. `twins` resumes it after every command, and it fails if it has not seen the value of its moment.
"""

from collections.abc import Callable, Generator, Iterator
from math import inf
from random import Random
from typing import Any

from makoredis.data import digest, parts
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.values import Array, Hash, List, Set, SortedSet, Stream
from tests.swarm.contents import content_of, short

SCANS = {Hash: b"HSCAN", Set: b"SSCAN", SortedSet: b"ZSCAN"}


def content(value: Any) -> object:
    """Returns what clients can tell of a value, with the exact deadlines of its fields."""
    if isinstance(value, Hash):
        return dict(value.fields), dict(value.deadlines.by_name) if value.deadlines else {}
    return None if value is None else content_of(value)


def frozen(space: Keyspace, key: bytes, rng: Random) -> Generator[None, None, None]:
    """Reads a value in steps, and the same at once."""
    value = space.databases[0].get(key)
    ways: dict[str, tuple[Callable[[], Iterator[Any]], Callable[[Any], object]]] = {
        "a dump": (lambda: value_pieces(value, space)[1], b"".join),
        "a digest": (lambda: digest.key_terms(space, space.databases[0].id, key), digest.total),
    }
    if isinstance(value, List | Set | SortedSet | Hash | Stream | Array):
        ways["the parts"] = lambda: parts.freeze(value), lambda some: content(parts.load_all(key, iter(some)))
    name, (begin, join) = rng.choice([*ways.items()])
    whole, found = [*begin()], []
    expected = content(value) if name == "the parts" else join(whole)
    pieces, pause_share = begin(), min(0.8, 8 / len(whole))
    for piece in pieces:
        found.append(piece)
        while rng.random() < pause_share:
            yield
    assert join(found) == expected, f"{name} of {key!r} mixes moments: {short(join(found))}, not {short(expected)}"


def scanned(leader: Any, key: bytes, rng: Random, call: Callable[..., Any]) -> Generator[None, None, None]:
    """Follows a cursor through a collection. It has to give all members that stay, and only such as are there."""

    def members() -> set[bytes]:
        if type(value := database.get(key)) is not kind or kind not in SCANS or database.is_expired(key, leader.now_ms):
            return set()
        if kind is not Hash:
            return {*value}
        deadlines = value.deadlines.by_name if value.deadlines else {}
        return {name for name in value.fields if deadlines.get(name, inf) > leader.now_ms}

    database = leader.space.databases[0]
    kind = type(database.get(key))
    cursor, missing = b"0", members()
    while missing:
        cursor, page = call([SCANS[kind], key, cursor, b"COUNT", b"%d" % rng.choice((1, 3, 10))])
        names = {*page[:: 1 if kind is Set else 2]}
        assert names <= members(), f"a scan of {key!r} gives what is not there: {names - members()}"
        missing = (missing - names) & members()
        assert cursor != b"0" or not missing, f"a scan of {key!r} misses {short(missing)}"
        yield
        missing &= members()
