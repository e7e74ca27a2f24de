"""What a coordinator does about answers, and about time."""

from collections.abc import Mapping

import pytest

from makoredis.data.effects import SetString
from makoredis.txn.coordinator.attempt import Verdict
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.coordinator.timeouts import RETRY_AFTER_US
from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.messages import (
    Abort,
    Aborted,
    Commit,
    KeyLock,
    Lock,
    Part,
    Prepare,
    Prepared,
    Proposed,
    Refusal,
    Refused,
    Renew,
)
from makoredis.txn.timing import QUIET_TICKS
from makoredis.txn.watermark.tracker import Knowledge

PARTS = {1: Part(b"x", []), 2: Part(b"y", [])}


def in_first_epoch(shards: list[int]) -> Knowledge:
    """A shard votes only on a prepare that names its epoch."""
    knowledge = Knowledge(shards)
    for shard in shards:
        knowledge.advance(shard, 1, 0)
    return knowledge


def begun(*, is_read_only: bool) -> Coordinator:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]))
    coordinator.tick(1_000_000)
    coordinator.begin("ticket", PARTS, is_read_only=is_read_only)
    return coordinator


def sent(coordinator: Coordinator) -> list[tuple[int, type]]:
    messages, _ = coordinator.take_output()
    return [(shard, type(message)) for shard, message in messages]


def prepared(coordinator: Coordinator, shard: int) -> None:
    id = next(iter(coordinator._by_id))
    coordinator.step(Prepared(id, shard, 1, 100 + shard, [], b"result"))


def proposed(coordinator: Coordinator, shard: int) -> None:
    coordinator.step(Proposed(next(iter(coordinator._by_id)), shard, 1, 100 + shard, False))


def test_an_aborted_attempt_is_not_repeated_in_the_same_turn() -> None:
    """Or a node that coordinates and takes part, without a lease, would never come to the end of its turn."""
    coordinator = begun(is_read_only=True)
    assert sent(coordinator) == [(1, Prepare), (2, Prepare)]
    prepared(coordinator, 1)
    prepared(coordinator, 2)
    assert sent(coordinator) == [(1, Commit), (2, Commit)]
    coordinator.step(Aborted(next(iter(coordinator._by_id)), 1))
    assert sent(coordinator) == []
    coordinator.tick(1_000_000 + RETRY_AFTER_US)
    assert (1, Prepare) in sent(coordinator)


@pytest.mark.parametrize("is_tentative", [False, True])
def test_a_leader_that_responds_to_others_is_waited_for(is_tentative) -> None:
    """It is busy, and a retry would only add to its queue. The attempt is given up when it falls silent."""
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]), give_up_after_us=30_000_000)
    coordinator.begin("ticket", PARTS, is_read_only=False, is_tentative=is_tentative)
    for now_us in range(100_000, 5_000_000, 100_000):
        for shard in PARTS:
            coordinator.step(Aborted((7, 999), shard))
        coordinator.tick(now_us)
        assert Abort not in [kind for _, kind in sent(coordinator)]
    coordinator.tick(now_us + coordinator.timeouts.prepare_timeout_us)
    assert (1, Abort) in sent(coordinator)


def begun_large() -> Coordinator:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]), give_up_after_us=30_000_000)
    coordinator.tick(1_000_000)
    locks = [KeyLock(0, b"%d" % number, True) for number in range(10_000)]
    coordinator.begin("ticket", {1: Part(b"x", locks), 2: Part(b"y", locks)}, is_read_only=False)
    return coordinator


def next_tick(coordinator: Coordinator) -> list[tuple[int, type]]:
    coordinator.tick(coordinator.now_us + coordinator.timeouts.resend_after_us)
    return sent(coordinator)


def test_a_large_prepare_is_repeated_only_when_its_shard_shows_no_progress() -> None:
    coordinator = begun_large()
    assert sent(coordinator) == [(1, Prepare), (2, Prepare)]
    prepared(coordinator, 2)
    for _ in range(200):
        coordinator.wait_for([1])
        coordinator.hold_repeats([1])
        assert next_tick(coordinator) == [(1, Renew), (2, Renew)]
    for _ in range(QUIET_TICKS - 1):
        assert next_tick(coordinator) == [(1, Renew), (2, Renew)]
    assert next_tick(coordinator) == [(1, Prepare), (2, Renew)]


