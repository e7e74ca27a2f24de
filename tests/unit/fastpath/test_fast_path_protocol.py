"""Quorums, pools and the recovery's choice."""

from itertools import combinations

import pytest

from makoredis.fastpath import adaptive, pool
from makoredis.fastpath.adaptive import Adaptive
from makoredis.fastpath.pool import Pool, Record
from makoredis.fastpath.quorum import Tally, fast_quorum, majority
from makoredis.fastpath.recovery import Recovery


def _record(session: int, *keys: bytes, term: int = 1, now_ms: int = 0, database: int = 0) -> Record:
    return Record(7, session, 1, term, 0, now_ms, database, 2, [[b"DEL", *keys]], list(keys))


def test_the_fast_quorum_is_jetpacks() -> None:
    assert [fast_quorum(voters) for voters in (3, 5, 7, 9)] == [3, 4, 6, 7]


@pytest.mark.parametrize("voters", range(3, 9))
def test_any_majority_recovers_an_acknowledged_request_and_not_its_rival(voters: int) -> None:
    acknowledged, rival = _record(1, b"k"), _record(2, b"k")
    for holders in combinations(range(voters), fast_quorum(voters)):
        for responders in combinations(range(voters), majority(voters)):
            recovery = Recovery(2, range(voters))
            for voter in responders:
                assert not recovery.is_prepared()
                recovery.promised(voter, 2, [acknowledged if voter in holders else rival])
            assert recovery.is_prepared() and recovery.chosen() == [acknowledged]


def test_only_voters_of_this_term_count_for_a_recovery() -> None:
    recovery = Recovery(2, (1, 2, 3))
    for voter, term in ((1, 2), (1, 2), (2, 1), (4, 2)):
        recovery.promised(voter, term, [])
    assert recovery.missing() == [2, 3]


def test_a_tally_needs_the_leader_and_counts_its_voters() -> None:
    tally: Tally[str] = Tally()
    assert [tally.accept(node) for node in (2, 3, 3, 9)] == [None] * 4
    tally.lead((1, 2, 3, 4, 5), "result")
    assert tally.accept(1) is None and tally.accept(4) == "result"


def test_a_pool_refuses_a_shared_key_until_its_holder_is_committed() -> None:
    held, first = Pool(1), _record(1, b"a", b"b")
    assert held.accept(first) and not held.accept(_record(2, b"b", b"c"))
    assert held.accept(_record(3, b"b", database=1))
    held.committed([first.id], 0)
    assert held.accept(_record(2, b"b", b"c")) and held.take_dropped() == [first.id]


def test_a_finish_ends_only_earlier_terms_and_unfreezes_nothing() -> None:
    old, new = _record(1, b"a"), _record(2, b"b", term=2)
    held = Pool(1, [old, new])
    assert held.prepare(3) == [old, new]
    held.finish(2)
    assert list(held.records) == [new.id] and not held.accept(_record(3, b"c", term=2))


def test_a_pool_is_bounded_in_records_bytes_and_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "RECORDS_MAX", 2)
    held, first = Pool(1), _record(1, b"a")
    assert not held.accept(_record(9, bytes(pool.BYTES_MAX)))
    assert held.accept(first) and held.accept(_record(2, b"b", now_ms=1)) and not held.accept(_record(3, b"c"))
    held.committed([], first.last_ts - 1)
    assert not held.take_dropped()
    held.committed([], first.last_ts)
    assert held.take_dropped() == [first.id]


def _share_on(policy: Adaptive, without: float, with_it: float) -> float:
    """Of 300 windows."""
    states = []
    for _ in range(300 * adaptive.SAMPLES):
        states.append(policy.is_on)
        policy.observe(with_it if policy.is_on else without)
    return sum(states) / len(states)


def test_adaptive_follows_the_latencies() -> None:
    policy = Adaptive()
    assert _share_on(policy, 0.002, 0.001) == 0
    assert _share_on(policy, 0.08, 0.04) > 0.95
    assert 0 < _share_on(policy, 0.08, 0.12) < 0.03
    assert _share_on(policy, 0.08, 0.04) > 0.5
