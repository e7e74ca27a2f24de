"""The table of weights: what a request finds beside it, and does not touch. `work` adds little or much of one.

Each type has two keys in different shards. The grammar's creators give both a few elements, and a weight of elements
then grows the first. Its elements are apart from those that the grammar names.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, product
from typing import NamedTuple

from makobench import dead_weight
from makoredis.data.values.set import PACKED_MEMBERS_MAX
from tests.swarm.commands import SECTIONS, STREAM_MS, TYPED, TYPES, types_in
from tests.swarm.contents import ABSOLUTE_MS

Words = list[bytes]
LARGE, SMALL = "1:{a}", "1:{b}"
"""These are the prefixes of the two keys."""
LONG_BYTES = 900
BATCH = 500
GENERIC = ("deletions", "renames", "dumps", "deadlines")
FURTHER_LINES = {
    "": ["FCALL count 1 <string>", "ACL SETUSER new on", "SCAN 0", "RANDOMKEY", "DBSIZE"],
    "bits": ["BITCOUNT <bits> -9 -1 BYTE|BIT", "BITPOS <bits> 0|1 -9 -1 BYTE|BIT"],
    "hash": [
        "HRANDFIELD <hash> 5|-5 WITHVALUES|",
        "HSCAN <hash> 2147483648 MATCH none*",
        "HPEXPIRE <hash> <ms> FIELDS 1 f100099",
    ],
    "list": [
        "LPOS <list> absent RANK 1|-1 MAXLEN 10",
        "LPOS <list> z100099 COUNT 1",
        "LREM <list> 1 z100099",
        "LINSERT <list> AFTER z100099 new",
        "LRANGE <list> -5 -1",
        "LTRIM <list> 1 -2",
        "SORT <list> BY nosort LIMIT 0 5",
    ],
    "set": [
        "SORT <set> BY nosort LIMIT 0 5",
        "SRANDMEMBER <set> 5",
        "SRANDMEMBER <set> -5",
        "SSCAN <set> 536870912 MATCH none*",
    ],
    "zset": [
        "ZRANDMEMBER <zset> 5|-5 WITHSCORES|",
        "ZRANGEBYSCORE <zset> -inf +inf LIMIT 2 3",
        "ZREVRANGEBYSCORE <zset> +inf -inf LIMIT 2 3",
        "ZRANGESTORE <prefix>new <zset> -inf +inf BYSCORE LIMIT 0 3",
        "ZCOUNT <zset> -inf +inf",
        "ZRANK|ZREVRANK <zset> z100099",
        "ZINCRBY <zset> 99999 z100099",
        "ZSCAN <zset> 2147483648 MATCH none*",
    ],
    "lex": ["ZRANGEBYLEX <prefix>lex - + LIMIT 2 3", "ZLEXCOUNT <prefix>lex - +"],
    "stream": [
        "XREADGROUP GROUP g d COUNT 2 CLAIM 0|99999 STREAMS <stream> >",
        "XREADGROUP GROUP g d BLOCK 10 CLAIM 99999 STREAMS <stream> >",
        "XREADGROUP GROUP g d BLOCK 10 STREAMS <stream> >",
        "XREADGROUP GROUP g c|d COUNT 2 STREAMS <stream> 0",
        "XREAD BLOCK 10 STREAMS <stream> $",
        "XPENDING <stream> g - + 2 c|d|",
        "XINFO STREAM <stream> FULL COUNT 2",
        "XTRIM <stream> MAXLEN ~ 0 LIMIT 100",
        "XAUTOCLAIM <stream> g d 99999 0 COUNT 2",
        "MEMORY USAGE <stream>",
    ],
}
"""These lines are always measured, by `Weight.kind`. The grammar lacks those that the random test cannot check.

