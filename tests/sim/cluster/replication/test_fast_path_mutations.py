"""Each rule of the fast path has a story that the checker accepts, and rejects when the rule is broken."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from makoredis.cluster.group.fast_path import FastReplica
from makoredis.fastpath import quorum
from makoredis.fastpath.pool import Pool
from makoredis.server.execute import leader
from makoredis.txn.replica.dedup_table import ForgetAnswers
from tests.sim.cluster.fast_path import WAY_MS, Story
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, Client

ROUND_TRIP_MS = 2 * WAY_MS + 10

# -- stories


def read_during_the_failover(story: Story) -> None:
    story.silence_leader()
    writer = story.begin(story.near, "RPUSH k 1")
    story.run(ROUND_TRIP_MS)
    assert writer.replies == b":1\r\n"
    story.lose_entries()
    story.run(5)
    story.begin(story.others[0], "LRANGE k 0 -1")
    story.run(2000)


def records_reach_only_a_majority(story: Story) -> None:
    story.silence_leader()
    story.cut(*[(story.near.id, other.id) for other in story.others[1:]], is_noticed=False)
    story.begin(story.near, "RPUSH k 1")
    story.run(ROUND_TRIP_MS)
    story.lose_entries()
    story.run(2000)


def records_arrive_behind_the_prepare(story: Story) -> None:
    """The voters have just learned that an entry of the old epoch is committed. `near` knows of no new leader."""
    story.begin(story.near, "RPUSH earlier 1")
    index = story.first.group().core.status().last_index + 1
    story.until(lambda: all(each.group().core.status().last_index >= index for each in story.others))
    story.silence_leader()
    release = story.delay_records()
    story.begin(story.near, "RPUSH k 2")
    story.run(ROUND_TRIP_MS)
    story.first.crash()
    story.cut(*[(story.near.id, other.id) for other in story.others], is_noticed=False)
    successor, *voters = story.others
    for each in (*voters, story.near):
        each.group().core.state.election_timeout = 1000
    story.cut((successor.id, story.near.id), is_noticed=False)
    assert story.successor() is successor
    story.until(lambda: all(each.group().applied_index >= index for each in story.others))
    story.cut(*[(successor.id, other.id) for other in story.others], is_noticed=False)
    assert story.near.group().term < successor.group().term
    release()
    story.run(3 * ROUND_TRIP_MS)  # the voters' disks may be busy
    story.near.crash()
    story.heal()
    story.run(2000)


def a_write_follows_a_pending_one(story: Story) -> None:
    story.silence_leader()
    story.begin(story.first, "RPUSH k 1")
    story.begin(story.near, "RPUSH k 2")
    story.run(ROUND_TRIP_MS)
    story.lose_entries()
    story.run(2000)


def a_write_follows_a_refused_one(story: Story) -> None:
    """The leader has nothing pending on the key. A recovery would take the older session first."""
    story.silence_leader()
    older = Client(story.near)
    refused = story.begin(story.near, "RPUSHX k 1")
    story.run(ROUND_TRIP_MS)
    assert refused.replies == b":0\r\n"
    story.begin(older, "RPUSH k 2")
    story.run(ROUND_TRIP_MS)
    story.lose_entries()
    story.run(2000)


def a_refused_write_is_committed(story: Story) -> None:
    """Its records arrive late and stay in the pools."""
    release = story.delay_records()
    refused = story.begin(story.near, "RPUSHX k 1")
    story.run(5 * ROUND_TRIP_MS)
    assert refused.replies == b":0\r\n"
    story.begin(story.first, "RPUSH k 2")
    story.run(5 * ROUND_TRIP_MS)
    release()
    story.run(ROUND_TRIP_MS)
    story.lose_entries()
    story.run(2000)


def a_recovery_is_rolled_back(story: Story) -> None:
    """A session has two requests to be recovered, by a node that has executed and rolled back both before."""
    writer = story.begin(story.near, "RPUSH earlier 1")
    story.run(5 * ROUND_TRIP_MS)
    story.silence_leader()
    for text in ("RPUSH k 2", "RPUSH other 3"):
        story.begin(writer, text)
        story.run(ROUND_TRIP_MS)
    assert writer.replies == b":1\r\n" * 3
    story.lose_entries()
    successor = story.successor()
    group = successor.group()
    group.propose = lambda: False  # as if its disk were slow
    story.until(lambda: group.participant is not None)
    successor.deliver(group.core.give_up)
    story.until(lambda: not group.is_leader)
    del group.propose
    for other in story.others:
        if other is not successor:
            other.group().core.state.election_timeout = 1000
    story.run(3000)
    assert group.is_leader


# -- mutations


def prepare_without_freezing(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Pool, "freeze", lambda self, term: None)


def stale_finish(patch: pytest.MonkeyPatch) -> None:
    """The end of an earlier recovery opens the pool for that one's term."""
    finish = Pool.finish

    def reopen(self: Pool, term: int) -> None:
        finish(self, term)
        self.term = term

    patch.setattr(Pool, "finish", reopen)


