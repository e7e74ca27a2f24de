"""`makoctl recover`, against simulated nodes."""

from argparse import Namespace
from typing import Any
from unittest.mock import MagicMock

import pytest

from makoredis.admin.ctl import recovery as command
from makoredis.admin.ctl.makoctl import NotYet
from makoredis.base.errors import Fatal
from makoredis.base.record import changed
from makoredis.client.wire import Failed
from makoredis.cluster.changes import recovery_plan as plan
from makoredis.cluster.topology.members import placement_of
from makoredis.consensus.core import ElectionRule
from makoredis.data.slots import slot_of
from tests.sim.cluster.recovering import continue_alone, recover, recovery
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World


def five(**settings: Any) -> World:
    world = World(size=5, shards=6, replication_factor=3, **settings)
    world.run(1500)
    return world


def replicas(world: World) -> dict[int, list[int]]:
    return placement_of(world.up()[0].node.shards.cluster()).replicas


def key_of(world: World, shard: int) -> str:
    slots = world.up()[0].node.shards.slots
    return next(key for key in map("k{}".format, range(1000)) if slots.shard_of(key.encode()) == shard)


def lose(world: World, lost: list[int]) -> None:
    for node in lost:
        world.kill(world.node(node))
    world.run(2000)


def is_whole(world: World) -> bool:
    groups = [group.core.state.configuration for each in world.up() for group in each.node.shards.groups.values()]
    return all(each.voters == world.members and not each.is_joint and not each.learners for each in groups)


@pytest.mark.sample(2)
@pytest.mark.parametrize("rule", ElectionRule)
@pytest.mark.parametrize("loses_metadata", [False, True])
def test_five_nodes_continue_without_two(rule: ElectionRule, loses_metadata: bool) -> None:
    world = five(election_rule=rule)
    keys = [key_of(world, shard) for shard in range(1, 7)]
    assert world.ask(1, "MSET " + " ".join(f"{key} old" for key in keys)) == "OK"
    world.run(500)
    placed = replicas(world)
    pairs = ([one, other] for nodes in placed.values() for one in nodes for other in nodes if one < other)
    lost = next(pair for pair in pairs if ({*pair} <= {*placed[0]}) == loses_metadata)
    lose(world, lost)
    if loses_metadata:  # a restarted node knows less, and has no leader to ask
        world.up()[0].crash()
        world.node(world.members[0]).start()
        world.run(1000)

    planned = recovery(world, lost).plan()
    assert {order.shard: order.node for order in planned} == {
        shard: min({*nodes} - {*lost}) for shard, nodes in placed.items() if {*lost} <= {*nodes}
    }
    assert not world.up()[0].node.identity.lost(), "a plan changes nothing"
    assert recover(world, lost)["partial_transactions"] == []
    first = world.members[0]
    assert world.ask(first, ["MGET", *keys]) == ["old"] * 6
    assert world.ask(first, "MSET " + " ".join(f"{key} new" for key in keys)) == "OK"
    world.until(lambda: is_whole(world), 60_000)
    assert recover(world, lost)["shards"] == [], "it can be repeated"
    for process in world.up():
        process.crash()
    for node in world.members[1:]:
        world.node(node).start()
    world.run(3000)
    assert world.ask(world.members[1], ["MGET", *keys]) == ["new"] * 6


def lagging_survivor(world: World) -> tuple[list[int], list[str]]:
    """Writes two shards at once while the future survivor of the first is down. Returns the lost nodes and the keys."""
    placed = replicas(world)
    lost, survivor = placed[1][1:], placed[1][0]
    other = next(shard for shard, nodes in placed.items() if shard and len({*nodes} - {*lost}) > 1)
    keys = [key_of(world, 1), key_of(world, other)]
    assert world.ask(lost[0], f"MSET {keys[0]} old {keys[1]} old") == "OK"
    world.run(500)
    world.node(survivor).crash()
    world.run(2000)
    assert world.ask(lost[0], f"MSET {keys[0]} new {keys[1]} new") == "OK"
    world.run(500)
    lose(world, lost)
    world.node(survivor).start()
    world.run(2000)
    return lost, keys


def read_after_restarts(world: World, keys: list[str]) -> list[str]:
    for process in world.up():
        process.crash()
    for process in world.processes.values():
        process.start()
    world.run(3000)
    return world.ask(world.members[0], ["MGET", *keys])


