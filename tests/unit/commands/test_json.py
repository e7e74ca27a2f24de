"""JSON commands: replies as RedisJSON gives them, for both protocols, and what is told to whom."""

import re
import shlex
from contextlib import suppress
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.registry import load
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.effects import decode_effects
from makoredis.data.encoding import encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.values import Document
from resp.encode import encode

COMMANDS = load()
DOCUMENT = '{"a":1,"b":{"a":2.5,"c":"text"},"d":[1,"x",[3],{"a":true}],"e":null}'


class Pair:
    """A leader, and a replica that has to become the same."""

    def __init__(self) -> None:
        self.space, self.replica = Keyspace(), Keyspace()

    def run(self, *words: bytes, protocol: int = 2) -> Any:
        access = Access(self.space, Random(1), protocol=protocol)
        try:
            return COMMANDS[words[0].decode()].handler(access, *words[1:])
        finally:
            for effect in decode_effects(wire_encode(access.effects)):
                effect.apply(self.replica)
            assert self.values() == [_content(self.replica, key) for key in KEYS]

    def values(self) -> list[bytes | None]:
        return [_content(self.space, key) for key in KEYS]


KEYS = (b"k", b"n", b"s")


def _content(space: Keyspace, key: bytes) -> bytes | None:
    value = space.databases[0].get(key)
    return None if value is None else encode_value(value)


def run(pair: Pair, line: str, protocol: int = 2) -> Any:
    return pair.run(*[word.encode() for word in shlex.split(line)], protocol=protocol)


def answer(pair: Pair, line: str, protocol: int = 2) -> str:
    """What a client sees, in one line; strings without their lengths."""
    try:
        reply = bytes(encode(run(pair, line, protocol), protocol))
    except ClientError as error:
        return error.text
    return re.sub(r"\$[0-9]+ ", "", reply.decode().removesuffix("\r\n").replace("\r\n", " "))


TRANSCRIPTS = {
    "set": """
        JSON.SET n $.a 1                    | ERR new objects must be created at the root
        JSON.SET n $ 1 XX                   | $-1
        JSON.SET k $ {} NX                  | $-1
        JSON.SET k $.b.new '[0]'            | +OK
        JSON.SET k $.b.new 5 NX             | $-1
        JSON.SET k $.none.new 5             | $-1
        JSON.SET k $..new 5                 | +OK
        JSON.SET k $..newer 5               | Err wrong static path
        JSON.SET k $.d[9] 5                 | ERR array index out of range
        JSON.SET k $.e '{"a" 1}'            | expected value at line 1 column 6
        JSON.SET k $ 1 WHAT                 | ERR syntax error
        JSON.GET k $.b                      | [{"a":2.5,"c":"text","new":5}]
    """,
    "get": """
        JSON.GET n                          | $-1
        JSON.GET k .b.c                     | "text"
        JSON.GET k $..a                     | [1,2.5,true]
        JSON.GET k .a $.e                   | {".a":[1],"$.e":[null]}
        JSON.GET k .a .e                    | {".a":1,".e":null}
        JSON.GET k .none                    | ERR Path does not exist
        JSON.GET k $.b INDENT - NEWLINE / SPACE _ | [/-{/--"a":_2.5,/--"c":_"text"/-}/]
        JSON.GET k FORMAT EXPAND            | ERR FORMAT argument is not supported on RESP2
        JSON.MGET k n k $.a                 | *3 [1] $-1 [1]
        JSON.RESP k $.d                     | *1 *5 +[ :1 x *2 +[ :3 *3 +{ a +true
    """,
    "merge": """
        JSON.MERGE k $ '{"b":{"a":null,"z":{"y":null}},"d":[2]}' | +OK
        JSON.GET k                          | {"a":1,"b":{"c":"text","z":{}},"d":[2],"e":null}
        JSON.MERGE k $.b.z.new '{"x":null}' | +OK
        JSON.GET k .b.z                     | {"new":{"x":null}}
    """,
    "remove": """
        JSON.DEL n                          | :0
        JSON.DEL k $..a                     | :3
        JSON.FORGET k $.d[0,1]              | :2
        JSON.GET k                          | {"e":null,"b":{"c":"text"},"d":[[3],{}]}
        JSON.CLEAR k $.*                    | :2
        JSON.GET k                          | {"e":null,"b":{},"d":[]}
        JSON.DEL k                          | :1
        JSON.TYPE k $                       | $-1
    """,
    "numbers": """
        JSON.NUMINCRBY k $..a 2             | [3,4.5,null]
        JSON.NUMMULTBY k .a 0.5             | 1.5
        JSON.NUMINCRBY k .e 1               | ERR Path does not exist or does not contains a number
        JSON.SET k .a 9223372036854775807   | +OK
        JSON.NUMINCRBY k .a 1               | ERR numeric overflow
        JSON.NUMPOWBY k .a 4000000000       | ERR numeric overflow
        JSON.NUMMULTBY k .a 1e300           | ERR result is not a number
    """,
    "strings and booleans": """
        JSON.STRAPPEND k $..c '"é"'         | *1 :6
        JSON.STRLEN k .b.c                  | :6
        JSON.STRLEN k .a                    | WRONGTYPE wrong type of path value - expected string
        JSON.TOGGLE k $..a                  | *3 $-1 $-1 :0
        JSON.TOGGLE k .d[3].a               | true
    """,
    "arrays": """
        JSON.ARRAPPEND k $.d 5 '{"b":[]}'   | *1 :6
        JSON.ARRINSERT k .d -6 0            | :7
        JSON.ARRINSERT k .d 8 0             | ERR index out of bounds
        JSON.ARRINDEX k $.d '{"b":[]}'      | *1 :6
        JSON.ARRINDEX k $.d 1.0             | *1 :-1
        JSON.ARRINDEX k .d 1 2              | :-1
        JSON.ARRPOP k .d 3                  | [3]
        JSON.ARRPOP k $.d                   | *1 {"b":[]}
        JSON.ARRTRIM k $.d 1 -2             | *1 :3
        JSON.GET k .d                       | [1,"x",{"a":true}]
        JSON.ARRLEN k $.*                   | *4 $-1 $-1 :3 $-1
        JSON.ARRTRIM k .d 5 9               | :0
        JSON.ARRPOP k .d                    | $-1
    """,
    "objects and types": """
        JSON.OBJKEYS k .b                   | *2 a c
        JSON.OBJLEN k $.*                   | *4 $-1 :2 $-1 $-1
        JSON.TYPE k $..*                    | *12 integer object array null number string
        JSON.TYPE k .none                   | $-1
        JSON.DEBUG HELP                     | *2 MEMORY <key> [path] - reports memory usage
        JSON.ARRLEN n $                     | ERR could not perform this operation on a key that doesn't exist
        JSON.GET s                          | Existing key has wrong Redis type
    """,
    "all keys or none": """
        JSON.MSET k $.a 7 n $.b 8           | ERR new objects must be created at the root
        JSON.MSET k $.a 7 n $ '{"b":8}'     | +OK
        JSON.MSET k $.a                     | ERR wrong number of arguments for 'json.mset' command
        JSON.MGET k n $.*                   | *2
    """,
}


