"""A wrong or damaged value costs its key, ends no node, and reaches no second replica."""

from unittest.mock import Mock

import hiredis
import pytest

from makoredis.base.record import changed, wire_encode
from makoredis.cluster.checkpoints import snapshots
from makoredis.cluster.verify import driver, repair, standing
from makoredis.cluster.verify.comparison import DIFFERENCES_MAX
from makoredis.data.values import List
from makoredis.server.settings.model import decode_settings
from tests.sim.cluster import planting, verifying
from tests.sim.cluster.damage.test_repairs import step
from tests.sim.cluster.planting import database, is_healthy, kept_bytes, problems, undecodable
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World
from tests.sim.marks import reaches

LIBRARY = "#!lua name=lib\nredis.register_function('answer', function() return {} end)"
SHORT_LOG = {"log_bytes_per_checkpoint": 3000, "log_bytes_keep": 1000}


def filled(**settings):
    world = World(**settings)
    world.ask(1, ["MSET", *(word for number in range(400) for word in (f"key:{number}", str(number)))])
    world.ask(1, "RPUSH list a b c")
    world.run(100)
    return world


def error(reply):
    return str(reply) if isinstance(reply, hiredis.ReplyError) else ""


def heal(world, milliseconds=4000):
    world.until(lambda: not is_healthy(world), milliseconds)
    world.until(lambda: is_healthy(world), milliseconds)
    assert not any(each.node.repairs.damage for each in world.up())
    verifying.check(world)


def trust(world, node, shard=1):
    assert not error(world.ask(1, f"MAKO VERIFY {shard} choice STORED TRUST {node}"))


# -- effects that cannot be applied


@reaches("replica: an effect that cannot be applied marks its key")
def test_a_follower_that_lacks_a_list_marks_it_and_is_repaired():
    world = filled()
    victim = world.follower()
    database(victim).remove(b"list")
    assert world.ask(1, "LPOP list") == "a"
    world.until(lambda: b"list" in database(victim).marked)
    assert world.ask(victim.id, "READONLY", "LRANGE list 0 -1") == ["b", "c"]
    heal(world, 2000)
    assert list(database(victim).get(b"list")) == [b"b", b"c"]


@pytest.mark.parametrize("is_leader_trusted", [False, True])
def test_a_list_that_only_the_leader_has_ends_no_replica_and_stays_there(is_leader_trusted):
    world = filled()
    leader, follower = world.leader(), world.follower()
    database(leader).put(b"extra", List([b"first", b"second"]))
    assert world.ask(1, "LPOP extra", "SET other 1") == "OK"
    world.run(1000)
    follower.crash(), follower.start()
    world.run(2000)
    assert all("key 'extra' in db 0; run `makoctl verify --stored`" in problems(each) for each in world.up())
    assert [each for each in world.up() if b"extra" not in database(each).marked] == [leader]
    assert all(database(each).get(b"other") == b"1" for each in world.up())
    trust(world, leader.id if is_leader_trusted else follower.id)
    heal(world)
    assert world.ask(1, "LRANGE extra 0 -1") == ["second"] * is_leader_trusted
    assert (b"second" in kept_bytes(leader)) != is_leader_trusted


def test_a_new_leader_marks_a_key_of_the_entries_that_it_takes_over():
    world = filled(shards=2)
    key = next(f"list{n}" for n in range(99) if world.node(1).node.shards.slots.shard_of(b"list%d" % n) == 1)
    world.ask(1, f"RPUSH {key} a b c")
    world.run(1500)
    victim = world.follower()
    victim.node.shards.snapshot.hold = lambda ts: 0
    database(victim).remove(key.encode())
    world.ask(1, f"LPOP {key}", f"RPUSH {key} d")
    world.transfer(victim)
    world.until(lambda: key.encode() in database(victim).marked, 1000)
    victim.node.shards.snapshot.hold = None
    heal(world)
    assert world.ask(1, f"LRANGE {key} 0 -1") == ["b", "c", "d"]


