"""Steps give the same whether they get documents in columns or row by row."""

from random import Random

import numpy as np
import pytest

from makoredis.search.aggregation.documents import Columns, Numbers, texts, unpack
from makoredis.search.aggregation.steps import Apply, Arrange, Count, Filter, Group, Progress, Table, one_by_one
from makoredis.search.definition import Attribute, Definition, Kind

DEFINITION = Definition(
    b"index",
    attributes=[
        Attribute(b"n", b"n", Kind.NUMERIC, True),
        Attribute(b"m", b"m", Kind.NUMERIC, True),
        Attribute(b"t", b"t", Kind.TEXT, True),
    ],
)
STEPS = {
    "numbers": [Arrange([(b"n", False)], count=5)],
    "numbers, the last first": [Arrange([(b"n", True)], offset=3, count=40)],
    "several keys": [Arrange([(b"t", True), (b"n", False), (b"m", True)], count=60)],
    "groups": [Group([b"n", b"t"], [(b"COUNT", [], b"c"), (b"SUM", [b"m"], b"s"), (b"TOLIST", [b"m"], b"l")])],
    "one group": [Group([], [(b"FIRST_VALUE", [b"t", b"BY", b"m"], b"f"), (b"QUANTILE", [b"m", b"0.5"], b"q")])],
    "computed": [Filter(b"exists(@n)"), Apply(b"@n * 2", b"n"), Arrange([(b"n", True)], count=9)],
    "numbers alone": [
        Filter(b"exists(@n) && exists(@m)"),
        Apply(b"(@n + 1) / (@m + 1) - @n % 2 ^ @m * 3", b"a"),
        Apply(b"!@a || @n <= @m && @m != 2", b"b"),
        Apply(b"sqrt(abs(@a)) + floor(@a) + ceil(@a) + exp(@b) + log2(@n + 1) + log(@m + 2)", b"c"),
        Apply(b"day(@n * 86399) + hour(@n * 3599) + minute(@m * 59)", b"d"),
        Filter(b"@a > 0"),
    ],
    "undefined for some": [Filter(b"exists(@n)"), Apply(b"log(@n) + 1 / @n", b"a"), Apply(b"@n / @n", b"b")],
    "filtered": [Filter(b"!exists(@n) || @n > 1"), Filter(b"exists(@t)"), Arrange(count=7)],
    "filtered and counted": [Filter(b"exists(@t)"), Count()],
    "computed and grouped": [
        Apply(b"case(exists(@t), split(@t, 'b'), 'none')", b"p"),
        Apply(b"case(exists(@t), @t, 5)", b"u"),
        Group([b"p", b"u"], [(b"COUNT", [], b"c")]),
    ],
    "computed and undefined": [Apply(b"0 / 0", b"x"), Filter(b"exists(@x)")],
}


def some_documents(size: int) -> Columns:
    rng = Random(size)
    numbers = np.array([[rng.choice([np.nan, 0.0, 1.0, 2.0, 3.0]) for _ in range(size)] for _ in range(2)])
    words = [rng.choice([None, b"ab", b"b", b"abc"]) for _ in range(size)]
    return Columns([Numbers(numbers[0]), Numbers(numbers[1]), texts(words), None, None, None, None, None], size, size)


def outcome(steps: list, documents: Columns, *, is_by_row: bool) -> tuple[int, str]:
    table, progress = Table(DEFINITION, 1 << 30), Progress()
    for name in (b"n", b"m", b"t"):
        table.find(name)
    rows = documents.rows(progress) if is_by_row else documents
    for step in steps:
        table, run = step.bind(table, Random(0))
        rows = run(rows, progress)
    found = [{name: row[place] for name, place in table.places.items()} for row in one_by_one(rows, progress)]
    return progress.total, repr(found)


@pytest.mark.parametrize("name", STEPS)
@pytest.mark.parametrize("size", [0, 1, 50])
def test_columns_are_as_good_as_rows(name: str, size: int) -> None:
    documents = some_documents(size)
    assert outcome(STEPS[name], documents, is_by_row=False) == outcome(STEPS[name], documents, is_by_row=True)


def test_columns_of_several_shards() -> None:
    first, second = texts([b"a", None, b"b", b"a"]), texts([b"b", b"c", None])
    assert unpack([first.pack(), second.pack()]).values() == [b"a", False, b"b", b"a", b"b", b"c", False]
    assert unpack([Numbers(np.array([each, np.nan])).pack() for each in (0, 1)]).values() == [0, False, 1, False]