def test_the_list_is_shown_even_if_the_wait_times_out(monkeypatch, capsys) -> None:
    world = five()
    lost, keys = lagging_survivor(world)
    monkeypatch.setattr(command, "Recovery", lambda *_: recovery(world, lost))
    client = MagicMock(**{"wait_for.side_effect": NotYet("still in progress")})
    with pytest.raises(NotYet):
        command.run(client, Namespace(lost=lost, yes=True, accept_partial_migration=False, no_wait=False, json=False))
    assert f"lost on shard 1; keys: {keys[1]}" in capsys.readouterr().err


@pytest.mark.parametrize("loses_source", [False, True])
def test_a_partial_slot_migration_is_refused(monkeypatch, loses_source: bool) -> None:
    world = five()
    placed = replicas(world)
    lost, survivor = placed[1][1:], placed[1][0]
    other = next(shard for shard, nodes in placed.items() if shard and len({*nodes} - {*lost}) > 1)
    source, target = (1, other) if loses_source else (other, 1)
    slot = slot_of(key_of(world, source).encode())
    world.node(survivor).crash()
    world.run(2000)
    assert world.ask(lost[0], f"MAKO MOVE SLOTS {slot} {slot} TO {target}") == "OK"
    world.run(1000)
    lose(world, lost)
    world.node(survivor).start()
    world.run(2000)
    monkeypatch.setattr(command, "Recovery", lambda *_: recovery(world, lost))
    options = Namespace(lost=lost, yes=True, accept_partial_migration=False, no_wait=True, json=False)
    with pytest.raises(Failed, match="--accept-partial-migration"):
        command.run(MagicMock(), options)
    assert not any(each.node.identity.lost() for each in world.up())
    options.accept_partial_migration = True
    report = command.run(MagicMock(), options)
    assert report["is_carried_out"] and "a slot migration is partial" in report["text"]


@pytest.mark.parametrize("way", ["alone", "recover"])
@pytest.mark.parametrize("lagging", [0, 1, 2], ids=["neither", "source", "target"])
def test_slot_tables_that_disagree_are_refused(monkeypatch, way: str, lagging: int) -> None:
    world = SpreadWorld()
    key, survivor = key_of(world, 1), world.node(1)
    assert world.ask(2, f"SET {key} old") == "OK"
    for shard in (1, 2):
        world.transfer(world.node(2), shard)
    world.run(1000)
    if lagging:
        survivor.group(lagging).step = lambda sender, message: None
    assert world.ask(2, f"MAKO MOVE SLOTS {slot_of(key.encode())} {slot_of(key.encode())} TO 2") == "OK"
    world.run(1000)
    assert world.ask(2, "MSET a 1 b 1 c 1") == "OK"  # it proves that the step was committed
    assert world.ask(2, f"SET {key} old") == "OK"
    world.run(1000)
    survivor.crash()
    lose(world, [2, 3])
    if way == "recover":
        survivor.start()
        world.run(500)
        monkeypatch.setattr("makoredis.cluster.changes.recovery._records", lambda *_: [])  # as if compacted
        monkeypatch.setattr(command, "unlisted_until", lambda *_: 1)
        tool = recovery(world, [2, 3])
        tool.audit()
        assert tool.report("")["has_partial_migration"] == bool(lagging)
    elif lagging:
        with pytest.raises(Fatal, match="part of a slot migration"):
            continue_alone(survivor)
    else:
        continue_alone(survivor)
        survivor.start()
        world.until(world.is_led)
        assert world.ask(1, f"GET {key}") == "old"


def test_a_transaction_that_is_lost_on_one_shard_is_listed() -> None:
    world = five()
    lost, keys = lagging_survivor(world)
    report = recover(world, lost)
    assert [(each["missing"], each["keys"]) for each in report["partial_transactions"]] == [([1], keys[1:])]
    assert f"lost on shard 1; keys: {keys[1]}" in report["text"]
    assert world.ask(world.members[0], ["MGET", *keys]) == ["old", "new"]
    assert read_after_restarts(world, keys) == ["old", "new"]


