"""Commands for `twins` on the types that no referee has. Plain dictionaries and lists say what a read has to give."""

import json
from collections.abc import Callable, Iterator
from copy import deepcopy
from functools import partial
from itertools import groupby
from random import Random
from typing import Any

from tests.swarm.weights import Words

Checked = tuple[Words, Callable[[Any], bool] | None]
"""This is a command, and what says whether its reply is right."""
AGGREGATIONS: dict[str, Callable[[list[int]], float]] = {"sum": sum, "min": min, "max": max, "count": len}
AGGREGATIONS |= {"first": lambda some: some[0], "last": lambda some: some[-1]}
AGGREGATIONS |= {"range": lambda some: max(some) - min(some), "avg": lambda some: sum(some) / len(some)}
DUPLICATES = {"last": lambda old, new: new, "first": lambda old, new: old, "min": min, "max": max, "sum": int.__add__}
CHANGES = 120


def _words(text: str) -> Words:
    return text.encode().split()


def _has_rows(rows: list[tuple[int, float]]) -> Callable[[Any], bool]:
    return lambda reply: [(at, round(float(value), 9)) for at, value in reply] == [(at, round(x, 9)) for at, x in rows]


def _buckets(samples: list[tuple[int, int]], name: str, width: int) -> list[tuple[int, float]]:
    groups = groupby(samples, lambda each: each[0] - each[0] % width)
    return [(start, AGGREGATIONS[name]([value for _, value in some])) for start, some in groups]


def of_series(rng: Random) -> Iterator[Checked]:
    """Adds samples, also late ones, and deletes some. Ranges and compactions follow from those that are left."""
    samples, now = dict[int, int](), 1
    rules = [(name, rng.choice((3, 10))) for name in rng.sample([*AGGREGATIONS], 3)]
    yield _words("TS.CREATE 1:source"), None
    for name, width in rules:
        yield _words(f"TS.CREATE 1:{name}"), None
        yield _words(f"TS.CREATERULE 1:source 1:{name} AGGREGATION {name} {width}"), None
    for _ in range(CHANGES):
        now += rng.choice((0, 1, 2, 12))
        at, value, policy = max(1, now - rng.choice((0, 0, 1, 4, 30))), rng.randint(-9, 9), rng.choice([*DUPLICATES])
        if rng.random() < 0.15:
            samples = {time: each for time, each in samples.items() if not at <= time <= at + abs(value)}
            yield _words(f"TS.DEL 1:source {at} {at + abs(value)}"), None
        else:
            samples[at] = DUPLICATES[policy](samples[at], value) if at in samples else value
            yield _words(f"TS.ADD 1:source {at} {value} ON_DUPLICATE {policy}"), None
        (name, width), ordered = rng.choice(rules), sorted(samples.items())
        yield _words(f"TS.RANGE 1:{name} - + LATEST"), _has_rows(_buckets(ordered, name, width))
        (first, last), low, count = sorted(rng.choices(range(now + 2), k=2)), rng.randint(-12, 3), rng.choice((2, 999))
        name, command = rng.choice([*AGGREGATIONS]), rng.choice(("TS.RANGE", "TS.REVRANGE"))
        rows = _buckets([(time, each) for time, each in ordered if first <= time <= last and each >= low], name, width)
        text = f"{command} 1:source {first} {last} FILTER_BY_VALUE {low} 9999 COUNT {count} AGGREGATION {name} {width}"
        yield _words(text), _has_rows(rows[:: 1 if command == "TS.RANGE" else -1][:count])


def _places(value: Any, path: str = "$") -> Iterator[tuple[str, Any]]:
    """Yields the arrays and objects of a document, each with its path."""
    if isinstance(value, dict | list):
        yield path, value
        for name in value if isinstance(value, dict) else range(len(value)):
            yield from _places(value[name], f"{path}[{json.dumps(name)}]")


def _is_document(expected: Any, reply: Any) -> bool:
    return reply is not None and json.loads(reply) == expected


def _merged(old: Any, patch: Any) -> Any:
    """The patch has no null."""
    if not isinstance(patch, dict):
        return patch
    kept = old if isinstance(old, dict) else {}
    return kept | {name: _merged(kept.get(name), each) for name, each in patch.items()}


def _change_children(rng: Random, path: str, place: Any, text: str) -> str:
    """Has one command put a value into all children of a place, and returns that command."""
    names = [*place] if isinstance(place, dict) else range(len(place))
    command = rng.choice(("SET", "MSET", "MERGE", "ARRAPPEND", "ARRINSERT"))
    for name in names:
        child, new = place[name], json.loads(text)
        if command.startswith("ARR"):
            if isinstance(child, list):
                child.insert(0 if command == "ARRINSERT" else len(child), new)
        elif command == "MERGE":
            place[name] = _merged(child, {"m": new})
        else:
            place[name] = new
    tail = {"MERGE": f'{{"m":{text}}}', "ARRINSERT": f"0 {text}"}.get(command, text)
    return f"{command} 1:json {path}{rng.choice(('.*', '[*]'))} {tail}"


def of_document(rng: Random) -> Iterator[Checked]:
    """Changes arrays and objects at any depth, also several at once, and reads the whole document after each change."""
    root: dict[str, Any] = {"kept": 0}  # a document goes with its last member
    yield _words('JSON.SET 1:json $ {"kept":0}'), None
    for _ in range(2 * CHANGES):
        path, place = rng.choice([*_places(root)])
        new = json.loads(text := rng.choice(("1", "7", '"text"', "[]", "[1,2,7,2]", "{}", '{"a":1,"b":[3],"c":2}')))
        name, at = rng.choice("abcdefgh"), rng.randint(-len(place), max(0, len(place) - 1))
        if len(place) > 1 and rng.random() < 0.25:
            line = _change_children(rng, path, place, text)
        elif isinstance(place, dict):
            command = rng.choice(("SET", "SET", "DEL", "MERGE"))
            place.update({name: new}) if command == "SET" else place.pop(name, None)
            tails = {"SET": f".{name} {text}", "DEL": f".{name}", "MERGE": f' {{"{name}":null}}'}
            line = f"{command} 1:json {path}{tails[command]}"
        elif not place or (chance := rng.random()) < 0.3:
            place.insert(at, new)
            line = f"ARRINSERT 1:json {path} {at} {text}"
        elif chance < 0.5:
            place.pop(at)
            line = rng.choice((f"ARRPOP 1:json {path} {at}", f"DEL 1:json {path}[{at}]"))
        elif chance < 0.6:
            del place[at::2]
            line = f"DEL 1:json {path}[{at}::2]"
        elif chance < 0.7:
            place[:] = [each for each in place if not (isinstance(each, int) and each > 1)]
            line = f"DEL 1:json {path}[?(@>1)]"
        elif chance < 0.8:
            place[:] = [each + 3 if isinstance(each, int) else each for each in place]
            line = f"NUMINCRBY 1:json {path}[*] 3"
        elif chance < 0.9:
            place[:] = place[at:]
            line = f"ARRTRIM 1:json {path} {at} -1"
        else:
            place[at] = new
            line = f"SET 1:json {path}[{at}] {text}"
        yield _words(f"JSON.{line}"), None
        yield _words("JSON.GET 1:json"), partial(_is_document, deepcopy(root))
