"""Unusual definitions and queries get a right reply or a clear error, and leave the index usable."""

from fnmatch import fnmatchcase
from itertools import product

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.search.results import expanded
from makoredis.search.matching.patterns import matcher
from makoredis.search.query.nodes import Wildcard
from resp.replies import Double
from tests.unit.commands.test_search_aggregate import run as run

VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DISTANCE_METRIC L2 DIM"


@pytest.mark.parametrize(
    "expression",
    ["(@>15)+(@>25)", "(@>15)-(@>25)", "exp(@>15)", "(!@)-(@&&1)", "(@*0/0)==1", "geodistance(+inf,1,1,@)"],
)
def test_columns_compute_what_rows_do(run, expression):
    step = f"APPLY {expression.replace('@', '@price')} AS x"
    by_columns, by_rows = (run(f"FT.AGGREGATE games * LOAD 1 @price {limit} {step}") for limit in ("", "LIMIT 0 9"))
    assert by_columns == by_rows


@pytest.mark.parametrize(("expression", "deviation"), [("@price*1e200", "inf"), ("(22-@price)/0", "nan")])
def test_the_deviation_of_huge_numbers(run, expression, deviation):
    steps = f"LOAD 1 @price APPLY {expression} AS x GROUPBY 0 REDUCE STDDEV 1 @x AS d"
    assert run(f"FT.AGGREGATE games * {steps}") == [1, {"d": deviation}]


def test_a_filter_on_an_invalid_path_finds_nothing(run):
    run("FT.CREATE j ON JSON FILTER @a==1 SCHEMA $.a[ AS a TAG")
    run('JSON.SET j $ {"a":1}')
    assert run("FT.SEARCH j *") == [0]


def test_requests_that_cannot_be_served_are_refused(run):
    for line, text in [
        (f"FT.CREATE v SCHEMA v {VECTOR} {2**62}", "outside acceptable bounds"),
        ("FT.AGGREGATE games *" + " FILTER 1" * 10_001, "limited to 10000 steps"),
        ("FT.ADD games game:0 1 REPLACE FIELDS", "FIELD VALUE pairs"),
    ]:
        with pytest.raises(ClientError, match=text):
            run(line)
    assert run("HLEN game:0") == 3


def test_unusual_options_get_a_reply(run):
    run(f"FT.CREATE j ON JSON SCHEMA $.t AS t TEXT $.v AS v {VECTOR} 1")
    run('JSON.SET j $ {"t":"word","v":[1]}')
    assert run("FT.SEARCH j word NOCONTENT INFIELDS 2 t unknown") == [1, "j"]
    assert run("FT.SEARCH j word NOCONTENT INFIELDS 1 unknown") == [0]
    assert run("FT.SEARCH j * NOCONTENT SORTBY v") == [1, "j"]
    assert run(f"FT.SEARCH games @price:[{'-' * 3000}35,50] NOCONTENT") == [1, "game:3"]
    assert [type(each) for each in expanded([1e300, 2**63, 2.0])] == [Double, Double, int]


def test_tag_patterns_match_without_backtracking():
    words = ["".join(each) for length in range(5) for each in product("ab", repeat=length)]
    for pattern in map("".join, product("ab*?", repeat=5)):
        matches = matcher(Wildcard(pattern), str)[1]
        assert [*filter(matches, words)] == [word for word in words if fnmatchcase(word, pattern)]
    assert not matcher(Wildcard("*a" * 12 + "*b"), str)[1]("a" * 60)
