"""Slot migration of large collections, in pages and in memory."""

from contextlib import nullcontext

import pytest

from makoredis.base.errors import Unreadable
from makoredis.cluster.directory import large_keys, slot_migration
from makoredis.cluster.directory.journal_copy import JournalCopy
from makoredis.cluster.stored.page_store import PageStore
from makoredis.data import parts, staging
from makoredis.data.effects import StageElements, StageValue
from makoredis.data.encoding import encode_value
from makoredis.data.slots import slot_of
from makoredis.data.values import List
from makoredis.txn.shard import slot_migration as operations
from tests.sim.cluster.large_keys import small_steps
from tests.sim.cluster.spread import SpreadWorld

ELEMENTS = [f"{number:030}" for number in range(150)]
MOVE = f"MAKO MOVE SLOTS {slot_of(b'b')} {slot_of(b'b')} TO 2"
FILLS = {
    "zset": (["ZADD", "b", *[word for number in range(150) for word in (number, ELEMENTS[number])]], "ZRANGE b 0 -1"),
    "set": (["SADD", "b", *ELEMENTS], "SMEMBERS b"),
    "hash": (["HSET", "b", *[word for each in ELEMENTS for word in (each, each)]], "HKEYS b"),
    "list": (["RPUSH", "b", *ELEMENTS], "LRANGE b 0 -1"),
}


def copying(fill):
    world = SpreadWorld()
    world.ask(1, [str(word) for word in fill])
    world.send(3, MOVE)
    world.until(lambda: len(staged(world, 2)) > 30)
    assert len(staged(world, 2)) < 100
    return world


@pytest.mark.parametrize("kind", FILLS)
def test_a_collection_in_memory_moves_in_steps_across_a_restart_of_the_target(kind):
    fill, read = FILLS[kind]
    with small_steps(1000, is_cold=False):
        world = copying(fill)
        world.ask(2, "BGSAVE")
        world.run(30)
        world.node(2).crash()
        world.node(2).start()
        finish(world, read)
    assert not world.participant(1).written.copied.by_db


def write_until_it_has_moved():
    with small_steps():
        world, expected = copying(FILLS["list"][0]), [*ELEMENTS]
        while not has_moved(world):
            expected.append(f"new{len(expected)}")
            world.ask(1, f"RPUSH b {expected[-1]}")
        assert world.ask(2, "LRANGE b 0 -1") == expected, "the copy differs"


def test_the_last_step_has_the_recent_writes():
    write_until_it_has_moved()


def test_a_last_step_that_ignores_recent_writes_is_noticed(monkeypatch):
    def without_elements(copy, *arguments, last_step=staging.Copy.last_step):
        effects = last_step(copy, *arguments)
        return effects and [each for each in effects if not isinstance(each, StageElements)]

    monkeypatch.setattr(staging.Copy, "last_step", without_elements)
    with pytest.raises(AssertionError, match="the copy differs"):
        write_until_it_has_moved()


def replace_it_while_it_moves():
    with small_steps(is_cold=False):
        world = copying(FILLS["list"][0])
        world.ask(1, "MULTI", ["RPUSH", "{b}new", *ELEMENTS[::-1]], "RENAME {b}new b", "EXEC")
        world.until(lambda: has_moved(world))
        assert world.ask(2, "LRANGE b 0 -1") == ELEMENTS[::-1], "the copy differs"


def test_a_collection_that_is_replaced_is_copied_again():
    replace_it_while_it_moves()


def test_a_copy_that_outlives_its_journal_is_noticed(monkeypatch):
    monkeypatch.setattr(JournalCopy, "is_valid", lambda copy: True)
    with pytest.raises(AssertionError, match="the copy differs"):
        replace_it_while_it_moves()


def test_short_steps_do_not_each_wait_for_the_watermark(monkeypatch):
    """The source shard is idle, so its watermark follows only once in a tick or two."""
    with small_steps(is_cold=False), monkeypatch.context() as smaller:
        smaller.setattr(parts, "PART_LENGTH", 1)
        smaller.setattr(staging, "STEP_BYTES", 3000)
        world = SpreadWorld()
        world.ask(1, FILLS["set"][0])
        world.send(3, MOVE)
        world.until(lambda: len(staged(world, 2)) > 0)
        world.run(2000)
        assert has_moved(world), len(staged(world, 2))
        finish(world, "SMEMBERS b")


def test_a_collection_that_is_replaced_all_the_time_still_moves():
    with small_steps(is_cold=False):
        world = copying(FILLS["set"][0])
        for _ in range(40):
            world.ask(1, "MULTI", "DEL b", FILLS["set"][0], "EXEC")
        assert world.participant(1).space.slot_table.shard_of(b"b") == 2
        finish(world, "SMEMBERS b")


@pytest.mark.sample(6)
@pytest.mark.parametrize("request_", ["DEL b", "SET b small", "RENAME b c", "MOVE b 2", "FLUSHDB", "SWAPDB 1 2"])
@pytest.mark.parametrize("is_cold", [False, True])
def test_one_of_two_values_with_the_same_name_goes_away_while_they_move(request_, is_cold):
    with small_steps(is_cold=is_cold):
        world = SpreadWorld()
        world.ask(1, "SELECT 1", FILLS["set"][0], "SELECT 0", FILLS["list"][0])
        world.send(3, MOVE)
        world.until(lambda: len(staged(world, 2)) > 30)
        world.ask(1, "SELECT 1", request_, "SELECT 0")
        finish(world)