def test_a_check_of_a_checkpoint_that_lacks_a_list_repairs_the_only_copy(monkeypatch):
    world = filled(size=1)
    node = world.node(1)
    value, _ = database(node).remove(b"list")
    world.ask(1, "SAVE")
    database(node).put(b"list", value)
    world.ask(1, "LPOP list")
    assert list(verifying.compare(world, b"first")[1].differences) == [(0, b"list")]
    heal(world)
    node.crash(), node.start()
    assert world.ask(1, "LRANGE list 0 -1") == ["b", "c"]


def test_a_defect_in_a_comparison_ends_no_node(monkeypatch):
    world = filled()
    monkeypatch.setattr("makoredis.cluster.verify.responder.console", Mock())  # an error in the log fails a simulation
    monkeypatch.setattr("makoredis.cluster.verify.stored.StoredReplica.replay", lambda *given: 1 / 0)
    assert "ZeroDivisionError" in verifying.compare(world, b"first")[1].left_out[world.leader().id]
    monkeypatch.setattr("makoredis.cluster.verify.comparison.key_terms", lambda *given: 1 / 0)
    assert "ZeroDivisionError" in verifying.compare(world, b"second")[1].left_out[world.leader().id]
    assert world.ask(1, "GET key:1") == "1"


@pytest.mark.parametrize("wrong", [None, b"a string"])
def test_a_wrong_value_that_a_transaction_borrows_ends_no_node(wrong):
    world = SpreadWorld()
    world.ask(1, ["RPUSH", "a", *map(str, range(300))])
    world.run(2500)
    keys = database(world.node(1), 3)
    keys.remove(b"a") if wrong is None else keys.put(b"a", wrong)
    world.ask(2, "LPOP a")
    reply = world.ask(1, "MULTI", "EVAL return(0) 0", "INCR c", "LINDEX a 0", "EXEC")
    assert "damaged" in error(reply)
    heal(world)
    assert len(keys.get(b"a")) == 299


# -- values that cannot be decoded


@pytest.mark.sample(2)
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("cure", ["DEL bad", "SET bad good"])
def test_a_value_that_no_replica_can_decode_costs_its_key(size, cure):
    world = filled(size=size)
    for process in world.up():
        undecodable(world, process, b"bad")
    world.until(world.is_led)
    for _ in range(2):
        world.until(lambda: all("damaged value in key 'bad' in db 0" in problems(each) for each in world.up()))
        for words in ("GET bad", "MGET key:1 bad", "LPUSH bad x", "DUMP bad", "RENAME bad other"):
            assert "damaged" in error(world.ask(1, words)), words
        assert world.ask(1, "MGET key:1 key:2") == ["1", "2"] and world.ask(1, "DBSIZE") == 402
        comparison = verifying.compare(world, b"%d" % world.clock.now)[1]
        assert comparison.damaged == [(0, b"bad")] and not comparison.differences
        for process in world.up():
            process.node.keepers.of[1].checkpointer.request_rewrite()
            world.ask(process.id, "SET key:3 new", "SAVE")
            process.crash(), process.start()
            world.until(world.is_led)
    assert not error(world.ask(1, cure))
    world.until(lambda: is_healthy(world), 3000)
    verifying.check(world)


def test_a_cold_value_that_cannot_be_decoded_is_marked_when_it_is_read():
    world = filled(size=1)
    world.ask(1, "CONFIG SET cold-values yes")
    world.node(1).parameters["cold-values"] = "yes"
    undecodable(world, world.node(1), b"bad")
    assert not database(world.node(1)).marked and world.ask(1, "EXISTS bad") == 1
    assert "damaged" in error(world.ask(1, "LLEN bad"))
    world.until(lambda: "damaged value in key 'bad'" in problems(world.node(1)))
    assert world.ask(1, "DEL bad") == 1


def test_a_value_that_one_replica_cannot_decode_is_repaired():
    world = filled()
    victim = world.follower()
    undecodable(world, victim, b"key:7")
    heal(world)
    assert database(victim).get(b"key:7") == b"7" and planting.GARBAGE in kept_bytes(victim)


# -- repairs


