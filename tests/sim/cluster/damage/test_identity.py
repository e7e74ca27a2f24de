"""Emptied disks, strangers and copies: stories on the simulated network."""

import shutil
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest

from makoredis.base.record import changed
from makoredis.cluster.identity.driver import NodeIdentity
from makoredis.cluster.net.messages import Standing
from makoredis.cluster.topology.members import notes_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import ElectionRule
from makoredis.storage.log import hard_state_op, load_hard_states
from tests.sim.cluster.node import Process
from tests.sim.cluster.sockets import PeerSocket
from tests.sim.cluster.world import Network, World, replies
from tests.swarm.strangers import copy_into_another_cluster

KEYS = [f"key{number}" for number in range(100)]
DEPLOYMENTS = {
    "one shard": {},
    "paxos": {"shards": 3, "election_rule": ElectionRule.PAXOS},
    "factor": {"shards": 3, "replication_factor": 3},
}


def write_keys(world: World, node: int) -> None:
    assert world.ask(node, "MSET " + " ".join(f"{key} {key}" for key in KEYS)) == "OK"


def empty(process: Process) -> None:
    process.crash()
    process.wipe()
    process.start()


def votes_everywhere(world: World, process: Process) -> bool:
    """By every running replica's configuration, and with its present directory."""
    groups = [group.core.state for each in world.up() for group in each.node.shards.groups.values()]
    is_voter = all(process.id in state.configuration.voters and not state.configuration.is_joint for state in groups)
    return is_voter and process.node.identity.is_admitted and process.group(0).applied_index > 0


def lose_two(world: World) -> Any:
    """Node 2 misses the writes, node 1 stops, and node 3 loses its disk. Returns a client that reads at node 2."""
    world.node(2).crash()
    write_keys(world, 1)
    world.node(1).crash()
    empty(world.node(3))
    world.node(2).start()
    world.run(5000)
    reader = world.send(2, ["MGET", *KEYS])
    world.run(1000)
    return reader


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_an_emptied_node_does_not_vote_and_rejoins_by_itself(name: str) -> None:
    world = World(**DEPLOYMENTS[name])
    before = world.node(3).node.identity.directory_id
    assert replies(lose_two(world)) != [[None] * len(KEYS)]
    assert not any(group.is_leader for each in world.up() for group in each.node.shards.groups.values())
    assert world.node(3).node.identity.standing is Standing.REPLACING
    assert sum("has lost its data directory and does not vote" in line for line in world.node(3).lines) == 1

    world.node(1).start()
    world.until(lambda: votes_everywhere(world, world.node(3)), 40_000)
    recorded = notes_of(world.node(1).node.shards.cluster()).directories[3].id
    assert before != recorded == world.node(3).node.identity.directory_id
    world.node(1).crash()
    world.run(3000)
    assert world.ask(3, ["MGET", *KEYS]) == KEYS


def test_a_restarted_member_tells_an_emptied_node_without_knowing_what_is_committed() -> None:
    world = World()
    for process in world.up():
        process.crash()
    rows = world.node(2).rows
    rows.write([hard_state_op(METADATA, changed(load_hard_states(rows)[METADATA], commit=0))])
    world.node(3).wipe()
    world.node(2).start(), world.node(3).start()
    world.until(lambda: world.node(3).node.identity.standing is Standing.REPLACING)


def test_mutation_an_emptied_node_that_votes_loses_the_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    monkeypatch.setattr(NodeIdentity, "standing", Standing.MEMBER)
    monkeypatch.setattr(NodeIdentity, "_refusal_of", lambda self, hello: None)
    assert replies(lose_two(world)) == [[None] * len(KEYS)]


def test_an_empty_majority_founds_nothing_beside_a_member_with_data() -> None:
    world = World()
    write_keys(world, 1)
    world.node(1).pause()
    for number in (2, 3):
        world.node(number).crash()
        world.node(number).wipe()
    for number in (2, 3):
        world.node(number).start()
    world.run(5000)
    world.node(1).resume()
    world.run(3000)
    assert [each.node.identity.standing for each in world.up()[1:]] == [Standing.REPLACING] * 2


def test_nor_while_that_member_takes_their_predecessors_for_alive(monkeypatch: pytest.MonkeyPatch) -> None:
    """As when machines lose power, and others have their addresses at once."""
    world = World()
    with monkeypatch.context() as patched:
        patched.setattr(PeerSocket, "reset", lambda self: None)
        world.node(2).crash(), world.node(3).crash()
    for number in (2, 3):
        world.node(number).wipe()
        world.node(number).start()
    world.node(1).hang_up(2), world.node(1).hang_up(3)
    world.run(8000)
    assert [each.node.identity.standing for each in world.up()[1:]] == [Standing.REPLACING] * 2


