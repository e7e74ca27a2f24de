"""A shard without a majority holds up only the requests that need it."""

from itertools import count

import pytest

from makoredis.cluster.group.full_disk import DISK_LOW_TEXT
from makoredis.data.sizes import LARGE_LENGTH
from makoredis.txn.follower import PATIENCE_SECONDS
from tests.sim.cluster.world import Client, World, in_turn, replies
from tests.sim.marks import reaches

LOST, KEPT, OTHER = 1, 2, 3
PATIENCE_MS = int(1000 * PATIENCE_SECONDS)
LOG_BYTES = 20_000


@pytest.fixture
def world():
    world = World(shards=3, spreads_leaders=True, log_bytes_per_checkpoint=LOG_BYTES)
    world.until(lambda: len({world.leader(shard).id for shard in (LOST, KEPT, OTHER)}) == 3 and world.is_led())
    world.run(200)
    return world


def key_in(world, shard, name="k"):
    slots = world.up()[0].node.shards.slots
    return next(key for number in count() if slots.shard_of((key := f"{name}{number}").encode()) == shard)


def lose_majority(world):
    """The followers stop taking part in this one group. Returns them."""
    followers = [each for each in world.holders(LOST) if not each.group(LOST).is_leader]
    for follower in followers:
        follower.group(LOST).is_silent = True
    return followers


def restore(world):
    for process in world.holders(LOST):
        process.group(LOST).is_silent = False


def local(process, shard=KEPT):
    return process.node.shards.snapshot.local[shard]


def stored(process, key, shard=KEPT):
    value = local(process, shard).space.by_id[0].get(key.encode())
    return None if value is None else bytes(value).decode()


def write_for(world, seconds, key):
    """Appends to a key ten times a second. Returns how often."""
    client = Client(world.leader(KEPT))
    for _ in range(10 * seconds):
        client.say([b"APPEND", key.encode(), b"x"], [b"SET", b"{%s}filler" % key.encode(), b"v" * 2000])
        world.run(100)
    world.until(lambda: len(replies(client)) == 20 * seconds)
    assert replies(client)[-2] == len(stored(world.leader(KEPT), key))
    return 10 * seconds


def leave_undecided(world, more=""):
    """Both shards execute a transaction, and only one can commit its entry. Returns its keys.

    Args:
        more: Lua that it runs besides.
    """
    lost, kept = key_in(world, LOST, "both"), key_in(world, KEPT, "both")
    assert world.ask(1, f"MSET {lost} old {kept} old") == "OK"
    world.run(200)
    lose_majority(world)
    script = f"redis.call('APPEND', KEYS[1], '+') redis.call('APPEND', KEYS[2], '+') {more}"
    world.send(world.leader(KEPT).id, ["EVAL", script, "3", lost, kept, key_in(world, KEPT, "list")])
    world.until(lambda: stored(world.leader(KEPT), kept) == "old+")
    return lost, kept


def assert_goes_on(world, key):
    before = {each.id: each.group(KEPT).log.base_index for each in world.holders(KEPT)}
    write_for(world, 8, key)
    for process in world.holders(KEPT):
        assert local(process).waiting_count() <= 15 * PATIENCE_SECONDS, "what waits is bounded"
        assert len(stored(process, key)) >= 80 - 15 * PATIENCE_SECONDS, "followers apply"
        assert process.group(KEPT).log.base_index > before[process.id] + 30, "the log is truncated"


def test_other_shards_apply_checkpoint_and_truncate(world):
    lose_majority(world)
    assert_goes_on(world, key_in(world, KEPT))


def test_the_same_when_two_nodes_of_six_are_down():
    labels = in_turn(6, zone="abc")
    world = World(size=6, shards=4, replication_factor=3, labels=labels, log_bytes_per_checkpoint=LOG_BYTES)
    down = [each for each in world.holders(LOST) if not each.has_group(KEPT)][:2]
    assert len(down) == 2
    for process in down:
        process.crash()
    assert_goes_on(world, key_in(world, KEPT))
    assert not any(each.group(LOST).is_leader for each in world.holders(LOST))


def test_they_go_around_a_transaction_that_needs_the_lost_shard(world):
    _, kept = leave_undecided(world)
    assert_goes_on(world, key_in(world, KEPT))
    assert [stored(each, kept) for each in world.holders(KEPT) if not each.group(KEPT).is_leader] == ["old"] * 2


