"""A leader's followers commit entries that its own disk lacks. A power cut then loses no acknowledged write."""

import pytest

from makoredis.cluster.group import replica
from makoredis.consensus import replication
from makoredis.consensus.core import ElectionRule
from tests.sim.cluster.world import MS, World


def lagging_leader(**settings):
    world = World(**settings)
    leader = world.leader()
    leader.node.disk.is_quick, leader.disk_us = False, (400 * MS, 400 * MS)
    return world, leader


def write(world, process, numbers):
    """Returns the numbers whose writes were acknowledged within a few milliseconds."""
    clients = {}
    for number in numbers:
        clients[number] = world.send(process.id, f"MSET {{a}}{number} 1 {{b}}{number} 1")
        world.run(15)
    return [number for number, client in clients.items() if client.replies == b"+OK\r\n"]


def lose_power(consensus, shards):
    """In the end only the leader and one follower get entries. That follower never returns."""
    world, leader = lagging_leader(election_rule=consensus, shards=shards, log_bytes_per_checkpoint=500)
    behind, lost = [each for each in world.up() if each is not leader]
    acknowledged = write(world, leader, range(12))
    log = leader.group().core.state.log
    assert len(acknowledged) > 8 and log.commit_index > log.persisted_index + 5
    behind.crash()
    acknowledged += write(world, leader, range(12, 18))
    leader.crash()
    world.kill(lost)
    leader.disk_us = behind.disk_us
    for process in (leader, behind):
        process.start()
    counts = [world.ask(leader.id, f"EXISTS {{a}}{number} {{b}}{number}") for number in range(18)]
    assert 1 not in counts and all(counts[number] for number in acknowledged), "a write is lost"


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("consensus", ElectionRule)
def test_a_power_cut_keeps_what_was_acknowledged(consensus, shards):
    lose_power(consensus, shards)


def test_a_leader_that_counts_its_unwritten_entries_is_noticed(monkeypatch):
    def match(state, voters):
        return sorted([state.log.last_index, *(peer.match_index for peer in state.peers.values())])[1]

    monkeypatch.setattr(replication, "_majority_match", match)
    with pytest.raises(AssertionError, match="a write is lost"):
        lose_power(ElectionRule.RAFT, 1)


@pytest.mark.parametrize("limit, value", [("UNWRITTEN_ENTRIES_MAX", 6), ("UNWRITTEN_BYTES_MAX", 600)])
def test_what_is_unwritten_is_bounded(limit, value, monkeypatch):
    monkeypatch.setattr(replica, limit, value)
    world, leader = lagging_leader()
    assert len(write(world, leader, range(20))) == leader.group().unwritten <= 8
    assert world.ask(leader.id, "DBSIZE") == 40
