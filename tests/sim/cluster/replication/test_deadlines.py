"""A request ends at its deadline whatever it waits for, and only progress moves that."""

import pytest

from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.batch_messages import RangePiece
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.server.sessions.wait import RULES, Ending, Wait
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, World, replies

TIMEOUT_MS = 1500
LATE_MS = 300


def impatient_world(**settings):
    world = World(**settings)
    for process in world.up():
        process.parameters["request-timeout-ms"] = str(TIMEOUT_MS)
        world.ask(process.id, f"CONFIG SET request-timeout-ms {TIMEOUT_MS}")
    return world


def lose_the_followers(world, patch):
    dead, frozen = [each for each in world.up() if each is not world.leader()]
    world.window_bytes = 100_000
    dead.crash()
    world.cut((world.leader().id, frozen.id), is_noticed=False)


def lack_memory(world, patch):
    conditions = world.leader().server.conditions
    conditions.holds_writes = True
    conditions.refresh()


def lack_definitions(world, patch):
    server = world.leader().server
    patch.setattr(server.node, "has_definitions", lambda: False)
    server.recovery._is_over = server.dispatcher._has_started = False


def lose_the_lease(world, patch):
    lose_the_followers(world, patch)
    world.run(1000)


def meet_a_floor_and_stay_behind(world, patch):
    server = world.leader().server
    patch.setattr(server.requests.rechecks, "renew", lambda session: False)
    patch.setattr(server.admission, "holds", lambda *_: False)
    server.node.shards.authority.raise_floor(1 << 60)


STUCK = {
    Wait.RETRY: (meet_a_floor_and_stay_behind, "SET a 1", "CLUSTERDOWN"),
    Wait.REPLY: (lose_the_followers, "SET a 1", "UNKNOWN"),
    Wait.LONG_VALUE: (lose_the_followers, "SET a " + "x" * 3_000_000, "CLUSTERDOWN"),
    Wait.MEMORY: (lack_memory, "SET a 1", "CLUSTERDOWN"),
    Wait.DEFINITIONS: (lack_definitions, "FCALL f 0", "CLUSTERDOWN"),
    Wait.SETTINGS: (lose_the_lease, "ACL SETUSER u", "CLUSTERDOWN"),
    Wait.BARRIER: (lose_the_lease, "SUBSCRIBE c", None),
}


def test_every_wait_states_how_it_ends():
    assert set(RULES) == set(Wait)
    timed = (Ending.ERROR_AT_DEADLINE, Ending.CLOSED_AT_DEADLINE)
    assert set(STUCK) == {wait for wait, rule in RULES.items() if rule.ending in timed}


@pytest.mark.parametrize(
    "command", ["BLPOP a 0", "BLPOP a b 0", "BLMOVE a b LEFT LEFT 0", "XREAD BLOCK 0 STREAMS a b $ $"]
)
@pytest.mark.parametrize("survivor", [1, 2, 3])
def test_a_blocking_command_is_closed_when_it_has_had_no_leader_until_the_deadline(command, survivor):
    world = impatient_world(shards=3)
    assert len({world.node(1).node.shards.slots.shard_of(key) for key in (b"a", b"b")}) == 2
    client = world.send(survivor, command)
    world.run(3 * TIMEOUT_MS)
    assert client.session.wait.reason is Wait.KEYS
    for process in world.up():
        if process.id != survivor:
            process.crash()
    world.run(TIMEOUT_MS - LATE_MS)
    assert not client.session.closed_reason
    world.until(lambda: client.session.closed_reason, 3 * TIMEOUT_MS)
    assert not client.replies


@pytest.mark.parametrize("wait", STUCK, ids=lambda wait: wait.name)
def test_a_wait_ends_at_the_deadline(wait, monkeypatch):
    world, (fault, command, error) = impatient_world(), STUCK[wait]
    node = world.leader().id
    fault(world, monkeypatch)
    client = world.send(node, command)
    world.run(TIMEOUT_MS - LATE_MS)
    assert client.session.wait.reason is wait
    world.run(3 * LATE_MS)
    assert [str(reply).split()[0] for reply in replies(client)] == ([error] if error else [])
    assert (client.session.closed_reason is not None) == (RULES[wait].ending is Ending.CLOSED_AT_DEADLINE)


@pytest.mark.parametrize("shards", [1, 3])
def test_a_pipeline_waits_once_for_leaders_that_are_heard_and_commit_nothing(shards, monkeypatch):
    world = impatient_world(shards=shards)
    monkeypatch.setattr(ShardReplica, "propose", lambda replica: False)
    commands = ["INCR a", "MSET a 1 b 1", "SUNIONSTORE c d", "FLUSHALL"]
    clients = [world.send(node, *[each] * 300) for node in world.members for each in commands]
    world.run(TIMEOUT_MS + LATE_MS)
    assert [len(replies(client)) for client in clients] == [300] * len(clients)


@pytest.mark.parametrize("has_replica", [True, False])
def test_time_does_not_count_while_the_leader_runs_a_long_script(has_replica):
    world = impatient_world(size=4, shards=2, replication_factor=3)
    shard = next(each for each in (1, 2) if world.leader(each) is not world.leader(METADATA))
    leader, node = world.leader(shard), world.follower(shard) if has_replica else world.stranger(shard)
    key = next(key for key in "abcdefgh" if leader.node.shards.slots.shard_of(key.encode()) == shard)
    assert [each.shard for each in leader.node.shards.groups.values() if each.is_leader] == [shard]
    client = world.send(node.id, f"INCR {key}")
    leader.pause()
    for _ in range(3 * TIMEOUT_MS // 60):
        System.current = leader
        leader.node.keep_alive()
        world.run_until(world.clock.now + 60 * MS)
    assert not client.replies
    leader.resume()
    world.until(lambda: client.replies)
    assert replies(client) == [1]


def be_starved(world, node):
    node.pause()
    world.run(200)
    node.resume()
    world.run(5)


def run_a_command_on_many_elements(world, node):
    world.leader().work(250 * MS)
    world.run(260)


def exchange_a_message_in_pieces(world, node):
    System.current = world.leader()
    world.leader().node.outbox.send(node.id, RangePiece(b"x" * 100_000, 0))
    world.leader().node.outbox.flush()
    world.run(20)


@pytest.mark.parametrize("other_work", [be_starved, run_a_command_on_many_elements, exchange_a_message_in_pieces])
def test_many_short_delays_are_no_progress(other_work, monkeypatch):
    world = impatient_world()
    node = world.follower()
    world.ask(node.id, f"CONFIG SET request-timeout-ms {2 * TIMEOUT_MS}")
    monkeypatch.setattr(ShardReplica, "propose", lambda replica: False)
    client, ends = world.send(node.id, "INCR a"), world.clock.now + (2 * TIMEOUT_MS + LATE_MS) * MS
    while world.clock.now < ends:
        other_work(world, node)
    assert [str(reply).split()[0] for reply in replies(client)] == ["UNKNOWN"]


def test_a_long_command_of_the_leader_is_progress():
    world = impatient_world()
    client = world.send(world.follower().id, "INCR a")
    world.leader().work(3 * TIMEOUT_MS * MS)
    world.run(3 * TIMEOUT_MS)
    world.until(lambda: client.replies)
    assert replies(client) == [1]
