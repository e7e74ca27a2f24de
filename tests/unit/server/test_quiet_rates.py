"""A node that only serves reads ticks about once a second. Its rates still follow the load."""

import pytest

from makoredis.server.stats.rates import Rates


def test_rates_cover_the_last_seconds_however_seldom_they_are_sampled():
    rates = Rates()
    for tick in range(24):
        rates.sample(0.9 * tick, 900 * max(0, tick - 20), 0, 0)
    assert rates.per_second()[0] == pytest.approx(1000)
