"""A slow node costs no more than a dead one, and health names it."""

from itertools import pairwise

import pytest

from makoredis.base.record import wire_encode
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.membership import connectivity, slowness
from makoredis.consensus.core import ElectionRule
from makoredis.server.transfer import archives
from tests.sim.cluster.health import health, recorder_of
from tests.sim.cluster.world import MS, Client, World, in_turn, replies

CAUSES = {"hung": "its disk hangs", "slow": "its disk is much slower", "starved": "its process is stalled"}
LAYOUTS = {
    "replicas": {},
    "shards": {"shards": 3, "spreads_leaders": True},
    "paxos": {"shards": 3, "spreads_leaders": True, "election_rule": ElectionRule.PAXOS},
    "witness": {"witnesses": (3,)},
    "placed": {"size": 5, "shards": 3, "replication_factor": 3},
    "workers": {"size": 6, "shards": 3, "replication_factor": 3, "labels": in_turn(6, machine="abc")},
}
WRITE = "MSET {a}k 1 {b}k 1 {c}k 1"


def set_sync_ms(process, milliseconds):
    process.node.disk.is_quick, process.disk_us = False, (milliseconds * MS, milliseconds * MS)


def starve(process):
    process.pause()
    process.world.clock.after(280 * MS, process.resume)
    process.world.clock.after(300 * MS, lambda: starve(process))


def limp(process, fault):
    starve(process) if fault == "starved" else set_sync_ms(process, 300 if fault == "slow" else 10**9)


def write_for(world, node, seconds):
    """Returns the seconds that each write took, with a pause of 100 ms. None may take five."""
    times = [world.clock.now]
    while times[-1] < times[0] + seconds * 10**6:
        client = world.send(node, WRITE)
        world.until(lambda client=client: client.replies, 5000)
        assert replies(client) == ["OK"]
        world.run(100)
        times.append(world.clock.now)
    return [(later - earlier) / 1e6 for earlier, later in pairwise(times)]


def terms(world):
    return [group.term for process in world.up() for group in process.node.shards.groups.values()]


def check_limping(layout, fault, *, leads=True):
    world = World(**LAYOUTS[layout])
    world.run(2000)
    victim = world.member(leads=leads)
    victims = [each for each in world.up() if each is victim or (layout == "workers" and each.id % 3 == victim.id % 3)]
    sound = next(each.id for each in world.up() if each not in victims)
    before = write_for(world, sound, 0.5)
    for each in victims:
        limp(each, fault)
    write_for(world, sound, 5)
    after = write_for(world, sound, 1)
    assert sum(after) / len(after) < max(before) / 0.7, "the rate has not returned"
    verdict, reasons = health(world, sound)
    assert verdict == "degraded" and f"node {victim.id} is slow: {CAUSES[fault]}" in " ".join(reasons)
    assert (recorder_of(victim).readiness.obstacle() == "this node's disk hangs") == (fault == "hung")
    assert world.ask(victim.id, WRITE) == "OK"


@pytest.mark.parametrize("fault", CAUSES)
@pytest.mark.parametrize(
    "layout",
    [each if each == "witness" else pytest.param(each, marks=pytest.mark.long) for each in LAYOUTS],
)
def test_a_slow_leader(layout, fault):
    check_limping(layout, fault)


@pytest.mark.long
@pytest.mark.parametrize("fault", CAUSES)
def test_a_slow_follower(fault):
    check_limping("replicas", fault, leads=False)


def check_all_slow(fault):
    world = World(quiesce_seconds=1.0)
    before = terms(world)
    for process in world.up():
        limp(process, fault)
    for _ in range(6):
        world.send(1, WRITE)
        world.run(1000)
        assert not any(each.node.connectivity.slowness.cause for each in world.up()), "a node counts as slow"
    assert terms(world) == before


@pytest.mark.parametrize("fault", CAUSES)
def test_nothing_moves_when_all_are_slow(fault):
    check_all_slow(fault)


def test_idle_peers_measure_their_disks_before_a_node_counts_as_slow():
    world = World(quiesce_seconds=1.0)
    world.run(4000)
    for process in world.up():
        set_sync_ms(process, 600)
    world.send(1, "SAVE")
    world.run(8000)
    assert all(each.node.disk.delay_seconds > 0.5 for each in world.up())
    assert not [line for each in world.up() for line in each.lines if "slow" in line]


