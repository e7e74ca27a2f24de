"""The facts about every command: arity, flags, where its keys are. One row each, in `FILES` and `MODULE_FILES`.

This table is the whole truth on a command for dispatch, routing, COMMAND, ACL categories and the generated docs; a
handler is only bound to a row by name (`makoredis.commands.registry` for commands on keys, `makoredis.server` for those
on the connection or the server). A name with `|` is a subcommand; its arity counts the container's name too.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any, Final

FILES = ("table.json", "own_table.json")
"""Redis's commands, and makoredis's own ones."""
MODULE_FILES = (
    *("json_table.json", "time_series_table.json", "vector_set_table.json", "bloom_table.json"),
    "search_table.json",
)
"""Those of types that in Redis a module defines."""

READONLY = "readonly"
DENY_OOM = "denyoom"
NO_SCRIPT = "noscript"
_SMALL_COUNTS: Final = {b"%d" % count: count for count in range(32)}


@dataclass(slots=True)
class KeySpec:
    """One rule that finds keys among the arguments, as Redis 7 defines them.

    Begin: at position `begin`, or behind the keyword `keyword`, searched from position `begin` on (negative: from the
    end, backwards). Then either a range (`last` relative to the first key, negative from the end; every `step`-th;
    with `limit` > 1 only the first 1/limit of what is left) or, when `is_counted`, a number of keys that stands at
    `count_at` relative to the beginning, with the first key at `first`.
    """

    begin: int
    keyword: bytes
    last: int
    step: int
    limit: int
    is_counted: bool
    count_at: int
    first: int
    flags: tuple[str, ...]
    is_unknown: bool
    notes: str = ""
    """A remark for COMMAND."""


@dataclass(slots=True, eq=False)
class CommandRow:
    """One command of the table. `row` is what `table.json` says, for COMMAND DOCS and the generated docs.

    Never changed; no `@record` only because mypyc makes no native class of that, and each request asks a row.
    """

    name: str
    arity: int
    flags: frozenset[str]
    group: str
    since: str
    key_specs: tuple[KeySpec, ...]
    row: dict[str, Any]
    is_write: bool
    first_key: int
    """Position of the first key where the keys are a plain range, else 0."""
    last_key: int
    key_step: int
    names_all_keys: bool
    """False for SORT, whose BY and GET read keys that depend on the data."""

    def accepts(self, argument_count: int) -> bool:
        """Whether a request with so many arguments (the name counts) has the right arity."""
        return argument_count == self.arity if self.arity >= 0 else argument_count >= -self.arity

    def keys(self, argv: Sequence[bytes]) -> list[bytes]:
        """The keys that a request names."""
        if self.first_key:
            last = self.last_key
            return list(argv[self.first_key : (len(argv) + last if last < 0 else last) + 1 : self.key_step])
        if len(self.key_specs) == 1 and self.key_specs[0].is_counted:
            spec = self.key_specs[0]
            at = spec.begin + spec.count_at
            count = _SMALL_COUNTS.get(argv[at], -1) if at < len(argv) and spec.step == 1 and not spec.keyword else -1
            first = spec.begin + spec.first
            if 0 <= count <= len(argv) - first:
                return [argv[first + each] for each in range(count)]
            return [argv[at] for at in _positions(spec, argv)]
        return [argv[at] for at, _ in self.key_positions(argv)]

    def key_positions(self, argv: Sequence[bytes]) -> list[tuple[int, KeySpec]]:
        """Where the keys stand, each with the rule that found it."""
        refine = _REFINEMENTS.get(self.name)
        found = [(at, spec) for spec in self.key_specs for at in _positions(spec, argv)]
        return found if refine is None else refine(found, argv)


KeyPositions = list[tuple[int, KeySpec]]


def _flagged(*flags: str) -> KeySpec:
    return KeySpec(0, b"", 0, 1, 0, False, 0, 0, flags, True)


_READS = _flagged("RO", "ACCESS")
_OVERWRITES = _flagged("OW", "UPDATE")
_REMOVES = _flagged("RM", "DELETE")
_REMOVES_AFTER_A_LOOK = _flagged("RW", "ACCESS", "DELETE")


COMPARISONS = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
"""Conditions that compare the old value, or its digest."""
_SET_READS = COMPARISONS | {b"GET"}


def _refine_set(found: KeyPositions, argv: Sequence[bytes]) -> KeyPositions:
    """SET looks at the old value only if it is to return or compare it."""
    if any(word.upper() in _SET_READS for word in argv[3:]):
        return found
    return [(at, _OVERWRITES) for at, _ in found]


def _refine_delex(found: KeyPositions, argv: Sequence[bytes]) -> KeyPositions:
    """DELEX with a condition tells something of the value."""
    return [(at, _REMOVES_AFTER_A_LOOK if len(argv) > 2 else _REMOVES) for at, _ in found]


def _refine_bitfield(found: KeyPositions, argv: Sequence[bytes]) -> KeyPositions:
    """BITFIELD with nothing but GET reads."""
    if any(word.upper() in (b"SET", b"INCRBY") for word in argv[2:]):
        return found
    return [(at, _READS) for at, _ in found]


def _refine_migrate(found: KeyPositions, argv: Sequence[bytes]) -> KeyPositions:
    """MIGRATE with KEYS has "" where its only key would stand."""
    return found[1:] if len(found) > 1 and not argv[3] else found


_CONDITION_WORDS = {b"IFEQ": 3, b"IFNE": 3, b"NX": 2, b"XX": 2}
"""How many words each condition of EXEC has. The second is its key."""


def condition_positions(argv: Sequence[bytes]) -> list[int] | None:
    """Where the conditions of an EXEC begin; None if they are malformed."""
    positions, at = list[int](), 1
    while at < len(argv) and argv[at].upper() in _CONDITION_WORDS:
        positions.append(at)
        at += _CONDITION_WORDS[argv[at].upper()]
    return positions if at == len(argv) else None


def _refine_exec(found: KeyPositions, argv: Sequence[bytes]) -> KeyPositions:
    """EXEC reads the keys of its conditions."""
    return [(at + 1, _READS) for at in condition_positions(argv) or []]


_REFINEMENTS: dict[str, Callable[[KeyPositions, Sequence[bytes]], KeyPositions]] = {
    "SET": _refine_set,
    "DELEX": _refine_delex,
    "BITFIELD": _refine_bitfield,
    "MIGRATE": _refine_migrate,
    "EXEC": _refine_exec,
}
"""What the rules of the table cannot say: Redis has a function for each of these, too."""


_ALL_THE_REST = 1 << 31
_OPTION_WORDS = {
    b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1, b"STOREDIST": 1, b"COUNT": 1,
    b"GROUP": 2, b"BLOCK": 1, b"CLAIM": 1, b"STREAMS": _ALL_THE_REST,
    b"AUTH": 1, b"AUTH2": 2, b"KEYS": _ALL_THE_REST,
}  # fmt: skip
"""How many words options take. Those are no options, whatever they say: a group may be called STREAMS."""
_OPTIONS_AT = {b"STREAMS": 1, b"KEYS": 6}
"""Where the options of XREADGROUP and MIGRATE begin; the table has a later place."""


def _behind(option: bytes, argv: Sequence[bytes], at: int) -> int | None:
    """Where the words of an option begin, searched from a place on; if it is given twice, the last counts."""
    found = None
    while at < len(argv) - 1:
        word = argv[at].upper()
        at += 1
        if word == option:
            found = at
        at += _OPTION_WORDS.get(word, 0)
    return found


def _positions(spec: KeySpec, argv: Sequence[bytes]) -> Sequence[int]:
    if spec.is_unknown:  # SORT: no rule of the table can express where it stores
        begin = _behind(b"STORE", argv, 2) if "OW" in spec.flags else None
        return () if begin is None else (begin,)
    begin = spec.begin
    if spec.keyword:
        begin = _behind(spec.keyword, argv, _OPTIONS_AT.get(spec.keyword, spec.begin))
    if begin is None or begin >= len(argv):
        return ()
    if spec.is_counted:
        try:
            count = int(argv[begin + spec.count_at])
        except ValueError, IndexError:
            return ()
        first = begin + spec.first
        last = first + (count - 1) * spec.step
    else:
        first = begin
        last = begin + spec.last if spec.last >= 0 else len(argv) + spec.last
        if spec.last < 0 and spec.limit > 1:
            last = begin + (len(argv) - begin) // spec.limit + spec.last
    if last >= len(argv):
        return ()
    return range(first, last + 1, spec.step)


def _key_spec(raw: dict[str, Any]) -> KeySpec:
    begin, find = raw["begin_search"], raw["find_keys"]
    keyword = begin.get("keyword") or {}
    spread = find.get("range") or {}
    counted = find.get("keynum") or {}
    return KeySpec(
        begin=(begin.get("index") or {}).get("pos", keyword.get("startfrom", 0)),
        keyword=keyword.get("keyword", "").upper().encode(),
        last=spread.get("lastkey", 0),
        step=spread.get("step", counted.get("step", 1)),
        limit=spread.get("limit", 0),
        is_counted=bool(counted),
        count_at=counted.get("keynumidx", 0),
        first=counted.get("firstkey", 0),
        flags=tuple(raw["flags"]),
        is_unknown="unknown" in find or "unknown" in begin,
        notes=raw.get("notes", ""),
    )


def _command_row(raw: dict[str, Any]) -> CommandRow:
    specs = tuple(_key_spec(spec) for spec in raw.get("key_specs", ()))
    first = last = step = 0
    if specs and not any(spec.keyword or spec.is_counted or spec.is_unknown or spec.limit > 1 for spec in specs):
        first, step = specs[0].begin, specs[0].step
        ends = [spec.begin + spec.last if spec.last >= 0 else spec.last for spec in specs]
        last = ends[-1]
    return CommandRow(
        name=raw["name"],
        arity=raw["arity"],
        flags=frozenset(raw["flags"]),
        group=raw["group"],
        since=raw["since"],
        key_specs=specs,
        row=raw,
        is_write="write" in raw["flags"],
        first_key=first,
        last_key=last,
        key_step=step,
        names_all_keys=not any(spec.is_unknown for spec in specs),
    )


def _rows() -> Iterator[CommandRow]:
    for file in (*FILES, *MODULE_FILES):
        for raw in json.loads(files("makoredis.commands").joinpath(file).read_text(encoding="utf-8")):
            yield _command_row(raw)


@cache
def documents() -> dict[str, dict[str, Any]]:
    """By command, what COMMAND DOCS says beyond the table: complexity and arguments (tools/gen_command_docs.py)."""
    found: dict[str, dict[str, Any]] = json.loads(files("makoredis.commands").joinpath("docs.json").read_text("utf-8"))
    return found


TABLE: dict[str, CommandRow] = {row.name: row for row in _rows()}
"""Every command that Redis has, whether makoredis answers it or not, and then makoredis's own ones, by upper-case name
(`OBJECT|ENCODING`)."""
