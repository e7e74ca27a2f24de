"""The fast path: which requests take it, what it saves, and that they survive a leader whose log is lost."""

from dataclasses import replace
from typing import Any

import pytest

from makoredis.consensus.core import ChangeRefused, ElectionRule
from makoredis.consensus.types import Configuration
from makoredis.server.execute import limits
from makoredis.txn.entries import ClosedEpochs
from tests.sim.cluster.fast_path import WAY_MS, Story, info
from tests.sim.cluster.fast_path_figures import failover_ms, measure
from tests.sim.cluster.world import Client, in_turn, replies, requests

ROUND_TRIP_MS = 2 * WAY_MS + 10


def _is_fast(story: Story, text: str, client: Client | None = None) -> bool:
    """Whether all replies arrive within one round trip."""
    client, sent = client or Client(story.near), requests(text)
    before = len(replies(client))
    client.say(*sent)
    story.run(ROUND_TRIP_MS)
    return len(replies(client)) == before + len(sent)


def _rows(story: Story) -> int:
    return sum(len(list(process.rows.scan(b"f", b"g"))) for process in story.up())


# -- which requests


def test_only_what_a_successor_would_repeat_exactly_is_fast() -> None:
    story = Story()
    story.ask(1, "SET expiring v EX 100", "HSET fields f v", "HEXPIRE fields 100 FIELDS 1 f", "SADD set a b c")
    story.send(1, "BLPOP awaited 0")
    story.run(200)
    fast = ["SET a 1", "SET b 1 NX PX 9000", "INCR n / INCR n / GET n", "MULTI / HSET h f v / RPUSH l x / EXEC"]
    slow = ["SPOP set", "XADD s * f v", "EVAL redis.call('set',KEYS[1],1) 1 c", "SET expiring w", "HSET fields g w"]
    slow += ["RPUSH awaited x", "SET long " + "x" * 20_000, "SET d 1 / SPOP set", "FLUSHDB"]
    assert [text for text in fast + slow if _is_fast(story, text)] == fast
    assert not _is_fast(story, "SET after-flush 1")
    story.run(200)
    assert _is_fast(story, "SET a 2") and not _is_fast(story, "SET a 3")
    story.run(200)
    assert story.ask(1, "GET a") == "3"
    assert (info(story.near, "fast_path_attempts"), info(story.near, "fast_path_successes")) == (10, 5)
    assert info(story.near, "fast_path_records") == _rows(story) == 0


def test_never_is_the_default_and_records_nothing() -> None:
    story = Story(fast_path="never")
    assert type(story.near.settings)().fast_path == "never"
    assert not _is_fast(story, "SET a 1")
    assert info(story.near, "fast_path_attempts") == _rows(story) == 0
    assert not [line for line in story.first.lines if "JETPACK" in line]


def test_a_read_at_the_leader_waits_for_an_acknowledged_write() -> None:
    story = Story()
    assert _is_fast(story, "SET k new")
    assert story.ask(story.first.id, "GET k") == "new"


def test_records_that_never_reach_the_leader_expire() -> None:
    story = Story()
    story.cut((story.near.id, story.first.id), is_noticed=False)
    assert not _is_fast(story, "SET k v") and _rows(story) == 4
    story.near.crash()
    story.run(2100)
    assert story.ask(story.first.id, "SET other v") == "OK"
    story.run(200)
    assert _rows(story) == 0


# -- recovery


@pytest.mark.parametrize("rule", ElectionRule)
def test_lost_requests_are_repeated_with_their_results(rule: ElectionRule, monkeypatch: pytest.MonkeyPatch) -> None:
    """After all nodes have restarted, with `never`, and although the successor is out of time for long requests."""
    story = Story(election_rule=rule)
    story.silence_leader()
    client = Client(story.near)
    assert _is_fast(story, "INCR n / INCR n / SET lock v NX PX 60000", client)
    deadline_ms = story.first.group().participant.space.databases[0].deadline(b"lock")
    assert _is_fast(story, "RPUSH list a b", client)
    monkeypatch.setattr(limits, "SECONDS_MAX", -1)
    for process in story.up():
        process.crash()
    for process in story.others:
        process.settings = replace(process.settings, fast_path="never")
        process.start()
    successor = story.successor()
    assert story.ask(successor.id, "GET n") == "2" and story.ask(successor.id, "LLEN list") == 2
    assert story.ask(successor.id, "PEXPIRETIME lock") == deadline_ms
    assert (info(successor, "jetpack_recoveries"), info(successor, "jetpack_recovered_requests")) == (1, 2)
    block = [line.partition(": ")[2] for line in successor.lines if "[JETPACK-RECOVERY]" in line][-3:]
    assert [line.split(": ")[1] for line in block] == ["prepare", "accept", "finish"]
    story.recover_all()
    assert story.ask(story.first.id, "GET n") == "2" and _rows(story) == 0


