"""Scenarios for rare branches that no other test steers into, and the marks themselves."""

import gc
import weakref
from collections import Counter
from types import SimpleNamespace

import pytest

from makoredis.base.ids import Index, NodeId, Term
from makoredis.base.marks import rare_branch, recorders
from makoredis.cluster.changes.evidence import NO_EPOCH, closing_entry
from makoredis.cluster.transactions.in_doubt import end_epoch_if_in_doubt
from makoredis.consensus.follower import take_over
from makoredis.consensus.messages import Promise
from makoredis.consensus.types import Entry, EntryKind, Role, encode_configuration
from makoredis.data.keyspace import Keyspace
from makoredis.data.slots import slot_of
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import ClosedEpochs, EntryPayload, decode_payload
from makoredis.txn.messages import Commit
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.in_place import InPlace
from makoredis.txn.watermark.tracker import FACTS_KEEP_US, FACTS_MAX, Knowledge
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.transactions.test_edges_two_phase import lose
from tests.sim.cluster.world import World, replies
from tests.sim.marks import MARKS_FILE, all_marks, find_marks, reaches
from tests.unit.consensus import test_paxos as paxos
from tests.unit.consensus.bench import configuration


def test_marks_have_unique_names():
    assert set(Counter(name for name, _ in find_marks()).values()) == {1}


def test_a_scenario_fails_if_it_misses_its_mark(monkeypatch):
    monkeypatch.delenv(MARKS_FILE, raising=False)
    one, other = list(all_marks())[:2]
    with pytest.raises(AssertionError, match="not reached"), reaches(one):
        rare_branch(other)
    with pytest.raises(AssertionError, match="no such marks"), reaches("a typo"):
        rare_branch("a typo")
    assert not recorders


@reaches("paxos: a candidate learns that it may not lead")
def test_a_candidate_stands_down_if_the_log_that_it_learns_lacks_its_promotion():
    bench = paxos.group(configuration(2, 3, learners=(1,)))
    state = bench[1].state
    take_over(state, [Entry(Term(1), Index(1), EntryKind.CONFIGURATION, encode_configuration(paxos.THREE))])
    state.become_follower(Term(2), None)
    state.become_candidate(is_transfer=False)
    state.votes = {NodeId(1): True}
    bench.perform(1)
    later = Entry(Term(2), Index(1), EntryKind.NORMAL, b"")
    bench.step(1, 2, Promise(Term(bench.term(1)), Index(0), [later], Index(1), Term(2)))
    assert bench.role(1) is Role.FOLLOWER


@reaches("replica: old epoch ends are forgotten")
def test_a_replica_keeps_only_the_latest_of_many_old_epoch_ends():
    replica, knowledge = Replica(1, Keyspace()), Knowledge([1])
    knowledge.raise_global(2 * FACTS_KEEP_US)
    facts = [ClosedEpochs(1, epoch, epoch, epoch) for epoch in range(1, FACTS_MAX + 2)]
    for index, fact in enumerate(facts, 1):
        replica.take(index, EntryPayload(fact.last + 1, fact.final_ts, [], facts=[fact]), knowledge)
    assert set(replica.facts) == set(facts[1:])


def closing_after(uncommitted_end, facts, watermarks):
    """Of shard 1, whose uncommitted entry 7 of 8 closes an epoch."""
    order = SimpleNamespace(shard=1, term=1005, final_ts=90, facts=facts, watermarks=watermarks)
    entries = [
        Entry(Term(4), Index(index), EntryKind.NORMAL, encode_payload(EntryPayload(4, 50, [], facts=ends)))
        for index, ends in ((7, [uncommitted_end]), (8, []))
    ]
    return closing_entry(order, entries, Index(8), 50)


@pytest.mark.parametrize(("facts", "watermarks"), [([ClosedEpochs(1, 3, 4, 80)], []), ([], [(3, 80)])])
@reaches("recovery: a contradicting entry is dropped")
def test_a_recovery_drops_an_epoch_end_that_the_group_has_passed(facts, watermarks):
    entry = closing_after(ClosedEpochs(1, 3, 3, 50), facts, watermarks)
    payload = decode_payload(entry.payload)
    assert (entry.index, entry.term, payload.closed_ts, payload.facts) == (7, 1005, 90, facts)


def test_a_checkpoint_of_a_later_epoch_does_not_contradict_the_end_of_the_first_ones():
    assert closing_after(ClosedEpochs(1, 0, 3, 50), [], [(NO_EPOCH, 80)]).index == 9


@reaches("in doubt: the leader is elected again")
def test_a_sole_voter_ends_its_epoch_by_a_new_election():
    bench = paxos.group(configuration(1))
    paxos.elect(bench, 1)
    term, in_doubt = bench.term(1), SimpleNamespace(two_phase=SimpleNamespace(is_in_doubt=lambda: True))
    end_epoch_if_in_doubt(SimpleNamespace(participant=in_doubt, core=bench[1]))
    bench.perform(1)
    bench.settle()
    assert bench.role(1) is Role.LEADER and bench.term(1) > term


@reaches("order: a migration waits for an independent transaction")
def test_a_migration_takes_along_a_write_whose_decision_is_late():
    world, slot = SpreadWorld(), slot_of(b"a")
    lost = lose(world.participant(3), Commit, 1)
    writer = world.send(1, "MSET a 1 c 1")
    world.until(lambda: lost)
    world.send(3, f"MAKO MOVE SLOTS {slot} {slot} TO 1")
    world.until(lambda: replies(writer) and world.participant(1).space.databases[0].stored(b"a") is not None)
    assert replies(writer) == ["OK"] and world.ask(2, "MGET a c") == ["1", "1"]


def test_a_migration_that_has_waited_is_freed_without_the_collector():
    world, slot = SpreadWorld(), slot_of(b"a")
    lost, source = lose(world.participant(3), Commit, 1), world.participant(3)
    world.send(1, "MSET a 1 c 1")
    world.until(lambda: lost)
    world.send(3, f"MAKO MOVE SLOTS {slot} {slot} TO 1")
    world.until(lambda: source.postponed)
    migration = weakref.ref(next(iter(source.postponed)))
    gc.disable()
    try:
        world.run(5000)
        assert world.participant(1).space.databases[0].stored(b"a") is not None and migration() is None
    finally:
        gc.enable()


def test_a_read_does_not_show_a_write_that_its_leader_then_loses():
    world = World()
    leader = world.leader()
    world.cut(*[(leader.id, other) for other in leader.peers()], is_noticed=False)
    world.send(leader.id, "SET k lost")
    world.run(5)
    reader = world.send(leader.id, "GET k")
    world.run(5)
    leader.crash()
    assert world.ask(world.up()[0].id, "GET k") is None
    assert replies(reader) == []


def test_mutation_a_read_that_ignores_pending_writes_shows_it(monkeypatch):
    monkeypatch.setattr(InPlace, "gate_of", lambda self, names: None)
    with pytest.raises(AssertionError, match="lost"):
        test_a_read_does_not_show_a_write_that_its_leader_then_loses()