def test_so_is_one_that_the_other_shard_runs_after_the_plan(monkeypatch) -> None:
    world = five()
    placed = replicas(world)
    lost, survivor = [world.leader(1).id], next(node for node in placed[1] if node != world.leader(1).id)
    lost += [node for node in placed[1] if node not in (survivor, *lost)]
    other = next(s for s in range(2, 7) if len({*placed[s]} - {*lost}) > 1 and world.leader(s).id not in lost)
    keys = [key_of(world, 1), key_of(world, other)]
    ordering = world.leader(other).group(other).participant.two_phase.ordering
    monkeypatch.setattr(ordering, "is_covered", lambda *_: False)
    world.node(survivor).group(1).is_silent = True
    world.send(survivor, f"MSET {keys[0]} new {keys[1]} new")
    world.run(50)
    for node in lost:
        world.kill(world.node(node))
    world.run(50)
    world.node(survivor).group(1).is_silent = False
    world.clock.after(150 * MS, monkeypatch.undo)
    assert [each["keys"] for each in recover(world, lost)["partial_transactions"]] == [keys[1:]]
    assert world.ask(survivor, ["MGET", *keys]) == [None, "new"]


def test_a_transaction_that_is_rolled_back_on_a_shard_with_a_majority_is_listed() -> None:
    world = five()
    placed = replicas(world)
    leader = world.leader(1)
    survivor = world.node(next(node for node in placed[1] if node != leader.id))
    lost = [node for node in placed[1] if node != survivor.id]
    other = next(shard for shard, nodes in placed.items() if shard and len({*nodes} - {*lost}) > 1)
    keys = [key_of(world, 1), key_of(world, other)]
    for node in {*placed[1]} - {leader.id}:
        world.node(node).group(1).is_silent = True
    world.send(survivor.id, f"MSET {keys[0]} new {keys[1]} new")
    world.run(50)
    lose(world, lost)
    survivor.crash()
    survivor.start()
    world.run(2000)
    report = recover(world, lost)
    assert (report["partial_transactions"], report["rolled_back_keys"]) == ([], keys[1:])
    assert f"the last writes of {keys[1]}" in report["text"]
    assert world.ask(survivor.id, ["MGET", *keys]) == [None, None]


def test_mutation_closing_at_the_end_of_the_log_undoes_a_final_write(monkeypatch: pytest.MonkeyPatch) -> None:
    def order(*arguments: Any) -> plan.Order:
        made = real(*arguments)
        return changed(made, final_ts=made.replica.closed_ts, facts=[], watermarks=[])

    real, world = plan.order_for, five()
    monkeypatch.setattr(plan, "order_for", order)
    lost, keys = lagging_survivor(world)
    with pytest.raises((AssertionError, Fatal)):
        recover(world, lost)
        assert read_after_restarts(world, keys) == ["old", "new"]


def test_a_lost_node_that_returns_is_refused_and_stops() -> None:
    world = World()
    lose(world, [2, 3])
    recover(world, [2, 3])
    assert world.ask(1, "SET k v") == "OK"
    returning = world.processes[2] = world.dead.pop(2)
    returning.start()
    with pytest.raises(Fatal, match="declared this node lost"):
        world.run(3000)
    returning.crash()
    assert sum("node 2 at 127.0.1.2:7100 was declared lost" in line for line in world.node(1).lines) == 1
    assert world.ask(1, "GET k") == "v"


def test_two_emptied_nodes_of_three_rejoin_after_a_recovery() -> None:
    world = World(shards=2)
    assert world.ask(1, "SET k v") == "OK"
    world.run(500)
    for node in (2, 3):
        world.node(node).crash()
    for node in (2, 3):
        world.node(node).wipe()
        world.node(node).start()
    world.run(3000)
    recover(world, [2, 3])
    world.until(lambda: is_whole(world) and all(each.node.identity.is_admitted for each in world.up()), 60_000)
    world.node(1).crash()
    world.run(3000)
    assert world.ask(2, "GET k") == "v"


def test_what_is_refused_changes_nothing() -> None:
    world = five()
    placed = replicas(world)
    first, second, third = placed[1]
    lose(world, [first, second])
    alive = next(node for node in world.members[1:] if node != third)
    for lost, reason in [
        ([first], f"node {second}: no server at .*; start it, or name it in --lost"),
        ([first, second, 9], "node 9 is not a member"),
        ([first, second, alive], f"node {alive} is running"),
        ([first, second, world.members[0]], "is the one that was asked"),
    ]:
        with pytest.raises(Failed, match=reason):
            recovery(world, lost).carry_out()
    lose(world, [third])
    with pytest.raises(Failed, match=r"no survivor has a copy of .*shard 1"):
        recovery(world, [first, second, third]).carry_out()
    assert not any(each.node.identity.lost() for each in world.up())
    for words in ("FORCE {}", "FENCE [1]", 'FENCE {"0":1}', "AUDIT", "STATE 1"):
        assert "ERR" in str(world.ask(world.members[0], f"MAKO RECOVER {words}"))