def test_a_long_commit_of_short_votes_is_not_repeated_at_once() -> None:
    """The values may have been borrowed, or be the client's."""
    coordinator, effect = Coordinator(1, 7, in_first_epoch([1, 2])), SetString(0, b"key", bytes(3 << 20))
    coordinator.begin("ticket", PARTS, is_read_only=False, combine=lambda results: {1: [effect]})
    sent(coordinator)
    prepared(coordinator, 1)
    prepared(coordinator, 2)
    assert Prepare not in dict(sent(coordinator)).values()
    for _ in range(QUIET_TICKS):
        assert next_tick(coordinator) == [(1, Renew), (2, Renew)]
    assert next_tick(coordinator) == [(1, Commit), (2, Commit)]


def test_a_vote_that_may_be_under_way_is_waited_for() -> None:
    """It is long, so it would be again."""
    coordinator = begun(is_read_only=False)
    coordinator.take_output()
    prepared(coordinator, 2)
    for _ in range(5):
        coordinator.wait_for([1])
        coordinator.tick(coordinator.now_us + coordinator.timeouts.prepare_timeout_us * 2 // 3)
        assert Abort not in [kind for _, kind in sent(coordinator)]
    coordinator.wait_for([2])
    coordinator.tick(coordinator.now_us + coordinator.timeouts.prepare_timeout_us)
    assert (1, Abort) in sent(coordinator)


@pytest.mark.parametrize("is_under_way", [False, True])
def test_nor_is_it_late(is_under_way: bool) -> None:
    coordinator = begun(is_read_only=False)
    prepared(coordinator, 1)
    prepared(coordinator, 2)
    coordinator.begin("next", PARTS, is_read_only=False)
    coordinator.step(Prepared(list(coordinator._by_id)[-1], 2, 1, 200, [], b"result"))
    coordinator.take_output()
    for _ in range(3):
        coordinator.wait_for([1] if is_under_way else [])
        coordinator.tick(coordinator.now_us + coordinator.timeouts.resend_after_us * 2 // 3)
    assert ((2, Abort) in sent(coordinator)) != is_under_way


def test_nobody_is_prepared_while_a_silent_shard_is_waited_for() -> None:
    coordinator = begun(is_read_only=False)
    assert sent(coordinator) == [(1, Prepare), (2, Prepare)]
    prepared(coordinator, 1)
    coordinator.suspect(frozenset({2}))
    assert sent(coordinator) == [(1, Abort), (2, Abort), (2, Prepare)], "the first one is let go"
    coordinator.suspect(frozenset({2}))
    coordinator.tick(1_000_000 + coordinator.timeouts.resend_after_us)
    assert sent(coordinator) == [(2, Prepare)]
    coordinator.tick(1_000_000 + coordinator.timeouts.prepare_timeout_us)
    assert sent(coordinator) == [(1, Abort), (2, Abort), (2, Prepare)]
    proposed(coordinator, 2)
    assert sent(coordinator) == [(1, Prepare)]
    proposed(coordinator, 1)
    assert sent(coordinator) == [(1, Lock), (2, Lock)]


def test_a_shard_that_has_voted_is_not_silent_until_it_is_lost_again() -> None:
    coordinator = begun(is_read_only=False)
    coordinator.suspect(frozenset({2}))
    coordinator.take_output()
    coordinator.step(Refused(next(iter(coordinator._by_id)), 2, 0, Refusal.NOT_SERVING))
    coordinator.tick(1_000_000 + RETRY_AFTER_US)
    assert sent(coordinator)[-1:] == [(2, Prepare)], "who does not serve yet is still asked first"
    proposed(coordinator, 2)
    coordinator.suspect(frozenset({2}))
    coordinator.take_output()
    coordinator.begin("another", PARTS, is_read_only=False)
    assert sent(coordinator) == [(1, Prepare), (2, Prepare)]
    coordinator.suspect(frozenset())
    coordinator.suspect(frozenset({2}))
    assert sent(coordinator) == [(1, Abort), (2, Abort), (2, Prepare)], "the other one has its proposal"


def test_what_is_declined_lets_go_of_its_locks_and_is_committed_nowhere() -> None:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]))
    coordinator.tick(1_000_000)
    seen = []

    def combine(results: Mapping[int, bytes]) -> None:
        seen.append(dict(results))

    coordinator.begin("ticket", PARTS, is_read_only=False, combine=combine)
    coordinator.take_output()
    prepared(coordinator, 1)
    assert not seen and sent(coordinator) == []
    prepared(coordinator, 2)
    assert seen == [{1: b"result", 2: b"result"}]
    messages, finished = coordinator.take_output()
    assert [(shard, type(message)) for shard, message in messages] == [(1, Abort), (2, Abort)]
    assert [(each.ticket, each.verdict) for each in finished] == [("ticket", Verdict.DECLINED)]
    coordinator.tick(1_000_000 + 10 * coordinator.timeouts.resend_after_us)
    assert sent(coordinator) == []


