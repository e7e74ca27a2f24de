"""JSON and time series commands give whole, readable replies for extreme arguments."""

from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from resp.encode import encode

COMMANDS = load()


def run(space: Keyspace, line: str) -> bytes:
    name, *words = line.split()
    return encode(COMMANDS[name].handler(Access(space, Random(1)), *map(str.encode, words)), 2)


def test_a_refused_json_mset_changes_no_key() -> None:
    space = Keyspace()
    run(space, f"JSON.SET many $ [{'0,' * 1000}0]")
    with pytest.raises(ClientError, match="too many places"):
        run(space, f'JSON.MSET first $ 1 many $[*] "{"x" * 100_000}"')
    assert run(space, "EXISTS first") == b":0\r\n"


def test_an_inverted_range_around_one_sample_has_no_average() -> None:
    space = Keyspace()
    run(space, "TS.ADD series 10 1")
    run(space, "TS.ADD series 30 2")
    query = "TS.RANGE series 15 5 AGGREGATION {} 100 EMPTY"
    assert run(space, query.format("twa")) == run(space, query.format("avg"))


def test_the_end_of_the_last_bucket_fits_into_64_bits() -> None:
    space = Keyspace()
    run(space, f"TS.ADD series {INT64_MAX} 1")
    assert b":%d\r\n" % INT64_MAX in run(space, "TS.RANGE series - + AGGREGATION avg 10 BUCKETTIMESTAMP +")
