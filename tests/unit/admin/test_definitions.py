"""Indexes that a file has, and that cannot be made here, are left out, and no way leads around that."""

from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.search.catalog import define
from makoredis.copying.from_redis.definitions import usable_entries
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import index_entry
from makoredis.search.definition import Definition
from makoredis.search.rdb.decode import Section

BAD = wire_encode(Definition(b"bad", filter=b"@price ++ ("))
GOOD = wire_encode(Definition(b"good", filter=b"@price + 1"))


def test_an_import_goes_on_without_them(capsys: pytest.CaptureFixture[str]) -> None:
    section = Section({index_entry(b"bad"): BAD, index_entry(b"good"): GOOD}, ["something else"])
    assert usable_entries(section) == {index_entry(b"good"): GOOD}
    assert capsys.readouterr().err.splitlines() == [
        "makoredis: left out: something else",
        "makoredis: left out: index bad: Syntax error at offset 8 near 'price'",
    ]


def test_a_server_refuses_them() -> None:
    access = Access(Keyspace(), Random(1), now_ms=1000)
    define(access, index_entry(b"good"), GOOD)
    with pytest.raises(ClientError, match="Syntax error"):
        define(access, index_entry(b"bad"), BAD)