@pytest.mark.parametrize("survives", [True, False], ids=["committed", "void"])
def test_checkpoints_leave_that_transaction_open(world, survives):
    """Every node starts again from a checkpoint that was written meanwhile. A large list is stored in parts."""
    large = key_in(world, KEPT, "list")
    assert world.ask(1, ["RPUSH", large, *map(str, range(LARGE_LENGTH))]) == LARGE_LENGTH
    for process in world.up():
        process.node.keepers.request()
    lost, kept = leave_undecided(world, "redis.call('RPUSH', KEYS[3], 'last')")
    key, origin = key_in(world, KEPT), world.leader(LOST)
    written = write_for(world, 6, key)
    for process in world.up():
        process.crash()
    others = [each for each in world.processes.values() if each is not origin]
    for process in [origin, others[0]] if survives else others:
        process.start()
    world.until(world.is_led)
    next(each for each in world.processes.values() if not each.is_up).start()
    expected = "old+" if survives else "old"
    assert world.ask(1, f"MGET {lost} {kept} {key}") == [expected, expected, "x" * written]
    world.run(3000)
    assert {len(local(each).space.by_id[0].get(large.encode())) for each in world.up()} == {LARGE_LENGTH + survives}
    assert [(stored(each, kept), stored(each, key)) for each in world.up()] == [(expected, "x" * written)] * 3


def test_requests_for_its_keys_wait_without_being_executed(world):
    lost, kept = leave_undecided(world)
    world.run(2 * PATIENCE_MS)
    clients = [world.send(node, f"APPEND {kept} !") for node in (1, 2, 3) for _ in range(5)]
    world.run(1000)
    assert local(world.leader(KEPT)).waiting_count() == 1 and not any(map(replies, clients))
    restore(world)
    world.until(lambda: all(map(replies, clients)))
    world.run(1000)
    assert world.ask(1, f"GET {lost}") == "old+"
    assert sorted(world.ask(1, f"GET {kept}")) == sorted("old+" + "!" * 15)


def test_readonly_never_shows_more_than_the_snapshot(world):
    world.until(lambda: all(each.node.shards.freshness.complete_at() for each in world.up()))
    _, kept = leave_undecided(world)
    key, other = key_in(world, KEPT), key_in(world, OTHER)
    assert world.ask(1, f"MSET {key} 1 {other} 1") == "OK"
    world.run(2 * PATIENCE_MS)
    for process in world.up():
        assert stored(process, key) == "1" and not process.node.shards.snapshot.may_read_key(KEPT, 0, key.encode())
        assert world.ask(process.id, "READONLY", f"MGET {key} {other}") == ["1", "1"]
    assert world.ask(world.follower(KEPT).id, "READONLY", f"GET {kept}") == "old"


def test_a_new_leader_and_a_replica_that_needs_a_snapshot(world):
    _, kept = leave_undecided(world)
    key = key_in(world, KEPT)
    away = next(each for each in world.up() if each is not world.leader(KEPT))
    away.group(KEPT).is_silent = True
    for process in world.up():
        process.node.keepers.set_budget = lambda budget: None
        process.group(KEPT).core.keep_at_most(LOG_BYTES)
    written = write_for(world, 6, key)
    away.group(KEPT).is_silent = False
    world.until(lambda: stored(away, key) == "x" * written)
    assert any("installed a snapshot" in line for line in away.lines) and stored(away, kept) == "old"
    world.transfer(away, KEPT)
    world.until(away.group(KEPT).is_settled)
    assert world.ask(1, f"APPEND {key} x") == written + 1


@reaches("in doubt: the leadership is transferred")
def test_a_transaction_in_doubt_does_not_hold_back_the_watermark(world):
    """Its coordinator is gone, and the other participant cannot be asked."""
    lost, kept, other = (key_in(world, shard) for shard in (LOST, KEPT, OTHER))
    origin = world.leader(LOST)
    assert origin is not world.leader(KEPT)
    world.send(origin.id, f"MSET {lost} 1 {kept} 1")
    world.until(lambda: local(world.leader(KEPT)).prepared)
    lose_majority(world)
    origin.crash()
    world.run(4000)
    assert world.ask(world.up()[0].id, f"MSETNX {kept} 2 {other} 2") == 1


def test_the_epoch_of_a_transaction_in_doubt_ends_although_the_transfer_fails(world):
    """A node with little disk space ignores the request to campaign."""
    lost, kept, own = key_in(world, LOST), key_in(world, KEPT), key_in(world, KEPT, "own")
    origin, leader = world.leader(LOST), world.leader(KEPT)
    full = world.leader(OTHER).node.full_disk
    full.refusal, full.look = DISK_LOW_TEXT, lambda now: None
    world.send(origin.id, f"MSET {lost} 1 {kept} 1")
    world.until(lambda: local(leader).prepared)
    epoch = local(leader).epoch
    lose_majority(world)
    origin.crash()
    world.until(lambda: leader.group(KEPT).term > epoch and leader.group(KEPT).is_settled(), 8000)
    assert world.ask(leader.id, f"DEL {kept} {own}") == 0