@pytest.mark.parametrize("long_count", [0, 3000])
def test_a_packed_list_of_short_elements_moves_with_cold_values(long_count):
    """Its elements take far less memory than they count for in a step."""
    world, elements = SpreadWorld(), ["x" * 1000] * long_count + [*map(str, range(15_000))]
    world.ask(1, "CONFIG SET cold-values yes")
    for at in range(0, len(elements), 1000):
        world.ask(1, ["RPUSH", "b", *elements[at : at + 1000]], *["SAVE"] * (at == long_count - 1000))
    world.send(3, MOVE)
    world.until(lambda: has_moved(world), 5000)
    assert world.ask(2, "LRANGE b 0 -1") == elements


@pytest.fixture
def world():
    """The list `b` is on its way from shard 1 to shard 2."""
    with small_steps():
        yield copying(FILLS["list"][0])


def staged(world, node):
    database = world.node(node).node.shards.snapshot.local[2].space.staged
    return (database and database.get(b"1:0")) or []


def has_moved(world):
    return world.node(3).node.shards.slots.shard_of(b"b") == 2


def reasons(world):
    facts = world.ask(3, "MAKO SLOTS")
    return [(each[5], each[7]) for each in facts[facts.index("waits_for") + 1]]


def finish(world, read="LRANGE b 0 -1"):
    world.until(lambda: has_moved(world))
    world.run(1500)
    for node in (1, 2, 3):
        assert world.ask(node, "READONLY", read) == ELEMENTS
    assert not any(staged(world, node) for node in (1, 2, 3))


def test_a_restarted_target_has_the_copy_in_its_checkpoint(world, monkeypatch):
    with monkeypatch.context() as full:
        full.setattr(large_keys, "ABANDONED_SECONDS", 50)
        full.setattr(operations, "UNWRITTEN_STEPS", 0)
        world.run(2000)
        before = list(staged(world, 2))
        world.node(2).crash()
        world.node(2).start()
        assert list(staged(world, 2)) == before != []
    finish(world)


@pytest.mark.parametrize("request_", ["MAKO MOVE STOP", "DEL b", "FLUSHALL"])
def test_an_abandoned_copy_is_invisible_and_deleted(world, request_):
    world.ask(1, request_)
    assert staged(world, 2) and world.ask(2, "KEYS *") == (["b"] if "STOP" in request_ else [])
    world.ask(1, "DEL b")
    world.run(4000)
    world.ask(1, "SET c 1")  # a follower's last checkpoint may have the deletion beside its rows
    world.run(1500)
    assert not any(key[:1] in b"qr" for each in world.up() for key in each.rows.by_key)
    assert not any(staged(world, node) for node in (1, 2, 3))


@pytest.mark.parametrize("checks_stamps", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_copy_begins_again_if_the_target_has_another(world, monkeypatch, checks_stamps):
    """As after a late first step of an earlier leader's copy."""
    [copy] = world.participant(1).space.outgoing.copies
    late = staging.Copy(0, b"b", List, copy.name, 7, 1)
    late.stamp, late.unconfirmed = (7, 1, 1), [StageValue(copy.name, encode_value(List([b"other"] * 150)))]
    world.node(2).deliver(lambda: world.node(2).node.shards.submit_own(2, operations.stage(late)))
    if not checks_stamps:
        world.until(lambda: b"other" in staged(world, 2))
        monkeypatch.setattr(operations, "_has_stamp", lambda _, name, at: at < copy.stamp or copy.is_nearly_done())
    with nullcontext() if checks_stamps else pytest.raises(AssertionError, match="other"):
        finish(world)


def test_a_full_target_is_named_and_waited_for(world, monkeypatch):
    monkeypatch.setattr(large_keys, "DECLINED_STEPS_MAX", 6)
    assert reasons(world) == [("b", "it is being copied in parts")]
    with monkeypatch.context() as full:
        full.setattr(operations, "UNWRITTEN_STEPS", 0)
        world.run(700)
        assert reasons(world) == [("b", "the target cannot store it; check the disk of that shard's leader")]
        assert sum("'b' in database 0 cannot be moved: the target" in line for line in world.node(1).lines) == 1
    finish(world)


def test_an_unreadable_value_is_named_and_tried_again(world, monkeypatch):
    def damaged(store, content):
        raise Unreadable("a page is damaged")

    monkeypatch.setattr(slot_migration, "READ_AGAIN_TICKS", 20)
    with monkeypatch.context() as damage:
        damage.setattr(PageStore, "part", damaged)
        world.run(200)
        assert reasons(world) == [("b", "a page is damaged")] and not has_moved(world)
        assert any("'b' in database 0 cannot be moved: a page is damaged" in line for line in world.node(1).lines)
    finish(world)


def test_only_a_user_who_may_read_all_keys_sees_which_one_is_copied(world):
    assert world.ask(3, "ACL SETUSER monitor on nopass ~a +mako|slots") == "OK"
    for user, shown in (("monitor", "(hidden)"), ("default", "b")):
        facts = world.ask(3, f"AUTH {user} any", "MAKO SLOTS")
        assert [each[5] for each in facts[facts.index("waits_for") + 1]] == [shown]
