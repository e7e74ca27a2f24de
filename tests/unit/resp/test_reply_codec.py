"""Replies to bytes and back."""

from __future__ import annotations

from typing import Any

import hiredis
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from resp.decode import ReplyError, ReplyParser, decode, split_array
from resp.encode import encode, encode_command, encode_command_ending
from resp.numbers import format_double
from resp.replies import (
    NULL_ARRAY,
    OK,
    Attribute,
    BigNumber,
    Boolean,
    Double,
    Error,
    Map,
    NullArray,
    Push,
    Raw,
    Reply,
    SetReply,
    Simple,
    Verbatim,
)

MAP_RESP3 = b"%2\r\n$1\r\nk\r\n:1\r\n:2\r\n#t\r\n"
MESSAGE = b"\r\n$1\r\nm\r\n$1\r\nc\r\n$1\r\nx\r\n$1\r\ny\r\n"
SAMPLES: list[tuple[Reply, bytes, bytes]] = [
    (b"", b"$0\r\n\r\n", b"$0\r\n\r\n"),
    (b"a\r\n", b"$3\r\na\r\n\r\n", b"$3\r\na\r\n\r\n"),
    (bytearray(b"ab"), b"$2\r\nab\r\n", b"$2\r\nab\r\n"),
    (0, b":0\r\n", b":0\r\n"),
    (-1, b":-1\r\n", b":-1\r\n"),
    (10_000, b":10000\r\n", b":10000\r\n"),
    (None, b"$-1\r\n", b"_\r\n"),
    (NULL_ARRAY, b"*-1\r\n", b"_\r\n"),
    (OK, b"+OK\r\n", b"+OK\r\n"),
    (Error("ERR no\r\n"), b"-ERR no\r\n", b"-ERR no\r\n"),
    (Error(b"ERR a\r\nb"), b"-ERR a  b\r\n", b"-ERR a  b\r\n"),
    (Simple("a\nb"), b"+a b\r\n", b"+a b\r\n"),
    ((), b"*0\r\n", b"*0\r\n"),
    ([1, None, [b"x"]], b"*3\r\n:1\r\n$-1\r\n*1\r\n$1\r\nx\r\n", b"*3\r\n:1\r\n_\r\n*1\r\n$1\r\nx\r\n"),
    ((b"a", 1), b"*2\r\n$1\r\na\r\n:1\r\n", b"*2\r\n$1\r\na\r\n:1\r\n"),
    (Double(3.1), b"$3\r\n3.1\r\n", b",3.1\r\n"),
    (Double(float("-inf")), b"$4\r\n-inf\r\n", b",-inf\r\n"),
    (Double(13.361389338970184, human=True), b"$20\r\n13.36138933897018433\r\n", b",13.36138933897018433\r\n"),
    (Boolean(True), b":1\r\n", b"#t\r\n"),
    (Boolean(False), b":0\r\n", b"#f\r\n"),
    (BigNumber(10**30), b"$31\r\n1" + b"0" * 30 + b"\r\n", b"(1" + b"0" * 30 + b"\r\n"),
    (Verbatim(b"txt", b"hi"), b"$2\r\nhi\r\n", b"=6\r\ntxt:hi\r\n"),
    (Map([(b"k", 1), (2, Boolean(True))]), b"*4\r\n$1\r\nk\r\n:1\r\n:2\r\n:1\r\n", MAP_RESP3),
    (SetReply([b"a"]), b"*1\r\n$1\r\na\r\n", b"~1\r\n$1\r\na\r\n"),
    (Push([b"m", b"c", b"x", b"y"]), b"*4" + MESSAGE, b">4" + MESSAGE),
    (Attribute([(b"a", 1)], OK), b"+OK\r\n", b"|1\r\n$1\r\na\r\n:1\r\n+OK\r\n"),
    (Raw(b":7\r\n"), b":7\r\n", b":7\r\n"),
]


@pytest.mark.parametrize(("reply", "resp2", "resp3"), SAMPLES)
def test_encodes(reply: Reply, resp2: bytes, resp3: bytes) -> None:
    assert encode(reply, 2) == resp2
    assert encode(reply, 3) == resp3


@pytest.mark.parametrize(
    "wrong",
    [True, 1.5, "text", {1: 2}, {1}, object(), [b"a", True], [*[b"a"] * 5, "text"], ["x"] * 5, Map([(b"k", 1.5)])],
)
@pytest.mark.parametrize("protocol", [2, 3])
def test_refuses_what_is_no_reply(wrong: Any, protocol: int) -> None:
    with pytest.raises(TypeError, match="is not a reply"):
        encode(wrong, protocol)


@given(st.lists(st.one_of(st.binary(max_size=5), st.binary(min_size=1020, max_size=1030)), max_size=20))
def test_arrays_of_strings_are_what_hiredis_makes_of_them(items: list[bytes]) -> None:
    expected = hiredis.pack_command(tuple(items))
    assert encode(items, 2) == encode(tuple(items), 3) == encode_command(items) == expected


