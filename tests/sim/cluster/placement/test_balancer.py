"""The planner on real nodes: healing, joining, removing, and where leaders go."""

from collections import Counter

import pytest

from makoredis.base.ids import NodeId
from makoredis.cluster.hosting import loader
from makoredis.cluster.net.messages import Consensus
from makoredis.cluster.topology.members import notes_of, placement_of
from makoredis.consensus.messages import AppendRequest, SnapshotChunk, decode_message
from makoredis.placement.model import Labels
from tests.sim.cluster.world import MS, Client, World, in_turn, replies

KEYS = [f"k{number}" for number in range(24)]


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


class Placed(World):
    def __init__(self, size, shards, replication_factor=3, labels=None, **settings):
        labels = labels or in_turn(size, zone="abc")
        super().__init__(1, size, shards=shards, replication_factor=replication_factor, labels=labels, **settings)
        self.numbers = range(1, shards + 1)

    def configuration(self):
        return self.leader(0).group(0).core.status().configuration

    def mako(self, words, node=None):
        """The reply, once the command is not told to try again; maps become dicts."""
        for _ in range(50):
            reply = self.ask(node or self.up()[-1].id, "HELLO 3", f"MAKO {words}")
            if not str(reply).startswith("TRYAGAIN"):
                return reply
            self.run(100)
        raise AssertionError(reply)

    def wait(self, is_so, seconds=30):
        for _ in range(4 * seconds):
            if self.is_led() and is_so():
                return
            self.run(250)
        raise AssertionError(f"it has not happened in time: {self.mako('PLAN')}")

    def settle(self):
        self.wait(lambda: self.mako("PLAN NEXT")["is_settled"])

    def voters(self, shard):
        return [*self.leader(shard).group(shard).core.status().configuration.voters]

    def replica_counts(self):
        return Counter(node for shard in self.numbers for node in self.voters(shard))

    def leader_counts(self):
        return Counter(self.leader(shard).id for shard in self.numbers)

    def planned(self):
        return [line for process in self.processes.values() for line in process.lines if "planner:" in line]