@pytest.mark.parametrize("name", TRANSCRIPTS)
def test_replies(name: str) -> None:
    """An answer may begin with what is expected."""
    pair = Pair()
    run(pair, f"JSON.SET k $ '{DOCUMENT}'")
    run(pair, "SET s text")
    for line in TRANSCRIPTS[name].strip().splitlines():
        request, expected = line.rsplit("|", 1)
        assert answer(pair, request)[: len(expected.strip())] == expected.strip(), request


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("JSON.GET k FORMAT EXPAND $.d", "*1 *1 *4 :1 x *1 :3 %1 a #t"),
        ("JSON.GET k FORMAT EXPAND1 $.d $.a", '*2 *1 [1,"x",[3],{"a":true}] *1 :1'),
        ("JSON.GET k FORMAT STRINGS $.d", "ERR wrong reply format"),
        ("JSON.GET k $.a", "[1]"),
        ("JSON.TYPE k $.a", "*1 *1 integer"),
        ("JSON.NUMINCRBY k $..a 1", "*3 :2 ,3.5 _"),
        ("JSON.ARRPOP k FORMAT EXPAND $.d", "*1 %1 a #t"),
    ],
)
def test_replies_in_resp3(line: str, expected: str) -> None:
    pair = Pair()
    run(pair, f"JSON.SET k $ '{DOCUMENT}'")
    assert answer(pair, line, protocol=3) == expected


def test_a_change_of_one_path_logs_nothing_else() -> None:
    pair = Pair()
    run(pair, f"""JSON.SET k $ '{{"large":"{"x" * 10_000}","n":1,"l":[]}}'""")
    for line in ("JSON.SET k $.n 2", "JSON.NUMINCRBY k $.n 2", "JSON.ARRAPPEND k $.l 2", "JSON.MERGE k $ '{\"n\":3}'"):
        name, *arguments = [word.encode() for word in shlex.split(line)]
        access = Access(pair.space, Random(1))
        COMMANDS[name.decode()].handler(access, *arguments)
        assert len(repr(access.effects)) < 200