def test_three_nodes_that_are_each_wrong_on_another_key_become_healthy():
    world = filled()
    for process in world.up():
        database(process).put(b"key:%d" % process.id, b"wrong on %d" % process.id)
    database(world.leader()).put(b"extra", b"value")
    verifying.compare(world, b"first")
    heal(world)
    assert world.ask(1, "MGET key:1 key:2 key:3 extra") == ["1", "2", "3", None]
    for process in world.up():
        assert b"wrong on %d" % process.id in kept_bytes(process)
        assert process.node.verifier.standing.found_count == 4


@pytest.mark.parametrize("row", ["of another type", "undecodable", "missing"])
def test_a_cold_value_that_cannot_be_read_does_not_keep_the_others_from_their_file(row, tmp_path):
    world = filled(size=1)
    node, names = world.node(1), [(0, b"a"), (0, b"bad"), (0, b"z")]
    node.parameters["cold-values"] = "yes"
    world.ask(1, "CONFIG SET cold-values yes", f"MSET a first z last text {'x' * 5000}")
    undecodable(world, node, b"bad")
    if row != "undecodable":
        names[1] = 0, b"text" if row == "of another type" else b"none"
        database(node).put_cold(names[1][1], database(node).stored(b"bad"))
    kept = repair.keep_values(tmp_path, 1, node.node.shards.snapshot.local[1].space, names).read_bytes()
    assert b"first" in kept and b"last" in kept and b"damaged 0 " + names[1][1] in kept
    assert (planting.GARBAGE in kept) == (row == "undecodable")


def test_a_key_that_is_written_all_the_time_is_repaired_on_its_leader():
    world = filled()
    database(world.leader()).put(b"list", List([b"wrong"]))
    sent = []

    def write():
        if len(sent) < 300:
            sent.append(world.send(1, "RPUSH list x"))
            world.clock.after(10 * MS, write)

    write()
    verifying.compare(world, b"first")
    heal(world)
    world.run(3000)
    assert world.ask(1, "LRANGE list 0 -1") == ["a", "b", "c", *"x" * 300]


def test_a_wrong_leader_is_repaired_although_the_others_are_drained():
    world = filled()
    wrong = world.leader()
    for node in {1, 2, 3} - {wrong.id}:
        assert not error(world.ask(1, f"MAKO DRAIN {node}"))
    database(wrong).put(b"list", List([b"wrong"]))
    verifying.compare(world, b"first")
    heal(world)
    world.until(lambda: wrong.group(1).is_leader, 4000)
    assert world.ask(1, "LRANGE list 0 -1") == ["a", "b", "c"]


def spoil(process, numbers):
    for number in numbers:
        database(process).put(b"key:%d" % number, b"wrong")


@pytest.mark.parametrize("what", ["many keys", "a large value"])
def test_the_replica_is_replaced_for(what, monkeypatch):
    monkeypatch.setattr(repair, "BYTES_MAX", 10 if what == "a large value" else repair.BYTES_MAX)
    world = filled()
    victim = world.follower()
    before = victim.node.identity.directory_id
    spoil(victim, range(400 if what == "many keys" else 1))
    if what == "many keys":
        monkeypatch.setattr(driver, "repair", lambda *given: None)  # or the log would be done first
    verifying.compare(world, b"first")
    world.run(300)
    assert [each for each in world.up() if each.node.repairs.damage] == [victim]
    assert any(step(world) and is_healthy(world) for _ in range(600))
    assert victim.node.identity.directory_id != before and database(victim).get(b"key:0") == b"0"


@pytest.mark.long
def test_nodes_that_are_each_wrong_on_many_keys_withdraw_their_reports():
    world = filled()
    for process in world.up():
        spoil(process, range(130 * (process.id - 1), 130 * (process.id - 1) + DIFFERENCES_MAX + 1))
    verifying.compare(world, b"first")
    world.until(lambda: all(each.node.repairs.damage for each in world.up()))
    assert any(step(world) and is_healthy(world) for _ in range(1200)), [problems(each) for each in world.up()]
    world.until(lambda: not any(each.node.store.identity.damage for each in world.up()))
    assert world.ask(1, ["MGET", *(f"key:{number}" for number in range(400))]) == [*map(str, range(400))]
    verifying.check(world)


