"""One odd document or request costs neither the node nor the other documents of an index."""

import math
from random import Random
from unittest.mock import Mock

import numpy as np
import pytest

from makoredis.base.errors import BadValue, ClientError, Unreadable
from makoredis.base.record import wire_encode
from makoredis.commands.search.catalog import definition_of
from makoredis.commands.search.engine import engine_of
from makoredis.commands.search.questions import QUESTIONS, asker_of
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.data.markers import Marked
from makoredis.search.aggregation.dates import parse_date
from makoredis.search.columns.tags import Tags
from makoredis.search.shapes import polygons
from makoredis.search.shapes.solids import parse_shape
from tests.unit.commands.test_search_aggregate import COMMANDS, plain


class Shard:
    """A keyspace with the index `i`. Its queries pass through the wire form."""

    def __init__(self):
        self.space = Keyspace()
        self("FT.CREATE i SCHEMA t TEXT g TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")

    def access(self):
        return Access(self.space, Random(1), now_ms=1000)

    def __call__(self, line, *more):
        (name, *words), access = [*line.encode().split(), *more], self.access()
        question = QUESTIONS.get(name.decode())
        if question is None:
            reply = COMMANDS[name.decode()].handler(access, *words)
            engine_of(self.space).index(access, definition_of(access, b"i"))  # notes the changed keys
            return plain(reply)
        definition = definition_of(access, words[0])
        found = question.decode(wire_encode(question.find(access, definition, words[1:])))
        return plain(question.show(definition, words[1:], [found], asker_of(access)))

    def work(self, name):
        while engine_of(self.space).work(self.access(), [definition_of(self.access(), name)], 4):
            pass


@pytest.fixture
def run():
    return Shard()


def failing(error):
    def fail(*arguments):
        raise error

    return fail


def test_a_tag_may_have_any_bytes(run):
    tags = ["é".encode(), b"\xff", "\uffffé".encode()]
    run("HSET a g", b",".join(tags))
    assert list(run("FT.TAGVALS i g").members) == tags


@pytest.mark.parametrize("query", [b"*\\\nhello", b"*\\\nhe*", b"*lo\\\nwo*", b"*lo\\\nworld"])
def test_no_word_has_a_newline(run, query):
    run("HSET a t hello,world")
    assert run("FT.SEARCH i", query) == [0]


@pytest.mark.parametrize("steps", ["APPLY 1 AS", "LOAD 3 @t AS", "LOAD 1", "GROUPBY 0 REDUCE COUNT 0 AS"])
@pytest.mark.parametrize("name", [b"", b"__matched_terms"])
def test_the_names_of_internal_properties_are_refused(run, steps, name):
    run("HSET a t hello")
    with pytest.raises(ClientError, match="Invalid property name"):
        run(f"FT.AGGREGATE i * {steps}", name)


def test_a_field_without_a_name_is_shown_and_is_no_payload(run):
    run("HSET a", b"", b"x")
    assert run("FT.GET i a") == ["", "x"]
    assert run("FT.AGGREGATE i * LOAD *") == [1, {"": "x"}]
    assert run("FT.SEARCH i * WITHPAYLOADS NOCONTENT") == [1, "a", None]
    with pytest.raises(ClientError, match="No such property"):
        run("FT.AGGREGATE i * LOAD * GROUPBY 1 @")


def test_an_optional_range_yields_its_distance(run):
    run("HSET a v AAAA")
    query = b"~(@v:[VECTOR_RANGE 1 $b]=>{$yield_distance_as:x})"
    assert run("FT.AGGREGATE i", query, *b"ADDSCORES PARAMS 2 b AAAA DIALECT 2".split())[1]["x"] == "0"


def test_deleted_words_do_not_use_up_the_expansions(run):
    run("HSET old t", b" ".join(b"ab%03d" % number for number in range(900)))
    run("HSET new t abz")
    assert run("FT.SEARCH i ab* NOCONTENT") == [1, "old"]
    run("DEL old")
    for query in ("ab*", "*ab*", "w'ab*'", "%%%abz%%%"):
        assert run(f"FT.SEARCH i {query} NOCONTENT DIALECT 2") == [1, "new"]


def test_a_wildcard_pattern_that_cannot_be_compiled_is_refused(run):
    run("HSET a t hello")
    with pytest.raises(ClientError, match="wildcard pattern is too long"):
        run("FT.SEARCH i", b"w'%b'" % (b"?" * 180_000), b"DIALECT", b"2")
    assert run("FT.SEARCH i w'h?l*' NOCONTENT DIALECT 2") == [1, "a"]


def test_undefined_scores_hide_no_documents(run):
    for number in range(210):
        run(f"HSET {number} t w{number}")
    assert run("FT.SEARCH i (-zz)|(w7=>{$weight:inf}) NOCONTENT LIMIT 0 2") == [210, "7", "0"]