def test_a_cluster_that_an_empty_majority_founds_on_request_never_mixes_with_the_old_one() -> None:
    world = World(founds_with_majority=True)
    write_keys(world, 1)
    for process in world.up():
        process.crash()
    for number in (2, 3):
        world.node(number).wipe()
        world.node(number).start()
    world.until(lambda: all(each.node.identity.is_admitted for each in world.up()))
    old = world.node(1)
    old.start()
    last_index = old.group().core.status().last_index
    assert world.ask(2, "SET new 1") == "OK"
    world.run(5000)
    assert old.node.identity.cluster_id != world.node(2).node.identity.cluster_id
    assert old.group().core.status().last_index == last_index


def test_a_first_member_that_starts_late_keeps_its_place() -> None:
    world = World.__new__(World)
    Network.__init__(world, 1, 3, shards=2, founds_with_majority=True)
    world.node(1).start(), world.node(2).start()
    world.until(world.is_led)
    write_keys(world, 1)
    world.node(3).start()
    assert world.ask(3, ["MGET", *KEYS]) == KEYS
    world.node(1).crash()
    world.run(3000)
    assert world.ask(3, "SET k v") == "OK"
    assert not any("lost its data" in line for line in world.node(2).lines + world.node(1).lines)


def test_the_old_disk_is_refused_after_its_replacement() -> None:
    world = World()
    process = world.node(3)
    process.crash()
    old = Process(world, process.settings)
    shutil.copytree(process.folder, old.folder, dirs_exist_ok=True)
    old.rows = process.rows
    process.wipe()
    process.start()
    world.until(lambda: votes_everywhere(world, process), 40_000)
    process.crash()
    world.processes[process.id] = old
    old.start()
    world.run(12_000)
    assert sum("refused a peer: node 3 at 127.0.1.3:7100 has another data" in line for line in world.node(1).lines) == 1
    assert not world.node(1).node.transport.callers.has(3)


def test_an_emptied_witness_says_what_to_do() -> None:
    world = World(witnesses=(3,))
    empty(world.node(3))
    world.run(5000)
    assert "remove it, and add another node" in world.node(3).node.identity.problem()
    assert world.node(3).group().core.status().term == 0
    assert world.ask(1, "SET k v") == "OK"


def test_a_new_node_at_a_dead_members_address_is_not_taken_over() -> None:
    """Its own file names other peers, which are not running."""
    world = World()
    dead = world.node(3)
    dead.crash()
    addresses = {1: ("127.0.1.11", 7100), 2: ("127.0.1.12", 7100), 3: dead.settings.listen}
    stranger = world.processes[dead.id] = Process(world, replace(dead.settings, addresses=addresses))
    stranger.start()
    world.run(5000)
    inbox = world.node(1).node.inbox
    inbox.peer_connected = connected = Mock(wraps=inbox.peer_connected)
    world.run(10_000)
    assert not connected.called, "the members take the stranger for a peer"
    assert sum("refuses" in line for line in world.node(1).lines) == 1
    assert (stranger.node.identity.standing, stranger.node.identity.cluster_id) == (Standing.EMPTY, "")
    assert sum("refused a peer" in line for line in stranger.lines) == 2
    assert world.leader().group().core.status().configuration.voters == (1, 2, 3)


@pytest.mark.parametrize("first_members", [(1, 2, 3), ()], ids=["founder", "waits to be added"])
def test_a_joining_node_does_not_give_its_clusters_id_to_a_new_node_at_a_dead_members_address(first_members) -> None:
    """The joining node calls before it has an id or any record, so its call is taken and it is called back."""
    world = World()
    dead = world.node(3)
    dead.crash()
    addresses = {1: ("127.0.1.11", 7100), 2: ("127.0.1.12", 7100), 3: dead.settings.listen}
    settings = replace(dead.settings, addresses=addresses, members=first_members)
    stranger = world.strangers[dead.id] = Process(world, settings)
    stranger.start()
    world.run(3000)
    members = [world.node(1), world.node(2)]
    for member in members:
        member.crash()
    joining = world.add_node()
    world.until(lambda: [hello.node for hello in stranger.node.identity.callers()] == [joining.id])
    for member in members:
        member.start()
    world.until(lambda: joining.node.identity.cluster_id)
    world.run(5000)
    assert (stranger.node.identity.standing, stranger.node.identity.cluster_id) == (Standing.EMPTY, "")


def test_an_emptied_node_that_has_met_a_stranger_first_rejoins_its_own_cluster() -> None:
    world = World()
    write_keys(world, 1)
    for process in world.up():
        process.crash()
    member, emptied = world.node(1), world.node(3)
    stranger = world.strangers[member.id] = Process(world, member.settings)
    copy_into_another_cluster(member, stranger)
    stranger.start()
    emptied.wipe()
    emptied.start()
    world.until(lambda: emptied.node.identity.cluster_id == "another")
    world.run(1000)
    world.strangers.pop(member.id).crash()
    member.start(), world.node(2).start()
    world.until(lambda: votes_everywhere(world, emptied), 40_000)
    assert emptied.node.identity.cluster_id == member.node.identity.cluster_id
    assert world.ask(3, ["MGET", *KEYS]) == KEYS
