"""The changes of a key are told whole from some timestamp on, whatever was forgotten."""

import pytest

from makoredis.data.effects import Delete, Effect, FlushDatabase, ListPush, SetString
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.shard import history as limits
from makoredis.txn.shard.history import KEYS_KEEP_US, LAG_MAX_US, History

NAME = (0, b"list")
PUSH = ListPush(*NAME, False, [b"x"])


def pushed_at(*times: int) -> History:
    history = History()
    history.begin(NAME, 5, [])
    for ts in times:
        history.note(TransactionRecord(ts, [PUSH, ListPush(1, b"list", False, [b"elsewhere"])]))
    return history


@pytest.mark.parametrize(("asked_ts", "base_ts", "times"), [(1, 5, [10, 20]), (10, 10, [20]), (25, 25, [])])
def test_changes_above_a_timestamp(asked_ts: int, base_ts: int, times: list[int]) -> None:
    assert pushed_at(10, 20).since(NAME, asked_ts, 0) == (base_ts, [(ts, PUSH) for ts in times])


@pytest.mark.parametrize("effect", [Delete(*NAME), SetString(*NAME, b"x"), FlushDatabase(0)])
def test_nothing_leads_across_a_replacement(effect: Effect) -> None:
    history = History()
    history.begin(NAME, 5, [TransactionRecord(ts, [each]) for ts, each in ((10, PUSH), (20, effect), (30, PUSH))])
    assert history.since(NAME, 10, 0) == (20, [(30, PUSH)])


def test_a_change_of_whole_databases_ends_all() -> None:
    history = pushed_at(10)
    history.note(TransactionRecord(20, [FlushDatabase(0)]))
    assert not history.has(NAME)


def test_half_a_transaction_is_never_told(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHANGES_MAX", 2)
    assert pushed_at(10, 10, 20).since(NAME, 5, 0) == (10, [(20, PUSH)])


def test_what_is_old_is_forgotten() -> None:
    history = pushed_at(10, 20)
    history.forget(0, LAG_MAX_US + 15)
    assert history.since(NAME, 5, 0) == (10, [(20, PUSH)])
    history.forget(KEYS_KEEP_US + 1, 0)
    assert not history.has(NAME)


def test_the_key_goes_that_was_not_asked_for_for_longest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEYS_MAX", 2)
    history = pushed_at()
    history.begin((0, b"second"), 5, [])
    history.since(NAME, 5, 0)
    history.begin((0, b"third"), 5, [])
    assert history.has(NAME) and not history.has((0, b"second"))
