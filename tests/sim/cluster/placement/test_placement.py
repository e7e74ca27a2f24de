"""Each shard on some of the nodes: replicas that move, come back and go, and the rules of docs/adr/0100."""

from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest

from makoredis.base.record import changed
from makoredis.cluster.hosting import local_replicas
from makoredis.cluster.hosting.driver import Hosting
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.net.messages import Consensus
from makoredis.cluster.topology.members import notes_of
from makoredis.consensus.state import RaftState
from makoredis.placement.model import Labels
from makoredis.storage.layout import key_shard
from resp.replies import OK
from tests.sim.cluster.moving import MovingWorld
from tests.sim.cluster.resizing import ACCOUNTS, COUNTERS, Violation, check
from tests.sim.cluster.world import World, in_turn

KEYS = [f"key:{number}" for number in range(40)]


def key_of(world: Any, shard: int) -> bytes:
    return next(key for key in ACCOUNTS if world.up()[0].node.shards.slots.shard_of(key) == shard)


def test_any_node_serves_every_shard_and_a_zone_can_be_lost() -> None:
    world = World(size=6, shards=12, replication_factor=3, labels=in_turn(6, zone="abc"))
    assert [len(each.node.shards.replicas) for each in world.up()] == [6] * 6
    voters = world.node(1).group(0).core.status().configuration.voters
    assert sorted(node % 3 for node in voters) == [0, 1, 2]
    for node in range(1, 7):
        shards = world.node(node).node.shards
        assert shards.holders(1) == [each.id for each in world.holders(1)]
        assert shards.holds(1) == (node in shards.holders(1))
        assert world.ask(node, *[f"SET {key} {node}" for key in KEYS]) == "OK"
        assert world.ask(node % 6 + 1, ["MGET", *KEYS]) == [str(node)] * 40
        assert world.ask(node, "MULTI", *[f"INCR {key}" for key in KEYS], "EXEC") == [node + 1] * 40
        assert world.ask(node, "DBSIZE") == 40
    lost = world.leader(0).id
    for node in (lost, (lost + 2) % 6 + 1):
        world.kill(world.node(node))
    for count, process in enumerate(world.up()):
        assert world.ask(process.id, "MULTI", *[f"INCR {key}" for key in KEYS], "EXEC") == [8 + count] * 40


def test_with_no_more_nodes_than_the_factor_all_have_every_shard_and_a_witness_votes() -> None:
    world = World(shards=2, replication_factor=3, witnesses=(3,))
    for shard in (0, 1, 2):
        members = world.node(3).group(shard).core.status().configuration
        assert (members.voters, members.witnesses) == ((1, 2, 3), (3,))
    assert world.node(3).node.shards.holders(1) == [1, 2] and not world.node(3).node.shards.holds(1)
    world.kill(world.node(1))
    assert world.ask(2, "MSET a 1 b 2 c 3") == "OK"


def test_a_move_concerns_no_other_shard() -> None:
    world = MovingWorld(quiesce_seconds=1)
    world.wait(lambda: all(each.node.is_quiesced() for each in world.up()))
    others = [each.group(2).core for each in world.holders(2)]
    before = [(core.quiesced(), core.state.active_at) for core in others]
    old, new = world.follower(1), world.stranger(1)
    world.move(1, [new.id, *{*world.voters(1)} - {old.id}])
    world.wait(lambda: new.node.shards.holds(1) and not old.node.shards.holds(1))
    assert [(core.quiesced(), core.state.active_at) for core in others] == before
    notes = notes_of(new.group(1).core.status().configuration)
    assert notes.shard_set is None and notes.placement is None
    assert world.ask(old, [b"GET", key_of(world, 1)]) == b"100"


def test_a_shard_moves_to_other_nodes_altogether_and_no_client_notices() -> None:
    world = MovingWorld(size=6)
    world.add_clients()
    for shard in (1, 0):
        world.move(shard, [*{*world.members} - {*world.voters(shard)}])
    world.finish()
    assert world.counts["deleted"] == 3 and world.counts["writes"] > 5
    former = world.stranger(1)
    former.crash()
    former.start()
    world.go_on(1000)
    assert not any("placed here" in line for line in former.lines), "it has acted on the placement of its checkpoint"