def check_return():
    world = World(shards=2, spreads_leaders=True, quiesce_seconds=1.0)
    world.run(2000)
    victim = world.leader()
    limp(victim, "slow")
    write_for(world, 3, 5)
    set_sync_ms(victim, 1)
    world.run(20_000)
    assert world.leader() is not victim, "it leads too soon"
    assert health(world, 3)[0] == "healthy"
    world.until(lambda: victim.group().is_leader)


def test_a_preferred_leader_returns_when_it_has_been_well_for_a_while():
    check_return()


@pytest.mark.parametrize("case", ["standalone", "all hang", "a follower hangs and one is dead"])
@pytest.mark.parametrize("shards", [1, pytest.param(3, marks=pytest.mark.long)])
def test_requests_end_when_hung_disks_leave_no_majority(case, shards):
    world = World(size=1 if case == "standalone" else 3, shards=shards)
    for node in world.members:
        world.ask(node, "CONFIG SET request-timeout-ms 1000")
    if "dead" in case:
        world.follower().crash()
    for process in [world.follower()] if "dead" in case else world.up():
        limp(process, "hung")
    clients = [world.send(each.id, WRITE) for each in world.up()]
    world.until(lambda: all(client.replies for client in clients), 8000)
    assert all(client.replies.startswith((b"-UNKNOWN", b"-CLUSTERDOWN")) for client in clients)


def test_the_loop_saves_no_holds_to_a_disk_that_hangs(monkeypatch):
    world, saved = World(size=1), []
    monkeypatch.setattr(archives, "replace_file", lambda path, content: saved.append(path))
    process, hold = world.node(1), Hold(1 << 20, is_consumer=True)
    request = wire_encode(archives.HoldRequest("", "reader", hold, "reader"))
    Client(process).say([b"MAKO", b"ARCHIVE", b"HOLD", request])
    world.run(500)
    limp(process, "hung")
    world.send(1, WRITE)
    world.run(500)
    saved.clear()
    process.server.archives._saved = archives._Saved({}, {}, 0)
    world.run(500)
    assert not saved
    set_sync_ms(process, 1)
    process.node.disk.drain()
    world.until(lambda: saved)


@pytest.mark.parametrize("fault", CAUSES)
def test_a_drained_node_leads_rather_than_a_slow_one(fault):
    world = World(witnesses=(3,))
    victim = world.leader()
    drained = 3 - victim.id
    assert world.ask(1, f"MAKO DRAIN {drained}") == "OK"
    world.run(2000)
    limp(victim, fault)
    write_for(world, drained, 6)
    before = terms(world)
    assert max(write_for(world, drained, 5)) < 0.2 and terms(world) == before


def test_slow_disks_elect_a_leader():
    world = World()
    for process in world.up():
        set_sync_ms(process, 600)
    world.leader().crash()
    client = world.send(world.up()[0].id, WRITE)
    world.until(lambda: replies(client) == ["OK"], 15_000)


@pytest.mark.parametrize("seconds", [20, 45])
def test_the_back_off_of_elections_ends_when_a_voter_returns(seconds):
    """A node with a hung disk grants pre-votes and no votes. It returns with a short log, so it cannot win itself."""
    world = World()
    leader, hung = world.leader(), world.follower()
    sound = next(each for each in world.up() if each not in (leader, hung))
    hung.pause()
    assert world.ask(leader.id, WRITE) == "OK"
    set_sync_ms(hung, 3_600_000)
    leader.crash()
    hung.resume()
    world.run(1000 * seconds)
    hung.node.disk._writing.clear()
    hung.crash()
    set_sync_ms(hung, 0)
    hung.start()
    world.until(lambda: sound.group().is_leader or hung.group().is_leader, 4000)


MUTATIONS = {
    "lead-while-slow": (
        connectivity,
        "try_transfer",
        lambda *_: None,
        lambda: check_limping("replicas", "starved"),
        "not returned",
    ),
    "ignore-peers": (slowness, "PEER_FACTOR", 0, lambda: check_all_slow("slow"), "counts as slow"),
    "return-at-once": (connectivity, "AVOID_SLOW_SECONDS", 0, check_return, "too soon"),
}


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_a_mutation_is_noticed(monkeypatch, mutation):
    module, name, value, check, sign = MUTATIONS[mutation]
    monkeypatch.setattr(module, name, value)
    with pytest.raises(AssertionError, match=sign):
        check()
