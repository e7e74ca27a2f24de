"""JSON documents as other versions of RedisJSON have written them."""

from io import BytesIO

import pytest

from makoredis.data.json_text import DEPTH_MAX, Json
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Document


def load(written: Writer, version: int) -> Json:
    return Document.load(ModuleReader(Reader(BytesIO(), bytes(written.out))), version).root


def in_cbor(data: str) -> Json:
    writer = Writer()
    ModuleWriter(writer).string(bytes.fromhex(data))
    return load(writer, 4)


@pytest.mark.parametrize(
    ("data", "value"),
    [
        ("a2 6161 01 6162 83 f5 f6 20", {"a": 1, "b": [True, None, -1]}),  # as in RFC 8949, appendix A
        ("1b ffffffffffffffff", 2**64 - 1),
        ("3b 7fffffffffffffff", -(2**63)),
        ("19 03e8", 1000),
        ("fb 3ff199999999999a", 1.1),
        ("f9 3e00", 1.5),
        ("f9 7c00", None),
        ("78 02 c3a9", "é"),
        ("d840 43 0102ff", [1, 2, 255]),  # typed arrays as in RFC 8746
        ("d84d 44 0100ffff", [1, -1]),
        ("d855 48 0000c03f 00002040", [1.5, 2.5]),
        ("da00010000 44 c03f 2040", [1.5, 2.5]),
    ],
)
def test_cbor(data: str, value: Json) -> None:
    assert repr(in_cbor(data)) == repr(value)


@pytest.mark.parametrize(
    "data",
    [
        *("", "82 01", "01 01", "9f 01 ff", "9b ffffffffffffffff 01", "7b ffffffffffffffff 61", "41 00", "a1 01 01"),
        *("3b 8000000000000000", "61 ff", "f7", "d84d 43 010001", "d841 42 0102", "d840 01", "81" * 128 + "01"),
    ],
)
def test_what_is_no_document_in_cbor(data: str) -> None:
    with pytest.raises(BadFormat, match="a JSON document that is none"):
        in_cbor(data)


def nodes(*parts: int | float | bytes) -> Writer:
    writer = Writer()
    module = ModuleWriter(writer)
    for part in parts:
        if isinstance(part, bytes):
            module.string(part)
        elif isinstance(part, float):
            module.double(part)
        else:
            module.signed(part)
    return writer


def test_nodes() -> None:
    """`{"a": [null, true, -5, 1.5], "b": "x"}`."""
    array = (0x40, 4, 1, 0x10, b"1", 8, -5, 4, 1.5)
    assert load(nodes(0x20, 2, 0x80, b"a", *array, 0x80, b"b", 2, b"x"), 0) == {"a": [None, True, -5, 1.5], "b": "x"}


@pytest.mark.parametrize(
    "parts",
    [(3,), (0x40, 2**62, 1), (0x20, 1, 1), (2, b"\xff"), (0x20, 1, 0x80, b"\xff"), (0x40, 1) * (DEPTH_MAX + 1) + (1,)],
)
def test_what_is_no_document_in_nodes(parts: tuple[int | bytes, ...]) -> None:
    with pytest.raises(BadFormat):
        load(nodes(*parts), 0)


def test_a_text_with_the_name_of_an_index() -> None:
    assert load(nodes(b"[1]", 1, b"index", b"field"), 2) == [1]
    with pytest.raises(BadFormat, match="in form 5"):
        load(nodes(b"[1]"), 5)
