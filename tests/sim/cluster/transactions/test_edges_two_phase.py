"""Lost commits and aborts of transactions over several shards, and what such a transaction logs."""

import pytest

from makoredis.txn.messages import Abort, Commit
from makoredis.txn.shard.commit.inquiry import Inquiry
from makoredis.txn.shard.commit.voting import Voting
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, replies

TRANSFER = "redis.call('decrby', KEYS[1], 30) return redis.call('incrby', KEYS[2], 30)"


def lose(participant, kind, count=1 << 30):
    """Has a leader miss so many messages of a kind. Returns the list of them."""
    lost, step = [], participant.two_phase.step

    def lossy(message):
        (lost.append if type(message) is kind and len(lost) < count else step)(message)

    participant.two_phase.step = lossy
    return lost


def miss_a_commit(world):
    """Node 1 coordinates a transfer, and commits it durably on its shard. Shard 2 hears nothing of that."""
    world.ask(1, "MSET b 100 c 100")
    lost = lose(world.participant(2), Commit)
    client = world.send(1, ["EVAL", TRANSFER, "2", "b", "c"])
    world.until(lambda: lost)
    world.run(50)
    assert lost[0].effects and world.participant(1).outcomes and not replies(client)
    return client


def balances(world):
    """As the leaders say, when the keys can be locked again and every replica agrees."""
    found = world.ask(2, "MULTI", "INCRBY b 0", "INCRBY c 0", "EXEC")
    world.run(3000)
    for process in world.up():
        assert world.ask(process.id, "READONLY", "MGET b c") == [str(each) for each in found]
    for shard in (1, 2):
        assert world.leader(shard).group(shard).participant.locks.is_empty()
    return found


@pytest.mark.parametrize("is_synchronous", [False, True])
def test_a_missed_commit_comes_from_the_leader_that_has_it(is_synchronous):
    world = SpreadWorld(is_synchronous=is_synchronous)
    term = world.node(2).group(2).term
    client = miss_a_commit(world)
    world.until(lambda: replies(client))
    assert balances(world) == [70, 130] and world.node(2).group(2).term == term


@pytest.mark.parametrize("is_synchronous", [False, True])
def test_a_missed_commit_is_void_when_its_effects_are_lost(is_synchronous):
    world = SpreadWorld(is_synchronous=is_synchronous)
    term = world.node(2).group(2).term
    miss_a_commit(world)
    world.node(1).crash()
    assert balances(world) == [100, 100] and world.node(2).group(2).term > term
    world.node(1).start()
    assert balances(world) == [100, 100]


def test_a_commit_without_effects_is_noticed(monkeypatch):
    monkeypatch.setattr(Inquiry, "_has_own_effects", lambda self, answer: True)
    world = SpreadWorld()
    miss_a_commit(world)
    world.node(1).crash()
    assert balances(world) == [70, 100]


def test_a_record_of_format_3_still_completes_a_missed_commit(monkeypatch):
    """It has the effects of all shards."""
    commit = Voting.commit

    def as_in_format_3(self, transaction, decision):
        is_committed = commit(self, transaction, decision)
        cross = self.state.outcomes[decision.id].record.cross
        cross.effects[:], cross.notices[:] = decision.effects, decision.notices
        return is_committed

    monkeypatch.setattr(Voting, "commit", as_in_format_3)
    world = SpreadWorld()
    miss_a_commit(world)
    world.node(1).crash()
    assert balances(world) == [70, 130]


def test_a_transaction_over_twelve_shards_logs_at_most_twice_the_bytes_of_its_writes():
    world = World(shards=12)
    slots, value = world.node(1).node.shards.slots, "v" * 100
    keys = [*{slots.shard_of(b"key:%d" % number): f"key:{number}" for number in range(200)}.values()]
    assert len(keys) == 12

    def logged_bytes(*requests):
        logs = [world.node(1).group(shard).core.state.log for shard in slots.shards]
        firsts = [log.last_index + 1 for log in logs]
        for request in requests * 10:
            assert not isinstance(world.ask(1, request), Exception)
        world.run(100)
        entries = [log.slice(first, log.last_index, 1 << 30) for log, first in zip(logs, firsts)]
        return sum(len(entry.payload) for each in entries for entry in each)

    script = "for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1]) end"
    sets = logged_bytes(*[["SET", key, value] for key in keys])
    mset = logged_bytes(["MSET", *[word for key in keys for word in (key, value)]])
    scripted = logged_bytes(["EVAL", script, "12", *keys, value])
    assert 120 * len(value) < mset <= 2 * sets and 120 * len(value) < scripted <= 2 * sets


@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_the_lost_node_of_a_small_escalated_script_blocks_no_shard_for_long(fault, monkeypatch):
    monkeypatch.setattr("makoredis.server.crossshard.fetching.RUNS_MAX", 0)
    world = SpreadWorld()
    world.send(1, ["EVAL", TRANSFER, "2", "b", "c"])
    world.until(lambda: world.participant(2).prepared)
    getattr(world.node(1), fault)()
    writer = world.send(2, "SET {c}other 1")
    world.until(lambda: replies(writer))
    assert replies(writer) == ["OK"] and writer.waited_ms() < 2000


def test_a_lost_abort_of_an_escalated_script_blocks_no_shard_for_long(monkeypatch):
    monkeypatch.setattr("makoredis.server.crossshard.fetching.RUNS_MAX", 0)
    monkeypatch.setattr("makoredis.server.crossshard.fetching.LARGE_KEYS", -1)  # as if it had to copy many keys
    world = SpreadWorld()
    lost = lose(world.participant(2), Abort, 1)
    world.node(3).fill_disk()  # its vote makes the coordinator abort
    world.send(1, ["EVAL", TRANSFER, "2", "b", "c"])
    world.until(lambda: lost)
    writer = world.send(2, "SET {c}other 1")
    world.until(lambda: replies(writer))
    assert replies(writer) == ["OK"] and writer.waited_ms() < 1000