def test_a_replica_stays_until_its_replacement_has_caught_up() -> None:
    world = MovingWorld()
    first, old, new = world.voters(1), world.follower(1), world.stranger(1)
    new.crash()
    world.change(replicas={1: sorted([new.id, *{*first} - {old.id}])})
    world.go_on(3000)
    members = old.group(1).core.status().configuration
    assert (list(members.voters), members.learners) == (first, (new.id,))
    world.move(1, first)


def test_the_placement_says_who_leads_unless_an_operator_does() -> None:
    world = MovingWorld()
    placed, pinned = (each for each in world.holders(1) if each is not world.leader(1))
    world.change(leaders={1: placed.id})
    world.wait(placed.group(1).is_settled)
    assert world.ask(placed, [b"MAKO", b"TRANSFER", b"%d" % pinned.id, b"SHARD", b"1"]) == OK
    world.wait(lambda: pinned.group(1).is_settled())
    world.go_on(3000)
    assert world.leader(1) is pinned


def test_a_node_that_returns_after_it_was_replaced_discards_its_replica() -> None:
    world = MovingWorld()
    old, new = world.leader(1), world.stranger(1)
    old.crash()
    world.move(1, [new.id, *{*world.voters(1)} - {old.id}])
    assert world.ask(new, [b"SET", key_of(world, 1), b"7"]) == OK
    old.start()
    assert old.has_group(1)
    world.wait(world.is_placed)
    assert world.ask(old, [b"READONLY"], [b"GET", key_of(world, 1)]) == b"7"


@pytest.mark.parametrize("crashes", [pytest.param(False, marks=pytest.mark.long), True])
def test_a_replica_comes_back_while_its_old_rows_are_swept(crashes: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_replicas, "DELETE_ROWS", 1)
    world = MovingWorld()
    first, old, new = world.voters(1), world.follower(1), world.stranger(1)
    monkeypatch.setattr(old.node.resizer.hosting._replicas._job, "wake", lambda: None)  # one row per tick
    assert world.ask(old, [b"MAKO", b"SNAPSHOT"]) == OK
    world.change(replicas={1: sorted([new.id, *{*first} - {old.id}])})
    world.wait(lambda: not old.has_group(1))
    assert world.ask(old, [b"DEL", *ACCOUNTS]) == len(ACCOUNTS)
    world.change(replicas={1: first})
    assert any(key[:1] == b"s" and key_shard(key) == 1 for key in old.rows.by_key)
    if crashes:
        old.crash()
        old.start()
    world.wait(world.is_placed)
    old.crash()
    old.start()
    snapshot = old.node.shards.snapshot
    world.wait(lambda: snapshot.is_whole and old.node.shards.holds(1) and not snapshot.waiting_count())
    database = snapshot.local[1].space.databases[0]
    assert not any(database.get(key) for key in ACCOUNTS) and any(database.get(key) for key in COUNTERS)


@pytest.mark.parametrize("work", ["snapshot", "checkpoint"])
def test_a_replica_is_destroyed_while_the_disk_writes_its_last_batch(work: str) -> None:
    world = MovingWorld(log_bytes_keep=1)
    first, old, new = world.voters(1), world.follower(1), world.stranger(1)
    for holder in world.holders(1):
        assert world.ask(holder, [b"MAKO", b"SNAPSHOT"]) == OK
    new.disk_us, keepers = (30_000, 30_000), new.node.keepers.of
    world.change(replicas={1: sorted([new.id, *{*first} - {old.id}])})
    if work == "snapshot":
        world.wait(lambda: 1 in keepers and keepers[1].receiver.is_installing and not keepers[1].receiver._spool.size)
    else:
        world.wait(world.is_placed)
        new.deliver(keepers[1].checkpointer.request)
        world.wait(lambda: keepers[1].checkpointer.is_running and keepers[1].checkpointer._capture is None)
    new.deliver(lambda: new.node.resizer.hosting._replicas.destroy(1))
    world.go_on(1000)
    world.move(1, first)
    assert world.ask(new, [b"INCR", key_of(world, 1)]) == 101