The elements include `z100099` and `f100099`.
"""
QUERIES = (
    "FT.SEARCH i 'rare grey'",
    "FT.SEARCH i '\"rare grey\"'",
    "FT.SEARCH i 'rare -grey'",
    "FT.SEARCH i 'rare ~grey' WITHSCORES",
    "FT.SEARCH i 'rare|absent' SORTBY n",
    "FT.SEARCH i 'rar* @tag:{old}' HIGHLIGHT",
    "FT.SEARCH i 'rare @n:[-inf +inf]'",
    "FT.SEARCH i '@n:[7 7] @tag:{old}' SUMMARIZE",
    "FT.SEARCH i %rara%",
    "FT.SEARCH i grey INKEYS 1 old1",
    "FT.SEARCH i grey LIMIT 0 0",
    "FT.SEARCH i grey LIMIT 0 2",
    "FT.SEARCH i * SORTBY n LIMIT 0 2",
    "FT.SEARCH i \"w'*a*a*a*b'\" DIALECT 2",
    "FT.SEARCH i \"@tag:{w'*a*a*a*b'}\" DIALECT 2",
    "FT.AGGREGATE i rare LOAD * APPLY @n+1 AS m SORTBY 1 @m",
    "FT.AGGREGATE i * LOAD 1 @text LIMIT 0 2",
    "FT.SPELLCHECK i rara",
    "HSCAN repetitive 0 MATCH *a*a*a*b",
    "HSCAN repetitive 0 MATCH *[a]*?*a*b",
)
"""These find or show few of many documents. The patterns almost match a word that grows with the weight."""


class Weight(NamedTuple):
    much: int
    """Little is a hundredth of this amount."""
    sections: tuple[str, ...]
    """The commands of these sections are measured."""
    add: Callable[[int], Iterable[Words]] = lambda count: ()
    """It returns the commands that add an amount."""
    connect: Callable[[int], list[list[Words]]] = lambda count: []
    """It returns what each further client sends."""
    kind: str = ""
    """The measured commands name the large key of this type."""
    parts: tuple[str, ...] = ()
    """It is the sum of these weights."""
    then: str = ""
    """This command follows each measured one, and does the work that was put off."""
    own: Callable[[int], list[Words]] = lambda count: []
    """It returns commands on the elements of an amount. Those of the grammar often miss, and then do little."""
    forms: tuple[str, ...] = ()
    """If it has any, commands are sent only in these forms."""


class Elements(NamedTuple):
    """Commands that add and remove elements. The part in brackets repeats, with a number `#` and a name `@`."""

    add: str
    remove: str = ""
    kind: str = ""
    much: int = 20_000
    first: str = ""
    then: str = ""
    """This runs after the elements are added."""
    long_share: float = 1
    """Long elements are this many times as numerous."""
    on_pairs: str = ""
    """These commands are measured on two further keys with these elements, and with too many to be packed."""


_ENTRY, _GROUP = f"{STREAM_MS}-#", "XGROUP DESTROY KEY g; XGROUP CREATE KEY g 0"
_READ = "XREADGROUP GROUP g c STREAMS KEY >; XREADGROUP GROUP g c CLAIM 99999 STREAMS KEY >"
ELEMENTS = {
    "string": Elements("APPEND KEY " + "x" * 100, much=10_000),
    "bits": Elements("BITFIELD KEY [SET i64 ##0 -1]", much=10_000),
    "list": Elements("RPUSH KEY [@]", "LPOP KEY", long_share=2.5),
    "hash": Elements("HSET KEY [f# @]", "HDEL KEY [f#]"),
    "field deadlines": Elements(f"HSETEX KEY PXAT {ABSOLUTE_MS} FIELDS 1 f# @", "HDEL KEY [f#]", "hash", 10_000),
    "set": Elements("SADD KEY [@]", "SREM KEY [@]", on_pairs="SINTERCARD 2 KEY2 KEY3 LIMIT 3"),
    "zset": Elements("ZADD KEY [# @]", "ZREM KEY [@]", on_pairs="ZINTERCARD 2 KEY2 KEY3 LIMIT 3"),
    "lex": Elements("ZADD KEY [0 @]", "ZREM KEY [@]"),
    "geo": Elements("GEOADD KEY [100.# 50.# @]", "ZREM KEY [@]", much=10_000),
    "stream": Elements(f"XADD KEY {_ENTRY} f @", f"XDEL KEY [{_ENTRY}]", much=10_000, first=_GROUP),
    "pending entries": Elements(f"XADD KEY {_ENTRY} f @", f"XACK KEY g [{_ENTRY}]", "stream", 10_000, _GROUP, _READ),
    "hll": Elements("PFADD KEY [@]", much=100_000),
    "json": Elements('JSON.SET KEY $.large.f# "@"', "JSON.DEL KEY $.large.f#", "", 10_000, "JSON.SET KEY $.large {}"),
    "json array": Elements('JSON.ARRAPPEND KEY $.a ["@"]', kind="json", first="JSON.SET KEY $.a []"),
    "series": Elements("TS.MADD [KEY # 1]", "TS.DEL KEY # #", much=10_000),
    "vectors": Elements("VADD KEY VALUES 3 # 1 -# @", "VREM KEY @", much=2000),
    "bloom": Elements("BF.MADD KEY [@]", first="DEL KEY; BF.RESERVE KEY 0.01 COUNT0"),
    "cuckoo": Elements("CF.INSERT KEY ITEMS [@]", first="DEL KEY; CF.RESERVE KEY COUNT0"),
    "sketch": Elements("CMS.INCRBY KEY [@ 1]", first="DEL KEY; CMS.INITBYDIM KEY COUNT 4"),
    "top": Elements("TOPK.ADD KEY [@]", first="DEL KEY; TOPK.RESERVE KEY 10 COUNT 4 0.9"),
    "digest": Elements("TDIGEST.ADD KEY [#]", much=100_000),
    "words": Elements("FT.SUGADD KEY @ 1", "FT.SUGDEL KEY @", much=10_000),
}
"""A type without a row here grows by the grammar's creators."""
LIVES: dict[str, Callable[[range], range]] = {
    "trimmed": lambda numbers: numbers[: len(numbers) // 2],
    "with holes": lambda numbers: numbers[::2],
    "with one old entry": lambda numbers: numbers[1:-5],
}
"""Each life returns the elements that have been removed again."""
PASTS = {
    "a pop that blocks in a pipeline": "INCR A; BLPOP Anone 0.01; INCR A",
    "a pop over two shards": "BLPOP Anone Bnone 0.01",
    "a long reply": "SETRANGE Along 3000000 x; GET Along; GET Along; GET Along; DEL Along",
    "errors": "INCR A; NOSUCH; SET A; LPOP A; MULTI; NOSUCH; EXEC; INCR A",
    "a failed WATCH": "WATCH A B; INCR A; MULTI; INCR B; EXEC",
    "several shards": "INCR A; MSET A 1 B 1; RENAME A B; KEYS none; INCR A",
    "an undeclared key": "INCR A; EVAL \"return redis.call('INCR', ARGV[1])\" 1 A B; INCR A",
    "other modes": "READONLY; GET A; INCR A; READWRITE; CLIENT TRACKING ON; GET A; CLIENT TRACKING OFF; WAIT 0 0",
}
"""A connection has once sent one of these pipelines. `A` and `B` begin keys of two shards."""
PRESENTS = ("INCR A", "GET A", "MSET A 1 B 1")
"""Long pipelines of these commands then cost what they do on a new connection."""
VISITS = (
    "SET #a 1",
    "MSET #a 1 #b 1; DEL #a #b",
    "MULTI; INCR #a; INCR #b; EXEC; WAIT 1 0",
    "WATCH #a #b",
    "WATCH #a; INCR #a; MULTI; INCR #b; EXEC",
    "MULTI; INCR #a",
    "EVAL \"return redis.call('INCR', ARGV[1])\" 1 #a #b",
    "BLPOP #a 0",
    "BLPOP #a #b 0.02",
    "BLMOVE #a #b LEFT LEFT 0",
    "BZPOPMIN #a #b 0",
    "XREAD BLOCK 0 STREAMS #a #b $ $",
    "XGROUP CREATE #a g $ MKSTREAM; XREADGROUP GROUP g #c BLOCK 0 STREAMS #a >",
    "SUBSCRIBE #a #b",
    "PSUBSCRIBE #*",
    "SSUBSCRIBE #a",
    "SUBSCRIBE #a; UNSUBSCRIBE; PUBLISH #b 1",
    "HELLO 3; CLIENT TRACKING ON; MGET #a #b",
    "HELLO 3; CLIENT TRACKING ON BCAST PREFIX #; SET #a 1",
    "READONLY; GET #a; SCAN 0",
    "CLIENT SETNAME #a; SELECT 1; SET #a 1 EX 9999; RESET",
    "MONITOR",
    "ACL SETUSER #a on nopass ~* +@all; AUTH #a none; GET #a; ACL DELUSER #a",
    "NOSUCH #a; INCR; LPUSH #a 1; INCR #a",
)
"""A client sends one of these with names of its own, and leaves without waiting for the end."""
_RELOAD = b"return redis.call('RESTORE', KEYS[1], 0, redis.call('DUMP', KEYS[1]), 'REPLACE')"
_FIRST_NUMBER = 100_000


def commands_of(text: str) -> list[Words]:
    return [[word.encode() for word in shlex.split(each)] for each in text.split("; ") if each]


def _repeated(line: str, numbers: range, length: int = 0) -> Iterator[Words]:
    def fill(text: str, number: int) -> str:
        return text.replace("##", "\0").replace("#", str(number)).replace("\0", "#").replace("@", name(number))

    def name(number: int) -> str:
        return f"z{number}".ljust(length, "z")

    head, _, part = line.removesuffix("]").partition("[")
    for at in range(0, len(numbers), BATCH if part else 1):
        text = " ".join(fill(part, each) for each in numbers[at : at + BATCH]) if part else ""
        yield (fill(head, numbers[at]) + text).encode().split()


def _add_elements(row: Elements, key: str, life: str, length: int, count: int) -> Iterator[Words]:
    add, remove, first, then = (each.replace("KEY", key) for each in (row.add, row.remove, row.first, row.then))
    numbers = range(_FIRST_NUMBER, _FIRST_NUMBER + count)
    yield from commands_of(first.replace("COUNT", str(count)))
    yield from _repeated(add, numbers, length)
    yield from commands_of(then)
    if row.on_pairs and not length:
        yield from commands_of(f"COPY {key} {key}2")
        yield from _repeated(row.add.replace("KEY", f"{key}2"), range(PACKED_MEMBERS_MAX))
        yield from commands_of(f"COPY {key}2 {key}3")
    if life in LIVES:
        yield from _repeated(remove, LIVES[life](numbers), length)
    elif life == "just loaded":
        yield [b"EVAL", _RELOAD, b"1", key.encode()]


def _on_elements(row: Elements, key: str, life: str, length: int, count: int) -> list[Words]:
    """Returns commands that add an element, and that remove the first, a middle and the last one."""
    numbers = range(_FIRST_NUMBER, _FIRST_NUMBER + count)
    left = sorted({*numbers}.difference(LIVES[life](numbers) if life in LIVES else ()))
    lines = [(row.remove, left[at]) for at in (0, len(left) // 2, -1)] + [(row.add, numbers.stop)]
    own = [next(_repeated(line.replace("KEY", key), range(at, at + 1), length)) for line, at in lines]
    return own + commands_of(row.on_pairs.replace("KEY", key))


def _of_elements() -> Iterator[tuple[str, Weight]]:
    for name, row in ELEMENTS.items():
        kind = row.kind or name
        sections = [each for each in TYPED if re.search(f"<{kind}>|>{kind} ", " ".join(SECTIONS[each]))]
        lives = {"new": 0, "just loaded": 0} | dict.fromkeys(LIVES if row.remove else (), 0)
        for life, length in (lives | ({"long": LONG_BYTES} if row.remove and "@" in row.add else {})).items():
            add = partial(_add_elements, row, LARGE + kind, life, length)
            own = tuple(each for each in sections if each != "search")
            much = int(row.much * (row.long_share if length else 1))
            weight = Weight(much, own + GENERIC * (kind != "lex"), add, kind=kind)
            on_elements = partial(_on_elements, row, LARGE + kind, life, length)
            yield f"{name}, {life}", weight._replace(own=on_elements) if row.remove else weight
    for kind in sorted({*TYPES.split()} - {*ELEMENTS, "number"}):
        sections = tuple(each for each in TYPED if kind in types_in(SECTIONS[each]))
        yield f"{kind}, created", Weight(10_000, sections + GENERIC, kind=kind)


def _of_the_benchmark() -> Iterator[tuple[str, Weight]]:
    """Yields the dead weights of `makobench`. Those that grow a key are beside the commands of its type."""

    def each(text: str, count: int) -> list[list[Words]]:
        return [commands_of(text.replace("#n", str(number))) for number in range(count)]

    for name, row in dead_weight.WEIGHTS.items():
        text = row.commands.replace("{a}s", f"{LARGE}stream").replace("{b}h", f"{LARGE}hash")
        much = max(300, int(5000 * row.share))
        if row.needs_client:
            yield name, Weight(much, (*SECTIONS,), connect=partial(each, text))
        elif name not in (*ELEMENTS, "fields with deadlines", "databases"):
            kind = "stream" * (LARGE in text)
            add = partial(lambda text, count: chain.from_iterable(each(text, count)), text)
            yield name, Weight(much, ("streams",) if kind else (*SECTIONS,), add, kind=kind)


def _numbered(line: str) -> Callable[[int], Iterable[Words]]:
    return lambda count: _repeated(line, range(count))


def _article(count: int) -> list[Words]:
    return [[b"HSET", f"{LARGE}hash".encode(), b"text", b" ".join(b"word%d" % at for at in range(count))]]


def _documents(count: int) -> Iterator[Words]:
    yield from _repeated("HSET old# text grey n -#9 tag old", range(count))
    word = "a" * (count // 25)
    yield from commands_of(f"HSET rare text 'rare grey' n 7 tag old; HSET repetitive text {word} tag {word} {word} 1")


def _queries(count: int) -> list[Words]:
    return commands_of("; ".join(QUERIES))


def _waiters(kind: str, section: str, pop: str) -> Weight:
    empty, wait = commands_of(f"DEL {LARGE}{kind}"), commands_of(f"{pop} {LARGE}{kind} 0")
    return Weight(1000, (section,), lambda _: empty, lambda count: [wait] * count, kind)


def _group_readers(count: int) -> list[list[Words]]:
    return [commands_of(f"XREADGROUP GROUP idle c{at} COUNT 1 BLOCK 0 STREAMS {LARGE}stream >") for at in range(count)]


def _few_long_elements(length: int) -> Iterator[Words]:
    for kind, prefix in product(("list", "hash", "set", "zset", "stream"), (LARGE, SMALL)):
        yield from _add_elements(ELEMENTS[kind], prefix + kind, "new", length, 20)


_CORE_SECTIONS = ("lists", "hashes", "sets", "sorted-sets", "streams")
_IDLE_GROUP = commands_of(f"XGROUP CREATE {LARGE}stream idle $")
_SEARCH = {"then": "FT.SEARCH i nothing"}
WEIGHTS = {
    **dict(_of_elements()),
    **dict(_of_the_benchmark()),
    "keys": Weight(20_000, (*SECTIONS,), _numbered("MSET [old# 1]")),
    "keys in one slot": Weight(20_000, (*SECTIONS,), _numbered("MSET [{a}old# 1]")),
    "documents": Weight(5000, ("search", "hashes"), _documents, own=_queries, **_SEARCH),
    "words of a document": Weight(10_000, ("search", "hashes", "deadlines"), _article, kind="hash", **_SEARCH),
    "other series": Weight(3000, ("time-series",), _numbered("TS.CREATE old# LABELS of others")),
    "the connection's past": Weight(100, ()),
    "the length of few elements": Weight(20_000, _CORE_SECTIONS, _few_long_elements, forms=("script",)),
    "workers of a group": Weight(1000, ("streams",), lambda _: _IDLE_GROUP, _group_readers, "stream"),
    "workers of a list": _waiters("list", "lists", "BLPOP"),
    "workers of a sorted set": _waiters("zset", "sorted-sets", "BZPOPMIN"),
}


def _sum_of(names: tuple[str, ...]) -> Weight:
    """Returns all of some weights together. Its amount is a percentage of theirs."""
    rows = [WEIGHTS[name] for name in names]

    def add(percent: int) -> Iterator[Words]:
        return (words for row in rows for words in row.add(row.much * percent // 100))

    def connect(percent: int) -> list[list[Words]]:
        return [requests for row in rows for requests in row.connect(row.much * percent // 100)]

    return Weight(100, (*SECTIONS,), add, connect, parts=names)


WEIGHTS["waiting clients"] = _sum_of(tuple(name for name, row in dead_weight.WEIGHTS.items() if row.needs_client))
WEIGHTS["definitions and deadlines"] = _sum_of(("indexes", "users", "scripts", "functions", "keys with deadlines"))
