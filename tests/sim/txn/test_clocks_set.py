"""Machines' clocks are set while transactions are under way: who waits for a while does not wait longer for that."""

from typing import Any

import pytest

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.tickets import Ticket
from makoredis.txn.messages import KeyLock, Part, WatchedKey
from makoredis.txn.shard.output import Reply
from tests.sim.txn.cluster import ClusterWorld, Process
from tests.sim.txn.machines import Machines
from tests.sim.txn.workload import parts_of
from tests.sim.txn.world import Options

MINUTES_US = 600_000_000
SOON_US = 2_000_000


@pytest.fixture
def world() -> ClusterWorld:
    """Two shards with leaders, on a network that loses nothing."""
    world = ClusterWorld(1, Options(shards=2), Machines())
    world.run_until(1_500_000)
    return world


def set_clocks(world: ClusterWorld, by_us: int) -> None:
    for node in world.nodes:
        node.skew_us += by_us


def begin(world: ClusterWorld, node: Process, *shards: int) -> list[Any]:
    """A transaction that appends to a list of each of these shards. Returns: where its answer will be."""
    answers: list[Any] = []
    world.tickets[1] = answers.append
    node.begin(1, parts_of([["append", f"{shard}:k", 7] for shard in shards], {}), is_read_only=False)
    return answers


def leader_and_other(world: ClusterWorld, shard: int) -> tuple[Process, Process]:
    """The leader of a shard, and another node."""
    leader = next(node for node in world.nodes if node.shards.replicas[ShardId(shard)].is_serving())
    return leader, next(node for node in world.nodes if node is not leader)


@pytest.mark.sample(2)
@pytest.mark.parametrize("by_us", [-MINUTES_US, MINUTES_US])
@pytest.mark.parametrize("what", ["questions", "answers"])
def test_what_is_lost_on_the_network_is_sent_again(world: ClusterWorld, by_us: int, what: str) -> None:
    leader, node = leader_and_other(world, 1)
    way = (node.id, leader.id) if what == "questions" else (leader.id, node.id)
    world.deaf.add(way)
    answers = begin(world, node, 1, 2)
    world.run_until(world.now_us + 20_000)
    set_clocks(world, by_us)
    world.deaf.discard(way)
    world.run_until(world.now_us + SOON_US)
    assert [answer.verdict.name for answer in answers] == ["DONE"]


def test_no_lock_stays_of_a_coordinator_that_is_gone(world: ClusterWorld) -> None:
    leader, node = leader_and_other(world, 1)
    world.deaf.add((leader.id, node.id))
    begin(world, node, 1, 2)
    world.run_until(world.now_us + 20_000)
    assert leader.participants[1].prepared
    node.crash()
    set_clocks(world, -MINUTES_US)
    world.run_until(world.now_us + SOON_US)
    assert not leader.participants[1].prepared
    assert not leader.participants[1].locks


def test_idle_shards_follow_the_others(world: ClusterWorld) -> None:
    """What is written to one shard is in everybody's snapshot soon, though nobody writes to the other one."""
    begin(world, world.nodes[0], 1, 2)
    world.run_until(world.now_us + SOON_US)
    set_clocks(world, -MINUTES_US)
    answers = begin(world, world.nodes[0], 1)
    world.run_until(world.now_us + SOON_US)
    assert all(node.snapshot.ts >= answers[0].ts for node in world.nodes)


def ask(world: ClusterWorld, sequence: int, part: Part) -> Reply:
    """Has the leader of the first shard do something for a client."""
    leader, _ = leader_and_other(world, 1)
    replies: list[Any] = []
    world.result = lambda process, result: replies.append(result)  # type: ignore[method-assign]
    leader.deliver(lambda: leader.shards.submit(ShardId(1), Ticket(leader.id, 77, 1, sequence), part))
    while not replies:
        world.run_until(world.now_us + 100)
    del world.result
    assert isinstance(replies[0], Reply)
    return replies[0]


@pytest.mark.parametrize("by_us", [0, -MINUTES_US])
def test_watch_holds_over_a_change_of_leaders(world: ClusterWorld, by_us: int) -> None:
    """Also where timestamps are ahead of all clocks, because these were set back."""
    begin(world, world.nodes[0], 1, 2)
    world.run_until(world.now_us + SOON_US)
    set_clocks(world, by_us)
    world.run_until(world.now_us + SOON_US)
    leader, other = leader_and_other(world, 1)
    for ticket in range(10, 20):  # reads over several shards take timestamps, and log nothing
        world.tickets[ticket] = lambda answer: None
        parts = parts_of([["r", "1:j", None], ["r", "2:j", None]], {})
        other.begin(ticket, parts, is_read_only=True, is_independent=False)
        world.run_until(world.now_us + 5_000)
    key = b"1:k"
    watched = ask(world, 1, Part(b"[]", [KeyLock(0, key, False)]))
    leader.shards.stir()
    leader.deliver(lambda: leader.shards.replicas[ShardId(1)].transfer_leadership(NodeId(other.id)))
    while not other.shards.replicas[ShardId(1)].is_serving():
        world.run_until(world.now_us + 1_000)
    ask(world, 2, Part(b'[["append", "1:k", 8]]', [KeyLock(0, key, True)]))
    executed = Part(b'[["append", "1:k", 9]]', [KeyLock(0, key, True)], [WatchedKey(0, key, watched.ts)])
    assert ask(world, 3, executed).results == b"", "the key was written since it was watched"
