"""Attempts that were given up stay so, also when there were more of them than a shard remembers."""

import pytest

from makoredis.txn.messages import Abort, KeyLock, Part, Prepare, Prepared, Refused, Way
from makoredis.txn.shard import undecided
from tests.unit.txn.test_participant import fresh

HOUR_US = 3_600_000_000
NOW_US = 10 * HOUR_US
REMEMBERED = 10
PART = Part(b"x", [KeyLock(0, b"k", True)])


@pytest.mark.parametrize("skew_us", [0, -HOUR_US, HOUR_US])
def test_each_coordinator_has_its_own_clock(monkeypatch: pytest.MonkeyPatch, skew_us: int) -> None:
    monkeypatch.setattr(undecided, "REFUSED_MAX", REMEMBERED)
    participant = fresh()
    started_us = {1: NOW_US, 2: NOW_US + skew_us}
    for number in range(5 * REMEMBERED):
        for incarnation, start_us in started_us.items():
            participant.step(Abort((incarnation, number), start_us + number))
    participant.take_output()
    for incarnation, start_us in started_us.items():
        for number, kind in ((0, Refused), (100, Prepared)):
            id = (incarnation, number)
            participant.step(Prepare(id, 0, [(0, 2), (1, 3)], start_us + number, PART, False, False, way=Way.TRY))
            [(_, answer)] = participant.take_output().to_nodes
            assert isinstance(answer, kind)
            participant.step(Abort(id, start_us + number))
            participant.take_output()
