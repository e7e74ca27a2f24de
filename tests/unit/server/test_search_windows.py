"""Aggregations that are read a window at a time have the replies of Redis, also if only some shards do so."""

from itertools import cycle

import pytest

from makoredis.commands.search import aggregating, windows
from makoredis.commands.search.rows import Reader
from tests.compat import test_recorded
from tests.unit.server.test_shard_search import client  # noqa: F401


@pytest.fixture
def force(monkeypatch):
    def force(*uses_windows):
        index_of, turns = aggregating.index_of, cycle(uses_windows)

        def bounded(access, definition):
            index = index_of(access, definition)
            index.is_bounded, access.space.config.query_bytes_max = next(turns), 1 << 20
            return index

        monkeypatch.setattr(aggregating, "index_of", bounded)
        monkeypatch.setattr(Reader, "reads_values", lambda self, source: True)
        monkeypatch.setattr(windows.Windows, "_are_needed", lambda self: len(self.places) > 0)
        monkeypatch.setattr(windows, "WINDOW_DOCUMENTS", 2)

    return force


def test_the_recorded_replies(force):
    force(True)
    (path,) = (each for each in test_recorded.FILES if each.stem == "search_aggregations")
    test_recorded.test_replies_are_those_of_redis_8(path)


@pytest.mark.parametrize("uses_windows", [(True,), (True, False), (False, True)])
def test_over_shards(client, force, uses_windows):  # noqa: F811
    steps = [
        "LOAD 2 @text @number APPLY strlen(@text)+@number AS n GROUPBY 1 @tag REDUCE SUM 1 @n SORTBY 1 @tag",
        "LOAD * FILTER @number>0 APPLY upper(@text) AS t SORTBY 4 @t ASC @number DESC MAX 2",
        "LOAD 2 @__key @number FILTER @number!=1 LIMIT 1 2",
        "LOAD 1 @text FILTER @number>9",
        "LOAD 1 @text FILTER @number>1 LIMIT 0 0",
    ]
    expected = [client.run(f"FT.AGGREGATE index * {each}") for each in steps]
    force(*uses_windows)
    assert [client.run(f"FT.AGGREGATE index * {each}") for each in steps] == expected