def test_a_change_keeps_the_deadline_and_is_told() -> None:
    pair = Pair()
    pair.space.config.notify_events = events.ALL
    run(pair, "JSON.SET k $ '[1]'")
    run(pair, "PEXPIRE k 5000")
    access = Access(pair.space, Random(1))
    COMMANDS["JSON.SET"].handler(access, b"k", b"$", b"[2]")
    assert access.notices == [(events.MODULE, b"json.set", b"k", 0)]
    assert pair.space.databases[0].deadline(b"k") > 0


@pytest.mark.parametrize("text", ["1", "1.0", "1e16", '"\\u001f\u007fé"', "-0.0", "18446744073709551615", "[[],{}]"])
def test_a_text_comes_back(text: str) -> None:
    pair = Pair()
    pair.run(b"JSON.SET", b"k", b"$", text.encode())
    assert run(pair, "JSON.GET k") == text.encode()
    value = pair.space.databases[0].get(b"k")
    assert value is not None
    copy = restore(dump(value, pair.space.config))
    assert isinstance(copy, Document) and repr(copy.root) == repr(value.root)  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ('{"a":1,"b":2,"a":3}', '{"a":3,"b":2}'),
        ("[18446744073709551616,-9223372036854775809]", "[1.8446744073709552e19,-9.223372036854776e18]"),
        (' [ 1e5 ,\n"\\u00e9\\/" ] ', '[100000.0,"é/"]'),
    ],
)
def test_a_text_comes_back_in_another_form(text: str, shown: str) -> None:
    pair = Pair()
    pair.run(b"JSON.SET", b"k", b"$", text.encode())
    assert run(pair, "JSON.GET k").decode() == shown


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b"", "EOF while parsing a value at line 1 column 0"),
        (b"[1,\n2 3]", "expected value at line 2 column 3"),
        (b"[1] 2", "trailing characters at line 1 column 5"),
        (b'"\\ud800"', "EOF"),
        (b'"\xff"', "Couldn't parse as UTF-8 string"),
        (b"1e999", "number out of range"),
        (b"1" * 400, "number out of range"),
        (b"[" * 128 + b"]" * 128, "recursion limit exceeded"),
        (b"[" * 100_000, "recursion limit exceeded"),
    ],
)
def test_bad_texts_are_refused(text: bytes, error: str) -> None:
    with pytest.raises(ClientError) as refusal:
        Pair().run(b"JSON.SET", b"k", b"$", text)
    assert refusal.value.text.startswith(error)


def test_no_document_is_nested_too_deeply() -> None:
    pair = Pair()
    pair.run(b"JSON.SET", b"k", b"$", b"[" * 127 + b"]" * 127)
    assert answer(pair, "JSON.SET k $" + "[0]" * 127 + " 1") == "ERR array index out of range"
    assert answer(pair, "JSON.ARRAPPEND k $" + "[0]" * 126 + " 1") == "*1 :1"
    assert answer(pair, "JSON.ARRAPPEND k $" + "[0]" * 126 + " []") == "ERR recursion limit exceeded"
    assert answer(pair, "JSON.SET k $" + "[0]" * 127 + " []") == "$-1"
    assert answer(pair, "JSON.MERGE k $" + "[0]" * 127 + " []") == "$-1"


def test_a_payload_that_is_no_document_is_refused() -> None:
    class Wrong(Document):
        def save(self, writer: Any) -> None:
            writer.string(b"[1,")

    with pytest.raises(BadFormat, match="a JSON document that is none: EOF while parsing a value"):
        restore(dump(Wrong(), Keyspace().config))


WORDS = rb"""
$ . $.a $..* $..a $.d[0] $.d[-1] $[0] $.b.none a .d $..[?(@>0)] $..[?(@.a==$.a)].a $.a+ $[ $.d.length() $.a~ \xff
1 -1 0 2.5 1e300 18446744073709551615 99999999999999999999 null true "x" [] {} [1,[2,{"a":3}]] {"a":{"b":null}} {"a" [1,
FORMAT EXPAND EXPAND1 STRINGS INDENT NX XX FPHA FP16 MEMORY
"""


@settings(max_examples=100, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(sorted(name for name in COMMANDS if name.startswith("JSON."))),
            st.sampled_from(KEYS),
            st.lists(st.sampled_from(WORDS.split()), max_size=4),
        ),
        max_size=8,
    )
)
def test_whatever_is_asked_is_answered(requests: list[tuple[str, bytes, list[bytes]]]) -> None:
    pair = Pair()
    pair.run(b"JSON.SET", b"k", b"$", DOCUMENT.encode())
    pair.run(b"SET", b"s", b"text")
    for name, key, words in requests:
        if COMMANDS[name].row.accepts(2 + len(words)):
            with suppress(ClientError):
                encode(pair.run(name.encode(), key, *words), 2)
