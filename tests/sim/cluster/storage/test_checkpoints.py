"""Every checkpoint loads as memory is; and each rule by which a replica skips or undoes an effect is needed."""

import pytest

from makoredis.txn.shard.participant import Participant
from tests.sim.cluster.restarts import RestartChecker
from tests.sim.cluster.storage.test_row_times import Story
from tests.sim.run import PRESETS
from tests.swarm.test_seeds import first_failure


def row_by_write_time(participant, db, key):
    """The rule up to 0.4.0: the bound of WATCH, lowered for the queued transactions that declare the key."""
    queued = [place.ts for place in participant.order.places if place.may_log and place.covers([(db, key)])]
    voted = [each for each in participant.prepared.values() if each.proposal_ts]
    queued += [each.proposal_ts for each in voted if any(lock.covers(db, key) for lock in each.locks)]
    return min([participant.written.of(db, key), *[ts - 1 for ts in queued]])


def test_a_row_that_claims_too_much_is_noticed(monkeypatch):
    monkeypatch.setattr(Participant, "row_ts", row_by_write_time)
    world = Story(monkeypatch)
    world.let_run(world.overtake_script_and_capture())
    with pytest.raises(AssertionError, match="would load other data"):
        RestartChecker(world.node(1)).look()


@pytest.mark.long
def test_mutation_random_seeds_find_a_row_that_claims_too_much(monkeypatch):
    monkeypatch.setattr(Participant, "row_ts", row_by_write_time)
    assert "a restart" in first_failure(f"lists,{PRESETS['checkpoints']}").problem
