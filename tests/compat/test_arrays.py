"""Arrays and INCREX, against Redis 8.8."""

# ruff: noqa: F811 - the fixtures are imported

import io
from random import Random

from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter, read_file
from makoredis.data.rdb.payload import dump, restore
from tests.compat.harness import arguments, parse_reply
from tests.compat.newer_servers import drawn, redis_8  # noqa: F401

LAST = 2**64 - 2
ELEMENTS = [
    *("a", "b", "Ab", "", "longer than seven", "12", "-7", "012", "1.5", "1.50", "0.1", "3.0", "-2.5", "1e3", "0x10"),
    *("9223372036854775807", "-9223372036854775808", "1e30", "inf", "0.00390625", "1e-7", "1.25", "0.6", b"\xff\n"),
]
BLANKS = {
    "<i>": [*range(12), *range(12), 4095, 4096, 4097, 9000, 2**40, 2**63, LAST - 1, LAST, LAST + 1, -1, "x", "+1"],
    "<near>": range(14),
    "<n>": [*range(1, 9), *range(1, 9), 0, -1, "x", 5000],
    "<e>": ELEMENTS,
}
WRITES = """
ARSET k <i> <e> <e>|<e>,<e>|
ARSET k <near> <e> <e> <e>
ARMSET k <i> <e> <i>,<e>|<i>|
ARINSERT k <e> <e>|
ARRING k <n> <e> <e>|<e>,<e>,<e>|
ARRING k 5 <e> <e>|
ARSEEK k <i>|<near>
ARDEL k <i> <near>|
ARDELRANGE k <i> <i> <near>,<near>|<i>||
ARDELRANGE k <near> <near>
"""
READS = f"""
ARGET k|s <i>
ARMGET k|s <i> <i>
ARGETRANGE k|s <near> <near>|4100|2000000|x
ARSCAN k|s <i> <i> LIMIT,<n>|LIMIT|x,1|||
ARSCAN k 0 {LAST}
ARLEN|ARCOUNT|ARNEXT|TYPE|EXISTS k|k|s
ARLASTITEMS k|k|s <n> REV|REV|||x|REV,REV
AROP k|k|s <i>|0 <i>|{LAST} SUM|MIN|MAX|AND|OR|XOR|USED|MATCH,<e>|MATCH|SUM,1|x
AROP k <near> <near> SUM|MIN|MAX|AND|OR|XOR
ARGREP k|k|s -|+|<i> -|+|<i> EXACT,<e>|MATCH,b|GLOB,[a1]*|RE,^.$|x MATCH,.|| AND|OR| NOCASE| WITHVALUES| LIMIT,<n>||
OBJECT ENCODING k
"""
PATTERNS = r"""
a.c ^a c$ a\.c ( [ a{ a{2,1} a{x} \d \w+\s\w \D (a)\1 \1 [[:foo:]] [z-a] x) a** a{300} [\d] (?i)B \y a{,2}$ a{3} a{2,}
[]] [^]a] [a-] [[:digit:]]- \<bar foo\> \bbar (a|x)+ a| \x41 \xe9 \Qa.c\E ^$ () (?:b)c a*?c [^[:alpha:]] \t a+?
^(a|b)*c$
"""


def test_random_commands(redis_8):
    for requests in drawn(WRITES + READS.strip(), BLANKS, 80):
        redis_8.check(["SET s x", "ARSET s 0 x", "ARINSERT s x", "ARRING s 1 x", "ARSEEK s 1", "ARDEL s 1", *requests])


def test_events(redis_8):
    for requests in drawn(WRITES, BLANKS, 15):
        redis_8.check_events(requests)


def test_regular_expressions(redis_8):
    texts = ["abc", "ABC", "a.c", "a\nc", "x)", "*a", "a\\d", "foo bar", "12-3", "]", "aaa", "", b"\xe9\x00z", "y\t"]
    patterns = [*PATTERNS.split(), "", b"\xe9.z", "x" * 2049, "a\\"]
    searches = [["ARGREP", "k", "-", "+", "RE", each, *option] for each in patterns for option in ([], ["NOCASE"])]
    redis_8.check([["ARSET", "k", 0, *texts], *searches, ["ARGREP", "k", "-", "+", *["EXACT", "a"] * 251]], [2])


def test_information(redis_8):
    redis_8.check(["ARINFO k", "ARINSERT k a b c", "ARINFO k", "ARINFO k x", "ARINFO k FULL x", "SET s x", "ARINFO s"])


def _ask(side, *words):
    return parse_reply(side.execute(arguments(words)))[0][1]


def test_dumps_and_files_go_both_ways(redis_8):
    theirs, rng = redis_8.theirs, Random(1)
    floats = [repr(rng.randrange(1 << 30) / (1 << rng.randrange(40))) for _ in range(300)]
    elements = arguments([*ELEMENTS, "-0.0", "0.0", "4503599627370496.0", "x" * 500, *floats])
    redis_8.check([["ARSET", "k", 4000, *elements], ["ARMSET", "k", LAST, "z"], "ARSEEK k 77"], [2])
    value = restore(_ask(theirs, "DUMP", "k"))
    assert (list(value.items()), value.cursor) == ([*enumerate(elements, 4000), (LAST, b"z")], 77)
    assert _ask(theirs, "RESTORE", "copy", 0, dump(value, DataConfig())) == b"OK"
    assert _ask(theirs, "DUMP", "copy") == _ask(theirs, "DUMP", "k")

    path = f"{_ask(theirs, 'CONFIG', 'GET', 'dir')[1][1].decode()}/dump.rdb"
    with open(path, "wb") as file:
        writer = FileWriter(file, DataConfig())
        writer.put(0, b"first", rng.randbytes(3 << 20), 0)
        writer.put(0, b"loaded", value, 0)
        writer.finish()
    before = _ask(theirs, "DUMP", "k")
    assert _ask(theirs, "DEBUG", "RELOAD", "NOSAVE") == b"OK"
    assert _ask(theirs, "DUMP", "loaded") == before
    assert _ask(theirs, "SAVE") == b"OK"
    with open(path, "rb") as file:
        found = {entry.key: entry.value for entry in read_file(io.BytesIO(file.read()))}
    assert list(found[b"loaded"].items()) == list(value.items())


INCREMENTS = """
INCREX n BYINT,<int>| LBOUND,<int>|| UBOUND,<int>|| SATURATE| <ttl>,<time>|PERSIST|| ENX|||
INCREX n|f BYFLOAT <float> LBOUND,<float>|| UBOUND,<float>|| SATURATE| <ttl>,<time>|PERSIST|| ENX|||
INCREX n|l BYINT,<int>|BYFLOAT,<float>|ENX|PERSIST|EX,100|x BYINT,1|SATURATE|ENX|PERSIST|PX,x|LBOUND|UBOUND,x|
SET n <int>
SET f <float>
DEL n|f
GET n|f
TTL n|f
"""
NUMBERS = {
    "<int>": [*range(-5, 6), 100, 2**63 - 1, -(2**63), 2**63, "x"],
    "<float>": [*range(-3, 4), "0.1", "-2.5", "1e20", "1e4932", "-1e4932", "inf", "-inf", "nan", "x"],
    "<ttl>": ["EX", "EX", "EXAT", "PXAT"],
    "<time>": [100_000, 100_000, 500_000, 0, "x"],
}


def test_bounded_increments(redis_8):
    for requests in drawn(INCREMENTS, NUMBERS, 80):
        redis_8.check(["RPUSH l x", *requests])
        redis_8.check_events(requests[:20])