def test_a_kept_error_does_not_pin_a_column(run):
    for number in range(40):
        run(f"HSET {number} g x{number}")
    with pytest.raises(ClientError) as kept:
        run("FT.SEARCH i", b"@g:{x1} @v:[VECTOR_RANGE 1 $b]", *b"PARAMS 2 b AA DIALECT 2".split())
    run("HSET new g x1")
    assert run("FT.SEARCH i @g:{x1} LIMIT 0 0") == [2]
    assert "blob size" in str(kept.value)


def test_the_job_refuses_a_document_that_a_column_cannot_take(run, monkeypatch):
    run("HSET a t hello u x")
    run("HSET b t hello")
    run("FT.CREATE j SCHEMA t TEXT u TAG")
    monkeypatch.setattr(Tags, "put", failing(KeyError("odd")))
    run.work(b"j")
    assert run("FT.SEARCH j hello NOCONTENT") == [1, "b"]


def test_the_job_refuses_a_damaged_value(run, monkeypatch):
    run("JSON.SET a $ 1")
    run("FT.CREATE j ON JSON SCHEMA $ NUMERIC")
    monkeypatch.setattr("makoredis.commands.search.engine._Kept._value", failing(BadValue("odd")))
    run.work(b"j")
    assert list(engine_of(run.space).indexes()[1].refusals) == [b"a"]


def test_a_document_is_read_again_after_a_failed_read(run, monkeypatch):
    run("JSON.SET a $ 1")
    run("FT.CREATE j ON JSON SCHEMA $ NUMERIC")
    monkeypatch.setattr("makoredis.commands.search.engine._Kept._value", failing(Unreadable("odd")))
    with pytest.raises(Unreadable):
        run("FT.SEARCH j *")
    monkeypatch.undo()
    assert run("FT.SEARCH j * NOCONTENT") == [1, "a"]


def test_a_value_that_is_found_damaged_leaves_the_index(run):
    run("HSET a t hello")
    run("HSET b t hello")
    run.space.databases[0].put_cold(b"a", Marked("odd"))
    assert run("FT.SEARCH i hello") == [1, "b", {"t": "hello"}]


def test_odd_dates_are_no_dates():
    assert parse_date("\u017fep", "%b") is None
    assert parse_date("1" * 70, "%d" * 50 + "x") is None
    assert parse_date(" " * 50, "%n" * 50 + "x") is None


def test_a_polygon_is_checked_without_comparing_all_edges(monkeypatch):
    def turn(lines, points, usual=polygons._turn):
        turns = usual(lines, points)
        sizes.append(turns.size)
        return turns

    sizes = []
    monkeypatch.setattr(polygons, "_turn", turn)
    points = [f"{math.cos(at / 160)} {math.sin(at / 160)}" for at in range(1000)]
    parse_shape(f"POLYGON(({','.join(points)}))", is_flat=True)
    assert sum(sizes) < 20_000
    points[900] = "-2 0"
    with pytest.raises(ValueError, match="self-intersections"):
        parse_shape(f"POLYGON(({','.join(points)}))", is_flat=True)


@pytest.mark.parametrize(
    ("text", "pattern", "same"),
    [
        ("202015", "%Y%m%d", "2020-01-05"),
        ("2020\u00a01\u20035", "%Y %m%d", "2020-01-05"),
        ("5 ÉTÉ 2020", "%d été %Y", "2020-01-05"),
        ("March 5 2020", "%bch %d %Y", "2020-03-05"),
        ("+01:5 2020", "%z:%d %Y", "2020-01-05"),
        ("1" * 100, "%d" * 100, "1900-01-01"),
    ],
)
def test_a_date_field_is_shortened_for_the_next(text, pattern, same):
    assert parse_date(text, pattern) == parse_date(same, "%F")


def test_the_search_for_date_fields_ends():
    assert parse_date("1" * 20_000, "%d" * 10_000 + "x") is None


@pytest.mark.parametrize("order", ["ASC", "DESC"])
def test_the_pages_of_an_aggregation_show_each_tied_row_once(run, order):
    for number in range(6):
        run(f"HSET {number} g x")
    query = f"FT.AGGREGATE i * LOAD 1 @__key SORTBY 2 @g {order} LIMIT"
    assert [row for at in (0, 2, 4) for row in run(f"{query} {at} 2")[1:]] == run(f"{query} 0 6")[1:]


def test_a_long_fuzzy_word_takes_linear_time(run, monkeypatch):
    run("HSET a t", b"ab" * 150)
    monkeypatch.setattr(np, "minimum", minimum := Mock(wraps=np.minimum))
    assert run("FT.SEARCH i", b"%" + b"ab" * 149 + b"bb%", b"NOCONTENT") == [1, "a"]
    assert minimum.call_count < 5000


def test_the_summary_of_one_long_word_is_its_first_letter(run):
    run("HSET a t", b"x" * 1_000_000)
    assert run("FT.SEARCH i * SUMMARIZE LEN 1000000") == [1, "a", {"t": "x"}]