def test_the_operator_decides_where_no_majority_does():
    world = filled()
    for process in world.up():
        database(process).put(b"key:7", b"value of %d" % process.id)
    chosen = world.follower()
    trust(world, chosen.id)
    heal(world)
    assert world.ask(1, "GET key:7") == f"value of {chosen.id}"
    assert all((b"value of %d" % each.id in kept_bytes(each)) == (each is not chosen) for each in world.up())


# -- an outvoted node is no source


def outvoted_and_unrepaired(monkeypatch):
    monkeypatch.setattr(driver, "repair", lambda *given: None)
    world = filled(**SHORT_LOG)
    victim = world.leader()
    spoil(victim, [7])
    victim.node.keepers.of[1].checkpointer.request_rewrite()
    world.ask(victim.id, "SET a 1", "SAVE")
    verifying.compare(world, b"first")
    world.run(100)
    return world, victim


def test_an_outvoted_node_serves_no_read_and_no_backup_from_its_copy(monkeypatch):
    world, victim = outvoted_and_unrepaired(monkeypatch)
    assert "TRYAGAIN" in error(world.ask(victim.id, "MAKO BACKUP BEGIN"))
    world.transfer(world.follower())
    world.run(1000)
    assert world.ask(victim.id, "READONLY", "GET key:7") == "7"
    assert "outvoted" in planting.readiness(victim) and not planting.readiness(world.leader())


@pytest.mark.parametrize("mutation", ["", "it sends snapshots", "it forgets at a restart"])
def test_an_outvoted_node_sends_no_snapshot(mutation, monkeypatch):
    if mutation == "it sends snapshots":
        monkeypatch.setattr(snapshots.SnapshotSender, "_is_disputed", lambda sender: False)
    if mutation == "it forgets at a restart":
        monkeypatch.setattr(standing.Standing, "_save", lambda *given: None)
    world, victim = outvoted_and_unrepaired(monkeypatch)
    lagging, right = (each for each in world.up() if each is not victim)
    lagging.crash()
    for number in range(20):
        world.ask(victim.id, f"SET filler{number} {'x' * 1000}")
    world.ask(victim.id, "SAVE")
    right.crash(), victim.crash(), victim.start(), lagging.start()
    world.run(8000)
    assert (database(lagging).get(b"key:7") == b"wrong") == bool(mutation)
    if not mutation:
        monkeypatch.undo()
        right.start()
        world.until(lambda: is_healthy(world) and database(lagging).get(b"filler19"), 60_000)
        assert [database(each).get(b"key:7") for each in world.up()] == [b"7"] * 3


# -- definitions


@pytest.mark.parametrize("leads", [False, True])
def test_functions_indexes_and_users_are_compared_and_repaired(leads):
    world = filled()
    world.ask(1, ["FUNCTION", "LOAD", LIBRARY.format(42)], "FT.CREATE index SCHEMA a TEXT", "ACL SETUSER ada on")
    world.run(500)
    victim = world.leader(0) if leads else world.follower(0)
    space = victim.node.shards.definitions.local[0].space
    right = dict(space.libraries), dict(space.catalog), space.by_id[0].get(b"settings")
    settings = decode_settings(right[2])
    wrong = changed(settings, entries=settings.entries | {b"user ada": [b"on", b"nopass", b"+@all"]})
    space.libraries |= {b"lib": LIBRARY.format(13).encode(), b"extra": b"text"}
    space.catalog.clear()
    space.by_id[0].put(b"settings", wire_encode(wrong))
    world.ask(1, "MAKO VERIFY 0 first")
    heal(world)
    space = victim.node.shards.definitions.local[0].space
    assert (space.libraries, space.catalog, space.by_id[0].get(b"settings")) == right
    assert world.ask(victim.id, "FCALL answer 0") == 42 and b"return 13" in kept_bytes(victim)


def test_a_wrong_user_in_the_leaders_file_does_not_spread():
    world = filled()
    world.ask(1, "ACL SETUSER ada on")
    world.run(500)
    local = world.leader(0).server.settings.local
    local.committed = changed(local.committed, entries=local.committed.entries | {b"user ada": [b"on", b"nopass"]})
    assert world.ask(1, "ACL SETUSER bob on") == "OK"
    assert not any(b"nopass" in each.server.settings.local.committed.entries[b"user ada"] for each in world.up())


# -- at random
