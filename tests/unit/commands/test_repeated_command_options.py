"""Parsing a command's options takes linear time."""

from random import Random
from time import process_time

import pytest

from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace


@pytest.mark.parametrize(
    ("start", "option"),
    [
        (b"ZUNION 1 missing", b"AGGREGATE MAX"),
        (b"ZUNION 5000" + b" missing" * 5000, b"AGGREGATE COUNT"),
        (b"ZINTERCARD 1 missing", b"LIMIT 1"),
        (b"GEOSEARCH missing FROMMEMBER a BYRADIUS 1 m", b"COUNT 1"),
    ],
    ids=range(4),
)
def test_repeated_options_take_linear_time(start: bytes, option: bytes) -> None:
    name, *arguments = start.split() + option.split() * 30_000
    handler, started = load()[name.decode()].handler, process_time()
    assert not handler(Access(Keyspace(), Random(1)), *arguments)
    assert process_time() - started < 1