def test_a_snapshot_at_the_acknowledged_timestamp_has_a_recovered_write() -> None:
    story = Story()
    story.silence_leader()
    client = Client(story.near)
    assert _is_fast(story, "SET k v", client)
    story.lose_entries()
    group = story.successor().group()
    story.until(group.is_settled)
    assert 0 < group.participant.written.of(0, b"k") <= client.session.seen_ts


def test_an_archive_has_a_recovered_write_no_earlier_than_it_began() -> None:
    story = Story()
    story.silence_leader()
    client, began_us = Client(story.near), story.near.wall_us()
    story.near.node.shards.roster.is_archived = True
    assert _is_fast(story, "SET k v", client)
    story.lose_entries()
    group = story.successor().group()
    story.until(group.is_settled)
    assert began_us < group.participant.written.of(0, b"k") <= client.session.seen_ts


def test_all_recovered_requests_are_in_the_first_entry() -> None:
    """Also at a leader that gives each transaction its own. The pools are emptied when that entry is committed."""
    story = Story()
    story.silence_leader()
    assert _is_fast(story, "SET a 1") and _is_fast(story, "SET b 2")
    story.lose_entries()
    group = story.successor().group()
    while not (group.participant and group.participant.opening_index):
        group.logs_singly = True
        story.clock.run_next()
    assert [item.index for item in group.participant.pending.items] == [group.participant.opening_index] * 2


def test_a_request_that_was_not_acknowledged_runs_once() -> None:
    """The recovery executes it, and its retry finds the result."""
    story = Story()
    story.cut((story.near.id, story.first.id), is_noticed=False)
    client = story.send(story.near.id, "INCR n")
    story.run(ROUND_TRIP_MS)
    story.first.crash()
    story.until(lambda: client.replies)
    assert replies(client) == [1] and story.ask(story.near.id, "GET n") == "1"
    assert info(story.leader(), "jetpack_recovered_requests") == 1


def test_a_node_without_a_replica_gains_with_three() -> None:
    story = Story(size=4, replication_factor=3)
    story.near, story.others = story.stranger(), [each for each in story.holders() if each is not story.first]
    story.silence_leader()
    assert _is_fast(story, "SET k v")
    story.first.crash()
    assert story.ask(story.near.id, "GET k") == "v"
    assert info(story.leader(), "jetpack_recovered_requests") == 1


def test_the_vote_of_an_observer_does_not_count() -> None:
    story = Story(size=4, labels=in_turn(4, is_observer=[False, False, False, True]))
    assert story.near.id == 4 and _is_fast(story, "SET a 1")
    story.cut((4, story.others[0].id), is_noticed=False)
    assert not _is_fast(story, "SET b 1")


def test_members_change_neither_during_a_recovery_nor_ahead_of_an_acknowledged_request() -> None:
    story = Story()
    story.silence_leader()
    core = story.first.group().core
    four = Configuration(voters=story.members[:4], notes=core.status().configuration.notes)
    story.first.deliver(lambda: core.propose_configuration(four))
    assert not _is_fast(story, "SET k v")
    story.lose_entries()
    group = story.successor().group()
    group.fast.is_prepared = lambda: False
    story.until(lambda: group.core.state.has_committed_in_term)
    with pytest.raises(ChangeRefused, match="recovery"):
        group.core.propose_configuration(four)


def test_nothing_is_fast_until_the_log_says_what_is_void() -> None:
    story = Story()
    story.silence_leader()
    knowledge = story.first.node.shards.knowledge
    story.first.deliver(lambda: knowledge.learn([ClosedEpochs(9, 0, 1, 5)]))
    story.run(60)
    assert not _is_fast(story, "SET k v")


# -- figures


def test_it_saves_two_of_four_trips_with_five_replicas() -> None:
    never, always = measure("never", seconds=0.5, clients=1), measure("always", seconds=0.5, clients=1)
    adaptive = measure("adaptive", seconds=2.5, clients=1)
    assert always.median_ms <= 0.6 * never.median_ms and adaptive.median_ms <= 0.6 * never.median_ms


@pytest.mark.parametrize("case", [{"size": 3}, {"way_ms": 0, "seconds": 0.3}, {"down": 2}], ids=str)
def test_adaptive_does_not_try_where_it_cannot_gain(case: dict[str, Any]) -> None:
    assert measure("adaptive", **{"seconds": 2, "clients": 1} | case).attempts == 0


def test_recovery_adds_less_than_a_round_trip_to_a_failover() -> None:
    assert failover_ms(recovers=True) < failover_ms(recovers=False) + 40
