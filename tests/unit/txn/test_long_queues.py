"""A queue of any length behind one lock is worked off without recursion."""

import pytest

from makoredis.txn.messages import KeyLock, Part, Prepare, Proposed, Refused, Way
from makoredis.txn.shard.order import PASSES_MAX
from tests.unit.txn.test_replica import follower, leader

COUNT = 400


@pytest.mark.parametrize(("way", "response"), [(Way.QUEUE, Proposed), (Way.LEND, Refused)])
def test_each_waiter_passes_the_lock_on_at_once(way, response):
    """A queued transaction does so when it has its place. A loan is refused, since the shard set has changed."""
    participant, part = leader(*follower(shards=2)), Part(b"", [KeyLock(0, None, True)])
    assert participant.locks.try_lock("holder", part.locks)
    for number in range(COUNT):
        participant.step(Prepare((1, number), 1, [(0, participant.epoch)], 1, part, False, True, way=way))
    participant.take_output()
    participant.set_version += 1
    participant.unlock("holder")
    sent = [(type(message), message.id) for _, message in participant.take_output().to_nodes]
    assert sent == [(response, (1, number)) for number in range(COUNT)] and participant.locks.is_empty()


def test_loans_that_wait_for_a_place_are_refused_one_after_the_other():
    participant = leader(*follower(shards=2))
    epochs, queued, lent = [(0, participant.epoch)], Part(b"", [], names=[(0, b"k")]), [KeyLock(0, b"k", True)]
    participant.step(Prepare((2, 0), 1, epochs, 1, queued, False, False, way=Way.QUEUE, is_independent=True))
    for number in range(COUNT):
        participant.step(Prepare((1, number), 1, epochs, 1, Part(b"", lent), False, True, way=Way.LEND))
    for number in range(1, PASSES_MAX + 2):
        participant.tick(participant.now_us)
        assert len(participant.postponed) == COUNT
        participant.step(Prepare((2, number), 1, epochs, 1, queued, False, False, way=Way.QUEUE, is_independent=True))
    participant.take_output()
    participant.tick(participant.now_us)
    sent = [(type(message), message.id) for _, message in participant.take_output().to_nodes]
    assert sent == [(Refused, (1, number)) for number in range(COUNT)] and not participant.postponed
