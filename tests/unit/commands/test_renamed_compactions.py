"""A renamed time series does not take over the ties that its new name had."""

import pytest

from tests.unit.commands.test_time_series import Server


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_compaction_that_replaces_another_keeps_its_own_rule(is_deleted: bool) -> None:
    server = Server("TS.CREATE source", "TS.CREATE new", "TS.CREATE old")
    server.run("TS.CREATERULE source new AGGREGATION sum 10")
    server.run("TS.CREATERULE source old AGGREGATION max 10")
    if is_deleted:
        server.run("DEL old")
    server.run("RENAME new old")
    server.run("TS.MADD source 1 3 source 2 4 source 11 1")
    assert server.run("TS.RANGE old - +") == [[0, "7"]]


def test_a_source_that_replaces_another_does_not_write_to_its_compaction() -> None:
    server = Server("TS.CREATE a", "TS.CREATE b", "TS.CREATE sums", "TS.CREATERULE a sums AGGREGATION max 10")
    for line in ("DEL sums", "TS.CREATE sums", "TS.CREATERULE b sums AGGREGATION sum 10", "RENAME a b"):
        server.run(line)
    server.run("TS.MADD b 1 3 b 11 1")
    assert server.run("TS.RANGE sums - +") == []