def meet_a_stale_voter_with_an_empty_log(world: MovingWorld) -> None:
    """`stale` and `back` are a majority of the shard's first configuration, which is all that `stale` knows."""
    leader = world.leader(1)
    stale, back = (each for each in world.holders(1) if each is not leader)
    others = [node for node in world.members if node not in world.voters(1)]
    world.move(0, [leader.id, *others])
    stale.crash()
    world.move(1, [leader.id, *others])
    inbox = back.node.inbox
    inbox.receivers[Consensus] = lambda sender, message: message.shard == 1 or inbox._step(sender, message)
    world.change(replicas={1: sorted([leader.id, others[0], back.id])})
    world.wait(lambda: back.has_group(1))
    world.go_on(100)
    world.cut(*[way for a in (stale, back) for b in (leader.id, *others) for way in ((a.id, b), (b, a.id))])
    back.crash()
    for each in (stale, back):
        each.start()
    world.go_on(4000)
    check(not stale.group(1).elections_won, "the shard has two leaders")


def move_the_majority_while_the_targets_are_down(world: MovingWorld) -> None:
    targets = [each for each in world.up() if not each.has_group(1)]
    leader = world.leader(1)
    world.move(0, world.voters(1))
    for each in targets:
        each.crash()
    world.change(replicas={1: sorted([leader.id, *(each.id for each in targets)])})
    world.go_on(2000)
    check(world.ask(leader, [b"INCR", key_of(world, 1)], milliseconds=2000) == 101, "the shard has lost its majority")


MUTATIONS = {
    "vote-with-amnesia": (meet_a_stale_voter_with_an_empty_log, RaftState, "may_vote", True),
    "destroy-unreleased": (
        move_the_majority_while_the_targets_are_down,
        Hosting,
        "_ask",
        lambda self, shard: self._destroy(shard, None),
    ),
}


