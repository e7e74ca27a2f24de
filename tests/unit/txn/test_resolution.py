"""What participants conclude from each other's answers."""

import pytest

from makoredis.base.record import changed
from makoredis.txn.messages import Aborted, Answer, Commit, Fate, Query
from makoredis.txn.replica.replica import COMMITTED_KEEP_US
from makoredis.txn.watermark.messages import Watermark
from tests.unit.txn.test_participant import ID, fresh, prepare, vote


def fate_after(*answers: tuple[int, Fate]) -> Fate | None:
    """What shard 0 makes of a transaction with shards 1 and 2 whose coordinator is silent."""
    participant = fresh()
    participant.step(changed(prepare(), epochs=[(0, 2), (1, 3), (2, 3)]))
    participant.tick(participant.now_us + participant.resolve_after_us)
    ts = participant.clock.last
    for shard, fate in answers:
        participant.step(Answer(ID, shard, fate, ts, [(0, 2, ts)], []))
    if ID in participant.prepared:
        return None
    return Fate.COMMITTED if participant.pending.items else Fate.ABORTED


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_queued_prepare_uses_up_its_patience_unless_it_is_repeated(is_repeated: bool) -> None:
    """Otherwise each abandoned attempt in a queue would block the keys for all of its patience, one after the other."""
    participant = fresh()
    first = changed(prepare(), epochs=[(0, 2)], may_wait=True)
    second = changed(first, id=(1, 8))
    participant.step(first)
    participant.step(second)
    participant.tick(participant.now_us + participant.resolve_after_us // 2)
    if is_repeated:
        participant.step(second)
    participant.tick(participant.now_us + participant.resolve_after_us // 2 + 1)
    assert [*participant.prepared] == [second.id] * is_repeated


def test_all_frozen_means_aborted() -> None:
    assert fate_after((1, Fate.FROZEN)) is None
    assert fate_after((1, Fate.FROZEN), (1, Fate.FROZEN)) is None
    assert fate_after((1, Fate.FROZEN), (1, Fate.FROZEN), (2, Fate.FROZEN)) is Fate.ABORTED


def test_one_answer_that_is_definite_decides() -> None:
    assert fate_after((1, Fate.COMMITTED)) is Fate.COMMITTED
    assert fate_after((1, Fate.FROZEN), (2, Fate.COMMITTED)) is Fate.COMMITTED
    assert fate_after((2, Fate.ABORTED)) is Fate.ABORTED


@pytest.mark.parametrize("is_query_first", [True, False])
def test_a_late_query_does_not_turn_a_forgotten_commit_into_an_abort(is_query_first: bool) -> None:
    """A coordinator that was paused would run the transaction again."""
    participant = fresh()
    ts = vote(participant).proposal_ts
    commit = Commit(ID, 0, 2, ts, [(0, 2, ts), (1, 3, ts)], [])
    participant.step(commit)
    participant.take_entry()
    participant.proposed(2)
    participant.knowledge.hear(Watermark(1, 3, ts, []))
    participant.chosen(2)
    assert ID in participant.replica.committed
    if is_query_first:
        participant.step(Query(ID, 1, 2, 90))
    participant.replica.forget_committed(ts + COMMITTED_KEEP_US)
    if not is_query_first:
        participant.step(Query(ID, 1, 2, 90))
    participant.step(commit)
    assert (0, Aborted(ID, 0)) not in participant.take_output().to_nodes


def test_an_abort_is_reported_although_later_commits_are_forgotten() -> None:
    participant = fresh()
    ts = vote(participant).proposal_ts
    participant.tick(participant.now_us + participant.resolve_after_us)
    participant.step(Answer(ID, 1, Fate.ABORTED, 0, [], []))
    participant.replica.committed_floor = ts + 1
    participant.step(Commit(ID, 0, 2, ts, [(0, 2, ts), (1, 3, ts)], []))
    assert participant.take_output().to_nodes == [(0, Aborted(ID, 0))]