def majority_as_fast_quorum(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(quorum, "fast_quorum", quorum.majority)


def leader_ignores_conflicts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(leader, "is_independent", lambda participant, names: True)


def pools_ignore_conflicts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Pool, "conflicts", lambda self, record: False)


def serve_before_the_reproposal(patch: pytest.MonkeyPatch) -> None:
    def later(self: Any, participant: Any) -> None:
        process, records = System.current, self.recovery.chosen()
        replay = partial(self.shared.replay, participant, records)
        process.world.clock.after(200 * MS * bool(records), partial(process.deliver, replay))

    patch.setattr(FastReplica, "repropose", later)


def refusals_are_not_logged(patch: pytest.MonkeyPatch) -> None:
    logged = leader._logged
    patch.setattr(leader, "_logged", lambda batch: None if batch.requests[0].replies == b":0\r\n" else logged(batch))


def rollback_keeps_sequences(patch: pytest.MonkeyPatch) -> None:
    apply = ForgetAnswers.apply

    def inexact(self: ForgetAnswers, space: object) -> None:
        sequences = self.answers.sequences
        self.earlier = [earlier and (sequence, None) for earlier, sequence in zip(self.earlier, sequences)]
        apply(self, space)

    patch.setattr(ForgetAnswers, "apply", inexact)


CAUGHT_BY: dict[Callable[[pytest.MonkeyPatch], None], tuple[Callable[[Story], None], str]] = {
    prepare_without_freezing: (records_arrive_behind_the_prepare, "lost: acknowledged"),
    stale_finish: (records_arrive_behind_the_prepare, "lost: acknowledged"),
    majority_as_fast_quorum: (records_reach_only_a_majority, "lost: acknowledged"),
    leader_ignores_conflicts: (a_write_follows_a_pending_one, "was told to be number 2"),
    pools_ignore_conflicts: (a_write_follows_a_refused_one, "G1a"),
    serve_before_the_reproposal: (read_during_the_failover, "real-time"),
    refusals_are_not_logged: (a_refused_write_is_committed, "G1a"),
    rollback_keeps_sequences: (a_recovery_is_rolled_back, "lost: acknowledged"),
}


def _tell(story: Callable[[Story], None], seeds: range = range(1, 6)) -> None:
    """With several seeds, since it is chance who is elected and when."""
    for seed in seeds:
        world = Story(seed)
        story(world)
        world.check()
        System.shut_down()


@pytest.mark.parametrize("story", dict.fromkeys(story for story, _ in CAUGHT_BY.values()))
@pytest.mark.parametrize("seeds", [range(1, 3), pytest.param(range(3, 6), marks=pytest.mark.long)], ids=str)
def test_the_checker_accepts(story: Callable[[Story], None], seeds: range) -> None:
    _tell(story, seeds)


@pytest.mark.sample(2)
@pytest.mark.parametrize("mutate", CAUGHT_BY)
def test_the_checker_catches(mutate: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch) -> None:
    story, complaint = CAUGHT_BY[mutate]
    mutate(monkeypatch)
    with pytest.raises(AssertionError, match=complaint):
        _tell(story)
