"""The times of `ts-compaction-policy` must fit into a stored series."""

import pytest

from makoredis.commands.time_series.options import parse_compactions


@pytest.mark.parametrize("policy", ["avg:{}m:0", "avg:1s:{}m", "avg:1s:0:{}m"])
def test_a_time_that_cannot_be_loaded_is_refused(policy: str) -> None:
    assert parse_compactions(policy.format(2**63 - 1))
    assert parse_compactions(policy.format(2**63)) is None
