"""A file's parameters are checked like those of CONFIG SET."""

import pytest

from makoredis.server.config.parameters import BadValue, ParameterTable


@pytest.mark.parametrize("value", ["50 most", "101"])
def test_percentiles_that_info_could_not_use_are_refused(value: str) -> None:
    with pytest.raises(BadValue, match="latency-tracking-info-percentiles parameters"):
        ParameterTable().set_at_start("latency-tracking-info-percentiles", value)