def test_a_tentative_transaction_is_declined_where_another_would_begin_anew() -> None:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]))
    coordinator.tick(1_000_000)
    for refusal in (Refusal.EPOCH, Refusal.NOT_SERVING):
        coordinator.begin(refusal, PARTS, is_read_only=False, is_tentative=True)
        coordinator.take_output()
        prepared(coordinator, 1)
        coordinator.step(Refused(next(iter(coordinator._by_id)), 2, 0, refusal))
        coordinator.tick(coordinator.now_us + RETRY_AFTER_US)
        messages, finished = coordinator.take_output()
        assert [(shard, type(message)) for shard, message in messages] == [(1, Abort), (2, Abort)]
        assert [(each.ticket, each.verdict) for each in finished] == [(refusal, Verdict.DECLINED)]
        assert not len(coordinator)


@pytest.mark.parametrize("lost", [1, 3], ids=["its leadership", "what it saw"])
def test_a_vote_that_is_known_to_be_void_is_not_combined(lost: int) -> None:
    """What it says may not fit the replicas of this node."""
    coordinator, combined = Coordinator(1, 7, in_first_epoch([1, 2, 3])), []
    coordinator.begin("ticket", PARTS, is_read_only=False, combine=combined.append)
    sent(coordinator)
    coordinator.step(Prepared(next(iter(coordinator._by_id)), 1, 1, 101, [(3, 1, 90)], b"result"))
    coordinator.knowledge.learn([ClosedEpochs(lost, 0, 1, 80)])
    prepared(coordinator, 2)
    assert not combined and sent(coordinator) == [(1, Abort), (2, Abort)]


def test_several_clients_do_not_come_to_depend_on_a_silent_shard_together() -> None:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2, 3]))
    coordinator.suspect(frozenset([3]))
    coordinator.begin("ticket", PARTS, is_read_only=False, is_tentative=True)
    coordinator.step(Prepared(next(iter(coordinator._by_id)), 1, 1, 101, [(3, 1, 90)], b"result"))
    prepared(coordinator, 2)
    assert [each.verdict for each in coordinator.take_output()[1]] == [Verdict.DECLINED]


def test_nor_do_they_wait_together_for_locks_that_its_node_may_have_left() -> None:
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2, 3]))
    coordinator.begin("ticket", PARTS, is_read_only=False, is_tentative=True)
    proposed(coordinator, 1)
    proposed(coordinator, 2)
    coordinator.suspect(frozenset([3]))
    assert [each.verdict for each in coordinator.take_output()[1]] == [Verdict.DECLINED]


def test_a_decided_write_is_not_retried_when_its_deadline_moves() -> None:
    """A long message arrives shortly before the deadline, and then a long script keeps the request's clock stopped."""
    coordinator = Coordinator(1, 7, in_first_epoch([1, 2]), give_up_after_us=200_000)
    coordinator.tick(1_000_000)
    coordinator.begin("ticket", PARTS, is_read_only=False, is_independent=True)
    proposed(coordinator, 1)
    proposed(coordinator, 2)
    coordinator.take_output()
    coordinator.wait_for([2])
    for _ in range(10):
        coordinator.postpone(lambda plan: 100_000)
        coordinator.tick(coordinator.now_us + 100_000)
        assert set(sent(coordinator)) == {(1, Commit), (2, Commit)}
    coordinator.tick(coordinator.now_us + 200_000)
    assert [each.verdict for each in coordinator.take_output()[1]] == [Verdict.UNKNOWN]