lines = st.binary(max_size=10).map(lambda text: text.translate(None, b"\r\n"))
scalars = st.one_of(
    st.binary(max_size=20),
    st.integers(-(2**63), 2**63 - 1),
    st.none(),
    lines.map(Simple),
    lines.map(Error),
    st.just(NULL_ARRAY),
    st.floats(allow_nan=False).map(Double),
    st.booleans().map(Boolean),
    st.integers().map(BigNumber),
    st.binary(max_size=10).map(lambda text: Verbatim(b"txt", text)),
)


def aggregates(replies: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    items = st.lists(replies, max_size=6)
    pairs = st.lists(st.tuples(replies, replies), max_size=3)
    return st.one_of(
        items,
        items.map(SetReply),
        items.map(Push),
        pairs.map(Map),
        st.builds(Attribute, pairs, replies),
        st.lists(st.binary(max_size=3), max_size=6),
    )


replies = st.recursive(scalars, aggregates, max_leaves=12)


def as_resp3(reply: Any) -> Any:
    """What of a reply RESP3 can say."""
    match reply:
        case NullArray():
            return None
        case list():
            return [as_resp3(item) for item in reply]
        case SetReply(items) | Push(items):
            return type(reply)(as_resp3(items))
        case Map(pairs):
            return Map([(as_resp3(key), as_resp3(value)) for key, value in pairs])
        case Attribute(pairs, inner):
            return Attribute([(as_resp3(key), as_resp3(value)) for key, value in pairs], as_resp3(inner))
    return reply


def as_resp2(reply: Any) -> Any:
    """What of a reply RESP2 can say."""
    match reply:
        case list():
            return [as_resp2(item) for item in reply]
        case SetReply(items) | Push(items):
            return as_resp2(items)
        case Map(pairs):
            return [as_resp2(item) for pair in pairs for item in pair]
        case Attribute(_, inner):
            return as_resp2(inner)
        case Double(value):
            return format_double(value)
        case Boolean(value):
            return int(value)
        case BigNumber(value):
            return b"%d" % value
        case Verbatim(_, text):
            return text
    return reply


@settings(deadline=None)
@given(replies)
def test_what_is_encoded_is_decoded(reply: Any) -> None:
    assert decode(encode(reply, 3)) == as_resp3(reply)
    assert decode(encode(reply, 2)) == as_resp2(reply)


@settings(deadline=None)
@given(st.lists(replies, max_size=3), st.integers(1, 10))
def test_replies_may_arrive_in_pieces(several: list[Any], size: int) -> None:
    data = b"".join(encode(reply, 3) for reply in several)
    parser = ReplyParser()
    received = [reply for i in range(0, len(data), size) for reply in parser.parse(data[i : i + size])]
    assert received == [as_resp3(reply) for reply in several]
    assert parser.is_idle


@settings(deadline=None)
@given(st.lists(replies, max_size=5), st.sampled_from([2, 3]))
def test_an_array_is_split_where_its_elements_end(several: list[Any], protocol: int) -> None:
    assert split_array(encode(several, protocol)) == [encode(reply, protocol) for reply in several]


def test_nesting_is_not_bounded_by_the_interpreter() -> None:
    reply = decode(b"*1\r\n" * 5000 + b":1\r\n")
    for _ in range(5000):
        assert isinstance(reply, list)
        (reply,) = reply
    assert reply == 1


def test_a_large_string_may_arrive_in_pieces() -> None:
    value = b"x\r\n" * 5_000_000
    data = encode(value, 2)
    parser = ReplyParser()
    received = [reply for i in range(0, len(data), 65536) for reply in parser.parse(data[i : i + 65536])]
    assert received == [value]


@pytest.mark.parametrize(
    "data",
    [
        *(b"?\r\n", b":x\r\n", b":\r\n", b"$-2\r\n", b"$x\r\n", b"$536870913\r\n", b"*-2\r\n", b"%-1\r\n", b"*?\r\n"),
        *(b"#x\r\n", b",x\r\n", b",1_0\r\n", b"(x\r\n", b"(1_0\r\n", b"=2\r\nab\r\n", b"$1\r\nabc", b"$?\r\n"),
        *(b"+" + b"x" * 70_000, b"+OK\r\n+OK\r\n", b"*1\r\n", b"+O", b""),
    ],
)
def test_bytes_that_are_no_reply_are_refused(data: bytes) -> None:
    with pytest.raises(ReplyError):
        decode(data)


@given(st.lists(st.binary(), max_size=3), st.binary(max_size=2000))
def test_a_request_may_end_with_a_part_of_a_string(arguments: list[bytes], last: bytes) -> None:
    assert encode_command_ending(arguments, memoryview(b"x" + last)[1:]) == encode_command([*arguments, last])