class Writer:
    """Increments the keys in turn through one node, until it is checked."""

    def __init__(self, world, node):
        self.world, self.node, self.count = world, node, 0
        self.client = Client(world.node(node))
        self._is_on = True
        self._write()

    def _write(self):
        if self._is_on:
            self.client.say([b"INCR", KEYS[self.count % len(KEYS)].encode()])
            self.count += 1
            self.world.clock.after(50 * MS, self._write)

    def check(self):
        """No request has failed, and each has run once."""
        self._is_on = False
        self.world.wait(lambda: len(replies(self.client)) == self.count)
        assert replies(self.client) == [number // len(KEYS) + 1 for number in range(self.count)]
        assert sum(int(value or 0) for value in self.world.ask(self.node, ["MGET", *KEYS])) == self.count


def zones_of(world, shard):
    return sorted(placement_of(world.configuration()).labels[node].zone for node in world.voters(shard))


# -- joining and removing


def test_added_nodes_get_their_share_and_then_the_cluster_is_silent():
    world = Placed(3, 4, quiesce_seconds=1)
    writer = Writer(world, 2)
    for zone in "abc":
        world.add_node(Labels(zone=zone))
        assert world.mako(world.add_command(max(world.processes)).removeprefix("MAKO "), 1) == "OK"
    world.settle()
    writer.check()
    assert world.replica_counts() == dict.fromkeys(range(1, 7), 2)
    assert max(world.leader_counts().values()) == 1
    assert all(zones_of(world, shard) == [*"abc"] for shard in range(5))
    world.wait(lambda: all(len(each.node.shards.replicas) == 2 and each.node.is_quiesced() for each in world.up()))
    before = world.configuration()
    world.run(3000)
    for _ in range(5):
        world.run(1000)
        assert all(each.node.is_quiesced() for each in world.up())
    assert world.configuration() == before


@pytest.mark.parametrize("leads", [True, long(False)], ids=["the metadata leader", "another node"])
def test_a_removed_node_first_gives_its_replicas_away(leads):
    world = Placed(5, 3, labels=in_turn(5, zone="a"))
    gone = world.leader(0) if leads else next(each for each in world.up() if each.id not in world.voters(0))
    other = next(each.id for each in world.up() if each is not gone)
    writer = Writer(world, other)
    assert world.mako(f"REMOVE {gone.id} NOWAIT", other) == "OK"

    def has_left():
        assert all(len(world.voters(shard)) == 3 for shard in range(4))
        return gone.id not in world.configuration().members()

    world.wait(has_left)
    assert gone.id not in world.replica_counts()
    world.kill(gone)
    world.settle()
    writer.check()
    assert sorted(world.replica_counts().values()) == [2, 2, 2, 3]


def test_adding_a_leaving_node_calls_its_removal_off():
    world = Placed(4, 4, labels=in_turn(4, zone="a"))
    assert world.mako("REMOVE 4 NOWAIT", 1) == "OK"
    world.until(lambda: world.planned())
    assert world.mako(world.add_command(4).removeprefix("MAKO "), 1) == "OK"
    world.settle()
    assert world.replica_counts() == dict.fromkeys(range(1, 5), 3)


def test_a_replaced_node_hands_its_replicas_to_its_successor():
    world = Placed(4, 4, labels=in_turn(4, zone="a"))
    writer, new = Writer(world, 1), world.add_node(Labels(zone="a"))
    words = "REPLACE 4 5={}:{}".format(*new.settings.listen)
    assert world.mako(words, 1) == "OK"
    world.wait(lambda: 4 not in world.configuration().members())
    world.settle()
    writer.check()
    assert world.replica_counts() == dict.fromkeys((1, 2, 3, 5), 3)
    assert world.mako(words, 1) == "OK", "repeating it does nothing"


def test_a_removal_that_would_lose_the_last_copy_changes_nothing():
    world = Placed(4, 4, 1)
    world.kill(world.node(4))
    world.run(3000)
    before = world.configuration()
    assert "node 4 has the last copy of shard 4" in str(world.mako("REMOVE 4"))
    assert world.configuration() == before
    assert world.mako("PLAN")["leaderless"] == [4]


def test_workers_divide_the_shards_and_other_machines_add_replicas():
    world = Placed(2, 4, labels=in_turn(2, machine=["one"]))
    writer = Writer(world, 1)
    assert world.replica_counts() == {1: 2, 2: 2}
    assert "no node would be left to lead" in str(world.mako("DRAIN 2"))
    for machine in ("two", "three"):
        new = world.join(Labels(machine=machine))
        world.wait(lambda: world.replica_counts()[new.id] == 4)  # noqa: B023
    world.settle()
    assert world.replica_counts() == {1: 2, 2: 2, 3: 4, 4: 4}
    assert "3 nodes would be left on 2 machines" in str(world.mako("REMOVE 4"))
    assert world.mako("REMOVE 2") == "OK"
    world.settle()
    writer.check()
    assert world.replica_counts() == {1: 4, 3: 4, 4: 4}


def test_replicas_are_evened_out_by_bytes():
    world = Placed(2, 4, 1)
    heavy = [shard for shard in world.numbers if world.voters(shard) == [1]]
    table = world.node(1).node.shards.slots.table
    for shard in heavy:
        key = next(key for key in KEYS if table.shard_of(key.encode()) == shard)
        world.ask(1, f"SETRANGE {key} 4000000 x")
    world.wait(lambda: world.voters(heavy[0]) != world.voters(heavy[1]))
    world.settle()
    assert world.replica_counts() == {1: 2, 2: 2}
    sizes = {each["id"]: each["bytes"] for each in world.mako("STATUS")["placement"]["shards"]}
    assert [shard for shard, size in sizes.items() if 4_000_000 < size < 4_001_000] == heavy


def test_the_balancer_can_be_stopped_and_a_move_outlives_the_metadata_leader():
    world = Placed(3, 4)
    assert world.mako("BALANCER OFF") == "OK"
    new = world.join(Labels(zone="a"))
    world.run(3000)
    plan = world.mako("PLAN")
    assert not plan["balancer"] and not plan["moves"] and 4 not in world.replica_counts()
    assert [(step["from"], step["to"]) for step in plan["steps"] if step["kind"] == "move"] == [([1], [4])] * 2
    world.mako("BALANCER ON")
    world.until(lambda: any(4 in nodes for nodes in placement_of(world.configuration()).replicas.values()))
    new.pause()
    world.run(1000)
    moves = world.mako("STATUS", 2)["placement"]["moves"]
    assert [(move["from"], move["to"], move["percent"]) for move in moves] == [([1], [4], 0)] * 2
    successor = next(each for each in world.up()[:3] if each is not world.leader(0))
    world.transfer(successor, 0)
    world.run(2000)
    assert world.leader(0) is successor and world.mako("PLAN", 2)["moves"] == moves
    new.resume()
    world.wait(lambda: world.replica_counts() == {1: 2, 2: 4, 3: 4, 4: 2})
    assert len([line for line in world.planned() if "replica" in line]) == 2


def record_arrivals(process, kind):
    """The list to which the time and the payload's size of each such message for shard 1 are added."""
    arrivals, receivers = [], process.node.inbox.receivers
    step = receivers[Consensus]

    def recording(sender, encoded):
        message = decode_message(encoded.encoded)
        if encoded.shard == 1 and type(message) is kind:
            size = len(message.data) if kind is SnapshotChunk else sum(len(each.payload) for each in message.entries)
            arrivals.append((process.world.clock.now / 1e6, size))
        step(sender, encoded)

    receivers[Consensus] = recording
    return arrivals


@pytest.mark.parametrize("kind", [SnapshotChunk, AppendRequest])
def test_a_new_replica_is_filled_in_small_pieces_while_writes_go_on(kind, monkeypatch):
    monkeypatch.setattr(loader, "SNAPSHOT_CHUNK_BYTES", 32 << 10)
    short_log = {"log_bytes_per_checkpoint": 200_000, "log_bytes_keep": 50_000} if kind is SnapshotChunk else {}
    world = Placed(2, 1, **short_log)
    for number in range(100):
        world.ask(1, ["SET", f"large{number}", "x" * 10_000])
    writer, new, percents = Writer(world, 1), world.add_node(Labels(zone="c")), []
    arrivals = record_arrivals(new, kind)
    world.slow.update({(new.id, node): 20 * MS for node in (1, 2)})
    world.ask(1, world.add_command(new.id))

    def votes():
        percents.extend(move["percent"] for move in world.mako("STATUS", 1)["placement"]["moves"] if move["shard"])
        return new.id in world.voters(1)

    world.wait(votes)
    writer.check()
    assert percents == sorted(percents) and any(0 < percent < 99 for percent in percents)
    assert sum(size for _, size in arrivals) > 700_000
    if kind is SnapshotChunk:
        assert max(size for _, size in arrivals) <= 32 << 10
    else:
        assert max(sum(size for at, size in arrivals if 0 <= at - start < 0.015) for start, _ in arrivals) < 100_000


def test_a_factor_that_every_file_names_is_adopted():
    world = Placed(4, 4, 0, labels=in_turn(4, zone=[""]))
    writer = Writer(world, 1)
    for process in world.up():
        assert not placement_of(world.configuration()).replication_factor
        process.settings.replication_factor = 3
        world.run(1000)
    world.settle()
    writer.check()
    assert world.replica_counts() == dict.fromkeys(range(1, 5), 3)


# -- healing


@pytest.mark.parametrize("leads", [True, long(False)], ids=["the metadata leader", "another node"])
def test_a_dead_node_is_replaced_after_its_time_and_gets_a_share_when_it_returns(leads):
    world = Placed(6, 4, dead_after_seconds=4)
    lost = world.leader(0) if leads else world.node(5)
    other = next(each.id for each in world.up() if each is not lost)
    writer = Writer(world, other)
    lost.crash()
    world.run(3500)
    assert any(lost.id in nodes for nodes in placement_of(world.configuration()).replicas.values())
    assert not any("dead" in line for line in world.planned())
    world.wait(lambda: all(lost.id not in world.voters(shard) for shard in range(5)), 5)
    assert all(zones_of(world, shard) == [*"abc"] for shard in range(5))
    assert [node["id"] for node in world.mako("STATUS", other)["nodes"] if node["health"] == "dead"] == [lost.id]
    lost.start()
    world.wait(lambda: world.replica_counts() == dict.fromkeys(range(1, 7), 2))
    world.settle()
    writer.check()


def test_without_a_factor_no_node_is_dead():
    world = Placed(3, 2, 0, dead_after_seconds=1)
    before = world.configuration()
    world.kill(world.follower(0))
    world.run(5000)
    assert world.configuration() == before


@pytest.mark.parametrize("fault", ["isolated", long("paused"), "one link", long("restarted")])
def test_a_metadata_leader_that_was_cut_off_finds_nobody_else_dead(fault):
    world = Placed(5, 2, dead_after_seconds=2, labels=in_turn(5, zone="a"))
    leader = world.leader(0)
    others = [each for each in world.up() if each is not leader]
    if fault == "isolated":
        world.isolate(leader)
    elif fault == "paused":
        leader.pause()
    elif fault == "one link":
        world.cut((leader.id, others[-1].id), (others[-1].id, leader.id))
    else:
        for each in world.up():
            each.crash()
    world.run(5000)
    assert not leader.node.balancer.silence.at_least(2)
    world.heal()
    leader.resume()
    for each in world.processes.values():
        if not each.is_up:
            each.start()
    world.settle()
    dead = {line.split("(node ")[1] for line in world.planned() if "is dead" in line}
    assert dead <= ({f"{leader.id} is dead)"} if fault in ("isolated", "paused") else set())


# -- observers


def observed(size):
    return {NodeId(node): Labels(is_observer=node == size) for node in range(1, size + 1)}


def test_an_observer_succeeds_a_dead_voter():
    world = Placed(5, 1, dead_after_seconds=2, labels=observed(5))
    writer = Writer(world, 2)
    assert [node["role"] for node in world.mako("STATUS")["nodes"]][3:] == ["member", "observer"]
    world.kill(world.node(1))
    world.wait(lambda: world.voters(1) == world.voters(0) == [2, 3, 5])
    writer.check()


@pytest.mark.parametrize("factor", [0, 3])
def test_a_promoted_observer_votes(factor):
    world = Placed(4, 4, factor, labels=observed(4))
    assert 4 not in world.replica_counts()
    assert "not a member" in str(world.mako("PROMOTE 9"))
    assert world.mako("PROMOTE 4") == "OK"
    world.settle()
    assert world.replica_counts() == dict.fromkeys(range(1, 5), factor or 4)
    assert not placement_of(world.configuration()).labels[4].is_observer, "although its file says so"


# -- leaders


@pytest.mark.parametrize(("factor", "shards"), [long(0, 1), (0, 3), long(3, 3)])
def test_leaders_stay_in_their_region_and_return_to_it(factor, shards):
    world = Placed(5, shards, factor, labels=in_turn(5, region="abcdd"), leader_region="d")

    def leaders():
        return {world.leader(shard).id for shard in range(shards + 1)}

    world.wait(lambda: leaders() <= {4, 5})
    for node in (4, 5):
        world.node(node).crash()
    world.wait(lambda: leaders() <= {1, 2, 3})
    world.node(5).start()
    world.wait(lambda: all(world.leader(shard).id == 5 for shard in world.numbers if 5 in world.voters(shard)))
    world.node(4).start()
    world.wait(lambda: leaders() <= {4, 5})


@pytest.mark.parametrize(("factor", "shards"), [(0, 1), long(0, 3), long(3, 1), (3, 3)])
def test_the_preferred_node_leads_unless_it_is_drained_or_a_shard_is_pinned(factor, shards):
    world = Placed(4, shards, factor, preferred_leader=NodeId(4))
    world.wait(lambda: world.leader_counts() == {4: shards} and world.leader(0).id == 4)
    world.mako("DRAIN 4")
    world.wait(lambda: 4 not in world.leader_counts())
    world.mako("UNDRAIN 4")
    assert world.mako("TRANSFER 2" if shards == 1 else "TRANSFER 2 SHARD 1") == "OK"
    world.run(3000)
    world.wait(lambda: world.leader(1).id == 2 and world.leader_counts()[4] == shards - 1)
    world.mako("SPREAD")
    world.wait(lambda: world.leader_counts() == {4: shards})


def test_only_a_node_with_a_replica_can_be_made_a_shards_leader():
    world = Placed(6, 4)
    stranger = world.stranger(1).id
    assert f"node {stranger} may not lead shard 1, whose voters are" in str(world.mako(f"TRANSFER {stranger} SHARD 1"))
    assert world.mako(f"TRANSFER {stranger} SHARD ALL") == "OK"
    assert notes_of(world.configuration()).pinned == {2: stranger, 4: stranger}
    world.wait(lambda: world.leader_counts()[stranger] == 2)
