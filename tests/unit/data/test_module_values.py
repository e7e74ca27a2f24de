"""Values of modules' types: one form for the log, DUMP and RDB files."""

import math
from io import BytesIO
from typing import Self

import pytest

from makoredis.data.config import DataConfig
from makoredis.data.copying import copy_value
from makoredis.data.rdb.module_values import read_module, write_module
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter, skip_content
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import MODULE_TYPES, ModuleValue


class Sample(ModuleValue):
    """One primitive of each kind."""

    name = b"Sample-09"
    version = 1023

    def __init__(self, *content: object) -> None:
        self.content = content

    def __len__(self) -> int:
        return len(self.content)

    def memory_bytes(self) -> int:
        return 100

    def save(self, writer: ModuleWriter) -> None:
        writer.signed(-5)
        writer.unsigned(2**64 - 1)
        writer.single(0.5)
        writer.double(math.pi)
        writer.string(b"text")

    @classmethod
    def load(cls, reader: ModuleReader, version: int) -> Self:
        assert version == cls.version
        return cls(reader.signed(), reader.unsigned(), reader.single(), reader.double(), reader.string())


CONTENT = (-5, 2**64 - 1, 0.5, math.pi, b"text")


@pytest.fixture(autouse=True)
def _known(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(MODULE_TYPES, Sample.name, Sample)


def test_a_value_is_copied() -> None:
    copy = copy_value(Sample())
    assert isinstance(copy, Sample)
    assert copy.content == CONTENT


def test_a_value_is_dumped_and_restored() -> None:
    value = restore(dump(Sample(), DataConfig()))
    assert isinstance(value, Sample)
    assert value.content == CONTENT


def test_the_type_is_named_as_in_redis() -> None:
    """By the first bytes of what DUMP gives for a cuckoo filter."""

    class CuckooFilter(Sample):
        name = b"MBbloomCF"
        version = 4

        def save(self, writer: ModuleWriter) -> None:
            writer.unsigned(8)

    assert dump(CuckooFilter(), DataConfig()).startswith(b"\x07\x810\x16\xe5\xa2\x89\x82\x14\x04\x02\x08\x00")


def test_signed_integers_are_marked_as_in_redis() -> None:
    """As those without a sign: `RedisModule_SaveSigned` calls `RedisModule_SaveUnsigned`."""
    writer = Writer()
    ModuleWriter(writer).signed(-5)
    assert writer.out == b"\x02\x81" + b"\xff" * 7 + b"\xfb"
    assert ModuleReader(Reader(BytesIO(), bytes(writer.out))).signed() == -5


def test_content_can_be_skipped() -> None:
    writer = Writer()
    write_module(writer, Sample())
    reader = Reader(BytesIO(), bytes(writer.out))
    reader.length()
    skip_content(reader)
    assert reader.position == len(writer.out)


def test_what_is_not_known_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    writer = Writer()
    write_module(writer, Sample())
    monkeypatch.delitem(MODULE_TYPES, Sample.name)
    with pytest.raises(BadFormat, match="a value of a module's type, Sample-09"):
        read_module(Reader(BytesIO(), bytes(writer.out)))


def test_another_kind_is_refused() -> None:
    reader = Reader(BytesIO(), b"\x02\x07")
    with pytest.raises(BadFormat, match="no string where one should be"):
        ModuleReader(reader).string()