@pytest.mark.parametrize("name", MUTATIONS)
def test_a_rule_holds_and_shows_when_it_is_broken(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario, owner, attribute, broken = MUTATIONS[name]
    scenario(MovingWorld())
    monkeypatch.setattr(owner, attribute, broken)
    with pytest.raises(Violation):
        scenario(MovingWorld())


def test_a_node_without_a_replica_wakes_a_quiesced_shard_whose_leader_is_gone() -> None:
    world = MovingWorld(quiesce_seconds=1)
    world.wait(lambda: all(each.node.is_quiesced() for each in world.up()))
    world.go_on(3000)
    stranger = world.stranger(1)
    assert not stranger.node.shards.leaders.silent()
    world.leader(1).pause()
    assert world.ask(stranger, [b"INCR", key_of(world, 1)], milliseconds=1800) == 101


def test_shards_are_added_and_removed_and_every_node_learns_where_the_slots_are() -> None:
    world = MovingWorld()
    down = world.node(next(node for node in world.members if node not in world.voters(0)))
    down.crash()
    world.go_on(1000)
    asked = world.leader(0)
    assert world.ask(asked, [b"MAKO", b"ADDSHARD", b"3"]) == OK
    assert len(world.voters(3)) == 3 and down.id not in world.voters(3)
    world.wait(lambda: world.known(asked).last == 3 and world.is_placed())
    assert world.ask(asked, [b"MAKO", b"REMOVESHARD", b"1"]) == OK
    world.wait(lambda: world.known(asked).is_removed(1))
    down.start()
    world.wait(world.is_placed)
    assert sorted(world.placement().replicas) == [0, 2, 3]
    world.wait(lambda: len({tuple(each.node.shards.slots.table.runs()) for each in world.up()}) == 1)
    world.finish()


def test_a_replacement_hands_a_nodes_replicas_to_the_new_one() -> None:
    world = MovingWorld(size=4)
    old = world.follower(1)
    held, new = sorted(old.node.shards.replicas), world.add_node()
    address = world.add_command(new.id).split()[-1].encode()
    assert world.ask(world.leader(0), [b"MAKO", b"REPLACE", b"%d" % old.id, b"%d=%s" % (new.id, address)]) == OK
    world.wait(lambda: old.id not in world.cluster().members())
    world.kill(old)
    world.finish()
    assert sorted(new.node.shards.replicas) == held and len(world.cluster().voters) == 3


def test_without_the_factor_every_node_gets_every_shard_again() -> None:
    world = MovingWorld(size=4)
    for process in world.up():
        process.crash()
        process.settings = replace(process.settings, replication_factor=0)
        process.start()
    world.wait(lambda: not world.placement().replication_factor and world.is_placed())
    assert [world.node(4).group(shard).core.status().configuration.voters for shard in (0, 1, 2)] == [(1, 2, 3, 4)] * 3


def test_a_long_value_goes_ahead_to_the_shards_own_voters() -> None:
    world = MovingWorld()
    world.move(1, [*{*world.members} - {*world.voters(0)}, world.voters(0)[0]])
    world.go_on(2000)
    leader, key = world.leader(1), key_of(world, 1)
    transport = leader.node.transport
    transport.send_ahead = sent = Mock(wraps=transport.send_ahead)
    assert world.ask(leader, [b"SET", key, bytes(2 * AHEAD_BYTES)]) == OK
    assert sorted([leader.id, *(call.args[0] for call in sent.call_args_list)]) == world.voters(1)


@pytest.mark.parametrize("factor", [0, 3])
def test_an_observer_serves_snapshots_slows_nobody_and_never_leads(factor: int) -> None:
    labels = in_turn(4, is_observer=[False, False, False, True])
    world = World(size=4, shards=2, replication_factor=factor, labels=labels)
    observer = world.node(4)
    for shard in (0, 1, 2):
        members = observer.group(shard).core.status().configuration
        assert (members.voters, members.learners) == ((1, 2, 3), (4,))
    world.slow.update({(node, 4): 300_000 for node in (1, 2, 3)})
    next(each for each in world.up() if not (each.group(1).is_leader or each.group(2).is_leader)).crash()
    world.run(1000)
    client = world.send(world.leader(1).id, ["MSET", *(word for key in KEYS for word in (key, "1"))])
    world.run(2000)
    assert client.replies == b"+OK\r\n" and client.waited_ms() < 100
    world.heal()
    assert world.ask(4, "READONLY", ["MGET", *KEYS]) == ["1"] * 40
    world.run(1000)
    for process in world.up()[:-1]:
        process.crash()
    assert world.ask(4, "READONLY", ["MGET", *KEYS]) == ["1"] * 40
    world.run(3000)
    assert not any(observer.group(shard).elections_won for shard in (0, 1, 2))


def test_an_added_observer_votes_once_it_is_promoted() -> None:
    world = MovingWorld(size=3, replication_factor=0)
    new = world.add_node(Labels(is_observer=True))
    assert world.ask(world.leader(0), world.add_command(new.id).encode().split()) == OK
    world.wait(lambda: world.is_placed() and not notes_of(world.cluster()).goal)
    assert [new.group(shard).core.status().configuration.learners for shard in (0, 1, 2)] == [(4,)] * 3
    world.change(labels={4: changed(world.placement().labels[4], is_observer=False)})
    world.wait(world.is_placed)
    assert [new.group(shard).core.status().configuration.voters for shard in (0, 1, 2)] == [(1, 2, 3, 4)] * 3


@pytest.mark.long
@pytest.mark.parametrize("victim", ["old", "new", "leader"])
def test_a_move_and_its_way_back_survive_a_crash_behind_every_write(victim: str) -> None:
    world = MovingWorld()
    first = world.voters(1)
    nodes = {"old": world.follower(1), "new": world.stranger(1), "leader": world.leader(1)}
    process, crashes = nodes[victim], 0
    for voters in (sorted([nodes["new"].id, *{*first} - {nodes["old"].id}]), first):
        world.change(replicas={1: voters})
        for _ in range(12):
            before = _rows_of(process, 1)
            end_us = world.clock.now + 1_500_000
            world.until(lambda before=before, end_us=end_us: _rows_of(process, 1) != before or world.clock.now > end_us)
            crashes += _rows_of(process, 1) != before
            process.crash()
            process.start()
        world.wait(world.is_placed)
    world.finish()
    assert crashes >= 4


def _rows_of(process: Any, shard: int) -> dict[bytes, bytes]:
    return {key: value for key, value in process.rows.by_key.items() if key_shard(key) == shard}
